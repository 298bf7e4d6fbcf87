use std::sync::Arc;

use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::*;
use crate::accounts::{AccountOptions, SecretError, reconcile_all};
use crate::distribution::{RootConfigMaps, distribute};
use crate::fixtures::{HOUR, NOW, account, authority, namespace};
use crate::hosts::{self, HostOptions};
use crate::key::KeyAlgorithm;
use crate::renewal::GracePeriod;
use crate::roots::{RootOptions, load_or_create, rollover};
use crate::store::memory::MemoryStore;
use crate::store::{CertificateRequest, IngressHosts};

/// The Secret of an account, that of a host and the ConfigMap with the roots.
const OBJECTS: usize = 3;
const MAPS: RootConfigMaps = RootConfigMaps { all_namespaces: true, legacy: false };

fn cluster() -> MemoryStore {
    let (store, ingress) = (MemoryStore::default(), ObjectName::new("shop", "web"));
    let (secret, hosts) = (ObjectName::new("shop", "tls"), vec!["a.example.com".to_owned()]);
    let requests = vec![CertificateRequest { ingress: ingress.clone(), secret, hosts }];
    store.contents().namespaces = vec![namespace("shop", &[])];
    store.contents().accounts = vec![account("shop", "web")];
    store.contents().ingresses = vec![IngressHosts { ingress, created: None, claims: Vec::new(), requests }];
    store
}

struct Installation {
    namespace: &'static str,
    authority: Arc<Authority>,
}

impl Installation {
    async fn new(namespace: &'static str) -> Self {
        Self { namespace, authority: authority().await }
    }

    /// Returns the number of writes, and the writer of each contested object.
    async fn run(&self, store: &MemoryStore, now: OffsetDateTime) -> (usize, Vec<OtherWriter>) {
        let (storage_namespace, key) = (self.namespace.to_owned(), KeyAlgorithm::EcdsaP256);
        let accounts =
            AccountOptions { storage_namespace: storage_namespace.clone(), key, ..Default::default() };
        let (lifetime, grace) = (accounts.lifetime, GracePeriod::default());
        let hosts = HostOptions { storage_namespace, key, lifetime, grace, reserved: Vec::new() };
        let maps = distribute(store, &self.authority, self.namespace, &MAPS).await.unwrap();
        let (mut writes, mut others) =
            (maps.written, Vec::from_iter(maps.contested.into_iter().map(|it| it.1)));
        for done in [
            reconcile_all(store, &self.authority, &accounts, now).await.unwrap(),
            hosts::reconcile(store, &self.authority, &hosts, now).await.unwrap().0,
        ] {
            writes += done.created + done.refreshed + done.roots_updated + done.deleted;
            others.extend(done.failed.into_iter().map(|(_, error)| match error {
                SecretError::Contested(other) => other,
                error => panic!("{error}"),
            }));
        }
        (writes, others)
    }
}

fn remove_label(store: &MemoryStore, label: &str) {
    store.contents().secrets.values_mut().for_each(|it| drop(it.labels.remove(label)));
    store.contents().config_maps.values_mut().for_each(|it| drop(it.labels.remove(label)));
}

fn belong_to(namespace: &str) -> Vec<OtherWriter> {
    vec![OtherWriter::Installation(namespace.to_owned()); OBJECTS]
}

#[tokio::test]
async fn a_second_installation_writes_only_what_it_is_given() {
    let (store, a, b) = (cluster(), Installation::new("a").await, Installation::new("b").await);
    assert_eq!(a.run(&store, NOW).await, (OBJECTS, vec![]));
    assert_eq!(b.run(&store, NOW).await, (0, belong_to("a")));
    assert_eq!(a.run(&store, NOW).await, (0, vec![]));

    store.contents().namespaces = vec![namespace("shop", &[(ENVIRONMENT_LABEL, "b")])];
    assert_eq!(b.run(&store, NOW).await, (OBJECTS, vec![]));
    assert_eq!(a.run(&store, NOW).await, (0, vec![]));

    store.contents().namespaces = vec![namespace("shop", &[])];
    assert_eq!(a.run(&store, NOW).await, (0, belong_to("b")));
    remove_label(&store, NAMESPACE_LABEL);
    assert_eq!(a.run(&store, NOW).await, (OBJECTS, vec![]));
}

#[tokio::test]
async fn secrets_of_another_installation_are_not_deleted() {
    let (store, a, b) = (cluster(), Installation::new("a").await, Installation::new("b").await);
    a.run(&store, NOW).await;
    store.contents().ingresses.clear();
    store.contents().accounts.clear();
    assert_eq!(b.run(&store, NOW).await.0, 0);
    assert_eq!(a.run(&store, NOW).await.0, 2);
}

#[tokio::test]
async fn a_root_that_has_moved_to_another_namespace_renews_its_secrets() {
    let (store, a) = (cluster(), Installation::new("a").await);
    a.run(&store, NOW).await;
    let moved = Installation { namespace: "b", ..a };
    assert_eq!(moved.run(&store, NOW).await, (0, vec![]));
    assert_eq!(moved.run(&store, NOW + time::Duration::days(60)).await, (2, vec![]));
}

#[tokio::test]
async fn a_writer_that_keeps_the_labels_is_corrected_once() {
    let (store, theirs, ours) = (cluster(), cluster(), Installation::new("a").await);
    Installation::new("citadel").await.run(&theirs, NOW).await;
    let overwrite = || {
        let (mut contents, theirs) = (store.contents(), theirs.contents());
        contents.secrets.iter_mut().for_each(|(name, it)| it.data = theirs.secrets[name].data.clone());
        contents
            .config_maps
            .iter_mut()
            .for_each(|(name, it)| it.data = theirs.config_maps[name].data.clone());
    };
    ours.run(&store, NOW).await;
    overwrite();
    assert_eq!(ours.run(&store, NOW).await, (OBJECTS, vec![]));
    overwrite();
    assert_eq!(ours.run(&store, NOW).await, (0, vec![OtherWriter::Unknown; OBJECTS]));
    remove_label(&store, KEY_LABEL);
    assert_eq!(ours.run(&store, NOW).await, (OBJECTS, vec![]));
}

#[tokio::test]
async fn an_installation_can_replace_its_root_repeatedly() {
    let (store, first, second) = (cluster(), Installation::new("a").await, Installation::new("a").await);
    for installation in [&first, &second, &first, &second] {
        assert_eq!(installation.run(&store, NOW).await, (OBJECTS, vec![]));
    }
}

#[tokio::test]
async fn a_key_rotation_waits_only_for_objects_with_its_roots() {
    let options = RootOptions::default();
    for (shares_root, awaited) in [(false, 0), (true, OBJECTS)] {
        let store = cluster();
        let own = load_or_create(&store, &options, NOW).await.unwrap().authority;
        let authority = if shares_root { own } else { authority().await };
        Installation { namespace: "other", authority }.run(&store, NOW).await;
        rollover::advance(&store, &options, &MAPS, HOUR, false, NOW).await.unwrap();
        let missing = rollover::readiness(&store, &options, &MAPS, HOUR, NOW + HOUR).await.unwrap().missing;
        assert_eq!(missing.len(), awaited, "{missing:?}");
    }
}
