//! Replaces the listeners of changed Gateways and ListenerSets in the snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_certs::map::HostCertificates;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::gateways::{
    Listener, ListenerMode, RoutingApi, SiteKey, UdpListener,
};
use portcullis_snapshot::routing::hosts::{HostConfig, RouteAction};
use portcullis_snapshot::routing::paths::PathMap;
use portcullis_store::Store;

use super::GatewayCompiler;
use super::listeners::CheckedListener;
use super::parents::{CheckedParent, Parents};
use super::protocol::ListenerProtocol;
use super::sharing;
use super::state::{self, Dirty, ListenerRoutes};
use crate::backends::clusters::compile_datagram_cluster;
use crate::tls::staples::LeafChanges;

impl GatewayCompiler<'_> {
    /// Returns the hostnames whose listener may have been added, replaced or removed.
    pub(super) fn update_sites(
        &mut self,
        store: &Store,
        before: &Parents,
        leaves: &mut LeafChanges,
        dirty: &mut Dirty,
    ) -> Arc<[(SiteKey, HostPattern)]> {
        // These listeners are rebuilt, to drop the ACME challenges that have finished.
        dirty
            .parents
            .extend(std::mem::take(&mut self.state.with_challenge_hosts));
        let after = self.state.parents.clone();

        // All listeners are removed before any is added, because a hostname can move from one
        // object to another.
        for listener in listeners(before, dirty) {
            self.remove_listener(listener);
        }
        for listener in listeners(&after, dirty) {
            self.add_listener(store, listener);
        }
        for key in &dirty.parents {
            replace_leaves(leaves, before.get(key), after.get(key));
        }

        // A challenge host has only Ingresses for ACME challenges. It must be added to the listener
        // that would otherwise lose the host to it, on both ports that listeners share with
        // Ingresses.
        for host in self.state.challenged.clone() {
            self.add_challenge_host(store, SiteKey::Http, &host);
            self.add_challenge_host(store, SiteKey::Https, &host);
        }

        // Listeners that received a challenge host have changed too.
        let solving = self
            .state
            .with_challenge_hosts
            .iter()
            .filter_map(|key| after.get(key));
        let replaced = listeners(before, dirty)
            .chain(listeners(&after, dirty))
            .chain(solving.flat_map(|parent| &parent.listeners))
            .flat_map(|listener| {
                listener
                    .sites
                    .iter()
                    .map(|site| (*site, listener.spec.host.clone()))
            });
        BTreeSet::from_iter(replaced).into_iter().collect()
    }

    fn remove_listener(&mut self, listener: &CheckedListener) {
        if self
            .state
            .listeners
            .get(&listener.id)
            .is_some_and(|routes| routes.attached == 0 && routes.ceded.is_empty())
        {
            self.state.listeners.remove(&listener.id);
        }
        match listener.protocol {
            Some(ListenerProtocol::Udp) => self.set_udp_listener(listener, None),
            _ => self.set_listener(listener, None),
        }
    }

    /// Adds a listener and its compiled routes to the snapshot, on each of its sites (local ports).
    fn add_listener(&mut self, store: &Store, listener: &CheckedListener) {
        let routes = self
            .state
            .listeners
            .get(&listener.id)
            .cloned()
            .unwrap_or_default();
        let mode = match listener.protocol {
            Some(ListenerProtocol::Http | ListenerProtocol::Https) => ListenerMode::Http,
            Some(ListenerProtocol::TlsPassthrough) => ListenerMode::TlsPassthrough,
            Some(ListenerProtocol::TlsTerminate) => ListenerMode::TlsTerminate,
            Some(ListenerProtocol::Tcp) => ListenerMode::Tcp,
            Some(ListenerProtocol::Udp) => {
                // UDP listeners have their own table in the snapshot.
                let served = self.udp_listener(store, listener, &routes);
                self.set_udp_listener(listener, Some(served));
                return;
            }
            // The protocol is not supported, which the listener's status reports.
            None => return,
        };

        // A listener that is not accepted keeps its hostname, but presents no certificate.
        let is_accepted = listener.accepted.is_ok();
        let certificates = is_accepted.then(|| listener.certificates.served.clone());

        // Ceded hosts are those that this listener leaves to a wider listener with an older route.
        let ceded = routes.ceded.keys().map(|host| (host.clone(), ()));
        let parent = self.state.parents.get(&listener.id.parent);
        let served = Listener {
            id: listener.id.to_string().into(),
            gateway: parent.map(|parent| parent.gateway_name().clone()),
            api: RoutingApi::Gateway,
            hosts: routes.hosts.clone(),
            certificates: certificates.unwrap_or_default(),
            uses_default_certificate: is_accepted && listener.spec.uses_default_certificate(),
            // The policy that requests client certificates already includes the listener's own
            // options.
            tls: listener
                .clients
                .as_ref()
                .and_then(|clients| clients.auth.check()?.policy.clone())
                .or_else(|| listener.own_policy().cloned()),
            mode,
            backends: routes.backends.clone(),
            // These two counts apply only to Ingresses.
            passthrough_hosts: 0,
            policy_hosts: 0,
            ceded: (!routes.ceded.is_empty()).then(|| Box::new(ceded.collect())),
            guards: listener
                .for_routes
                .as_ref()
                .and_then(|options| options.guards().cloned()),
            filters: listener
                .filters
                .as_ref()
                .map(|(filters, _)| filters.clone()),
        };
        self.set_listener(listener, Some(served.into()));
    }

    fn set_listener(&mut self, listener: &CheckedListener, served: Option<Arc<Listener>>) {
        let Some(placement) = &listener.placement else {
            return;
        };

        let sites = &mut Arc::make_mut(&mut self.snapshot.gateways).0;
        for key in &listener.sites {
            let site = Arc::make_mut(sites.entry(*key).or_default());
            site.address = placement.address_of(*key);
            site.port = listener.spec.port;
            site.is_tls = listener.protocol.is_some_and(ListenerProtocol::is_tls);
            site.set(&listener.spec.host, served.clone());
            if site.listeners.is_empty() {
                sites.remove(key);
            }
        }
    }

    fn set_udp_listener(&mut self, listener: &CheckedListener, served: Option<UdpListener>) {
        let listeners = &mut Arc::make_mut(&mut self.snapshot.udp_listeners).0;
        for key in &listener.sites {
            let SiteKey::Own(address) = key else { continue };
            match &served {
                Some(served) => listeners.insert(*address, served.clone()),
                None => listeners.remove(address),
            };
        }
    }

    /// Builds a UDP listener. It carries its own endpoints, because the snapshot's clusters are for
    /// TCP ports.
    fn udp_listener(
        &self,
        store: &Store,
        listener: &CheckedListener,
        routes: &ListenerRoutes,
    ) -> UdpListener {
        let route = routes.backends.covering(None).next().cloned();
        let actions = route.iter().flat_map(|to| match &to.route.action {
            RouteAction::Split(split) => split.routes().map(|leg| &leg.action).collect(),
            action => vec![action],
        });

        let clusters = actions.filter_map(|action| {
            let RouteAction::Forward(key) = action else {
                return None;
            };
            Some((
                key.clone(),
                compile_datagram_cluster(store, &self.snapshot.settings, key, None).0,
            ))
        });
        UdpListener {
            id: listener.id.to_string().into(),
            clusters: ClusterMap(clusters.collect()),
            route,
        }
    }

    /// Adds `host` to the listener that serves it through a wildcard route, if its Ingresses have
    /// only ACME challenges. Returns `None` if that does not apply.
    ///
    /// Such an Ingress is more specific than the wildcard route, and would take all requests for
    /// its host. So the listener gets the host with just the challenge paths, and other paths fall
    /// through to the wildcard.
    fn add_challenge_host(
        &mut self,
        store: &Store,
        site: SiteKey,
        host: &HostPattern,
    ) -> Option<()> {
        let name = self
            .snapshot
            .ingresses
            .hosts
            .get(host)
            .filter(|host| sharing::is_challenge_host(host))?
            .pattern
            .to_string();
        let current = self.snapshot.gateways.listener(site, Some(&name))?;

        // A route for exactly this host already includes the challenges.
        let wider = current
            .hosts
            .covering(Some(&name))
            .next()
            .filter(|wider| wider.pattern != *host)?;

        // The snapshot has only the listener's name, so find the checked listener through the wider
        // host's attachments.
        let mut ids = self
            .state
            .hosts
            .get(&wider.pattern)?
            .attachments
            .iter()
            .map(|attachment| &attachment.listener);
        let parents = self.state.parents.clone();
        let (_, listener) = state::find(&parents, ids.find(|id| id.to_string() == *current.id)?)?;

        let routes = PathMap::new(sharing::challenges(
            store,
            &self.snapshot.ingresses.hosts,
            host,
            listener,
        ));

        // The new host hides the wildcard's host-wide options, so it must copy them.
        let challenges = HostConfig {
            has_tls: wider.has_tls,
            tls: wider.tls.clone(),
            client_request: wider.client_request.clone(),
            location_route: wider.location_route.clone(),
            owner: wider.owner.clone(),
            ..HostConfig::new(
                host.clone(),
                routes,
                wider.client_auth.clone(),
                wider.snippet.clone(),
            )
        };

        let mut served = Listener::clone(current);
        served.hosts.insert(host.clone(), challenges.into());
        self.set_listener(listener, Some(served.into()));
        self.state
            .with_challenge_hosts
            .insert(listener.id.parent.clone());
        Some(())
    }
}

/// Updates a parent's certificates in the set that gets OCSP staples and revocation checks.
fn replace_leaves(
    leaves: &mut LeafChanges,
    old: Option<&Arc<CheckedParent>>,
    new: Option<&Arc<CheckedParent>>,
) {
    if old.map(Arc::as_ptr) == new.map(Arc::as_ptr) {
        return;
    }
    for certificates in served_certificates(new) {
        leaves.add(certificates);
    }
    for certificates in served_certificates(old) {
        leaves.remove(certificates);
    }
}

fn served_certificates(
    parent: Option<&Arc<CheckedParent>>,
) -> impl Iterator<Item = &Arc<HostCertificates>> {
    parent
        .into_iter()
        .flat_map(|parent| &parent.listeners)
        .filter(|listener| !listener.sites.is_empty())
        .flat_map(|listener| listener.certificates.served.iter())
}

/// Returns the listeners of the dirty parents.
fn listeners<'a>(
    parents: &'a Parents,
    dirty: &'a Dirty,
) -> impl Iterator<Item = &'a CheckedListener> {
    dirty
        .parents
        .iter()
        .filter_map(|key| parents.get(key))
        .flat_map(|parent| &parent.listeners)
}
