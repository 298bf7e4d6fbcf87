//! Hosts that a listener leaves to a wider one.
//!
//! A request goes to the listener with the most specific hostname, even if that has no route for it. A listener of
//! another namespace could thus take the host of an older route. It cedes that host instead, unless the namespace of
//! the route attaches to it too, or it has an even older route for the host.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::host_tree::HostTree;
use portcullis_store::routes::gateway::ObjectKey;

use super::listeners::{CheckedListener, ListenerId};
use super::parents::{Parent, Parents};
use super::sharing;
use super::state::{self, Attachment, Dirty, GatewayState, ListenerIndex};

pub(super) struct Cession<'a> {
    pub parent: &'a Parent,
    pub listener: &'a CheckedListener,
    /// The oldest route of the host on the wider listener.
    pub keeper: &'a Attachment,
}

fn index(parents: &Parents) -> ListenerIndex {
    let mut by_hostname = ahash::HashMap::<_, Vec<_>>::default();
    for listener in parents.values().flat_map(|parent| &parent.listeners).filter(|it| !it.sites.is_empty()) {
        by_hostname.entry(listener.spec.host.clone()).or_default().push(listener.id.clone());
    }
    by_hostname.into_iter().collect()
}

/// The listeners that cede `host`, which has these attachments.
pub(super) fn cessions<'a>(
    parents: &'a Parents,
    index: &ListenerIndex,
    host: &HostPattern,
    attachments: &'a [Arc<Attachment>],
) -> Vec<Cession<'a>> {
    let name = host.to_string();
    let by_hostname: Vec<_> =
        index.covering(Some(name.as_str()).filter(|_| *host != HostPattern::Any)).collect();
    if by_hostname.len() < 2 {
        return Vec::new();
    }
    let on = |id: &'a Arc<ListenerId>| attachments.iter().filter(move |it| it.listener == *id);
    let (mut holders, mut cessions) = (Vec::<(&Parent, &CheckedListener)>::new(), Vec::new());
    // The widest hostname first.
    for (parent, listener) in
        by_hostname.into_iter().rev().flatten().filter_map(|id| state::find(parents, id))
    {
        let shares_site =
            |(_, wider): &&(_, &CheckedListener)| wider.sites.iter().any(|it| listener.sites.contains(it));
        let keeper = holders.iter().rfind(shares_site).and_then(|(holder, wider)| {
            let keeper = sharing::oldest(on(&wider.id)).filter(|it| !sharing::is_solver_route(&it.route))?;
            let route = &keeper.route.owner;
            // The age of its own Gateway does not count: a route keeps its host when that is created again.
            let since = route.age_order().0;
            let has_claim = |it: &Arc<Attachment>| {
                it.route.owner.is_beside(route)
                    || it.hostname == *host && it.route.owner.age_order().0 < since
            };
            let keeps = !holder.object.is_beside(&parent.object)
                && !route.is_beside(&parent.object)
                && since < parent.since()
                && !on(&listener.id).any(has_claim);
            keeps.then_some(keeper)
        });
        match keeper {
            Some(keeper) => cessions.push(Cession { parent, listener, keeper }),
            None => holders.push((parent, listener)),
        }
    }
    cessions
}

impl GatewayState {
    /// Marks the hosts whose cessions depend on the listeners of the `changed` parents, in their old or new version.
    pub(super) fn track_cessions(&mut self, before: &Parents, changed: &[ObjectKey], dirty: &mut Dirty) {
        if changed.is_empty() {
            return;
        }
        self.by_hostname = index(&self.parents).into();
        let versions = changed.iter().flat_map(|key| [before.get(key), self.parents.get(key)]).flatten();
        let hostnames = versions.flat_map(|parent| &parent.listeners).map(|it| (it.spec.host.clone(), ()));
        // A listener without a hostname has no wider one.
        let hostnames: HostTree<()> = hostnames.filter(|(host, ())| *host != HostPattern::Any).collect();
        if !hostnames.is_empty() {
            let is_covered =
                |host: &&HostPattern| hostnames.covering(Some(&host.to_string())).next().is_some();
            dirty.hosts.extend(self.hosts.keys().filter(is_covered).cloned());
        }
    }
}
