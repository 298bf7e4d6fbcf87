//! Selects the hosts that get a spare certificate (ADR 114).

use std::sync::Arc;

use portcullis_base::clock::{Timestamp, date};
use portcullis_base::diagnostics::{ObjectRef, Repair};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::{IssuerKind, KeyPairAlgorithm};
use portcullis_certs::map::{CertificateBinding, HostCertificates, ServedCertificate};
use portcullis_store::Store;

use super::certificates::RenewalGate;
use super::certificates::renewal_warnings::RenewalWarnings;
use super::certificates::spare::{is_spare, lacks_certificate};
use super::issuance::Requester;
use super::issued::spare_time;
use crate::Compiled;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;

/// A host that may serve a spare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpareRequest {
    pub requester: Requester,
    pub state: SpareState,
    /// Whether the certificate in use covers the host only through a wildcard.
    pub is_under_wildcard: bool,
    /// Whether an RSA certificate is in use, so that some clients may support no other key type.
    pub needs_rsa: bool,
}

/// The kind of certificate that a host serves now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpareState {
    /// A public certificate from `secret`. `missed_renewal` describes its end, in case the spare
    /// cannot be issued.
    Standby {
        secret: ObjectName,
        missed_renewal: String,
        repair: Repair,
    },
    Serving,
    /// Nothing shows whether the host is public, so it only uses a spare that was ordered earlier.
    NoCertificate,
}

/// The Ingresses of a host, or one of its listeners.
pub(crate) struct TlsUser<'a> {
    pub object: ObjectRef,
    pub field: &'static str,
    pub certificates: Option<&'a Arc<HostCertificates>>,
    /// The Secrets that may be meant for the host.
    pub secrets: Vec<&'a ObjectName>,
    pub declines_spare: bool,
}

impl SpareState {
    fn standby(gate: &RenewalGate<'_>, secret: &ObjectName, end: &str) -> Self {
        let source = gate.store.source_of(secret);
        Self::Standby {
            secret: secret.clone(),
            missed_renewal: format!("the certificate of {source} {end}"),
            repair: gate.replacement(secret, None),
        }
    }
}

impl SpareRequest {
    /// Returns the request that continues this one after its certificate was deleted and has left
    /// service, so that an order can outlast the grace period.
    fn after_deletion(&self, gate: &RenewalGate<'_>) -> Option<Self> {
        let SpareState::Standby { secret, .. } = &self.state else {
            return None;
        };

        // If the spare did not become due in the grace period, the host no longer used the Secret.
        let was_due = self.requester.covered_until(gate.now).is_none()
            || gate.settings.secret_grace_period.is_zero();
        if !was_due || !lacks_certificate(gate.store, secret) {
            return None;
        }

        let mut request = self.clone();
        request.requester.covered.clear();
        request.state = SpareState::standby(gate, secret, "was deleted");
        Some(request)
    }

    /// Returns a sort key that puts the request first whose spare is due soonest.
    pub fn urgency(&self, now: Timestamp) -> impl Ord + use<> {
        let is_idle = self.state == SpareState::NoCertificate;
        (is_idle, self.requester.covered_until(now))
    }
}

impl Compiled {
    /// Returns the names, besides the routed hosts, that can have a [`SpareRequest`], possibly with
    /// duplicates.
    pub fn certified_names(&self) -> impl Iterator<Item = HostPattern> {
        let listener_names = self.routing.gateways.certified_names().cloned();
        self.snapshot.certificates.patterns().chain(listener_names)
    }

    /// Returns the most urgent request among the Ingresses and listeners that serve `host`. If one
    /// of them opts out, there is none. `previous` is the last result for this host.
    pub fn spare_request(
        &self,
        store: &Store,
        host: &HostPattern,
        previous: Option<&SpareRequest>,
    ) -> Option<SpareRequest> {
        let settings = &self.snapshot.settings;
        if !settings.acme_spare || *host == HostPattern::Any || host.address().is_some() {
            return None;
        }

        let mut users = self.routing.gateways.tls_users(host, &self.snapshot);
        users.extend(self.ingress_user(store, host));
        if users.iter().any(|user| user.declines_spare) {
            return None;
        }

        let gate = RenewalGate::new(store, settings, RenewalWarnings::new(), self.time).after(self);
        let has_private = users.iter().any(|user| user.is_private(&gate, host));
        let requests = users
            .into_iter()
            .filter_map(|user| user.request(&gate, host));
        // If the host also has a private certificate, only a public one with the exact name shows
        // that the name is already in Certificate Transparency logs.
        let allowed = requests.filter(|request| !(has_private && request.is_under_wildcard));
        let mut request = allowed.min_by_key(|request| request.urgency(self.time))?;

        if request.state == SpareState::NoCertificate
            && !has_private
            && let Some(continued) = previous.and_then(|it| it.after_deletion(&gate))
        {
            request = continued;
        }

        // The wildcard may only stand in for a private certificate in a damaged file.
        if request.is_under_wildcard
            && let SpareState::Standby { secret, .. } = &request.state
        {
            let file = self
                .unusable_files(store, host, &request.requester.object.namespace)
                .find(|file| file.secret.as_ref() != Some(secret));
            request.requester.missing_secret = file.map(|file| file.path.clone());
        }
        Some(request)
    }

    /// Returns the Ingresses that terminate TLS for `host`. A host without its own rules counts if
    /// a wider rule serves it with its own certificate.
    fn ingress_user<'a>(&'a self, store: &'a Store, host: &HostPattern) -> Option<TlsUser<'a>> {
        let snapshot = &self.snapshot;
        let routed = match snapshot.ingresses.hosts.get(host) {
            Some(rules) if rules.passthrough.is_some() => return None,
            Some(_) => host.clone(),
            None if snapshot.certificates.get(host).is_some() => self.wider_host_serving(host)?,
            None => return None,
        };

        let classes = Classes::new(store, &snapshot.settings);
        let ingresses = HostIngresses::of(store, &classes, &snapshot.settings, &routed);
        let mut sets: Vec<_> = ingresses.own().collect();
        if sets.is_empty() {
            sets.extend(&ingresses.redirecting);
        }

        let mut secrets = Vec::new();
        for name in host.wildcard().iter().chain([host, &HostPattern::Any]) {
            let entries = sets.iter().flat_map(|set| set.tls.naming(name));
            secrets.extend(entries.filter_map(|entry| entry.secret.name()));
        }

        Some(TlsUser {
            object: sets.first()?.object(),
            secrets,
            field: "spec.tls",
            certificates: snapshot.certificates_for(&snapshot.ingresses, &host.to_string()),
            declines_spare: sets.iter().any(|set| set.host_effects.declines_spare),
        })
    }
}

impl<'a> TlsUser<'a> {
    /// Returns the certificates that are meant for `host`. A wildcard that only stands in for one
    /// says nothing about the host.
    fn own_certificates(
        &self,
        store: &Store,
        host: &HostPattern,
    ) -> Vec<(&'a ObjectName, &'a CertificateBinding)> {
        let mut own = Vec::new();
        for binding in self.certificates.into_iter().flat_map(|entry| entry.iter()) {
            let ServedCertificate { pair, secret, .. } = &*binding.certificate;

            // A deleted certificate is not marked as a stand-in, but may still be one.
            let is_other_missing =
                |it: &&ObjectName| Some(*it) != secret.as_ref() && lacks_certificate(store, it);
            let is_stand_in = binding.is_stand_in
                || (binding.missing_since.is_some() && self.secrets.iter().any(is_other_missing));
            let is_borrowed = is_stand_in && !is_spare(binding) && !pair.names.contains(host);
            if let Some(secret) = secret
                && pair.covers(host)
                && !is_borrowed
            {
                own.push((secret, binding));
            }
        }
        own
    }

    fn is_private(&self, gate: &RenewalGate<'_>, host: &HostPattern) -> bool {
        let own = self.own_certificates(gate.store, host);
        own.iter().any(|(_, binding)| gate.is_private(binding))
    }

    /// Returns this user's request for a spare, which is a certificate that bridges a missed
    /// renewal. Returns `None` if the user's certificates are private, because an order would
    /// publish the name, or if the gateway renews them anyway.
    fn request(self, gate: &RenewalGate<'_>, host: &HostPattern) -> Option<SpareRequest> {
        let mut served = self.own_certificates(gate.store, host);

        // The gateway renews the certificates that it has issued, except for a spare and one that
        // only stays in service under a hold.
        let is_renewed = |(secret, binding): &(&ObjectName, &CertificateBinding)| {
            secret.is_issued() && !secret.is_spare() && binding.hold.is_none()
        };
        if self.is_private(gate, host) || served.iter().any(is_renewed) {
            return None;
        }

        // A staging or temporary certificate does not show whether the host is public, and clients
        // reject it. A spare stays in the list whatever its CA, so that it is recognized as being
        // served.
        served.retain(|(_, binding)| {
            let origin = binding.certificate.pair.lineage.origin;
            is_spare(binding) || !matches!(origin, IssuerKind::Staging | IssuerKind::Temporary)
        });

        let mut covered = Vec::new();
        let state = match served.first() {
            None => SpareState::NoCertificate,
            Some((_, first)) if is_spare(first) => SpareState::Serving,
            Some((secret, first)) => {
                // A deleted certificate leaves service soon, so its spare is due at once.
                for (_, binding) in served.iter().filter(|(_, it)| it.missing_since.is_none()) {
                    let pair = &binding.certificate.pair;
                    covered.push(pair.accepted_from..spare_time(pair));
                }

                let expiry = first.certificate.pair.accepted_until;
                let end = match first.missing_since {
                    Some(_) => "was deleted".to_owned(),
                    None if expiry < gate.now => format!("expired on {}", date(expiry)),
                    None => format!("is valid only until {}", date(expiry)),
                };
                SpareState::standby(gate, secret, &end)
            }
        };

        let names_host =
            |binding: &CertificateBinding| binding.certificate.pair.names.contains(host);
        let is_rsa = |binding: &CertificateBinding| {
            binding.certificate.pair.algorithm == KeyPairAlgorithm::Rsa
        };
        Some(SpareRequest {
            requester: Requester {
                object: self.object,
                field: self.field.into(),
                covered,
                // A foreign certificate is one that another tool manages, or the spare for one.
                has_foreign_certificate: !served.is_empty(),
                missing_secret: None,
            },
            state,
            // If the host is covered only by a wildcard, the spare is ordered for that wildcard
            // where that is permitted.
            is_under_wildcard: !served.iter().any(|(_, binding)| names_host(binding)),
            // Some clients of an RSA certificate may support no other key type.
            needs_rsa: served.iter().any(|(_, binding)| is_rsa(binding)),
        })
    }
}
