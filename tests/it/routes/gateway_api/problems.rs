//! `problems` names the object with the mistake, and not the routes that fail because of it.

use portcullis_testing::eventually;

use super::{GATEWAY, TO_WEB, backend, http_route, object, setup};

/// Serves a valid route with `manifest` in place of its Gateway.
fn expect_only_problems_of(kind: &str, manifest: &str) {
    let web = backend("web");
    let route = http_route("a", &format!("{{{TO_WEB}}}"));
    let gateway = setup(&web)
        .manifest(route)
        .named("gateway.yaml", manifest)
        .start();

    let problems = || {
        gateway.api("problems")["problems"]
            .as_array()
            .unwrap()
            .clone()
    };
    eventually("the failure", || {
        problems().iter().any(|problem| problem["state"] == "fails")
    });
    for problem in problems() {
        assert_eq!(problem["object"]["kind"], kind, "{problem}");
    }
}

#[test]
fn a_closed_listener_is_a_problem_of_its_gateway() {
    let validation =
        "validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: absent}]}";
    expect_only_problems_of(
        "Gateway",
        &format!("{GATEWAY}  tls: {{frontend: {{default: {{{validation}}}}}}}\n"),
    );
}

#[test]
fn a_missing_backend_ca_is_a_problem_of_its_policy() {
    let policy = object(
        "BackendTLSPolicy",
        "web",
        "targetRefs: [{group: '', kind: Service, name: web}], validation: {hostname: web.example,
         caCertificateRefs: [{group: '', kind: Secret, name: absent.crt}]}",
    );
    expect_only_problems_of("BackendTLSPolicy", &format!("{GATEWAY}{policy}"));
}
