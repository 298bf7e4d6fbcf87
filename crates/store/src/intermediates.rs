//! The CA certificates that each namespace has supplied, which complete the chains of its Secrets.
//!
//! They come from its other chains and their earlier versions, from files and from downloads. A Secret is completed once,
//! when it is stored, so everything after the store sees the whole chain.

use std::sync::Arc;

use ahash::{HashMap, HashSet};
use portcullis_certs::keys::{CaCertificate, KeyPair};

use crate::Store;
use crate::objects::Secret;

/// For one namespace. The one that was supplied first is dropped.
const MAX_KNOWN: usize = 32;
/// Absent issuers that are tracked for one namespace. With more, each new certificate may be one of them.
const MAX_WANTED: usize = 256;
/// Certificates that are passed to the next generation.
const MAX_USED: usize = 4096;

#[derive(Default)]
pub(crate) struct Intermediates {
    by_namespace: HashMap<Arc<str>, Pool>,
    /// Namespaces with a new certificate that one of their chains may lack.
    grown: HashSet<Arc<str>>,
    used: Vec<(Arc<str>, CaCertificate)>,
}

#[derive(Default)]
struct Pool {
    known: Vec<CaCertificate>,
    wanted: Vec<u64>,
}

impl Intermediates {
    pub fn add(&mut self, namespace: &Arc<str>, certificate: CaCertificate) {
        let pool = self.by_namespace.entry(namespace.clone()).or_default();
        if pool.known.contains(&certificate) {
            return;
        }
        if !certificate.is_root
            && (pool.wanted.len() >= MAX_WANTED || pool.wanted.contains(&certificate.name))
        {
            self.grown.insert(namespace.clone());
        }
        if pool.known.len() >= MAX_KNOWN {
            pool.known.remove(0);
        }
        pool.known.push(certificate);
    }

    /// Takes the certificates of a chain, and notes those that it lacks.
    pub fn learn(&mut self, secret: &Secret) {
        let Some(pair) = secret.key_pair() else {
            return;
        };
        let namespace = &secret.metadata.name.namespace;
        for der in pair.certified.cert.iter().skip(1) {
            if !self.known(namespace).iter().any(|it| it.der == *der) {
                CaCertificate::new(der.clone())
                    .into_iter()
                    .for_each(|it| self.add(namespace, it));
            }
        }
        for name in pair.lineage.absent_issuers() {
            let wanted = &mut self
                .by_namespace
                .entry(namespace.clone())
                .or_default()
                .wanted;
            if wanted.len() < MAX_WANTED && !wanted.contains(&name) {
                wanted.push(name);
            }
        }
    }

    /// `None` if nothing can be added.
    pub fn completed(&self, secret: &Secret) -> Option<Secret> {
        let pair = secret
            .key_pair()?
            .completed(self.known(&secret.metadata.name.namespace))?;
        Some(Secret {
            pair: Some(Ok(pair.into())),
            ..secret.clone()
        })
    }

    /// Like [`completed`](Self::completed), for a Secret that is stored.
    pub fn complete(&mut self, secret: &Secret) -> Option<Secret> {
        let completed = self.completed(secret)?;
        let namespace = &secret.metadata.name.namespace;
        let has = |pair: Option<&Arc<KeyPair>>, it: &CaCertificate| {
            pair.is_some_and(|pair| pair.certified.cert.contains(&it.der))
        };
        let known = self.by_namespace.get(namespace)?.known.iter();
        for added in known.filter(|it| has(completed.key_pair(), it) && !has(secret.key_pair(), it))
        {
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

impl Store {
    /// The certificates that have completed a chain, by namespace. The list only grows.
    pub fn used_intermediates(&self) -> &[(Arc<str>, CaCertificate)] {
        &self.intermediates.used
    }

    /// Completes the Secrets that were stored before their intermediates.
    pub(crate) fn complete_chains(&mut self) {
        /// Pools without Secrets, such as those of deleted namespaces, that are tolerated.
        const MAX_SPARE: usize = 1024;
        let grown = std::mem::take(&mut self.intermediates.grown);
        if !grown.is_empty() {
            let affected = self
                .secrets
                .values()
                .filter(|it| grown.contains(&it.metadata.name.namespace));
            let completed: Vec<_> = affected
                .filter_map(|it| self.intermediates.complete(it))
                .collect();
            for secret in completed {
                self.intermediates.learn(&secret);
                self.set_secret(&secret.metadata.name.clone(), Some(secret.into()));
            }
        }
        if self.intermediates.by_namespace.len() > self.secrets.len() + MAX_SPARE {
            let in_use: HashSet<_> = self
                .secrets
                .values()
                .map(|it| &it.metadata.name.namespace)
                .collect();
            self.intermediates
                .by_namespace
                .retain(|namespace, _| in_use.contains(namespace));
        }
    }
}
