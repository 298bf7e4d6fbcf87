//! API keys from a Secret. `properties::access` combines them with the other features.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

const KEY: &str = "0123456789-of-ann";

fn secret(entries: &str) -> String {
    format!("{{apiVersion: v1, kind: Secret, metadata: {{name: keys}}, stringData: {{{entries}}}}}")
}

fn site(name: &str) -> Ingress {
    Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web")
}

fn protected(name: &str) -> Ingress {
    site(name).own_annotation("api-key-secret", "keys")
}

fn setup(web: &Backend) -> Setup {
    Setup::new()
        .service("web", &[web.address()])
        .named("keys.yaml", &secret(&format!("ann: {KEY}")))
}

fn ask(gateway: &Gateway, name: &str, fields: &str) -> Response {
    gateway.client().ask(format!(
        "GET / HTTP/1.1\r\nHost: {name}.example\r\n{fields}\r\n"
    ))
}

/// Returns the last request's headers that concern API keys.
fn received(backend: &Backend) -> Vec<String> {
    let fields = backend.requests().pop().unwrap().fields.0.into_iter();
    let lines = fields.map(|(name, value)| format!("{}: {value}", name.to_ascii_lowercase()));
    lines
        .filter(|line| {
            ["key", "client", "authorization"]
                .iter()
                .any(|word| line.contains(word))
        })
        .collect()
}

#[test]
fn backend_gets_the_key_name_until_the_key_is_removed() {
    let web = Backend::echo();
    let gateway = setup(&web).ingress(&protected("api")).start();
    let valid = format!("X-API-Key: {KEY}\r\n");
    for (fields, reason) in [
        ("X-API-Key-Name: ann\r\n", "api_key_missing"),
        (&format!("X-API-Key: {KEY}2\r\n"), "api_key_invalid"),
        (&format!("{valid}X-API-Key: other\r\n"), "api_key_invalid"),
    ] {
        let response = ask(&gateway, "api", fields);
        assert_eq!(
            (response.status, response.field("www-authenticate")),
            (401, Some("ApiKey header=\"x-api-key\""))
        );
        eventually(reason, || gateway.log().contains(reason));
    }
    assert_eq!(web.connections(), 0);
    assert_eq!(
        ask(&gateway, "api", &format!("{valid}X-API-Key-Name: root\r\n")).status,
        200
    );
    assert_eq!(received(&web), ["x-api-key-name: ann"]);
    let explained = gateway.api("explain?url=http://api.example/");
    assert!(
        explained["status"] == 401 && explained.to_string().contains("Secret default/keys"),
        "{explained:#}"
    );

    gateway.write(
        "keys.yaml",
        &secret("bob: 0123456789-of-bob, short: hunter2"),
    );
    eventually("the key is revoked", || {
        ask(&gateway, "api", &valid).status == 401
    });
    assert_eq!(
        ask(&gateway, "api", "X-API-Key: 0123456789-of-bob\r\n").status,
        200
    );
    eventually("the warning", || gateway.log().contains("UnusableApiKeys"));
    assert!(
        !["0123456789-of", "hunter2"]
            .iter()
            .any(|key| gateway.full_log().contains(key)),
        "{}",
        gateway.log()
    );
}

#[test]
fn a_bearer_key_shares_its_header_with_passwords() {
    let web = Backend::echo();
    let users = "{apiVersion: v1, kind: Secret, metadata: {name: users}, \
                 stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}";
    let either = protected("api")
        .own_annotation("api-key-header", "Authorization")
        .own_annotation("api-key-name-header", "X-Client")
        .annotation("auth-secret", "users")
        .annotation("satisfy", "any");
    let gateway = setup(&web).manifest(users).ingress(&either).start();
    assert_eq!(
        ask(&gateway, "api", &format!("Authorization: {KEY}\r\n")).status,
        401
    );
    assert_eq!(
        ask(&gateway, "api", &format!("Authorization: bearer {KEY}\r\n")).status,
        200
    );
    assert_eq!(received(&web), ["x-client: ann"]);
    assert_eq!(
        ask(
            &gateway,
            "api",
            "Authorization: Basic YW5uOnNlY3JldA==\r\nX-Client: ann\r\n"
        )
        .status,
        200
    );
    assert!(!received(&web).iter().any(|line| line.contains("x-client")));
}

#[test]
fn bad_configuration_closes_the_route_and_says_why() {
    let web = Backend::echo();
    let cases = [
        (
            "missing",
            "api-key-secret",
            "other",
            "Secret default/other does not exist",
        ),
        (
            "foreign",
            "api-key-secret",
            "other/keys",
            "The value of api-key-secret",
        ),
        (
            "unusable",
            "api-key-secret",
            "short",
            "has no usable API key",
        ),
        ("alone", "api-key-header", "X-Key", "require api-key-secret"),
        ("misspelled", "api-key-secrets", "keys", "api-key-secrets"),
    ];
    let setup = setup(&web).manifest(secret("ann: hunter2").replace("keys", "short"));
    let setup = setup
        .ingress(&protected("framing").own_annotation("api-key-name-header", "Content-Length"));
    let setup = cases.iter().fold(setup, |setup, (name, key, value, _)| {
        setup.ingress(&site(name).own_annotation(key, value))
    });
    let gateway = setup.start();
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    for (name, .., words) in cases
        .into_iter()
        .chain([("framing", "", "", "api-key-name-header")])
    {
        assert_eq!(
            ask(&gateway, name, &format!("X-API-Key: {KEY}\r\n")).status,
            503,
            "{name}"
        );
        assert!(diagnostics.contains(words), "{name}: {diagnostics}");
    }
}

#[test]
fn internal_redirect_checks_the_key_without_forwarding_it() {
    let files = Backend::echo();
    let web = Backend::on_request(|request, wire| {
        let target = request.field("x-to").unwrap();
        let head =
            format!("HTTP/1.1 200 OK\r\nX-Accel-Redirect: {target}\r\nContent-Length: 0\r\n\r\n");
        wire.send(head).map_or(After::Close, |()| After::KeepAlive)
    });
    let gateway = setup(&web)
        .setting("controller-class: k8s.io/ingress-nginx")
        .service("files", &[files.address()])
        .ingress(&protected("api").path("Prefix", "/private", "files"))
        .ingress(&Ingress::new("public", "api.example").path("Prefix", "/public", "files"))
        .start();
    for (target, expected) in [("/private", &["x-api-key-name: ann"][..]), ("/public", &[])] {
        let response = ask(
            &gateway,
            "api",
            &format!("X-API-Key: {KEY}\r\nX-API-Key-Name: root\r\nX-To: {target}\r\n"),
        );
        assert_eq!(response.text(), format!("GET {target}"));
        assert_eq!(received(&files), expected);
    }
}

#[test]
fn log_and_auth_url_cache_have_the_name_not_the_key() {
    let web = Backend::echo();
    let policy = Backend::on_request(|request, wire| {
        let status = if request.field("x-api-key-name") == Some("ann") {
            200
        } else {
            403
        };
        _ = wire.send(format!("HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n"));
        After::Close
    });
    let ingress = protected("api")
        .annotation("auth-url", "http://policy.default.svc.cluster.local/")
        .annotation("auth-cache-key", "$http_x_api_key$http_x_tenant");
    let gateway = setup(&web)
        .named(
            "keys.yaml",
            &secret(&format!("ann: {KEY}, bob: 0123456789-of-bob")),
        )
        .setting("log-format-upstream: '$status for $http_x_api_key_name with $http_x_api_key'")
        .service("policy", &[policy.address()])
        .ingress(&ingress)
        .start();
    for (key, status, name) in [
        (KEY, 200, "ann"),
        ("0123456789-of-bob", 403, "bob"),
        ("0123456789-of-eve", 401, "-"),
    ] {
        let fields = format!("X-API-Key: {key}\r\nX-API-Key-Name: root\r\nX-Tenant: blue\r\n");
        assert_eq!(ask(&gateway, "api", &fields).status, status);
        eventually(name, || {
            gateway
                .log()
                .contains(&format!("{status} for {name} with -"))
        });
    }
}
