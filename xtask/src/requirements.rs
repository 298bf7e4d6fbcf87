//! The tasks' requirements other than Rust: system programs, and tools that scripts build.

use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::{env, fs};

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SystemRequirement {
    /// A program on `PATH`, and its Debian packages.
    Debian(&'static str, &'static str),
    /// A program on `PATH`, and how to get it.
    Other(&'static str, &'static str),
    /// A program on `PATH`, its flag for the version, the lowest version, and where to get it.
    Recent(&'static str, &'static str, [u32; 2], &'static str),
    Root,
}

pub const APT: SystemRequirement = SystemRequirement::Other("apt-get", "use Debian 12 or later");
pub const BUSYBOX: SystemRequirement = SystemRequirement::Debian("busybox", "busybox-static");
pub const CARGO_DENY: SystemRequirement =
    SystemRequirement::Other("cargo-deny", "cargo install --locked cargo-deny");
pub const CARGO_MUTANTS: SystemRequirement =
    SystemRequirement::Other("cargo-mutants", "cargo install --locked cargo-mutants");
pub const CERTUTIL: SystemRequirement = SystemRequirement::Debian("certutil", "libnss3-tools");
pub const CHROMIUM: SystemRequirement = SystemRequirement::Debian("chromium", "chromium");
pub const CURL: SystemRequirement = SystemRequirement::Debian("curl", "curl");
pub const CXX: SystemRequirement = SystemRequirement::Debian("c++", "g++");
pub const DEBOOTSTRAP: SystemRequirement = SystemRequirement::Debian("debootstrap", "debootstrap");
pub const DNSMASQ: SystemRequirement = SystemRequirement::Debian("dnsmasq", "dnsmasq-base");
pub const DPKG: SystemRequirement = SystemRequirement::Debian("dpkg-deb", "dpkg");
pub const FAIL2BAN: SystemRequirement = SystemRequirement::Debian("fail2ban-regex", "fail2ban");
pub const FAKETIME: SystemRequirement = SystemRequirement::Debian("faketime", "faketime");
pub const GDB: SystemRequirement = SystemRequirement::Debian("gdb", "gdb");
pub const GIT: SystemRequirement = SystemRequirement::Debian("git", "git");
pub const GO: SystemRequirement =
    SystemRequirement::Recent("go", "version", [1, 27], "https://go.dev/dl");
pub const IP: SystemRequirement = SystemRequirement::Debian("ip", "iproute2");
pub const IPTABLES: SystemRequirement = SystemRequirement::Debian("iptables", "iptables");
pub const JAVA: SystemRequirement =
    SystemRequirement::Recent("javac", "--version", [25, 0], "https://adoptium.net");
pub const JQ: SystemRequirement = SystemRequirement::Debian("jq", "jq");
pub const KNOT: SystemRequirement = SystemRequirement::Debian("knotd", "knot");
pub const MICROMAMBA: SystemRequirement =
    SystemRequirement::Other("micromamba", "install it (https://mamba.readthedocs.io)");
pub const NODE: SystemRequirement =
    SystemRequirement::Recent("node", "--version", [26, 0], "https://nodejs.org");
pub const NPM: SystemRequirement =
    SystemRequirement::Other("npm", "it comes with Node.js (https://nodejs.org)");
pub const NSPAWN: SystemRequirement =
    SystemRequirement::Debian("systemd-nspawn", "systemd-container");
pub const OPENSSL: SystemRequirement = SystemRequirement::Debian("openssl", "openssl");
pub const PODMAN: SystemRequirement = SystemRequirement::Debian("podman", "podman");
pub const PROMETHEUS: SystemRequirement = SystemRequirement::Debian("prometheus", "prometheus");
pub const PYTHON: SystemRequirement = SystemRequirement::Recent(
    "python3",
    "--version",
    [3, 15],
    "https://www.python.org/downloads",
);
pub const QEMU: SystemRequirement =
    SystemRequirement::Debian("qemu-system-x86_64", "qemu-system-x86");
pub const QEMU_ARM64: SystemRequirement =
    SystemRequirement::Debian("qemu-aarch64-static", "qemu-user-static");
pub const READELF: SystemRequirement = SystemRequirement::Debian("readelf", "binutils");
pub const REDIS: SystemRequirement = SystemRequirement::Debian("redis-server", "redis-server");
pub const ROOT: SystemRequirement = SystemRequirement::Root;
pub const RSYNC: SystemRequirement = SystemRequirement::Debian("rsync", "rsync");
pub const RUNC: SystemRequirement = SystemRequirement::Debian("runc", "runc");
pub const SETCAP: SystemRequirement = SystemRequirement::Debian("setcap", "libcap2-bin");
pub const SHELLCHECK: SystemRequirement = SystemRequirement::Debian("shellcheck", "shellcheck");
pub const STRACE: SystemRequirement = SystemRequirement::Debian("strace", "strace");
pub const VALGRIND: SystemRequirement = SystemRequirement::Debian("valgrind", "valgrind");

impl SystemRequirement {
    /// Returns what is missing and how to get it, if the requirement is not met.
    pub fn problem(self) -> Option<String> {
        match self {
            Self::Debian(name, _) | Self::Other(name, _) if is_installed(name) => None,
            Self::Debian(name, packages) => Some(format!("{name}: apt-get install {packages}")),
            Self::Other(name, remedy) => Some(format!("{name}: {remedy}")),
            Self::Recent(name, flag, lowest @ [major, minor], source) => {
                let output = Command::new(name).arg(flag).output().ok();
                let version =
                    output.and_then(|it| version_in(&String::from_utf8_lossy(&it.stdout)));
                let is_recent = version.is_some_and(|version| version >= lowest);
                (!is_recent)
                    .then(|| format!("{name}: install {major}.{minor} or later from {source}"))
            }
            Self::Root if fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0) => {
                None
            }
            Self::Root => {
                Some("root: run the task as root, for example in a virtual machine".to_owned())
            }
        }
    }
}

/// Returns the first two numbers in `text`, as in `go version go1.27.5` or `javac 25`.
fn version_in(text: &str) -> Option<[u32; 2]> {
    let mut numbers = text
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|it| it.parse().ok());
    Some([numbers.next()?, numbers.next().unwrap_or(0)])
}

fn is_installed(program: &str) -> bool {
    env::split_paths(&env::var_os("PATH").unwrap_or_default())
        .any(|folder| folder.join(program).is_file())
}

/// A program that tests run. Its script returns quickly if the program is up to date.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Tool {
    pub script: &'static str,
    pub requires: SystemRequirement,
}

pub const APPS: Tool = Tool {
    script: "e2e/tools/apps/build.sh",
    requires: MICROMAMBA,
};
pub const CONFORMANCE_SUITE: Tool = Tool {
    script: "e2e/gatewayapi/build.sh",
    requires: GO,
};
pub const CONNECT_SUITE: Tool = Tool {
    script: "e2e/grpcweb/build.sh",
    requires: GO,
};
pub const CONTROL_PLANE: Tool = Tool {
    script: "e2e/tools/controlplane/build.sh",
    requires: MICROMAMBA,
};
pub const CURRENT_CLIENTS: Tool = Tool {
    script: "e2e/tools/current-clients/build.sh",
    requires: MICROMAMBA,
};
pub const DEBIAN: Tool = Tool {
    script: "e2e/tools/debian/build.sh",
    requires: DEBOOTSTRAP,
};
pub const DOCKER_COMPOSE: Tool = Tool {
    script: "e2e/tools/docker-compose/build.sh",
    requires: MICROMAMBA,
};
pub const H2SPEC: Tool = Tool {
    script: "e2e/tools/h2spec/build.sh",
    requires: GO,
};
pub const HELM: Tool = Tool {
    script: "e2e/tools/helm/build.sh",
    requires: GO,
};
pub const KUBERNETES_NODE: Tool = Tool {
    script: "e2e/tools/node/build.sh",
    requires: MICROMAMBA,
};
pub const LEXICON: Tool = Tool {
    script: "e2e/tools/lexicon/build.sh",
    requires: PYTHON,
};
pub const NEWEST_CONTROL_PLANE: Tool = Tool {
    script: "e2e/tools/controlplane/build-newest.sh",
    requires: GO,
};
pub const NGINX: Tool = Tool {
    script: "e2e/tools/nginx/build.sh",
    requires: APT,
};
pub const OAUTH2_PROXY: Tool = Tool {
    script: "e2e/tools/oauth2-proxy/build.sh",
    requires: GO,
};
pub const PEBBLE: Tool = Tool {
    script: "e2e/tools/pebble/build.sh",
    requires: GO,
};
pub const PREVIOUS_RELEASE: Tool = Tool {
    script: "e2e/tools/previous-release/build.sh",
    requires: GIT,
};
pub const VAULT: Tool = Tool {
    script: "e2e/tools/vault/build.sh",
    requires: MICROMAMBA,
};
pub const XDS_CLIENT: Tool = Tool {
    script: "e2e/tools/xds-client/build.sh",
    requires: PYTHON,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_too_old_is_a_problem() {
        assert_eq!(version_in("go version go1.27.5 linux/amd64"), Some([1, 27]));
        assert_eq!(version_in("javac 25\n"), Some([25, 0]));

        let cargo =
            |lowest| SystemRequirement::Recent("cargo", "--version", lowest, "rustup").problem();
        assert_eq!(cargo([1, 99]), None);
        assert_eq!(
            cargo([2, 0]).unwrap(),
            "cargo: install 2.0 or later from rustup"
        );
    }
}
