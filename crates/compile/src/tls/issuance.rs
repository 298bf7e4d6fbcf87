//! Selection of the hosts that get a certificate from ACME or the local CA.

use std::ops::Range;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, ServedCertificate};
use portcullis_store::Store;

use super::host_certificates::Providers;
use crate::Compiled;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;

/// An object that names a host, but no certificate for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    pub object: ObjectRef,
    pub field: String,
    /// The other times at which a certificate covers the host. The clock may be wrong.
    pub covered: Vec<Range<Timestamp>>,
}

/// Name of the Secret that represents an issued certificate. It has no namespace, so no object can
/// refer to it.
pub fn issued_secret(host: &HostPattern) -> ObjectName {
    ObjectName::new("", format!("issued:{host}"))
}

impl Compiled {
    /// The objects that have no certificate for `host`, except an issued one. Ingresses come first,
    /// and among them those of the owner.
    pub fn certificate_requesters(
        &self,
        store: &Store,
        host: &HostPattern,
        now: Timestamp,
    ) -> Vec<Requester> {
        let mut requesters = self.requesting_ingresses(store, host, now);
        let of_gateways = self.routing.gateways.certificate_requesters(host);
        if !of_gateways.is_empty() && !self.has_certificate(store, host, None, now) {
            requesters.extend(of_gateways.into_iter().map(|(object, field)| Requester {
                object,
                field,
                covered: self.coverage(store, host, None),
            }));
        }
        requesters
    }

    /// All hosts that can have requesters; some more than once.
    pub fn requestable_hosts(&self) -> impl Iterator<Item = HostPattern> {
        self.snapshot
            .hosts
            .patterns()
            .chain(self.routing.gateways.requestable_hosts().cloned())
    }

    /// The Ingresses that list `host` in a `tls` entry without `secretName`, unless its owner has a
    /// certificate for it.
    fn requesting_ingresses(
        &self,
        store: &Store,
        host: &HostPattern,
        now: Timestamp,
    ) -> Vec<Requester> {
        let snapshot = &self.snapshot;
        let settings = &self.snapshot.settings;
        if snapshot
            .hosts
            .get(host)
            .is_none_or(|rules| rules.passthrough.is_some())
        {
            return Vec::new();
        }

        let ingresses = HostIngresses::of(store, &Classes::new(store, settings), settings, host);
        let owner = ingresses.oldest.map(|set| &*set.name().namespace);
        if self.has_certificate(store, host, owner, now) {
            return Vec::new();
        }

        let sets = Providers::of(&ingresses)
            .all()
            .into_iter()
            .filter(|set| set.requests_certificate(host));
        sets.map(|set| Requester {
            object: set.object(),
            field: "spec.tls".into(),
            covered: self.coverage(store, host, owner),
        })
        .collect()
    }

    /// Whether a valid certificate covers `host`, other than the one that was issued for it. The
    /// Secret of an Ingress counts only in the namespace `owner`, or any tenant could displace an
    /// issued certificate with a wildcard.
    pub fn has_certificate(
        &self,
        store: &Store,
        host: &HostPattern,
        owner: Option<&str>,
        now: Timestamp,
    ) -> bool {
        let coverage = self.coverage(store, host, owner);
        coverage.iter().any(|validity| validity.contains(&now))
    }

    /// The times at which [`Self::has_certificate`] is true.
    fn coverage(
        &self,
        store: &Store,
        host: &HostPattern,
        owner: Option<&str>,
    ) -> Vec<Range<Timestamp>> {
        let certificates = &self.snapshot.certificates;
        let issued = issued_secret(host);
        let wildcard = host
            .wildcard()
            .and_then(|wildcard| certificates.get(&wildcard));
        let served = [
            certificates.get(host),
            wildcard,
            Some(&certificates.default),
        ]
        .into_iter()
        .flatten();

        let covers = |binding: &Binding| {
            let ServedCertificate { pair, secret, .. } = &*binding.certificate;
            let ingress = binding.ingress.as_ref();
            let is_of_owner = ingress.is_none_or(|ingress| Some(&*ingress.namespace) == owner);
            let is_lasting = binding.missing_since.is_none() && !binding.is_leftover();
            let is_configured = secret.as_ref().is_some_and(|secret| *secret != issued);
            is_of_owner && is_lasting && is_configured && pair.covers(host)
        };
        let validity = |pair: &KeyPair| pair.accepted_from..pair.accepted_until + 1;
        let of_bindings = served
            .flat_map(|served| served.iter())
            .filter(|binding| covers(binding))
            .map(|binding| validity(&binding.certificate.pair));

        // A PEM file counts even if it is not served.
        let of_files = store
            .pem_pairs_of(host)
            .filter(|file| file.metadata.name != issued)
            .filter_map(|file| Some(validity(file.key_pair()?)));
        of_bindings.chain(of_files).collect()
    }
}
