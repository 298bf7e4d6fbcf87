//! End-to-end suites, which scripts run. Each tests the existing debug build, unless a variable
//! selects something else.

use crate::menu::Menu;
use crate::plan::Plan;
use crate::requirements::{
    APPS, BUSYBOX, CHROMIUM, CONFORMANCE_SUITE, CONNECT_SUITE, CONTROL_PLANE, CURL, DEBIAN,
    DNSMASQ, DOCKER_COMPOSE, DPKG, FAIL2BAN, FAKETIME, GDB, GIT, GO, HELM, IP, IPTABLES, JAVA, JQ,
    KNOT, KUBERNETES_NODE, NGINX, NODE, NPM, NSPAWN, OAUTH2_PROXY, OPENSSL, PEBBLE, PODMAN, PYTHON,
    QEMU_ARM64, READELF, ROOT, RUNC, SETCAP,
};

/// Returns the choices for `cargo xtask e2e`.
pub fn menu() -> Menu {
    let control_plane = Plan::requiring(&[OPENSSL, CURL])
        .tools(&[CONTROL_PLANE])
        .line("e2e/tools/controlplane/start.sh");
    let built = |suite| debug_build().then(suite);

    Menu::new("e2e NAME [ARGUMENT…]")
        .choice_with_args(
            "apps",
            "real applications with their clients",
            built(apps()),
        )
        .choice_with_args(
            "gatewayapi",
            "the conformance suite of the Gateway API",
            built(gateway_api()),
        )
        .choice_with_args(
            "grpcweb",
            "gRPC-Web with Connect's conformance suite and in Chromium",
            built(grpc_web()),
        )
        .choice_with_args(
            "image",
            "the container image; $IMAGE selects an existing one",
            built(image()),
        )
        .choice_with_args(
            "manual",
            "the examples of the manual; arguments select pages",
            built(manual()),
        )
        .choice_with_args(
            "node",
            "the chart and that image on a Kubernetes node",
            built(node()),
        )
        .choice_with_args(
            "multinode",
            "the same on three dual-stack nodes, with failures and a drain",
            built(multinode()),
        )
        .choice_with_args(
            "package",
            "the Debian package under systemd; $PACKAGE selects one",
            built(package()),
        )
        .choice(
            "release",
            "making a release, and publishing it to a local registry",
            built(release()),
        )
        .choice_with_args(
            "controlplane",
            "run an API server for manual tests, until Ctrl-C",
            control_plane,
        )
}

pub fn debug_build() -> Plan {
    Plan::of("cargo build --locked")
}

pub fn manual() -> Plan {
    Plan::requiring(&[
        ROOT, IP, OPENSSL, CURL, FAIL2BAN, FAKETIME, JQ, KNOT, PYTHON,
    ])
    .tools(&[NGINX, PEBBLE])
    .line("e2e/manual/examples.py")
}

pub fn apps() -> Plan {
    Plan::requiring(&[ROOT, IP, OPENSSL, JAVA])
        .tools(&[APPS, NGINX])
        .line("e2e/apps/run.sh")
}

pub fn gateway_api() -> Plan {
    Plan::requiring(&[ROOT, IP, CURL, OPENSSL, PYTHON])
        .tools(&[CONTROL_PLANE, CONFORMANCE_SUITE])
        .line("e2e/gatewayapi/run.sh")
}

pub fn grpc_web() -> Plan {
    Plan::requiring(&[NODE, NPM, CHROMIUM, OPENSSL])
        .tools(&[CONNECT_SUITE])
        .line("e2e/grpcweb/run.sh")
}

pub fn image() -> Plan {
    Plan::requiring(&[
        ROOT, PODMAN, RUNC, SETCAP, IP, IPTABLES, BUSYBOX, DNSMASQ, CURL, JQ, OPENSSL, PYTHON,
        READELF,
    ])
    .tools(&[CONTROL_PLANE, DOCKER_COMPOSE])
    .line("e2e/image/run.sh")
}

pub fn node() -> Plan {
    kubernetes().line("e2e/node/run.sh")
}

pub fn multinode() -> Plan {
    kubernetes().line("e2e/multinode/run.sh")
}

fn kubernetes() -> Plan {
    Plan::requiring(&[
        ROOT, PODMAN, SETCAP, GO, IP, IPTABLES, CURL, OPENSSL, PYTHON,
    ])
    .tools(&[KUBERNETES_NODE, HELM])
}

pub fn package() -> Plan {
    Plan::requiring(&[ROOT, NSPAWN, DPKG, GIT, JQ, PYTHON, READELF])
        .tools(&[DEBIAN, OAUTH2_PROXY])
        .line("e2e/package/run.sh")
}

pub fn release() -> Plan {
    Plan::requiring(&[
        ROOT, PODMAN, SETCAP, QEMU_ARM64, GDB, GO, DPKG, GIT, JQ, PYTHON, READELF,
    ])
    .tools(&[APPS, HELM])
    .line("e2e/release/run.sh")
}
