//! Attaches routes to the listeners of their parents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::listeners::CheckedListener;
use super::parents::Parent;
use super::state::{Attachment, Dirty, GatewayState};
use super::verdicts::GatewayProblem;
use crate::names::HostPattern;
use crate::routes::gateway::{GatewayRoute, ObjectKey, ParentRef};
use crate::store::Store;

pub(super) type ByHost = BTreeMap<HostPattern, Vec<Arc<Attachment>>>;

impl GatewayState {
    /// Replaces the attachments of the dirty routes, and returns the new ones.
    pub(super) fn attach_routes(&mut self, store: &Store, dirty: &mut Dirty) -> ByHost {
        let mut added = ByHost::new();
        for key in dirty.routes.clone() {
            if let Some(old) = self.routes.remove(&key) {
                self.record(store, &old, -1, dirty);
            }
            let Some(route) = store.gateways().route(&key) else { continue };
            let attached = route.parents.iter().filter_map(|parent| self.attach(store, route, parent)?.ok());
            let mut new: Vec<_> = attached.flatten().map(Arc::new).collect();
            // Several parentRefs can select the same listener.
            let mut seen = BTreeSet::new();
            new.retain(|it| seen.insert((it.listener.clone(), it.hostname.clone())));
            self.record(store, &new, 1, dirty);
            for attachment in &new {
                added.entry(attachment.host.clone()).or_default().push(attachment.clone());
            }
            if !new.is_empty() {
                self.routes.insert(key, new.into());
            }
        }
        added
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

/// The error is about the first check that no listener passes.
fn attach_to(
    store: &Store,
    route: &Arc<GatewayRoute>,
    reference: &ParentRef,
    (kind, name): &ObjectKey,
    parent: &Parent,
) -> Result<Vec<Attachment>, GatewayProblem> {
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
            })
        })
    });
    let attachments: Vec<_> = attachments.collect();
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
