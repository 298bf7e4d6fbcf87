//! Attaches routes to the listeners of their parents.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::hosts::REFUSED_OBJECT;
use portcullis_store::Store;
use portcullis_store::budget::{MAX_ROUTES, OVER_BUDGET, closed_on_all_paths};
use portcullis_store::routes::gateway::{GatewayRoute, ObjectKey, ParentRef};

use super::assessments::GatewayProblem;
use super::fan_out::{FREE_LISTENERS, MAX_NAMESPACE_ROUTES};
use super::listeners::CheckedListener;
use super::parents::Parent;
use super::state::{Attachment, Dirty, GatewayState};

pub(super) type ByHost = BTreeMap<HostPattern, Vec<Arc<Attachment>>>;

/// The number of routes that a host on a listener counts as.
const HOST_WEIGHT: usize = 2;
/// More would exceed [`MAX_ROUTES`] even with a single match each.
const MAX_ATTACHMENTS: usize = MAX_ROUTES / (1 + HOST_WEIGHT);
/// Limit for parentRefs times listeners times hostnames. The Gateway API allows 32,768.
const MAX_COMBINATIONS: usize = 1_000_000;

impl GatewayState {
    /// Replaces the attachments of the dirty routes, and returns the new ones.
    pub(super) fn attach_routes(&mut self, store: &Store, dirty: &mut Dirty) -> ByHost {
        self.charge_routes(store, dirty);
        for key in dirty.routes.clone() {
            if let Some(old) = self.routes.remove(&key) {
                self.record(store, &old, -1, dirty);
            }
        }
        let mut routes: Vec<_> = dirty.routes.iter().filter_map(|key| store.gateways().route(key)).collect();
        routes.sort_by_key(|route| route.owner.age_order());
        let (mut added, mut closed) = (ByHost::new(), HashSet::new());
        for route in routes {
            let _mark = mark(route.owner.kind, &route.owner.name, Blame::Full);
            let (key, mut new) = (route.key(), self.attachments(store, route));
            let is_refused = self.fan_out.refuses(&key);
            if is_refused {
                // The oldest one closes a host for its whole namespace.
                new.retain(|it| {
                    closed.insert((key.1.namespace.clone(), Arc::as_ptr(&it.listener), it.hostname.clone()))
                });
            }
            if new.is_empty() {
                continue;
            }
            let is_oversized = is_refused || is_large_and_refused(route) || copies(route, &new) > MAX_ROUTES;
            let route = if is_oversized { Arc::new(closed_on_all_paths(route)) } else { route.clone() };
            let new: Vec<_> = new
                .into_iter()
                .map(|it| Arc::new(Attachment { route: route.clone(), is_oversized, ..it }))
                .collect();
            self.record(store, &new, 1, dirty);
            for attachment in &new {
                added.entry(attachment.host.clone()).or_default().push(attachment.clone());
            }
            self.routes.insert(key, new.into());
        }
        added
    }

    /// Updates [`FanOut`](super::fan_out::FanOut). Beyond its limit, the routes of a namespace are attached together.
    fn charge_routes(&mut self, store: &Store, dirty: &mut Dirty) {
        let (before, mut namespaces) = (self.fan_out.clone(), BTreeSet::new());
        for key in &dirty.routes {
            let cost = store.gateways().route(key).map_or(0, |route| self.fan_out_of(store, route));
            if self.fan_out.charge(key, cost) {
                namespaces.insert(key.1.namespace.clone());
            }
        }
        for namespace in namespaces.iter().filter(|it| before.is_exceeded(it) || self.fan_out.is_exceeded(it))
        {
            dirty.routes.extend(self.fan_out.charged(namespace).cloned());
        }
    }

    fn fan_out_of(&self, store: &Store, route: &Arc<GatewayRoute>) -> usize {
        let _mark = mark(route.owner.kind, &route.owner.name, Blame::Full);
        let attachments = self.attachments(store, route);
        match copies(route, &attachments) {
            _ if attachments.len() <= FREE_LISTENERS * route.hosts.len().max(1) => 0,
            // It is closed by itself, with one match.
            copies if copies > MAX_ROUTES => attachments.len() * (1 + HOST_WEIGHT),
            copies => copies,
        }
    }

    fn attachments(&self, store: &Store, route: &Arc<GatewayRoute>) -> Vec<Attachment> {
        let attached = route.parents.iter().filter_map(|parent| self.attach(store, route, parent)?.ok());
        // Several parentRefs can select the same listener.
        let mut seen = HashSet::new();
        let distinct =
            attached.flatten().filter(|it| seen.insert((Arc::as_ptr(&it.listener), it.hostname.clone())));
        distinct.take(MAX_ATTACHMENTS + 1).collect()
    }

    /// Adds `change` to the route count of the listeners, and marks what the attachments of one route affect.
    fn record(&mut self, store: &Store, attachments: &[Arc<Attachment>], change: isize, dirty: &mut Dirty) {
        for listener in attachments.iter().map(|it| &it.listener).collect::<BTreeSet<_>>() {
            let routes = self.routes_of(listener);
            routes.attached = routes.attached.saturating_add_signed(change);
        }
        dirty.hosts.extend(attachments.iter().map(|it| it.host.clone()));
        let backends = attachments.first().into_iter().flat_map(|it| it.route.backends());
        let policies = backends.flat_map(|backend| store.gateways().tls_policies_of(&backend.name));
        dirty.tls_policies.extend(policies.map(|policy| policy.metadata.name.clone()));
    }

    /// The problem of a route that is attached in its closed form.
    pub(super) fn oversize(&self, route: &GatewayRoute) -> Option<GatewayProblem> {
        if self.fan_out.refuses(&route.key()) {
            let message = format!(
                "The routes of its namespace that attach to more than {FREE_LISTENERS} listeners exceed the limit of \
 {MAX_NAMESPACE_ROUTES} routes (matches times listeners), so its hosts get 503 for that namespace. Select listeners by \
 sectionName or by hostnames."
            );
            return Some(GatewayProblem::new(OVER_BUDGET, message));
        }
        self.routes
            .get(&route.key())?
            .first()
            .filter(|it| it.is_oversized && !is_large_and_refused(route))?;
        let message = format!(
            "Its matches times backends times hostnames times listeners exceed the limit of {MAX_ROUTES} routes, so the \
 routes of its namespace get 503 on its hosts. Select listeners by sectionName, or split the route."
        );
        Some(GatewayProblem::new(OVER_BUDGET, message))
    }

    /// `None` if the parent does not exist or belongs to another controller.
    pub(super) fn attach(
        &self,
        store: &Store,
        route: &Arc<GatewayRoute>,
        reference: &ParentRef,
    ) -> Option<Result<Vec<Attachment>, GatewayProblem>> {
        let key = route.parent_key(reference)?;
        Some(attach_to(store, route, reference, &key, self.parents.get(&key)?))
    }
}

fn copies(route: &GatewayRoute, attachments: &[Attachment]) -> usize {
    attachments.len().saturating_mul(route.weight().max(1).saturating_add(HOST_WEIGHT))
}

/// No namespace is charged for a refused route. Its matches are closed one by one as far as the Gateway API allows them.
fn is_large_and_refused(route: &GatewayRoute) -> bool {
    const MAX_MATCHES: usize = 16 * 128;
    let matches: usize = route.rules.iter().map(|rule| rule.matches.len()).sum();
    route.effects().refusal == Some(REFUSED_OBJECT)
        && route.hosts.len() > 1
        && route.hosts.len() * matches > MAX_MATCHES
}

/// The error is about the first check that no listener passes.
fn attach_to(
    store: &Store,
    route: &Arc<GatewayRoute>,
    reference: &ParentRef,
    (kind, name): &ObjectKey,
    parent: &Parent,
) -> Result<Vec<Attachment>, GatewayProblem> {
    if (route.parents.len() * parent.listeners.len()).saturating_mul(route.hosts.len().max(1))
        > MAX_COMBINATIONS
    {
        let message = format!(
            "Its parentRefs times hostnames times the listeners of {kind} {name} exceed the limit of \
 {MAX_COMBINATIONS}: split the route."
        );
        return Err(GatewayProblem::new(OVER_BUDGET, message));
    }
    let is_selected = |listener: &&CheckedListener| {
        reference.section.as_ref().is_none_or(|section| **section == *listener.spec.name)
            && reference.port.is_none_or(|port| port == listener.spec.port)
    };
    let mut listeners: Vec<_> = parent.listeners.iter().filter(is_selected).collect();
    if listeners.is_empty() {
        let message = format!("{kind} {name} has no listener with this sectionName and port.");
        return Err(GatewayProblem::new("NoMatchingParent", message));
    }
    let (route_kind, namespace) = (route.owner.kind, &route.owner.name.namespace);
    listeners.retain(|listener| {
        listener.kinds.contains(&route_kind) && listener.allows_namespace(store, namespace)
    });
    if listeners.is_empty() {
        let message =
            format!("No listener of {kind} {name} allows {route_kind}s from namespace {namespace}.");
        return Err(GatewayProblem::new("NotAllowedByListeners", message));
    }
    let hostnames: &[_] = if route.hosts.is_empty() { &[HostPattern::Any] } else { &route.hosts };
    let attachments = listeners.iter().flat_map(|listener| {
        hostnames.iter().filter_map(|hostname| {
            let host = intersection(&listener.spec.host, hostname)?.clone();
            Some(Attachment {
                route: route.clone(),
                listener: listener.id.clone(),
                hostname: hostname.clone(),
                host,
                is_oversized: false,
            })
        })
    });
    let attachments: Vec<_> = attachments.take(MAX_ATTACHMENTS + 1).collect();
    if attachments.is_empty() {
        let message = format!("No listener of {kind} {name} has a hostname in common with the route.");
        return Err(GatewayProblem::new("NoMatchingListenerHostname", message));
    }
    Ok(attachments)
}

fn intersection<'a>(a: &'a HostPattern, b: &'a HostPattern) -> Option<&'a HostPattern> {
    if covers(a, b) { Some(b) } else { covers(b, a).then_some(a) }
}

/// A wildcard covers any number of labels.
fn covers(outer: &HostPattern, inner: &HostPattern) -> bool {
    match (outer, inner) {
        (HostPattern::Any, _) => true,
        (HostPattern::Wildcard(parent), HostPattern::Exact(name) | HostPattern::Wildcard(name)) => {
            outer == inner
                || name.as_str().strip_suffix(parent.as_str()).is_some_and(|rest| rest.ends_with('.'))
        }
        _ => outer == inner,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostnames_intersect() {
        let parse = |text: &str| HostPattern::parse(text).unwrap();
        for (a, b, expected) in [
            ("", "", Some("")),
            ("", "*.b.test", Some("*.b.test")),
            ("*.a.test", "x.y.a.test", Some("x.y.a.test")),
            ("*.a.test", "*.x.a.test", Some("*.x.a.test")),
            ("*.a.test", "a.test", None),
            ("*.a.test", "xa.test", None),
            ("a.test", "b.test", None),
        ] {
            let (a, b, expected) = (parse(a), parse(b), expected.map(parse));
            assert_eq!([intersection(&a, &b), intersection(&b, &a)], [expected.as_ref(); 2], "{a} {b}");
        }
    }
}
