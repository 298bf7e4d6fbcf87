//! Details of ingress-nginx's requests and responses.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;

use super::{A, NGINX, OWN, answering};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

#[test]
fn a_rule_without_paths_has_the_redirects_of_its_ingress() {
    const URL: &str = "https://new.example/";
    let cases = [
        ("permanent-redirect", URL, 301),
        ("rewrite-target", URL, 302),
        ("app-root", "/app", 302),
        ("configuration-snippet", "rewrite ^ /new permanent;", 301),
        ("server-snippet", "return 308 /new;", 308),
    ];
    let manifests = cases.map(|(name, value, _)| {
        let ingress = Ingress::hostless(name).annotation(name, value).yaml();
        format!("{ingress}  rules: [{{host: {name}.example}}]\n")
    });

    for class in [NGINX, OWN] {
        let gateway = Setup::new()
            .setting(class)
            .manifest(manifests.concat())
            .start();
        for (name, _, status) in cases {
            let response = gateway.client().get(&format!("{name}.example"), "/");
            assert_eq!(response.status, status, "{class}: {name}");
        }

        let diagnostics = gateway.api("diagnostics").to_string();
        assert!(diagnostics.contains("EmptyRule") && !diagnostics.contains("get 404"));
    }
}

#[test]
fn rewrite_keeps_leading_double_slash_only_without_guards() {
    let web = Backend::echo();
    let app = Ingress::new("a", A)
        .path("ImplementationSpecific", "/app(.*)", "web")
        .annotation("rewrite-target", "/$1");
    let admin = Ingress::new("admin", A).path("Prefix", "/admin", "web");
    let guarded = admin.annotation("allowlist-source-range", "192.0.2.0/24");
    for (class, other, expected) in [
        (NGINX, None, "//a/b:"),
        (NGINX, Some(&guarded), "/a/b:"),
        (OWN, None, "/a%2Fb%3A"),
    ] {
        let setup = Setup::new()
            .setting(class)
            .service("web", &[web.address()])
            .ingress(&app);
        let gateway = other.into_iter().fold(setup, Setup::ingress).start();
        assert_eq!(gateway.client().get(A, "/app/a%2Fb%3A").status, 200);
        assert_eq!(web.requests().last().unwrap().target, expected);
    }
}

#[test]
fn the_configured_field_becomes_the_original_forwarded_for() {
    let web = Backend::echo();
    let gateway = Gateway::with(&web, &[NGINX, "forwarded-for-header: CF-Connecting-IP"]);
    let fields = "X-Forwarded-For: 192.0.2.9\r\nCF-Connecting-IP: 192.0.2.4";
    gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: {A}\r\n{fields}\r\n\r\n"));
    assert_eq!(
        web.requests()[0].field("x-original-forwarded-for"),
        Some("192.0.2.4")
    );
}

#[test]
fn each_cors_response_has_the_methods() {
    let web = Backend::echo();
    for (class, has_methods) in [(NGINX, true), (OWN, false)] {
        let gateway = Gateway::in_front_of(web.address(), &[("enable-cors", "true")], &[class]);
        assert_eq!(
            gateway
                .client()
                .get(A, "/")
                .field("access-control-allow-methods")
                .is_some(),
            has_methods
        );
    }
}

#[test]
fn the_redirect_to_www_has_no_hsts() {
    let (web, pair) = (
        Backend::echo(),
        Authority::new("CA")
            .leaf(&["shop.example.com", "www.shop.example.com"])
            .issue(),
    );
    let ingress = Ingress::new("a", "www.shop.example.com")
        .path("Prefix", "/", "web")
        .annotation("from-to-www-redirect", "true");
    for (class, has_hsts) in [(NGINX, false), (OWN, true)] {
        let setup = Setup::new()
            .setting(class)
            .setting("default-ssl-certificate: default/tls")
            .secret("tls", &pair);
        let gateway = setup
            .service("web", &[web.address()])
            .ingress(&ingress)
            .start();
        let get = |host| {
            gateway
                .tls_client(host)
                .get(host, "/")
                .field("strict-transport-security")
                .is_some()
        };
        assert_eq!(
            [get("shop.example.com"), get("www.shop.example.com")],
            [has_hsts, true]
        );
    }
}

#[test]
fn settings_select_default_type_and_clients_without_gzip() {
    let web = answering(200, "Content-Type: text/html\r\n", "a long enough page");
    let settings = [
        "use-gzip: true",
        "gzip-min-length: 1",
        "gzip-disable: msie6",
        "default-type: application/json",
    ];
    let snippet = ("configuration-snippet", "if ($arg_a) { return 200 ok; }");
    let gateway = Gateway::in_front_of(web.address(), &[snippet], &settings);
    assert_eq!(
        gateway.client().get(A, "/?a=1").field("content-type"),
        Some("application/json")
    );
    for (agent, coding) in [("MSIE 6.0", None), ("MSIE 10.0", Some("gzip"))] {
        let request = format!(
            "GET / HTTP/1.1\r\nHost: {A}\r\nAccept-Encoding: gzip\r\nUser-Agent: {agent}\r\n\r\n"
        );
        assert_eq!(
            gateway.client().ask(request).field("content-encoding"),
            coding
        );
    }
}
