//! Ownership of paths: the oldest route set keeps a path of a host.

use std::collections::hash_map::Entry;
use std::sync::Arc;

use ahash::HashMap;

use super::Hosts;
use super::paths::{self, Key, Patterns};
use crate::diagnostics::{Diagnostic, Severity, quoted};
use crate::names::HostPattern;
use crate::routes::effects::PathSyntax;
use crate::routes::{RouteSet, Rule, RuleAction};
use crate::snapshot::paths::{PathMap, PathMatch};
use crate::snapshot::redirects::Redirect;

#[derive(Clone)]
pub(super) struct PathClaim<'a> {
    pub set: &'a Arc<RouteSet>,
    pub claimed: Claimed<'a>,
}

#[derive(Clone)]
pub(super) enum Claimed<'a> {
    Rule(&'a Rule),
    /// The path of the rule is invalid: requests that it could have matched are rejected.
    Refusal(&'a Rule),
    Redirect(Arc<Redirect>),
}

pub(super) type PathClaims<'a> = HashMap<Key, PathClaim<'a>>;

/// Path map for lookups like those of requests.
pub(super) fn serving<'c, 'a>(claims: &'c PathClaims<'a>, patterns: &Patterns) -> PathMap<&'c PathClaim<'a>> {
    let claims = claims.iter().map(|((kind, path), claim)| (*kind, path.clone(), claim));
    PathMap::with_patterns(claims, |text| patterns.get(text).cloned())
}

impl<'a> Hosts<'a> {
    /// `sets` are sorted, the oldest first. With `has_patterns`, paths are regular expressions.
    pub(super) fn claims(
        &mut self,
        sets: &[&'a Arc<RouteSet>],
        host: &HostPattern,
        has_patterns: bool,
        found: &mut Vec<Diagnostic>,
    ) -> PathClaims<'a> {
        let (mut claims, is_nginx) = (PathClaims::default(), self.is_nginx());
        // The other possible meaning of paths with an unclear type, used if no other rule has them.
        let mut uncertain = PathClaims::default();
        let mut refusals = Vec::new();
        for &set in sets {
            let is_unreadable = set.host_effects.paths == PathSyntax::Unreadable;
            for rule in set.rules_of(host) {
                let rewriting = &rule.effects.rewriting;
                if let (Some(backend_host), RuleAction::Forward(_)) = (&rewriting.host, &rule.answer)
                    && backend_host.of(&rule.answer).is_none()
                {
                    found.push(paths::unknown_port(set, rule));
                }
                let claim = || PathClaim { set, claimed: Claimed::Rule(rule) };
                let patterns = (has_patterns || is_unreadable).then_some(&mut self.patterns);
                let key = match paths::key(set, rule, patterns, is_nginx, found) {
                    Ok(key) => key,
                    Err(covering) => {
                        if self.policies.of(&rule.effects).restricts_access {
                            refusals.push((covering, PathClaim { set, claimed: Claimed::Refusal(rule) }));
                        }
                        continue;
                    }
                };
                if is_unreadable && let Some(key) = paths::literal_key(rule, is_nginx) {
                    uncertain.entry(key).or_insert_with(claim);
                }
                match claims.entry(key) {
                    Entry::Vacant(entry) => _ = entry.insert(claim()),
                    Entry::Occupied(entry) => found.push(path_conflict(set, rule, host, entry.get().set)),
                }
            }
        }
        // Default backends serve the remaining requests for the hosts of their set, or for unknown hosts if it has no
        // rules.
        for &set in sets {
            if let Some(rule) = &set.default {
                let claim = PathClaim { set, claimed: Claimed::Rule(rule) };
                claims.entry((PathMatch::Prefix, "/".into())).or_insert(claim);
            }
        }
        for (key, claim) in uncertain {
            claims.entry(key).or_insert(claim);
        }
        self.refuse(refusals, &mut claims);
        claims
    }

    /// Rejects requests that invalid paths could have matched. This can affect more than the rule, so only paths of
    /// the same namespace are closed: these would expose what the rule protects.
    fn refuse(&mut self, refusals: Vec<(Key, PathClaim<'a>)>, claims: &mut PathClaims<'a>) {
        if refusals.is_empty() {
            return;
        }
        let served = serving(claims, &self.patterns);
        let mut closing = Vec::new();
        for ((kind, path), claim) in refusals {
            let literal = if kind == PathMatch::Pattern { self.patterns.cover(&path) } else { path.clone() };
            let is_foreign =
                |other: &&PathClaim<'_>| other.set.name().namespace != claim.set.name().namespace;
            if !served.find(&literal).is_some_and(is_foreign) {
                closing.push(((kind, path), claim));
            }
        }
        for (key, claim) in closing {
            claims.entry(key).or_insert(claim);
        }
    }
}

fn path_conflict(set: &RouteSet, rule: &Rule, host: &HostPattern, winner: &RouteSet) -> Diagnostic {
    let path = quoted(&rule.path);
    let (reason, message) = if winner.name() == set.name() {
        (
            "DuplicatePath",
            format!("Path {path} of host {host} is a duplicate in this Ingress; only the first one is used."),
        )
    } else {
        let winner = winner.name();
        (
            "PathConflict",
            format!(
                "Path {path} of host {host} belongs to the older Ingress {winner}: change the path or the host."
            ),
        )
    };
    Diagnostic::new(Severity::Warning, set.object(), format!("{}.path", rule.field), reason, message)
}
