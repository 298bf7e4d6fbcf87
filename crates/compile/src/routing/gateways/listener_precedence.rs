//! Hosts that a listener leaves to a wider one.
//!
//! A request goes to the listener with the most specific hostname, even if that has no route for it. A listener of
//! another namespace could thus take the host of an older route. It cedes that host instead, unless the namespace of
//! the route attaches to it too, or it has an even older route for the host.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::routing::host_tree::HostTree;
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

fn served(parent: &Parent) -> impl Iterator<Item = &CheckedListener> {
    parent
        .listeners
        .iter()
        .filter(|listener| !listener.sites.is_empty())
}

/// The listeners that cede `host`, which has these attachments.
pub(super) fn cessions<'a>(
    parents: &'a Parents,
    index: &ListenerIndex,
    host: &HostPattern,
    attachments: &'a [Arc<Attachment>],
) -> Vec<Cession<'a>> {
    let name = host.to_string();
    let by_hostname: Vec<_> = index
        .covering(Some(name.as_str()).filter(|_| *host != HostPattern::Any))
        .collect();
    if by_hostname.len() < 2 {
        return Vec::new();
    }
    let on = |id: &'a Arc<ListenerId>| attachments.iter().filter(move |it| it.listener == *id);
    let mut holders = Vec::<(&Parent, &CheckedListener)>::new();
    let mut cessions = Vec::new();
    // The widest hostname first.
    for (parent, listener) in by_hostname
        .into_iter()
        .rev()
        .flatten()
        .filter_map(|id| state::find(parents, id))
    {
        let shares_site = |(_, wider): &&(_, &CheckedListener)| {
            wider.sites.iter().any(|it| listener.sites.contains(it))
        };
        let keeper = holders
            .iter()
            .rfind(shares_site)
            .and_then(|(holder, wider)| {
                let keeper = sharing::oldest(on(&wider.id))
                    .filter(|it| !sharing::is_solver_route(&it.route))?;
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
            Some(keeper) => cessions.push(Cession {
                parent,
                listener,
                keeper,
            }),
            None => holders.push((parent, listener)),
        }
    }
    cessions
}

impl GatewayState {
    pub(super) fn rebuild_index(&mut self) {
        let mut by_hostname = ahash::HashMap::<_, Vec<_>>::default();
        for listener in self.parents.values().flat_map(|parent| served(parent)) {
            by_hostname
                .entry(listener.spec.host.clone())
                .or_default()
                .push(listener.id.clone());
        }
        self.by_hostname = Arc::new(by_hostname.into_iter().collect());
    }

    /// The same result, in a time that depends only on the `changed` parents.
    pub(super) fn update_index(&mut self, before: &Parents, changed: &[ObjectKey]) {
        for key in changed {
            let index = Arc::make_mut(&mut self.by_hostname);
            for listener in before
                .get(key)
                .into_iter()
                .flat_map(|parent| served(parent))
            {
                let mut ids = index.remove(&listener.spec.host).unwrap_or_default();
                ids.retain(|id| *id != listener.id);
                if !ids.is_empty() {
                    index.insert(listener.spec.host.clone(), ids);
                }
            }
            for listener in self
                .parents
                .get(key)
                .into_iter()
                .flat_map(|parent| served(parent))
            {
                let mut ids = index.remove(&listener.spec.host).unwrap_or_default();
                ids.insert(
                    ids.partition_point(|id| id.parent <= *key),
                    listener.id.clone(),
                );
                index.insert(listener.spec.host.clone(), ids);
            }
        }
    }

    /// Marks the hosts whose cessions depend on the listeners of the `changed` parents, in their old or new version.
    pub(super) fn track_cessions(
        &self,
        before: &Parents,
        changed: &[ObjectKey],
        dirty: &mut Dirty,
    ) {
        let versions = changed
            .iter()
            .flat_map(|key| [before.get(key), self.parents.get(key)])
            .flatten();
        let mut wildcards = HostTree::default();
        for host in versions
            .flat_map(|parent| &parent.listeners)
            .map(|listener| &listener.spec.host)
        {
            match host {
                HostPattern::Exact(_) if self.has_host(host) => {
                    _ = dirty.hosts.insert(host.clone())
                }
                HostPattern::Wildcard(_) => wildcards.insert(host.clone(), ()),
                // A listener without a hostname has no wider one.
                HostPattern::Exact(_) | HostPattern::Any => {}
            }
        }
        if !wildcards.is_empty() {
            let is_covered =
                |host: &&HostPattern| wildcards.covering(Some(&host.to_string())).next().is_some();
            dirty
                .hosts
                .extend(self.hosts.keys().filter(is_covered).cloned());
        }
    }
}
