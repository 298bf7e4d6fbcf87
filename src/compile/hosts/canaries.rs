//! Canary rules of a host and the routes that they belong to.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use ahash::HashMap;

use super::claims::PathClaims;
use super::paths::Key;
use super::{Hosts, paths};
use crate::diagnostics::{Diagnostic, Severity, quoted};
use crate::names::HostPattern;
use crate::routes::{Role, RouteSet, Rule, RuleField};
use crate::snapshot::canary::CanaryRules;

pub(super) struct CanaryRule<'a> {
    set: &'a Arc<RouteSet>,
    pub rules: &'a Arc<CanaryRules>,
    pub rule: &'a Rule,
}

pub(super) type Canaries<'a> = HashMap<Key, CanaryRule<'a>>;

impl<'a> Hosts<'a> {
    /// Assigns canaries to the paths in `claims`. `sets` are the canaries, the oldest first; only the first one for a
    /// path is used.
    pub(super) fn canaries(
        &mut self,
        sets: &[&'a Arc<RouteSet>],
        host: &HostPattern,
        has_patterns: bool,
        claims: &PathClaims<'a>,
        found: &mut Vec<Diagnostic>,
    ) -> Canaries<'a> {
        let (mut canaries, is_nginx) = (Canaries::default(), self.is_nginx());
        for &set in sets {
            let Role::Canary(rules) = &set.role else { continue };
            for rule in set.rules_of(host).iter().chain(&set.default) {
                let patterns = has_patterns.then_some(&mut self.patterns);
                let Ok(key) = paths::key(set, rule, patterns, is_nginx, found) else { continue };
                let canary = CanaryRule { set, rules, rule };
                match conflict(&canary, claims, &key) {
                    Some((reason, why)) => found.push(canary.refused(&key, host, reason, &why)),
                    None => match canaries.entry(key) {
                        Entry::Vacant(entry) => _ = entry.insert(canary),
                        Entry::Occupied(entry) => {
                            let first = entry.get().set.name();
                            let why = format!("the canary of {first} is used, and there can be only one.");
                            found.push(canary.refused(entry.key(), host, "CanaryConflict", &why));
                        }
                    },
                }
            }
        }
        canaries
    }
}

/// Why a canary cannot be used for a path.
fn conflict(canary: &CanaryRule<'_>, claims: &PathClaims<'_>, key: &Key) -> Option<(&'static str, String)> {
    let Some(main) = claims.get(key).map(|claim| claim.set.name()) else {
        let why = "no other Ingress has this path with the same type.";
        return Some(("CanaryWithoutMain", why.into()));
    };
    // Anyone could otherwise divert requests from the owner of a path.
    (main.namespace != canary.set.name().namespace)
        .then(|| ("CanaryOfOtherNamespace", format!("the path belongs to {main} in another namespace.")))
}

impl CanaryRule<'_> {
    fn refused(&self, (_, path): &Key, host: &HostPattern, reason: &'static str, why: &str) -> Diagnostic {
        let field = match self.rule.field {
            RuleField::Path { .. } => format!("{}.path", self.rule.field),
            RuleField::DefaultBackend => self.rule.field.to_string(),
        };
        let message = format!("The canary for path {} of host {host} is not used: {why}", quoted(path));
        Diagnostic::new(Severity::Warning, self.set.object(), field, reason, message)
    }
}
