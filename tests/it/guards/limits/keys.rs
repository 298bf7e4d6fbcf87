//! Rate limit keys, on one replica. `oidc::features` covers the login key.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use serde_json::json;

use super::{ingress, start};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::guards::tokens::Issuer;
use crate::tls::client_certificates::setup::{A, Edge, client, web};

/// The hash of the password `secret`.
const HASH: &str = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

fn once_a_day(ingress: Ingress, key: &str) -> Ingress {
    let limited = ingress
        .annotation("global-rate-limit", "1")
        .annotation("global-rate-limit-window", "24h");
    limited.annotation("global-rate-limit-key", key)
}

fn statuses<const N: usize>(gateway: &Gateway, name: &str, fields: [&str; N]) -> [u16; N] {
    fields.map(|fields| {
        gateway
            .client()
            .ask(format!(
                "GET / HTTP/1.1\r\nHost: {name}.example\r\n{fields}\r\n"
            ))
            .status
    })
}

#[test]
fn clients_count_by_a_header_or_by_their_address() {
    let backend = Backend::echo();
    let by_minute = [
        ("limit-rpm", "1"),
        ("limit-burst-multiplier", "0"),
        ("limit-key", "$http_x_client"),
    ];
    let with_page = [
        ("global-rate-limit-ignored-cidrs", "10.0.0.0/8"),
        ("custom-http-errors", "429"),
        ("default-backend", "web"),
    ];
    let gateway = start(
        &backend,
        &[
            "use-forwarded-headers: true",
            "proxy-real-ip-cidr: [127.0.0.0/8]",
        ],
        &[
            once_a_day(ingress("a", &with_page), "$http_x_client"),
            once_a_day(
                ingress("b", &[("limit-whitelist", "::/0")]),
                "$remote_addr-$http_x_client",
            ),
            ingress("c", &by_minute),
            once_a_day(ingress("d", &[]), "$http_x_tenant-$http_x_client"),
            once_a_day(ingress("late", &[]), "$upstream_http_x_user"),
            ingress("window", &[("global-rate-limit-window", "1.5h")]),
        ],
    );
    let (ann, ben, exempt) = (
        "X-Client: ann\r\n",
        "X-Client: ben\r\n",
        "X-Client: ann\r\nX-Forwarded-For: 10.0.0.1\r\n",
    );
    let from = ["2001:db8::1", "2001:db8::2", "192.0.2.1"]
        .map(|address| format!("X-Forwarded-For: {address}\r\n"));
    assert_eq!(
        statuses(&gateway, "a", [ann, ann, ben, exempt]),
        [200, 429, 200, 200]
    );
    for name in ["a", "b", "d"] {
        assert_eq!(
            statuses(&gateway, name, from.each_ref().map(String::as_str)),
            [200, 429, 200],
            "{name}"
        );
    }
    assert_eq!(statuses(&gateway, "c", [ann, ann, ben]), [200, 503, 200]);

    assert_eq!(statuses(&gateway, "late", [ann, ann]), [503, 503]);
    assert_eq!(statuses(&gateway, "window", [ann]), [200]);
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("global-rate-limit-window limits nothing")
    );

    let refusal = gateway
        .client()
        .ask(format!("GET / HTTP/1.1\r\nHost: a.example\r\n{ann}\r\n"));
    let seconds: u32 = refusal.field("retry-after").unwrap().parse().unwrap();
    assert!((80_000..=86_400).contains(&seconds), "{seconds}");
    assert!(
        gateway
            .admin("/api/v1/diagnostics")
            .contains("Each instance counts alone, although global-rate-limit")
    );
    let explained = gateway.api("explain?url=http://c.example/").to_string();
    assert!(
        explained.contains("limit-rpm counts for each value of $http_x_client"),
        "{explained}"
    );
}

#[test]
fn only_verified_credentials_use_up_the_limit_of_an_identity() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let secret = |name, data| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    let (keys, users) = (("api-key-secret", "keys"), ("auth-secret", "users"));
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(
            secret(
                "keys",
                json!({"ann": "0123456789-of-ann", "ben": "0123456789-of-ben"}),
            )
            .to_string(),
        )
        .manifest(secret("users", json!({"auth": format!("ann:{HASH}\nben:{HASH}")})).to_string())
        .ingress(&once_a_day(ingress("key", &[keys]), "identity:api-key"))
        .ingress(&once_a_day(
            ingress("user", &[users, keys, ("satisfy", "any")]),
            "identity:user",
        ))
        .ingress(&once_a_day(
            ingress(
                "token",
                &[("jwt-issuer", &issuer.url), ("jwt-audiences", "shop")],
            ),
            "identity:claim:org.id",
        ))
        .start();

    let [ann, ben, wrong] = ["ann", "ben", "eve"]
        .map(|name| format!("X-API-Key: 0123456789-of-{name}\r\nX-API-Key-Name: ann\r\n"));
    assert_eq!(
        statuses(&gateway, "key", [&wrong, &ben, &ann, &ann]),
        [401, 200, 200, 429]
    );

    let basic = |pair| format!("Authorization: Basic {}\r\n", STANDARD.encode(pair));
    // The key admits this request, so its password is not checked.
    let (unchecked, wrong) = (basic("ann:guess") + &ben, basic("ann:guess"));
    let (ann, ben) = (basic("ann:secret"), basic("ben:secret"));
    assert_eq!(
        statuses(&gateway, "user", [&wrong, &unchecked, &ann, &ann, &ben]),
        [401, 200, 200, 429, 200]
    );

    let [expired, ann, ben, other, without] = [
        json!({"org": {"id": 1}, "exp": 1}),
        json!({"org": {"id": 1}}),
        json!({"org": {"id": 1}, "sub": "ben"}),
        json!({"org": {"id": 2}}),
        json!({}),
    ]
    .map(|claims| format!("Authorization: Bearer {}\r\n", issuer.token(claims)));
    assert_eq!(
        statuses(&gateway, "token", [&expired, &ann, &ann, &ben, &other]),
        [401, 200, 429, 429, 200]
    );
    assert_eq!(
        statuses(&gateway, "token", [&without, &without]),
        [200, 429]
    );
    // The address has no request left, and no header could carry this value.
    let spaced = format!(
        "Authorization: Bearer {}\r\n",
        issuer.token(json!({"org": {"id": "a "}}))
    );
    assert_eq!(statuses(&gateway, "token", [&spaced, &spaced]), [200, 429]);
}

#[test]
fn only_a_verified_certificate_counts_for_its_subject() {
    let (backend, root) = (Backend::echo(), Authority::new("root"));
    let ingress = web("a", A)
        .path("Prefix", "/", "web")
        .annotation("auth-tls-secret", "default/ca");
    let ingress = once_a_day(
        ingress.annotation("auth-tls-verify-client", "optional_no_ca"),
        "identity:certificate",
    );
    let edge = Edge::before(&backend)
        .authorities(&root.pem())
        .ingress(ingress)
        .start();
    let clients = [
        (&Authority::new("other"), "ann"),
        (&root, "ann"),
        (&root, "ann"),
        (&root, "ben"),
    ];
    let statuses =
        clients.map(|(issuer, name)| edge.connect_as(A, &client(issuer, name)).get(A, "/").status);
    assert_eq!(statuses, [200, 200, 429, 200]);
}
