mod access;
mod values;

use std::time::Duration;

use ipnet::IpNet;
use portcullis_base::diagnostics::Severity;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_snapshot::access::client_addresses::SourceRanges;
use portcullis_snapshot::backends::affinity::{AffinityMode, SameSite, SessionCookie};
use portcullis_snapshot::routing::cors::{AllowedOrigins, Cors};
use portcullis_snapshot::routing::hosts::{BackendProtocol, HttpsRedirect, RoutePolicy};
use portcullis_snapshot::routing::redirects::RequestedUrl;
use portcullis_snapshot::tls::client_auth::VerifyClient;
use proptest::prelude::*;

use super::*;
use crate::routes::CanaryRole;
use crate::routes::effects::{Effects, HostEffects, PathSyntax, RouteDefaults, StatedClientAuth};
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

fn finish(annotations: &Annotations) -> (CanaryRole, Effects, HostEffects) {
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
    // Most tests set only one annotation.
    let found = found
        .iter()
        .filter(|diagnostic| diagnostic.reason.as_str() != "IncompleteAnnotation");
    found
        .map(|diagnostic| (diagnostic.severity, diagnostic.reason.as_str()))
        .collect()
}

fn message(name: &str, value: &str) -> String {
    read_under(NGINX_PREFIX, &nginx(name, value)).diagnostics[0]
        .message()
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

/// The settings have their own list of the guards, because their crate cannot read this table.
#[test]
fn only_a_guard_among_the_settings_keys_is_an_unusable_restriction() {
    use portcullis_settings::load::resembles_restriction;

    let wrong: Vec<_> = rows()
        .filter(|row| resembles_restriction(row.name) != row.is_guard())
        .map(|row| row.name)
        .collect();
    assert_eq!(wrong, [""; 0]);
}

#[test]
fn suggests_similar_names() {
    let message = |name: &str| message(name, "x");
    assert!(message("proxy-body-sise").contains("did you mean proxy-body-size?"));
    assert!(message("ssl-redirects").contains("did you mean ssl-redirect?"));
    assert!(message("blacklist-source-range").contains("did you mean denylist-source-range?"));
    assert!(!message("entirely-different").contains("did you mean"));
    assert!(!message(&"a".repeat(100_000)).contains("did you mean"));
}

#[test]
fn names_the_invalid_entry_of_a_long_list() {
    for (name, valid, invalid) in [
        ("allowlist-source-range", "192.0.2.0/24", "192.0.2/24"),
        ("cors-allow-origin", "https://a.test", "https:/b.test"),
        ("cors-allow-headers", "X-A", "X:B"),
        ("custom-http-errors", "404", "40x"),
    ] {
        let list = format!("{valid}, ").repeat(50) + invalid;
        let message = message(name, &list);
        let expected = format!("\"{invalid}\" is invalid");
        assert!(message.contains(&expected), "{message}");
    }
}

#[test]
fn detects_canaries() {
    let role = |name, value| finish(&nginx(name, value)).0;
    assert!(matches!(role("canary", "true"), CanaryRole::Canary(_)));
    assert_eq!(role("canary", "false"), CanaryRole::Main);
    assert_eq!(role("canary", "yes"), CanaryRole::Unreadable);
    assert_eq!(role("canary-weight", "10"), CanaryRole::Main);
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
                prop_assert!(found.message().len() < 2_000 && !found.message().chars().any(char::is_control));
                prop_assert!(!found.field.chars().any(char::is_control));
            }
        }
    }
}
