//! Selects the certificate that a listener presents. The handshake, the monitor and `explain` all
//! use this code.

use std::net::IpAddr;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_certs::keys::ClientKeys;
use portcullis_certs::map::{self, CertificateBinding, HostCertificates, ServedCertificate};

use crate::Snapshot;
use crate::routing::gateways::Listener;

/// The client properties that determine which certificate it gets.
#[derive(Clone, Copy)]
pub struct HandshakeClient<'a> {
    /// The canonical server name.
    pub name: Option<&'a str>,
    pub keys: ClientKeys,
    /// The address that the client connected to, which selects among IP address certificates.
    pub local: Option<IpAddr>,
}

impl<'a> HandshakeClient<'a> {
    /// Returns a client that requests `name` and supports all key types.
    pub fn of(name: &'a str) -> Self {
        Self {
            name: Some(name),
            keys: ClientKeys::ALL,
            local: None,
        }
    }
}

/// The result of [`Snapshot::present`].
pub struct CertificateChoice<'a> {
    pub certificate: &'a Arc<ServedCertificate>,
    /// The name has no certificate of its own.
    pub is_default: bool,
}

impl Snapshot {
    /// Returns the certificate that `listener` presents to `client`, or `None` if it has none at
    /// all.
    pub fn present<'a>(
        &'a self,
        listener: &'a Listener,
        client: HandshakeClient<'_>,
        now: Timestamp,
    ) -> Option<CertificateChoice<'a>> {
        // The exact name comes first, then its wildcard, then the default.
        let named = client.name.into_iter();
        let mut named = named.flat_map(|name| self.named_entries(listener, name));
        let default = self.default_entry(listener, client);
        let own = named.next();
        let first = own.or(default)?;

        // A wider certificate from the SNI map can stand in if it covers the name. On a listener
        // that names its own Secrets, the other entries cannot, because the renewal checks may have
        // held them back for this name.
        let name = client.name.filter(|_| listener.uses_default_certificate);
        let wider = named.chain(default).flat_map(|entry| entry.iter());
        let wider = wider.filter(|it| name.is_some_and(|name| it.certificate.pair.matches(name)));

        // The client gets the first valid certificate whose key it supports. Failing that, it gets an
        // expired one, or one with another key, for which rustls sends the right alert.
        let mut chosen: Option<&Arc<ServedCertificate>> = None;
        let is_supported = |it: &ServedCertificate| client.keys.accepts(it.pair.algorithm);
        for binding in first.iter().chain(wider) {
            let candidate = &binding.certificate;

            // The certificate belongs to a namespace or folder that this listener or host may not
            // use.
            if !self.may_present(binding, listener, client.name) {
                continue;
            }
            if is_supported(candidate) && candidate.pair.is_accepted_at(now) {
                chosen = Some(candidate);
                break;
            }
            if chosen.is_none_or(|it| !is_supported(it) && is_supported(candidate)) {
                chosen = Some(candidate);
            }
        }

        // While the default certificate stands in for a name's own, the name has an entry that
        // points to it.
        let certificate = chosen?;
        let stands_in = Arc::ptr_eq(certificate, &self.certificates.default.first().certificate);
        Some(CertificateChoice {
            certificate,
            // `is_default` means that the name has no certificate of its own. A listener that names
            // its Secrets never presents the gateway's default certificate.
            is_default: listener.uses_default_certificate && (own.is_none() || stands_in),
        })
    }

    /// Returns the entries for exactly `name` and for its wildcard: first the listener's own, then
    /// the SNI map's.
    #[inline]
    pub fn named_entries<'a>(
        &'a self,
        listener: &'a Listener,
        name: &str,
    ) -> impl Iterator<Item = &'a Arc<HostCertificates>> {
        let map = &self.certificates;
        let shared = listener
            .uses_default_certificate
            .then_some(name)
            .into_iter();
        let shared = shared.flat_map(|name| map::find(&map.exact, &map.wildcard, name));
        let all = listener.certificates.matching(name).chain(shared);
        all.filter(move |entry| {
            entry
                .iter()
                .any(|it| self.may_present(it, listener, Some(name)))
        })
    }

    fn default_entry<'a>(
        &'a self,
        listener: &'a Listener,
        client: HandshakeClient<'_>,
    ) -> Option<&'a Arc<HostCertificates>> {
        let default = &self.certificates.default;
        match (listener.uses_default_certificate, client.name) {
            // A listener that names its Secrets presents only those.
            (false, _) => listener.certificates.for_other_names(),
            (true, Some(_)) => Some(default),
            // Clients send no server name when they connect to an address.
            (true, None) => {
                let own = listener.certificates.for_other_names();
                let own = own.filter(|it| self.may_present(it.first(), listener, None));
                own.or(self.address_certificates.find(client.local))
                    .or(Some(default))
            }
        }
    }

    /// Returns the entry from which `listener` serves `name`, with a certificate for each key type.
    pub fn certificates_for<'a>(
        &'a self,
        listener: &'a Listener,
        name: &str,
    ) -> Option<&'a Arc<HostCertificates>> {
        let named = self.named_entries(listener, name).next();
        named.or_else(|| self.default_entry(listener, HandshakeClient::of(name)))
    }

    /// Returns the certificates that clients of `name` get, one for each key type in its entry.
    pub fn present_all<'a>(
        &'a self,
        listener: &'a Listener,
        name: &str,
        now: Timestamp,
    ) -> Vec<&'a Arc<ServedCertificate>> {
        let entry = self.certificates_for(listener, name);
        let mut all = Vec::new();
        for binding in entry.into_iter().flat_map(|entry| entry.iter()) {
            let client = HandshakeClient {
                keys: ClientKeys::NONE.with(binding.certificate.pair.algorithm),
                ..HandshakeClient::of(name)
            };
            all.extend(self.present(listener, client, now).map(|it| it.certificate));
        }
        all
    }

    /// Returns whether `listener` may present an issued certificate. One that names its Secrets
    /// does so only for a spare.
    pub fn may_present_issued(&self, listener: &Listener) -> bool {
        listener.uses_default_certificate || self.settings.acme_spare
    }

    /// Returns the file or issued certificate that covers a server name. Unlike an Ingress's
    /// Secret, it belongs to no namespace.
    pub fn common_certificates(&self, sni: &str) -> Option<&Arc<HostCertificates>> {
        map::find(&self.certificates.exact, &self.certificates.wildcard, sni)
            .find(|found| found.iter().all(|binding| binding.ingress.is_none()))
    }

    /// Returns whether `listener` may present this certificate. A Gateway never presents an
    /// Ingress's Secret, which belongs to a namespace.
    #[inline]
    fn may_present(
        &self,
        binding: &CertificateBinding,
        listener: &Listener,
        name: Option<&str>,
    ) -> bool {
        !(listener.is_gateway() && binding.ingress.is_some())
            && self.may_use_for_name(&binding.certificate, listener, name)
    }
}
