//! A certificate that all clients reject gives way to any other that works for the name.
//!
//! That needs no previous certificate, so a new replica decides as an old one does.

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::Origin;
use portcullis_certs::map::{Binding, HostCertificates};
use portcullis_store::objects::Kind;

use super::gate::{RenewalGate, is_issued};

impl RenewalGate<'_> {
    /// The flaw for which all clients reject the certificate, unless the operator wants it served.
    pub(crate) fn rejection(&self, binding: &Binding) -> Option<Flaw> {
        let certificate = &binding.certificate;
        let flaw = Flaw::inherent(&certificate.pair)?;
        let secret = certificate.secret.as_ref()?;
        let is_wanted = is_issued(secret) || self.accepts(secret, &certificate.pair);
        (!is_wanted).then_some(flaw)
    }

    /// Whether the certificate is better than a rejected one. A self-signed one is not.
    pub(crate) fn works(&self, binding: &Binding) -> bool {
        let pair = &binding.certificate.pair;
        self.is_good(binding)
            && Flaw::inherent(pair).is_none()
            && pair.lineage.origin != Origin::SelfSigned
    }

    /// Whether all of a host's `own` certificates are rejected.
    pub(crate) fn rejects_all(&self, own: &HostCertificates) -> bool {
        // The issuer of a chain is only downloaded while that chain is in use.
        let awaits_issuer = |binding: &Binding| {
            self.settings.enable_ssl_chain_completion
                && binding.certificate.pair.issuer_url.is_some()
        };
        own.iter().all(|binding| match self.rejection(binding) {
            Some(Flaw::IntermediateMissing) => !awaits_issuer(binding),
            flaw => flaw.is_some(),
        })
    }

    /// Reports each of the rejected certificates of `host`, if `fallback` has one that works in
    /// their place. That is the certificate of its wildcard, or the default one.
    pub(crate) fn give_way(
        &self,
        host: &HostPattern,
        rejected: &HostCertificates,
        fallback: &HostCertificates,
    ) -> Option<Vec<Diagnostic>> {
        let working = fallback
            .iter()
            .find(|binding| self.works(binding) && binding.certificate.pair.covers(host))?;
        let used = working.certificate.secret.as_ref()?;

        let mut diagnostics = Vec::new();
        for binding in rejected.iter() {
            let flaw = self.rejection(binding)?;
            let secret = binding.certificate.secret.as_ref()?;
            let message = format!(
                "the certificate of {secret} {}, so {host} uses that of {used}",
                flaw.predicate(),
                secret = self.store.source_of(secret),
                used = self.store.source_of(used)
            );
            let object = ObjectRef::new(Kind::Secret, secret);
            let finding = Finding::error(flaw.reason(), message)
                .with_effect(Effect::Ignored)
                .with_repair(self.repair_for_flaw(secret, &binding.certificate.pair, flaw));
            diagnostics.push(finding.at(object, "").with_hosts([host]));
        }
        Some(diagnostics)
    }
}
