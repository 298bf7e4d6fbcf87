//! Builds that Cargo alone cannot do.

use super::e2e;
use crate::menu::Menu;
use crate::plan::Plan;
use crate::requirements::{
    APPS, CHROMIUM, CONTROL_PLANE, CURRENT_CLIENTS, H2SPEC, HELM, KUBERNETES_NODE, LEXICON, NGINX,
    NODE, NPM, OAUTH2_PROXY, OPENSSL, PEBBLE, PREVIOUS_RELEASE, PYTHON, VAULT, XDS_CLIENT,
};

/// Returns the choices for `cargo xtask build`.
pub fn menu() -> Menu {
    let tool = |tool| Plan::default().tools(&[tool]);
    Menu::new("build NAME")
        .choice_with_args(
            "static",
            "the static program; an argument selects the profile",
            Plan::of(".ci/build-static"),
        )
        .choice(
            "pgo",
            "the static program with profile-guided optimization",
            Plan::requiring(&[PYTHON]).line(".ci/build-pgo"),
        )
        .choice("manual", "the manual as a site, in target/manual", manual())
        .choice(
            "pictures",
            "the pictures of the status page in docs/images",
            pictures(),
        )
        .choice(
            "apps",
            "the applications and clients of `e2e apps`",
            tool(APPS),
        )
        .choice(
            "controlplane",
            "etcd, kube-apiserver, kube-controller-manager and kubectl",
            tool(CONTROL_PLANE),
        )
        .choice(
            "current-clients",
            "current releases of openssl and curl",
            tool(CURRENT_CLIENTS),
        )
        .choice("h2spec", "the conformance suite of HTTP/2", tool(H2SPEC))
        .choice("helm", "Helm", tool(HELM))
        .choice("nginx", "nginx from Debian testing", tool(NGINX))
        .choice(
            "node",
            "Kubernetes, containerd and the backend of `e2e node`",
            tool(KUBERNETES_NODE),
        )
        .choice("oauth2-proxy", "oauth2-proxy", tool(OAUTH2_PROXY))
        .choice("pebble", "the ACME test server", tool(PEBBLE))
        .choice(
            "previous-release",
            "the release that upgrade tests start from",
            tool(PREVIOUS_RELEASE),
        )
        .choice("lexicon", "Lexicon, for the DNS-01 hook", tool(LEXICON))
        .choice("vault", "Vault, as a second ACME CA", tool(VAULT))
        .choice(
            "xds-client",
            "gRPC and Envoy's messages for Python",
            tool(XDS_CLIENT),
        )
}

fn pictures() -> Plan {
    Plan::requiring(&[NODE, NPM, CHROMIUM, OPENSSL])
        .then(e2e::debug_build())
        .line("tests/page/pictures.sh")
}

pub fn manual() -> Plan {
    Plan::requiring(&[PYTHON]).line("e2e/manual/build.sh")
}
