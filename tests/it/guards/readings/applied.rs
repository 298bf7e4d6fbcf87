//! Another reading's guards are applied to the request, on Ingresses and on HTTPRoutes.

use portcullis_testing::backend::Backend;
use serde_json::json;

use super::{OFFICE, assert_statuses, route, site};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::properties::client::{PASSWORD, USERS};
use crate::properties::objects::{Namespace, gateway_class, listeners, parent, yaml};

type Annotation = (&'static str, &'static str);

const LOCAL: Annotation = ("allowlist-source-range", "127.0.0.1");
const BASIC: [Annotation; 2] = [("auth-type", "basic"), ("auth-secret", "users")];

/// Runs `test` for both kinds of routes. Each rule has a path, a Service and annotations.
fn for_both_kinds(rules: &[(&'static str, &'static str, &[Annotation])], test: impl Fn(&Gateway)) {
    let web = Backend::echo();
    let namespace = Namespace {
        name: "default".into(),
        year: 2024,
    };
    let edge = namespace.gateway("edge", &listeners(None, "All")[..1]);

    for parent in [None, Some(&parent(&edge))] {
        let mut objects = vec![namespace.secret("users", json!({"auth": USERS}))];
        if parent.is_some() {
            objects.extend([gateway_class(), edge.clone()]);
        }
        for service in ["web", "other"] {
            objects.extend(namespace.service(service, &[web.address()]));
        }
        for (number, (path, service, annotations)) in rules.iter().enumerate() {
            let mut route = namespace.route(&format!("rule-{number}"), parent, Some("a.example"));
            route.path("Prefix", path, service);
            for (name, value) in *annotations {
                route.annotate(name, *value);
            }
            objects.push(route.object());
        }
        test(&Setup::new().manifest(yaml(&objects)).start());
    }
}

/// Returns the status of a POST. `rest` follows the `Host` header.
fn post(gateway: &Gateway, path: &str, rest: &str) -> u16 {
    let request = format!("POST {path} HTTP/1.1\r\nHost: a.example\r\n{rest}");
    gateway.client().ask(request).status
}

#[test]
fn all_spellings_share_the_rate_and_the_address_list() {
    let rate = [("limit-rpm", "1"), ("limit-burst-multiplier", "1")];
    let by_path = [
        ("global-rate-limit", "5"),
        ("global-rate-limit-window", "1m"),
        ("global-rate-limit-key", "$uri"),
    ];
    for_both_kinds(
        &[
            ("/", "web", &[]),
            ("/login", "web", &rate),
            ("/pages", "web", &by_path),
            ("/local", "web", &[LOCAL]),
            ("/office", "web", &[OFFICE]),
        ],
        |gateway| {
            assert_statuses(
                gateway,
                &[
                    // Several readings of this path select the limited route, which counts it once.
                    ("/login%2Fa;jsessionid=1", 200),
                    ("/login;jsessionid=2", 200),
                    ("/login;jsessionid=3", 503),
                    ("/login", 503),
                    ("/cart;jsessionid=1", 200),
                    ("/pages", 200),
                    ("/pages;x", 400),
                    ("/local;jsessionid=1", 200),
                    ("/office;jsessionid=1", 403),
                ],
            );
        },
    );
}

#[test]
fn the_lower_limit_for_the_body_applies() {
    for buffering in ["on", "off"] {
        let site = [("proxy-request-buffering", buffering)];
        let small = [LOCAL, ("proxy-body-size", "3")];
        for_both_kinds(
            &[("/", "web", &site), ("/form", "web", &small)],
            |gateway| {
                for (body, status) in [("abc", 200), ("abcd", 413)] {
                    let length = body.len();
                    for rest in [
                        format!("Content-Length: {length}\r\n\r\n{body}"),
                        format!(
                            "Transfer-Encoding: chunked\r\n\r\n{length}\r\n{body}\r\n0\r\n\r\n"
                        ),
                    ] {
                        assert_eq!(post(gateway, "/form;x", &rest), status, "{rest}");
                    }
                }
            },
        );
    }
}

#[test]
fn a_password_is_requested_if_it_reaches_the_same_backend() {
    let service = [("auth-url", "http://other.default.svc.cluster.local/")];
    for_both_kinds(
        &[
            ("/", "web", &[]),
            ("/admin", "web", &BASIC),
            ("/console", "other", &BASIC),
            ("/judged", "web", &service),
            ("/office", "web", &[OFFICE]),
            ("/office/admin", "web", &BASIC),
        ],
        |gateway| {
            let user = format!("Authorization: {PASSWORD}\r\n\r\n");
            for (path, expected) in [
                ("/admin;x", [401, 200]),
                ("/console;x", [400, 400]),
                ("/judged;x", [400, 400]),
                ("/office/admin;x", [400, 400]),
            ] {
                let statuses = ["\r\n", &user].map(|rest| post(gateway, path, rest));
                assert_eq!(statuses, expected, "{path}");
            }
        },
    );
}

#[test]
fn snippet_address_rules_apply_but_statements_refuse() {
    let web = Backend::echo();
    let routes = [
        ("local", "allow 127.0.0.1; deny all;"),
        ("office", "allow 192.0.2.1; deny all;"),
        ("script", "if ($request_uri = /script) { return 403; }"),
    ]
    .map(|(name, text)| {
        route(
            name,
            "Prefix",
            &format!("/{name}"),
            &[("configuration-snippet", text)],
        )
    });
    assert_statuses(
        &site(&web, &routes).start(),
        &[("/local;x", 200), ("/office;x", 403), ("/script;x", 400)],
    );
}
