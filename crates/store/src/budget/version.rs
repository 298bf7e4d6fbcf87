//! A version of an object that has a budget, and its cost.

use std::sync::Arc;

use portcullis_base::names::object::ServicePortRef;
use portcullis_base::regex::BoundedRegex;
use portcullis_snapshot::canary::HeaderValues;
use portcullis_snapshot::conditions::ValueMatch;
use portcullis_snapshot::hosts::REFUSED_OBJECT;
use portcullis_snapshot::paths::patterns::PathPattern;

use super::closed;
use super::cost::{Cost, Measure};
use super::routes;
use crate::routes::gateway::{GatewayRoute, ObjectKey};
use crate::routes::path_patterns::{PathPatterns, SharedPatterns};
use crate::routes::{Owner, Role, RouteSet};

#[derive(Clone, PartialEq)]
pub(crate) enum Version {
    Ingress(Arc<RouteSet>),
    Route(Arc<GatewayRoute>),
}

impl Version {
    pub(super) fn owner(&self) -> &Owner {
        match self {
            Self::Ingress(set) => &set.owner,
            Self::Route(route) => &route.owner,
        }
    }

    pub(super) fn key(&self) -> ObjectKey {
        (self.owner().kind, self.owner().name.clone())
    }

    /// Also parses the paths of an Ingress. The cost is incomplete if it exceeds the budget of an object.
    pub(super) fn measure(&mut self) -> Cost {
        let mut cost = Cost::default();
        let mut add = |regex: &BoundedRegex| {
            cost[Measure::PatternText] += regex.as_str().len();
            cost[Measure::PatternMemory] += regex.size();
        };
        match self {
            Self::Ingress(set) => {
                visit_annotations(set, &mut add);
                cost[Measure::Routes] = routes::copies_of_ingress(set);
                cost[Measure::ServicePorts] =
                    routes::ports_per_service(set.backends().map(|it| (&it.service, it.port.clone())));
                parse_paths(Arc::make_mut(set), &mut cost);
            }
            Self::Route(route) => {
                route.annotated.iter().for_each(|set| visit_annotations(set, &mut add));
                visit_matches(route, &mut |regex| cost[Measure::PatternMemory] += regex.size());
                cost[Measure::PatternText] += route.pattern_text;
                cost[Measure::Routes] = routes::copies_of_route(route);
                let ports =
                    route.backends().filter_map(|it| Some((&it.name, ServicePortRef::Number(it.port?))));
                cost[Measure::ServicePorts] = routes::ports_per_service(ports);
            }
        }
        cost
    }

    /// Builds the automata that requests will need, except those for the paths of an Ingress.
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
                route.annotated.iter().for_each(|set| visit_annotations(set, &mut BoundedRegex::compile));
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

    pub(super) fn is_closed(&self) -> bool {
        let effects = match self {
            Self::Ingress(set) => &set.effects,
            Self::Route(route) => route.effects(),
        };
        effects.refusal == Some(REFUSED_OBJECT)
    }

    /// An Ingress that moves to another controller must leave this one, and one that moves here must be reported.
    pub(super) fn can_stand_in_for(&self, refused: &Self) -> bool {
        let has_moved =
            matches!((self, refused), (Self::Ingress(old), Self::Ingress(new)) if old.class != new.class);
        !self.is_closed() && !has_moved
    }
}

/// Each text counts once, on however many hosts it is.
fn parse_paths(set: &mut RouteSet, cost: &mut Cost) {
    let texts = set.automaton_paths();
    cost[Measure::PatternText] += texts.iter().map(|text| PathPattern::parsed_length(text)).sum::<usize>();
    let mut patterns = Vec::new();
    for text in texts {
        if cost.check_object().is_err() {
            return;
        }
        let parsed = PathPattern::new(text).map(Arc::new);
        let regex = parsed.as_ref().ok().and_then(|pattern| pattern.regex());
        cost[Measure::PatternMemory] += regex.map_or(0, BoundedRegex::size);
        patterns.push((text.into(), parsed));
    }
    set.patterns = PathPatterns(patterns.into());
}

fn visit_annotations<'a>(set: &'a RouteSet, visit: &mut impl FnMut(&'a BoundedRegex)) {
    let (effects, host) = (&set.effects, &set.host_effects);
    let of_login = effects.login.iter().flat_map(|login| &login.snippet);
    effects
        .snippet
        .iter()
        .chain(&host.snippet)
        .chain(of_login)
        .for_each(|snippet| snippet.visit_patterns(visit));
    effects.replacements.iter().filter_map(|(_, it)| it.as_ref()?.pattern()).for_each(&mut *visit);
    if let Some(Ok(subject)) = &host.client_certificates.subject {
        visit(subject);
    }
    if let Role::Canary(rules) = &set.role
        && let Some(HeaderValues::Matching(pattern)) = rules.header.as_ref().map(|header| &header.values)
    {
        visit(pattern);
    }
}

fn visit_matches(route: &GatewayRoute, visit: &mut impl FnMut(&BoundedRegex)) {
    for matched in route.rules.iter().flat_map(|rule| &rule.matches) {
        matched.pattern.iter().filter_map(|pattern| pattern.regex()).for_each(&mut *visit);
        let (headers, query) = (matched.conditions.headers.iter(), matched.conditions.query.iter());
        for value in headers.map(|(_, value)| value).chain(query.map(|(_, value)| value)) {
            if let ValueMatch::Pattern(pattern) = value {
                visit(pattern);
            }
        }
    }
}
