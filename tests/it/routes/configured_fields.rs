//! Configured headers: which components see them, and what they cannot change. `tests/oracle` has
//! the cases that can be compared with nginx.

use portcullis_testing::backend::Backend;
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::guards::subrequests::{PASSWORD, USERS, login};

fn start(backend: &Backend, annotations: &[(&str, &str)], setup: Setup) -> Gateway {
    let ingress = Ingress::new("web", "a.example").path("Prefix", "/", "web");
    let ingress = annotations.iter().fold(ingress, |ingress, (name, value)| {
        ingress.annotation(name, value)
    });
    setup
        .service("web", &[backend.address()])
        .manifest(USERS)
        .ingress(&ingress)
        .start()
}

fn get(gateway: &Gateway, fields: &str) -> Response {
    gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"))
}

fn config_map(name: &str, data: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, namespace: default}}, data: {{{data}}}}}\n"
    )
}

#[test]
fn no_rule_changes_framing_or_the_connection() {
    let backend = Backend::echo();
    let rules = "Content-Length: '1', Transfer-Encoding: chunked, Connection: close, Keep-Alive: x, Upgrade: h2c, \
                 TE: gzip, X-Padded: '$http_x_none a $http_x_none'";
    let setup = Setup::new()
        .manifest(config_map("fields", rules))
        .setting("proxy-set-headers: default/fields");
    let gateway = start(&backend, &[("custom-headers", "fields")], setup);
    let response = gateway
        .client()
        .ask("POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 5\r\n\r\nhello");
    let request = backend.only_request();
    assert_eq!(
        (response.text(), &*request.body),
        ("hello".to_owned(), &b"hello"[..])
    );
    for name in [
        "transfer-encoding",
        "connection",
        "keep-alive",
        "upgrade",
        "te",
    ] {
        assert_eq!(
            (request.field(name), response.field(name)),
            (None, None),
            "{name}"
        );
    }
    assert_eq!(
        (request.field("x-padded"), response.field("x-padded")),
        (Some("a"), Some("a"))
    );
}

#[test]
fn a_field_that_cannot_be_computed_is_removed() {
    let backend = Backend::echo();
    let setup = Setup::new()
        .manifest(config_map("fields", "X-A: $ssl_client_s_dn, X-Known: value"))
        .setting("proxy-set-headers: default/fields")
        .setting(
            "location-snippet: 'proxy_set_header X-B $geoip_org; more_set_input_headers \"X-C: $pid\";'",
        );
    let gateway = start(
        &backend,
        &[("configuration-snippet", "more_clear_input_headers X-D-*;")],
        setup,
    );
    assert_eq!(
        get(
            &gateway,
            "X-A: 1\r\nX-B: 1\r\nX.B: 1\r\nX-C: 1\r\nX-D-E: 1\r\nX-Other: 1\r\n"
        )
        .status,
        200
    );
    let request = backend.only_request();
    assert_eq!(
        ["x-a", "x-b", "x.b", "x-c", "x-d-e"].map(|name| request.field(name)),
        [None; 5]
    );
    assert_eq!(
        (request.field("x-known"), request.field("x-other")),
        (Some("value"), Some("1"))
    );
}

#[test]
fn connection_header_keeps_set_headers_and_auth_cache_sound() {
    let (backend, login) = (Backend::echo(), login());
    let annotations = [
        (
            "auth-url",
            &*format!("http://{}/oauth2/auth", login.address()),
        ),
        ("auth-cache-key", "$http_cookie$http_x_tenant"),
        (
            "configuration-snippet",
            "more_set_input_headers 'X-Zone: public';",
        ),
    ];
    let gateway = start(&backend, &annotations, Setup::new());
    let fields = "Cookie: session=good\r\nX-Tenant: other\r\n";
    assert_eq!(
        get(
            &gateway,
            &format!("{fields}Connection: x-tenant, x-zone\r\n")
        )
        .status,
        200
    );
    assert_eq!(backend.only_request().field("x-zone"), Some("public"));
    assert_eq!(get(&gateway, fields).status, 200);
    let tenants: Vec<_> = login
        .requests()
        .iter()
        .map(|it| it.field("x-tenant").map(str::to_owned))
        .collect();
    assert_eq!(tenants, [None, Some("other".to_owned())]);
}

#[test]
fn fields_of_the_login_service_keep_all_lines() {
    let (backend, login) = (Backend::echo(), login());
    let snippet = "auth_request_set $user $upstream_http_x_user; proxy_set_header Authorization 'Bearer $user';";
    let annotations = [
        (
            "auth-url",
            &*format!("http://{}/oauth2/auth", login.address()),
        ),
        ("auth-response-headers", "X-Group"),
        ("configuration-snippet", snippet),
        ("auth-secret", "users"),
        ("satisfy", "any"),
    ];
    let gateway = start(&backend, &annotations, Setup::new());
    let challenges: Vec<_> = get(&gateway, "")
        .fields
        .all("www-authenticate")
        .map(str::to_owned)
        .collect();
    assert_eq!(challenges, ["Basic realm=\"\"", "Bearer", "DPoP"]);
    for fields in ["Cookie: session=good\r\n", PASSWORD] {
        assert_eq!(
            get(&gateway, &format!("{fields}X-Group: root\r\n")).status,
            200
        );
    }
    let requests = backend.requests();
    assert!(requests[0].fields.all("x-group").eq(["a", "b"]));
    assert_eq!(
        (
            requests[0].field("authorization"),
            requests[1].field("x-group")
        ),
        (Some("Bearer ann"), None)
    );
}

#[test]
fn the_login_service_cannot_set_framing_fields() {
    let backend = Backend::echo();
    for name in ["Content-Length", "transfer-encoding", "Host", "Upgrade"] {
        let annotations = [
            ("auth-url", &*format!("http://{}/", backend.address())),
            ("auth-response-headers", name),
        ];
        assert_eq!(
            get(&start(&backend, &annotations, Setup::new()), "").status,
            503,
            "{name}"
        );
    }
}

#[test]
fn global_response_headers_apply_without_a_route() {
    let backend = Backend::echo();
    let setup = Setup::new()
        .manifest(config_map("fields", "X-Edge: a"))
        .setting("add-headers: default/fields");
    let response = start(&backend, &[], setup)
        .client()
        .get("other.example", "/");
    assert_eq!(
        (response.status, response.field("x-edge")),
        (404, Some("a"))
    );
}

#[test]
fn untrusted_balancer_needs_every_forwarded_address_allowed() {
    let backend = Backend::echo();
    let allowed = ("whitelist-source-range", "127.0.0.0/8, 192.0.2.0/24");
    for (setting, annotations, denied) in [
        ("use-forwarded-headers", &[allowed][..], 403),
        (
            "enable-real-ip",
            &[(
                "configuration-snippet",
                "allow 127.0.0.0/8; allow 192.0.2.0/24; deny all;",
            )],
            403,
        ),
        (
            "use-forwarded-headers",
            &[allowed, ("auth-secret", "users"), ("satisfy", "any")],
            401,
        ),
    ] {
        let gateway = start(
            &backend,
            annotations,
            Setup::new().setting(&format!("{setting}: true")),
        );
        let from = |chain: &str| get(&gateway, &format!("X-Forwarded-For: {chain}\r\n")).status;
        assert_eq!(
            [
                get(&gateway, "").status,
                from("192.0.2.1"),
                from("192.0.2.1:80, 127.0.0.2")
            ],
            [200; 3]
        );
        for chain in [
            "203.0.113.9",
            "192.0.2.1, 203.0.113.9",
            "203.0.113.9, 127.0.0.2",
            "unknown",
        ] {
            assert_eq!(from(chain), denied, "{annotations:?} {chain}");
        }
    }
    let setup = Setup::new().setting("use-forwarded-headers: true");
    let gateway = start(
        &backend,
        &[("whitelist-source-range", "192.0.2.0/24")],
        setup,
    );
    assert_eq!(
        get(&gateway, "X-Forwarded-For: 192.0.2.1\r\n").status,
        403,
        "the peer is not allowed"
    );
}
