//! Recognizes the changes that repair a name: its own certificate after a stand-in, and a rollback
//! to an earlier certificate.

use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::map::CertificateBinding;

use super::{Decider, SkipReason, SkippedCertificate};
use crate::tls::certificates::configured::{CandidateKind, CandidateSource, ConfiguredCertificate};
use crate::tls::certificates::spare::is_spare;
use crate::tls::certificates::verdict::Usability;
use crate::tls::certificates::verification::ChangeCause;

impl Decider<'_, '_> {
    /// Classifies why the candidate's certificate `next` would replace `old`.
    pub(super) fn change_cause(
        &self,
        old: &CertificateBinding,
        (source, candidate): (&CandidateSource<'_>, &ConfiguredCertificate),
        next: &CertificateBinding,
    ) -> ChangeCause {
        // Clients accept any public certificate, so a switch to or from a spare may change the CA.
        if (is_spare(old) || is_spare(next)) && self.gate.is_public(&next.certificate.pair) {
            return ChangeCause::AfterStandIn;
        }

        // While an earlier candidate still fails, a file or fallback is only the next stand-in.
        let is_own = matches!(
            source.kind,
            CandidateKind::Ingress(_) | CandidateKind::References
        ) || self.decision.skipped.is_empty();
        // If the name's own Secret had public trust, the stand-in continues it.
        if old.is_stand_in
            && is_own
            && self.is_borrowed(old, source, candidate)
            && !self.gate.has_lost_public_trust(next)
        {
            return ChangeCause::AfterStandIn;
        }

        // A name also serves the certificates of wider names, so it can roll back to those too.
        let is_fallback = matches!(source.kind, CandidateKind::Fallback);
        let default = is_fallback.then_some(HostPattern::Any);
        let names = [Some(self.name.clone()), self.name.wildcard(), default];
        if (names.iter().flatten()).any(|name| self.gate.has_served(name, next)) {
            ChangeCause::Rollback
        } else {
            ChangeCause::Replacement
        }
    }

    /// Returns whether `served` only stands in for the skipped candidate.
    pub(super) fn is_stand_in(
        &self,
        served: &CertificateBinding,
        skipped: &SkippedCertificate<'_>,
    ) -> bool {
        // A spare continues the public trust of the certificate before it, if there was one.
        if is_spare(served) {
            return self.history.iter().all(|old| old.is_stand_in);
        }

        let mut own = skipped.candidate.certificate.iter();
        let has_failed = match skipped.reason {
            // Only this replica may know that the Secret had public trust. Others learn from the
            // stored hold that the change needs consent.
            SkipReason::Held(Flaw::PublicTrustLost)
                if own.any(|it| self.gate.has_lost_public_trust(it)) =>
            {
                false
            }
            SkipReason::Unusable(_) => true,
            SkipReason::Outranked => false,
            SkipReason::Shadowed(usability) => usability < Usability::Expiring,
            SkipReason::Held(flaw) if !flaw.may_be_intended() => true,
            // If the name used `served` by choice and now moves straight to another CA, the
            // operator must accept that.
            SkipReason::Held(_) | SkipReason::Waiting(_) => {
                self.history.iter().any(|it| it.is_stand_in)
            }
        };
        has_failed && self.is_borrowed(served, skipped.source, skipped.candidate)
    }

    /// Returns whether `old` is meant for other names too, and so is not just an earlier version of
    /// the candidate.
    fn is_borrowed(
        &self,
        old: &CertificateBinding,
        source: &CandidateSource<'_>,
        candidate: &ConfiguredCertificate,
    ) -> bool {
        // The generated certificate has no Secret, and never holds anything back.
        let Some(secret) = &old.certificate.secret else {
            return false;
        };
        if candidate.is_source_of(old) {
            return false;
        }

        // Within one source, an equally wide certificate provides another key type.
        let is_wildcard = !old.certificate.pair.names.contains(self.name);
        if source.still_provides(old) {
            return is_wildcard
                && candidate
                    .pair()
                    .is_none_or(|it| it.names.contains(self.name));
        }

        // A certificate from another source is borrowed, unless another Ingress provides it for
        // exactly this name.
        match self.sources.iter().find(|other| other.still_provides(old)) {
            Some(other) => is_wildcard || !matches!(other.kind, CandidateKind::Ingress(_)),
            // A listener has no fallback, but keeps what its name served before. Issued
            // certificates are for one name only.
            None if self.gate.is_common(secret) => !secret.is_issued(),
            None => is_wildcard && self.is_on_wide_listener(secret),
        }
    }

    fn is_on_wide_listener(&self, secret: &ObjectName) -> bool {
        let objects = self.gate.store.gateways();
        let parents = objects.parents_using(&(Kind::Secret, secret.clone()));
        let listeners = parents.iter().flat_map(|it| objects.listeners_of(it));
        listeners
            .filter(|listener| !matches!(listener.host, HostPattern::Exact(_)))
            .flat_map(|listener| listener.certificates())
            .any(|reference| reference.name == *secret)
    }
}
