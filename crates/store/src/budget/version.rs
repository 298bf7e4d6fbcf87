//! A version of an object that has a budget, and its cost.

use std::sync::Arc;

use portcullis_base::names::object::ServicePortRef;
use portcullis_base::regex::BoundedRegex;
use portcullis_snapshot::routing::canary::HeaderValues;
use portcullis_snapshot::routing::conditions::ValueMatch;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::paths::patterns::PathPattern;

use super::cost::{BudgetMeasure, Cost};
use super::{closed, routes};
use crate::protects::GuardScopes;
use crate::routes::effects::Effects;
use crate::routes::gateway::{GatewayRoute, ObjectKey};
use crate::routes::path_patterns::{PathPatterns, SharedPatterns};
use crate::routes::{CanaryRole, Class, RouteOwner, RouteSet};

/// One translated version of an Ingress or a Gateway API route.
#[derive(Clone, PartialEq)]
pub(crate) enum ObjectVersion {
    Ingress(Arc<RouteSet>),
    Route(Arc<GatewayRoute>),
}

impl ObjectVersion {
    pub(super) fn owner(&self) -> &RouteOwner {
        match self {
            Self::Ingress(set) => &set.owner,
            Self::Route(route) => &route.owner,
        }
    }

    pub(super) fn key(&self) -> ObjectKey {
        (self.owner().kind, self.owner().name.clone())
    }

    /// Computes the cost, which involves parsing an Ingress's paths. The result is incomplete if it
    /// exceeds the per-object budget.
    pub(super) fn measure(&mut self) -> Cost {
        let mut cost = Cost::default();
        let mut add = |regex: &BoundedRegex| {
            cost[BudgetMeasure::PatternText] += regex.as_str().len();
            cost[BudgetMeasure::PatternMemory] += regex.size();
        };

        match self {
            Self::Ingress(set) => {
                visit_annotations(set, &mut add);
                cost[BudgetMeasure::Routes] = routes::ingress_copies(set);
                cost[BudgetMeasure::ServicePorts] = routes::ports_per_service(
                    set.backends()
                        .map(|backend| (&backend.service, backend.port.clone())),
                );
                parse_paths(Arc::make_mut(set), &mut cost);
            }
            Self::Route(route) => {
                if let Some(set) = &route.annotated {
                    visit_annotations(set, &mut add);
                }
                // The decoder has counted the text of the matches, including unparsed ones.
                visit_matches(route, &mut |regex| {
                    cost[BudgetMeasure::PatternMemory] += regex.size()
                });
                cost[BudgetMeasure::PatternText] += route.pattern_text;

                cost[BudgetMeasure::Routes] = routes::route_copies(route);

                // A backend without a valid port gets no requests, so it uses none of the Service's
                // ports.
                let ports = route.backends().filter_map(|backend| {
                    Some((&backend.name, ServicePortRef::Number(backend.port?)))
                });
                cost[BudgetMeasure::ServicePorts] = routes::ports_per_service(ports);
            }
        }
        cost
    }

    /// Builds the automata that requests will need, except for an Ingress's paths.
    pub(super) fn prepare(&mut self, shared: &mut SharedPatterns) {
        let is_closed = self.is_closed();
        match self {
            Self::Ingress(set) => {
                visit_annotations(set, &mut BoundedRegex::compile);
                if !is_closed {
                    shared.share(&mut Arc::make_mut(set).patterns);
                }
            }
            Self::Route(route) => {
                if let Some(set) = &route.annotated {
                    visit_annotations(set, &mut BoundedRegex::compile);
                }
                visit_matches(route, &mut BoundedRegex::compile);
            }
        }
    }

    pub(super) fn closed(&self) -> Self {
        match self {
            Self::Ingress(set) => Self::Ingress(closed::ingress(set).into()),
            Self::Route(route) => Self::Route(closed::route(route).into()),
        }
    }

    fn effects(&self) -> &Effects {
        match self {
            Self::Ingress(set) => &set.effects,
            Self::Route(route) => route.effects(),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.effects().refusal == Some(FailClosedCause::Object)
    }

    /// Returns the fail-closed form of a version that replaces `last_good`. Whatever `last_good`
    /// protects fails closed too, because a coverage can lack some of its hosts and paths.
    pub(super) fn closed_with(&self, last_good: &Self) -> Self {
        match (self, last_good) {
            _ if !self.has_hosts() => last_good.closed(),
            _ if last_good.protects().is_empty() => self.closed(),
            (Self::Ingress(new), Self::Ingress(old)) => {
                Self::Ingress(closed::both_ingresses(new, old).into())
            }
            (Self::Route(new), Self::Route(old)) => {
                Self::Route(closed::both_routes(new, old).into())
            }
            _ => self.closed(),
        }
    }

    /// Returns `false` for the coverage of an Ingress whose hosts cannot be read.
    pub(super) fn has_hosts(&self) -> bool {
        !matches!(self, Self::Ingress(set) if set.hosts.is_empty())
    }

    /// Extends the fail-closed form to all of the namespace's paths on its hosts.
    pub(super) fn cover_namespace(&mut self) {
        let set = match self {
            Self::Ingress(set) => set,
            Self::Route(route) => {
                let GatewayRoute {
                    annotated, owner, ..
                } = Arc::make_mut(route);
                annotated.get_or_insert_with(|| closed::without_annotations(owner).into())
            }
        };
        Arc::make_mut(&mut Arc::make_mut(set).host_effects).refusal = Some(FailClosedCause::Object);
    }

    /// Returns whether the Ingress class differs. An Ingress that moves to another controller must
    /// leave this one, and one that moves here must be reported.
    pub(super) fn has_other_class_than(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Ingress(old), Self::Ingress(new)) if old.class != new.class)
    }

    /// Gives a coverage the class, parents and age of `last_good` if its own cannot be read.
    pub(super) fn complete_from(&mut self, last_good: &Self) {
        match (self, last_good) {
            (Self::Ingress(new), Self::Ingress(old)) => {
                let new = Arc::make_mut(new);
                new.owner.created = new.owner.created.or(old.owner.created);
                if new.class == Class::None {
                    new.class = old.class.clone();
                }
            }
            (Self::Route(new), Self::Route(old)) => {
                let new = Arc::make_mut(new);
                new.owner.created = new.owner.created.or(old.owner.created);
                if new.parents.is_empty() {
                    new.parents = old.parents.clone();
                }
            }
            _ => {}
        }
    }

    /// Describes a guard that `old` lacks, or has with a different value.
    pub(super) fn guard_added_to(&self, old: &Self) -> Option<String> {
        self.protects().first_missing_from(&old.protects())
    }

    pub(super) fn protects(&self) -> GuardScopes<'_> {
        match self {
            Self::Ingress(set) => GuardScopes::of_ingress(set),
            Self::Route(route) => GuardScopes::of_route(route),
        }
    }
}

/// Parses paths as regular expressions until the object's budget is used up. Each distinct path
/// counts once, no matter how many hosts have it.
fn parse_paths(set: &mut RouteSet, cost: &mut Cost) {
    let texts = set.automaton_paths();
    cost[BudgetMeasure::PatternText] += texts
        .iter()
        .map(|text| PathPattern::parsed_length(text))
        .sum::<usize>();

    let mut patterns = Vec::new();
    for text in texts {
        if cost.check_object().is_err() {
            return;
        }

        let parsed = PathPattern::new(text).map(Arc::new);
        let regex = parsed.as_ref().ok().and_then(|pattern| pattern.regex());
        cost[BudgetMeasure::PatternMemory] += regex.map_or(0, BoundedRegex::size);
        patterns.push((text.into(), parsed));
    }
    set.patterns = PathPatterns(patterns.into());
}

/// Calls `visit` with each regular expression in the annotations of an object.
fn visit_annotations<'a>(set: &'a RouteSet, visit: &mut impl FnMut(&'a BoundedRegex)) {
    let effects = &set.effects;
    let host = &set.host_effects;
    let auth_snippet = effects.login.iter().flat_map(|login| &login.snippet);
    for snippet in effects
        .snippet
        .iter()
        .chain(&host.snippet)
        .chain(auth_snippet)
    {
        snippet.visit_patterns(visit);
    }
    for (_, replacement) in &effects.replacements {
        if let Some(replacement) = replacement
            && let Some(pattern) = replacement.pattern()
        {
            visit(pattern);
        }
    }

    // An invalid expression was never compiled, so it costs nothing.
    if let Some(Ok(subject)) = &host.client_certificates.subject {
        subject.expressions().for_each(&mut *visit);
    }
    if let CanaryRole::Canary(rules) = &set.role
        && let Some(HeaderValues::Matching(pattern)) =
            rules.header.as_ref().map(|header| &header.values)
    {
        visit(pattern);
    }
}

/// Calls `visit` with each regular expression in the matches of a route.
fn visit_matches(route: &GatewayRoute, visit: &mut impl FnMut(&BoundedRegex)) {
    for matched in route.rules.iter().flat_map(|rule| &rule.matches) {
        if let Some(regex) = matched.pattern.as_deref().and_then(PathPattern::regex) {
            visit(regex);
        }

        let headers = matched.conditions.headers.iter().map(|(_, value)| value);
        let query = matched.conditions.query.iter().map(|(_, value)| value);
        for value in headers.chain(query) {
            if let ValueMatch::Pattern(pattern) = value {
                visit(pattern);
            }
        }
    }
}
