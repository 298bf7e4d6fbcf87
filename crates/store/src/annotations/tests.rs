use std::time::Duration;

use ipnet::IpNet;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::access::client_addresses::SourceRanges;
use portcullis_snapshot::backends::affinity::{AffinityMode, SameSite, SessionCookie};
use portcullis_snapshot::routing::cors::{Cors, Origins};
use portcullis_snapshot::routing::hosts::{BackendProtocol, HttpsRedirect, RoutePolicy};
use portcullis_snapshot::routing::redirects::RequestedUrl;
use portcullis_snapshot::tls::client_auth::VerifyClient;
use proptest::prelude::*;

use super::*;
use crate::routes::Role;
use crate::routes::effects::{ClientCertificates, Effects, HostEffects, PathSyntax, RouteDefaults};
use crate::routes::references::SecretNameError;

type Annotations = BTreeMap<String, String>;

fn annotations<K: Into<String>, V: Into<String>>(
    all: impl IntoIterator<Item = (K, V)>,
) -> Annotations {
    all.into_iter()
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}

fn nginx(name: &str, value: &str) -> Annotations {
    all_nginx(&[(name, value)])
}

fn all_nginx(all: &[(&str, &str)]) -> Annotations {
    annotations(
        all.iter()
            .map(|(name, value)| (format!("{NGINX_PREFIX}/{name}"), *value)),
    )
}

fn read_under(prefix: &str, annotations: &Annotations) -> ReadAnnotations {
    read(
        &ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web")),
        annotations,
        &AnnotationOptions::with_prefix(prefix),
        &[],
    )
}

fn finish(annotations: &Annotations) -> (Role, Effects, HostEffects) {
    let host = HostPattern::parse("a.test").unwrap();
    read_under(NGINX_PREFIX, annotations)
        .stated
        .finish(&[&host])
}

fn effects(annotations: &Annotations) -> Effects {
    finish(annotations).1
}

fn policy(annotations: &Annotations, settings: &Settings) -> RoutePolicy {
    effects(annotations).to_policy(&RouteDefaults::of_settings(settings))
}

fn policy_of(name: &str, value: &str) -> RoutePolicy {
    policy(&nginx(name, value), &Settings::default())
}

fn reasons(annotations: &Annotations) -> Vec<(Severity, &'static str)> {
    let found = read_under(NGINX_PREFIX, annotations).diagnostics;
    // Most tests set one annotation alone.
    let found = found
        .iter()
        .filter(|diagnostic| diagnostic.reason.as_str() != "IncompleteAnnotation");
    found
        .map(|diagnostic| (diagnostic.severity, diagnostic.reason.as_str()))
        .collect()
}

fn message(name: &str, value: &str) -> String {
    read_under(NGINX_PREFIX, &nginx(name, value)).diagnostics[0]
        .message
        .clone()
}

#[test]
fn uses_settings_as_defaults() {
    let settings = Settings {
        proxy_body_size: None,
        proxy_read_timeout: Duration::from_secs(7),
        force_ssl_redirect: true,
        ..Settings::default()
    };
    let policy = policy(&annotations([("other.example/x", "y")]), &settings);
    assert_eq!(policy.max_body, None);
    assert_eq!(policy.read_timeout, Duration::from_secs(7));
    assert_eq!(policy.redirect, HttpsRedirect::Always);
    assert_eq!(policy.protocol, BackendProtocol::Http1);
}

#[test]
fn applies_backend_annotations() {
    assert_eq!(
        policy_of("ssl-redirect", "false").redirect,
        HttpsRedirect::Never
    );
    assert_eq!(
        policy_of("ssl-redirect", "t").redirect,
        HttpsRedirect::IfTls
    );
    assert_eq!(
        policy_of("force-ssl-redirect", "true").redirect,
        HttpsRedirect::Always
    );
    assert_eq!(
        policy_of("backend-protocol", "https").protocol,
        BackendProtocol::Https
    );
    assert_eq!(
        policy_of("backend-protocol", "GRPC").protocol,
        BackendProtocol::H2c
    );
    assert_eq!(
        policy_of("backend-protocol", " GRPCS ").protocol,
        BackendProtocol::Grpcs
    );
    assert_eq!(policy_of("proxy-body-size", "0").max_body, None);
    assert_eq!(policy_of("proxy-body-size", "8m").max_body, Some(8 << 20));
    assert_eq!(policy_of("proxy-body-size", "10").max_body, Some(10));
    assert_eq!(
        policy_of("proxy-connect-timeout", "2").connect_timeout,
        Duration::from_secs(2)
    );
    assert_eq!(
        policy_of("proxy-read-timeout", "3600").read_timeout,
        Duration::from_secs(3600)
    );
    assert_eq!(
        policy_of("proxy-send-timeout", "120").send_timeout,
        Duration::from_secs(120)
    );
}

#[test]
fn applies_redirects() {
    let all = |annotations: &[(&str, &str)]| {
        let redirect = effects(&all_nginx(annotations)).redirect.unwrap();
        let requested = RequestedUrl {
            https: false,
            host: Some("a.test"),
            port: None,
            path: "/x",
            canonical: "/x",
            query: None,
        };
        (
            redirect.status.as_u16(),
            redirect.location.fill(&requested).unwrap(),
        )
    };
    let (old, new) = (
        ("permanent-redirect", "https://b.test"),
        ("temporal-redirect", "/new"),
    );
    assert_eq!(all(&[old]), (301, "https://b.test".into()));
    assert_eq!(
        all(&[old, ("permanent-redirect-code", "308")]),
        (308, "https://b.test".into())
    );
    assert_eq!(all(&[old, new]), (302, "http://a.test/new".into()));
    assert_eq!(
        all(&[new, ("temporal-redirect-code", "307")]),
        (307, "http://a.test/new".into())
    );
    assert_eq!(
        all(&[new, ("relative-redirects", "true")]),
        (302, "/new".into())
    );
    assert_eq!(
        effects(&nginx("permanent-redirect-code", "308")),
        Effects::default()
    );
    let host = |name, value| finish(&nginx(name, value)).2;
    assert_eq!(
        *host("from-to-www-redirect", "true").redirected,
        [HostPattern::parse("www.a.test").unwrap()]
    );
    assert_eq!(
        host("from-to-www-redirect", "false"),
        HostEffects::default()
    );
    assert_eq!(
        host("app-root", "/app").app_root.unwrap().status.as_u16(),
        302
    );
    assert!(policy_of("preserve-trailing-slash", "true").preserve_trailing_slash);
}

#[test]
fn force_ssl_redirect_precedes_ssl_redirect() {
    let both = all_nginx(&[("ssl-redirect", "false"), ("force-ssl-redirect", "true")]);
    assert_eq!(
        policy(&both, &Settings::default()).redirect,
        HttpsRedirect::Always
    );
}

#[test]
fn own_prefix_takes_precedence() {
    let all = annotations([
        (format!("{NGINX_PREFIX}/proxy-read-timeout"), "1"),
        ("portcullis.dev/proxy-read-timeout".into(), "2"),
        ("mine.example/proxy-read-timeout".into(), "3"),
    ]);
    assert_eq!(
        policy(&all, &Settings::default()).read_timeout,
        Duration::from_secs(2)
    );
    let mine = read_under(
        "mine.example",
        &annotations([("mine.example/proxy-read-timeout", "3")]),
    );
    assert_eq!(
        mine.stated.route.policy.read_timeout,
        Some(Duration::from_secs(3))
    );
    assert!(mine.own.is_empty());
    // The overridden annotation is validated too.
    let mut shadowed = all.clone();
    shadowed.insert(format!("{NGINX_PREFIX}/proxy-read-timeout"), "soon".into());
    assert_eq!(reasons(&shadowed), [(Severity::Error, "InvalidAnnotation")]);
    assert_eq!(
        policy(&shadowed, &Settings::default()).read_timeout,
        Duration::from_secs(2)
    );
}

#[test]
fn diagnostics_contain_the_prefix() {
    let own = read_under(
        NGINX_PREFIX,
        &annotations([("portcullis.dev/auth-secret", "users")]),
    )
    .own;
    assert_eq!(
        field_of("auth-secret", &own, "x.test"),
        r#"metadata.annotations["portcullis.dev/auth-secret"]"#
    );
    assert_eq!(
        field_of("auth-type", &own, "x.test"),
        r#"metadata.annotations["x.test/auth-type"]"#
    );
}

#[test]
fn issue_certificate_requires_the_own_prefix() {
    let own = annotations([("portcullis.dev/issue-certificate", "true")]);
    assert_eq!(reasons(&own), []);
    assert!(requests_certificate(&own));
    let foreign = nginx("issue-certificate", "true");
    assert!(!requests_certificate(&foreign));
    assert_eq!(
        reasons(&foreign),
        [(Severity::Warning, "UnknownAnnotation")]
    );
    let message = message("issue-certificate", "true");
    assert!(
        message.ends_with("did you mean portcullis.dev/issue-certificate?"),
        "{message}"
    );
}

#[test]
fn reports_and_ignores_invalid_values() {
    let bad = all_nginx(&[
        ("proxy-body-size", "8 bananas"),
        ("proxy-read-timeout", "30"),
    ]);
    let policy = policy(&bad, &Settings::default());
    assert_eq!(policy.max_body, Settings::default().proxy_body_size);
    assert_eq!(policy.read_timeout, Duration::from_secs(30));

    let found = read_under(NGINX_PREFIX, &bad).diagnostics;
    assert_eq!(found.len(), 1);
    assert_eq!(
        (found[0].severity, found[0].reason.as_str()),
        (Severity::Error, "InvalidAnnotation")
    );
    assert_eq!(
        found[0].field,
        r#"metadata.annotations["nginx.ingress.kubernetes.io/proxy-body-size"]"#
    );
    assert!(
        found[0].message.contains("a size such as `8m`"),
        "{}",
        found[0].message
    );
}

#[test]
fn rejects_invalid_values() {
    for (name, value) in [
        ("ssl-redirect", "yes"),
        ("proxy-body-size", "-1"),
        ("proxy-body-size", "+1"),
        ("proxy-body-size", "m"),
        ("proxy-body-size", "8t"),
        ("proxy-body-size", "99999999999999g"),
        ("proxy-read-timeout", "0"),
        ("proxy-read-timeout", "+5"),
        ("proxy-read-timeout", "5s"),
        ("proxy-read-timeout", "99999999999"),
        ("permanent-redirect", "b.test"),
        ("permanent-redirect", "https://b.test\r\nX: y"),
        ("temporal-redirect", "//b.test"),
        ("temporal-redirect", "https://$remote_addr"),
        ("permanent-redirect-code", "304"),
        ("temporal-redirect-code", "200"),
        ("app-root", "app"),
        ("app-root", "/$host"),
        ("app-root", "//b.test"),
        ("use-regex", "on"),
        ("rewrite-target", "ftp://b.test/$1"),
        ("x-forwarded-prefix", "shop"),
        ("upstream-vhost", "b.test/x"),
        ("service-upstream", "on"),
        ("server-alias", "b.test, c.test/x"),
        ("default-backend", "other/sorry"),
        ("proxy-ssl-verify", "yes"),
        ("proxy-ssl-verify-depth", "0"),
        ("proxy-ssl-name", "backend.test:443"),
        ("proxy-ssl-server-name", "backend.test"),
        ("proxy-ssl-protocols", "TLSv1 TLSv1.1"),
        ("proxy-ssl-ciphers", "AES128-SHA"),
        ("custom-http-errors", "200"),
        ("custom-http-errors", "404,5xx"),
        ("custom-http-errors", "600"),
        ("disable-proxy-intercept-errors", "on"),
        ("whitelist-source-range", "10.0.0.0/33"),
        ("allowlist-source-range", "10.0.0.0/8, localhost"),
        ("denylist-source-range", "10.0.0.0/8;"),
        ("denylist-source-range", ", ,"),
        ("limit-rps", "--1"),
        ("limit-rpm", "many"),
        ("limit-connections", "99999999999"),
        ("limit-burst-multiplier", "1.5"),
        ("limit-whitelist", "all"),
        ("auth-type", "bearer"),
        ("auth-type", "Basic"),
        ("auth-secret-type", "file"),
        ("auth-realm", "x\r\ny"),
        ("satisfy", "one"),
        ("enable-cors", "on"),
        ("cors-allow-origin", "shop.test"),
        ("cors-allow-origin", "https://*"),
        ("cors-allow-methods", "GET; PUT"),
        ("cors-allow-headers", "X-A;X-B"),
        ("cors-expose-headers", "X-A\r\nX: y"),
        ("cors-max-age", "1h"),
        ("backend-protocol", "AJP"),
        ("backend-protocol", "HTTP; return 200"),
        ("affinity", "ip"),
        ("affinity-mode", "sticky"),
        ("session-cookie-name", "a b"),
        ("session-cookie-name", "a=b"),
        ("session-cookie-name", "a;b"),
        ("session-cookie-max-age", "+1"),
        ("session-cookie-expires", "1h"),
        ("session-cookie-path", "shop"),
        ("session-cookie-path", "/; Domain=evil.test"),
        ("session-cookie-path", "/a\r\nSet-Cookie: x=y"),
        ("session-cookie-domain", "a.test; Secure"),
        ("session-cookie-domain", "a.test:80"),
        ("session-cookie-domain", "a.test."),
        ("session-cookie-domain", "[::1]"),
        ("session-cookie-samesite", "Relaxed"),
        ("session-cookie-secure", "yes"),
        ("affinity-canary-behavior", "none"),
        ("canary-by-header", "X Canary"),
        ("canary-by-header-value", "a\r\nb"),
        ("canary-by-header-pattern", "(?=x)"),
        ("canary-by-cookie", "a;b"),
        ("canary-weight", "-x"),
        ("canary-weight", "10%"),
        ("canary-weight-total", "+100"),
    ] {
        assert_eq!(
            reasons(&nginx(name, value)),
            [(Severity::Error, "InvalidAnnotation")],
            "{name}: {value}"
        );
    }
}

#[test]
fn ignores_empty_values() {
    let names = rows()
        .map(|row| row.name)
        .chain(WITHOUT_EFFECT.iter().map(|(name, _)| *name));
    for name in names {
        let empty = nginx(name, "");
        assert_eq!(
            read_under(NGINX_PREFIX, &empty).stated,
            Stated::default(),
            "{name}"
        );
    }
    // The annotation that is not empty applies.
    let both = annotations([
        ("portcullis.dev/limit-rps", ""),
        ("nginx.ingress.kubernetes.io/limit-rps", "5"),
    ]);
    assert!(effects(&both).limits.is_some());
}

#[test]
fn accepts_variants_of_lists_and_numbers() {
    let cors = |name: &str, value: &str| {
        effects(&all_nginx(&[("enable-cors", "true"), (name, value)]))
            .cors
            .unwrap()
    };
    for value in ["GET, PUT", "GET, PUT,", "GET PUT", " GET,,PUT ,"] {
        assert_eq!(
            cors("cors-allow-methods", value).methods,
            "GET, PUT",
            "{value}"
        );
    }
    let one = cors("cors-allow-origin", "https://a.test");
    assert_eq!(
        cors("cors-allow-origin", "https://a.test,").origins,
        one.origins
    );
    assert_eq!(cors("cors-max-age", "-1").max_age, 0);
    assert_eq!(effects(&nginx("limit-rps", "-1")).limits, None);

    let listed = |value: &str| effects(&nginx("whitelist-source-range", value));
    assert_eq!(
        listed("10.0.0.0/8 192.0.2.7,").sources,
        listed("10.0.0.0/8,192.0.2.7").sources
    );
    for nothing in [",", " ", ", ,"] {
        assert_eq!(
            listed(nothing).refusal,
            Some(Cause::Annotation("whitelist-source-range")),
            "{nothing:?}"
        );
    }
}

#[test]
fn accepts_default_values_of_unsupported_annotations() {
    for (name, value) in [
        ("ssl-passthrough", "false"),
        ("proxy-ssl-verify", "off"),
        ("enable-global-auth", "False"),
    ] {
        assert_eq!(reasons(&nginx(name, value)), [], "{name}");
    }
}

#[test]
fn reports_settings_used_as_annotations() {
    let message = message("hsts-max-age", "60");
    assert!(
        message.contains("is a setting") && !message.contains("did you mean"),
        "{message}"
    );
}

#[test]
fn reports_annotations_without_effect() {
    for (name, expected) in [
        (
            "enable-opentracing",
            Some((Severity::Warning, "UnsupportedAnnotation")),
        ),
        (
            "enable-modsecurity",
            Some((Severity::Warning, "UnsupportedAnnotation")),
        ),
        (
            "modsecurity-snippet",
            Some((Severity::Error, "SnippetRefused")),
        ),
        ("proxy-buffering", None),
        (
            "no-such-thing-at-all",
            Some((Severity::Warning, "UnknownAnnotation")),
        ),
    ] {
        assert_eq!(
            reasons(&nginx(name, "on")),
            Vec::from_iter(expected),
            "{name}"
        );
    }
    assert_eq!(reasons(&annotations([("cert-manager.io/issuer", "x")])), []);
}

#[test]
fn closes_routes_with_unsupported_restrictions() {
    for (name, value, closes) in [
        ("enable-modsecurity", "true", false),
        ("enable-owasp-core-rules", "true", false),
        ("modsecurity-snippet", "SecRuleEngine DetectionOnly", false),
        ("modsecurity-snippet", "SecRuleEngine On", true),
        ("enable-modsecurity", " ", false),
        ("enable-modsecurity", "False", false),
        ("configuration-snippet", "auth_basic x;", true),
        ("stream-snippet", "server {}", false),
        ("proxy-cookie-path", "/$1", false),
    ] {
        assert_eq!(
            effects(&nginx(name, value)).refusal,
            closes.then_some(Cause::Annotation(name)),
            "{name}: {value:?}"
        );
    }
    assert_eq!(reasons(&nginx("enable-modsecurity", "false")), []);
    let own = annotations([("portcullis.dev/modsecurity-snippet", "SecRuleEngine On")]);
    assert_eq!(
        effects(&own).refusal,
        Some(Cause::Annotation("modsecurity-snippet"))
    );
    let off = [
        ("portcullis.dev/modsecurity-snippet", "SecRuleEngine On"),
        ("portcullis.dev/enable-modsecurity", "false"),
    ];
    assert_eq!(effects(&annotations(off)).refusal, None);
    // `server-snippet` also closes the routes of other objects on the host.
    assert_eq!(
        finish(&nginx("server-snippet", "auth_basic x;")).2.refusal,
        Some(Cause::Annotation("server-snippet"))
    );
    assert_eq!(
        finish(&nginx("modsecurity-snippet", "SecRuleEngine On"))
            .2
            .refusal,
        None
    );
}

#[test]
fn reads_client_certificate_annotations() {
    let required = |annotations: &[(&str, &str)]| {
        let named: Vec<_> = annotations
            .iter()
            .map(|(name, value)| (format!("auth-tls-{name}"), *value))
            .collect();
        let named: Vec<_> = named
            .iter()
            .map(|(name, value)| (name.as_str(), *value))
            .collect();
        finish(&all_nginx(&named)).2.client_certificates
    };
    assert_eq!(required(&[]), ClientCertificates::default());
    let all = required(&[
        ("secret", " shop/ca "),
        ("verify-client", "optional_no_ca"),
        ("verify-depth", "3"),
        ("match-cn", "CN=(a|b)"),
        ("pass-certificate-to-upstream", "true"),
        ("error-page", "https://a.test/no?from=$request_uri"),
    ]);
    assert_eq!(all.secret, Some(Ok(ObjectName::new("shop", "ca"))));
    assert_eq!((all.depth, all.pass_certificate), (Some(3), true));
    assert_eq!(
        (all.verify, all.protection()),
        (Some(VerifyClient::OptionalNoCa), Some("auth-tls-match-cn"))
    );
    assert!(all.subject.unwrap().unwrap().is_match(b"O=x,CN=b") && all.error_page.is_some());
    // An invalid value is replaced by the stricter default or reported by `compile`.
    for (name, value) in [
        ("verify-client", "Off"),
        ("verify-depth", "0"),
        ("verify-depth", "-1"),
        ("error-page", "no"),
    ] {
        assert_eq!(
            required(&[(name, value)]),
            ClientCertificates::default(),
            "{name}: {value}"
        );
        let reasons = reasons(&nginx(&format!("auth-tls-{name}"), value));
        assert_eq!(
            reasons,
            [(Severity::Error, "InvalidAnnotation")],
            "{name}: {value}"
        );
    }
    assert_eq!(
        required(&[("secret", ""), ("match-cn", " ")]),
        ClientCertificates::default()
    );
    assert!(matches!(
        required(&[("match-cn", "(")]).subject,
        Some(Err(_))
    ));
    assert_eq!(
        required(&[("secret", "other/ca")]).secret,
        Some(Err(SecretNameError::OtherNamespace))
    );
    assert_eq!(required(&[("verify-client", "off")]).protection(), None);
    assert_eq!(
        required(&[("verify-client", "optional")]).protection(),
        Some("auth-tls-verify-client")
    );
}

#[test]
fn closes_routes_with_invalid_restrictions() {
    for name in [
        "whitelist-source-range",
        "allowlist-source-range",
        "denylist-source-range",
    ] {
        assert_eq!(
            effects(&nginx(name, "x")).refusal,
            Some(Cause::Annotation(name))
        );
        assert_eq!(effects(&nginx(name, "::/0")).refusal, None);
        let message = message(name, "x");
        assert!(
            message.ends_with("Requests get 503 until this is corrected."),
            "{message}"
        );
    }
    for name in [
        "limit-rps",
        "limit-rpm",
        "limit-connections",
        "auth-type",
        "rewrite-target",
        "canary",
    ] {
        assert_eq!(
            effects(&nginx(name, "x")).refusal,
            Some(Cause::Annotation(name))
        );
    }
    // Independent of the order.
    let cors = all_nginx(&[
        ("cors-allow-methods", ";"),
        ("cors-allow-origin", "https://a.test"),
        ("enable-cors", "true"),
    ]);
    assert_eq!(
        effects(&cors).cors.unwrap().origins,
        Origins::These(Box::default())
    );
    let message = message("cors-allow-origin", "a.test");
    assert!(
        message.ends_with("Cross-origin requests are denied until the value is corrected."),
        "{message}"
    );
}

#[test]
fn uses_both_path_syntaxes_if_the_value_is_invalid() {
    let paths = |name, value| finish(&nginx(name, value)).2.paths;
    assert_eq!(paths("use-regex", "true"), PathSyntax::Patterns);
    assert_eq!(paths("use-regex", "false"), PathSyntax::Plain);
    assert_eq!(paths("use-regex", "yes"), PathSyntax::Unreadable);
    assert_eq!(paths("rewrite-target", "/ $1"), PathSyntax::Unreadable);
}

#[test]
fn address_lists_override_the_settings() {
    let networks = |text: &str| vec![text.parse::<IpNet>().unwrap()];
    let settings = Settings {
        whitelist_source_range: networks("10.0.0.0/8"),
        denylist_source_range: networks("10.1.0.0/16"),
        ..Settings::default()
    };
    let sources = |annotations: &[(&str, &str)]| policy(&all_nginx(annotations), &settings).sources;
    let (allow, deny) = (networks("10.0.0.0/8"), networks("10.1.0.0/16"));
    assert_eq!(sources(&[]), SourceRanges::new(&allow, &deny));
    assert_eq!(
        sources(&[("whitelist-source-range", "")]),
        SourceRanges::new(&allow, &deny)
    );
    let all = SourceRanges::new(&networks("0.0.0.0/0"), &deny);
    assert_eq!(sources(&[("whitelist-source-range", "0.0.0.0/0")]), all);
    let both = [
        ("allowlist-source-range", "0.0.0.0/0"),
        ("whitelist-source-range", "::/0"),
    ];
    assert_eq!(sources(&both), all);
    assert_eq!(
        policy(&annotations([("x", "y")]), &Settings::default()).sources,
        None
    );
}

#[test]
fn basic_authentication_needs_type_or_secret() {
    let password = |name, value| effects(&nginx(name, value)).password;
    assert_eq!(password("auth-realm", "x"), None);
    assert_eq!(password("auth-type", ""), None);
    assert_eq!(password("auth-secret", ""), None);
    assert_eq!(password("auth-type", "basic").unwrap().secret, None);
    assert_eq!(
        password("auth-secret", "users").unwrap().secret,
        Some(Ok(ObjectName::new("shop", "users")))
    );
}

#[test]
fn collects_references_to_secrets() {
    let read = read_under(
        NGINX_PREFIX,
        &all_nginx(&[("auth-secret", "users"), ("auth-tls-secret", "shop/ca")]),
    );
    let names: Vec<_> = read
        .references
        .iter()
        .map(|reference| reference.name.to_string())
        .collect();
    assert_eq!(names, ["shop/users", "shop/ca"]);
    assert!(
        read_under(NGINX_PREFIX, &nginx("auth-secret", "other/users"))
            .references
            .is_empty()
    );
}

#[test]
fn cors_and_limits_need_the_enabling_annotation() {
    assert_eq!(policy_of("cors-allow-origin", "https://a.test").cors, None);
    assert_eq!(
        policy_of("enable-cors", "true").cors.as_deref(),
        Some(&Cors::default())
    );
    assert_eq!(policy_of("limit-burst-multiplier", "3").limits, None);
    assert_eq!(policy_of("limit-rps", "0").limits, None);
    let rate = policy_of("limit-rps", "10")
        .limits
        .unwrap()
        .per_second
        .unwrap();
    assert_eq!((rate.interval, rate.burst), (100_000_000, 5_000_000_000));
}

#[test]
fn suggests_similar_names() {
    let message = |name: &str| message(name, "x");
    assert!(message("proxy-body-sise").contains("did you mean proxy-body-size?"));
    assert!(message("ssl-redirects").contains("did you mean ssl-redirect?"));
    assert!(!message("entirely-different").contains("did you mean"));
    assert!(!message(&"a".repeat(100_000)).contains("did you mean"));
}

#[test]
fn detects_canaries() {
    let role = |name, value| finish(&nginx(name, value)).0;
    assert!(matches!(role("canary", "true"), Role::Canary(_)));
    assert_eq!(role("canary", "false"), Role::Main);
    assert_eq!(role("canary", "yes"), Role::Unreadable);
    assert_eq!(role("canary-weight", "10"), Role::Main);
}

#[test]
fn cookie_annotations_need_affinity() {
    let affinity = |annotations: &[(&str, &str)]| effects(&all_nginx(annotations)).affinity;
    assert_eq!(
        affinity(&[
            ("session-cookie-name", "route"),
            ("affinity-mode", "persistent")
        ]),
        None
    );
    let plain = affinity(&[("affinity", "cookie")]).unwrap();
    assert_eq!(
        (plain.mode, plain.change_on_failure),
        (AffinityMode::Balanced, false)
    );
    assert_eq!(plain.cookie, SessionCookie::default());
    let full = affinity(&[
        ("affinity", "cookie"),
        ("affinity-mode", "persistent"),
        ("session-cookie-change-on-failure", "true"),
        ("session-cookie-name", "route"),
        ("session-cookie-max-age", "60"),
        ("session-cookie-expires", "120"),
        ("session-cookie-path", "/shop"),
        ("session-cookie-domain", ".a.test"),
        ("session-cookie-samesite", "strict"),
        ("session-cookie-secure", "false"),
        ("session-cookie-conditional-samesite-none", "true"),
    ]);
    let full = full.unwrap();
    assert_eq!(
        (full.mode, full.change_on_failure),
        (AffinityMode::Persistent, true)
    );
    let cookie = SessionCookie {
        name: "route".into(),
        path: Some("/shop".into()),
        domain: Some(".a.test".into()),
        max_age: Some(60),
        expires: Some(120),
        same_site: Some(SameSite::Strict),
        conditional_same_site_none: true,
        secure: Some(false),
    };
    assert_eq!(full.cookie, cookie);
}

#[test]
fn does_not_report_other_annotations_of_canaries() {
    let canary = |name, value| reasons(&all_nginx(&[("canary", "true"), (name, value)]));
    assert_eq!(canary("auth-url", "http://auth.test"), []);
    assert_eq!(canary("configuration-snippet", "auth_basic x;"), []);
    assert_eq!(canary("proxy-body-size", "8 bananas"), []);
    assert_eq!(canary("canary-weight", "10"), []);
    assert_eq!(
        canary("canary-weight", "much"),
        [(Severity::Error, "InvalidAnnotation")]
    );
    assert_eq!(
        canary("canary-wieght", "10"),
        [(Severity::Warning, "UnknownAnnotation")]
    );
    assert_eq!(
        canary("session-cookie-name", "a b"),
        [(Severity::Error, "InvalidAnnotation")]
    );
}

#[test]
fn examples_are_valid_and_names_are_unique() {
    let owner = ObjectName::new("shop", "web");
    let mut names: Vec<_> = WITHOUT_EFFECT.iter().map(|(name, _)| *name).collect();
    assert!(names.is_sorted());
    for row in rows() {
        let applied = (row.apply)(
            &mut AnnotationValue::new(row.example, &owner),
            &mut Stated::default(),
        );
        assert_eq!(applied, Ok(()), "{}", row.name);
        names.push(row.name);
    }
    let count = names.len();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), count, "duplicate name");
}

#[test]
fn documentation_is_up_to_date() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/annotations.md");
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        std::fs::write(file, documentation()).unwrap();
    }
    let written = std::fs::read_to_string(file).unwrap_or_default();
    assert!(written == documentation(), "run cargo xtask generate pages");
}

proptest! {
    #[test]
    fn invalid_values_change_nothing(value in "\\PC{0,40}|[0-9+-]{0,30}[kmgKMG]?") {
        let owner = ObjectName::new("shop", "web");
        for row in rows() {
            let mut stated = Stated::default();
            if (row.apply)(&mut AnnotationValue::new(&value, &owner), &mut stated).is_err() {
                prop_assert_eq!(stated, Stated::default());
            }
        }
    }

    #[test]
    fn messages_are_short_and_printable(name in "(?s).{0,300}", value in "(?s).{0,300}") {
        for name in ["proxy-body-size", &name] {
            for found in read_under(NGINX_PREFIX, &nginx(name, &value)).diagnostics {
                prop_assert!(found.message.len() < 2_000 && !found.message.chars().any(char::is_control));
                prop_assert!(!found.field.chars().any(char::is_control));
            }
        }
    }
}
