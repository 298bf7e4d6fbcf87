//! Finds the objects that request issued certificates.
//!
//! A listener without `certificateRefs` requests one for its hostname, and its routes request one
//! for each host which that certificate does not cover. Any listener can request a spare.

use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_certs::map::HostCertificates;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_store::routes::gateway::ObjectKey;

use super::listeners::CheckedListener;
use super::parents::{CheckedParent, Parents};
use super::state::{self, Attachment, Dirty, GatewayState, HostState};
use crate::tls::holds::HeldCertificates;
use crate::tls::spare_requests::TlsUser;

impl GatewayState {
    /// Returns each object that requests a certificate for `host`, with the field that names it.
    /// Parents come before routes.
    pub fn certificate_requesters(&self, host: &HostPattern) -> Vec<(ObjectRef, String)> {
        let mut requesters = Vec::new();
        for (parent, listener) in self.requesting_listeners(host) {
            let index = parent.position_of(&listener.id.name).unwrap_or_default();
            let field = format!("spec.listeners[{index}].tls");
            requesters.push((parent.object.object(), field));
        }

        // Routes need no certificate of their own if a listener requests one for the wildcard.
        let is_covered = host
            .wildcard()
            .is_some_and(|wildcard| self.requesting_listeners(&wildcard).next().is_some());
        if !is_covered
            && *host != HostPattern::Any
            && let Some(state) = self.hosts.get(host)
        {
            for attachment in &state.attachments {
                if self.route_requests_certificate(state, attachment) {
                    requesters.push((attachment.route.owner.object(), "spec.hostnames".to_owned()));
                }
            }
        }
        requesters
    }

    /// Returns the certificates for `host` on the listeners that request one for it, or whose
    /// routes do.
    pub fn requested_certificates<'a>(
        &'a self,
        host: &'a HostPattern,
    ) -> impl Iterator<Item = &'a Arc<HostCertificates>> {
        let attachments = self
            .hosts
            .get(host)
            .into_iter()
            .flat_map(|it| &it.attachments);
        let of_routes = attachments
            .filter_map(|attachment| state::find(&self.parents, &attachment.listener))
            .filter(|(_, listener)| listener.requests_certificates());
        self.requesting_listeners(host)
            .chain(of_routes)
            .filter_map(|(_, listener)| listener.certificates.served.covering(host))
    }

    /// Marks as dirty the parents whose listeners may now prefer a file, an issued certificate or
    /// the default certificate to their own entries. `recertified` are the changed names in the SNI
    /// map.
    pub(super) fn follow_sni_map(
        &self,
        recertified: &[HostPattern],
        holds: &HeldCertificates,
        dirty: &mut Dirty,
    ) {
        // A listener with `certificateRefs` never uses the SNI map, and one without entries of its
        // own follows it anyway.
        let has_entries = |key: &&ObjectKey| {
            let mut listeners = self
                .parents
                .get(*key)
                .into_iter()
                .flat_map(|it| &it.listeners);
            listeners
                .any(|it| it.spec.uses_default_certificate() && !it.certificates.served.is_empty())
        };

        // A changed wildcard or default certificate can affect any listener with its own entries. A
        // changed exact name affects only parents with a hold, which keeps a previous certificate
        // in use, because nothing else hides the SNI map's entry.
        if recertified
            .iter()
            .any(|name| !matches!(name, HostPattern::Exact(_)))
        {
            dirty
                .parents
                .extend(self.parents.keys().filter(has_entries).cloned());
        } else if !recertified.is_empty() {
            dirty
                .parents
                .extend(holds.parents().into_iter().filter(has_entries).cloned());
        }

        // An Ingress's Secret may now hide a listener's file.
        for name in recertified {
            let listeners = self.requesting_listeners(name);
            dirty
                .parents
                .extend(listeners.map(|(_, listener)| listener.id.parent.clone()));
        }
    }

    /// Returns whether the route serves its host on a wider listener without `certificateRefs`.
    fn route_requests_certificate(&self, state: &HostState, attachment: &Arc<Attachment>) -> bool {
        let Some((_, listener)) = state::find(&self.parents, &attachment.listener) else {
            return false;
        };
        self.is_served(state, attachment)
            && listener.spec.host != attachment.host
            && listener.requests_certificates()
    }

    fn is_served(&self, state: &HostState, attachment: &Arc<Attachment>) -> bool {
        let Some(routes) = self.listeners.get(&attachment.listener) else {
            return false;
        };
        let mut unserved = state.unserved.iter();
        !routes.kept.contains_key(&attachment.host)
            && !unserved.any(|unserved| Arc::ptr_eq(unserved, attachment))
    }

    /// Returns the listeners that terminate TLS for `host`: those with exactly that hostname, and
    /// wider ones that have a route for it.
    pub(crate) fn tls_users<'a>(
        &'a self,
        host: &HostPattern,
        snapshot: &'a Snapshot,
    ) -> Vec<TlsUser<'a>> {
        // Each listener is paired with whether its route opts out of a spare, a certificate that is
        // issued in advance as a backup.
        let mut listeners = Vec::new();

        // A listener with an exact hostname needs a certificate for it even without routes. A wider
        // one only counts through its routes.
        if let HostPattern::Exact(_) = host {
            let ids = self.by_hostname.get(host).into_iter().flatten();
            listeners.extend(ids.map(|id| (id, false)));
        }
        for pattern in [Some(host.clone()), host.wildcard(), Some(HostPattern::Any)] {
            let Some(state) = pattern.and_then(|pattern| self.hosts.get(&pattern)) else {
                continue;
            };
            for attachment in &state.attachments {
                // A wildcard route counts for `host` only if its listener has a certificate for
                // that name. No route counts if an Ingress or another namespace keeps the host from
                // it (`is_served`).
                let is_named = attachment.host == *host
                    || state::find(&self.parents, &attachment.listener)
                        .is_some_and(|(_, listener)| may_have_name(listener, host));
                if is_named && self.is_served(state, attachment) {
                    let annotated = attachment.route.annotated.as_ref();
                    let declines = annotated.is_some_and(|set| set.host_effects.declines_spare);
                    listeners.push((&attachment.listener, declines));
                }
            }
        }

        let mut users = Vec::new();
        for (id, route_declines) in listeners {
            let Some((parent, listener)) = state::find(&self.parents, id) else {
                continue;
            };

            // A listener needs no certificate if it terminates no TLS, or if a more specific one
            // gets all handshakes for the name.
            if !listener.serves_tls() || !id.receives_handshakes(host, &listener.sites, snapshot) {
                continue;
            }

            let mut certificates = listener.certificates.served.covering(host);

            // A listener without references falls back to a file or an issued certificate, and then
            // to the default one.
            if certificates.is_none() && listener.spec.uses_default_certificate() {
                let common = snapshot.common_certificates(&host.to_string());
                certificates = common.or(Some(&snapshot.certificates.default));
            }
            users.push(TlsUser {
                object: parent.object.object(),
                field: "spec.listeners",
                certificates,
                secrets: listener
                    .spec
                    .certificates()
                    .iter()
                    .map(|it| &it.name)
                    .collect(),
                declines_spare: parent.declines_spare || route_declines,
            });
        }
        users
    }

    /// Returns the names that have a certificate on any listener, possibly with duplicates.
    pub fn certified_names(&self) -> impl Iterator<Item = &HostPattern> {
        let listeners = self.parents.values().flat_map(|parent| &parent.listeners);
        listeners.flat_map(CheckedListener::certified_names)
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
    ) -> impl Iterator<Item = (&CheckedParent, &CheckedListener)> {
        let ids = match host {
            HostPattern::Any => None,
            host => self.by_hostname.get(host),
        };
        ids.into_iter()
            .flatten()
            .filter_map(|id| state::find(&self.parents, id))
            .filter(|(_, listener)| listener.requests_certificates())
    }

    /// Returns the hosts whose certificate requesters may have changed in this compile. `before`
    /// are the previous parents.
    pub(super) fn changed_requests(
        &self,
        before: &Parents,
        dirty: &Dirty,
        settings: &Settings,
    ) -> Arc<[HostPattern]> {
        let mut hosts = Vec::new();
        for key in &dirty.parents {
            let old = before.get(key);
            let new = self.parents.get(key);

            // An unchanged parent keeps its `Arc`.
            if old.map(Arc::as_ptr) == new.map(Arc::as_ptr) {
                continue;
            }
            for listener in old
                .into_iter()
                .chain(new)
                .flat_map(|parent| &parent.listeners)
            {
                // A listener with `certificateRefs` only requests spares.
                if listener.requests_certificates()
                    || (settings.acme_spare && listener.serves_tls())
                {
                    hosts.push(listener.spec.host.clone());
                    hosts.extend(listener.certified_names().cloned());
                }
            }
        }

        hosts.extend(dirty.hosts.iter().cloned());
        hosts.into()
    }
}

/// Returns whether `listener` has a certificate for exactly `host`, or may have had one in a
/// reference that is now unusable.
fn may_have_name(listener: &CheckedListener, host: &HostPattern) -> bool {
    let served = &listener.certificates.served;
    served.contains(host)
        || (listener.certificates.resolved.is_err() && served.covering(host).is_none())
}
