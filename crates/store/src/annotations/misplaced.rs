//! Access annotations that the gateway does not read, so that the routes stay open: those with a wrong prefix or none,
//! and those on an object without routes.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Severity, quoted};

use super::OWN_PREFIX;

pub const REASON: &str = "MisplacedAnnotation";

/// For one object.
const MAX_REPORTED: usize = 20;

/// The annotations that turn on a restriction. The others only adjust one.
const RESTRICTIONS: [&str; 18] = [
    "allowlist-source-range",
    "api-key-secret",
    "auth-secret",
    "auth-tls-match-cn",
    "auth-tls-secret",
    "auth-tls-verify-client",
    "auth-type",
    "auth-url",
    "configuration-snippet",
    "denylist-source-range",
    "global-rate-limit",
    "jwt-issuer",
    "limit-connections",
    "limit-rpm",
    "limit-rps",
    "oidc-issuer",
    "server-snippet",
    "whitelist-source-range",
];

/// Restrictions of other controllers, with the annotation that does the same.
const OF_OTHERS: [(&str, &str); 7] = [
    ("alb.ingress.kubernetes.io/inbound-cidrs", "whitelist-source-range"),
    ("haproxy.org/allow-list", "whitelist-source-range"),
    ("haproxy.org/blacklist", "denylist-source-range"),
    ("haproxy.org/deny-list", "denylist-source-range"),
    ("haproxy.org/whitelist", "whitelist-source-range"),
    ("k8s.apisix.apache.org/blocklist-source-range", "denylist-source-range"),
    ("nginx.org/basic-auth-secret", "auth-secret"),
];

/// Annotations of other controllers that can restrict access, and have no single counterpart.
const WITHOUT_COUNTERPART: [&str; 3] =
    ["konghq.com/plugins", "nginx.com/jwt-key", "traefik.ingress.kubernetes.io/router.middlewares"];

/// For an Ingress or a route, whose annotations are read under `prefix` and [`OWN_PREFIX`]. A restriction that is also
/// set correctly is not reported: charts write the annotations of several controllers.
pub fn wrong_prefix(
    object: &ObjectRef,
    annotations: &BTreeMap<String, String>,
    prefix: &str,
) -> Vec<Diagnostic> {
    let is_read =
        |key: &str| key.split_once('/').is_some_and(|(given, _)| given == prefix || given == OWN_PREFIX);
    let set = annotations.iter().filter(|(key, value)| is_read(key) && !value.is_empty());
    let set = set.filter_map(|(key, _)| Some(key.split_once('/')?.1));
    let set: Vec<_> = set.filter(|name| RESTRICTIONS.contains(name)).collect();
    let is_set = |name: &str| set.iter().any(|given| same(given, name));
    let unread = restrictions(annotations).filter(|(key, name)| !is_read(key) && !is_set(name));
    let renamed = unread
        .take(MAX_REPORTED)
        .map(|(key, name)| warning(object, key, &format!("rename it to {prefix}/{name}")));
    let is_open = |key: &&str| annotations.contains_key(*key) && !RESTRICTIONS.into_iter().any(is_set);
    let advice = "if it restricts access, set annotations that do the same";
    let replaced = WITHOUT_COUNTERPART.into_iter().filter(is_open).map(|key| warning(object, key, advice));
    renamed.chain(replaced).collect()
}

/// Reports the access rules that are empty, and so have no effect. A chart that lacks a value writes that.
pub(super) fn empty(
    object: &ObjectRef,
    annotations: &BTreeMap<String, String>,
    prefix: &str,
) -> Vec<Diagnostic> {
    const RULES: [&str; 6] = [
        "allowlist-source-range",
        "api-key-secret",
        "jwt-issuer",
        "jwt-required-claims",
        "oidc-issuer",
        "whitelist-source-range",
    ];
    let read = annotations.iter().filter_map(|(key, value)| {
        let (given, name) = key.split_once('/')?;
        ((given == prefix || given == OWN_PREFIX) && RULES.contains(&name)).then_some((key, name, value))
    });
    let is_set = |name| read.clone().any(|(_, other, value)| same(other, name) && !value.is_empty());
    let report = |(key, ..): (&String, _, _)| {
        let message =
            "The value is empty, so requests are served without this rule: set it, or remove the annotation.";
        let field = format!("metadata.annotations[{}]", quoted(key));
        Diagnostic::new(Severity::Warning, object.clone(), field, "EmptyAnnotation", message)
    };
    read.clone().filter(|(_, name, _)| !is_set(*name)).map(report).collect()
}

/// For objects whose annotations never restrict access, such as Services.
pub fn wrong_object(object: &ObjectRef, annotations: &BTreeMap<String, String>) -> Vec<Diagnostic> {
    let advice =
        |name| format!("set {OWN_PREFIX}/{name} on the Ingress or HTTPRoute instead of the {}", object.kind);
    restrictions(annotations)
        .take(MAX_REPORTED)
        .map(|(key, name)| warning(object, key, &advice(name)))
        .collect()
}

pub(crate) fn is_restriction(name: &str) -> bool {
    RESTRICTIONS.contains(&name)
}

/// The keys that look like a restriction, each with its name.
fn restrictions(annotations: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &'static str)> {
    let is_off = |value: &str| matches!(value.trim(), "" | "0" | "false" | "none" | "off");
    annotations.iter().filter(move |(_, value)| !is_off(value)).filter_map(|(key, _)| {
        let given = key.rsplit(['/', '.']).next()?;
        let of_other = || OF_OTHERS.iter().find(|(known, _)| known == key).map(|(_, name)| *name);
        Some((
            key.as_str(),
            RESTRICTIONS.into_iter().find(|name| is_spelling(given, name)).or_else(of_other)?,
        ))
    })
}

/// Ignores case, and takes `_` for `-`.
fn is_spelling(given: &str, name: &str) -> bool {
    let plain = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    given.bytes().map(plain).eq(name.bytes())
}

fn same(given: &str, name: &str) -> bool {
    let is_allowlist = |name| matches!(name, "allowlist-source-range" | "whitelist-source-range");
    given == name || (is_allowlist(given) && is_allowlist(name))
}

fn warning(object: &ObjectRef, key: &str, advice: &str) -> Diagnostic {
    let field = format!("metadata.annotations[{}]", quoted(key));
    let message = format!("The annotation is not read, so requests are served without it: {advice}.");
    Diagnostic::new(Severity::Warning, object.clone(), field, REASON, message)
}

#[cfg(test)]
mod tests {
    use portcullis_base::names::kind::Kind;
    use portcullis_base::names::object::ObjectName;

    use super::*;
    use crate::annotations::{NGINX_PREFIX, rows};

    fn reported(annotations: &[(&str, &str)], prefix: &str) -> usize {
        let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web"));
        let annotations = annotations.iter().map(|&(key, value)| (key.into(), value.into())).collect();
        wrong_prefix(&object, &annotations, prefix).len()
    }

    #[test]
    fn the_advice_names_annotations_that_exist() {
        for name in RESTRICTIONS.into_iter().chain(OF_OTHERS.map(|(_, name)| name)) {
            assert!(rows().any(|row| row.name == name), "{name}");
        }
    }

    #[test]
    fn reports_restrictions_that_are_not_read() {
        for key in [
            "whitelist-source-range",
            "portcullis.io/denylist-source-range",
            "ingress.kubernetes.io/auth-url",
            "nginx.ingress.kubernetes.io.auth-type",
            "Nginx.Ingress.Kubernetes.io/Auth_TLS_Secret",
            "haproxy.org/allow-list",
            "jwt-issuer",
            "portcullis.io/api-key-secret",
        ] {
            assert_eq!(reported(&[(key, "x")], NGINX_PREFIX), 1, "{key}");
        }
        assert_eq!(reported(&[("nginx.ingress.kubernetes.io/auth-url", "x")], "edge.example"), 1);
    }

    #[test]
    fn accepts_what_is_read_or_restricts_nothing() {
        for annotations in [
            &[("portcullis.dev/auth-url", "x"), ("nginx.ingress.kubernetes.io/auth-type", "x")][..],
            &[("haproxy.org/allow-list", "x"), ("portcullis.dev/allowlist-source-range", "x")],
            &[("alb.ingress.kubernetes.io/auth-type", "none"), ("auth-url", "")],
            &[("ingress.kubernetes.io/rewrite-target", "/"), ("a.example/oauth-url", "x")],
        ] {
            assert_eq!(reported(annotations, NGINX_PREFIX), 0, "{annotations:?}");
        }
    }
}
