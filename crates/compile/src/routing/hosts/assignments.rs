//! Ownership of paths: the oldest route set keeps a path of a host, unless it would displace a
//! guarded rule of its namespace.

pub(super) mod guests;

use std::collections::hash_map::Entry;
use std::sync::Arc;

use ahash::HashMap;
use guests::{
    add_guest_defaults, assign_catch_all, is_older_rival, remove_equivalent_paths, report_taken,
};
use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, quoted};
use portcullis_base::names::HostPattern;
use portcullis_base::work::{self, Allowance};
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_snapshot::routing::redirects::Redirect;
use portcullis_store::routes::effects::PathSyntax;
use portcullis_store::routes::guards::HostWideGuards;
use portcullis_store::routes::{CanaryRole, PathRule, RouteSet, RuleAction, ServiceBackend};

use super::IngressHostCompiler;
use super::paths::{self, PathKey};
use super::syntax::RegexScope;
use crate::access::guarded::{SAME_RULES, warning};
use crate::routing::host_ingresses::HostIngresses;

/// The set that a path is assigned to, and what it serves there.
#[derive(Clone)]
pub(super) struct PathAssignment<'a> {
    pub set: &'a Arc<RouteSet>,
    pub action: PathAction<'a>,
}

impl<'a> PathAssignment<'a> {
    pub fn for_rule(set: &'a Arc<RouteSet>, rule: &'a PathRule) -> Self {
        Self {
            set,
            action: PathAction::Rule(rule),
        }
    }

    pub fn backend(&self) -> Option<&'a ServiceBackend> {
        match self.action {
            PathAction::Rule(PathRule {
                answer: RuleAction::Forward(backend),
                ..
            }) => Some(backend),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) enum PathAction<'a> {
    Rule(&'a PathRule),
    /// The rule's path is invalid, so requests that it could have matched are rejected.
    Refusal(&'a PathRule),
    Redirect(Arc<Redirect>),
    /// Requests get 503 because of this annotation.
    Closed(&'static str),
}

pub(super) type PathAssignments<'a> = HashMap<PathKey, PathAssignment<'a>>;

/// The paths that a host's rules request.
#[derive(Default)]
struct RulePaths<'a> {
    valid: PathAssignments<'a>,
    /// The other possible meaning of paths with an unclear type, used if no other rule has them.
    uncertain: PathAssignments<'a>,
    /// Rules with a guard and an invalid path, each with a key that covers its requests.
    invalid: Vec<(PathKey, PathAssignment<'a>)>,
}

impl<'a> IngressHostCompiler<'a> {
    /// Decides which set serves each path. Rules come first, then default backends, then
    /// fail-closed rules for invalid paths.
    pub(super) fn assign_rule_paths(
        &mut self,
        ingresses: &HostIngresses<'a, '_>,
        syntax: &RegexScope<'_>,
        found: &mut Vec<Diagnostic>,
    ) -> PathAssignments<'a> {
        // If a set's `canary` annotation is invalid, it may be a canary, so it must not take a path
        // from another set of its namespace. Such sets are sorted last.
        let mut sets = ingresses.sets.clone();
        sets.sort_by_cached_key(|set| may_be_canary(set, ingresses));

        let mut rule_paths = RulePaths::default();
        for set in &sets {
            self.add_rules(set, ingresses, syntax, &mut rule_paths, found);
        }
        let mut assignments = rule_paths.valid;

        // The owner's default backends come before those of guests, the namespaces that do not own
        // the host. The catch-all host is exempt: its default backends serve all unknown hosts, not
        // one that has an owner, so they compete only by age.
        let (guests, own): (Vec<_>, Vec<_>) = sets
            .into_iter()
            .partition(|set| ingresses.is_guest(set) && *ingresses.host != HostPattern::Any);
        for set in own {
            self.add_default_backend(set, ingresses, &mut assignments, found);
        }

        // If a set's `use-regex` value is invalid, each path is also read as literal text. That
        // reading is only a precaution, so it applies only if nothing else has taken the path.
        for (key, assignment) in rule_paths.uncertain {
            assignments.entry(key).or_insert(assignment);
        }
        add_guest_defaults(ingresses, &guests, &mut assignments, found);
        remove_equivalent_paths(ingresses, &mut assignments, found);

        // Only now is it known which rule would get the requests for an invalid path.
        self.close_invalid_paths(ingresses, rule_paths.invalid, &mut assignments);

        // An alias with too many routes fails closed as a whole.
        if let Some((set, annotation)) = ingresses.closed_by() {
            let action = PathAction::Closed(annotation);
            assignments.insert(
                (PathMatch::Prefix, "/".into()),
                PathAssignment { set, action },
            );
        }
        assignments
    }

    /// Adds the rules of one set. A path that is already taken stays with its set.
    fn add_rules(
        &mut self,
        set: &'a Arc<RouteSet>,
        ingresses: &HostIngresses<'a, '_>,
        syntax: &RegexScope<'_>,
        rule_paths: &mut RulePaths<'a>,
        found: &mut Vec<Diagnostic>,
    ) {
        // If the process crashes here, this set is the cause.
        let _mark = mark(set.owner.kind, set.name(), Blame::Full);
        let is_nginx = self.is_nginx();

        // If the `use-regex` value is invalid, the intended syntax is unknown. Each path is then
        // used both as a regular expression and as literal text, so that its access rules cover
        // both.
        let is_unreadable = set.host_effects.paths == PathSyntax::Unreadable;
        let has_patterns = syntax.has_patterns(set) || is_unreadable;

        for rule in ingresses.rules_of(set) {
            if let RuleAction::Forward(_) = rule.answer
                && let Some(backend_host) = &rule.effects.rewriting.host
                && backend_host.of(&rule.answer).is_none()
            {
                // The backend's `Host` header depends on a port number that the rule does not
                // provide.
                found.push(paths::unknown_port(set, rule));
            }

            let patterns = has_patterns.then_some(&mut self.patterns);
            let known = found.len();
            let key = match paths::key(set, rule, patterns, is_nginx, found) {
                Ok(key) => key,
                Err(covering) => {
                    // The path is invalid, and `covering` is a key that matches at least its
                    // requests. If the rule restricts access, these must fail closed, because a
                    // shorter path would serve them without its guards. Otherwise the rule is just
                    // dropped.
                    let effect = if self.policies.of(&rule.effects).restricts_access {
                        let action = PathAction::Refusal(rule);
                        rule_paths
                            .invalid
                            .push((covering, PathAssignment { set, action }));
                        Effect::UNAVAILABLE
                    } else {
                        Effect::Ignored
                    };

                    // Only now is the effect known for the errors that `paths::key` has just
                    // reported.
                    for error in found.iter_mut().skip(known) {
                        error.effect = effect;
                    }
                    continue;
                }
            };

            let assignment = PathAssignment::for_rule(set, rule);
            if is_unreadable && let Some(key) = paths::literal_key(rule, is_nginx) {
                rule_paths
                    .uncertain
                    .entry(key)
                    .or_insert(assignment.clone());
            }
            match rule_paths.valid.entry(key) {
                Entry::Vacant(entry) => _ = entry.insert(assignment),
                Entry::Occupied(mut entry) if takes_by_guard(set, entry.get().set) => {
                    report_taken(ingresses, &entry.insert(assignment), set, found)
                }
                Entry::Occupied(entry) => {
                    report_taken(ingresses, &assignment, entry.get().set, found)
                }
            }
        }
    }

    /// Adds a set's default backend. It serves the remaining requests for the set's hosts, or for
    /// unknown hosts if the set has no rules.
    fn add_default_backend(
        &mut self,
        set: &'a Arc<RouteSet>,
        ingresses: &HostIngresses<'a, '_>,
        assignments: &mut PathAssignments<'a>,
        found: &mut Vec<Diagnostic>,
    ) {
        let Some(rule) = &set.default else {
            return;
        };

        assign_catch_all(
            ingresses,
            assignments,
            PathAssignment::for_rule(set, rule),
            found,
        );
        found.extend(self.report_shadowed_default(ingresses.host, set, rule, assignments));
    }

    /// Reports a guard on a default backend whose requests go to a rule for `/` that lacks the
    /// guard.
    fn report_shadowed_default(
        &mut self,
        host: &HostPattern,
        set: &RouteSet,
        rule: &PathRule,
        assignments: &PathAssignments<'a>,
    ) -> Option<Diagnostic> {
        // If the set itself has `/`, the same annotations apply there, so no guard is lost.
        let winner = assignments
            .get(&(PathMatch::Prefix, "/".into()))
            .filter(|claim| claim.set.name() != set.name())?;
        let serving = match winner.action {
            PathAction::Rule(rule) if matches!(rule.answer, RuleAction::Forward(_)) => rule,
            // A route that does not forward exposes no backend.
            _ => return None,
        };

        let (own, _) = self.policies.with_refusal(&rule.effects);
        // A winner that fails closed serves no request without the guard.
        let (other, None) = self.policies.with_refusal(&serving.effects) else {
            return None;
        };
        let guard = own
            .guards()
            .find(|guard| other.guards().all(|kept| kept != *guard))?;

        Some(warning(
            (set.object(), rule.field.to_string()),
            guard.name(),
            format_args!("the default backend of host {host}"),
            format_args!("{} ({})", winner.set.object(), serving.field),
            SAME_RULES,
        ))
    }

    pub(super) fn compiled_pattern(
        &self,
        (kind, path): &PathKey,
        assignment: &PathAssignment<'a>,
    ) -> Option<&Arc<PathPattern>> {
        if *kind == PathMatch::Pattern {
            self.patterns.get(assignment.set, path)
        } else {
            None
        }
    }

    /// Rejects the requests that invalid paths could have matched. That can affect more than the
    /// rule itself, so only paths that would fall to the same namespace fail closed: they would
    /// expose what the rule protects.
    fn close_invalid_paths(
        &mut self,
        ingresses: &HostIngresses<'_, '_>,
        invalid: Vec<(PathKey, PathAssignment<'a>)>,
        assignments: &mut PathAssignments<'a>,
    ) {
        if invalid.is_empty() {
            return;
        }

        let served = ValidPaths::new(self.serving(ingresses, assignments));
        let mut closing = Vec::new();
        let mut allowance = Allowance::default();
        for ((kind, path), assignment) in invalid {
            // An invalid regular expression cannot be matched, so the literal prefix that it starts
            // with stands for it.
            let literal = if kind == PathMatch::Pattern {
                self.patterns.cover(&path).into()
            } else {
                path.clone()
            };
            // Matching counts against a work allowance. If that is used up, before or during the
            // search, the result is unreliable, so the path fails closed whether or not it has to.
            let stays_open = !allowance.is_exhausted()
                && allowance.meter(|| {
                    served.stays_with_other_namespace(&literal, assignment.set)
                        && !work::is_exhausted()
                });
            if !stays_open {
                closing.push(((kind, path), assignment));
            }
        }
        drop(served);

        // The entries are added last so that each check above sees only valid paths, and never
        // replace one.
        for (key, assignment) in closing {
            assignments.entry(key).or_insert(assignment);
        }
    }
}

/// Returns whether `set` takes a path from `holder`, which is older. A second definition must not
/// remove a guard.
fn takes_by_guard(set: &RouteSet, holder: &RouteSet) -> bool {
    set.owner.shares_namespace_with(&holder.owner)
        && set.role == CanaryRole::Main
        && !set.is_refused()
        && !holder.is_refused()
        && set.guards_own_rules()
        && holder.has_open_rules()
}

/// Returns whether the canary annotation of `set` is unreadable and its namespace has a main set
/// for this host.
fn may_be_canary(set: &RouteSet, ingresses: &HostIngresses<'_, '_>) -> bool {
    let mut others = ingresses.sets.iter();
    set.role == CanaryRole::Unreadable
        && others.any(|other| {
            other.role == CanaryRole::Main && other.owner.shares_namespace_with(&set.owner)
        })
}

/// The valid paths of a host, used to find which rule would get the requests for an invalid path.
struct ValidPaths<'c, 'a> {
    all: PathMap<&'c PathAssignment<'a>>,
    /// The paths that match as text, by namespace.
    texts: HashMap<&'a str, PathMap<()>>,
}

impl<'c, 'a> ValidPaths<'c, 'a> {
    fn new(all: PathMap<&'c PathAssignment<'a>>) -> Self {
        let mut texts = HashMap::<_, Vec<_>>::default();
        for (kind, text, claim) in all.entries() {
            if kind == PathMatch::Text {
                let namespace = &*claim.set.name().namespace;
                texts
                    .entry(namespace)
                    .or_default()
                    .push((kind, text.into(), ()));
            }
        }

        let texts = texts
            .into_iter()
            .map(|(namespace, entries)| (namespace, PathMap::new(entries)))
            .collect();
        Self { all, texts }
    }

    /// Returns whether another namespace serves `path`, so that an invalid rule in `set` must not
    /// close it.
    fn stays_with_other_namespace(&self, path: &str, set: &RouteSet) -> bool {
        let is_own = |claim: &PathAssignment<'_>| claim.set.owner.shares_namespace_with(&set.owner);
        let Some(winner) = self.all.find(path) else {
            return false;
        };
        if is_older_rival(winner.set, set) {
            return true;
        }
        if is_own(winner) {
            return false;
        }

        // A newer path from another namespace may match only some of the requests. The rest must
        // not reach a path in the namespace of `set`.
        let own_match = self.all.find_map(path, |claim| is_own(claim).then_some(()));
        let own_texts = self.texts.get(&*set.name().namespace);
        own_match.is_none() && own_texts.is_none_or(|texts| texts.find(path).is_none())
    }
}

/// Reports that `rule` is not served because `winner` has the same path.
fn path_conflict(
    set: &RouteSet,
    rule: &PathRule,
    host: &HostPattern,
    winner: &RouteSet,
) -> Diagnostic {
    // Both sets are on the same host, so its host-wide guards still apply to the winner's route.
    let effect = set.effect_of_losing_to(winner, HostWideGuards::Apply);
    let path = quoted(&rule.path);
    let (reason, message) = if winner.name() == set.name() {
        (
            Reason::DuplicatePath,
            format!(
                "Path {path} of host {host} is a duplicate in this Ingress; only the first one is \
                 used."
            ),
        )
    // A refused set is the fail-closed replacement for a rejected Ingress, so the fix is to correct
    // that one.
    } else if winner.is_refused() {
        let winner = winner.object();
        (
            Reason::PathConflict,
            format!(
                "Path {path} of host {host} is closed by the refused {winner}: correct \
                 that object."
            ),
        )
    } else {
        let (reason, why) =
            if takes_by_guard(winner, set) && set.owner.age_order() < winner.owner.age_order() {
                (Reason::PathGuardedElsewhere, "guarded")
            } else {
                (Reason::PathConflict, "older")
            };
        let winner = winner.object();
        (
            reason,
            format!(
                "Path {path} of host {host} belongs to the {why} {winner}: change the \
                 path or the host."
            ),
        )
    };
    set.warning(rule.field.of_path(), reason, message)
        .with_effect(effect)
}
