//! Handover of last good certificates. They are in use, but the current objects no longer provide them, because a
//! Secret is invalid or deleted. The next generation starts with them as its previous result.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_certs::map::{Binding, HostCertificates};
use portcullis_store::Store;

use crate::Compiled;

/// By host; `Any` is the default certificate.
pub(crate) type InheritedCertificates = BTreeMap<HostPattern, Arc<HostCertificates>>;

impl Compiled {
    /// Certificates that `host` uses and that the objects in `store` do not provide. `Any` is the default certificate.
    pub fn last_good(&self, store: &Store, host: &HostPattern) -> Vec<Binding> {
        let certificates = &self.snapshot.certificates;
        let served = match host {
            HostPattern::Any => Some(&certificates.default),
            host => certificates.get(host),
        };
        let bindings = served.into_iter().flat_map(|served| served.iter());
        bindings
            .filter(|binding| !self.is_in(store, host, binding))
            .cloned()
            .collect()
    }

    fn is_in(&self, store: &Store, host: &HostPattern, binding: &Binding) -> bool {
        let Some(secret) = &binding.certificate.secret else {
            return true;
        };
        let is_named = match (&binding.ingress, host) {
            (Some(ingress), _) => store
                .routes_of(ingress)
                .is_some_and(|set| set.has_certificate_in(secret)),
            (None, HostPattern::Any) => {
                self.snapshot.settings.default_ssl_certificate.as_ref() == Some(secret)
            }
            (None, _) => true,
        };
        let pair = store.secret(secret).and_then(|secret| secret.key_pair());
        binding.hold.is_none()
            && is_named
            && pair.is_some_and(|pair| pair.digest == binding.certificate.pair.digest)
    }

    /// Certificates of the previous generation, as the fallback for the first compile.
    pub fn hand_on(&mut self, host: HostPattern, bindings: Vec<Binding>) {
        let mut bindings = bindings.into_iter();
        if let Some(first) = bindings.next() {
            self.inherited_certificates
                .insert(host, Arc::new(HostCertificates::new(first, bindings)));
        }
    }
}
