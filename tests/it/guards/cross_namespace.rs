//! Annotations that refer to objects in another namespace (`allow-cross-namespace-resources`).

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;
use crate::migration::nginx_class::{PASSWORD, USERS};
use crate::tls::client_certificates::setup::{Edge, ca, client};

const FIELDS: &str = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: fields, namespace: default}\ndata: {X-Shared: a}\n";

#[test]
fn objects_of_other_namespaces_need_the_setting() {
    let (web, clients) = (Backend::echo(), Authority::new("clients"));
    let objects =
        (format!("{USERS}{FIELDS}") + &ca("ca", &clients.pem(), None)).replace("default", "shared");
    let site = |host| Ingress::new(host, host).path("Prefix", "/", "web");
    for (is_allowed, expected) in [(false, [503, 503, 403]), (true, [401, 200, 200])] {
        let gateway = Setup::new()
            .setting(&format!("allow-cross-namespace-resources: {is_allowed}"))
            .service("web", &[web.address()])
            .named("shared.yaml", &objects)
            .ingress(
                &site("password")
                    .annotation("auth-type", "basic")
                    .annotation("auth-secret", "shared/users"),
            )
            .ingress(&site("mutual.example").annotation("auth-tls-secret", "shared/ca"))
            .ingress(&site("fields").annotation("custom-headers", "shared/fields"))
            .start();
        let edge = Edge { gateway };
        let ask = |host, fields| {
            edge.gateway
                .client()
                .ask(format!("GET / HTTP/1.1\r\nHost: {host}\r\n{fields}\r\n"))
        };
        let mutual = edge
            .connect_as("mutual.example", &client(&clients, "web"))
            .get("mutual.example", "/");
        assert_eq!(
            [
                ask("password", "").status,
                ask("password", PASSWORD).status,
                mutual.status
            ],
            expected
        );
        assert_eq!(
            ask("fields", "").field("x-shared"),
            is_allowed.then_some("a")
        );
        if is_allowed {
            edge.gateway
                .write("shared.yaml", &objects.replace("'ann:", "'bob:"));
            eventually("the changed Secret", || {
                ask("password", PASSWORD).status == 401
            });
        }
    }
}
