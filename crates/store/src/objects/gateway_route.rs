//! All kinds of routes of the Gateway API, decoded into one type.
//!
//! An unsupported value or an unknown field closes its rule, because ignoring a condition or a filter could expose a
//! backend. An unknown field outside of rules closes all of them.

pub(super) mod annotated;
mod attempts;
pub(super) mod auth_filter;
mod covering;
mod filters;
mod ineffective;
mod matches;
mod sessions;
mod values;

use filters::{FilterContext, decode_backend, decode_filters};
use matches::PatternText;
use portcullis_base::diagnostics::Reason;
use portcullis_snapshot::routing::paths::PathMatch;
use values::list;

use super::gateway::{decode_host, generation};
use super::gateway_fields::{self as fields, check, check_object};
use super::{Diagnostics, Element, Field, Kind, Metadata, ObjectName};
use crate::near_misses::words::literal_path;
use crate::routes::Owner;
use crate::routes::gateway::{Filters, GatewayRoute, GatewayRule, ParentRef, RuleMatch};

#[derive(Clone, Debug, PartialEq)]
pub struct RouteObject {
    pub metadata: Metadata,
    pub route: GatewayRoute,
}

impl RouteObject {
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
        let mut hosts = items(&spec, "hostnames", diagnostics, decode_host);
        let mut seen = ahash::HashSet::default();
        hosts.retain(|host| seen.insert(host.clone()));
        let has_hosts = spec.get("hostnames").is_some_and(|list| !is_empty(&list));
        if has_hosts && hosts.is_empty() {
            return None;
        }
        let parents = items(&spec, "parentRefs", diagnostics, decode_parent);
        let patterns = PatternText::default();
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
        let owner = Owner {
            kind,
            name: metadata.name.clone(),
            created: metadata.created,
        };
        let annotated = annotated::read(&owner, &metadata);
        let has_guard = annotated.as_ref().is_some_and(|set| !set.guards.is_empty());
        if let Some(problems) = check_object(object, fields::route(kind)) {
            // The unknown field may be its misspelled `spec`, `parentRefs` or `rules`. It would then close too little.
            let is_guarded = has_guard || rules.iter().any(|rule| rule.filters.guard.is_some());
            if spec.is_null() || is_guarded && (parents.is_empty() || rules.is_empty()) {
                diagnostics.error(&spec, Reason::UnsupportedValue, problems);
                return None;
            }
            let message = format!("{problems}; all requests of the route get 500");
            diagnostics.error(&spec, Reason::UnsupportedValue, message);
            // The requests would otherwise go to a route with a wider hostname.
            if rules.is_empty() {
                rules.push(GatewayRule {
                    matches: all_paths(),
                    ..GatewayRule::default()
                });
            }
            rules
                .iter_mut()
                .for_each(|rule| rule.unsupported = Some(problems.clone()));
        }
        let covered = PatternText::default();
        for (rule, written) in rules.iter_mut().zip(spec.element().items_at(["rules"])) {
            if rule.unsupported.is_some() && (has_guard || rule.filters.guard.is_some()) {
                let matches = covering::of_rule(kind, written, &covered);
                rule.matches = if matches.is_empty() {
                    all_paths()
                } else {
                    matches.into()
                };
            }
        }
        if let Some(field) = spec
            .get("useDefaultGateways")
            .filter(|_| spec.element().get_str("useDefaultGateways") != Some("None"))
        {
            let message = "useDefaultGateways has no effect: use parentRefs";
            diagnostics.warning(&field, Reason::UnsupportedValue, message);
        }
        let route = GatewayRoute {
            annotated,
            owner,
            generation: generation(object),
            parents: parents.into_iter().map(Into::into).collect(),
            hosts: hosts.into(),
            rules: rules.into(),
            pattern_text: patterns.length().max(covered.length()),
        };
        Some(Self { metadata, route })
    }
}

/// A single item in place of the list closes the route, but still tells which requests that covers.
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

fn is_empty(list: &Field<'_>) -> bool {
    matches!(list.element(), Element::List(items) if items.is_empty())
}

fn decode_parent(item: &Field<'_>, diagnostics: &mut Diagnostics) -> Option<ParentRef> {
    let text = |key, diagnostics: &mut Diagnostics| -> Option<Box<str>> {
        item.text_of(key, diagnostics).map(Into::into)
    };
    Some(ParentRef {
        group: text("group", diagnostics),
        kind: text("kind", diagnostics),
        namespace: text("namespace", diagnostics),
        name: item.member("name").some_text(diagnostics)?.into(),
        section: text("sectionName", diagnostics),
        port: item.get("port").and_then(|port| port.port(diagnostics)),
    })
}

fn decode_rule(
    kind: Kind,
    item: &Field<'_>,
    route: &ObjectName,
    patterns: &PatternText,
    diagnostics: &mut Diagnostics,
) -> GatewayRule {
    let mut rule = GatewayRule::default();
    let listed = item.member("matches");
    rule.matches = list(&listed)
        .map(|item| matches::decode(kind, &item, patterns, &mut rule.unsupported))
        .collect();
    for matched in list(&listed) {
        let path = matched.member("path");
        let text = path
            .element()
            .get_str("value")
            .filter(|_| path.element().get_str("type") != Some("RegularExpression"));
        if let Some(message) =
            text.and_then(|text| literal_path(text, "use the type RegularExpression"))
        {
            diagnostics.warning(&path, Reason::LiteralPath, message);
        }
    }
    if rule.matches.is_empty() {
        rule.matches = all_paths();
    }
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
    let mut filters = Filters {
        guard: filters::guard_of(item.element()),
        ..Filters::default()
    };
    match decode_filters(item, context, &mut filters).and_then(|()| attempts::decode(item)) {
        Ok(attempts) => rule.attempts = attempts,
        Err(unsupported) => rule.unsupported = Some(unsupported),
    }
    rule.filters = filters.shared();
    rule.unsupported = rule.unsupported.or_else(|| check(item, fields::rule(kind)));
    if let Some(unsupported) = &rule.unsupported {
        diagnostics.error(
            item,
            Reason::UnsupportedValue,
            format!("{unsupported}; its requests get 500"),
        );
    } else {
        ineffective::report(item, diagnostics);
    }
    rule.sessions = sessions::decode(item, route, diagnostics);
    rule
}
