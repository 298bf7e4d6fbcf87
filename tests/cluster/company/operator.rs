//! Runs the commands of the guide and of `migrate` in a shell, as an operator would paste them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::NAMESPACE;
use super::network::Network;
use crate::balancer::Balancer;
use crate::chart::helm;
use crate::control_plane::GOGC;
use crate::control_plane::objects::select;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// `kubectl logs` requires a kubelet, so it prints this access log instead.
const LOGS: &str = r#"kubectl() {
    [ "$3" = logs ] || { command kubectl "$@"; return; }
    for path in / /admin.php /stories; do
        echo "192.0.2.1 - - [09/Jan/2027:10:00:00 +0000] \"GET $path HTTP/1.1\" 200 4 \"-\" \"curl\""
    done
}"#;

pub struct Operator<'a> {
    network: &'a Network<'a>,
    folder: PathBuf,
    /// The local addresses in the commands, and the free ones that replace them.
    forwarded: Vec<(String, String)>,
}

impl<'a> Operator<'a> {
    pub fn new(network: &'a Network<'a>) -> Self {
        let folder = network.plane.path().join("clone");
        let programs = network.plane.path().join("programs");
        for folder in [&folder, &programs] {
            fs::create_dir(folder).unwrap();
        }
        for name in ["config", "tests"] {
            symlink(Path::new(ROOT).join(name), folder.join(name)).unwrap();
        }
        symlink(helm(), programs.join("helm")).unwrap();
        symlink(
            env!("CARGO_BIN_EXE_portcullis"),
            programs.join("portcullis"),
        )
        .unwrap();
        Self {
            network,
            folder,
            forwarded: Vec::new(),
        }
    }

    /// Runs a block of commands that must succeed, and returns its output.
    #[track_caller]
    pub fn run(&mut self, block: &str) -> String {
        if block.contains(" port-forward ") {
            self.forwarded = block.lines().map(|line| self.forward(line)).collect();
            return String::new();
        }
        self.try_run(block)
            .unwrap_or_else(|output| panic!("{block}\n{output}"))
    }

    /// Returns the output, which is an error if a command fails. Pods start and stop meanwhile.
    pub fn try_run(&self, block: &str) -> Result<String, String> {
        let mut script = format!("{LOGS}\n{block}");
        for (printed, free) in &self.forwarded {
            script = script.replace(printed, free);
        }

        let plane = self.network.plane;
        let home = plane.path();
        let log = home.join("commands.log");
        let file = fs::File::create(&log).unwrap();
        let path = format!("{0}/programs:{0}/bin:/usr/bin:/bin", home.display());
        let mut shell = Command::new("bash")
            .args(["-e", "-o", "pipefail", "-c", &script])
            .current_dir(&self.folder)
            .envs([GOGC, ("PATH", &path)])
            .env("HOME", home)
            .env("KUBECONFIG", plane.kubeconfig())
            .env("SSL_CERT_FILE", home.join("root.pem"))
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        let status = portcullis_testing::eventually(block, || {
            self.network.node.sync();
            shell.try_wait().unwrap()
        });

        let output = fs::read_to_string(log).unwrap();
        if status.success() {
            Ok(output)
        } else {
            Err(output)
        }
    }

    /// Stands in for `kubectl -n NAMESPACE port-forward deployment/NAME LOCAL:PORT &`.
    fn forward(&self, line: &str) -> (String, String) {
        let words: Vec<_> = line.split(' ').collect();
        let [
            "kubectl",
            "-n",
            NAMESPACE,
            "port-forward",
            workload,
            ports,
            "&",
        ] = words[..]
        else {
            panic!("unexpected command: {line}");
        };
        let (local, port) = ports.split_once(':').unwrap();

        let name = workload.strip_prefix("deployment/").unwrap();
        let deployment = self
            .network
            .plane
            .get(NAMESPACE, "deployment", name)
            .unwrap();
        let instance = &deployment["spec"]["selector"]["matchLabels"]["app.kubernetes.io/instance"];
        let query = format!(
            "?labelSelector=app.kubernetes.io/instance={}",
            instance.as_str().unwrap()
        );
        let pod = select(
            &self.network.list(NAMESPACE, "pod", &query)[0],
            "metadata/name",
        );

        let balancer = Balancer::start(&[self.network.node.address(&pod, port).unwrap()]);
        (format!("localhost:{local}"), balancer.address().to_string())
    }
}

/// Returns the shell blocks of the migration guide.
pub fn guide() -> Vec<String> {
    let text =
        fs::read_to_string(Path::new(ROOT).join("docs/migrating-from-ingress-nginx.md")).unwrap();
    let blocks = text.split("```sh\n").skip(1);
    blocks
        .map(|block| block.split_once("\n```").unwrap().0.to_owned())
        .collect()
}

/// Returns the commands of each item in a section of the report.
pub fn printed(report: &str, section: &str) -> Vec<String> {
    let mut blocks: Vec<Vec<&str>> = Vec::new();
    let lines = report.lines().skip_while(|line| *line != section).skip(1);
    for line in lines.take_while(|line| !line.is_empty()) {
        if line.starts_with("- ") {
            blocks.push(Vec::new());
        } else if let Some(command) = line.strip_prefix("    ") {
            blocks.last_mut().unwrap().push(command);
        }
    }
    blocks.iter().map(|block| block.join("\n")).collect()
}
