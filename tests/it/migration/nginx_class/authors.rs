//! The operator's limits on Ingress authors.

use portcullis_testing::backend::Backend;

use super::{A, USERS, with_password};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;

#[test]
fn a_forbidden_ingress_keeps_its_paths_from_the_others() {
    let (web, mirror) = (Backend::echo(), Backend::echo());
    let admin = || with_password(Ingress::new("admin", A).path("Prefix", "/admin", "web"));
    let pattern = || {
        with_password(Ingress::new("admin", A).path(
            "ImplementationSpecific",
            "/admin(/|$)(.*)",
            "web",
        ))
    };
    let (snippet, url) = (
        "add_header X-Team blue;",
        format!("http://{}/", mirror.address()),
    );
    for (setting, ingress, expected) in [
        (
            "annotation-value-word-blocklist: 'red, blue'",
            admin().annotation("configuration-snippet", snippet),
            404,
        ),
        (
            "annotation-value-word-blocklist: blue",
            admin().own_annotation("configuration-snippet", snippet),
            404,
        ),
        (
            "annotation-value-word-blocklist: 'red,'",
            admin().annotation("configuration-snippet", snippet),
            401,
        ),
        (
            "annotations-risk-level: High",
            admin().annotation("configuration-snippet", snippet),
            404,
        ),
        (
            "annotations-risk-level: Critical",
            admin().annotation("configuration-snippet", snippet),
            401,
        ),
        (
            "annotations-risk-level: Medium",
            admin().annotation("mirror-target", &url),
            404,
        ),
        ("annotations-risk-level: Medium", admin(), 401),
        ("annotations-risk-level: Low", admin(), 404),
        (
            "disable-catch-all: true",
            admin().default_backend("web"),
            404,
        ),
        ("disable-catch-all: true", admin(), 401),
        (
            "annotations-risk-level: Low",
            pattern().annotation("rewrite-target", "/$2"),
            404,
        ),
        (
            "annotations-risk-level: Low",
            pattern().annotation("use-regex", "true"),
            404,
        ),
    ] {
        let open = Ingress::new("open", A).path("Prefix", "/", "web");
        let setup = Setup::new()
            .setting(setting)
            .manifest(USERS)
            .service("web", &[web.address()]);
        let gateway = setup.ingress(&open).ingress(&ingress).start();
        let statuses = ["/", "/admin"].map(|path| gateway.client().get(A, path).status);
        assert_eq!(statuses, [200, expected], "{setting}");
    }
}

#[test]
fn rules_without_a_host_can_be_forbidden() {
    let web = Backend::echo();
    for (is_disabled, expected) in [(true, 404), (false, 200)] {
        let setup = Setup::new()
            .setting(&format!("disable-catch-all: {is_disabled}"))
            .service("web", &[web.address()]);
        let gateway = setup
            .ingress(&Ingress::hostless("all").path("Prefix", "/", "web"))
            .start();
        assert_eq!(gateway.client().get(A, "/").status, expected);
    }
}

#[test]
fn custom_headers_sets_only_allowed_fields() {
    let web = Backend::echo();
    let fields =
        "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: fields}, data: {X-Team: blue}}\n";
    for (allowed, expected) in [("X-Team, X-Other", 200), ("X-Other", 503)] {
        let setup = Setup::new()
            .setting(&format!("global-allowed-response-headers: {allowed}"))
            .manifest(fields);
        let ingress = Ingress::new("a", A)
            .path("Prefix", "/", "web")
            .annotation("custom-headers", "fields");
        let gateway = setup
            .service("web", &[web.address()])
            .ingress(&ingress)
            .start();
        assert_eq!(gateway.client().get(A, "/").status, expected);
    }
}
