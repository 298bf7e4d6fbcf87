//! All Gateway API route kinds, decoded into one type.
//!
//! An unsupported value or an unknown field makes its rule fail closed, because ignoring a
//! condition or a filter could expose a backend. An unknown field outside the rules makes all of
//! them fail closed.

pub(super) mod annotated;
mod attempts;
pub(super) mod auth_filter;
mod covering;
mod filters;
mod ineffective;
mod matches;
mod sessions;
mod solver;
mod values;

use std::sync::Arc;

pub(super) use attempts::parse_duration;
pub(super) use filters::{FILTER_FIELDS, guard_services};
use filters::{FilterContext, decode_backend, decode_filters};
use matches::PatternBudget;
pub(super) use matches::path_problem;
use portcullis_base::diagnostics::Reason;
use portcullis_base::names::{HostPattern, shared_name};
use portcullis_snapshot::routing::paths::PathMatch;
use solver::is_solver;
use values::list;

use super::entries::MAX_PARENTS;
use super::gateway::{decode_host, generation};
use super::{Diagnostics, Element, Field, Kind, Metadata, ObjectName};
use crate::near_misses::words::literal_path;
use crate::routes::RouteOwner;
use crate::routes::gateway::{Filters, GatewayRoute, GatewayRule, ParentRef, RuleMatch};

/// A decoded route of any kind.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteObject {
    pub metadata: Metadata,
    pub route: GatewayRoute,
}

impl RouteObject {
    /// Decodes a route. Invalid rules are kept and fail closed, rather than being dropped. Returns
    /// `None` if it is unclear which requests must fail closed.
    pub(super) fn decode(
        kind: Kind,
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let Some(spec) = object.get("spec") else {
            let message = format!("the {kind} has no spec: check its spelling and indentation");
            diagnostics.error(object, Reason::MissingField, message);
            return None;
        };

        // An invalid hostname is left out, and the route serves the others. If none is left, this
        // version is unusable and does not replace the last good one.
        let hosts = decode_hostnames(&spec, diagnostics)?;
        let parents = items(&spec, "parentRefs", diagnostics, decode_parent);
        let patterns = PatternBudget::default();
        let rule = |item: &Field<'_>, diagnostics: &mut Diagnostics| {
            Some(decode_rule(
                kind,
                item,
                &metadata.name,
                &patterns,
                diagnostics,
            ))
        };
        let mut rules = spec.list_of("rules", diagnostics, rule);

        let owner = RouteOwner {
            kind,
            name: metadata.name.clone(),
            created: metadata.created,
        };

        // The empty slice means that no snippet outside the route assigns variables for it. A guard
        // is an annotation or filter that restricts access.
        let annotated = annotated::read(&owner, &metadata, &[]);
        let has_guard = annotated.as_ref().is_some_and(|set| !set.guards.is_empty());

        if let Some(problems) = diagnostics.mistakes.outside_of(&["spec.rules"]) {
            // The unknown field may be a misspelled `spec`, `parentRefs` or `rules`, which leaves
            // the route without parents or rules. Too few requests would then fail closed, so a
            // guarded route is refused instead.
            let is_guarded = has_guard || rules.iter().any(|rule| rule.filters.guard.is_some());
            if is_guarded && (parents.is_empty() || rules.is_empty()) {
                diagnostics.failure(&spec, Reason::UnsupportedValue, problems);
                return None;
            }

            // A misspelled `hostnames` or `parentRefs` changes which requests the route gets, so
            // the effect on clients is not known here.
            let message = format!(
                "{problems}; the route forwards nothing, and other routes may get its requests"
            );
            diagnostics.failure(&spec, Reason::UnsupportedValue, message);
            close_all_rules(&mut rules, &problems);
        }

        // A guarded rule that fails closed must get all requests that it could have matched.
        // Otherwise an unguarded rule would serve them.
        let covered = PatternBudget::default();
        for (rule, written) in rules.iter_mut().zip(spec.element().items_at(["rules"])) {
            if rule.unsupported.is_some() && (has_guard || rule.filters.guard.is_some()) {
                rule.matches = or_all_paths(covering::rule_matches(kind, written, &covered));
            }
        }
        warn_about_default_gateways(&spec, diagnostics);

        let route = GatewayRoute {
            // A solver is cert-manager's route for an HTTP-01 challenge, which is exempt from
            // guards. Only an HTTPRoute can serve one.
            is_solver: kind == Kind::HttpRoute && is_solver(&metadata, &rules, &spec, diagnostics),
            annotated,
            owner,
            generation: generation(object),
            parents: parents.into_iter().map(Into::into).collect(),
            hosts: hosts.into(),
            rules: rules.into(),
            // The budget is charged for the text of the regular expressions. `covered` has parsed
            // some of the same ones again, so the counts are not added.
            pattern_text: patterns.length().max(covered.length()),
        };
        Some(Self { metadata, route })
    }

    /// Reads the coverage of an invalid route: the requests that it names, and their guards. No
    /// regular expression is parsed. Unless `lists_paths` is set, it covers all paths.
    pub(super) fn covering(
        kind: Kind,
        metadata: Metadata,
        object: &Field<'_>,
        lists_paths: bool,
    ) -> Self {
        let unused = &mut Diagnostics::new();
        let spec = object.member("spec");
        let owner = RouteOwner {
            kind,
            name: metadata.name.clone(),
            created: metadata.created,
        };

        // The empty slice means that no snippet outside the route assigns variables for it.
        let annotated = annotated::read(&owner, &metadata, &[]);
        let has_guard = annotated.as_ref().is_some_and(|set| !set.guards.is_empty());

        let mut parents = Vec::new();
        for item in list(&spec.member("parentRefs")) {
            // An unreadable parent is skipped here, and the caller records that one is unknown. The
            // route may have been refused for its size, so the list is bounded and has no
            // duplicates.
            if let Some(parent) = decode_parent(&item, unused).map(Arc::new)
                && parents.len() < MAX_PARENTS
                && !parents.contains(&parent)
            {
                parents.push(parent);
            }
        }

        let route = GatewayRoute {
            generation: generation(object),
            parents: parents.into(),
            hosts: decode_hostnames(&spec, unused).unwrap_or_default().into(),
            rules: covering::rules(kind, &spec.member("rules"), has_guard, lists_paths).into(),
            annotated,
            owner,
            pattern_text: 0,
            is_solver: false,
        };
        Self { metadata, route }
    }

    pub(super) fn has_unreadable_hostname(object: &Field<'_>) -> bool {
        let spec = object.member("spec");
        let hostnames = spec.member("hostnames");
        !hostnames.is_null() && !hostnames.is_list()
            || list(&hostnames)
                .any(|host| decode_hostname(&host, &mut Diagnostics::new()).is_none())
    }

    /// Returns the route with its annotations read again, so that they can use the `shared`
    /// variables from other snippets.
    pub(crate) fn with_variables(&self, shared: &[Box<str>]) -> GatewayRoute {
        let mut route = self.route.clone();
        if !shared.is_empty() {
            route.annotated = annotated::read(&route.owner, &self.metadata, shared);
        }
        route
    }
}

/// Decodes `spec.hostnames` without duplicates. Returns `None` if all are invalid, because an empty
/// list would mean every host.
fn decode_hostnames(spec: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<Vec<HostPattern>> {
    let mut hosts = items(spec, "hostnames", diagnostics, decode_hostname);
    let mut seen = ahash::HashSet::default();
    hosts.retain(|host| seen.insert(host.clone()));

    let has_hosts = spec.get("hostnames").is_some_and(|list| !is_empty(&list));
    if has_hosts && hosts.is_empty() {
        return None;
    }
    Some(hosts)
}

/// Decodes one hostname. An empty one is probably an unset template variable, and must not stand
/// for all hosts.
fn decode_hostname(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<HostPattern> {
    let host = decode_host(item, diagnostics)?;
    if host == HostPattern::Any {
        let message = "the host name is empty: for all hosts, remove hostnames";
        diagnostics.error(item, Reason::InvalidHost, message);
        return None;
    }
    Some(host)
}

fn close_all_rules(rules: &mut Vec<GatewayRule>, problems: &str) {
    // Without a rule, the requests would go to a route with a wider hostname.
    if rules.is_empty() {
        rules.push(GatewayRule {
            matches: all_paths(),
            ..GatewayRule::default()
        });
    }
    for rule in rules {
        rule.unsupported = Some(problems.into());
    }
}

fn warn_about_default_gateways(spec: &Field<'_>, diagnostics: &mut Diagnostics) {
    if let Some(field) = spec.get("useDefaultGateways")
        && spec.element().get_str("useDefaultGateways") != Some("None")
    {
        let message = "useDefaultGateways has no effect: use parentRefs";
        diagnostics.ignored(&field, Reason::UnsupportedValue, message);
    }
}

/// Decodes a list. A single item in place of the list makes the route fail closed, but is still
/// decoded to find out which requests are affected.
fn items<T>(
    spec: &Field<'_>,
    key: &'static str,
    diagnostics: &mut Diagnostics,
    decode: fn(&Field<'_>, &mut Diagnostics) -> Option<T>,
) -> Vec<T> {
    match spec.get(key) {
        Some(list) if matches!(list.element(), Element::List(_)) => list.list(diagnostics, decode),
        single => single
            .and_then(|item| decode(&item, diagnostics))
            .into_iter()
            .collect(),
    }
}

fn all_paths() -> Box<[RuleMatch]> {
    [RuleMatch::new(PathMatch::Prefix, "/")].into()
}

/// Returns `matches`, or a match for all paths if there are none.
fn or_all_paths(matches: Vec<RuleMatch>) -> Box<[RuleMatch]> {
    if matches.is_empty() {
        all_paths()
    } else {
        matches.into()
    }
}

fn is_empty(list: &Field<'_>) -> bool {
    matches!(list.element(), Element::List(items) if items.is_empty())
}

fn decode_parent(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<ParentRef> {
    let text = |key, diagnostics: &mut Diagnostics| item.text_of(key, diagnostics).map(shared_name);
    Some(ParentRef {
        group: text("group", diagnostics),
        kind: text("kind", diagnostics),
        namespace: text("namespace", diagnostics),
        name: shared_name(item.member("name").some_text(diagnostics)?),
        section: text("sectionName", diagnostics),
        // An invalid port becomes 0, which no listener has. Dropping it would select all listeners.
        port: item
            .get("port")
            .map(|port| port.port(diagnostics).unwrap_or(0)),
    })
}

/// Warns about paths that look like patterns, but are compared as text.
fn warn_about_literal_paths(matches: &Field<'_>, diagnostics: &mut Diagnostics) {
    for matched in list(matches) {
        let path = matched.member("path");
        if let Some(text) = path.element().get_str("value")
            && path.element().get_str("type") != Some("RegularExpression")
            && let Some(message) = literal_path(text, "use the type RegularExpression")
        {
            diagnostics.warning(&path, Reason::LiteralPath, message);
        }
    }
}

/// Decodes a rule. An invalid rule is returned too: it has `unsupported` set, and its requests get
/// 500.
fn decode_rule(
    kind: Kind,
    item: &Field<'_>,
    route: &ObjectName,
    patterns: &PatternBudget,
    diagnostics: &mut Diagnostics,
) -> GatewayRule {
    let mut rule = GatewayRule {
        name: item.element().get_str("name").map(Box::from),
        ..GatewayRule::default()
    };
    let listed = item.member("matches");
    let mut decoded = Vec::new();
    for item in list(&listed) {
        decoded.push(matches::decode(
            kind,
            &item,
            patterns,
            &mut rule.unsupported,
        ));
    }
    rule.matches = or_all_paths(decoded);
    warn_about_literal_paths(&listed, diagnostics);

    // A regular expression has no prefix to replace, so the filters need to know about it.
    let has_pattern = rule
        .matches
        .iter()
        .any(|matched| matched.kind == PathMatch::Pattern);
    let context = FilterContext {
        namespace: &route.namespace,
        has_pattern,
    };
    if let Some(list) = item.get("backendRefs") {
        rule.backends = list
            .list(diagnostics, |item, diagnostics| {
                decode_backend(item, context, diagnostics)
            })
            .into();
    }

    // The guard is read separately, so that it is known even if the filters are invalid.
    let mut filters = Filters {
        guard: filters::rule_guard(item.element()),
        ..Filters::default()
    };
    match decode_filters(item, context, &mut filters).and_then(|()| attempts::decode(item)) {
        Ok(attempts) => rule.attempts = attempts,
        Err(unsupported) => rule.unsupported = Some(unsupported),
    }
    rule.filters = filters.shared();

    rule.unsupported = rule.unsupported.or(diagnostics.mistakes.within(item));

    // Warnings about ineffective filters are pointless for a rule that forwards nothing.
    if let Some(unsupported) = &rule.unsupported {
        diagnostics.unsupported(item, &**unsupported);
    } else {
        ineffective::report(item, diagnostics);
    }

    // Session persistence does not restrict access, so a mistake in it never makes the rule fail
    // closed.
    rule.sessions = sessions::decode(item, route, diagnostics);
    rule
}
