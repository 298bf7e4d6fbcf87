//! How the store handles Secrets.
//!
//! A Secret arrives with its key pair already parsed (`objects/secret.rs`). The store completes its
//! chain (`intermediates.rs`), indexes it, and records the hosts whose certificate may change.
//! Whether the new certificate is served is decided later, by the gate in `compile`.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_certs::ocsp::OcspReport;

use crate::Store;
use crate::objects::{Kind, ObjectName, Secret};
use crate::references::{pem_hosts, staplable_leaf};

impl Store {
    /// Names the source of a certificate in a message: `Secret shop/tls` or `file site/shop.crt`.
    pub fn source_of(&self, name: &ObjectName) -> String {
        match self.secret(name).and_then(|secret| secret.file.as_ref()) {
            Some(file) => format!("file {}", file.display()),
            None => name.as_source(),
        }
    }

    /// Returns the spare certificate that was issued for `host`.
    pub fn spare_of(&self, host: &HostPattern) -> Option<&Arc<Secret>> {
        self.secret(self.spares_by_host.get(host).next()?)
    }

    pub fn spare_hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.spares_by_host.keys()
    }

    /// Stores a new version of a Secret, with any known intermediates that its chain lacks.
    pub(super) fn put_secret(&mut self, name: &ObjectName, new: Secret) {
        // The previous chain can complete the new one, but the pool may have evicted it by now.
        if let Some(old) = self.secrets.get(name) {
            self.intermediates.learn(old);
        }

        let new = self.intermediates.completed(&new).unwrap_or(new);
        self.intermediates.learn(&new);
        self.set_secret(name, Some(new.into()));
    }

    /// Replaces or removes a Secret, without changing its chain.
    pub(super) fn set_secret(&mut self, name: &ObjectName, new: Option<Arc<Secret>>) {
        for (secret, update) in self.secrets.replace(name, new) {
            for host in pem_hosts(&secret) {
                self.changes.certificates.insert(host.clone());
                self.pem_pairs_by_name.apply(host, name, update);
            }
            if let Some(host) = name.spare_host() {
                self.spares_by_host.apply(host, name, update);
            }
            if let Some(leaf) = staplable_leaf(&secret) {
                self.secrets_by_leaf.apply(leaf, name, update);
            }
            let completed_from_it = self.intermediates.index(&secret, update);
            self.changes.secrets.extend(completed_from_it);
            self.touch_secret(name);
        }
    }

    /// Stores the OCSP status of a leaf certificate.
    pub(super) fn put_staple(&mut self, status: Arc<OcspReport>) {
        let leaf = status.fingerprint;
        let before = self.staples.insert(leaf, status.clone());
        if before.as_ref() == Some(&status) {
            return;
        }
        self.changes.staples.insert(leaf);

        // Hosts may wait for a new state of their certificate. If only the staple changed, no
        // host is affected.
        if before.is_none_or(|before| before.state != status.state) {
            let secrets: Vec<_> = self.secrets_by_leaf.get(&leaf).cloned().collect();
            for secret in &secrets {
                self.touch_secret(secret);
            }
        }
    }

    /// Marks everything that uses a Secret as changed.
    pub fn touch_secret(&mut self, name: &ObjectName) {
        self.touch_references(Kind::Secret, name);
        self.changes.policies |= self
            .request_authentications
            .active()
            .any(|policy| policy.ca_secret().as_ref() == Some(name));

        // A PEM file serves its own DNS names, without any reference to it.
        if let Some(secret) = self.secrets.get(name) {
            self.changes.certificates.extend(pem_hosts(secret));
        }
        self.changes.certificates.extend(name.spare_host());
        self.changes.secrets.insert(name.clone());
    }
}
