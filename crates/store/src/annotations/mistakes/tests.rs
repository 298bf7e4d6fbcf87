use portcullis_base::diagnostics::{Effect, ObjectRef, Severity};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;

use crate::annotations::row::AccessRole;
use crate::annotations::{
    AnnotationOptions, NGINX_PREFIX, OWN_PREFIX, ReadAnnotations, WITHOUT_EFFECT, read, row_named,
    rows,
};

fn read_all(annotations: &[(&str, &str)]) -> ReadAnnotations {
    let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web"));
    let annotations = annotations
        .iter()
        .map(|&(key, value)| (key.into(), value.into()))
        .collect();
    read(&object, &annotations, &AnnotationOptions::default(), &[])
}

fn reasons(annotations: &[(&str, &str)]) -> Vec<&'static str> {
    read_all(annotations)
        .diagnostics
        .iter()
        .map(|it| it.reason.as_str())
        .collect()
}

fn closes(key: &str) -> bool {
    closes_with(key, "x")
}

fn closes_with(key: &str, value: &str) -> bool {
    let read = read_all(&[(key, value)]);
    let is_closed = read.stated.route.refusal.is_some();
    assert_eq!(
        read.diagnostics
            .iter()
            .any(|it| it.severity == Severity::Error),
        is_closed,
        "{key}"
    );
    is_closed
}

/// Returns the variants of `key` with one character removed, doubled, replaced, capitalized or
/// swapped with the next.
fn typos(key: &str) -> impl Iterator<Item = String> {
    let at = |at: usize| {
        let (start, own, rest) = (&key[..at], &key[at..=at], &key[at + 1..]);
        let (next, end) = rest.split_at(rest.len().min(1));
        [
            format!("{start}{rest}"),
            format!("{start}{own}{own}{rest}"),
            format!("{start}_{rest}"),
            format!("{start}z{rest}"),
            format!("{start}{}{rest}", own.to_uppercase()),
            format!("{start}{next}{own}{end}"),
        ]
    };
    (0..key.len()).flat_map(at).filter(move |slip| slip != key)
}

fn keys(name: &str) -> [String; 2] {
    [OWN_PREFIX, NGINX_PREFIX].map(|prefix| format!("{prefix}/{name}"))
}

fn is_own_rule(name: &str) -> bool {
    ["jwt-", "oidc-", "api-key-", "fixed-response-"]
        .iter()
        .any(|start| name.starts_with(start))
}

#[test]
fn typo_in_jwt_api_key_or_oidc_annotation_fails_closed() {
    for row in rows().filter(|row| is_own_rule(row.name)) {
        for key in keys(row.name) {
            // A typo can produce the name of another annotation, which then rejects the value.
            let open: Vec<_> = typos(&key)
                .filter(|slip| !closes_with(slip, row.example))
                .collect();
            assert_eq!(open, [""; 0], "{key}");
        }
    }
    for key in [
        "jwt-issuer",
        "portcullis.io/oidc-issuer",
        "portcullis/api-key-secret",
        "nginx.ingress.k8s.io/jwt-required-claims",
        "ingress.kubernetes.io/jwt-required-claim",
        "portcullis.dev/JWT_REQUIRED_CLAIMS",
        "portcullis.dev/apiKeySecret",
        "portcullis.dev/jtw-isuer",
        "portcullis.dev/jwt\u{2013}issuer",
        "nginx.ingress.kubernetes.io/auth-jwt-issuer",
        "nginx.ingress.kubernetes.io/oidc",
    ] {
        assert!(closes(key), "{key}");
    }
}

#[test]
fn typo_in_other_guard_fails_closed_unless_nginx_serves_it() {
    for row in rows().filter(|row| row.is_guard() && !is_own_rule(row.name)) {
        let [own, of_nginx] = keys(row.name);
        let open: Vec<_> = typos(&own).filter(|slip| !closes(slip)).collect();
        assert_eq!(open, [""; 0], "{own}");
        for slip in typos(&of_nginx) {
            assert!(
                !closes(&slip) && !reasons(&[(&slip, "x")]).is_empty(),
                "{slip}"
            );
        }
    }
}

#[test]
fn invented_guard_is_unguarded_and_gets_no_suggestion() {
    for name in [
        "ip-whitelist",
        "allow-source-range",
        "blacklist-source-ranges",
        "blocklist-source-ranges",
        "permit-source-range",
        "limit-blacklist",
        "block-cidrs",
        "global-auth-url",
    ] {
        for key in keys(name) {
            let found = read_all(&[(&key, "10.0.0.0/8")]).diagnostics;
            assert_eq!(found.len(), 1, "{key}");
            assert_eq!(found[0].effect, Effect::Unguarded, "{key}");
            assert!(!found[0].message().contains("did you mean"), "{key}");
        }
    }
}

#[test]
fn disabled_name_or_misspelled_exemption_loses_no_guard() {
    for (name, value) in [("ip-whitelist", ""), ("limt-whitelist", "10.0.0.0/8")] {
        let found = read_all(&[(&format!("{NGINX_PREFIX}/{name}"), value)]).diagnostics;
        assert_eq!(found[0].effect, Effect::Ignored, "{name}");
    }
}

#[test]
fn typo_does_not_disable_backend_verification() {
    for name in [
        "proxy-ssl-verify",
        "proxy-ssl-secret",
        "proxy-ssl-name",
        "proxy-ssl-fingerprint",
    ] {
        let [own, of_nginx] = keys(name);
        assert_eq!(typos(&own).find(|slip| !closes(slip)), None);
        assert_eq!(typos(&of_nginx).find(|slip| closes(slip)), None);
    }
}

#[test]
fn annotations_of_other_programs_close_nothing() {
    for key in [
        "alb.ingress.kubernetes.io/auth-idp-oidc",
        "alb.ingress.kubernetes.io/jwt-validation",
        "alb.ingress.kubernetes.io/actions.fixed-response",
        "appgw.ingress.kubernetes.io/jwt-issuer",
        "mse.ingress.kubernetes.io/oidc-issuer",
        "traefik.ingress.kubernetes.io/router.middlewares",
        "ingress.kubernetes.io/oauth",
        "nginx.com/jwt-key",
        "nginx.org/jwt-issuer",
        "ingress.pomerium.io/jwt_claims_headers",
        "konghq.com/plugins",
        "cert-manager.io/issuer",
        "example.com/api-key-secret",
        "nginx.ingress.kubernetes.io/enable-influxdb",
        "nginx.ingress.kubernetes.io/lua-resty-waf",
        "nginx.ingress.kubernetes.io/session-cookie-hash",
        "git-source",
        "api-key",
    ] {
        assert!(!closes(key), "{key}");
    }
    let known = rows()
        .map(|row| row.name)
        .chain(WITHOUT_EFFECT.iter().map(|(name, _)| *name));
    for name in known.filter(|name| !is_own_rule(name)) {
        for prefix in ["", "ingress.kubernetes.io/", "nginx.ingress.k8s.io/"] {
            assert!(!closes(&format!("{prefix}{name}")), "{prefix}{name}");
        }
    }
}

#[test]
fn empty_or_redundant_wrong_prefix_closes_nothing() {
    let wrong = "portcullis.io/api-key-secret";
    for annotations in [
        &[(wrong, "")][..],
        &[(wrong, "keys"), ("portcullis.dev/api-key-secret", "keys")],
    ] {
        let read = read_all(annotations);
        assert_eq!(
            (read.stated.route.refusal, read.diagnostics),
            (None, Vec::new())
        );
    }
}

#[test]
fn a_near_miss_names_the_annotation_and_the_consequence() {
    let miss = ("portcullis.dev/jwt_required_claims", "admin");
    let [error] = &read_all(&[miss]).diagnostics[..] else {
        panic!()
    };
    assert!(
        error
            .message()
            .contains("did you mean portcullis.dev/jwt-required-claims? Requests get 503")
    );
    let [warning] = &read_all(&[miss, ("portcullis.dev/canary", "true")]).diagnostics[..] else {
        panic!()
    };
    assert!(warning.severity == Severity::Warning && warning.message().contains("main Ingress"));
}

#[test]
fn empty_guards_are_reported() {
    for name in [
        "allowlist-source-range",
        "api-key-secret",
        "auth-response-headers",
        "auth-secret",
        "auth-tls-match-cn",
        "auth-tls-secret",
        "auth-url",
        "configuration-snippet",
        "denylist-source-range",
        "global-rate-limit",
        "jwt-required-claims",
        "limit-rps",
        "oidc-issuer",
    ] {
        let [own, nginx] = keys(name);
        assert_eq!(reasons(&[(&nginx, "")]), ["EmptyAnnotation"], "{name}");
        let both = reasons(&[(&nginx, ""), (&own, row_named(name).unwrap().example)]);
        assert!(!both.contains(&"EmptyAnnotation"), "{name}");
    }
    assert_eq!(
        reasons(&[("portcullis.dev/auth-tls-secret", " ")]),
        ["EmptyAnnotation"]
    );
    assert_eq!(
        reasons(&[
            ("portcullis.dev/auth-realm", ""),
            ("portcullis.dev/proxy-body-size", "")
        ]),
        [""; 0]
    );
}

#[test]
fn an_option_without_its_guard_is_reported() {
    let mut checked = Vec::new();
    for row in rows() {
        let Some(AccessRole::OptionOf(others)) = row.access else {
            continue;
        };
        let [key, _] = keys(row.name);
        assert_eq!(
            reasons(&[(&key, row.example)]),
            ["IncompleteAnnotation"],
            "{key}"
        );
        for other in others {
            let ([_, other], value) = (keys(other), row_named(other).unwrap().example);
            let found = read_all(&[(&key, row.example), (&other, value)]).diagnostics;
            assert!(
                found.iter().all(|it| !it.field.contains(&key)),
                "{key}: {found:?}"
            );
        }
        checked.push(row.name);
    }
    assert!(
        ["auth-realm", "auth-signin", "limit-key"]
            .iter()
            .all(|it| checked.contains(it))
    );
}
