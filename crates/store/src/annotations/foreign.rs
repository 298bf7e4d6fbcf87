//! Annotations that have no effect where they stand: those of other controllers, and known names without the right
//! prefix. `misplaced` reports those among them that restrict access.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};

use super::spelling::{is_meant_as_prefix, read_name};
use super::{MAX_SUGGESTIONS, OWN_PREFIX, field_of_key, row_named};

/// The starts of keys, with their controller.
const CONTROLLERS: [(&str, &str); 9] = [
    ("traefik.", "Traefik"),
    ("haproxy.org/", "HAProxy"),
    ("haproxy-ingress.github.io/", "HAProxy"),
    ("haproxy.router.openshift.io/", "the OpenShift router"),
    ("konghq.com/", "Kong"),
    ("nginx.org/", "the NGINX Ingress Controller of F5"),
    ("nginx.com/", "the NGINX Ingress Controller of F5"),
    ("projectcontour.io/", "Contour"),
    ("k8s.apisix.apache.org/", "APISIX"),
];

/// Their names, with the annotation for the same purpose. Values can differ.
const COUNTERPARTS: [(&str, &str); 12] = [
    ("client-max-body-size", "proxy-body-size"),
    ("cors-enable", "enable-cors"),
    ("host-header", "upstream-vhost"),
    ("path-rewrite", "rewrite-target"),
    ("rate-limit-requests", "limit-rps"),
    ("read-timeout", "proxy-read-timeout"),
    ("redirect-to-https", "force-ssl-redirect"),
    ("request-redirect", "temporal-redirect"),
    ("response-timeout", "proxy-read-timeout"),
    ("rewrites", "rewrite-target"),
    ("strip-path", "rewrite-target"),
    ("timeout-server", "proxy-read-timeout"),
];

/// For an Ingress or a route, whose annotations are read under `prefix` and [`OWN_PREFIX`]. Omits the fields that
/// `reported` has, and annotations whose counterpart is set: charts write those of several controllers.
pub(super) fn unread(
    object: &ObjectRef,
    annotations: &BTreeMap<String, String>,
    prefix: &str,
    reported: &[Diagnostic],
) -> Vec<Diagnostic> {
    let is_set = |name| {
        [prefix, OWN_PREFIX]
            .iter()
            .any(|it| annotations.contains_key(&format!("{it}/{name}")))
    };
    let report = |key: &String| {
        let (start, name) = key.rsplit_once(['/', '.']).unwrap_or(("", key.as_str()));
        let known = row_named(name).map(|row| row.name);
        let counterpart = || {
            COUNTERPARTS
                .iter()
                .find(|(other, _)| *other == name)
                .map(|(_, own)| *own)
        };
        let controller = CONTROLLERS.iter().find(|(start, _)| key.starts_with(start));
        let message = match (controller, known.or_else(counterpart)) {
            (_, Some(own)) if is_set(own) => return None,
            (Some((_, other)), Some(own)) => {
                format!(
                    "The annotation belongs to {other} and has no effect: use {OWN_PREFIX}/{own}."
                )
            }
            (Some((_, other)), None) => format!(
                "The annotation belongs to {other} and has no effect: remove it, or find its counterpart in \
                 docs/annotations.md."
            ),
            (None, _) => {
                let own = known.filter(|_| is_meant_as_prefix(start, prefix))?;
                format!(
                    "The annotation has no effect without the right prefix: rename it to {OWN_PREFIX}/{own}."
                )
            }
        };
        let field = field_of_key(key);
        let is_new = reported.iter().all(|it| it.field != field);
        is_new.then(|| {
            Diagnostic::new(
                Severity::Warning,
                object.clone(),
                field,
                Reason::ForeignAnnotation,
                message,
            )
        })
    };
    let given = annotations
        .iter()
        .filter(|(key, value)| !value.is_empty() && read_name(key, prefix).is_none());
    given
        .take(5 * MAX_SUGGESTIONS)
        .filter_map(|(key, _)| report(key))
        .take(MAX_SUGGESTIONS)
        .collect()
}

#[cfg(test)]
mod tests {
    use portcullis_base::names::kind::Kind;
    use portcullis_base::names::object::ObjectName;

    use super::*;
    use crate::annotations::NGINX_PREFIX;

    fn reported(keys: &[&str]) -> usize {
        let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web"));
        let annotations = keys
            .iter()
            .map(|key| ((*key).to_owned(), "x".to_owned()))
            .collect();
        unread(&object, &annotations, NGINX_PREFIX, &[]).len()
    }

    #[test]
    fn counterparts_exist() {
        assert_eq!(
            COUNTERPARTS
                .iter()
                .find(|(_, own)| row_named(own).is_none()),
            None
        );
    }

    #[test]
    fn annotations_of_other_programs_and_replaced_ones_are_no_mistake() {
        let of_others = [
            "cert-manager.io/cluster-issuer",
            "kubernetes.io/ingress.class",
            "ingress.kubernetes.io/backends",
            "alb.ingress.kubernetes.io/backend-protocol",
            "example.com/canary",
        ];
        assert_eq!(reported(&of_others), 0);
        assert_eq!(reported(&["haproxy.org/path-rewrite"]), 1);
        assert_eq!(
            reported(&["haproxy.org/path-rewrite", "portcullis.dev/rewrite-target"]),
            0
        );
    }
}
