//! A command removes a root while another process still has the previous edition in memory.

use super::*;
use crate::bundle::RootBundle;
use crate::published::Published;
use crate::roots::{SelfSignedRoot, rollover};

const STORAGE: &str = "istio-system";

#[derive(Clone, Copy, Debug)]
enum Removal {
    /// The last phase of `ca rotate-key`.
    OldKey,
    /// `ca trust --remove`.
    TrustedRoot,
}

/// A running CA with two roots, of which the operator is about to remove one.
struct Mesh {
    store: Shared,
    service: Controller<Shared>,
    removal: Removal,
    unwanted: RootBundle,
}

impl Mesh {
    async fn before(removal: Removal) -> Self {
        let store = Shared::default();
        store.0.contents().namespaces = vec![namespace(STORAGE, &[]), namespace("shop", &[])];
        store.0.contents().accounts = vec![account("shop", "web")];
        let mut service = start(&store).await;
        service.reconcile(NOW).await;

        let unwanted = match removal {
            Removal::OldKey => {
                let old = service.authority().load().roots().clone();
                next_phase(&store).await;
                service.reconcile(NOW).await;
                next_phase(&store).await;
                old
            }
            Removal::TrustedRoot => {
                let partner_ca = TestCa::root(ca_params("partner"));
                let partner = RootBundle::new([partner_ca.signer().clone()]);
                change_trusted(&store, &partner, &RootBundle::default()).await;
                partner
            }
        };
        service.reconcile(NOW).await;
        assert_eq!(published_roots(&store).await.len(), 2);

        Self {
            store,
            service,
            removal,
            unwanted,
        }
    }

    /// The operator has removed the root once, and then restored a backup that has it.
    async fn after_restore(removal: Removal) -> Self {
        let mut mesh = Self::before(removal).await;
        let backup = back_up(&mesh.store).await;
        mesh.run_command().await;
        mesh.service.reconcile(NOW).await;
        restore(&mesh.store, backup).await;
        mesh
    }

    async fn run_command(&self) {
        let root = self.change_secret().await;
        self.publish_as_command(&root.authority).await;
    }

    /// The first half of the command.
    async fn change_secret(&self) -> SelfSignedRoot {
        match self.removal {
            Removal::OldKey => next_phase(&self.store).await,
            Removal::TrustedRoot => {
                change_trusted(&self.store, &RootBundle::default(), &self.unwanted).await
            }
        }
    }

    async fn publish_as_command(&self, authority: &Authority) {
        let role = Role::Command {
            previous: &self.unwanted,
        };
        distribution::distribute(&self.store, authority, STORAGE, &options().maps, role)
            .await
            .unwrap();
    }

    /// Checks a replica that starts now, and the service that was running.
    async fn assert_root_stays_removed(mut self) {
        for controller in [&mut start(&self.store).await, &mut self.service] {
            controller.reconcile(NOW).await;

            let authority = controller.authority().load_full();
            assert_eq!(authority.roots().len(), 1, "{:?}", self.removal);
            assert!(!self.unwanted.contains(authority.signer()));
            assert!(
                published_roots(&self.store)
                    .await
                    .same_as(authority.roots())
            );
        }
    }
}

async fn next_phase(store: &Shared) -> SelfSignedRoot {
    let ControllerOptions { root, maps, .. } = options();
    rollover::advance(store, &root, &maps, Duration::ZERO, true, NOW)
        .await
        .unwrap()
}

async fn change_trusted(
    store: &Shared,
    added: &RootBundle,
    removed: &RootBundle,
) -> SelfSignedRoot {
    roots::change_trusted(store, &options().root, (added, removed), NOW)
        .await
        .unwrap()
}

async fn back_up(store: &Shared) -> RawSecret {
    roots::read(store, &options().root).await.unwrap().secret
}

async fn restore(store: &Shared, mut backup: RawSecret) {
    backup.version = back_up(store).await.version;
    store.write_secret(&backup).await.unwrap();
}

async fn published_roots(store: &Shared) -> RootBundle {
    let published = Published::read(store, STORAGE).await.unwrap();
    published.roots().clone()
}

#[tokio::test]
async fn a_reconciliation_in_progress_brings_no_root_back() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mut mesh = Mesh::before(removal).await;
        let token = mesh.store.change_token().await.unwrap();
        let outdated = mesh.service.authority().load_full();

        mesh.run_command().await;
        mesh.service.update_objects(token, outdated, NOW).await;

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_service_that_cannot_read_its_secret_brings_no_root_back() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mut mesh = Mesh::before(removal).await;
        let is_secret_unavailable = Arc::clone(&mesh.store.2);

        mesh.run_command().await;
        is_secret_unavailable.store(true, Ordering::Relaxed);
        mesh.service.reconcile(NOW).await;
        is_secret_unavailable.store(false, Ordering::Relaxed);

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_slower_command_brings_no_root_back() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mesh = Mesh::before(removal).await;
        let outdated = mesh.service.authority().load_full();

        mesh.run_command().await;
        mesh.publish_as_command(&outdated).await;

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_removal_can_be_repeated_after_a_restore() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mut mesh = Mesh::after_restore(removal).await;
        mesh.service.reconcile(NOW).await;
        assert_eq!(published_roots(&mesh.store).await.len(), 2);

        let root = mesh.change_secret().await;
        mesh.service.reconcile(NOW).await;
        mesh.publish_as_command(&root.authority).await;

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_new_replica_completes_an_interrupted_removal() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mesh = Mesh::before(removal).await;

        mesh.change_secret().await;

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_history_that_was_read_before_the_command_brings_no_root_back() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mut mesh = Mesh::after_restore(removal).await;
        mesh.service.reconcile(NOW).await;
        let outdated = Published::read(&mesh.store, STORAGE).await.unwrap();

        mesh.run_command().await;
        outdated
            .complete_backup(&mesh.store, &options().root, None)
            .await
            .unwrap();

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_restore_that_is_published_late_brings_no_root_back() {
    for removal in [Removal::OldKey, Removal::TrustedRoot] {
        let mut mesh = Mesh::after_restore(removal).await;
        let token = mesh.store.change_token().await.unwrap();
        mesh.service.update_authority(true, NOW).await;
        let restored = mesh.service.authority().load_full();

        mesh.change_secret().await;
        mesh.service.update_objects(token, restored, NOW).await;

        mesh.assert_root_stays_removed().await;
    }
}

#[tokio::test]
async fn a_removal_that_may_not_change_the_history_leaves_the_secret_alone() {
    let mesh = Mesh::before(Removal::TrustedRoot).await;
    let are_maps_forbidden = &mesh.store.1;
    are_maps_forbidden.store(true, Ordering::Relaxed);
    let writes_before = mesh.store.0.contents().writes;

    let removal = (&RootBundle::default(), &mesh.unwanted);
    let result = roots::change_trusted(&mesh.store, &options().root, removal, NOW).await;

    assert!(matches!(result, Err(roots::RootError::HistoryForbidden(_))));
    assert_eq!(mesh.store.0.contents().writes, writes_before);
}

#[tokio::test]
async fn a_removal_succeeds_after_three_replicas_wrote_the_history_first() {
    let mesh = Mesh::before(Removal::TrustedRoot).await;
    mesh.store.0.contents().conflicts = 3;

    mesh.change_secret().await;

    mesh.assert_root_stays_removed().await;
}

#[tokio::test]
async fn a_fourth_conflict_stops_the_removal_before_any_change() {
    let mesh = Mesh::before(Removal::TrustedRoot).await;
    mesh.store.0.contents().conflicts = 4;
    let writes_before = mesh.store.0.contents().writes;

    let removal = (&RootBundle::default(), &mesh.unwanted);
    let result = roots::change_trusted(&mesh.store, &options().root, removal, NOW).await;

    let error = result.err().unwrap().to_string();
    assert!(error.contains("istio-system/istio-security"), "{error}");
    assert_eq!(mesh.store.0.contents().writes, writes_before);

    mesh.run_command().await;
    mesh.assert_root_stays_removed().await;
}

#[tokio::test]
async fn a_current_service_publishes_although_it_cannot_read_its_secret() {
    let mut mesh = Mesh::before(Removal::OldKey).await;
    let is_secret_unavailable = Arc::clone(&mesh.store.2);

    is_secret_unavailable.store(true, Ordering::Relaxed);
    mesh.store
        .0
        .contents()
        .namespaces
        .push(namespace("new", &[]));
    mesh.service.reconcile(NOW).await;

    let name = ObjectName::new("new", distribution::ROOT_MAP);
    assert!(mesh.store.config_map(&name).await.unwrap().is_some());
}

#[tokio::test]
async fn a_service_that_missed_an_added_root_does_not_advise_to_delete_its_secret() {
    let mut mesh = Mesh::before(Removal::TrustedRoot).await;
    let none = RootBundle::default();
    mesh.run_command().await;
    let mut service = start(&mesh.store).await;
    let without_root = back_up(&mesh.store).await;

    // The service looks next when the root has been published and has left the Secret again.
    let with_root = change_trusted(&mesh.store, &mesh.unwanted, &none).await;
    mesh.publish_as_command(&with_root.authority).await;
    restore(&mesh.store, without_root).await;
    service.reconcile(NOW).await;
    assert!(matches!(
        service.warnings(NOW)[..],
        [TrustWarning::RootNotInSecret(_)]
    ));

    mesh.run_command().await;
    mesh.service = service;
    mesh.assert_root_stays_removed().await;
}
