//! Suites that scripts run.

use crate::menu::Menu;
use crate::plan::Plan;
use crate::requirements::{
    APPS, CONFORMANCE_SUITE, CONTROL_PLANE, CURL, DNSMASQ, DPKG, GIT, GO, HELM, IP, IPTABLES, JQ,
    KUBERNETES_NODE, NGINX, OPENSSL, PODMAN, PYTHON, ROOT, STRIP,
};

pub fn menu() -> Menu {
    let image = Plan::requiring(&[ROOT, PODMAN, IP, CURL, OPENSSL, PYTHON, DNSMASQ])
        .tools(&[CONTROL_PLANE])
        .line("e2e/image/run.sh");
    let control_plane =
        Plan::requiring(&[OPENSSL, CURL]).tools(&[CONTROL_PLANE]).line("e2e/tools/controlplane/start.sh");
    let build = Plan::of("cargo build --locked");
    Menu::new("e2e NAME [ARGUMENT…]")
        .open_choice("apps", "real applications with their clients", build.clone().then(apps()))
        .open_choice(
            "gatewayapi",
            "the conformance suite of the Gateway API",
            build.clone().then(gateway_api()),
        )
        .choice("image", "the container image, run as in Kubernetes; $IMAGE selects an existing one", image)
        .open_choice("node", "the chart as pods on a Kubernetes node", build.clone().then(node()))
        .choice("package", "the contents of the Debian package", build.then(package()))
        .open_choice("controlplane", "run an API server for manual tests, until Ctrl-C", control_plane)
}

/// Tests the debug build that exists.
pub fn apps() -> Plan {
    Plan::requiring(&[ROOT, IP, OPENSSL]).tools(&[APPS, NGINX]).line("e2e/apps/run.sh")
}

/// Tests the debug build that exists.
pub fn gateway_api() -> Plan {
    Plan::requiring(&[ROOT, IP, CURL, OPENSSL, PYTHON])
        .tools(&[CONTROL_PLANE, CONFORMANCE_SUITE])
        .line("e2e/gatewayapi/run.sh")
}

/// Tests the debug build that exists.
pub fn node() -> Plan {
    Plan::requiring(&[ROOT, GO, IP, IPTABLES, CURL, OPENSSL, PYTHON, STRIP])
        .tools(&[KUBERNETES_NODE, HELM])
        .line("e2e/node/run.sh")
}

/// Packs the debug build that exists.
pub fn package() -> Plan {
    Plan::requiring(&[DPKG, GIT, JQ]).line(".ci/test-package")
}
