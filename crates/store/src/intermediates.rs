//! The CA certificates that each namespace has supplied, which complete the chains of its Secrets.
//!
//! They come from its other chains and their earlier versions, from files and from downloads. A
//! Secret is completed once, when it is stored, so everything after the store sees the whole chain.

use std::sync::Arc;

use ahash::{HashMap, HashSet};
use portcullis_certs::keys::CaCertificate;

use crate::Store;
use crate::objects::Secret;

/// Certificates that are kept for one namespace. Beyond that, the oldest is evicted.
const MAX_KNOWN: usize = 32;
/// Absent issuers that are tracked for one namespace. With more, each new certificate may be one of
/// them.
const MAX_WANTED: usize = 256;
/// Certificates that are passed to the next generation.
const MAX_USED: usize = 4096;
/// Pools without Secrets, such as those of deleted namespaces, that are tolerated.
const MAX_SPARE_POOLS: usize = 1024;

#[derive(Default)]
pub(crate) struct Intermediates {
    by_namespace: HashMap<Arc<str>, Pool>,
    /// Namespaces with a new certificate that one of their chains may lack.
    grown: HashSet<Arc<str>>,
    /// The certificates that have completed a stored chain, with their namespace.
    used: Vec<(Arc<str>, CaCertificate)>,
}

#[derive(Default)]
struct Pool {
    /// CA certificates, the oldest first.
    known: Vec<CaCertificate>,
    /// Hashed names of the issuers that chains lack.
    wanted: Vec<u64>,
}

impl Pool {
    /// Whether a stored chain may lack `certificate`.
    fn may_want(&self, certificate: &CaCertificate) -> bool {
        let has_lost_track = self.wanted.len() >= MAX_WANTED;
        !certificate.is_root && (has_lost_track || self.wanted.contains(&certificate.name))
    }
}

impl Intermediates {
    pub fn add(&mut self, namespace: &Arc<str>, certificate: CaCertificate) {
        let pool = self.by_namespace.entry(namespace.clone()).or_default();
        if pool.known.contains(&certificate) {
            return;
        }

        if pool.may_want(&certificate) {
            self.grown.insert(namespace.clone());
        }

        if pool.known.len() >= MAX_KNOWN {
            pool.known.remove(0);
        }
        pool.known.push(certificate);
        debug_assert!(pool.known.len() <= MAX_KNOWN);
    }

    /// Adds the CA certificates of a chain to the pool, and records the issuers that it lacks.
    pub fn learn(&mut self, secret: &Secret) {
        let Some(pair) = secret.key_pair() else {
            return;
        };
        let namespace = &secret.metadata.name.namespace;

        for der in pair.certified.cert.iter().skip(1) {
            let is_known = self.known(namespace).iter().any(|ca| ca.der == *der);
            if !is_known && let Some(certificate) = CaCertificate::new(der.clone()) {
                self.add(namespace, certificate);
            }
        }

        for name in pair.lineage.absent_issuers() {
            let pool = self.by_namespace.entry(namespace.clone()).or_default();
            if pool.wanted.len() < MAX_WANTED && !pool.wanted.contains(&name) {
                pool.wanted.push(name);
            }
        }
    }

    /// Returns a copy of `secret` with a longer chain, or `None` if nothing can be added.
    pub fn completed(&self, secret: &Secret) -> Option<Secret> {
        let pair = secret
            .key_pair()?
            .completed(self.known(&secret.metadata.name.namespace))?;
        Some(Secret {
            pair: Some(Ok(pair.into())),
            ..secret.clone()
        })
    }

    /// Like [`completed`](Self::completed), for a Secret that will be stored. Records the added
    /// certificates for the next generation.
    pub fn complete_and_record(&mut self, secret: &Secret) -> Option<Secret> {
        let completed = self.completed(secret)?;
        let namespace = &secret.metadata.name.namespace;

        let known = self.by_namespace.get(namespace)?.known.iter();
        for added in known.filter(|ca| has_in_chain(&completed, ca) && !has_in_chain(secret, ca)) {
            let entry = (namespace.clone(), added.clone());
            if self.used.len() < MAX_USED && !self.used.contains(&entry) {
                self.used.push(entry);
            }
        }
        Some(completed)
    }

    fn known(&self, namespace: &str) -> &[CaCertificate] {
        self.by_namespace
            .get(namespace)
            .map_or(&[], |pool| &pool.known)
    }
}

fn has_in_chain(secret: &Secret, ca: &CaCertificate) -> bool {
    secret
        .key_pair()
        .is_some_and(|pair| pair.certified.cert.contains(&ca.der))
}

impl Store {
    /// The certificates that have completed a chain, by namespace. The list only grows.
    pub fn used_intermediates(&self) -> &[(Arc<str>, CaCertificate)] {
        &self.intermediates.used
    }

    /// Completes the Secrets that were stored before their intermediates.
    pub(crate) fn complete_chains(&mut self) {
        let grown = std::mem::take(&mut self.intermediates.grown);
        if !grown.is_empty() {
            let affected = self
                .secrets
                .values()
                .filter(|secret| grown.contains(&secret.metadata.name.namespace));
            let completed: Vec<_> = affected
                .filter_map(|secret| self.intermediates.complete_and_record(secret))
                .collect();
            for secret in completed {
                self.intermediates.learn(&secret);
                self.set_secret(&secret.metadata.name.clone(), Some(secret.into()));
            }
        }

        self.drop_unused_pools();
    }

    fn drop_unused_pools(&mut self) {
        if self.intermediates.by_namespace.len() > self.secrets.len() + MAX_SPARE_POOLS {
            let in_use: HashSet<_> = self
                .secrets
                .values()
                .map(|secret| &secret.metadata.name.namespace)
                .collect();
            self.intermediates
                .by_namespace
                .retain(|namespace, _| in_use.contains(namespace));
        }
    }
}
