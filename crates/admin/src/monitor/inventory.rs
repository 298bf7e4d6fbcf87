//! Facts from the store that explain a problem, but that the data plane does not need. The cost of
//! an update depends on the size of the change.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::diagnostics::{CertificateWriter, Diagnostic, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::shared_map::SharedMap;
use portcullis_compile::not_ready_endpoints;

use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_store::objects::BackendTlsPolicy;
use portcullis_store::objects::gateway::ListenerSpec;
use portcullis_store::{Changes, Store};

/// Records endpoints that are not ready, what writes each certificate, and where listeners are
/// defined.
#[derive(Clone, Default)]
pub struct Inventory {
    not_ready: SharedMap<ClusterKey, Arc<[SocketAddr]>>,

    /// The cert-manager Certificate that owns each Secret.
    certificates: SharedMap<ObjectName, Arc<str>>,
    pub files: CertificatePaths,
    /// The listeners of each Gateway and ListenerSet, sorted by name. The key is the prefix of
    /// their IDs.
    listeners: SharedMap<Arc<str>, Arc<[ListenerSource]>>,
    tls_policies: SharedMap<ObjectName, Arc<BackendTlsPolicy>>,
}

/// The certificate files in a manifest folder, keyed by the Secret that each stands for.
#[derive(Clone, Debug, Default)]
pub struct CertificatePaths {
    paths: SharedMap<ObjectName, Arc<PathBuf>>,
    /// The number of deletions since `paths` was last pruned.
    deletions: usize,
}

impl CertificatePaths {
    /// Updates the path for one Secret. A deleted file stays for a while, because its certificate
    /// is served for the grace period.
    fn update(&mut self, name: &ObjectName, store: &Store) {
        const MAX_DELETIONS: usize = 1000;

        match store.secret(name).map(|secret| secret.file.clone()) {
            // A mounted file is already named by its path.
            Some(Some(file)) if !name.is_path() => drop(self.paths.insert(name.clone(), file)),
            Some(_) => drop(self.paths.remove(name)),
            None => self.deletions += 1,
        }

        if self.deletions > MAX_DELETIONS {
            self.deletions = 0;
            for (name, _) in self.paths.clone().iter() {
                if store.secret(name).is_none() {
                    self.paths.remove(name);
                }
            }
        }
    }

    pub fn path_of(&self, secret: &ObjectName) -> Option<String> {
        Some(self.paths.get(secret)?.display().to_string())
    }

    pub fn path_of_object(&self, object: &ObjectRef) -> Option<String> {
        if object.kind != Kind::Secret {
            return None;
        }
        self.path_of(&object.id)
    }
}

/// Where a listener of the Gateway API is defined.
#[derive(Clone)]
pub struct ListenerSource {
    spec: Arc<ListenerSpec>,
    pub owner: ObjectRef,
    /// The position in `spec.listeners`.
    index: usize,
}

impl ListenerSource {
    pub fn field(&self) -> String {
        format!("spec.listeners[{}]", self.index)
    }

    pub fn host(&self) -> &HostPattern {
        &self.spec.host
    }
}

impl Inventory {
    /// Refreshes the facts about the changed objects.
    pub fn update(&mut self, store: &Store, changes: &Changes) {
        for key in &changes.clusters {
            let addresses = not_ready_endpoints(store, key);

            // Only backends with endpoints that are not ready have an entry.
            if addresses.is_empty() {
                self.not_ready.remove(key);
            } else {
                self.not_ready
                    .insert(key.clone(), addresses.into_iter().collect());
            }
        }

        for name in &changes.secrets {
            let secret = store.secret(name);
            self.files.update(name, store);

            // A Secret that cert-manager writes is repaired through its Certificate, so that name
            // is remembered.
            match secret.and_then(|secret| secret.cert_manager_certificate()) {
                Some(certificate) => self.certificates.insert(name.clone(), certificate.into()),
                None => self.certificates.remove(name),
            };
        }

        self.update_tls_policies(store, changes);

        // The flag does not say which Gateways have changed, so the listeners of all of them are
        // read again.
        if changes.gateways {
            self.update_gateways(store);
        }
        for name in &changes.listener_sets {
            let set = store.gateways().listener_set(name);
            self.set_listeners(
                ObjectRef::new(Kind::ListenerSet, name),
                set.map_or(&[], |set| &set.listeners),
            );
        }
    }

    fn update_tls_policies(&mut self, store: &Store, changes: &Changes) {
        for (kind, name) in &changes.gateway_objects {
            if *kind != Kind::BackendTlsPolicy {
                continue;
            }
            match store.gateways().tls_policy(name) {
                Some(policy) => self.tls_policies.insert(name.clone(), policy.clone()),
                None => self.tls_policies.remove(name),
            };
        }
    }

    fn update_gateways(&mut self, store: &Store) {
        let objects = store.gateways();
        let sets = objects
            .gateways()
            .into_iter()
            .flat_map(|gateway| objects.sets_of(&gateway.metadata.name));
        let gateways = objects
            .gateways()
            .into_iter()
            .map(|gateway| (Kind::Gateway, &gateway.metadata, &gateway.listeners));
        let sets = sets.map(|set| (Kind::ListenerSet, &set.metadata, &set.listeners));

        self.listeners = SharedMap::default();
        for (kind, metadata, listeners) in gateways.chain(sets) {
            self.set_listeners(ObjectRef::new(kind, &metadata.name), listeners);
        }
    }

    /// Replaces the listeners of one Gateway or ListenerSet.
    fn set_listeners(&mut self, owner: ObjectRef, listeners: &[Arc<ListenerSpec>]) {
        let key = owner.to_string();
        if listeners.is_empty() {
            self.listeners.remove(key.as_str());
            return;
        }

        let mut sources = Vec::with_capacity(listeners.len());
        for (index, listener) in listeners.iter().enumerate() {
            sources.push(ListenerSource {
                spec: listener.clone(),
                owner: owner.clone(),
                index,
            });
        }
        sources.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
        self.listeners.insert(key.into(), sources.into());
    }

    /// Whether `object` is a BackendTLSPolicy for one of `services`.
    pub fn is_tls_policy_of(&self, object: &ObjectRef, services: &[ObjectName]) -> bool {
        if object.kind == Kind::BackendTlsPolicy
            && let Some(policy) = self.tls_policies.get(&object.id)
        {
            return policy
                .services()
                .any(|target| services.contains(&target.object.name));
        }
        false
    }

    pub fn not_ready(&self, key: &ClusterKey) -> &[SocketAddr] {
        self.not_ready.get(key).map_or(&[], |addresses| addresses)
    }

    pub fn writer_of(&self, secret: &ObjectName) -> CertificateWriter {
        let certificate = self.certificates.get(secret).map(Arc::as_ref);
        CertificateWriter::of(secret, self.files.paths.get(secret), certificate)
    }

    /// Like [`Store::source_of`], for the threads that have no store.
    pub fn source_of(&self, secret: &ObjectName) -> String {
        match self.files.path_of(secret) {
            Some(file) => format!("file {file}"),
            None => secret.as_source(),
        }
    }

    /// Returns the listener that `found` refers to.
    pub fn listener_of(&self, found: &Diagnostic) -> Option<&ListenerSpec> {
        let sources = self
            .listeners
            .get(found.object.as_ref()?.to_string().as_str())?;
        let source = sources
            .iter()
            .find(|source| found.field.starts_with(&source.field()))?;
        Some(&source.spec)
    }

    /// Finds a listener by its `id`, which has the form `OWNER/NAME`.
    pub fn listener(&self, id: &str) -> Option<&ListenerSource> {
        // In a manifest that no API server has validated, the name can contain a slash too.
        id.rmatch_indices('/').find_map(|(slash, _)| {
            let sources = self.listeners.get(&id[..slash])?;
            let name = &id[slash + 1..];
            let position = sources.binary_search_by_key(&name, |source| source.spec.name.as_str());
            sources.get(position.ok()?)
        })
    }
}
