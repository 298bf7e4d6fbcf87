//! Guards hold without any setting, and `check --upgrade` lists the routes that this affects.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::wire::Wire;
use serde_json::{Value, json};

use super::tokens::Issuer;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, service};
use crate::properties::client::{PASSWORD, USERS};

const HOST: &str = "a.example";
const KEY: &str = "0123456789-key-of-ann";
const NGINX: &str = "controller-class: k8s.io/ingress-nginx\nwatch-ingress-without-class: true";

fn secret(name: &str, data: Value) -> String {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data});
    format!("---\n{secret}\n")
}

fn rule(name: &str, path: &str) -> Ingress {
    Ingress::new(name, HOST).path("Prefix", path, "web")
}

fn setup(web: &Backend) -> Setup {
    Setup::new()
        .service("web", &[web.address()])
        .manifest(secret("users", json!({"auth": USERS})))
        .manifest(secret("keys", json!({"ann": KEY})))
}

fn status(gateway: &Gateway, path: &str, fields: &str) -> u16 {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n");
    gateway.client().ask(request).status
}

fn with_certificate(gateway: &Gateway, pair: &PemPair) -> Client {
    let tcp = TcpStream::connect(gateway.https).unwrap();
    let wire = Wire::mutual(tcp, HOST, &pair.certificates_pem(), &pair.key_pem).unwrap();
    Client { wire }
}

#[test]
fn a_variant_meets_the_guard_and_passes_with_its_credentials() {
    let (web, issuer) = (Backend::echo(), Issuer::start());
    let token = rule("token", "/token").own_annotation("jwt-issuer", &issuer.url);
    let exact = Ingress::new("exact", HOST).path("Exact", "/exact", "web");
    let gateway = setup(&web)
        .ingress(&rule("open", "/"))
        .ingress(&rule("password", "/admin").own_annotation("auth-secret", "users"))
        .ingress(&exact.own_annotation("api-key-secret", "keys"))
        .ingress(&token.own_annotation("jwt-audiences", "shop"))
        .start();

    let password = format!("Authorization: {PASSWORD}\r\n");
    let key = format!("X-API-Key: {KEY}\r\n");
    let token = format!("Authorization: Bearer {}\r\n", issuer.token(json!({})));
    for (path, credentials) in [
        ("/Admin", &password),
        ("/ADMIN/Users", &password),
        ("/%41dmin/", &password),
        ("/exact/", &key),
        ("/EXACT", &key),
        ("/Token/a", &token),
    ] {
        assert_eq!(status(&gateway, path, ""), 401, "{path}");
        assert_eq!(status(&gateway, path, credentials), 200, "{path}");
        assert_eq!(web.lines().pop().unwrap(), format!("GET {path}"));
    }
    for path in ["/", "/Administrator", "/exact/a"] {
        assert_eq!(status(&gateway, path, ""), 200, "{path}");
    }
}

#[test]
fn a_variant_is_another_page_if_the_configuration_says_so() {
    let (web, other) = (Backend::echo(), Backend::echo());
    let guarded = |name, path| rule(name, path).own_annotation("auth-secret", "users");
    let elsewhere = Ingress::new("elsewhere", HOST).path("Prefix", "/elsewhere", "other");
    let gateway = setup(&web)
        .service("other", &[other.address()])
        .ingress(&rule("open", "/").path("Prefix", "/Spelled", "web"))
        .ingress(&guarded("spelled", "/spelled"))
        .ingress(&guarded("plain", "/off").own_annotation("guard-path-variants", "false"))
        .ingress(&elsewhere.own_annotation("auth-secret", "users"))
        .start();

    for (path, expected) in [
        ("/Spelled", 200),
        ("/SPELLED", 401),
        ("/Off", 200),
        ("/Elsewhere", 200),
    ] {
        assert_eq!(status(&gateway, path, ""), expected, "{path}");
    }
}

#[test]
fn a_variant_stays_guarded_after_a_typo_and_under_another_name_of_the_server() {
    let web = Backend::echo();
    let guarded = |name: &str, service| {
        let ingress = Ingress::new(name, HOST).path("Prefix", &format!("/{name}"), service);
        ingress.own_annotation("auth-secret", "users")
    };
    let misspelled = guarded("class", "web").yaml();
    let port = web.address().port();
    let sites = format!(
        "kind: Sites\nsites:\n  b.example: {port}\n  \
         b.example/admin: {{to: '127.0.0.1:{port}', auth-secret: users}}\n"
    );
    let gateway = setup(&web)
        .service("alias", &[web.address()])
        .ingress(&rule("open", "/"))
        .ingress(&guarded("alias", "alias"))
        .ingress(&guarded("service", "wbe"))
        .manifest(misspelled.replace("spec:", "spec:\n  ingressClassName: portculis"))
        .named("sites.yaml", &sites)
        .setting("ssl-redirect: false")
        .start();

    let found = ["/", "/Alias", "/Service", "/Class"].map(|path| status(&gateway, path, ""));
    assert_eq!(found, [200, 401, 401, 503]);
    assert_eq!(gateway.client().get("b.example", "/Admin").status, 401);
}

#[test]
fn a_variant_of_a_public_path_stays_guarded() {
    let web = Backend::echo();
    let gateway = setup(&web)
        .ingress(&rule("all", "/").own_annotation("auth-secret", "users"))
        .ingress(&rule("public", "/public"))
        .start();
    assert_eq!(status(&gateway, "/public", ""), 200);
    assert_eq!(status(&gateway, "/Public", ""), 401);
}

#[test]
fn a_location_keeps_the_key_of_its_ingress() {
    let web = Backend::echo();
    let snippet = "location /inner { proxy_pass http://web.default.svc:80; }";
    let ingress = rule("a", "/").own_annotation("api-key-secret", "keys");
    let gateway = setup(&web)
        .ingress(&ingress.own_annotation("server-snippet", snippet))
        .start();
    assert_eq!(status(&gateway, "/inner", ""), 401);
    assert_eq!(
        status(&gateway, "/inner", &format!("X-API-Key: {KEY}\r\n")),
        200
    );
}

#[test]
fn a_location_loses_passwords_and_address_lists_only_with_the_prefix_of_ingress_nginx() {
    let web = Backend::echo();
    let snippet =
        |name| format!("location /{name}/inner {{ proxy_pass http://web.default.svc:80; }}");
    let guarded = |name: &'static str, key, value| {
        let ingress = rule(name, &format!("/{name}")).own_annotation(key, value);
        match name {
            "nginx" => ingress.annotation("server-snippet", &snippet(name)),
            _ => ingress.own_annotation("server-snippet", &snippet(name)),
        }
    };
    let any = guarded("any", "auth-secret", "users")
        .own_annotation("allowlist-source-range", "127.0.0.0/8")
        .own_annotation("satisfy", "any");
    let gateway = setup(&web)
        .ingress(&guarded("password", "auth-secret", "users"))
        .ingress(&guarded("list", "allowlist-source-range", "10.0.0.0/8"))
        .ingress(&guarded("nginx", "auth-secret", "users"))
        .ingress(&any)
        .start();

    for (name, expected) in [
        ("password", 401),
        ("list", 403),
        ("any", 200),
        ("nginx", 200),
    ] {
        assert_eq!(
            status(&gateway, &format!("/{name}/inner"), ""),
            expected,
            "{name}"
        );
    }
    let password = format!("Authorization: {PASSWORD}\r\n");
    assert_eq!(status(&gateway, "/password/inner", &password), 200);

    let reasons = gateway.reasons();
    let outranked = reasons.iter().filter(|reason| *reason == "GuardOutranked");
    assert_eq!(
        outranked.count(),
        1,
        "{}",
        gateway.admin("/api/v1/diagnostics")
    );
}

#[test]
fn a_guard_that_nothing_enforces_closes_its_routes() {
    const TRAEFIK: &str = "traefik.ingress.kubernetes.io/router.middlewares: auth";
    let web = Backend::echo();
    let gateways = ["", NGINX].map(|class| setup(&web).setting(class).start());
    let replaced = format!("{TRAEFIK}, portcullis.dev/replaced: 'true'");

    for (annotations, expected) in [
        ("portcullis.dev/allowlist-source-range: ''", [503, 503]),
        ("portcullis.dev/members-only: 'true'", [503, 503]),
        ("nginx.org/location-snippets: 'deny all;'", [503, 200]),
        ("nginx.org/location-snippets: 'gzip on;'", [200, 200]),
        ("portcullis.dev/proxy-body-sise: 1m", [200, 200]),
        (
            "nginx.ingress.kubernetes.io/whitelist-source-range: ''",
            [200, 200],
        ),
        (
            "nginx.ingress.kubernetes.io/whitelist-source-ranges: 10.0.0.1",
            [503, 503],
        ),
        (
            "portcullis.dev/auth-signin: https://login.example/",
            [503, 503],
        ),
        (
            "ingress.kubernetes.io/whitelist-source-range: 10.0.0.1",
            [503, 503],
        ),
        (
            "ingress.kubernetes.io/whitelist-source-range: 0.0.0.0/0",
            [200, 200],
        ),
        (
            "ingress.kubernetes.io/configuration-snippet: 'add_header A b;'",
            [200, 200],
        ),
        (TRAEFIK, [503, 200]),
        (&replaced, [200, 200]),
    ] {
        let metadata = format!("  annotations: {{{annotations}}}\nspec:");
        let ingress = rule("a", "/").yaml().replace("spec:", &metadata);
        let found = gateways.each_ref().map(|gateway| {
            gateway.until_applied(|| gateway.write("a.yaml", &ingress));
            status(gateway, "/", "")
        });
        assert_eq!(found, expected, "{annotations}");
    }
}

#[test]
fn an_older_open_rule_does_not_displace_a_guarded_one() {
    let web = Backend::echo();
    let guarded = rule("guarded", "/").own_annotation("auth-secret", "users");
    let open = rule("open", "/").annotation("whitelist-source-range", "0.0.0.0/0");
    let gateway = setup(&web)
        .ingress(&open.created("2020-01-01T00:00:00Z"))
        .ingress(&guarded.created("2021-01-01T00:00:00Z"))
        .start();
    assert_eq!(status(&gateway, "/", ""), 401);
    let found = &gateway.api("diagnostics")["diagnostics"][0];
    assert_eq!(found["reason"], "PathGuardedElsewhere");
    assert_eq!(found["object"]["name"], "open");
}

#[test]
fn a_public_path_gets_no_identity_or_proxy_header_from_a_client() {
    let web = Backend::echo();
    let guarded = rule("guarded", "/app")
        .annotation("auth-url", "http://web.default.svc/check")
        .annotation("auth-response-headers", "X-User, Authorization");
    let names = [
        "x-user",
        "authorization",
        "x-forwarded-prefix",
        "x-forwarded-ssl",
        "x-forwarded-uri",
    ];
    let trusted = "use-forwarded-headers: true\nproxy-real-ip-cidr: 127.0.0.1";

    for (settings, from_proxies) in [("", false), (trusted, true), (NGINX, true)] {
        let setup = setup(&web).setting(settings);
        let gateway = setup.ingress(&rule("open", "/")).ingress(&guarded).start();
        let fields = names.map(|name| format!("{name}: /a\r\n")).concat();
        assert_eq!(status(&gateway, "/", &fields), 200);
        let seen = web.requests().pop().unwrap();
        assert_eq!(
            names.map(|name| seen.field(name).is_some()),
            [false, true, from_proxies, from_proxies, from_proxies],
            "{settings}"
        );
    }
}

#[test]
fn a_public_path_gets_no_header_that_a_snippet_fills_from_the_auth_service() {
    const ROUTE: &str = "configuration-snippet";
    const ASSIGN: &str = "auth_request_set $User $upstream_http_x_email;";
    const SEND: &str = "proxy_set_header X-User 'user $user'; proxy_set_header X-Theme dark; \
                        proxy_set_header Authorization $user; proxy_set_header Host $user;";
    let both = format!("{ASSIGN} {SEND}");
    let in_location = format!("location /app/x {{ {both} }}");
    let grpc = format!("{ASSIGN} grpc_set_header X-User $user;");
    let web = Backend::echo();

    for snippets in [
        &[(ROUTE, &*both)][..],
        &[(ROUTE, &grpc)],
        &[(ROUTE, SEND), ("auth-snippet", ASSIGN)],
        &[("server-snippet", &in_location)],
    ] {
        let mut guarded =
            rule("guarded", "/app").annotation("auth-url", "http://web.default.svc/check");
        for (name, text) in snippets {
            guarded = guarded.annotation(name, text);
        }
        let setup = setup(&web).ingress(&rule("open", "/"));
        let gateway = setup.ingress(&guarded).start();

        let names = ["x-user", "x-theme", "authorization"];
        let fields = names.map(|name| format!("{name}: a\r\n")).concat();
        assert_eq!(status(&gateway, "/", &fields), 200, "{snippets:?}");
        let seen = web.requests().pop().unwrap();
        assert_eq!(
            names.map(|name| seen.field(name)),
            [None, Some("a"), Some("a")],
            "{snippets:?}"
        );
        assert_eq!(seen.field("host"), Some(HOST));
    }
}

#[test]
fn a_ca_verifies_the_auth_service_and_the_backend() {
    let [right, wrong] = ["right", "wrong"].map(Authority::new);
    let secure = Backend::secured_echo(&right.leaf(&["localhost"]).issue());
    let url = format!("https://localhost:{}/", secure.address().port());
    let web = Backend::echo();

    let mut setup = setup(&web).service("secure", &[secure.address()]);
    for (name, authority) in [("right", &right), ("wrong", &wrong)] {
        let auth = rule(&format!("auth-{name}"), &format!("/auth/{name}"))
            .own_annotation("auth-url", &url)
            .own_annotation("auth-ca-secret", name);
        let backend = Ingress::new(&format!("backend-{name}"), HOST)
            .path("Prefix", &format!("/backend/{name}"), "secure")
            .own_annotation("backend-protocol", "HTTPS")
            .own_annotation("proxy-ssl-name", "localhost")
            .own_annotation("proxy-ssl-secret", name);
        setup = setup
            .manifest(secret(name, json!({"ca.crt": authority.pem()})))
            .ingress(&auth)
            .ingress(&backend);
    }
    let plain = rule("plain", "/plain").own_annotation("auth-url", "http://web.default.svc/");
    let gateway = setup
        .ingress(&rule("near", "/near").own_annotation("auth-url", &url))
        .ingress(&plain.own_annotation("auth-ca-secret", "right"))
        .start();

    for (path, expected) in [
        ("/auth/right", 200),
        ("/auth/wrong", 500),
        ("/near", 200),
        ("/plain", 503),
        ("/backend/right", 200),
        ("/backend/wrong", 502),
    ] {
        assert_eq!(status(&gateway, path, ""), expected, "{path}");
    }
}

#[test]
fn a_shared_issuer_needs_a_rule_that_names_its_clients() {
    let web = Backend::echo();
    let with_issuer = |name: &str, issuer| {
        rule(name, &format!("/{name}"))
            .own_annotation("jwt-issuer", issuer)
            .own_annotation("jwt-audiences", "shop")
            .own_annotation("jwt-jwks-secret", "jwks")
    };
    let github = |name| with_issuer(name, "https://token.actions.githubusercontent.com");
    let microsoft = "https://login.microsoftonline.com/9188040d-6c67-4c5b-b112-36a304b66dad/v2.0";
    let gateway = setup(&web)
        .manifest(secret(
            "jwks",
            json!({"jwks.json": Issuer::start().key_set()}),
        ))
        .ingress(&with_issuer("personal", microsoft))
        .ingress(&github("anyone"))
        .ingress(&github("claim").own_annotation("jwt-required-claims", "repository"))
        .ingress(&github("branch").own_annotation("jwt-required-claims", "ref = refs/heads/main"))
        .ingress(&github("ours").own_annotation("jwt-required-claims", "repository = a/b"))
        .start();
    assert_eq!(
        ["/anyone", "/claim", "/branch", "/ours"].map(|path| status(&gateway, path, "")),
        [503, 503, 503, 401]
    );
    assert_eq!(status(&gateway, "/personal", ""), 503);
}

#[test]
fn a_crl_under_any_key_rejects_its_client_and_ends_its_stream() {
    let web = Backend::on_request(|_, wire| {
        _ = wire.send("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n");
        while wire.fill().is_ok_and(|read| read > 0) {}
        After::Close
    });
    let ca = Authority::new("clients");
    let [ann, bob] = [1, 2].map(|serial| ca.leaf(&[]).serial(serial).for_clients().issue());
    let clean = secret("ca", json!({"ca.crt": ca.pem()}));
    let gateway = setup(&web)
        .secret("tls", &ca.leaf(&[HOST]).issue())
        .ingress(
            &rule("a", "/")
                .tls("tls")
                .own_annotation("auth-tls-secret", "ca"),
        )
        .named("ca.yaml", &clean)
        .start();
    let open = |pair| {
        let mut client = with_certificate(&gateway, pair);
        client.send(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n"));
        assert_eq!(client.wire.take(12), b"HTTP/1.1 200");
        client
    };

    let _bob = open(&bob);
    let list = ca.revocation_list(&[1]);
    let der: String = list.lines().filter(|line| !line.contains('-')).collect();
    for revoking in [
        secret("ca", json!({"ca.crt": ca.pem(), "ca.crl": list})),
        secret("ca", json!({"ca.crt": ca.pem(), "revoked.pem": list})),
        secret("ca", json!({"ca.crt": ca.pem() + &list})),
        clean.replace(
            "\"kind\"",
            &format!(r#""data": {{"revoked.der": "{der}"}}, "kind""#),
        ),
    ] {
        let _ann = open(&ann);
        assert_eq!(web.open_connections(), 2);
        gateway.until_applied(|| gateway.write("ca.yaml", &revoking));
        eventually("only one stream", || web.open_connections() == 1);
        assert_eq!(with_certificate(&gateway, &ann).get(HOST, "/").status, 400);
        gateway.until_applied(|| gateway.write("ca.yaml", &clean));
    }
}

#[test]
fn a_crl_that_is_encoded_once_too_often_closes_the_host() {
    let (web, ca) = (Backend::echo(), Authority::new("clients"));
    let revoked = ca.leaf(&[]).serial(1).for_clients().issue();
    let with = |key: &str, value: &str| secret("ca", json!({"ca.crt": ca.pem(), key: value}));
    let clean = with("crl-contact", "security");
    let guarded = rule("a", "/")
        .tls("tls")
        .own_annotation("auth-tls-secret", "ca");

    let list = ca.revocation_list(&[1]);
    let lines = list.split_inclusive('\n');
    let without_labels: String = lines.filter(|line| !line.contains('-')).collect();
    for (manifest, expected) in [
        (clean, 200),
        (with("crl.pem", &STANDARD.encode(&list)), 403),
        (with("revoked", &without_labels), 403),
    ] {
        let gateway = setup(&web)
            .secret("tls", &ca.leaf(&[HOST]).issue())
            .ingress(&guarded)
            .manifest(&manifest)
            .start();
        let response = with_certificate(&gateway, &revoked).get(HOST, "/");
        assert_eq!(response.status, expected);
        let problems = gateway.api("diagnostics").to_string();
        assert_eq!(problems.contains("revocation list"), expected == 403);
    }
}

#[test]
fn a_guest_and_hsts_leave_the_neighbours_alone() {
    let (web, ca) = (Backend::echo(), Authority::new("ca"));
    let owner = rule("owner", "/")
        .tls("tls")
        .created("2020-01-01T00:00:00Z");
    let guest = rule("guest", "/guest").own_annotation("auth-tls-secret", "ca");
    let guest = guest.yaml() + &service("web", &[web.address()]);
    let guest = guest.replace("namespace: default", "namespace: guest")
        + &secret("ca", json!({"ca.crt": ca.pem()}))
            .replace(r#""name":"ca""#, r#""name":"ca","namespace":"guest""#);

    for (settings, of_owner, covers_subdomains) in [
        ("", 200, false),
        ("hsts-preload: true", 200, true),
        (NGINX, 400, true),
    ] {
        let gateway = setup(&web)
            .setting(settings)
            .secret("tls", &ca.leaf(&[HOST]).issue())
            .ingress(&owner)
            .manifest(&guest)
            .start();
        let get = |path| gateway.tls_client(HOST).get(HOST, path);
        assert_eq!([get("/").status, get("/guest").status], [of_owner, 400]);

        let client = ca.leaf(&[]).for_clients().issue();
        let response = with_certificate(&gateway, &client).get(HOST, "/guest");
        let hsts = response.field("strict-transport-security").unwrap();
        assert_eq!(hsts.contains("includeSubDomains"), covers_subdomains);
    }
}

/// Returns the `ChangedByUpgrade` messages that `check` prints for `folder`.
pub(super) fn listed(folder: &Path, arguments: &[&str]) -> Vec<String> {
    let mut command = portcullis();
    command.args(["check", "--output=json"]).args(arguments);
    let output = command.arg(folder).output().unwrap();
    let all: Value = serde_json::from_slice(&output.stdout).unwrap();
    let all = all["diagnostics"].as_array().unwrap().iter();
    all.filter(|found| found["reason"] == "ChangedByUpgrade")
        .map(|found| found["message"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn check_lists_the_routes_that_are_closed() {
    let empty = rule("empty", "/empty").own_annotation("auth-secret", "");
    let manifests =
        rule("open", "/").yaml() + &empty.yaml() + &service("web", &[Backend::echo().address()]);
    let found = changes_with(&manifests, "strict-guards: true", &[]);
    let expected = "a.example/empty: closed until you correct EmptyAnnotation";
    assert!(
        matches!(&found[..], [only] if only.starts_with(expected)),
        "{found:#?}"
    );
}

/// Returns the `ChangedByUpgrade` messages for `manifests`, under the given settings.
fn changes_with(manifests: &str, settings: &str, flags: &[&str]) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.yaml"), manifests).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, settings).unwrap();
    let settings = format!("--settings={}", file.path().display());
    listed(folder.path(), &[&["--upgrade", &settings], flags].concat())
}

/// Returns a Gateway with these annotations, its class, and its route `app` to the Service `web`.
fn gateway_with(annotations: &str) -> String {
    format!(
        "---
{{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {{name: portcullis}},
  spec: {{controllerName: portcullis.dev/gateway-controller}}}}
---
{{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {{name: edge, annotations: {{{annotations}}}}},
  spec: {{gatewayClassName: portcullis, listeners: [{{name: http, port: 80, protocol: HTTP}}]}}}}
---
{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: app}},
  spec: {{parentRefs: [{{name: edge}}], hostnames: [{HOST}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}}}
"
    )
}

fn count_with(messages: &[String], text: &str) -> usize {
    messages.iter().filter(|it| it.contains(text)).count()
}

#[test]
fn check_lists_the_hosts_that_another_class_no_longer_closes() {
    let web = Backend::echo();
    let strict = "strict-guards: true";
    for (namespace, path, settings, count) in [
        ("default", "/", strict, 1),
        ("default", "/admin", strict, 0),
        ("other", "/", strict, 0),
        ("default", "/", "strict-guards: false", 0),
    ] {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
        let public = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "public", "namespace": namespace, "annotations": {"portcullis.dev/allowlist-source-range": "::1"}},
            "spec": {"ingressClassName": "public", "rules": [{"host": HOST, "http": {"paths": paths}}]}});
        let ours = service("web", &[web.address()]) + &rule("open", "/").yaml();

        let found = changes_with(&format!("{ours}---\n{public}\n"), settings, &[]);
        let opened = count_with(&found, "no longer fail closed");
        assert_eq!(opened, count, "{namespace} {path} {settings}: {found:#?}");
    }
}

#[test]
fn check_lists_the_routes_that_a_foreign_rate_limit_no_longer_closes() {
    let web = Backend::echo();
    for (field, count) in [("rateLimit", 1), ("retry", 0)] {
        let policy = json!({"apiVersion": "gateway.envoyproxy.io/v1alpha1", "kind": "BackendTrafficPolicy",
            "metadata": {"name": "limit"}, "spec": {"targetRefs": [{"kind": "HTTPRoute", "name": "app"}], field: {}}});
        let ours = service("web", &[web.address()]) + &gateway_with("");

        let found = changes_with(&format!("{ours}---\n{policy}\n"), "hsts: false", &[]);
        assert_eq!(count_with(&found, "limit-rps"), count, "{found:#?}");
        assert_eq!(found.len(), count, "{found:#?}");
    }
}

#[test]
fn check_lists_the_gateways_that_become_internal() {
    let published = "---
{apiVersion: v1, kind: Service, spec: {ports: [{port: 80}]},
  metadata: {name: edge, annotations: {networking.gke.io/load-balancer-type: Internal}}}
";
    let check = |value: &str, settings| {
        let gateway = gateway_with(&format!("networking.gke.io/load-balancer-type: {value}"));
        changes_with(&(gateway + published), settings, &[])
    };
    for (settings, step) in [
        ("gateway-addresses: shared", "gateway-addresses: service"),
        ("gateway-addresses: 127.80.11.1", "spec.addresses"),
        ("gateway-addresses: service", "delete the Service"),
    ] {
        let found = check("Internal", settings);
        assert_eq!(count_with(&found, step), 1, "{found:#?}");
        assert_eq!(count_with(&check("External", settings), step), 0);
    }

    let found = check("Internal", "publish-service: default/edge");
    assert_eq!(count_with(&found, "internal"), 0, "{found:#?}");
}

#[test]
fn check_lists_the_behavior_of_ingress_nginx_under_another_name() {
    let manifests = service("web", &[]);
    for (name, setting, count) in [
        (
            "k8s.io/internal-ingress-nginx",
            "ingress-nginx-behavior: true",
            1,
        ),
        ("k8s.io/internal-ingress-nginx", "", 1),
        (
            "k8s.io/internal-ingress-nginx",
            "ingress-nginx-behavior: false",
            0,
        ),
        ("k8s.io/ingress-nginx", "", 0),
        ("portcullis.dev/ingress-controller-internal", "", 0),
    ] {
        let found = changes_with(
            &manifests,
            &format!("controller-class: {name}\n{setting}"),
            &[],
        );
        assert_eq!(count_with(&found, "skip the global"), count, "{found:#?}");
    }
}

#[test]
fn check_does_not_call_a_route_closed_that_the_cluster_will_complete() {
    let closed = |manifests: &str, flags: &[&str]| {
        count_with(&changes_with(manifests, "hsts: false", flags), "closed")
    };
    let without_endpoints = service("web", &[]) + &rule("open", "/").yaml();
    assert_eq!(closed(&without_endpoints, &[]), 0);
    let flags = ["--allow-missing=endpointslices,secrets"];
    assert_eq!(closed(&without_endpoints, &flags), 0);

    let guarded = rule("open", "/").own_annotation("auth-secret", "users");
    let without_secret = service("web", &[]) + &guarded.yaml();
    assert_eq!(closed(&without_secret, &[]), 1);
    assert_eq!(closed(&without_secret, &flags), 0);
}
