//! Updates of the store. The setter of each kind adds, replaces or removes an object, maintains the indexes and
//! records the changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_certs::ocsp::OcspStatus;
use portcullis_snapshot::backends::clusters::ClusterKey;

use super::budget::Version;
use super::index::Index;
use super::objects::{
    ConfigMap, EndpointSlice, IngressClass, Kind, Object, ObjectName, Pod, PortProtocol, Secret,
    Service,
};
use super::references::{clusters_of, pem_hosts, service_of, staplable_leaf};
use super::table::{IndexUpdate, Table};
use super::{REVOCATION_LISTS, ROOT_CERTIFICATES, Store, gateways};
use crate::annotations::misplaced;
use crate::routes::references::Use;
use crate::routes::streams::{self, StreamService, StreamServices};
use crate::routes::{Class, Reference, RouteSet};

impl Store {
    pub(super) fn put(&mut self, object: Object) {
        let kind = object.kind();
        let name = object.metadata().name.clone();
        if kind == Kind::Ingress || kind.is_route() {
            self.ledger.closing.remove(&(kind, name.clone()));
        } else {
            self.set_refusal(&(kind, name.clone()), None);
        }
        // Often only the status changed, which the store does not keep.
        if self.has(&object) {
            return;
        }
        self.set_misplaced((kind, name.clone()), misplaced_on(&object));
        match object {
            Object::AuthorizationPolicy(new) => {
                self.changes.policies |= self.authorization_policies.put(new)
            }
            Object::PeerAuthentication(new) => {
                self.changes.policies |= self.peer_authentications.put(new)
            }
            Object::RequestAuthentication(new) => {
                self.changes.policies |= self.request_authentications.put(new)
            }
            Object::ReadyPolicy(new) => self.changes.policies |= self.ready_policies.put(new),
            Object::UnreadablePolicy(Kind::PeerAuthentication, _) => {
                self.changes.policies |= self.peer_authentications.put_unreadable(name);
            }
            Object::UnreadablePolicy(Kind::Authorization, _) => {
                self.changes.policies |= self.ready_policies.put_unreadable(name);
            }
            Object::UnreadablePolicy(_, _) => {
                self.changes.policies |= self.authorization_policies.put_unreadable(name);
            }
            Object::Gateway(_) | Object::ListenerSet(_) => self.put_parent(object),
            Object::BackendTlsPolicy(_) | Object::GatewayClass(_) | Object::ReferenceGrant(_) => {
                self.gateways.put(object, &mut self.changes)
            }
            Object::Pod(new) => self.set_pod(&name, Some(new.into())),
            Object::ConfigMap(new) => self.set_config_map(&name, Some(new.into())),
            Object::IngressClass(new) => self.set_ingress_class(&name, Some(new.into())),
            Object::Service(new) => self.set_service(&name, Some(new.into())),
            Object::EndpointSlice(new) => self.set_endpoint_slice(&name, Some(new.into())),
            Object::Secret(new) => self.put_secret(&name, new),
            Object::Ingress(new) => self.put_ingress(new),
            Object::GatewayRoute(new) => self.offer(Version::Route(new.route.into())),
            plain => self.set_plain(plain.kind(), &name, Some(plain)),
        }
    }

    /// Whether the store has an equal object. `false` for Secrets, which cannot be compared, and for kinds that
    /// are compared later.
    fn has(&self, object: &Object) -> bool {
        let name = &object.metadata().name;
        match object {
            Object::Pod(new) => self.pods.holds(name, new),
            Object::ConfigMap(new) => self.config_maps.holds(name, new),
            Object::IngressClass(new) => self.ingress_classes.holds(name, new),
            Object::Service(new) => self.services.holds(name, new),
            Object::EndpointSlice(new) => self.endpoint_slices.holds(name, new),
            _ => self.gateways.has(object),
        }
    }

    pub(super) fn remove(&mut self, kind: Kind, name: &ObjectName) {
        self.forget(&(kind, name.clone()));
        self.set_misplaced((kind, name.clone()), Vec::new());
        match kind {
            Kind::Authorization => self.changes.policies |= self.ready_policies.remove(name),
            Kind::AuthorizationPolicy => {
                self.changes.policies |= self.authorization_policies.remove(name)
            }
            Kind::PeerAuthentication => {
                self.changes.policies |= self.peer_authentications.remove(name)
            }
            Kind::RequestAuthentication => {
                self.changes.policies |= self.request_authentications.remove(name)
            }
            Kind::BackendTlsPolicy
            | Kind::Gateway
            | Kind::GatewayClass
            | Kind::ListenerSet
            | Kind::ReferenceGrant => self.gateways.remove(kind, name, &mut self.changes),
            Kind::Pod => self.set_pod(name, None),
            Kind::ConfigMap => self.set_config_map(name, None),
            Kind::IngressClass => self.set_ingress_class(name, None),
            Kind::Service => self.set_service(name, None),
            Kind::EndpointSlice => self.set_endpoint_slice(name, None),
            Kind::Secret => self.set_secret(name, None),
            Kind::Ingress => {
                self.shared_variables.forget(name);
                self.set_routes(name, None);
            }
            _ if kind.is_route() => self.gateways.remove(kind, name, &mut self.changes),
            _ => self.set_plain(kind, name, None),
        }
    }

    fn set_misplaced(&mut self, key: (Kind, ObjectName), found: Vec<Diagnostic>) {
        if !found.is_empty() {
            self.misplaced.insert(key.clone(), found);
        } else if self.misplaced.remove(&key).is_none() {
            return;
        }
        self.changes.misplaced.insert(key);
    }

    fn set_pod(&mut self, name: &ObjectName, new: Option<Arc<Pod>>) {
        for (pod, entry) in self.pods.replace(name, new) {
            for address in &pod.addresses {
                self.pods_by_address.file(*address, name, entry);
                self.changes.pods.insert(*address);
            }
            if !pod.listed.is_empty() {
                self.changes.policies = true;
                match entry {
                    IndexUpdate::In => self.listing_pods.insert(name.clone()),
                    IndexUpdate::Out => self.listing_pods.remove(name),
                };
            }
        }
    }

    fn set_config_map(&mut self, name: &ObjectName, new: Option<Arc<ConfigMap>>) {
        for (map, entry) in self.config_maps.replace(name, new) {
            if self.streams.tcp.config_map.as_ref() == Some(name) {
                self.streams.tcp.services = self.translate_services(&map, PortProtocol::Tcp, entry);
            }
            if self.streams.udp.config_map.as_ref() == Some(name) {
                self.streams.udp.services = self.translate_services(&map, PortProtocol::Udp, entry);
            }
            self.changes.trust |= is_about_trust(&map);
            self.changes.all_hosts |= self.header_maps.iter().flatten().any(|used| used == name);
            self.touch_references(Kind::ConfigMap, name);
        }
    }

    /// Indexes the services of a ConfigMap. `None` removes them.
    fn translate_services(
        &mut self,
        config_map: &ConfigMap,
        protocol: PortProtocol,
        entry: IndexUpdate,
    ) -> Option<Arc<StreamServices>> {
        let services = streams::translate(&config_map.metadata.name, &config_map.data, protocol);
        for cluster in services.services.iter().map(StreamService::cluster) {
            self.changes.clusters.insert(cluster.clone());
            self.streams
                .by_cluster
                .file(cluster, &services.config_map, entry);
        }
        self.changes.streams = true;
        (entry == IndexUpdate::In).then(|| services.into())
    }

    fn set_plain(&mut self, kind: Kind, name: &ObjectName, new: Option<Object>) {
        if self.plain.set(kind, name, new) {
            self.touch_references(kind, name);
            if kind == Kind::Namespace {
                self.changes.namespaces.insert(name.name.clone());
            }
        }
    }

    fn set_ingress_class(&mut self, name: &ObjectName, new: Option<Arc<IngressClass>>) {
        let versions: Vec<_> = self
            .ingress_classes
            .replace(name, new)
            .map(|(class, _)| class)
            .collect();
        if let [old, new] = &versions[..]
            && (&old.controller, old.default) == (&new.controller, new.default)
        {
            return;
        }
        let is_affected = |set: &&Arc<RouteSet>| match &set.class {
            Class::Named(class) => **class == *name.name,
            Class::Annotated(_) => false,
            Class::None => versions.iter().any(|class| class.default),
        };
        for set in self
            .routes
            .values()
            .filter(is_affected)
            .cloned()
            .collect::<Vec<_>>()
        {
            self.set_routes(set.name(), Some(set.clone()));
        }
    }

    fn set_service(&mut self, name: &ObjectName, new: Option<Arc<Service>>) {
        for (service, entry) in self.services.replace(name, new) {
            for address in &service.addresses {
                self.services_by_address.file(*address, name, entry);
                self.changes.services.insert(*address);
            }
            self.touch_service(name);
            self.gateways
                .touch((Kind::Service, name.clone()), &mut self.changes);
            self.changes.gateways |= service
                .metadata
                .labels
                .contains_key(gateways::SERVICE_LABEL);
        }
    }

    fn set_endpoint_slice(&mut self, name: &ObjectName, new: Option<Arc<EndpointSlice>>) {
        let after = new.as_deref().and_then(service_of);
        let old = self
            .endpoint_slices
            .replace(name, new)
            .find(|(_, entry)| *entry == IndexUpdate::Out);
        let before = old.and_then(|(old, _)| service_of(&old));
        let has_moved = before != after;
        for (service, entry) in [
            (before.filter(|_| has_moved), IndexUpdate::Out),
            (after, IndexUpdate::In),
        ] {
            let Some(service) = service else { continue };
            self.touch_service(&service);
            self.gateways
                .touch((Kind::EndpointSlice, service.clone()), &mut self.changes);
            if has_moved {
                self.slices_by_service.file(service, name, entry);
            }
        }
    }

    fn put_secret(&mut self, name: &ObjectName, new: Secret) {
        // The pool may have dropped the previous chain.
        self.secrets
            .get(name)
            .into_iter()
            .for_each(|old| self.intermediates.learn(old));
        let new = self.intermediates.complete(&new).unwrap_or(new);
        self.intermediates.learn(&new);
        self.set_secret(name, Some(new.into()));
    }

    pub(super) fn set_secret(&mut self, name: &ObjectName, new: Option<Arc<Secret>>) {
        for (secret, entry) in self.secrets.replace(name, new) {
            for host in pem_hosts(&secret) {
                self.changes.certificates.insert(host.clone());
                self.pem_pairs_by_name.file(host, name, entry);
            }
            if let Some(leaf) = staplable_leaf(&secret) {
                self.secrets_by_leaf.file(leaf, name, entry);
            }
            self.touch_secret(name);
        }
    }

    pub(super) fn set_routes(&mut self, name: &ObjectName, new: Option<Arc<RouteSet>>) {
        for (set, entry) in self.routes.replace(name, new) {
            if set
                .rules()
                .any(|rule| rule.effects.backend.by_service == Some(true))
            {
                entry.count(&mut self.routes_by_service);
            }
            if set.effects.oidc.is_some() {
                entry.count(&mut self.logins);
            }
            self.shared_variables.touch(&set);
            let effects = &set.host_effects;
            self.changes
                .hosts
                .extend(aliases_of(&self.aliasing_by_host, &self.routes, &set));
            for host in set.hosts.iter().map(|rules| &rules.host) {
                if !effects.aliases.is_empty() {
                    self.aliasing_by_host.file(host.clone(), name, entry);
                }
                self.changes.hosts.insert(host.clone());
                self.routes_by_host.file(host.clone(), name, entry);
            }
            for host in &effects.aliases {
                self.changes.hosts.insert(host.clone());
                self.routes_by_alias.file(host.clone(), name, entry);
            }
            for host in &effects.redirected {
                self.changes.hosts.insert(host.clone());
                self.routes_by_redirected_host
                    .file(host.clone(), name, entry);
            }
            for reference in &set.references {
                self.routes_by_reference
                    .file(reference.clone(), name, entry);
            }
            for cluster in clusters_of(&set) {
                self.changes.clusters.insert(cluster.clone());
                self.routes_by_cluster.file(cluster, name, entry);
            }
            self.changes.ingresses.insert(name.clone());
        }
    }

    /// Hosts may wait for a new state of their certificate's OCSP status. If only the staple changed, no host is
    /// affected.
    pub(super) fn put_staple(&mut self, status: Arc<OcspStatus>) {
        let leaf = status.fingerprint;
        let before = self.staples.insert(leaf, status.clone());
        if before.as_ref() == Some(&status) {
            return;
        }
        self.changes.staples.insert(leaf);
        if before.is_none_or(|before| before.state != status.state) {
            let secrets: Vec<_> = self.secrets_by_leaf.get(&leaf).cloned().collect();
            secrets.iter().for_each(|secret| self.touch_secret(secret));
        }
    }

    fn touch_service(&mut self, service: &ObjectName) {
        self.changes.mesh_services.insert(service.clone());
        self.changes
            .clusters
            .extend(self.gateways.clusters_of(service).cloned());
        for index in [&self.routes_by_cluster, &self.streams.by_cluster] {
            let clusters = index.range(ClusterKey::first_of(service));
            self.changes
                .clusters
                .extend(clusters.take_while(|key| key.service == *service).cloned());
        }
        self.changes.clusters.extend(
            self.backends_of_settings
                .iter()
                .filter(|key| key.service == *service)
                .cloned(),
        );
    }

    pub(super) fn touch_secret(&mut self, secret: &ObjectName) {
        self.touch_references(Kind::Secret, secret);
        self.changes.policies |= self
            .request_authentications
            .active()
            .any(|it| it.ca_secret().as_ref() == Some(secret));
        let pem_hosts = self.secrets.get(secret).map(|secret| pem_hosts(secret));
        self.changes
            .certificates
            .extend(pem_hosts.into_iter().flatten());
        self.changes.secrets.insert(secret.clone());
    }

    /// Records the changes for all route sets that refer to an object.
    pub(super) fn touch_references(&mut self, kind: Kind, name: &ObjectName) {
        self.gateways.touch((kind, name.clone()), &mut self.changes);
        for used_for in [Use::Certificates, Use::Routes] {
            let reference = Reference {
                kind,
                name: name.clone(),
                used_for,
            };
            for set in self
                .routes_by_reference
                .get(&reference)
                .filter_map(|name| self.routes.get(name))
            {
                let hosts = set.hosts.iter().map(|rules| rules.host.clone());
                let hosts = hosts.chain(aliases_of(&self.aliasing_by_host, &self.routes, set));
                match used_for {
                    Use::Certificates => {
                        self.changes.certificates.extend(hosts);
                        self.changes
                            .certificates
                            .extend(set.host_effects.redirected.iter().cloned());
                    }
                    Use::Routes => {
                        self.changes.hosts.extend(hosts);
                        self.changes.ingresses.insert(set.name().clone());
                    }
                }
            }
        }
    }
}

/// Access annotations on an object above routes, where other implementations read them.
fn misplaced_on(object: &Object) -> Vec<Diagnostic> {
    use Kind::{Gateway, GatewayClass, IngressClass, ListenerSet, Namespace};
    if !matches!(
        object.kind(),
        Gateway | GatewayClass | IngressClass | ListenerSet | Namespace
    ) {
        return Vec::new();
    }
    let metadata = object.metadata();
    let about = ObjectRef::new(object.kind(), &metadata.name);
    let mut found = misplaced::wrong_object(&about, &metadata.annotations, &metadata.labels);
    if let Object::Gateway(gateway) = object {
        found.extend(misplaced::in_infrastructure(
            &about,
            &gateway.service_annotations,
        ));
    }
    found
}

/// Aliases of the hosts of `set`.
fn aliases_of(
    aliasing: &Index<HostPattern>,
    routes: &Table<RouteSet>,
    set: &RouteSet,
) -> impl Iterator<Item = HostPattern> {
    let names: BTreeSet<_> = set
        .hosts
        .iter()
        .flat_map(|rules| aliasing.get(&rules.host))
        .collect();
    let sets = names.into_iter().filter_map(|name| routes.get(name));
    sets.flat_map(|set| set.host_effects.aliases.iter().cloned())
}

/// Whether it may contain root certificates or revocation lists of the mesh.
fn is_about_trust(map: &ConfigMap) -> bool {
    [ROOT_CERTIFICATES, REVOCATION_LISTS]
        .iter()
        .any(|key| map.data.contains_key(*key))
}
