//! Decides whether one certificate may replace another. [`RenewalGate::judge`] implements the table
//! in `docs/rules/certificates.md`.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::{self, Flaw, GateCandidate, GateDecision, Strictness};
use portcullis_certs::keys::{IssuerKind, KeyPair, Lineage};
use portcullis_certs::map::CertificateBinding;
use portcullis_tls::path::{PeerRole, own_chain};

use super::gate::RenewalGate;
use super::renewal_warnings::RenewalWarning;
use super::verification::ChangeCause;

/// A proposed replacement of one certificate by another.
pub(super) struct CertificateChange<'a> {
    /// The certificate to replace, which must be [good](RenewalGate::is_good).
    pub previous: &'a CertificateBinding,
    pub next: &'a CertificateBinding,
    pub cause: ChangeCause,
    pub purpose: PeerRole,
    pub key_type: KeyTypeChange,
    /// When `next` started to wait for its first checks. `None` if it does not wait.
    pub waiting_since: Option<Timestamp>,
}

/// Whether the name still has a certificate with the previous key type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyTypeChange {
    Kept,
    Lost,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GateVerdict {
    Serve,
    /// The certificate is served, although some clients may reject it.
    Warn(Flaw),
    Wait(Timestamp),
    Hold(Flaw),
}

/// How usable a certificate is, regardless of any history. Greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usability {
    OutOfDate,
    /// All clients reject it, for example because it is from a staging CA.
    Rejected,
    /// The certificate works, but it is time to hand over to an issued one.
    Expiring,
    Works,
}

impl RenewalGate<'_> {
    /// Decides whether a replacement is served, served with a warning, delayed, or held, which
    /// means that the previous certificate stays in service. The first matching rule decides.
    pub(super) fn judge(&self, change: CertificateChange<'_>) -> GateVerdict {
        let previous = &*change.previous.certificate.pair;
        let next = &*change.next.certificate.pair;

        // Only the generated default certificate has no Secret.
        let Some(secret) = &change.next.certificate.secret else {
            return GateVerdict::Serve;
        };

        if let Some(flaw) = self.rejection(change.previous, change.next) {
            return GateVerdict::Hold(flaw);
        }

        // A client certificate is verified by backends, whose trusted CAs are unknown, so it has
        // its own rules.
        if change.purpose == PeerRole::Client {
            let flaw = self.flaw_for_backends(previous, next);
            let flaw = flaw.filter(|_| !self.accepts(secret, next));
            return flaw.map_or(GateVerdict::Serve, GateVerdict::Hold);
        }

        // A flaw is ignored if the operator has accepted it. A changed key type is ignored if the
        // name still serves the old type.
        let matters = |flaw: &Flaw| {
            !self.tolerates(*flaw, secret, next)
                && (*flaw != Flaw::KeyTypeLost || change.key_type == KeyTypeChange::Lost)
        };

        // These flaws need no verification: dates, purpose, revocation and test CAs. The flaws
        // that verification or the cause can explain become `difference`, for the match below.
        let candidate = GateCandidate {
            pair: next,
            is_revoked: self.store.is_revoked(&next.fingerprint),
        };
        let difference = match gate::choose(&[previous], candidate, Strictness::Lenient, self.now) {
            GateDecision::Hold { flaw, .. } if flaw.looks_like_accident() => {
                Some(flaw).filter(matters)
            }
            GateDecision::Hold { flaw, .. } if matters(&flaw) => return GateVerdict::Hold(flaw),
            GateDecision::Hold { .. } => None,
            GateDecision::Serve(difference) => difference.filter(matters),
        };

        // A replacement waits for its first revocation check or issuer download, unless the caller
        // passes no `waiting_since`. The wait comes before verification, which may first have to
        // read the machine's roots. That would use up the time allowed for an OCSP response.
        if let (Some(since), Some(delay)) = (change.waiting_since, self.rotation_delay(next))
            && self.now < since + delay
        {
            return GateVerdict::Wait(since + delay);
        }

        // A certificate whose serial number the operator has accepted tolerates every flaw, so it
        // is not verified. `matters` also covers an accepted issuer.
        if !self.accepts(secret, next)
            && let Some(flaw) = self.verify(previous, secret, next, change.cause)
            && matters(&flaw)
        {
            return GateVerdict::Hold(flaw);
        }

        // The remaining differences, such as a new private root, can be intended.
        match difference {
            None => GateVerdict::Serve,
            // Clients accepted this root and key type before the last warning.
            Some(_) if self.is_rollback(previous, next) => GateVerdict::Serve,
            // The name has served `next` before. With `keep-public-trust: false`, a rollback from a
            // public CA still gets a warning, because it can cost clients.
            Some(_) if change.cause == ChangeCause::Rollback && !self.is_public(previous) => {
                GateVerdict::Serve
            }

            // The chain came with unrelated certificates, so this is more likely a wrong bundle
            // than a new CA. A hold only helps if clients can verify the previous certificate.
            Some(Flaw::OtherRoot | Flaw::UnknownIssuer)
                if self.has_wrong_bundle(next, change.cause) && self.verifies(secret, previous) =>
            {
                GateVerdict::Hold(Flaw::UnknownIssuer)
            }
            // A stand-in shows that the name has something better than a placeholder, but not
            // whether the name's own CA uses an intermediate.
            Some(flaw)
                if (flaw == Flaw::SelfSigned || change.cause == ChangeCause::Replacement)
                    && self.is_accident(flaw, self.is_public(previous), secret, next)
                    && self.verifies(secret, previous) =>
            {
                GateVerdict::Hold(flaw)
            }
            // The previous certificate was only borrowed while the name's own was unusable, so it
            // says nothing about what the name's clients trust.
            Some(_) if change.cause == ChangeCause::AfterStandIn => GateVerdict::Serve,
            // With `strict-renewals`, an ordinary replacement is held for any difference. A hold
            // only helps if clients can verify the previous certificate.
            Some(flaw) if self.is_strict(change.cause) && self.verifies(secret, previous) => {
                GateVerdict::Hold(flaw)
            }
            // Only the CDN connects to an origin certificate, and it trusts its own CA.
            Some(_) if self.is_for_cdn(next) => GateVerdict::Serve,
            // The workload CA distributes a new root before it signs with it.
            Some(Flaw::OtherRoot | Flaw::UnknownIssuer)
                if self.is_workload_ca_rotation(previous, secret, next) =>
            {
                GateVerdict::Serve
            }
            Some(flaw) => GateVerdict::Warn(flaw),
        }
    }

    /// Returns the flaw of `next`, which is in `file`, compared with another replica's working
    /// file. Replicas share only a summary of such a certificate, so this applies just the rules of
    /// `judge` that need no more.
    pub fn flaw_after_shared_file(
        &self,
        before: &Lineage,
        was_public: bool,
        file: &ObjectName,
        next: &KeyPair,
    ) -> Option<Flaw> {
        let lacks_intermediate = next.lineage.lacks_intermediate_of(before);
        let loses_public_trust = self.settings.keep_public_trust
            && was_public
            && !self.is_public(next)
            && !self.is_for_cdn(next);

        let is_held = |flaw: &Flaw| {
            self.settings.strict_renewals || self.is_accident(*flaw, was_public, file, next)
        };

        let flaws = [
            self.flaw_for_all_clients(file, next),
            lacks_intermediate.then_some(Flaw::IntermediateMissing),
            loses_public_trust.then_some(Flaw::PublicTrustLost),
            Flaw::between(before, &next.lineage).filter(is_held),
        ];
        let mut flaws = flaws.into_iter().flatten();
        flaws.find(|flaw| !self.tolerates(*flaw, file, next))
    }

    /// Returns why even clients that trust its root would reject `pair`, which is from `secret`.
    pub fn flaw_for_all_clients(&self, secret: &ObjectName, pair: &KeyPair) -> Option<Flaw> {
        if self.rejects(secret, pair) {
            return Some(Flaw::Rejected);
        }

        match self.own_flaw(pair) {
            // Clients may know a root that the gateway does not.
            None | Some(Flaw::UnknownPublicRoot) => {
                (!self.verifies(secret, pair)).then_some(Flaw::InvalidChain)
            }
            flaw => flaw,
        }
    }

    fn is_strict(&self, cause: ChangeCause) -> bool {
        self.settings.strict_renewals && cause == ChangeCause::Replacement
    }

    /// Returns the flaw in a renewed client certificate. The CAs that a backend trusts are unknown,
    /// so only flaws that every backend rejects count.
    fn flaw_for_backends(&self, previous: &KeyPair, next: &KeyPair) -> Option<Flaw> {
        let is_temporary = |pair: &KeyPair| pair.lineage.origin == IssuerKind::Temporary;
        let is_broken =
            |pair| own_chain::verify_in_itself(pair, PeerRole::Client, self.now).is_err();

        if self.now > next.accepted_until {
            Some(Flaw::Expired)
        } else if self.now < next.accepted_from {
            Some(Flaw::NotYetValid)
        } else if next.lacks_client_auth && !previous.lacks_client_auth {
            Some(Flaw::NotForClients)
        } else if is_temporary(next) && !is_temporary(previous) {
            Some(Flaw::Temporary)
        } else if is_broken(next) && !is_broken(previous) {
            Some(Flaw::InvalidChain)
        } else {
            None
        }
    }

    /// Judges the loss of a key type that only clients without support for `remaining` have used.
    pub(super) fn judge_lost_key_type(
        &self,
        remaining: &CertificateBinding,
        cause: ChangeCause,
    ) -> GateVerdict {
        let certificate = &remaining.certificate;
        let mut secret = certificate.secret.iter();
        if secret.any(|secret| self.accepts(secret, &certificate.pair)) {
            GateVerdict::Serve
        } else if self.is_strict(cause) {
            GateVerdict::Hold(Flaw::KeyTypeLost)
        } else {
            GateVerdict::Warn(Flaw::KeyTypeLost)
        }
    }

    /// Returns whether `next` undoes a change that caused a warning. It changes the root or key
    /// type again, but only back to what clients accepted before.
    pub(super) fn is_rollback(&self, previous: &KeyPair, next: &KeyPair) -> bool {
        let warning = self.renewal_warnings.get(&previous.fingerprint);
        warning.is_some_and(|RenewalWarning { before, .. }| {
            Flaw::between(before, &next.lineage).is_none()
                && !next.lineage.lacks_intermediate_of(before)
        })
    }

    /// Rates a certificate without its history, so that a new replica gets the same result.
    pub(super) fn usability(&self, binding: &CertificateBinding) -> Usability {
        let pair = &binding.certificate.pair;
        if !pair.is_accepted_at(self.now) {
            Usability::OutOfDate
        } else if self.is_rejected(binding)
            || self.rejects_binding(binding)
            || self.store.is_revoked(&pair.fingerprint)
        {
            Usability::Rejected
        } else {
            Usability::Works
        }
    }

    /// Returns whether all clients reject the certificate, and the operator has not chosen it
    /// anyway.
    pub(crate) fn is_rejected(&self, binding: &CertificateBinding) -> bool {
        let pair = &binding.certificate.pair;
        match (Flaw::inherent(pair), &binding.certificate.secret) {
            (Some(flaw), Some(secret)) => {
                !secret.is_issued() && !self.tolerates(flaw, secret, pair)
            }
            _ => false,
        }
    }
}
