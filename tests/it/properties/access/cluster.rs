//! Random settings, and the objects that all routes share.

use std::fmt;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use portcullis_tokens::testing::Signer;
use serde_json::{Value as Json, json};

use super::model::{Header, Value, rule};
use crate::fixtures::gateway::Setup;
use crate::guards::oidc::provider::Provider;
use crate::guards::tokens::Issuer;
use crate::properties::client::USERS;
use crate::properties::objects::{Namespace, Route, gateway_class, listeners, yaml};
use crate::properties::pick;
use crate::properties::servers::Servers;

pub const LOGIN_SERVICE: &str = "http://login.shop.svc.cluster.local/check";
pub const API_KEY: &str = "0123456789-of-ann";
/// The `htdigest` hash of `admin:staff:secret`.
pub const DIGEST: &str = "32752e12bbd4baac7ba91abf9ac8cdc7";
/// A host that requires a digest and nothing else. Its nonces are valid for all routes.
pub const DIGEST_HOST: &str = "digest.shop.test";

/// Cache keys that identify the session, or are empty for all clients.
pub const CACHE_KEYS: &[&str] = &[
    "$cookie_sid",
    "$http_cookie",
    "$http_authorization$cookie_sid",
    "$http_x_api_key",
];

pub struct Cluster<'a> {
    pub servers: &'a Servers,
    pub issuer: Issuer,
    pub provider: Provider,
    pub namespace: Namespace,
    pub gateway: Json,
    settings: Vec<String>,
    pub has_global_login: bool,
    pub headers: Vec<Header>,
}

impl<'a> Cluster<'a> {
    /// Any four consecutive seeds have all combinations of `global-auth-url` and underscores.
    pub fn random(rng: &mut Rng, seed: u64, servers: &'a Servers) -> Self {
        let has_global_login = seed & 2 != 0;
        let mut settings = vec![
            format!("enable-underscores-in-headers: {}", seed & 1 != 0),
            format!("use-forwarded-headers: {}", rng.bool()),
            "proxy-real-ip-cidr: 192.0.2.0/24".into(),
        ];
        if has_global_login {
            settings.push(format!("global-auth-url: {LOGIN_SERVICE}"));
            settings.push("global-auth-response-headers: X-User, X-Groups".into());
            settings.extend(
                rng.bool()
                    .then(|| format!("global-auth-cache-key: {}", pick(rng, CACHE_KEYS))),
            );
        }
        let mut headers = Vec::new();
        if rng.bool() {
            let name = pick(rng, &["edge", "token"]);
            settings.push(format!("proxy-set-headers: shop/{name}"));
            headers.extend([
                rule("x-edge", "1", "proxy-set-headers"),
                rule("x-debug", "", "proxy-set-headers"),
            ]);
            headers.extend(
                (name == "token")
                    .then(|| rule("authorization", "Bearer robot", "proxy-set-headers")),
            );
        }
        if rng.bool() {
            settings
                .push("location-snippet: proxy_set_header X-Remote-User $ssl_client_s_dn;".into());
            headers.push(Header {
                name: "x-remote-user",
                value: Value::Own,
                origin: "location-snippet",
            });
        }
        let namespace = Namespace {
            name: "shop".into(),
            year: 2025,
        };
        let gateway = namespace.gateway("edge", &listeners(None, "Same"));
        Self {
            servers,
            issuer: Issuer::start(),
            provider: Provider::start(),
            namespace,
            gateway,
            settings,
            has_global_login,
            headers,
        }
    }

    pub fn setup(&self, clients: &Authority) -> Setup {
        let Self {
            servers, namespace, ..
        } = self;
        let config_map = |name, data| namespace.object("ConfigMap", name, "data", data);
        let mut digest = self.route("digest", None, DIGEST_HOST);
        digest
            .annotate("auth-type", "digest")
            .annotate("auth-secret", "digests")
            .annotate("auth-realm", "staff");
        let mut objects = vec![
            digest
                .annotate("enable-global-auth", "false")
                .path("Prefix", "/", "public")
                .object(),
            gateway_class(),
            self.gateway.clone(),
            namespace.secret("oidc", Provider::secret("shop")),
            namespace.secret("digests", json!({"auth": format!("admin:staff:{DIGEST}")})),
            namespace.secret("keys", json!({"ann": API_KEY})),
            config_map("edge", json!({"X-Edge": "1", "X-Debug": ""})),
            config_map(
                "token",
                json!({"X-Edge": "1", "X-Debug": "", "Authorization": "Bearer robot"}),
            ),
            config_map("keys", json!({"jwks": Signer::new("robots").key_set()})),
            config_map("without-key", json!({"X-API-Key": ""})),
            config_map("login", json!({"X-Realm": "shop"})),
            config_map("response", json!({"X-Frame-Options": "DENY"})),
        ];
        objects.extend(namespace.secrets(
            &Authority::new("servers").leaf(&["*.shop.test"]).issue(),
            clients,
            USERS,
        ));
        for name in [
            "app", "canary", "fallback", "guard", "login", "mirror", "public",
        ] {
            objects.extend(namespace.service(name, &[servers.address(name)]));
        }
        objects.extend(namespace.service(
            "flaky",
            &["failing", "app"].map(|name| servers.address(name)),
        ));
        objects.extend(namespace.service("empty", &[]));
        let setup = Setup::new()
            .setting("use-http3: true")
            .setting("ssl-redirect: false")
            .manifest(yaml(&objects));
        self.settings
            .iter()
            .fold(setup, |setup, line| setup.setting(line))
    }

    pub fn route(&self, name: &str, parent: Option<&Json>, host: &str) -> Route {
        let mut route = self.namespace.route(name, parent, Some(host));
        route.tls = true;
        route
    }
}

impl fmt::Display for Cluster<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "settings {:?}", self.settings)
    }
}
