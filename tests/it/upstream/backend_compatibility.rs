//! Annotations for backends that do not know their public URL, or that need a particular form of
//! HTTP.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;

use crate::fixtures::gateway::Gateway;

#[test]
fn replaces_redirects_and_cookies() {
    let backend = Backend::answering(
        "HTTP/1.1 302 Found\r\nLocation: http://app:3000/login\r\nSet-Cookie: id=1; Domain=app; Path=/\r\n\
         Content-Length: 0\r\n\r\n",
        After::KeepAlive,
    );
    let rules = [
        ("proxy-redirect-from", "~^http://app:[0-9]+(/.*)"),
        ("proxy-redirect-to", "$scheme://$host/shop$1"),
        ("proxy-cookie-domain", "app $host"),
        ("proxy-cookie-path", "/ /shop/"),
    ];
    let settings = rules.map(|(key, value)| format!("{key}: '{value}'"));
    let settings = settings.each_ref().map(String::as_str);
    let snippet = "proxy_redirect http://app:3000/ https://$host/shop/; proxy_cookie_domain app $host; \
                   proxy_cookie_path / /shop/;";
    let fields = |annotations: &[(&str, &str)], settings: &[&str]| {
        let gateway = Gateway::in_front_of(backend.address(), annotations, settings);
        let response = gateway.tls_client("a.example").get("a.example", "/");
        ["location", "set-cookie"].map(|name| response.field(name).unwrap().to_owned())
    };
    let replaced = [
        "https://a.example/shop/login",
        "id=1; Domain=a.example; Path=/shop/",
    ];
    assert_eq!(fields(&rules, &[]), replaced);
    assert_eq!(fields(&[], &settings), replaced);
    assert_eq!(fields(&[("configuration-snippet", snippet)], &[]), replaced);
    assert_eq!(
        fields(
            &[("proxy-redirect-from", "off"), ("proxy-cookie-path", "off")],
            &settings
        ),
        ["http://app:3000/login", "id=1; Domain=a.example; Path=/"]
    );
}

#[test]
fn sends_one_request_per_connection_if_requested() {
    for (annotation, version, connection, connections) in [
        (
            ("connection-proxy-header", "keep-alive"),
            "HTTP/1.1",
            None,
            1,
        ),
        (
            ("connection-proxy-header", "close"),
            "HTTP/1.1",
            Some("close"),
            2,
        ),
        (("proxy-http-version", "1.0"), "HTTP/1.0", Some("close"), 2),
    ] {
        let backend = Backend::echo();
        let gateway = Gateway::in_front_of(backend.address(), &[annotation], &[]);
        let mut client = gateway.client();
        (0..2).for_each(|_| assert_eq!(client.get("a.example", "/").status, 200));
        let first = &backend.requests()[0];
        assert_eq!(
            (&*first.version, first.field("connection")),
            (version, connection)
        );
        assert_eq!(backend.connections(), connections);
        let chunked = "PUT / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n";
        assert_eq!(client.ask(chunked).text(), "ab");
        assert!(
            backend
                .requests()
                .iter()
                .all(|it| it.field("transfer-encoding").is_none() || it.version == "HTTP/1.1")
        );
    }
}

#[test]
fn auto_http_follows_the_scheme_of_the_client() {
    let auto = [("backend-protocol", "AUTO_HTTP")];
    let plain = Backend::echo();
    let gateway = Gateway::in_front_of(plain.address(), &auto, &[]);
    assert_eq!(gateway.client().get("a.example", "/").status, 200);
    let secured = Backend::secured_echo(&Authority::new("backend").leaf(&["a.example"]).issue());
    let gateway = Gateway::in_front_of(secured.address(), &auto, &[]);
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        200
    );
}

#[test]
fn unsupported_features_close_the_route_and_name_an_alternative() {
    let backend = Backend::echo();
    for (annotation, alternative) in [
        (("backend-protocol", "FCGI"), "put a web server"),
        (
            ("modsecurity-snippet", "SecRuleEngine On"),
            "docs/companions.md#a-firewall",
        ),
    ] {
        let gateway = Gateway::in_front_of(backend.address(), &[annotation], &[]);
        assert_eq!(gateway.client().get("a.example", "/").status, 503);
        assert!(gateway.admin("/api/v1/diagnostics").contains(alternative));
    }
    assert_eq!(backend.connections(), 0);
}

#[test]
fn sends_the_original_uri() {
    let backend = Backend::echo();
    let setting = ["proxy-add-original-uri-header: true"];
    let gateway = Gateway::in_front_of(backend.address(), &[("rewrite-target", "/new")], &setting);
    assert_eq!(
        gateway.client().get("a.example", "/old?a").text(),
        "GET /new?a"
    );
    assert_eq!(
        backend.only_request().field("x-original-uri"),
        Some("/old?a")
    );
}
