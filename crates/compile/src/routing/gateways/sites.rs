//! Replaces the listeners of changed Gateways and ListenerSets in the snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::routing::gateways::{Listener, ListenerMode, SiteKey, UdpListener};
use portcullis_snapshot::routing::hosts::{Host, RouteAction};
use portcullis_snapshot::routing::paths::PathMap;
use portcullis_store::Store;

use super::listeners::CheckedListener;
use super::parents::Parents;
use super::protocol::Protocol;
use super::sharing;
use super::state::{self, Dirty, ListenerRoutes};
use crate::Compiled;
use crate::backends::clusters::compile_datagram_cluster;
use crate::tls::staples::StapleChanges;

impl Compiled {
    pub(super) fn update_sites(
        &mut self,
        store: &Store,
        before: &Parents,
        staples: &mut StapleChanges,
        dirty: &mut Dirty,
    ) {
        dirty
            .parents
            .extend(std::mem::take(&mut self.gateways.with_solvers));
        let after = self.gateways.parents.clone();
        // All are removed first, because a hostname can move from one object to another.
        for listener in listeners(before, dirty) {
            self.remove_listener(listener);
        }
        for listener in listeners(&after, dirty) {
            self.add_listener(store, listener);
        }
        for key in &dirty.parents {
            let [old, new] = [before, &after].map(|parents| parents.get(key));
            if old.map(Arc::as_ptr) == new.map(Arc::as_ptr) {
                continue;
            }
            let [old, new] = [old, new].map(|parent| {
                let served = parent
                    .into_iter()
                    .flat_map(|it| &it.listeners)
                    .filter(|it| !it.sites.is_empty());
                served.flat_map(|listener| &listener.certificates.served)
            });
            new.for_each(|certificates| self.replace_leaves(staples, None, Some(certificates)));
            old.for_each(|certificates| self.replace_leaves(staples, Some(certificates), None));
        }
        for host in self.gateways.challenged.clone() {
            self.add_solver(store, SiteKey::Http, &host);
            self.add_solver(store, SiteKey::Https, &host);
        }
        let solving = self
            .gateways
            .with_solvers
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
        self.replaced_listeners = BTreeSet::from_iter(replaced).into_iter().collect();
    }

    fn remove_listener(&mut self, listener: &CheckedListener) {
        if self
            .gateways
            .listeners
            .get(&listener.id)
            .is_some_and(|it| it.attached == 0 && it.ceded.is_empty())
        {
            self.gateways.listeners.remove(&listener.id);
        }
        match listener.protocol {
            Some(Protocol::Udp) => self.set_udp_listener(listener, None),
            _ => self.set_listener(listener, None),
        }
    }

    fn add_listener(&mut self, store: &Store, listener: &CheckedListener) {
        let routes = self
            .gateways
            .listeners
            .get(&listener.id)
            .cloned()
            .unwrap_or_default();
        let mode = match listener.protocol {
            Some(Protocol::Http | Protocol::Https) => ListenerMode::Http,
            Some(Protocol::TlsPassthrough) => ListenerMode::TlsPassthrough,
            Some(Protocol::TlsTerminate) => ListenerMode::TlsTerminate,
            Some(Protocol::Tcp) => ListenerMode::Tcp,
            Some(Protocol::Udp) => {
                return self
                    .set_udp_listener(listener, Some(self.udp_listener(store, listener, &routes)));
            }
            None => return,
        };
        let served = Listener {
            id: listener.id.to_string().into(),
            hosts: routes.hosts.clone(),
            certificates: listener
                .certificates
                .served
                .iter()
                .filter(|_| listener.accepted.is_ok())
                .cloned()
                .collect(),
            uses_default_certificate: listener.accepted.is_ok()
                && listener.spec.uses_default_certificate(),
            tls: listener
                .clients
                .as_ref()
                .and_then(|clients| clients.auth.check()?.policy.clone()),
            mode,
            backends: routes.backends.clone(),
            ceded: (!routes.ceded.is_empty())
                .then(|| routes.ceded.keys().map(|it| (it.clone(), ())).collect()),
            guards: listener
                .for_routes
                .as_ref()
                .and_then(|it| it.guards().cloned()),
            filters: listener
                .filters
                .as_ref()
                .map(|(filters, _)| filters.clone()),
        };
        self.set_listener(listener, Some(served.into()));
    }

    fn set_listener(&mut self, listener: &CheckedListener, served: Option<Arc<Listener>>) {
        let sites = &mut Arc::make_mut(&mut self.snapshot.gateways).0;
        for key in &listener.sites {
            let site = Arc::make_mut(sites.entry(*key).or_default());
            site.is_tls = listener.protocol.is_some_and(Protocol::is_tls);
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

    /// The Ingress of a solver is more specific than a route for a wildcard, and would take all requests for its host.
    /// The listener therefore gets that host with only the challenges, and other paths fall through to the wildcard.
    fn add_solver(&mut self, store: &Store, site: SiteKey, host: &HostPattern) -> Option<()> {
        let name = self
            .snapshot
            .hosts
            .get(host)
            .filter(|it| sharing::is_solver(it))?
            .pattern
            .to_string();
        let current = self.snapshot.gateways.site(site)?.listener(Some(&name))?;
        let wider = current
            .hosts
            .covering(Some(&name))
            .next()
            .filter(|it| it.pattern != *host)?;
        let mut ids = self
            .gateways
            .hosts
            .get(&wider.pattern)?
            .attachments
            .iter()
            .map(|it| &it.listener);
        let parents = self.gateways.parents.clone();
        let (_, listener) = state::find(&parents, ids.find(|id| id.to_string() == *current.id)?)?;
        let routes = PathMap::new(sharing::challenges(
            store,
            &self.snapshot.hosts,
            host,
            listener,
        ));
        let challenges = Host {
            has_tls: wider.has_tls,
            tls: wider.tls.clone(),
            location_route: wider.location_route.clone(),
            owner: wider.owner.clone(),
            ..Host::new(
                host.clone(),
                routes,
                wider.client_auth.clone(),
                wider.snippet.clone(),
            )
        };
        let mut served = Listener::clone(current);
        served.hosts.insert(host.clone(), challenges.into());
        self.set_listener(listener, Some(served.into()));
        self.gateways
            .with_solvers
            .insert(listener.id.parent.clone());
        Some(())
    }
}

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
