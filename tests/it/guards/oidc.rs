//! Login by OpenID Connect. `tests/page/login.test.js` has a real browser and a real provider.

pub mod browser;
mod features;
mod gateways;
mod identity;
mod pitfalls;
pub mod provider;
mod renewal;
mod vendors;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use portcullis_testing::message::Request;
use portcullis_tokens::testing::Signer;
use serde_json::{Value, json};

use self::browser::{Browser, LOGOUT};
use self::provider::{CLIENT_SECRET, Provider, merged, parameters};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::properties::objects::{Namespace, Route, yaml};

const HOST: &str = "shop.test";

fn ann() -> Value {
    json!({"email": "Ann@shop.test", "email_verified": true, "preferred_username": "ann", "groups": ["staff", "chess"]})
}

fn namespace(name: &str) -> Namespace {
    Namespace {
        name: name.into(),
        year: if name == "shop" { 2024 } else { 2025 },
    }
}

/// A site whose host the `shop` namespace owns; `blog` is newer. Both have the Service `web` and
/// the Secret `login`.
struct Site {
    provider: Provider,
    backend: Backend,
}

impl Site {
    /// Creates a site whose backend redirects internally to the path after `?accel=`.
    fn new() -> Self {
        let backend = Backend::on_request(|request, wire| {
            let path = request
                .target
                .split_once("?accel=")
                .map(|(_, path)| format!("X-Accel-Redirect: {path}\r\n"));
            let _ = wire.send(format!(
                "HTTP/1.1 200 OK\r\n{}Content-Length: 0\r\n\r\n",
                path.unwrap_or_default()
            ));
            After::KeepAlive
        });
        Self {
            provider: Provider::start(),
            backend,
        }
    }

    fn public(&self, owner: &str, path: &'static str) -> Route {
        let mut route = namespace(owner).route(
            &format!("at{}x", path.replace(['/', '.'], "-")),
            None,
            Some(HOST),
        );
        route.path("Prefix", path, "web").clone()
    }

    fn protected(&self, owner: &str, path: &'static str, rules: &str) -> Route {
        self.protect(self.public(owner, path), rules)
    }

    fn protect(&self, mut route: Route, rules: &str) -> Route {
        route
            .annotate("oidc-issuer", self.provider.issuer())
            .annotate("oidc-secret", "login");
        route.annotate("oidc-allow", rules).clone()
    }

    fn setup(&self, routes: &[&Route]) -> Setup {
        let mut objects: Vec<_> = routes.iter().map(|route| route.object()).collect();
        let pair = Authority::new("test")
            .leaf(&[HOST, "www.shop.test"])
            .issue();
        for owner in ["shop", "blog"].map(namespace) {
            objects.extend(owner.service("web", &[self.backend.address()]));
            objects.push(owner.secret(
                "tls",
                json!({"tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem}),
            ));
        }
        Setup::new()
            .manifest(yaml(&objects))
            .named("login.yaml", &secrets(&Provider::secret("first")))
    }

    /// Starts a gateway with a login for `/`, for the `staff` group.
    fn start(&self) -> (Gateway, Browser) {
        self.serve(&[&self.protected("shop", "/", "groups = staff")])
    }

    fn serve(&self, routes: &[&Route]) -> (Gateway, Browser) {
        visit(self.setup(routes))
    }

    fn last_request(&self) -> Request {
        self.backend.requests().pop().unwrap()
    }
}

fn visit(setup: Setup) -> (Gateway, Browser) {
    let gateway = setup.start();
    let browser = Browser::new(gateway.https, HOST);
    (gateway, browser)
}

fn secrets(data: &Value) -> String {
    yaml(&["shop", "blog"].map(|owner| namespace(owner).secret("login", data.clone())))
}

fn assert_logged(gateway: &Gateway, text: &str) {
    eventually(text, || gateway.log().contains(text));
}

#[test]
fn a_user_logs_in_is_described_to_the_backend_and_logs_out() {
    let site = Site::new();
    let (gateway, mut browser) = site.start();
    browser.cookies.insert("theme".into(), "dark".into());
    let redirect = browser.open("/");
    let sent = parameters(redirect.field("location").unwrap());
    assert_eq!(
        [&sent["scope"], &sent["redirect_uri"]],
        [
            "email openid profile",
            "https://shop.test/.portcullis/callback"
        ]
    );
    assert_eq!(redirect.field("cache-control"), Some("no-store"));
    browser.log_in(&site.provider, "/cart?item=1", &ann());
    assert!(site.backend.requests().is_empty() && site.provider.requests_for("/me").is_empty());

    let forged =
        "X-Auth-Request-User: root\r\nX.Auth.Request.Groups: root\r\nX-Forwarded-Email: root\r\n";
    assert_eq!(browser.send("GET", "/cart", forged).status, 200);
    let request = site.last_request();
    let user = ["user", "email", "preferred-username", "groups"]
        .map(|it| request.field(&format!("x-auth-request-{it}")));
    assert_eq!(user, ["u1", "Ann@shop.test", "ann", "staff"].map(Some));
    assert_eq!(request.field("cookie"), Some("theme=dark"));
    assert!(
        request.fields.0.iter().all(|(_, value)| value != "root"),
        "{:?}",
        request.fields.0
    );

    let end = format!(
        "{}/end?client_id=shop%3Aweb&id_token_hint=eyJ",
        site.provider.issuer()
    );
    assert!(
        browser
            .open(LOGOUT)
            .field("location")
            .unwrap()
            .starts_with(&end)
    );
    assert_eq!(
        (browser.open("/").status, browser.open(LOGOUT).status),
        (302, 303)
    );
    ["sign_in", "login_completed", "logout"]
        .iter()
        .for_each(|reason| assert_logged(&gateway, reason));
}

#[test]
fn routes_share_a_session_and_each_applies_its_own_rules() {
    let site = Site::new();
    let rules = [
        ("/", "email_domain = shop.test"),
        ("/club", "groups = chess"),
        ("/admin", "groups = admins"),
    ];
    let routes = rules.map(|(path, rules)| site.protected("shop", path, rules));
    let (gateway, mut browser) = site.serve(&routes.each_ref());
    browser.log_in(&site.provider, "/", &ann());
    assert_eq!(
        rules.map(|(path, _)| browser.send("POST", path, "").status),
        [200, 200, 403]
    );
    assert_eq!(
        site.last_request().field("x-auth-request-groups"),
        Some("chess")
    );
    assert_logged(&gateway, "login_denied");
}

#[test]
fn client_follows_discovery_and_reads_userinfo() {
    let site = Site::new();
    let mut state = site.provider.state.lock().unwrap();
    state.metadata = json!({"token_endpoint_auth_methods_supported": ["client_secret_post"]});
    state.userinfo = merged(ann(), &json!({"sub": "u1"}));
    drop(state);
    let (_gateway, mut browser) = site.start();
    let mut other = browser.clone();
    browser.log_in(&site.provider, "/", &json!({}));
    assert_eq!(browser.open("/").status, 200);
    assert_eq!(
        site.provider.requests_for("/token")[0].field("authorization"),
        None
    );

    // The UserInfo is not about this user.
    other.log_in(&site.provider, "/", &json!({"sub": "u2"}));
    assert_eq!(other.send("GET", "/", "").status, 403);
}

#[test]
fn no_invalid_id_token_becomes_a_session() {
    let site = Site::new();
    let (gateway, mut browser) = site.start();
    let mut assert_fails = |changes: Value| {
        let mut claims = ann();
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        assert_eq!(
            browser.try_login(&site.provider, "/", &claims).status,
            502,
            "{changes}"
        );
        assert!(browser.sessions().is_empty());
    };
    for claim in ["iss", "aud", "nonce"] {
        assert_fails(json!({claim: "other"}));
        assert_fails(json!({claim: null}));
    }
    [
        json!({"azp": "other"}),
        json!({"exp": 1}),
        json!({"sub": null}),
    ]
    .into_iter()
    .for_each(&mut assert_fails);
    site.provider.state.lock().unwrap().forger = Some(Signer::new("1"));
    assert_fails(json!({}));
    assert_logged(&gateway, "the ID token belongs to another login");
}

#[test]
fn callback_works_once_and_only_for_its_browser_and_provider() {
    let site = Site::new();
    let (_gateway, mut browser) = site.start();
    let mut victim = browser.clone();
    let callback = browser.authorize(&site.provider, "/", &ann());
    assert_eq!(victim.open(&callback).status, 400);
    let of_victim = victim.authorize(&site.provider, "/", &ann());
    let (without_issuer, _) = callback.split_once("&iss=").unwrap();
    for (target, status) in [
        (&*of_victim, 400),
        ("/.portcullis/callback", 400),
        (without_issuer, 400),
        (&format!("{without_issuer}&iss=https://other.test"), 400),
        (&format!("{callback}&state=x"), 400),
        (&format!("{callback}&error=access_denied"), 403),
        (&format!("{callback}&error=call+0800"), 502),
    ] {
        let response = browser.open(target);
        assert_eq!(
            (response.status, response.field("referrer-policy")),
            (status, Some("no-referrer")),
            "{target}"
        );
        assert!(!response.text().contains("0800"));
    }
    assert!(site.provider.requests_for("/token").is_empty());
    // PKCE: a stolen code is of no use in another flow.
    assert_eq!(
        browser.open(&callback.replace("code-1", "code-2")).status,
        400
    );
    assert_eq!(browser.open(&callback).status, 302);
    assert_eq!(
        victim.open(&callback).status,
        400,
        "only the same flow shares the result"
    );
    // The user presses the back button.
    for target in [
        callback.clone(),
        format!("{callback}&error=temporarily_unavailable"),
    ] {
        let response = browser.open(&target);
        assert_eq!(
            (response.field("location"), response.field("set-cookie")),
            (Some("https://shop.test/"), None)
        );
    }
}

#[test]
fn sessions_survive_restart_new_secret_and_provider_outage() {
    let site = Site::new();
    let (gateway, mut browser) = site.start();
    let mut late = browser.clone();
    browser.log_in(&site.provider, "/", &ann());
    let callback = late.authorize(&site.provider, "/", &ann());
    site.provider.state.lock().unwrap().is_down = true;
    gateway.restart();
    assert_eq!(
        (browser.open("/").status, late.open(&callback).status),
        (200, 503)
    );

    let previous = json!({"previous-cookie-secret": Provider::secret("first")["cookie-secret"]});
    let rotated = Provider::secret("second");
    let setup = site.setup(&[&site.protected("shop", "/", "groups = staff")]);
    let (replica, mut stranger) =
        visit(setup.named("login.yaml", &secrets(&merged(rotated.clone(), &previous))));
    browser.address = replica.https;
    assert_eq!(
        (browser.open("/").status, stranger.open("/").status),
        (200, 503)
    );
    assert_logged(&replica, "provider_unavailable");
    replica.write("login.yaml", &secrets(&rotated));
    eventually("the end of the session", || {
        browser.send("GET", "/", "").status == 401
    });
}

#[test]
fn bad_configuration_closes_the_route_and_says_why() {
    let site = Site::new();
    let cases = [
        ("/a", "oidc-allow", "", "A login requires oidc-allow"),
        ("/b", "oidc-allow", "groups =", "oidc-allow must be"),
        ("/c", "oidc-issuer", "", "A login requires oidc-issuer"),
        (
            "/d",
            "oidc-issuer",
            "id.test",
            "the scheme is not http or https",
        ),
        ("/e", "oidc-secret", "", "A login requires oidc-secret"),
        (
            "/f",
            "oidc-secret",
            "none",
            "Secret shop/none does not exist",
        ),
        (
            "/g",
            "oidc-secret",
            "tls",
            "has no text in the key client-id",
        ),
        (
            "/h",
            "oidc-secret",
            "weak",
            "32 random bytes in the key cookie-secret",
        ),
        (
            "/i",
            "oidc-secret",
            "blog/login",
            "a Secret in the same namespace",
        ),
        (
            "/j",
            "oidc-session-lifetime",
            "59s",
            "from a minute to a year",
        ),
        ("/k", "oidc-ca-secret", "no-ca", "shop/no-ca"),
        ("/l", "oidc-pass-groups", "true", "the name of a claim"),
        (
            "/m",
            "oidc-renew-interval",
            "8h",
            "must be shorter than oidc-session-lifetime",
        ),
        (
            "/n",
            "oidc-parameters",
            "a=b&redirect_uri=https://other.test",
            "oidc-parameters must be",
        ),
        (
            "/o",
            "oidc-access-token-header",
            "true",
            "oidc-access-token-header must be",
        ),
        (
            "/p",
            "oidc-issuer",
            "https://login.microsoftonline.com/common/v2.0",
            "add a rule such as",
        ),
    ];
    let routes = cases.map(|(path, name, value, _)| {
        site.protected("shop", path, "sub")
            .annotate(name, value)
            .clone()
    });
    let weak = merged(
        Provider::secret(""),
        &json!({"cookie-secret": "x".repeat(31)}),
    );
    let setup = site
        .setup(&routes.each_ref())
        .manifest(yaml([&namespace("shop").secret("weak", weak)]));
    let (gateway, mut browser) = visit(setup.setting("allow-cross-namespace-resources: true"));
    for (path, .., message) in cases {
        assert_eq!(browser.open(path).status, 503, "{path}");
        assert_logged(&gateway, message);
    }
    assert!(site.backend.requests().is_empty() && site.provider.server.requests().is_empty());
}

#[test]
fn a_wrong_client_secret_and_plain_http_are_explained() {
    let site = Site::new();
    let wrong = merged(
        Provider::secret("first"),
        &json!({"client-secret": "wrong"}),
    );
    let setup = site.setup(&[&site.protected("shop", "/", "sub")]);
    let (gateway, mut browser) = visit(setup.named("login.yaml", &secrets(&wrong)));
    let response = browser.try_login(&site.provider, "/", &ann());
    assert!(
        response.status == 502 && response.text().contains("invalid_client"),
        "{}",
        response.text()
    );
    assert_eq!(gateway.client().get(HOST, "/").status, 403);
    assert_logged(&gateway, "login_in_clear");
    let explain = |scheme| gateway.admin(&format!("/api/v1/explain?url={scheme}://{HOST}/"));
    let (secure, plain) = (explain("https"), explain("http"));
    assert!(
        secure.contains(&format!("A login at {}", site.provider.issuer())),
        "{secure}"
    );
    assert!(plain.contains("requires HTTPS"), "{plain}");
}

#[test]
fn no_code_token_cookie_or_secret_is_logged() {
    let site = Site::new();
    let format = "log-format-upstream: '$request $args $arg_code $http_cookie $sent_http_set_cookie $status.'";
    for setting in ["access-log: true", format] {
        let (gateway, mut browser) = visit(
            site.setup(&[&site.protected("shop", "/", "sub")])
                .setting(setting),
        );
        browser.cookies.insert("theme".into(), "dark".into());
        let callback = browser.authorize(&site.provider, "/", &ann());
        // The callback is refused before routing, then completed, and then repeated.
        let many = "X: y\r\n".repeat(101);
        assert_eq!(
            [&*many, "", ""].map(|fields| browser.send("GET", &callback, fields).status),
            [431, 302, 302]
        );
        assert_eq!(browser.open("/last").status, 200);
        assert_logged(&gateway, "/last");
        let log = gateway.full_log();
        assert!(
            log.contains("/.portcullis/callback")
                && log.contains("theme=dark") == (setting == format),
            "{log}"
        );
        let cookies = browser
            .cookies
            .values()
            .map(String::as_str)
            .filter(|value| *value != "dark");
        for secret in cookies.chain([
            "one-time-code",
            "eyJhbGci",
            "eyJraWQi",
            "access-token",
            CLIENT_SECRET,
            "first---",
        ]) {
            assert!(!log.contains(secret), "{secret} in {log}");
        }
    }
}

#[test]
fn callbacks_that_wait_for_a_provider_are_limited() {
    let site = Site::new();
    let (gateway, mut browser) = site.start();
    let callback = browser.authorize(&site.provider, "/", &ann());
    let stalled = site.provider.state.lock().unwrap();
    let mut tabs: Vec<_> = (0..65).map(|_| gateway.tls_client(HOST)).collect();
    tabs.iter_mut()
        .for_each(|tab| tab.send(browser.request("GET", &callback, "")));
    assert_logged(&gateway, "provider_unavailable");
    drop(stalled);
    let texts = tabs.iter_mut().map(|tab| tab.response().text());
    assert_eq!(
        texts
            .filter(|text| text.contains("too many logins"))
            .count(),
        1
    );
}
