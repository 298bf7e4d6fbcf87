//! The switch of a host from its old Secrets or files to an issued certificate, which is its own or
//! that of its wildcard. A switch at the expiry would be too late for some clients.

use std::sync::Arc;

use portcullis_base::diagnostics::{Effect, Finding, ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{Binding, CertificateMap};
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;

use super::claims::ClaimResolver;
use super::gate::{RenewalGate, fallback_of};
use super::validity::date;
use crate::tls::issued::{handover_time, issued_secret};

/// Whether `set` lists `host` or its wildcard without a Secret.
pub(crate) fn wants_issued(set: &RouteSet, host: &HostPattern) -> bool {
    set.requests_certificate(host)
        || host
            .wildcard()
            .is_some_and(|wildcard| set.requests_certificate(&wildcard))
}

/// Decides the handover of one host.
pub(super) struct Handover<'a> {
    pub host: &'a HostPattern,
    pub sets: &'a [&'a Arc<RouteSet>],
}

impl Handover<'_> {
    /// Whether `successor` exists and is due to replace all of `old`. A later switch is announced.
    pub fn is_due(
        &self,
        old: &[Binding],
        successor: &ObjectName,
        resolver: &mut ClaimResolver<'_>,
    ) -> bool {
        let gate = resolver.gate;
        let Some(last) = old
            .iter()
            .max_by_key(|old| handover_time(&old.certificate.pair))
        else {
            return false;
        };
        let Some(requester) = self.requester(last) else {
            return false;
        };
        // Without the held certificate, its Secret's replacement would pass the strict gate.
        let is_held = gate.settings.strict_renewals && old.iter().any(|old| old.hold.is_some());
        if is_held || gate.store.secret(successor).is_none() {
            return false;
        }

        let at = handover_time(&last.certificate.pair);
        if at <= gate.now {
            return true;
        }

        resolver.recheck(at);
        let message = format!(
            "unless its certificate is renewed, {} switches to {successor} on {}",
            self.host,
            date(at)
        );
        let finding = Finding::info(Reason::AwaitingCertificate, message);
        resolver
            .diagnostics
            .push(finding.at(requester.object(), "spec.tls"));
        false
    }

    /// Removes the `bindings` that an issued certificate has replaced, so that their expiry is no
    /// fault of the host. Returns the name of that certificate if no Secret is left.
    pub fn retire(
        &self,
        bindings: &mut Vec<Binding>,
        served: &CertificateMap,
        resolver: &mut ClaimResolver<'_>,
    ) -> Option<ObjectName> {
        if !resolver.gate.settings.issues_certificates() {
            return None;
        }

        let successor = self.successor(bindings, served, resolver)?;
        let now = resolver.gate.now;
        let is_replaced = |old: &mut Binding| {
            old.certificate.secret.as_ref() != Some(&successor)
                && handover_time(&old.certificate.pair) <= now
                && (old.ingress.is_none() || self.requester(old).is_some())
        };
        for old in bindings.extract_if(.., is_replaced) {
            if let (None, Some(file)) = (&old.ingress, &old.certificate.secret) {
                let message = format!(
                    "{} uses {successor} instead of this certificate: delete the file, unless \
                     another host needs it",
                    self.host
                );
                let finding =
                    Finding::warning(Reason::HostConflict, message).with_effect(Effect::Ignored);
                resolver
                    .diagnostics
                    .push(finding.at(ObjectRef::new(Kind::Secret, file), ""));
            }
        }

        // After `certs renew`, a file is still here before its time.
        for left in bindings.iter() {
            let at = handover_time(&left.certificate.pair);
            if at > now && left.certificate.secret.as_ref() != Some(&successor) {
                resolver.recheck(at);
            }
        }
        bindings
            .iter()
            .all(|left| left.ingress.is_none())
            .then_some(successor)
    }

    /// The issued certificate that clients get without the old ones among `bindings`.
    fn successor(
        &self,
        bindings: &[Binding],
        served: &CertificateMap,
        resolver: &mut ClaimResolver<'_>,
    ) -> Option<ObjectName> {
        let gate = resolver.gate;
        let own = issued_secret(self.host);
        let is_own = |binding: &&Binding| binding.certificate.secret.as_ref() == Some(&own);
        if let Some(issued) = bindings.iter().find(is_own) {
            return is_reliable(gate, issued).then_some(own);
        }

        let wildcard = issued_secret(&self.host.wildcard()?);
        let is_served = fallback_of(gate, served, self.host).iter().any(|binding| {
            binding.certificate.secret.as_ref() == Some(&wildcard) && is_reliable(gate, binding)
        });
        (is_served && self.is_due(bindings, &wildcard, resolver)).then_some(wildcard)
    }

    /// The set that requests a successor for `old`. Only its own namespace can give up a Secret.
    fn requester(&self, old: &Binding) -> Option<&Arc<RouteSet>> {
        self.sets.iter().copied().find(|set| {
            let ingress = old.ingress.as_ref();
            ingress.is_none_or(|ingress| ingress.namespace == set.name().namespace)
                && wants_issued(set, self.host)
        })
    }
}

fn is_reliable(gate: &RenewalGate<'_>, issued: &Binding) -> bool {
    gate.works(issued) && issued.missing_since.is_none()
}
