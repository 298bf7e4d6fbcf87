//! Routes that require a JSON Web Token. `properties::access` combines them with all other
//! features.

use std::sync::{Arc, Mutex};

use portcullis_base::clock;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::message::{Request, Response};
use portcullis_testing::wire::Wire;
use portcullis_tokens::testing::Signer;
use serde_json::{Value, json};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

/// An issuer with a discovery document.
pub struct Issuer {
    pub url: String,
    pub server: Backend,
    signer: Signer,
    /// The published keys. `None` makes the server fail.
    published: Arc<Mutex<Option<String>>>,
}

impl Issuer {
    pub fn start() -> Self {
        Self::with_tls(None)
    }

    pub fn with_tls(pair: Option<&PemPair>) -> Self {
        let (signer, origin) = (
            Signer::new("first"),
            if pair.is_some() {
                "https://localhost"
            } else {
                "http://127.0.0.1"
            },
        );
        let published = Arc::new(Mutex::new(Some(signer.key_set())));
        let keys = published.clone();
        let handler = move |request: &mut Request, wire: &mut Wire| {
            let url = format!(
                "{origin}:{}",
                request.field("host").unwrap().rsplit_once(':').unwrap().1
            );
            let (status, body) = match (keys.lock().unwrap().clone(), &*request.target) {
                (Some(_), "/.well-known/openid-configuration") => (
                    200,
                    json!({"issuer": url, "jwks_uri": format!("{url}/keys")}).to_string(),
                ),
                (Some(keys), "/keys") => (200, keys),
                _ => (500, String::new()),
            };
            _ = wire.send(format!(
                "HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            ));
            After::Close
        };
        let server = match pair {
            Some(pair) => Backend::secured(pair, handler),
            None => Backend::on_request(handler),
        };
        Self {
            url: format!("{origin}:{}", server.address().port()),
            server,
            signer,
            published,
        }
    }

    /// Returns the claims of a valid token for the audience `shop`, with `changes` applied.
    pub fn claims(&self, changes: Value) -> Value {
        let mut claims =
            json!({"iss": self.url, "aud": "shop", "sub": "ann", "exp": clock::now() + 86_400});
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        claims
    }

    pub fn token(&self, changes: Value) -> String {
        self.sign(&self.claims(changes))
    }

    pub fn sign(&self, claims: &Value) -> String {
        self.signer.sign(claims)
    }

    pub fn key_set(&self) -> String {
        self.signer.key_set()
    }

    fn publish(&self, keys: Option<String>) {
        *self.published.lock().unwrap() = keys;
    }

    fn ingress(&self, name: &str) -> Ingress {
        site(name)
            .own_annotation("jwt-issuer", &self.url)
            .own_annotation("jwt-audiences", "shop")
    }
}

fn site(name: &str) -> Ingress {
    Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web")
}

fn ask(gateway: &Gateway, name: &str, fields: &str) -> Response {
    gateway.client().ask(format!(
        "GET / HTTP/1.1\r\nHost: {name}.example\r\n{fields}\r\n"
    ))
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

#[test]
fn admits_valid_tokens_and_tells_other_clients_why_not() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let admins = issuer
        .ingress("admin")
        .own_annotation("jwt-required-claims", "realm.roles = admin or root");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&issuer.ingress("a").own_annotation(
            "jwt-claim-headers",
            "X-User: sub, X-Roles: realm.roles, X-Mail: email",
        ))
        .ingress(&admins)
        .ingress(
            &issuer
                .ingress("cookie")
                .own_annotation("jwt-source", "cookie token"),
        )
        .start();
    let token = issuer.token(json!({"realm": {"roles": ["dev", "ops"]}}));
    // The second result comes from the cache.
    for _ in 0..2 {
        assert_eq!(
            ask(
                &gateway,
                "a",
                &(bearer(&token) + "X-User: root\r\nX-Mail: root@a.example\r\n")
            )
            .status,
            200
        );
        let seen = backend.requests().pop().unwrap();
        assert_eq!(
            ["x-user", "x-roles", "x-mail"].map(|name| seen.field(name)),
            [Some("ann"), Some("dev,ops"), None]
        );
        assert_eq!(
            seen.field("authorization"),
            Some(&*format!("Bearer {token}"))
        );
    }
    assert_eq!(
        ask(
            &gateway,
            "cookie",
            &format!("Cookie: a=b; token={token}\r\n")
        )
        .status,
        200
    );

    let invalid = "Bearer error=\"invalid_token\"";
    for (name, fields, status, challenge, text) in [
        ("a", String::new(), 401, "Bearer", "authentication required"),
        (
            "cookie",
            bearer(&token),
            401,
            "Bearer",
            "authentication required",
        ),
        (
            "a",
            bearer(&issuer.token(json!({"exp": 1}))),
            401,
            invalid,
            "expired",
        ),
        (
            "a",
            bearer(&issuer.token(json!({"aud": "blog"}))),
            401,
            invalid,
            "audience",
        ),
        (
            "a",
            bearer(&Signer::new("first").sign(&issuer.claims(json!({})))),
            401,
            invalid,
            "signature",
        ),
        (
            "admin",
            bearer(&token),
            403,
            "Bearer error=\"insufficient_scope\"",
            "realm.roles",
        ),
    ] {
        let response = ask(&gateway, name, &fields);
        assert_eq!(
            (response.status, response.field("www-authenticate")),
            (status, Some(challenge)),
            "{text}"
        );
        assert!(response.text().contains(text), "{}", response.text());
    }
    assert_eq!(
        (backend.requests().len(), issuer.server.requests().len()),
        (3, 2)
    );
    let reasons = ["token_missing", "token_invalid", "claim_missing"];
    eventually("the reasons are logged", || {
        reasons.iter().all(|reason| gateway.log().contains(reason))
    });
    assert!(
        !gateway.full_log().contains("eyJ"),
        "the start of a header or a payload"
    );

    let explained = gateway.api("explain?client=127.0.0.1&url=http://admin.example/");
    assert_eq!(explained["status"], 401);
    assert!(
        explained
            .to_string()
            .contains("for the audience shop is required, with the claims realm.roles")
    );
}

#[test]
fn follows_a_new_key_and_outlasts_an_outage_and_a_restart() {
    let (backend, issuer, next) = (Backend::echo(), Issuer::start(), Signer::new("next"));
    let gateway = Setup::new()
        .workers(2)
        .service("web", &[backend.address()])
        .ingress(&issuer.ingress("a"))
        .start();
    let status = |token: &str| ask(&gateway, "a", &bearer(token)).status;
    let old = issuer.token(json!({}));
    assert_eq!(status(&old), 200);

    issuer.publish(Some(next.key_set()));
    assert_eq!(
        status(&next.sign(&issuer.claims(json!({})))),
        200,
        "the first request with the new key"
    );
    eventually("the cached token of the withdrawn key is rejected", || {
        status(&old) == 401
    });

    issuer.publish(None);
    gateway.restart();
    assert_eq!(status(&old), 401);
    eventually("a failed fetch", || {
        gateway.log().contains("the last ones stay in use")
    });
    assert_eq!(
        status(&next.sign(&issuer.claims(json!({"sub": "bob"})))),
        200
    );
}

#[test]
fn keys_come_only_from_a_verified_server() {
    let (backend, authority) = (Backend::echo(), Authority::new("login"));
    let issuer = Issuer::with_tls(Some(&authority.leaf(&["localhost"]).issue()));
    let ca = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ca"}, "stringData": {"ca.crt": authority.pem()}});
    let direct = site("direct")
        .own_annotation("jwt-issuer", "not-a-url")
        .own_annotation("jwt-audiences", "*")
        .own_annotation("jwt-jwks-url", &format!("{}/keys", issuer.url))
        .own_annotation("jwt-ca-secret", "ca");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(ca.to_string())
        .ingress(
            &issuer
                .ingress("private")
                .own_annotation("jwt-ca-secret", "ca"),
        )
        .ingress(&issuer.ingress("public"))
        .ingress(&direct)
        .start();
    let status = |name, changes| ask(&gateway, name, &bearer(&issuer.token(changes))).status;
    assert_eq!(status("private", json!({})), 200);
    assert_eq!(
        status("direct", json!({"iss": "not-a-url", "aud": "other"})),
        200
    );
    assert_eq!(status("public", json!({})), 503);
    let is_logged = |text| gateway.log().contains(text);
    eventually("the cause is logged", || {
        is_logged("provider_unavailable") && is_logged("unknown authority")
    });
    eventually("the repair", || {
        gateway.admin("/api/v1/problems").contains("trust store")
    });

    let with_file = issuer
        .ingress("file")
        .own_annotation("jwt-ca-secret", "login.crt");
    gateway.write("login.crt", &authority.pem());
    gateway.write("file.yaml", &with_file.yaml());
    eventually("the CA file", || status("file", json!({})) == 200);
    gateway.write(
        "twin.json",
        &ca.to_string().replace(r#""ca""#, r#""login.crt""#),
    );
    eventually("the conflict with a Secret", || {
        is_logged("rename one of them") && status("file", json!({})) == 503
    });
}

#[test]
fn system_roots_apply_where_no_ca_is_configured() {
    let (backend, authority) = (Backend::echo(), Authority::new("company"));
    let issuer = Issuer::with_tls(Some(&authority.leaf(&["localhost"]).issue()));
    let misnamed = Issuer::with_tls(Some(&authority.leaf(&["other.example"]).issue()));
    let foreign = Issuer::with_tls(Some(
        &Authority::new("foreign").leaf(&["localhost"]).issue(),
    ));
    let ca = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "ca"}, "stringData": {"ca.crt": Authority::new("other").pem()}});
    let roots = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&roots, format!("\u{feff}{}", authority.pem())).unwrap();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(ca.to_string())
        .ingress(&issuer.ingress("machine"))
        .ingress(
            &issuer
                .ingress("configured")
                .own_annotation("jwt-ca-secret", "ca"),
        )
        .ingress(&misnamed.ingress("misnamed"))
        .ingress(&foreign.ingress("foreign"))
        .variable("SSL_CERT_FILE", roots.path().to_str().unwrap())
        .start();
    let status = |(name, issuer): (_, &Issuer)| {
        ask(&gateway, name, &bearer(&issuer.token(json!({})))).status
    };
    let routes = [
        ("machine", &issuer),
        ("configured", &issuer),
        ("misnamed", &misnamed),
        ("foreign", &foreign),
    ];
    assert_eq!(routes.map(status), [200, 503, 503, 503]);
}

#[test]
fn bad_configuration_closes_the_route_and_says_why() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let with = |name, annotation, value| issuer.ingress(name).own_annotation(annotation, value);
    let cases = [
        (
            site("n0").own_annotation("jwt-issuer", &issuer.url),
            "jwt-issuer requires jwt-audiences",
        ),
        (
            site("n1").own_annotation("jwt-audiences", "shop"),
            "require jwt-issuer",
        ),
        (
            site("n2")
                .own_annotation("jwt-issuer", "me")
                .own_annotation("jwt-audiences", "*"),
            "scheme is not http",
        ),
        (
            with("n3", "jwt-required-claims", "role != guest"),
            "jwt-required-claims must be",
        ),
        (
            with("n4", "jwt-required-claim", "role = admin"),
            "did you mean portcullis.dev/jwt-required-claims?",
        ),
        (
            with("n5", "jwt-claim-headers", "Host: sub"),
            "jwt-claim-headers must be",
        ),
        (
            with("n6", "jwt-ca-secret", "absent"),
            "Secret default/absent does not exist",
        ),
    ];
    let setup = Setup::new().service("web", &[backend.address()]);
    let gateway = cases
        .iter()
        .fold(setup, |setup, (ingress, _)| setup.ingress(ingress))
        .start();
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    for (number, (_, text)) in cases.iter().enumerate() {
        assert_eq!(
            ask(
                &gateway,
                &format!("n{number}"),
                &bearer(&issuer.token(json!({})))
            )
            .status,
            503,
            "{text}"
        );
        assert!(diagnostics.contains(text), "{text}: {diagnostics}");
    }
    assert_eq!(issuer.server.connections(), 0);
}

#[test]
fn ingress_nginx_login_exemptions_do_not_lift_the_token() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let redirecting = Backend::answering(
        "HTTP/1.1 200 OK\r\nX-Accel-Redirect: /file\r\nContent-Length: 0\r\n\r\n",
        After::KeepAlive,
    );
    let location =
        "location /inner { auth_request off; auth_basic off; proxy_pass http://web.default.svc; }";
    let protected = issuer
        .ingress("a")
        .annotation("enable-cors", "true")
        .annotation("configuration-snippet", location);
    let gateway = Setup::new()
        .setting("controller-class: k8s.io/ingress-nginx\nno-auth-locations: /open")
        .service("web", &[backend.address()])
        .service("redirecting", &[redirecting.address()])
        .ingress(&protected.path("Prefix", "/open", "web"))
        .ingress(&Ingress::new("download", "a.example").path("Prefix", "/download", "redirecting"))
        .start();
    let token = bearer(&issuer.token(json!({})));
    for path in ["/open", "/inner", "/download"] {
        let status = |fields| {
            gateway
                .client()
                .ask(format!(
                    "GET {path} HTTP/1.1\r\nHost: a.example\r\n{fields}\r\n"
                ))
                .status
        };
        assert_eq!((status(""), status(&token)), (401, 200), "{path}");
    }
    let origin = "Origin: https://b.example\r\n";
    let preflight = format!(
        "OPTIONS / HTTP/1.1\r\nHost: a.example\r\n{origin}Access-Control-Request-Method: PUT\r\n\r\n"
    );
    assert_eq!(gateway.client().ask(preflight).status, 204);
    assert_eq!(
        ask(&gateway, "a", origin).field("access-control-allow-origin"),
        Some("*")
    );
    assert_eq!(backend.requests().len(), 3);
}

#[test]
fn nothing_reads_a_claim_header_of_the_client() {
    let issuer = Issuer::start();
    let (backend, redirecting) = (
        Backend::echo(),
        Backend::on_request(|_, wire| {
            _ = wire
                .send("HTTP/1.1 200 OK\r\nX-Accel-Redirect: /files/a\r\nContent-Length: 0\r\n\r\n");
            After::Close
        }),
    );
    let with_user = |name| {
        issuer
            .ingress(name)
            .own_annotation("jwt-claim-headers", "X-User: sub")
    };
    let internal = "location /files/ { internal; proxy_pass http://web.default.svc; }";
    let gateway = Setup::new()
        .setting("controller-class: k8s.io/ingress-nginx")
        .setting("log-format-upstream: 'logged $uri $args $http_x_user $http_authorization'")
        .service("web", &[backend.address()])
        .service("app", &[redirecting.address()])
        .ingress(
            &with_user("a")
                .path("Prefix", "/download", "app")
                .annotation("server-snippet", internal)
                .annotation(
                    "configuration-snippet",
                    "proxy_set_header X-Copy $http_x_user;",
                ),
        )
        .ingress(
            &with_user("any")
                .annotation("satisfy", "any")
                .annotation("allowlist-source-range", "127.0.0.1"),
        )
        .start();
    let fields = bearer(&issuer.token(json!({}))) + "X-User: root\r\n";
    for (host, target, user) in [
        ("a", "/", Some("ann")),
        ("a", "/download", Some("ann")),
        ("any", "/last?access_token=eyJ", Some("ann")),
    ] {
        let response = gateway.client().ask(format!(
            "GET {target} HTTP/1.1\r\nHost: {host}.example\r\n{fields}\r\n"
        ));
        let seen = backend.requests().pop().unwrap();
        assert_eq!(
            (response.status, seen.field("x-user"), seen.field("x-copy")),
            (200, user, None),
            "{target}"
        );
    }
    eventually("the log", || gateway.log().contains("logged /last"));
    let log = gateway.log();
    assert!(
        !log.lines()
            .any(|it| it.contains("logged /") && (it.contains("root") || it.contains("eyJ"))),
        "{log}"
    );
}

#[test]
fn claim_headers_are_reserved_on_a_reused_connection() {
    let (issuer, backend) = (Issuer::start(), Backend::echo());
    let protected = |name: &str, host| {
        let ingress = Ingress::new(name, host).path("Prefix", "/private", "web");
        let ingress = ingress
            .own_annotation("jwt-issuer", &issuer.url)
            .own_annotation("jwt-audiences", "shop");
        ingress.own_annotation("jwt-claim-headers", "X-User: sub")
    };
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("a"))
        .ingress(&site("b"))
        .ingress(&protected("b-private", "b.example"))
        .start();
    let mut client = gateway.client();
    let mut forges = |host: &str| {
        client.ask(format!(
            "GET / HTTP/1.1\r\nHost: {host}\r\nX-User: root\r\n\r\n"
        ));
        backend.requests().pop().unwrap().field("x-user").is_some()
    };
    assert_eq!(
        ["a.example", "b.example", "a.example"].map(&mut forges),
        [true, false, true]
    );
    gateway.write("a.yaml", &protected("a-private", "a.example").yaml());
    eventually("the reservation", || !forges("a.example"));
}

#[test]
fn issuer_withdrawing_all_keys_is_a_host_problem() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let ingress = issuer
        .ingress("a")
        .own_annotation("jwt-source", "header X-Token");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress)
        .start();
    let status = |token: &str| ask(&gateway, "a", &format!("X-Token: {token}\r\n")).status;
    let old = issuer.token(json!({}));
    assert_eq!(status(&old), 200);
    issuer.publish(Some(json!({"keys": []}).to_string()));
    assert_eq!(
        status(&Signer::new("next").sign(&issuer.claims(json!({})))),
        401
    );
    eventually("the cached token is rejected", || status(&old) == 503);
    for path in ["problems", "explain?url=http://a.example/"] {
        eventually(path, || {
            let text = gateway.api(path).to_string();
            text.contains("no usable signature key") && text.contains("correct jwt-issuer")
        });
    }
}

#[test]
fn rules_without_effect_are_reported() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let canary = Ingress::new("canary", "a.example")
        .path("Prefix", "/", "web")
        .annotation("canary", "true");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&site("a").own_annotation("jwt-issuer", ""))
        .ingress(
            &canary
                .annotation("canary-weight", "50")
                .own_annotation("jwt-issuer", &issuer.url),
        )
        .start();
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(
        ["EmptyAnnotation", "set them on Ingress default/a"]
            .iter()
            .all(|it| diagnostics.contains(it)),
        "{diagnostics}"
    );
}

#[test]
fn each_issuer_has_its_own_keys_and_rules() {
    let (backend, staff, robots) = (Backend::echo(), Issuer::start(), Issuer::start());
    let stored = |kind: &str, field: &str, keys: String| {
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "keys"}, field: {"jwks.json": keys}})
            .to_string()
    };
    let listed = format!(
        "[{{issuer: '{}', audiences: [web, ci], required-claims: sub = deploy, jwks-config-map: keys}}, \
          {{issuer: spiffe, audiences: shop, jwks-secret: keys}}]",
        robots.url
    );
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&staff.ingress("a").own_annotation("jwt-issuers", &listed))
        .ingress(
            &site("typo")
                .own_annotation("jwt-issuers", &listed.replace("required-claims", "claims")),
        )
        .ingress(
            &site("split")
                .own_annotation("jwt-issuers", &listed.replace("web, ci", r#"\"web\\tci\""#)),
        )
        .named("map.yaml", &stored("ConfigMap", "data", robots.key_set()))
        .named(
            "secret.yaml",
            &stored("Secret", "stringData", staff.key_set()),
        )
        .start();
    let deploy = json!({"aud": "ci", "sub": "deploy"});
    let status = |name, token: &str| ask(&gateway, name, &bearer(token)).status;
    for (token, expected) in [
        (staff.token(json!({})), 200),
        (robots.token(deploy.clone()), 200),
        (staff.token(json!({"iss": "spiffe"})), 200),
        (robots.token(json!({"aud": "ci"})), 403),
        (robots.token(json!({"sub": "deploy"})), 401),
        (staff.sign(&robots.claims(deploy.clone())), 401),
        (robots.sign(&staff.claims(json!({}))), 401),
    ] {
        assert_eq!(
            (status("a", &token), status("typo", &token)),
            (expected, 503),
            "{token}"
        );
    }
    // One audience with whitespace in it must not count as two.
    assert_eq!(status("split", &robots.token(deploy.clone())), 503);
    assert!(robots.server.requests().is_empty());
    gateway.write(
        "map.yaml",
        &stored("ConfigMap", "data", Signer::new("next").key_set()),
    );
    let token = robots.token(deploy);
    eventually("the new keys", || status("a", &token) == 401);
}

#[test]
fn issuers_are_limited_and_cluster_issuer_needs_the_setting() {
    let (backend, issuer) = (Backend::echo(), Issuer::start());
    let with = |name, count: usize| {
        let entries = Vec::from_iter(
            (1..count).map(|it| format!("{{issuer: 'https://{it}.test', audiences: a}}, ")),
        );
        site(name).own_annotation(
            "jwt-issuers",
            &format!(
                "[{}{{issuer: '{}', audiences: shop}}]",
                entries.concat(),
                issuer.url
            ),
        )
    };
    let cluster = site("cluster")
        .own_annotation("jwt-issuer", "cluster")
        .own_annotation("jwt-audiences", "shop");
    let setup = Setup::new().service("web", &[backend.address()]);
    let gateway = setup
        .ingress(&with("most", 8))
        .ingress(&with("more", 9))
        .ingress(&cluster)
        .start();
    let token = bearer(&issuer.token(json!({})));
    assert_eq!(
        ["most", "more", "cluster"].map(|name| ask(&gateway, name, &token).status),
        [200, 503, 503]
    );
}

#[test]
fn discovery_follows_redirects_only_within_the_origin() {
    let (backend, other) = (Backend::echo(), Issuer::start());
    let (keys, elsewhere) = (other.key_set(), format!("{}/keys", other.url));

    // The first segment of the issuer's path says how it redirects.
    let server = Backend::on_request(move |request: &mut Request, wire: &mut Wire| {
        let origin = format!("http://{}", request.field("host").unwrap());
        let (name, rest) = request.target[1..].split_once('/').unwrap();
        let moved =
            |to: &str| format!("HTTP/1.1 301 \r\nLocation: {to}\r\nContent-Length: 0\r\n\r\n");
        let found = |body: &str| {
            format!(
                "HTTP/1.1 200 \r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
        };
        let issuer = format!("{origin}/{name}");
        let document = json!({"issuer": issuer, "jwks_uri": format!("{issuer}/keys")});

        _ = wire.send(match (name, rest) {
            ("endless", _) => moved(&request.target),
            ("absolute", ".well-known/openid-configuration") => {
                moved(&format!("{issuer}/document"))
            }
            (_, ".well-known/openid-configuration") => moved(&format!("/{name}/document")),
            (_, "document") => found(&document.to_string()),
            ("foreign", _) => moved(&elsewhere),
            _ => found(&keys),
        });
        After::Close
    });

    let cases = [
        ("absolute", 200),
        ("relative", 200),
        ("foreign", 503),
        ("endless", 503),
    ];
    let issuer = |name| format!("http://{}/{name}", server.address());
    let mut setup = Setup::new().service("web", &[backend.address()]);
    for (name, _) in cases {
        let ingress = site(name)
            .own_annotation("jwt-issuer", &issuer(name))
            .own_annotation("jwt-audiences", "shop");
        setup = setup.ingress(&ingress);
    }
    let gateway = setup.start();

    for (name, expected) in cases {
        let token = other.token(json!({"iss": issuer(name)}));
        assert_eq!(
            ask(&gateway, name, &bearer(&token)).status,
            expected,
            "{name}"
        );
    }
    assert!(other.server.requests().is_empty());
}
