//! Access annotations that the gateway does not read, which leaves the routes unprotected: they
//! have a wrong or missing prefix, are written as labels, or are on an object without routes.

use std::collections::BTreeMap;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity, Short};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_snippets::{BlockContext, Snippet, SnippetOrigin};

use super::crl_urls;
use super::mistakes::ObjectAnnotations;
use super::on_gateway::{self, APPLY_TO_ROUTES, OnGateway};
use super::other_guards::{self, KONG_PLUGINS};
use super::{
    NGINX_PREFIX, OWN_PREFIX, REPLACED, field_of_key, nearest_for_services, row_named, spelling,
};

type StringMap = BTreeMap<String, String>;

/// The maximum number of warnings of one kind per object.
const MAX_REPORTED: usize = 20;

/// Warns about guards on an Ingress or route whose prefix the gateway does not read. Skips keys for
/// which `is_reported` returns `true`.
pub(super) fn wrong_prefix(
    annotated: ObjectAnnotations<'_>,
    is_reported: impl Fn(&str) -> bool,
) -> Vec<Diagnostic> {
    let ObjectAnnotations {
        object,
        annotations,
        prefix,
    } = annotated;

    // With this annotation, the author declares that other controllers' guards are not needed.
    let is_replaced = annotations.get(REPLACED).is_some_and(|it| it == "true");
    let is_reported =
        |key: &str| is_reported(key) || is_replaced && is_of_other_controller(key, prefix);

    // Charts often set annotations for several controllers, so the guard may also be set under the
    // right prefix.
    let is_unread = |key: &str| spelling::read_name(key, prefix).is_none() && !is_reported(key);
    let unread = guards(annotations, prefix, is_unread).filter(|(_, name)| !annotated.is_set(name));
    let renamed = unread.take(MAX_REPORTED).map(|(key, name)| {
        warning(
            object,
            field_of_key(key),
            &format!("rename it to {prefix}/{name}"),
        )
    });

    // Other keys, such as Traefik's middlewares, may or may not restrict access. They are reported
    // only if the object has no guard at all.
    let is_open = |key: &&str| !is_reported(key) && !annotated.has_guard();
    let advice = format!(
        "if it restricts access, set annotations that do the same; otherwise set {REPLACED}: \"true\""
    );
    let replaced = other_restrictions(annotations, prefix).filter(is_open);

    renamed
        .chain(replaced.map(|key| warning(object, field_of_key(key), &advice)))
        .collect()
}

/// Returns whether `key` has another controller's prefix, as opposed to one of the gateway's or a
/// misspelling of it.
pub fn is_of_other_controller(key: &str, prefix: &str) -> bool {
    let (given, _) = spelling::split(key, prefix);
    !spelling::is_meant_as_prefix(given, prefix)
}

/// Returns other controllers' keys that may restrict access and have no direct counterpart.
fn other_restrictions<'a>(
    annotations: &'a StringMap,
    prefix: &'a str,
) -> impl Iterator<Item = &'a str> {
    let restricts = move |(key, value): &(&String, &String)| {
        spelling::read_name(key, prefix).is_none()
            && other_guards::may_restrict(key, value)
            && !is_off(value)
            && guard_name(key, prefix).is_none()
    };
    let found = annotations.iter().filter(restricts).take(MAX_REPORTED);
    found.map(|(key, _)| key.as_str())
}

/// Returns the effect on clients if this annotation is ignored.
pub(crate) fn effect_of_ignoring(key: &str, value: &str) -> Effect {
    if (spelling::may_restrict(key) || spelling::is_invented_guard(key)) && !is_off(value) {
        Effect::Unguarded
    } else {
        Effect::Unstated
    }
}

pub(super) fn is_off(value: &str) -> bool {
    ["", "0", "false", "none", "off"]
        .iter()
        .any(|off| value.trim().eq_ignore_ascii_case(off))
}

/// Warns about annotations that are written as labels. The API server accepts most of them there
/// too.
pub(crate) fn among_labels(
    object: &ObjectRef,
    labels: &StringMap,
) -> impl Iterator<Item = Diagnostic> {
    // A label is reported if its key is a known annotation, or if it has our prefix or
    // ingress-nginx's and resembles a guard (access rule). The prefix check spares the labels of
    // other programs.
    let is_annotation = |key: &&String| {
        is_for_routes(key)
            || spelling::read_name(key, NGINX_PREFIX).is_some() && spelling::may_restrict(key)
    };
    labels
        .keys()
        .filter(is_annotation)
        .take(MAX_REPORTED)
        .map(|key| {
            let field = format!("metadata.labels[{}]", Short(key));

            // If the key was meant as a guard, the routes are served without that protection, which
            // is worse than an ignored option.
            let effect = if spelling::may_restrict(key) {
                Effect::Unguarded
            } else {
                Effect::Ignored
            };
            let message = "a label has no effect: move it to metadata.annotations";
            Diagnostic::new(
                Severity::Warning,
                object.clone(),
                field,
                Reason::MisplacedAnnotation,
                message,
            )
            .with_effect(effect)
        })
}

/// Warns about misplaced annotations on a Service, even if they restrict nothing.
pub fn on_service(
    service: &ObjectName,
    annotations: &StringMap,
    labels: &StringMap,
) -> Vec<Diagnostic> {
    let object = ObjectRef::new(Kind::Service, service);
    let mut found = wrong_object(&object, annotations, labels);

    // Kong applies a Service's plugins to all its routes, and a plugin may restrict access, unless
    // the value is empty or says "off". Other programs' annotations on a Service mostly configure a
    // load balancer in front of it, so they are not reported.
    if annotations
        .get(KONG_PLUGINS)
        .is_some_and(|value| !is_off(value))
    {
        let advice = format!(
            "if it restricts access, set annotations that do the same on the Ingress or \
             HTTPRoute, and then {REPLACED}: \"true\" here"
        );
        found.push(warning(&object, field_of_key(KONG_PLUGINS), &advice));
    }

    // With this annotation, the author declares that other guards have taken over.
    if annotations
        .get(REPLACED)
        .is_some_and(|value| value == "true")
    {
        found.clear();
    }

    // `wrong_object` has covered the guards (access rules). Other keys are reported as ignored if
    // they belong on a route or misspell a Service annotation. For valid and foreign keys,
    // `other_on_service` returns `None`.
    let others = annotations
        .keys()
        .filter(|key| spelling::guard(key, NGINX_PREFIX).is_none());
    let others = others.filter_map(|key| {
        let (reason, message) = other_on_service(key)?;
        Some(
            Diagnostic::new(
                Severity::Warning,
                object.clone(),
                field_of_key(key),
                reason,
                message,
            )
            .with_effect(Effect::Ignored),
        )
    });
    found.extend(others.take(MAX_REPORTED));
    found
}

/// Warns about guards in a Gateway's `spec.infrastructure.annotations`. Other programs' annotations
/// there are meant for the load balancer.
pub(crate) fn in_infrastructure(gateway: &ObjectRef, annotations: &StringMap) -> Vec<Diagnostic> {
    let is_ours = |key: &str| spelling::read_name(key, NGINX_PREFIX).is_some();
    let field = |key| field_of_key(key).replacen("metadata", "spec.infrastructure", 1);
    let misplaced = guards(annotations, NGINX_PREFIX, is_ours).take(MAX_REPORTED);
    misplaced
        .map(|(key, name)| belongs_on_route(gateway, field(key), name))
        .collect()
}

/// Warns about guards on an object whose annotations never restrict access.
pub(crate) fn wrong_object(
    object: &ObjectRef,
    annotations: &StringMap,
    labels: &StringMap,
) -> Vec<Diagnostic> {
    let misplaced = guards(annotations, NGINX_PREFIX, |_| true).take(MAX_REPORTED);
    let misplaced = misplaced.map(|(key, name)| belongs_on_route(object, field_of_key(key), name));
    let crl_keys = annotations
        .keys()
        .filter(|key| crl_urls::resembles(key))
        .take(MAX_REPORTED);
    let crl_warnings = crl_keys.map(|key| warning(object, field_of_key(key), crl_urls::MISPLACED));
    misplaced
        .chain(crl_warnings)
        .chain(among_labels(object, labels))
        .collect()
}

/// Returns whether `key` is a correctly prefixed annotation for Ingresses and routes.
fn is_for_routes(key: &str) -> bool {
    matches!(key.split_once('/'), Some((OWN_PREFIX | NGINX_PREFIX, name)) if row_named(name).is_some())
}

/// Returns the reason and message for a Service annotation that is meant for the gateway but has no
/// effect.
fn other_on_service(key: &str) -> Option<(Reason, String)> {
    let (prefix, name) = key.split_once('/').unwrap_or(("", key));
    if is_for_routes(key) {
        let message =
            "the annotation has no effect on a Service: move it to the Ingress or HTTPRoute";
        return Some((Reason::MisplacedAnnotation, message.to_owned()));
    }
    let meant = nearest_for_services(name)?;
    let is_wrong =
        (prefix, name) != (OWN_PREFIX, meant) && spelling::is_meant_as_prefix(prefix, OWN_PREFIX);
    is_wrong.then(|| {
        (
            Reason::UnknownAnnotation,
            format!("unknown annotation: did you mean {OWN_PREFIX}/{meant}?"),
        )
    })
}

/// Returns the `selected` keys that look like a guard and are not turned off, each with the guard's
/// name.
fn guards<'a>(
    annotations: &'a StringMap,
    prefix: &'a str,
    selected: impl Fn(&str) -> bool,
) -> impl Iterator<Item = (&'a str, &'static str)> {
    let given = annotations
        .iter()
        .filter(move |(key, value)| !is_off(value) && selected(key));
    given.filter_map(move |(key, value)| {
        let name = guard_name(key, prefix).filter(|name| !admits_everyone(name, value))?;
        Some((key.as_str(), name))
    })
}

/// Returns whether the guard `name` would deny no request with this value.
fn admits_everyone(name: &str, value: &str) -> bool {
    match name {
        "allowlist-source-range" | "whitelist-source-range" => {
            value.split(',').any(|range| range.trim() == "0.0.0.0/0")
        }
        "configuration-snippet" => {
            let origin = SnippetOrigin::Annotation {
                namespace: "",
                variables: &[],
            };
            Snippet::parse(value, BlockContext::Route, origin).is_ok_and(|it| it.is_passive())
        }
        _ => false,
    }
}

fn guard_name(key: &str, prefix: &str) -> Option<&'static str> {
    if let Some(row) = spelling::guard(key, prefix) {
        return Some(row.name);
    }
    other_guards::counterpart(key)
}

fn belongs_on_route(object: &ObjectRef, field: String, name: &str) -> Diagnostic {
    let mut advice = format!(
        "set {OWN_PREFIX}/{name} on the Ingress or HTTPRoute instead of the {}",
        object.kind
    );
    let is_for_gateways =
        row_named(name).is_some_and(|row| on_gateway::role(row) == OnGateway::Guard);
    if object.kind == Kind::Gateway && is_for_gateways && field.starts_with("metadata") {
        advice += &format!(", or add {APPLY_TO_ROUTES}: \"true\"");
    }
    if name == "guard-path-variants" {
        advice += ", or for a waypoint on the AuthorizationPolicy";
    }
    warning(object, field, &advice)
}

fn warning(object: &ObjectRef, field: String, advice: &str) -> Diagnostic {
    let message = format!("The annotation is not read, so nothing enforces it: {advice}.");
    Diagnostic::new(
        Severity::Warning,
        object.clone(),
        field,
        Reason::MisplacedAnnotation,
        message,
    )
    .with_effect(Effect::Unguarded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(annotations: &[(&str, &str)], prefix: &str) -> usize {
        let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("shop", "web"));
        let annotations = annotations
            .iter()
            .map(|&(key, value)| (key.into(), value.into()))
            .collect();
        wrong_prefix(
            ObjectAnnotations {
                object: &object,
                annotations: &annotations,
                prefix,
            },
            |_| false,
        )
        .len()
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
            "portculis.dev/alowlist-source-range",
            "portcullis.dev-limit-rps",
            "jwt-issuer",
            "portcullis.io/api-key-secret",
            "virtual-server.f5.com/allow-source-range",
            "virtual-server.f5.com/waf",
            "appprotect.f5.com/app-protect-enable",
            "alb.ingress.kubernetes.io/wafv2-acl-arn",
            "alb.ingress.kubernetes.io/security-groups",
            "appgw.ingress.kubernetes.io/waf-policy-for-path",
            "appgw.ingress.kubernetes.io/use-private-ip",
            "ingress.pomerium.io/policy",
            "ingress.pomerium.io/allowed_users",
            "ingress.kubernetes.io/allowlist",
            "haproxy.router.openshift.io/ip_whitelist",
            "edge.example/ip-allow-list",
        ] {
            assert_eq!(reported(&[(key, "x")], NGINX_PREFIX), 1, "{key}");
        }
        assert_eq!(
            reported(
                &[("nginx.ingress.kubernetes.io/auth-url", "x")],
                "edge.example"
            ),
            1
        );
    }

    #[test]
    fn accepts_what_is_read_or_restricts_nothing() {
        for annotations in [
            &[
                ("portcullis.dev/auth-url", "x"),
                ("nginx.ingress.kubernetes.io/auth-type", "x"),
            ][..],
            &[
                ("haproxy.org/allow-list", "x"),
                ("portcullis.dev/allowlist-source-range", "x"),
            ],
            &[
                ("alb.ingress.kubernetes.io/auth-type", "none"),
                ("auth-url", ""),
            ],
            &[
                ("ingress.kubernetes.io/rewrite-target", "/"),
                ("a.example/oauth-url", "x"),
                ("author", "x"),
            ],
            &[
                ("appprotect.f5.com/app-protect-enable", "False"),
                ("alb.ingress.kubernetes.io/scheme", "internet-facing"),
                ("zalando.org/skipper-filter", "compress()"),
                ("argocd.argoproj.io/sync-wave", "1"),
            ],
        ] {
            assert_eq!(reported(annotations, NGINX_PREFIX), 0, "{annotations:?}");
        }
    }
}
