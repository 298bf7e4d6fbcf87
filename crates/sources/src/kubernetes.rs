//! The Kubernetes source, based on list and watch.
//!
//! Each kind in `RESOURCES` has one `watch::TargetWatch` task on the control runtime. All report to
//! one `aggregator::Aggregator`, which tracks the initial sync and the referenced objects that no
//! watch covers. While the API server is unavailable, the last known objects stay in use; the
//! on-disk cache preserves them across restarts. With `secret-access: granted`, the module `grants`
//! reads the Secrets.

mod aggregator;
mod cache;
mod cache_handle;
mod cache_writer;
mod cluster_issuer;
mod config_map;
mod decoder;
mod feed;
pub mod for_nodes;
mod foreign_objects;
mod foreign_policies;
mod grants;
mod named;
mod poller;
mod references;
mod secret_users;
mod statuses;
mod target;
#[cfg(test)]
mod tests;
mod watch;
mod watch_limits;
mod zone;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use portcullis_kube::{Api, Collection};
use portcullis_settings::Settings;
use portcullis_settings::choices::SecretAccess;
use portcullis_store::objects::{Kind, ObjectName};
use tokio::sync::mpsc::Sender;
use tokio::sync::watch::Receiver;
use tokio::task::JoinSet;

use super::Batch;
use aggregator::Aggregator;
pub use cache::delete_cache;
use cache_handle::CacheHandle;
pub use cache_handle::CacheOptions;
pub use config_map::{cached_config_map, read_config_map};
use foreign_policies::PolicyWatches;
pub use references::required_config_maps;
use target::WatchTarget;
use watch::TargetWatch;
pub use watch_limits::max_named_watches;
pub use zone::{ZoneError, read_zone};

/// The API resource of a kind.
#[derive(Debug)]
pub struct WatchedResource {
    pub kind: Kind,
    /// The objects to watch.
    follow: WatchSelection,
    requirement: SyncRequirement,
    /// Only watched if a mesh port is configured.
    mesh: bool,
    /// The gateway writes the status of these objects.
    has_status: bool,
}

#[derive(Clone, Copy, Debug)]
enum WatchSelection {
    All,
    /// Objects that match a field selector. Other referenced objects are watched by name.
    Selected(&'static str),
    /// Only objects that settings or other objects refer to.
    Named,
}

/// Whether the initial sync waits for a kind that cannot be listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncRequirement {
    /// Always waits.
    Required,
    /// Waits unless the API server lacks the kind. If only the permission is missing, there may be
    /// policies, and starting without them would allow traffic that they deny.
    RequiredIfInstalled,
    /// Does not wait if the permission or the kind is missing.
    Optional,
}

static RESOURCES: LazyLock<Vec<WatchedResource>> =
    LazyLock::new(|| Kind::with_api().map(WatchedResource::new).collect());

impl WatchedResource {
    /// Defines how a kind is watched, whether the initial sync needs it, and whether it gets a
    /// status.
    fn new(kind: Kind) -> Self {
        // Kinds are optional by default, because RBAC rules from earlier releases do not include
        // newer kinds.
        let optional = Self {
            kind,
            follow: WatchSelection::All,
            requirement: SyncRequirement::Optional,
            mesh: false,
            has_status: false,
        };
        let required = Self {
            requirement: SyncRequirement::Required,
            ..optional
        };

        // Ignoring a mesh policy could allow requests, so the sync waits for it if its CRD is
        // installed.
        let policy = Self {
            requirement: SyncRequirement::RequiredIfInstalled,
            mesh: true,
            ..optional
        };

        match kind {
            Kind::Service | Kind::EndpointSlice => required,
            Kind::Ingress => Self {
                has_status: true,
                ..required
            },
            // The selector excludes Helm releases, which are Secrets of up to a megabyte each.
            Kind::Secret => Self {
                follow: WatchSelection::Selected("type=kubernetes.io/tls"),
                ..required
            },
            // Only a few ConfigMaps are referenced, so each is watched by name.
            Kind::ConfigMap => Self {
                follow: WatchSelection::Named,
                ..optional
            },
            // Terminated pods have no address.
            Kind::Pod => Self {
                follow: WatchSelection::Selected("status.phase!=Succeeded,status.phase!=Failed"),
                mesh: true,
                ..required
            },
            Kind::PeerAuthentication => policy,
            // These are safe to omit: without them no request has a verified token, so policies
            // that require one deny.
            Kind::RequestAuthentication => Self {
                mesh: true,
                ..optional
            },
            Kind::AuthorizationPolicy => Self {
                has_status: true,
                ..policy
            },
            Kind::GatewayClass | Kind::Gateway | Kind::ListenerSet | Kind::BackendTlsPolicy => {
                Self {
                    has_status: true,
                    ..optional
                }
            }
            _ => Self {
                has_status: kind.is_route(),
                ..optional
            },
        }
    }

    pub fn of(kind: Kind) -> Option<&'static Self> {
        RESOURCES.iter().find(|resource| resource.kind == kind)
    }

    /// Returns the preferred API version.
    pub fn api_version(&self) -> &'static str {
        self.kind
            .api_versions()
            .first()
            .copied()
            .unwrap_or_default()
    }

    fn collection(&self) -> Collection {
        Collection::new(self.kind.api_versions(), self.kind.plural())
    }

    /// Returns whether objects of this kind can apply to the whole mesh.
    fn is_policy(&self) -> bool {
        matches!(
            self.kind,
            Kind::PeerAuthentication | Kind::AuthorizationPolicy | Kind::RequestAuthentication
        )
    }
}

/// The Secrets whose previous certificates are still served, by this replica or by others.
pub type HeldSecrets = Arc<BTreeSet<ObjectName>>;

/// Configuration of the source.
pub struct Kubernetes {
    pub api: Api,
    /// `None` disables the on-disk cache.
    pub cache_options: Option<CacheOptions>,
    /// Kinds and namespaces are read once at the start. References to single objects follow every
    /// update.
    pub settings: Receiver<Arc<Settings>>,
    /// Secrets that are read even if no object refers to them.
    pub held_secrets: Receiver<HeldSecrets>,
    /// See [`max_named_watches`].
    pub max_named_watches: usize,
}

impl Kubernetes {
    /// Sends all objects and then their changes, until the receiver is dropped.
    pub async fn run(self, batches: Sender<Batch>) {
        let aggregator = Rc::new(Aggregator::new(batches, &self.settings.borrow()));
        let cache_handle = self
            .cache_options
            .as_ref()
            .map(|cache_options| CacheHandle::start(cache_options, self.api.server()));

        let mut watches = JoinSet::new();
        let targets = targets(&self.settings.borrow());
        for target in targets {
            let watch = TargetWatch::new(
                self.api.clone(),
                target,
                aggregator.clone(),
                cache_handle.as_ref(),
            );
            watches.spawn_local(watch.run());
        }

        let policies = PolicyWatches {
            api: self.api.clone(),
            aggregator: aggregator.clone(),
            cache_handle: cache_handle.clone(),
            settings: self.settings.borrow().clone(),
        };
        policies.spawn(&mut watches);

        // Verifying service account tokens requires the cluster's token issuer and its keys.
        if self.settings.borrow().accept_service_account_tokens {
            let cache = cache_handle
                .as_ref()
                .map(|handle| handle.of(cluster_issuer::PARTITION.into()));
            let id = aggregator.register();
            watches.spawn_local(cluster_issuer::follow(
                self.api.clone(),
                aggregator.clone(),
                id,
                cache,
            ));
        }

        watches.spawn_local(grants::follow(
            self.api.clone(),
            aggregator.clone(),
            self.settings.clone(),
            self.held_secrets.clone(),
            cache_handle.clone(),
        ));

        let named = named::follow(
            &self.api,
            &aggregator,
            self.settings,
            self.held_secrets,
            cache_handle.as_ref(),
            self.max_named_watches,
        );
        tokio::select! {
            () = aggregator.closed() => {}
            () = named => {}
        }
    }
}

/// Returns whether any port enforces mesh policies.
fn follows_mesh(settings: &Settings) -> bool {
    settings.mesh_port.is_some() || settings.hbone_port.is_some()
}

/// Returns the watches for whole kinds. Policies in the root namespace apply to the whole mesh, so
/// they are watched even if `watch-namespace` names another namespace.
fn targets(settings: &Settings) -> Vec<WatchTarget> {
    let wanted = RESOURCES
        .iter()
        .filter(|resource| follows_mesh(settings) || !resource.mesh)
        .filter(|resource| {
            resource.kind != Kind::Secret || settings.secret_access == SecretAccess::All
        });
    let mut targets = Vec::new();
    for resource in wanted {
        let only = settings.watch_namespace.as_deref();
        targets.extend(WatchTarget::all(resource, only, settings));
        let root = settings.mesh_root_namespace.as_str();
        if resource.is_policy() && only.is_some_and(|only| only != root) {
            targets.extend(WatchTarget::all(resource, Some(root), settings));
        }
    }
    targets
}
