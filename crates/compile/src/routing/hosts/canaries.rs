//! Canary rules of a host and the routes that they belong to.

use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::cipher_suites::SuiteSet;
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, quoted};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::canary::CanaryRules;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_store::routes::{CanaryRole, PathRule, RouteSet, RuleField};
use portcullis_tls::policy::TlsOptions;

use super::assignments::{PathAction, PathAssignments};
use super::paths::PathKey;
use super::syntax::RegexScope;
use super::{IngressHostCompiler, paths};
use crate::routing::host_ingresses::HostIngresses;
use crate::tls::host_policy;

pub(super) struct CanaryRule<'a> {
    set: &'a Arc<RouteSet>,
    pub rules: &'a Arc<CanaryRules>,
    pub rule: &'a PathRule,
}

pub(super) type Canaries<'a> = HashMap<PathKey, CanaryRule<'a>>;

impl<'a> IngressHostCompiler<'a> {
    /// Assigns canaries to the host's paths. Only the oldest canary for a path is used.
    pub(super) fn assign_canaries(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        syntax: &RegexScope<'_>,
        assignments: &PathAssignments<'a>,
        found: &mut Vec<Diagnostic>,
    ) -> Canaries<'a> {
        let mut canaries = Canaries::default();
        let is_nginx = self.is_nginx();
        let host = ingresses.host;

        for &set in &ingresses.canaries {
            // This list has only canaries, so the pattern merely extracts their rules.
            let CanaryRole::Canary(rules) = &set.role else {
                continue;
            };
            for rule in ingresses.rules_of(set).iter().chain(set.default.as_deref()) {
                let patterns = syntax.has_patterns(set).then_some(&mut self.patterns);

                // An invalid path is not served, so it needs no canary. `key` has reported it.
                let Ok(key) = paths::key(set, rule, patterns, is_nginx, found) else {
                    continue;
                };

                let canary = CanaryRule { set, rules, rule };

                // Flagger also copies the main `defaultBackend`. That copy must not become the
                // canary of a rule for `/`.
                if canary.is_copied_default(ingresses) {
                    continue;
                }

                let main = assignments.get(&key);

                // Argo Rollouts and Flagger copy all paths of a host. A copy with the main backend
                // is no canary, and no conflict.
                let is_copy = main.is_some_and(|main| canary.has_backend_of(&main.action));
                if !is_copy
                    && let Some((reason, why)) = conflict(&canary, assignments, &canaries, &key)
                {
                    found.push(canary.refused(&key, host, reason, &why));
                    continue;
                }

                // Even a copy may have access rules that its author expects to apply.
                if let Some(main) = main {
                    found.extend(self.report_ignored_guard(set, main.set));
                }
                if !is_copy {
                    canaries.insert(key, canary);
                }
            }
        }
        canaries
    }

    /// Reports a guard (an access restriction) that only the canary has. Canary requests use the
    /// main route's policy, so that guard is not enforced.
    fn report_ignored_guard(&mut self, canary: &RouteSet, main: &RouteSet) -> Option<Diagnostic> {
        let (own, refusal) = self.policies.with_refusal(&canary.effects);
        let (main_policy, main_refusal) = self.policies.with_refusal(&main.effects);
        // A main route that fails closed serves no request without the guard.
        if main_refusal.is_some() {
            return None;
        }

        // A guard that comes from the settings was not requested by the canary.
        let (defaults, _) = self.policies.with_refusal(&Arc::default());
        let is_lost = |guard: &Guard<'_>| {
            main_policy
                .guards()
                .chain(defaults.guards())
                .all(|kept| kept != *guard)
        };

        // An unusable annotation on the canary may have been a guard too, and some guards are not
        // part of a route's policy.
        let lost = own
            .guards()
            .find(is_lost)
            .map(Guard::name)
            .or(refusal.map(FailClosedCause::name))
            .or_else(|| lost_non_policy_guard(canary, main))?;

        let message = format!(
            "The access rules of a canary are not read, so requests are served without its \
             {lost}: set them on Ingress {}.",
            main.name()
        );
        Some(
            canary
                .warning("metadata.annotations", Reason::MisplacedAnnotation, message)
                .with_effect(Effect::Unguarded),
        )
    }
}

/// Returns the name of a guard that only the canary has, among the guards that are not part of a
/// route's policy.
fn lost_non_policy_guard(canary: &RouteSet, main: &RouteSet) -> Option<&'static str> {
    let only_canary = |has: fn(&RouteSet) -> bool| has(canary) && !has(main);
    let has_active_snippet = |set: &RouteSet| {
        let snippet = set.host_effects.snippet.as_ref();
        snippet.is_some_and(|snippet| !snippet.is_passive())
    };
    let suites = |set: &RouteSet| {
        let options = set.host_effects.tls_options.as_ref();
        options.map_or(SuiteSet::ALL, TlsOptions::allowed)
    };

    if only_canary(|set| set.host_effects.client_certificates.secret.is_some()) {
        Some("auth-tls-secret")
    } else if only_canary(|set| set.host_effects.client_certificates.selects_clients()) {
        canary.host_effects.client_certificates.protection()
    } else if let Some(options) = &canary.host_effects.tls_options
        && !suites(main).is_within(options.allowed())
    {
        Some(host_policy::options_annotation(options))
    } else if only_canary(has_active_snippet) {
        Some("server-snippet")
    } else if only_canary(|set| set.effects.response.is_some()) {
        Some("fixed response")
    } else {
        None
    }
}

/// Returns why a canary cannot be used for a path, or `None` if it can.
fn conflict(
    canary: &CanaryRule<'_>,
    assignments: &PathAssignments<'_>,
    assigned: &Canaries<'_>,
    key: &PathKey,
) -> Option<(Reason, String)> {
    let Some(main) = assignments.get(key).map(|claim| claim.set.name()) else {
        let why = "no main route has this path with the same type.";
        return Some((Reason::CanaryWithoutMain, why.into()));
    };

    // Otherwise any namespace could divert requests from a path's owner.
    if main.namespace != canary.set.name().namespace {
        let why = format!("the path belongs to {main} in another namespace.");
        return Some((Reason::CanaryOfOtherNamespace, why));
    }

    let first = assigned.get(key)?.set.name();
    let why = format!("the canary of {first} is used, and there can be only one.");
    Some((Reason::CanaryConflict, why))
}

impl CanaryRule<'_> {
    /// Returns whether the canary has the same backend as `main`. Argo Rollouts and Flagger copy
    /// all paths of a host, and change only those for their own Service. As in ingress-nginx, a
    /// backend is never its own canary.
    fn has_backend_of(&self, main: &PathAction<'_>) -> bool {
        matches!(main, PathAction::Rule(rule) | PathAction::Refusal(rule) if rule.answer == self.rule.answer)
    }

    /// Returns whether this is a copy of a main `defaultBackend`. Flagger copies that too, and it
    /// must not become the canary of a rule for `/`.
    fn is_copied_default(&self, ingresses: &HostIngresses<'_, '_>) -> bool {
        let mut defaults = ingresses
            .sets
            .iter()
            .filter_map(|set| set.default.as_deref());
        matches!(self.rule.field, RuleField::DefaultBackend)
            && defaults.any(|default| default.answer == self.rule.answer)
    }

    fn refused(
        &self,
        (_, path): &PathKey,
        host: &HostPattern,
        reason: Reason,
        why: &str,
    ) -> Diagnostic {
        let message = format!(
            "The canary for path {} of host {host} is not used: {why}",
            quoted(path)
        );
        self.set
            .warning(self.rule.field.of_path(), reason, message)
            .with_effect(Effect::Ignored)
    }
}
