//! Ownership of paths: the oldest route set keeps a path of a host.

pub(super) mod guests;

use std::collections::hash_map::Entry;
use std::sync::Arc;

use ahash::HashMap;
use guests::{claim_rest, outranks, remove_respellings, report_taken};
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity, quoted};
use portcullis_base::names::HostPattern;
use portcullis_base::work::{self, Allowance};
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_snapshot::routing::redirects::Redirect;
use portcullis_store::routes::effects::PathSyntax;
use portcullis_store::routes::{Role, RouteSet, Rule, RuleAction};

use super::Hosts;
use super::paths::{self, Key};
use super::syntax::Syntax;
use crate::access::outranked::guarded::{SAME_RULES, warning};
use crate::routing::host_ingresses::HostIngresses;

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
    /// Requests get 503 because of this annotation.
    Closed(&'static str),
}

pub(super) type PathClaims<'a> = HashMap<Key, PathClaim<'a>>;

impl<'a> Hosts<'a> {
    pub(super) fn claims(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        syntax: &Syntax<'_>,
        found: &mut Vec<Diagnostic>,
    ) -> PathClaims<'a> {
        let mut claims = PathClaims::default();
        let is_nginx = self.is_nginx();
        // The other possible meaning of paths with an unclear type, used if no other rule has them.
        let mut uncertain = PathClaims::default();
        let mut refusals = Vec::new();
        let host = ingresses.host;
        let mut sets = ingresses.sets.clone();
        // A set that may be a canary must not take a path from another set of its namespace.
        let is_doubtful = |set: &RouteSet| {
            set.role == Role::Unreadable
                && ingresses
                    .sets
                    .iter()
                    .any(|it| it.role == Role::Main && it.owner.is_beside(&set.owner))
        };
        sets.sort_by_cached_key(|set| is_doubtful(set));
        for &set in &sets {
            let _mark = mark(set.owner.kind, set.name(), Blame::Full);
            let has_patterns = syntax.has_patterns(set);
            let is_unreadable = set.host_effects.paths == PathSyntax::Unreadable;
            for rule in ingresses.rules_of(set) {
                let rewriting = &rule.effects.rewriting;
                if let (Some(backend_host), RuleAction::Forward(_)) =
                    (&rewriting.host, &rule.answer)
                    && backend_host.of(&rule.answer).is_none()
                {
                    found.push(paths::unknown_port(set, rule));
                }
                let claim = || PathClaim {
                    set,
                    claimed: Claimed::Rule(rule),
                };
                let patterns = (has_patterns || is_unreadable).then_some(&mut self.patterns);
                let key = match paths::key(set, rule, patterns, is_nginx, found) {
                    Ok(key) => key,
                    Err(covering) => {
                        if self.policies.of(&rule.effects).restricts_access {
                            refusals.push((
                                covering,
                                PathClaim {
                                    set,
                                    claimed: Claimed::Refusal(rule),
                                },
                            ));
                        }
                        continue;
                    }
                };
                if is_unreadable && let Some(key) = paths::literal_key(rule, is_nginx) {
                    uncertain.entry(key).or_insert_with(claim);
                }
                match claims.entry(key) {
                    Entry::Vacant(entry) => _ = entry.insert(claim()),
                    Entry::Occupied(entry) => {
                        report_taken(ingresses, &claim(), entry.get().set, found)
                    }
                }
            }
        }
        // Default backends serve the remaining requests for the hosts of their set, or for unknown hosts if it has no
        // rules.
        for (set, rule) in sets
            .into_iter()
            .filter_map(|set| Some((set, set.default.as_ref()?)))
        {
            if ingresses.is_guest(set) && *host != HostPattern::Any {
                let consequence =
                    "has no effect there. To serve the remaining requests, add the path /";
                found.extend(ingresses.report(
                    set,
                    rule.field.to_string(),
                    Severity::Warning,
                    consequence,
                ));
            } else {
                claim_rest(
                    ingresses,
                    &mut claims,
                    PathClaim {
                        set,
                        claimed: Claimed::Rule(rule),
                    },
                    found,
                );
                found.extend(self.outranked_default(host, set, rule, &claims));
            }
        }
        for (key, claim) in uncertain {
            claims.entry(key).or_insert(claim);
        }
        remove_respellings(ingresses, &mut claims, found);
        self.refuse(ingresses, refusals, &mut claims);
        if let Some((set, annotation)) = ingresses.closed_by() {
            claims.insert(
                (PathMatch::Prefix, "/".into()),
                PathClaim {
                    set,
                    claimed: Claimed::Closed(annotation),
                },
            );
        }
        claims
    }

    /// Reports a guard of a default backend that the rule with its requests lacks.
    fn outranked_default(
        &mut self,
        host: &HostPattern,
        set: &RouteSet,
        rule: &Rule,
        claims: &PathClaims<'a>,
    ) -> Option<Diagnostic> {
        let winner = claims
            .get(&(PathMatch::Prefix, "/".into()))
            .filter(|it| it.set.name() != set.name())?;
        let Claimed::Rule(
            serving @ Rule {
                answer: RuleAction::Forward(_),
                ..
            },
        ) = winner.claimed
        else {
            return None;
        };
        let (own, _) = self.policies.with_refusal(&rule.effects);
        let (other, None) = self.policies.with_refusal(&serving.effects) else {
            return None;
        };
        let guard = own
            .guards()
            .find(|guard| other.guards().all(|it| it != *guard))?;
        Some(warning(
            (set.object(), rule.field.to_string()),
            guard,
            format_args!("the default backend of host {host}"),
            format_args!("{} ({})", winner.set.object(), serving.field),
            SAME_RULES,
        ))
    }

    pub(super) fn pattern_of(
        &self,
        (kind, path): &Key,
        claim: &PathClaim<'a>,
    ) -> Option<&Arc<PathPattern>> {
        if *kind == PathMatch::Pattern {
            self.patterns.get(claim.set, path)
        } else {
            None
        }
    }

    /// Rejects requests that invalid paths could have matched. This can affect more than the rule, so only paths of
    /// the same namespace are closed: these would expose what the rule protects.
    fn refuse(
        &mut self,
        ingresses: &HostIngresses<'_, '_>,
        refusals: Vec<(Key, PathClaim<'a>)>,
        claims: &mut PathClaims<'a>,
    ) {
        if refusals.is_empty() {
            return;
        }
        let served = self.serving(ingresses, claims);
        let mut closing = Vec::new();
        let mut allowance = Allowance::default();
        let mut texts = HashMap::<_, Vec<_>>::default();
        for (kind, text, claim) in served
            .entries()
            .filter(|(kind, ..)| *kind == PathMatch::Text)
        {
            texts
                .entry(&claim.set.name().namespace)
                .or_default()
                .push((kind, text.into(), ()));
        }
        let texts: HashMap<_, _> = texts
            .into_iter()
            .map(|(namespace, all)| (namespace, PathMap::new(all)))
            .collect();
        for ((kind, path), claim) in refusals {
            let literal = if kind == PathMatch::Pattern {
                self.patterns.cover(&path).into()
            } else {
                path.clone()
            };
            // A younger path of another namespace may match only a part of the requests.
            let keeps = |other: &&PathClaim<'_>| {
                let is_own = |it: &PathClaim<'_>| it.set.owner.is_beside(&claim.set.owner);
                let texts = texts.get(&claim.set.name().namespace);
                let exposes = || {
                    served
                        .find_map(&literal, |it| is_own(it).then_some(()))
                        .is_some()
                        || texts.is_some_and(|texts| texts.find(&literal).is_some())
                };
                outranks(other.set, claim.set) || !is_own(other) && !exposes()
            };
            if allowance.is_exhausted()
                || !allowance
                    .meter(|| served.find(&literal).is_some_and(keeps) && !work::is_exhausted())
            {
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
            Reason::DuplicatePath,
            format!(
                "Path {path} of host {host} is a duplicate in this Ingress; only the first one is used."
            ),
        )
    } else {
        let winner = winner.name();
        (
            Reason::PathConflict,
            format!(
                "Path {path} of host {host} belongs to the older Ingress {winner}: change the path or the host."
            ),
        )
    };
    set.warning(rule.field.of_path(), reason, message)
}
