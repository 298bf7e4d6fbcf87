//! Checks each served certificate, whatever its source: would clients accept it, and would a new
//! replica build the same chain?

use portcullis_base::clock::date;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason};
use portcullis_base::digests::Fingerprint;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::KeyPair;

use super::gate::RenewalGate;
use super::renewal_warnings::RenewalWarning;

impl RenewalGate<'_> {
    /// Reports why clients may reject `pair`, which is served from `secret`. `warning` is what the
    /// renewal checks recorded when they admitted the leaf.
    pub(crate) fn check_for_clients(
        &self,
        secret: &ObjectName,
        pair: &KeyPair,
        warning: Option<&RenewalWarning>,
    ) -> Option<Finding> {
        if self.rejects(secret, pair) {
            return Some(self.report_missing_predecessor(secret, pair));
        }

        // A warning no longer applies once the chain has changed, for example by completion.
        let warning = warning.filter(|warning| warning.chain == pair.digest);

        // An inherent flaw makes all clients reject the certificate, and a suspected one only may.
        // Both are visible without a predecessor, unlike the flaw in `warning`.
        let flaw = Flaw::inherent(pair)
            .or(Flaw::suspected(pair))
            .or(warning.map(|warning| warning.flaw))?;
        // The operator has accepted this certificate or its issuer.
        if self.tolerates(flaw, secret, pair) {
            return None;
        }

        let what = flaw.predicate();
        let issuer = self.issuer_note(flaw, secret, pair);
        let mut message = format!("the certificate is served, but it {what}{issuer}");
        let repair = self.repair_for_flaw(secret, pair, flaw);

        // Serving a certificate that all clients reject is an error, just like holding one back.
        // The exception is a staging certificate that the gateway has issued itself, because the
        // operator has chosen that CA in the settings.
        let is_chosen = flaw == Flaw::Staging && secret.is_issued();
        if Flaw::inherent(pair).is_some() && !is_chosen {
            return Some(
                Finding::error(flaw.reason(), message)
                    .with_effect(Effect::UntrustedCertificate)
                    .with_repair(repair),
            );
        }

        // Only a flaw that comes from the renewal's warning ends with it. The others last as long
        // as the certificate.
        if let Some(warning) = warning
            && warning.flaw == flaw
        {
            message += &format!(
                " (this warning ends on {}; if clients reject it, see portcullis certs undo)",
                date(warning.until)
            );
        }
        Some(Finding::warning(flaw.reason(), message).with_repair(repair))
    }

    /// Explains why `pair` is served although the operator has rejected it.
    fn report_missing_predecessor(&self, secret: &ObjectName, pair: &KeyPair) -> Finding {
        let cause = if self.predecessors_in(secret).next().is_some() {
            "the previous one lacks one of its names, is rejected too, or waits for its revocation check"
        } else {
            "this replica has no previous one (a replaced key is kept for a day, and through a \
             stop only if its renewal had a warning)"
        };
        let flaw = Flaw::Rejected;
        let message = format!(
            "the certificate {}, but is still served: {cause}",
            flaw.predicate()
        );
        Finding::error(flaw.reason(), message)
            .with_effect(Effect::UntrustedCertificate)
            .with_repair(self.repair_for_flaw(secret, pair, flaw))
    }

    /// Attaches a problem with `pair` itself to its Secret and its hostnames.
    pub(crate) fn certificate_diagnostic(
        &self,
        mut finding: Finding,
        secret: &ObjectName,
        pair: &KeyPair,
    ) -> Diagnostic {
        if finding.reason == Reason::CertificateExpired {
            finding.repair = self.replacement(secret, None);
        }
        let field = self.store.certificate_field(secret);
        finding
            .at(ObjectRef::new(Kind::Secret, secret), field)
            .with_hosts(pair.names.iter())
    }

    /// Returns the intermediates of `pair` that a new replica would not find in the current
    /// objects.
    pub(crate) fn remembered_intermediates(
        &self,
        name: &ObjectName,
        pair: &KeyPair,
    ) -> Vec<Fingerprint> {
        let Some(secret) = self.store.secret(name) else {
            return Vec::new();
        };
        let Some(completion) = &secret.completion else {
            return Vec::new();
        };

        // A previous certificate is stored with its whole chain, and a downloaded issuer can be
        // downloaded again.
        let is_current = secret
            .key_pair()
            .is_some_and(|current| current.digest == pair.digest);
        let is_downloaded = completion.has_issuer_url && self.settings.enable_ssl_chain_completion;
        if !is_current || is_downloaded {
            return Vec::new();
        }

        let remembered = self.store.remembered_intermediates(secret);
        remembered.map(|ca| ca.fingerprint).collect()
    }

    /// Returns the warning for a chain that was completed with remembered intermediates.
    pub(crate) fn completed_chain_warning(&self, secret: &ObjectName) -> Finding {
        let message = "the chain lacks an intermediate certificate, which the gateway adds from an \
                       earlier chain. The next certificate needs the whole chain";
        Finding::warning(Reason::ChainCompleted, message)
            .with_repair(self.replacement(secret, None))
    }
}
