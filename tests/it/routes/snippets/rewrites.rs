//! A decoded path in a `rewrite`. `tests/oracle` compares the usual cases with nginx.

use portcullis_testing::backend::{After, Backend};

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;

const RULES: &str = "rewrite ^/files/x(.*)$ /public/$1 break; rewrite ^/en/(.*)$ /$1 last; \
                     rewrite ^/de/(.*)$ /$1 break; rewrite ^/find/ /search?q=$uri break; \
                     rewrite ^/café$ /cafe.wsdl redirect; rewrite ^/go(.*)$ $1 redirect;";

#[test]
fn decoded_path_escapes_neither_its_target_nor_its_guards() {
    let empty = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let backend = Backend::answering(empty, After::KeepAlive);
    let open = Ingress::new("open", "a.example")
        .path("Prefix", "/", "web")
        .annotation("configuration-snippet", RULES);
    let admin = Ingress::new("admin", "a.example")
        .path("Prefix", "/admin", "web")
        .annotation("allowlist-source-range", "192.0.2.0/24");
    let gateway = Setup::new()
        .setting("allow-snippet-annotations: true")
        .service("web", &[backend.address()])
        .ingress(&open)
        .ingress(&admin)
        .start();
    let get = |target: &str| gateway.client().get("a.example", target);

    for target in [
        "/files/x..%2Fadmin",
        "/files/x%2E%2E/admin",
        "/files/x..%3B/admin",
        "/files/x..%5Cadmin",
        "/en/admin%2Fusers",
        "/en/%2Fadmin",
        "/de/admin%2Fusers",
        "/de/admin%3Bx/users",
    ] {
        let status = get(target).status;
        assert!(matches!(status, 400 | 403), "{target}: {status}");
    }
    for target in ["/files/xa%20b", "/find/a%20HTTP/1.1%0D%0AHost:%20b"] {
        assert_eq!(get(target).status, 200, "{target}");
    }

    for (target, expected) in [
        ("/caf%C3%A9?wsdl", "http://a.example/cafe.wsdl?wsdl"),
        ("/go%2F%2Fb.example", "http://a.example/b.example"),
        ("/go/%5Cb.example", "http://a.example/%5Cb.example"),
        ("/go/a%3Fb%23c%0Dd", "http://a.example/a%3Fb%23c%0Dd"),
    ] {
        assert_eq!(get(target).field("location"), Some(expected));
    }
}
