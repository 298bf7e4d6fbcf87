//! Canary rules of a host and the routes that they belong to.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, Reason, quoted};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::canary::CanaryRules;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_store::routes::{Role, RouteSet, Rule};

use super::claims::PathClaims;
use super::paths::Key;
use super::syntax::Syntax;
use super::{Hosts, paths};
use crate::routing::host_ingresses::HostIngresses;

pub(super) struct CanaryRule<'a> {
    set: &'a Arc<RouteSet>,
    pub rules: &'a Arc<CanaryRules>,
    pub rule: &'a Rule,
}

pub(super) type Canaries<'a> = HashMap<Key, CanaryRule<'a>>;

impl<'a> Hosts<'a> {
    /// Assigns canaries to the paths in `claims`. Only the oldest one for a path is used.
    pub(super) fn canaries(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        syntax: &Syntax<'_>,
        claims: &PathClaims<'a>,
        found: &mut Vec<Diagnostic>,
    ) -> Canaries<'a> {
        let mut canaries = Canaries::default();
        let is_nginx = self.is_nginx();
        let host = ingresses.host;
        for &set in &ingresses.canaries {
            let Role::Canary(rules) = &set.role else {
                continue;
            };
            for rule in ingresses.rules_of(set).iter().chain(set.default.as_deref()) {
                let patterns = syntax.has_patterns(set).then_some(&mut self.patterns);
                let Ok(key) = paths::key(set, rule, patterns, is_nginx, found) else {
                    continue;
                };
                let canary = CanaryRule { set, rules, rule };
                match conflict(&canary, claims, &key) {
                    Some((reason, why)) => found.push(canary.refused(&key, host, reason, &why)),
                    None => match canaries.entry(key) {
                        Entry::Vacant(entry) => {
                            let main = claims.get(entry.key()).map(|claim| claim.set);
                            found.extend(main.and_then(|main| self.unprotected(set, main)));
                            entry.insert(canary);
                        }
                        Entry::Occupied(entry) => {
                            let first = entry.get().set.name();
                            let why = format!(
                                "the canary of {first} is used, and there can be only one."
                            );
                            found.push(canary.refused(
                                entry.key(),
                                host,
                                Reason::CanaryConflict,
                                &why,
                            ));
                        }
                    },
                }
            }
        }
        canaries
    }

    /// Reports a guard that only the canary has.
    fn unprotected(&mut self, canary: &RouteSet, main: &RouteSet) -> Option<Diagnostic> {
        let [(own, refusal), (of_main, None)] =
            [canary, main].map(|set| self.policies.with_refusal(&set.effects))
        else {
            return None;
        };
        // These are not part of a policy.
        let others = |set: &RouteSet| {
            let host = &set.host_effects;
            [
                host.client_certificates
                    .secret
                    .as_ref()
                    .map(|_| "auth-tls-secret"),
                host.snippet
                    .as_ref()
                    .filter(|it| !it.is_passive())
                    .map(|_| "server-snippet"),
                set.effects.response.as_ref().map(|_| "fixed response"),
            ]
        };
        let (defaults, _) = self.policies.with_refusal(&Arc::default());
        let is_lost = |guard: &Guard<'_>| {
            of_main
                .guards()
                .chain(defaults.guards())
                .all(|it| it != *guard)
        };
        let lost = own
            .guards()
            .find(is_lost)
            .map(Guard::name)
            .or(refusal.map(Cause::name));
        let lost = lost.or_else(|| {
            others(canary)
                .into_iter()
                .zip(others(main))
                .find_map(|(own, main)| own.filter(|_| main.is_none()))
        })?;
        let message = format!(
            "The access rules of a canary are not read, so requests are served without its {lost}: set them on Ingress {}.",
            main.name()
        );
        Some(canary.warning("metadata.annotations", Reason::MisplacedAnnotation, message))
    }
}

/// Why a canary cannot be used for a path.
fn conflict(
    canary: &CanaryRule<'_>,
    claims: &PathClaims<'_>,
    key: &Key,
) -> Option<(Reason, String)> {
    let Some(main) = claims.get(key).map(|claim| claim.set.name()) else {
        let why = "no other Ingress has this path with the same type.";
        return Some((Reason::CanaryWithoutMain, why.into()));
    };
    // Anyone could otherwise divert requests from the owner of a path.
    (main.namespace != canary.set.name().namespace).then(|| {
        (
            Reason::CanaryOfOtherNamespace,
            format!("the path belongs to {main} in another namespace."),
        )
    })
}

impl CanaryRule<'_> {
    fn refused(
        &self,
        (_, path): &Key,
        host: &HostPattern,
        reason: Reason,
        why: &str,
    ) -> Diagnostic {
        let message = format!(
            "The canary for path {} of host {host} is not used: {why}",
            quoted(path)
        );
        self.set.warning(self.rule.field.of_path(), reason, message)
    }
}
