//! Selection of the hosts that get a certificate from ACME or the local CA.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::Binding;
use portcullis_store::Store;
use portcullis_store::routes::{TlsBinding, TlsSecret};

use super::Compiled;
use super::classes::Classes;
use super::host_certificates::Providers;
use super::residents::Residents;

/// Name of the Secret that represents an issued certificate. It has no namespace, so no object can refer to it.
pub fn issued_secret(host: &HostPattern) -> ObjectName {
    ObjectName::new("", format!("issued:{host}"))
}

impl Compiled {
    /// The Ingress that lists `host` in a `tls` entry without `secretName`, if no other certificate covers the host.
    pub fn certificate_requester(&self, store: &Store, host: &HostPattern) -> Option<ObjectRef> {
        let (snapshot, own) = (&self.snapshot, issued_secret(host));
        let requests = |entry: &TlsBinding| entry.secret == TlsSecret::Default;
        let classes = Classes::new(store, &snapshot.settings);
        let sets = Providers::of(&Residents::of(store, &classes, &snapshot.settings, host)).all();
        let requester = sets.into_iter().find(|set| set.tls.naming(host).any(requests))?;

        let certificates = &snapshot.certificates;
        let wildcard = host.wildcard().and_then(|wildcard| certificates.get(&wildcard));
        let served = [certificates.get(host), wildcard, Some(&certificates.default)].into_iter().flatten();
        let covers = |binding: &Binding| {
            binding.missing_since.is_none()
                && binding.certificate.secret.as_ref().is_some_and(|secret| *secret != own)
                && binding.certificate.pair.covers(host)
        };
        let is_covered = served.flat_map(|served| served.iter()).any(covers)
            || store.pem_pairs_of(host).any(|secret| secret.metadata.name != own);
        (!is_covered && snapshot.hosts.get(host)?.passthrough.is_none()).then(|| requester.object())
    }
}
