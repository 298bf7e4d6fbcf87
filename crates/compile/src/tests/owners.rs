//! Ingresses of several namespaces on one host. Namespace `a` owns it, and `b` is a guest.

use portcullis_base::diagnostics::Severity::{self, Error, Warning};
use portcullis_base::names::object::ObjectName;
use portcullis_certs::testing::certificates::Authority;
use portcullis_settings::flags::NGINX_CONTROLLER;
use portcullis_snapshot::routing::hosts::{HostConfig, HttpsRedirect};
use portcullis_snapshot::tls::client_auth::ClientAuth;
use portcullis_store::objects::{Ingress, IngressBackend, PathType};
use serde_json::json;

use super::certificates::tls_secret;
use super::objects::*;
use super::workloads::decode;
use super::*;

const HOST: &str = "shop.example.test";
const OWN: &str = "a/web:80";
const GUEST: &str = "b/web:80";

trait Tenant {
    fn with(self, name: &str, value: &str) -> Self;
    fn within(self, namespace: &str) -> Self;
}

impl Tenant for Ingress {
    fn with(self, name: &str, value: &str) -> Self {
        self.annotation(&format!("portcullis.dev/{name}"), value)
    }

    fn within(mut self, namespace: &str) -> Self {
        self.metadata.name = ObjectName::new(namespace, self.metadata.name.name.clone());
        self
    }
}

fn owner(path: &str) -> Ingress {
    ingress("owner").created(1).path(HOST, path, "web")
}

fn guest(path: &str) -> Ingress {
    ingress("guest")
        .within("b")
        .created(2)
        .path(HOST, path, "web")
}

fn world_with<const N: usize>(settings: Settings, ingresses: [Ingress; N]) -> World {
    World::with(settings, ingresses.map(Ingress::object))
}

fn world<const N: usize>(ingresses: [Ingress; N]) -> World {
    world_with(Settings::default(), ingresses)
}

fn as_nginx() -> Settings {
    Settings {
        controller_class: NGINX_CONTROLLER.into(),
        ..Settings::default()
    }
}

fn host(world: &World) -> &HostConfig {
    world.compiled.snapshot.ingresses.hosts.find(HOST).unwrap()
}

/// Returns the highest severity for the guest. Either both sides must have a diagnostic, or
/// neither.
fn conflict(world: &World) -> Option<Severity> {
    let severity = |name: &str, reason| {
        let found = world
            .compiled
            .report
            .all()
            .filter(|it| it.reason.as_str() == reason);
        found
            .filter(|it| *it.object.as_ref().unwrap().name == *name)
            .map(|it| it.severity)
            .max()
    };
    let of_guest = severity("guest", "HostNotOwned");
    assert_eq!(
        severity("owner", "HostContested"),
        of_guest.map(|_| Warning),
        "{:#?}",
        world.diagnostics()
    );
    of_guest
}

fn client_ca(namespace: &str) -> Object {
    decode(&json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "ca", "namespace": namespace },
        "stringData": { "ca.crt": Authority::new(namespace).pem() },
    }))
}

fn certificate(namespace: &str, name: &str, host: &str) -> Object {
    let Object::Secret(mut secret) = tls_secret(name, &[host]) else {
        panic!("not a Secret")
    };
    secret.metadata.name = ObjectName::new(namespace, secret.metadata.name.name.clone());
    Object::Secret(secret)
}

#[test]
fn a_guest_adds_paths_without_a_diagnostic() {
    let world = world([owner("/"), guest("/blog")]);
    assert_eq!(
        ["/", "/blog/1"].map(|path| world.serves(HOST, path)),
        [OWN, GUEST]
    );
    assert_eq!(conflict(&world), None);
}

#[test]
fn options_of_a_guest_for_the_host_affect_only_its_own_paths() {
    let settings = || Settings {
        enable_ssl_passthrough: true,
        ..as_nginx()
    };
    let of_owner = |world: &World| {
        let HostConfig {
            has_tls,
            tls,
            client_auth,
            client_request,
            passthrough,
            snippet,
            pattern: _,
            routes: _,
            guard_index: _,
            location_route: _,
            guest_location_routes: _,
            unmatched: _,
            owner: _,
            ownership: _,
        } = host(world);
        let options = [
            *has_tls,
            tls.is_some(),
            client_auth.is_some() || client_request.is_some(),
            passthrough.is_some(),
            snippet.is_some(),
        ];
        let route = |path| {
            format!(
                "{} {:?}",
                world.serves(HOST, path),
                world.route(HOST, path).unwrap().policy
            )
        };
        (options, ["/", "/cart", "/CART", "/cartx"].map(route))
    };
    let owner = || owner("/").path(HOST, "/cart", "cart");
    let alone = of_owner(&world_with(settings(), [owner()]));
    for (name, value, answer, severity) in [
        ("server-snippet", "add_header X-Blog 1;", GUEST, Warning),
        (
            "server-snippet",
            "return 302 https://blog.test/;",
            GUEST,
            Error,
        ),
        ("server-snippet", "deny all;", GUEST, Error),
        (
            "server-snippet",
            "location /cart { return 403; }",
            GUEST,
            Error,
        ),
        ("server-snippet", "rewrite ^ /blog last;", GUEST, Error),
        ("server-snippet", "if ($host) { break; }", GUEST, Error),
        (
            "server-snippet",
            "unknown_directive on;",
            "503 server-snippet",
            Error,
        ),
        ("ssl-ciphers", "ECDHE-RSA-AES256-GCM-SHA384", GUEST, Error),
        ("ssl-prefer-server-ciphers", "false", GUEST, Warning),
        ("ssl-passthrough", "true", "503 ssl-passthrough", Error),
        ("auth-tls-secret", "missing", "503 auth-tls-secret", Error),
        ("auth-tls-secret", "a/ca", "503 auth-tls-secret", Error),
        (
            "auth-tls-verify-client",
            "on",
            "503 auth-tls-verify-client",
            Error,
        ),
        ("auth-tls-match-cn", "(?!x)", "503 auth-tls-match-cn", Error),
        ("use-regex", "true", GUEST, Warning),
        ("rewrite-target", "/", GUEST, Warning),
        ("app-root", "/blog", GUEST, Warning),
    ] {
        let world = world_with(settings(), [owner(), guest("/blog").with(name, value)]);
        assert_eq!(of_owner(&world), alone, "{name}: {value}");
        assert_eq!(world.serves(HOST, "/blog"), answer, "{name}: {value}");
        assert_eq!(conflict(&world), Some(severity), "{name}: {value}");
    }
}

#[test]
fn options_of_the_owner_affect_guests() {
    let closed = world([
        owner("/").with("server-snippet", "unknown_directive on;"),
        guest("/blog"),
    ]);
    assert_eq!(closed.serves(HOST, "/blog"), "503 server-snippet");
    let patterns = world([owner("/").with("use-regex", "true"), guest("/blog")]);
    assert_eq!(
        (
            patterns.serves(HOST, "/BLOGS").as_str(),
            conflict(&patterns)
        ),
        (GUEST, None)
    );
}

#[test]
fn the_same_snippet_in_both_namespaces_is_no_conflict() {
    let world =
        world([owner("/"), guest("/blog")].map(|it| it.with("server-snippet", "deny all;")));
    assert!(host(&world).snippet.is_some() && conflict(&world).is_none());
}

#[test]
fn guest_snippet_covers_namespace_and_keeps_owner_rules() {
    let world = world([
        owner("/").with("server-snippet", "deny 192.0.2.1;"),
        guest("/blog").with("server-snippet", "allow 192.0.2.0/24; deny all;"),
        ingress("sibling")
            .within("b")
            .created(3)
            .path(HOST, "/news", "web"),
        ingress("third")
            .within("c")
            .created(3)
            .path(HOST, "/wiki", "web"),
    ]);
    for path in ["/blog", "/news"] {
        let access = &world
            .route(HOST, path)
            .unwrap()
            .policy
            .snippet
            .as_ref()
            .unwrap()
            .access;
        let allowed =
            ["192.0.2.1", "192.0.2.2", "198.51.100.1"].map(|it| access.admit(it.parse().unwrap()));
        assert_eq!(allowed, [false, true, false], "{path}");
    }
    assert!(world.route(HOST, "/wiki").unwrap().policy.snippet.is_none());
}

#[test]
fn options_that_cannot_lift_the_rules_of_the_owner_are_reported() {
    let restricting = "deny all; location /admin { deny all; }";
    for (of_owner, guest, expected) in [
        (restricting, guest("/blog"), None),
        (restricting, guest("/admin/blog"), None),
        (restricting, guest("/admin"), Some(Error)),
        (
            restricting,
            guest("/blog").with("configuration-snippet", "add_header X-Blog 1;"),
            None,
        ),
        (
            restricting,
            guest("/blog").with("configuration-snippet", "allow all;"),
            Some(Warning),
        ),
        (
            restricting,
            guest("/blog").with("whitelist-source-range", "0.0.0.0/0"),
            Some(Warning),
        ),
        (
            restricting,
            guest("/blog").with("satisfy", "any"),
            Some(Warning),
        ),
        (
            "location /admin { deny all; }",
            guest("/blog").with("whitelist-source-range", "0.0.0.0/0"),
            None,
        ),
        (
            "add_header X-Shop 1;",
            guest("/blog").with("configuration-snippet", "allow all;"),
            None,
        ),
    ] {
        let world = world([owner("/").with("server-snippet", of_owner), guest]);
        assert_eq!(
            conflict(&world),
            expected,
            "{of_owner} {:?}",
            world.diagnostics()
        );
    }
}

#[test]
fn expression_of_guest_is_exempt_only_if_all_its_matches_are() {
    const TOKEN: &str = "/.well-known/acme-challenge/token";
    for (pattern, is_exempt) in [
        (TOKEN, true),
        ("/.well-known/acme-challenge/.*", true),
        ("/.well-known/acme-challenge|/", false),
    ] {
        let guest = guest(pattern)
            .with("use-regex", "true")
            .with("auth-url", "http://login.test/");
        let world = world_with(as_nginx(), [owner("/cart"), guest]);
        let policy = &world.route(HOST, TOKEN).unwrap().policy;
        let exemptions = [
            policy.redirect == HttpsRedirect::Exempt,
            policy.authentication.is_empty(),
        ];
        assert_eq!(exemptions, [is_exempt; 2], "{pattern}");
    }
}

#[test]
fn an_acme_solver_does_not_own_a_host() {
    let solver = guest("/.well-known/acme-challenge/token")
        .created(0)
        .with("server-snippet", "deny all;");
    let mut world = world([owner("/"), solver]);
    assert!(host(&world).snippet.is_none());
    world.delete(Kind::Ingress, "a", "owner");
    assert!(host(&world).snippet.is_some());
}

#[test]
fn guest_regex_wins_only_where_more_specific() {
    let paths = ["/", "/cart/1", "/blog/1", "/blogroll/1"];
    for is_regex in ["false", "true"] {
        let owner = || {
            owner("/")
                .path(HOST, "/cart", "web")
                .path(HOST, "/blogroll", "web")
        };
        for (pattern, expected) in [
            ("/.*", [OWN; 4]),
            ("/(cart|blog|anything-long)/.*", [OWN; 4]),
            ("/blog/very/long|/", [OWN; 4]),
            ("/cart/.*", [OWN; 4]),
            ("/CART(/|$)(.*)", [OWN; 4]),
            ("/blog(.*)(.*)(.*)", [OWN, OWN, GUEST, OWN]),
            ("/(blog)/(.*)", [OWN, OWN, GUEST, OWN]),
            ("/cart/[0-9]+", [OWN; 4]),
            ("/cart/1", [OWN, GUEST, OWN, OWN]),
        ] {
            let world = world([
                owner().with("use-regex", is_regex),
                guest(pattern).with("use-regex", "true"),
            ]);
            assert_eq!(
                paths.map(|path| world.serves(HOST, path)),
                expected,
                "{pattern} {is_regex}"
            );
            assert!(
                expected != [OWN; 4] || conflict(&world).is_some(),
                "{pattern} {is_regex}"
            );
        }
    }
    let world = world([owner("/api"), guest("/(.*)").with("rewrite-target", "/$1")]);
    assert_eq!(
        ["/api/1", "/other"].map(|path| world.serves(HOST, path)),
        [OWN, GUEST]
    );
}

#[test]
fn expressions_of_the_owner_that_relied_on_a_guest_are_an_error() {
    let world = world([
        owner("/").path(HOST, "/admin/.*", "admin"),
        guest("/blog").with("use-regex", "true"),
    ]);
    assert_eq!(conflict(&world), Some(Error));
}

#[test]
fn another_spelling_does_not_take_a_path() {
    for (kind, path) in [
        (PathType::Prefix, "/cart/"),
        (PathType::ImplementationSpecific, "/cart/"),
    ] {
        let guest = guest("/blog").path_of(kind, HOST, path, service_backend("web"));
        let world = world_with(as_nginx(), [owner("/cart"), guest]);
        assert_eq!(
            (world.serves(HOST, "/cart/1").as_str(), conflict(&world)),
            (OWN, Some(Error))
        );
    }
}

#[test]
fn the_default_backend_of_a_guest_yields_to_the_owner() {
    let taken = world([owner("/cart").default_service("web"), guest("/")]);
    assert_eq!(
        (taken.serves(HOST, "/other").as_str(), conflict(&taken)),
        (OWN, Some(Error))
    );
    let added = world([owner("/cart"), guest("/blog").default_service("web")]);
    assert_eq!(
        (added.serves(HOST, "/other").as_str(), conflict(&added)),
        (GUEST, Some(Warning))
    );
    let late = ingress("late").created(3).path(HOST, "/", "web");
    let yielded = world([owner("/cart"), guest("/blog").default_service("web"), late]);
    assert_eq!(yielded.serves(HOST, "/other"), OWN);
    let of_cluster = ingress("guest")
        .within("b")
        .created(2)
        .default_service("web");
    let hostless = world([
        ingress("owner").created(1).path("", "/cart", "web"),
        of_cluster,
    ]);
    assert_eq!(
        (
            hostless.serves(HOST, "/other").as_str(),
            conflict(&hostless)
        ),
        (GUEST, None)
    );
}

#[test]
fn a_guest_does_not_open_what_an_invalid_path_closes() {
    let admin = ingress("admin").created(1).path(HOST, "/admin#", "web");
    let exact = guest("/blog").path_of(PathType::Exact, HOST, "/admin", service_backend("web"));
    let world = world([
        owner("/"),
        admin.with("whitelist-source-range", "192.0.2.0/24"),
        exact,
    ]);
    assert_eq!(world.serves(HOST, "/admin/users"), "503 path");
}

#[test]
fn invalid_ingresses_of_a_guest_close_no_path_of_the_owner() {
    for guest in [
        guest("/(?<!x)")
            .with("use-regex", "true")
            .with("auth-secret", "missing"),
        guest("/.*")
            .with("use-regex", "maybe")
            .with("auth-secret", "missing"),
        guest("/cart").with("canary", "maybe"),
        guest("/cart")
            .with("canary", "true")
            .with("canary-weight", "100"),
        guest("/blog")
            .path_of(PathType::Prefix, HOST, "/cart#", IngressBackend::Invalid)
            .with("auth-secret", "x"),
    ] {
        let world = world([owner("/cart"), guest]);
        assert_eq!(
            world.serves(HOST, "/cart/1"),
            OWN,
            "{:?}",
            world.diagnostics()
        );
        assert!(world.route(HOST, "/cart/1").unwrap().canary.is_none());
    }
}

#[test]
fn a_guest_does_not_end_the_passthrough_of_the_owner() {
    let owner =
        ingress("owner")
            .created(1)
            .path_of(PathType::Exact, HOST, "/", service_backend("web"));
    let settings = Settings {
        enable_ssl_passthrough: true,
        ..Settings::default()
    };
    let guest = guest("/")
        .with("server-snippet", "deny all;")
        .with("auth-tls-secret", "missing");
    let world = world_with(settings, [owner.with("ssl-passthrough", "true"), guest]);
    let passthrough = host(&world).passthrough.as_ref().unwrap();
    assert_eq!(
        (&*passthrough.route.owner.name, &passthrough.closed_by),
        ("owner", &None)
    );
}

#[test]
fn tls_of_a_guest_redirects_only_its_own_paths() {
    let world = world([owner("/"), guest("/blog").tls()]);
    let redirects = ["/", "/blog"].map(|path| world.route(HOST, path).unwrap().policy.redirect);
    assert_eq!(
        (host(&world).has_tls, redirects),
        (false, [HttpsRedirect::IfTls, HttpsRedirect::Always])
    );
    assert_eq!(conflict(&world), Some(Warning));
}

#[test]
fn the_certificate_of_a_guest_is_the_last_resort() {
    let settings = Settings {
        default_ssl_certificate: Some(ObjectName::new("c", "default")),
        ..Settings::default()
    };
    let mut world = world_with(settings, [owner("/"), guest("/blog").tls()]);
    let served = |world: &World| {
        let certificates = &world.compiled.snapshot.certificates;
        let binding = certificates
            .find(HOST)
            .unwrap_or(&certificates.default)
            .iter()
            .next()
            .unwrap();
        binding.certificate.secret.as_ref().unwrap().to_string()
    };
    world.apply([certificate("b", "tls", HOST)]);
    assert_eq!(served(&world), "b/tls");
    world.apply([certificate("c", "default", HOST)]);
    assert_eq!(served(&world), "c/default");
    world.apply([certificate("c", "default", "other.test")]);
    assert_eq!(served(&world), "b/tls");

    let wildcard = ingress("wildcard").path("*.example.test", "/", "web").tls();
    world.apply([wildcard.object(), certificate("a", "tls", "*.example.test")]);
    assert_eq!(served(&world), "a/tls");
    world.delete(Kind::Ingress, "a", "wildcard");
    assert_eq!(served(&world), "b/tls");
    // That holds even if the Ingress with the certificate is newer than the guest.
    world.apply([ingress("late")
        .created(3)
        .path(HOST, "/late", "web")
        .tls()
        .object()]);
    assert_eq!(served(&world), "a/tls");
}

#[test]
fn guest_client_auth_covers_host_while_usable() {
    let guest = guest("/blog")
        .with("auth-tls-secret", "ca")
        .with("auth-tls-scope", "host")
        .with("auth-tls-error-page", "https://blog.test/");
    let mut world = world([owner("/"), guest]);
    world.apply([client_ca("b")]);
    assert!(
        host(&world)
            .client_auth
            .as_ref()
            .unwrap()
            .check()
            .unwrap()
            .error_page
            .is_none()
    );
    assert_eq!(
        (world.serves(HOST, "/blog").as_str(), conflict(&world)),
        (GUEST, Some(Warning))
    );
    world.delete(Kind::Secret, "b", "ca");
    assert!(host(&world).client_auth.is_none());
    assert_eq!(
        (world.serves(HOST, "/blog").as_str(), conflict(&world)),
        ("503 auth-tls-secret", Some(Error))
    );
}

#[test]
fn guest_client_auth_never_replaces_owner_rule() {
    let guest = guest("/blog")
        .with("auth-tls-secret", "ca")
        .with("auth-tls-verify-client", "off");
    let late = || ingress("late").created(3).path(HOST, "/late", "web");
    let mut world = world([owner("/"), guest, late().with("auth-tls-secret", "ca")]);
    world.apply([client_ca("a"), client_ca("b")]);
    assert!(host(&world).client_auth.as_ref().unwrap().requires_tls());
    assert_eq!(world.serves(HOST, "/blog"), "503 auth-tls-secret");
    // A guest's CA does not complete the owner's annotations either.
    world.apply([late().with("auth-tls-match-cn", "CN=web").object()]);
    assert!(matches!(
        host(&world).client_auth.as_deref(),
        Some(ClientAuth::Refused)
    ));
}

#[test]
fn alias_or_redirect_establishes_ownership() {
    let www = "www.shop.example.test";
    let guest = || {
        ingress("guest")
            .within("b")
            .created(2)
            .path(www, "/", "web")
            .path(www, "/blog", "web")
    };
    for (name, value, expected) in [
        ("server-alias", www, OWN),
        (
            "from-to-www-redirect",
            "true",
            "308 https://shop.example.test/cart",
        ),
    ] {
        let guest = guest().with("server-snippet", "deny all;");
        let world = world([owner("/").with(name, value), guest]);
        assert_eq!(
            ["/cart", "/blog"].map(|path| world.serves(www, path)),
            [expected, GUEST],
            "{name}"
        );
        assert!(
            world
                .compiled
                .snapshot
                .ingresses
                .hosts
                .find(www)
                .unwrap()
                .snippet
                .is_none(),
            "{name}"
        );
        assert_eq!(conflict(&world), Some(Error), "{name}");
    }
    let aliasing = ingress("guest")
        .within("b")
        .created(2)
        .path("blog.test", "/", "web")
        .with("server-alias", www);
    let world = world([owner("/").with("from-to-www-redirect", "true"), aliasing]);
    assert_eq!(world.serves(www, "/"), "308 https://shop.example.test/");
    assert_eq!(conflict(&world), Some(Warning));
}

#[test]
fn a_guest_neither_aliases_nor_redirects_the_host() {
    let aliased = world([owner("/"), guest("/blog").with("server-alias", "blog.test")]);
    assert_eq!(
        (
            aliased.serves("blog.test", "/").as_str(),
            conflict(&aliased)
        ),
        ("404", Some(Warning))
    );
    let www = ingress("guest")
        .within("b")
        .created(2)
        .path("www.shop.example.test", "/", "web");
    let redirected = world([owner("/cart"), www.with("from-to-www-redirect", "true")]);
    assert_eq!(
        (redirected.serves(HOST, "/").as_str(), conflict(&redirected)),
        ("404", Some(Warning))
    );
}

#[test]
fn guest_alias_cannot_take_name_of_newer_ingress() {
    let site = |host| ingress("site").created(3).path(host, "/", "web");
    for site in [
        site("blog.test"),
        site("other.test").with("server-alias", "blog.test"),
    ] {
        let world = world([
            owner("/"),
            guest("/blog").with("server-alias", "blog.test"),
            site,
        ]);
        assert_eq!(world.serves("blog.test", "/blog"), OWN);
    }
}

#[test]
fn the_alias_of_a_guest_bypasses_no_restriction_of_the_owner() {
    for (name, value) in [("server-snippet", "deny all;"), ("auth-tls-secret", "ca")] {
        let mut world = world([owner("/"), guest("/blog").with("server-alias", "blog.test")]);
        assert_eq!(world.serves("blog.test", "/blog"), GUEST);
        world.apply([owner("/").with(name, value).object()]);
        assert_eq!(world.serves("blog.test", "/blog"), "404", "{name}");
    }
}

#[test]
fn a_setting_keeps_guests_off_the_host() {
    let guest = guest("/blog")
        .path("blog.test", "/", "web")
        .tls()
        .with("auth-tls-secret", "ca");
    let solver =
        ingress("solver")
            .within("c")
            .path(HOST, "/.well-known/acme-challenge/token", "web");
    let mut world = world([owner("/"), guest, solver]);
    world.apply([client_ca("b"), certificate("b", "tls", HOST)]);
    assert_eq!(world.serves(HOST, "/blog"), GUEST);
    world.set(Settings {
        allow_shared_hosts: false,
        ..Settings::default()
    });
    assert_eq!(
        ["/blog", "/.well-known/acme-challenge/token"].map(|path| world.serves(HOST, path)),
        [OWN; 2]
    );
    assert!(
        host(&world).client_auth.is_none()
            && world.compiled.snapshot.certificates.find(HOST).is_none()
    );
    assert_eq!(
        (world.serves("blog.test", "/").as_str(), conflict(&world)),
        (GUEST, Some(Error))
    );
    world.delete(Kind::Ingress, "a", "owner");
    assert_eq!(world.serves(HOST, "/blog"), GUEST);
}

#[test]
fn forbidden_snippets_close_the_paths_of_their_object() {
    for (name, value) in [
        ("server-snippet", "return 302 https://other.test/;"),
        ("server-snippet", "unknown_directive on;"),
        ("configuration-snippet", "return 302 https://other.test/;"),
        ("auth-snippet", "proxy_set_header X-Tenant shop;"),
    ] {
        let settings = Settings {
            allow_snippet_annotations: false,
            ..Settings::default()
        };
        let world = world_with(
            settings,
            [
                owner("/").with(name, value),
                ingress("plain").path(HOST, "/plain", "web"),
            ],
        );
        assert_eq!(
            ["/", "/plain"].map(|path| world.serves(HOST, path)),
            [format!("503 {name}").as_str(), OWN]
        );
        assert!(
            host(&world).snippet.is_none()
                && world.route(HOST, "/").unwrap().policy.snippet.is_none()
        );
        assert!(
            world
                .reasons()
                .contains(&("SnippetRefused", "owner".into())),
            "{name}"
        );
    }
}
