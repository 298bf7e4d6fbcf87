//! Listeners without `certificateRefs` request a certificate for their hostname. Their routes request one for each
//! host that this does not cover.

use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;

use super::listeners::CheckedListener;
use super::parents::{Parent, Parents};
use super::state::{self, Attachment, Dirty, GatewayState};

impl GatewayState {
    /// Each object with the field that names `host`: first the parents, then the routes.
    pub fn certificate_requesters(&self, host: &HostPattern) -> Vec<(ObjectRef, String)> {
        let of_listeners = self.requesting_listeners(host).map(|(parent, listener)| {
            let index = parent.position_of(&listener.id.name).unwrap_or_default();
            (
                parent.object.object(),
                format!("spec.listeners[{index}].tls"),
            )
        });
        let routes = self
            .hosts
            .get(host)
            .filter(|_| *host != HostPattern::Any)
            .into_iter()
            .flat_map(|state| {
                let is_served = |attachment: &Arc<Attachment>| {
                    !state
                        .unserved
                        .iter()
                        .any(|unserved| Arc::ptr_eq(unserved, attachment))
                        && self
                            .listeners
                            .get(&attachment.listener)
                            .is_some_and(|it| !it.kept.contains_key(host))
                };
                state
                    .attachments
                    .iter()
                    .filter(move |attachment| is_served(attachment))
            });
        let is_covered = host
            .wildcard()
            .is_some_and(|it| self.requesting_listeners(&it).next().is_some());
        let routes = routes.filter(|attachment| {
            let listener = state::find(&self.parents, &attachment.listener);
            !is_covered
                && listener
                    .is_some_and(|(_, it)| it.spec.host != *host && it.requests_certificates())
        });
        of_listeners
            .chain(routes.map(|it| (it.route.owner.object(), "spec.hostnames".to_owned())))
            .collect()
    }

    pub fn requestable_hosts(&self) -> impl Iterator<Item = &HostPattern> {
        let listeners = self.parents.values().flat_map(|parent| &parent.listeners);
        listeners
            .map(|listener| &listener.spec.host)
            .chain(self.hosts.keys())
    }

    pub(super) fn requesting_listeners(
        &self,
        host: &HostPattern,
    ) -> impl Iterator<Item = (&Parent, &CheckedListener)> {
        let ids = self
            .by_hostname
            .get(host)
            .filter(|_| *host != HostPattern::Any)
            .into_iter()
            .flatten();
        ids.filter_map(|id| state::find(&self.parents, id))
            .filter(|(_, it)| it.requests_certificates())
    }

    /// The hosts whose requesters may differ from those `before` this compile.
    pub(super) fn changed_requests(&self, before: &Parents, dirty: &Dirty) -> Arc<[HostPattern]> {
        let versions = dirty
            .parents
            .iter()
            .map(|key| [before.get(key), self.parents.get(key)]);
        let changed = versions.filter(|[old, new]| old.map(Arc::as_ptr) != new.map(Arc::as_ptr));
        let listeners = changed
            .flatten()
            .flatten()
            .flat_map(|parent| &parent.listeners);
        let hostnames = listeners
            .filter(|it| it.requests_certificates())
            .map(|it| &it.spec.host);
        hostnames.chain(&dirty.hosts).cloned().collect()
    }
}
