//! Diagnostics about an Ingress that do not depend on other objects.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;

use super::needs_no_backend;
use crate::annotations::{self, AnnotationOptions};
use crate::objects::{self, Ingress, IngressPath, IngressRule, Metadata};
use crate::routes::{RouteSet, RuleAction, RuleField};

/// The maximum number of empty rules that are reported. A warning takes thirty times the memory of
/// its rule.
const MAX_EMPTY_RULES: usize = 1000;

/// Returns an error if the operator's limits forbid the Ingress.
pub(super) fn check_operator_limits(
    ingress: &Ingress,
    object: &ObjectRef,
    options: &AnnotationOptions,
) -> Option<Diagnostic> {
    let (field, why) = match options
        .limits
        .first_violation(&ingress.metadata.annotations, &options.prefix)
    {
        Some((key, why)) => (annotations::field_of_key(key), why),
        // A rule without a host does not forbid the whole Ingress: `translate_with` only drops it.
        None if options.limits.forbids_catch_all && ingress.default_backend.is_some() => (
            "spec.defaultBackend".into(),
            "disable-catch-all forbids a default backend".into(),
        ),
        None => return None,
    };

    let message = format!("The setting {why}: remove it.");
    Some(
        Diagnostic::new(
            Severity::Error,
            object.clone(),
            field,
            Reason::ForbiddenByOperator,
            message,
        )
        .with_effect(Effect::NOT_FOUND),
    )
}

pub(super) fn catch_all_forbidden(object: &ObjectRef, position: usize) -> Diagnostic {
    let message = "The disable-catch-all setting forbids rules without a host, so they are not \
                   served: add a host.";
    Diagnostic::new(
        Severity::Error,
        object.clone(),
        format!("spec.rules[{position}]"),
        Reason::ForbiddenByOperator,
        message,
    )
    .with_effect(Effect::Ignored)
}

/// Returns a warning if an Ingress has the solver label. The caller has checked that it has no
/// solver path.
pub(super) fn check_solver_label(ingress: &Ingress, object: &ObjectRef) -> Option<Diagnostic> {
    if !ingress.metadata.has_solver_label() {
        return None;
    }

    let message = format!(
        "The Ingress has the {} label, but its paths are ordinary routes to which all guards \
         apply. A solver has the path /.well-known/acme-challenge/TOKEN and a Service.",
        Metadata::SOLVER_LABEL
    );
    Some(Diagnostic::new(
        Severity::Warning,
        object.clone(),
        "spec.rules",
        Reason::ChallengeBlocked,
        message,
    ))
}

/// Returns an error for each path that has no backend.
pub(super) fn check_missing_backends(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    let paths = ingress
        .rules
        .iter()
        .flat_map(|rule| rule.paths.iter().map(|path| (rule.index, path)));
    let missing = paths.filter(|(_, path)| path.backend == objects::IngressBackend::Missing);

    let report = |(rule, path): (usize, &IngressPath)| {
        let field = RuleField::Path {
            rule,
            path: path.index,
        }
        .to_string();
        let message = if set.object().site().is_some() {
            "The site has no target, and the option for its response is invalid."
        } else {
            "The path has no backend. Add backend.service, or an annotation such as \
             permanent-redirect or fixed-response-status."
        };
        Diagnostic::new(
            Severity::Error,
            set.object(),
            field,
            Reason::MissingField,
            message,
        )
        .with_effect(Effect::UNAVAILABLE)
    };
    missing.take(MAX_EMPTY_RULES).map(report).collect()
}

/// Returns warnings for rules that probably do not do what their author intended.
pub(super) fn check_rules(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    let mut found = check_empty_rules(ingress, set);
    found.extend(check_split_rules(ingress, set));
    found.extend(check_resource_backends(set));
    found
}

/// Warns about rules without paths.
fn check_empty_rules(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    // The default backend serves a host without paths.
    if set.default.is_some() {
        return Vec::new();
    }

    let message = if set.may_redirect() {
        "The rule has no paths, so its redirect or snippet may stop covering the host if that has \
         an older Ingress. To prevent that, add the path / with pathType Prefix."
    } else if needs_no_backend(&set.effects) {
        "The rule has no paths. For the fixed response to cover the host, add the path / with \
         pathType Prefix."
    } else {
        "The rule has no paths and the Ingress no default backend, so it matches no request. Add a \
         path or spec.defaultBackend."
    };

    // A rule with only a host can request a certificate, for example for a mail server. It is
    // needed because the API server rejects an Ingress without rules. With a redirect or fixed
    // response, the rule is probably meant for requests, so the warning stays. A rule without a
    // host names nothing to certify.
    let is_for_certificate = |rule: &IngressRule| {
        let Ok(host) = HostPattern::parse(rule.host.as_deref().unwrap_or_default()) else {
            return false;
        };
        let is_for_requests = set.may_redirect() || needs_no_backend(&set.effects);
        !is_for_requests && host != HostPattern::Any && set.requests_certificate(&host)
    };
    let empty = ingress.rules.iter().filter(|rule| rule.paths.is_empty());
    empty
        .filter(|rule| !is_for_certificate(rule))
        .take(MAX_EMPTY_RULES)
        .map(|rule| format!("spec.rules[{}].http.paths", rule.index))
        .map(|field| set.warning(field, Reason::EmptyRule, message))
        .collect()
}

/// Warns if an extra YAML dash has split a rule into a host without paths and paths without a host.
fn check_split_rules(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    let is_split = |(first, second): &(&IngressRule, &IngressRule)| {
        first.host.is_some()
            && first.paths.is_empty()
            && second.host.is_none()
            && !second.paths.is_empty()
    };
    let message = "the rule has no host and so serves all hosts; if its paths are meant for the \
                   host of the rule before it, remove the - in front of http";

    let neighbours = ingress.rules.iter().zip(ingress.rules.iter().skip(1));
    neighbours
        .filter(is_split)
        .take(MAX_EMPTY_RULES)
        .map(|(_, rule)| format!("spec.rules[{}]", rule.index))
        .map(|field| set.warning(field, Reason::SplitRule, message))
        .collect()
}

/// Warns about resource backends. They are the only cause of `NotFound`, unless the Ingress is
/// forbidden or responds itself.
fn check_resource_backends(set: &RouteSet) -> Vec<Diagnostic> {
    let message = "Resource backends are not supported. Use a Service.";
    set.rules()
        .filter(|rule| rule.answer == RuleAction::NotFound && !needs_no_backend(&rule.effects))
        .map(|rule| match rule.field {
            RuleField::Path { .. } => format!("{}.backend.resource", rule.field),
            RuleField::DefaultBackend => format!("{}.resource", rule.field),
        })
        .map(|field| {
            set.warning(field, Reason::ResourceBackend, message)
                .with_effect(Effect::NOT_FOUND)
        })
        .collect()
}

/// Returns the problems in `spec.tls` that do not depend on other objects.
pub(super) fn check_tls(ingress: &Ingress, set: &RouteSet) -> Vec<Diagnostic> {
    if set.tls.is_empty() {
        return Vec::new();
    }

    // A certificate is chosen by host, so a Secret is unused if no rule has one. Entries without a
    // Secret lose nothing by that.
    if set.named_hosts().next().is_none()
        && set.tls.iter().any(|entry| entry.secret.name().is_some())
    {
        let message = "rules without a host are served with the default certificate: add a host \
                       to the rules to use this Secret";
        return vec![
            set.warning("spec.tls", Reason::TlsIgnored, message)
                .with_effect(Effect::Ignored),
        ];
    }

    // An entry is useful if it names a served host, or the wildcard that covers one. Aliases and
    // the hosts of `from-to-www-redirect` are served without a rule of their own.
    let effects = &set.host_effects;
    let own = set.hosts.iter().map(|rules| &rules.host);
    let served = own.chain(&*effects.redirected).chain(&*effects.aliases);
    let useful: BTreeSet<_> = served
        .clone()
        .cloned()
        .chain(served.filter_map(HostPattern::wildcard))
        .collect();

    let mut found = Vec::new();
    for entry in &ingress.tls {
        for written in &entry.hosts {
            // The decoder has already reported and dropped invalid hosts.
            let Ok(host) = HostPattern::parse(&written.host) else {
                continue;
            };
            if useful.contains(&host) {
                continue;
            }

            let field = format!("spec.tls[{}].hosts[{}]", entry.index, written.index);
            let message = "no rule has this host, so the certificate is not used for it: add a \
                           rule or remove the host";
            found.push(
                set.warning(field, Reason::TlsHostWithoutRule, message)
                    .with_effect(Effect::Ignored),
            );
        }
    }
    found
}
