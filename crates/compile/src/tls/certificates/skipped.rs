//! Diagnostics about configured certificates that are not served. Each one states what clients get
//! instead.

use portcullis_base::clock::date;
use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Repair, ReplacementAlternative,
};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::gate::Flaw;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, Hold};

use super::configured::{CandidateKind, ConfiguredCertificate, Unusable};
use super::decision::{CertificateDecision, SkipReason, SkippedCertificate};
use super::gate::RenewalGate;
use super::validity::{limiting_certificate, validity_at};
use super::verdict::Usability;

/// Limit for the DNS names of a certificate in one message.
const MAX_SHOWN_NAMES: usize = 5;

impl RenewalGate<'_> {
    /// Returns the diagnostic reason for a skipped candidate, or `None` if skipping it is not a
    /// problem.
    pub(super) fn diagnostic_reason(
        &self,
        candidate: &ConfiguredCertificate,
        skip_reason: SkipReason,
    ) -> Option<Reason> {
        match skip_reason {
            SkipReason::Held(flaw) => Some(flaw.reason()),
            SkipReason::Unusable(problem) => Some(
                self.describe_unusable(candidate, problem, &HostPattern::Any)
                    .0,
            ),
            SkipReason::Waiting(_) | SkipReason::Shadowed(_) | SkipReason::Outranked => None,
        }
    }

    /// Reports a skipped candidate on its Ingress's `spec.tls` entry, or else on its Secret or
    /// file.
    pub(crate) fn report(
        &self,
        name: &HostPattern,
        skipped: &SkippedCertificate<'_>,
        decision: &CertificateDecision<'_>,
    ) -> Option<Diagnostic> {
        let finding = self.explain(name, skipped, decision)?;
        let candidate = skipped.candidate;

        // A shadowed certificate, which lost to a better one because it is expired or rejected by
        // clients, is a problem of the Secret, not of the Ingress that refers to it.
        if let (CandidateKind::Ingress(set), false) = (
            skipped.source.kind,
            matches!(skipped.reason, SkipReason::Shadowed(_)),
        ) {
            let field = format!("spec.tls[{}].secretName", candidate.position);
            return Some(finding.at(set.object(), field));
        }

        let secret = candidate.secret.as_ref()?;

        // The validity dates belong to the certificate field. Other problems are reported on the
        // Secret as a whole.
        let field = match skipped.reason {
            SkipReason::Shadowed(Usability::OutOfDate) => self.store.certificate_field(secret),
            _ => "",
        };
        let diagnostic = finding.at(ObjectRef::new(Kind::Secret, secret), field);
        Some(match skipped.kept.first() {
            // The default certificate and a listener's catch-all entry have no host to name.
            _ if *name == HostPattern::Any => diagnostic,
            // A previous certificate from the same file stays in service for all its names, so they
            // share one report.
            Some(old) if candidate.is_source_of(old) => {
                diagnostic.with_hosts(old.certificate.pair.names.iter())
            }
            _ => diagnostic.with_hosts([name]),
        })
    }

    /// Explains why a candidate is skipped. Returns `None` if there is nothing to report, or if it
    /// is reported elsewhere.
    pub(crate) fn explain(
        &self,
        name: &HostPattern,
        skipped: &SkippedCertificate<'_>,
        decision: &CertificateDecision<'_>,
    ) -> Option<Finding> {
        let candidate = skipped.candidate;
        match skipped.reason {
            SkipReason::Unusable(problem) => {
                self.explain_unusable(name, skipped, problem, decision)
            }
            SkipReason::Held(flaw) => self.explain_hold(skipped, flaw),
            // Only a must-staple wait is reported, because all other waits end within seconds.
            SkipReason::Waiting(until) if candidate.pair()?.must_staple => {
                let message = format!(
                    "the certificate of {} requires an OCSP staple (must-staple) and waits for \
                     it: the previous certificate stays in use until {} at the latest",
                    self.describe_source(candidate),
                    date(until)
                );
                Some(
                    Finding::info(Reason::AwaitingStaple, message)
                        .with_effect(Effect::KeptPrevious),
                )
            }
            SkipReason::Waiting(_) => None,
            // A fallback is the certificate of the wildcard or the default one, and is reported
            // under its own name.
            SkipReason::Shadowed(_) | SkipReason::Outranked
                if matches!(skipped.source.kind, CandidateKind::Fallback) =>
            {
                None
            }
            SkipReason::Outranked => {
                let message = format!(
                    "the certificate of {} is not publicly trusted, so clients get the public one, \
                     unless they support only {}",
                    self.describe_source(candidate),
                    candidate.pair()?.algorithm.name()
                );
                Some(Finding::warning(Reason::HostConflict, message))
            }
            SkipReason::Shadowed(usability) => {
                self.explain_shadowed(name, skipped, usability, decision)
            }
        }
    }

    /// Explains why a candidate is held, and until when the previous certificate stays. Returns
    /// `None` if none stays.
    fn explain_hold(&self, skipped: &SkippedCertificate<'_>, flaw: Flaw) -> Option<Finding> {
        let candidate = skipped.candidate;
        let (secret, pair) = (candidate.secret.as_ref()?, candidate.pair()?);
        let mut what = describe(flaw, &self.describe_source(candidate), pair);

        // `defect` verifies a server chain, so it says nothing about a client certificate.
        if flaw == Flaw::InvalidChain
            && !matches!(skipped.source.kind, CandidateKind::ForBackends)
            && let Some(defect) = self.defect(secret, pair)
        {
            what += &format!(" ({defect})");
        }
        what += &self.issuer_note(flaw, secret, pair);

        let until = skipped
            .kept
            .iter()
            .map(|old| self.usable_until(old))
            .max()?;
        let message = format!(
            "{what}: the previous certificate stays in use until {}",
            date(until)
        );
        Some(
            Finding::error(flaw.reason(), message)
                .with_effect(Effect::KeptPrevious)
                .with_repair(self.repair_for_flaw(secret, pair, flaw)),
        )
    }

    /// Returns a note with the key for `accept-issuers`, if accepting the issuer would solve the
    /// problem.
    pub(super) fn issuer_note(&self, flaw: Flaw, secret: &ObjectName, pair: &KeyPair) -> String {
        self.acceptable_issuer(flaw, secret, pair)
            .map(|key| format!(" (issuer key {key})"))
            .unwrap_or_default()
    }

    /// Explains why a later candidate is served instead of this one. Returns `None` if that is
    /// harmless or reported elsewhere.
    fn explain_shadowed(
        &self,
        name: &HostPattern,
        skipped: &SkippedCertificate<'_>,
        usability: Usability,
        decision: &CertificateDecision<'_>,
    ) -> Option<Finding> {
        let candidate = skipped.candidate;
        let (secret, pair) = (candidate.secret.as_ref()?, candidate.pair()?);
        let winner = decision.source?;
        let used = decision.served.first()?.certificate.secret.as_ref()?;

        // After a handover, which is the switch to a certificate that the gateway has issued, the
        // old certificate's expiry is not a problem for the host.
        let is_handed_over = skipped.source.hands_over && winner.has_issued();
        let finding = match (usability, skipped.source.kind) {
            (Usability::Rejected, _) => {
                let flaw = self
                    .own_flaw(pair)
                    .or(self.rejects(secret, pair).then_some(Flaw::Rejected))?;
                let message = format!(
                    "the certificate of {} {}, so {name} uses the one from {}",
                    self.describe_source(candidate),
                    flaw.predicate(),
                    self.store.source_of(used)
                );
                Finding::error(flaw.reason(), message)
                    .with_repair(self.repair_for_flaw(secret, pair, flaw))
            }
            // The file is no longer needed for this name, so the advice is to delete it rather than
            // renew it.
            (_, CandidateKind::Files) if is_handed_over => {
                let message = format!(
                    "{name} uses {used} instead of this certificate: delete the file, unless \
                     another host needs it"
                );
                Finding::warning(Reason::HostConflict, message)
            }
            // A spare is issued to bridge a missed renewal, which `report_spare` reports.
            _ if used.is_spare() => return None,
            // These are reported as conflicts of the Ingress.
            (_, CandidateKind::Ingress(set))
                if is_handed_over || is_other_ingress(winner.kind, set.name()) =>
            {
                return None;
            }
            (Usability::OutOfDate, _) => {
                let mut finding = validity_at(pair, self.now).finding?;

                // Only an expired certificate needs a replacement. One that is not valid yet needs
                // only time.
                if finding.reason == Reason::CertificateExpired {
                    finding.repair = self.replacement(secret, None);
                }
                finding
            }
            // The certificate is still valid, and only gave way to an issued one.
            (Usability::Expiring | Usability::Works, _) => return None,
        };
        Some(finding.with_effect(Effect::Ignored))
    }

    /// Explains why a candidate is unusable, and how long its previous certificates stay in
    /// service.
    fn explain_unusable(
        &self,
        name: &HostPattern,
        skipped: &SkippedCertificate<'_>,
        problem: Unusable,
        decision: &CertificateDecision<'_>,
    ) -> Option<Finding> {
        let SkippedCertificate {
            candidate: offer,
            kept,
            ..
        } = skipped;
        let until = kept.iter().find_map(|old| self.end_of_grace(old));

        // `kept` are the previous certificates that stay in service. They have an end date only if
        // their Secret was deleted.
        let consequence = match (kept.first(), until) {
            // For a missing Secret, there is nothing that could be "not used".
            (None, _) if problem == Unusable::Missing => String::new(),
            (None, _) => "; it is not used".to_owned(),
            (Some(first), None) => format!(
                "; the previous certificate stays in use (valid until {})",
                date(first.certificate.pair.accepted_until)
            ),
            // The deleted Secret is either this candidate's own, or an earlier one that it was
            // meant to replace.
            (Some(first), Some(until)) if offer.is_source_of(first) => {
                format!("; its certificate stays in use until {}", date(until))
            }
            (Some(_), Some(until)) => format!(
                "; the previous certificate, which was deleted, stays in use until {}",
                date(until)
            ),
        };

        // With nothing kept and nothing served, clients get the default certificate, which does not
        // cover the name.
        let effect = match (kept.is_empty(), decision.served.is_empty()) {
            (false, _) => Effect::KeptPrevious,
            (true, false) => Effect::Ignored,
            (true, true) => Effect::UntrustedCertificate,
        };

        let (reason, mut what) = self.describe_unusable(offer, problem, name);
        if let CandidateKind::Files = skipped.source.kind {
            // Deleting a file is not a problem, so only its grace period is reported. An invalid
            // file has its own diagnostic.
            let file = offer.secret.as_ref().filter(|_| until.is_some())?;

            // A file that is not mounted is stored under a Secret name, but the message must call
            // it a file.
            if !file.is_path() {
                what = format!("the certificate file of {} does not exist", file.name);
            }
            return Some(Finding::info(reason, what + &consequence).with_effect(effect));
        }

        Some(
            Finding::error(reason, what + &consequence)
                .with_effect(effect)
                .with_repair(self.repair_for_unusable(skipped, problem)),
        )
    }

    /// Returns the reason and message for a candidate that has no usable certificate for `name`.
    pub(super) fn describe_unusable(
        &self,
        candidate: &ConfiguredCertificate,
        problem: Unusable,
        name: &HostPattern,
    ) -> (Reason, String) {
        let source = self.describe_source(candidate);

        // The reference has an invalid name, or is not permitted.
        let Some(secret) = &candidate.secret else {
            return (
                Reason::SecretNotFound,
                format!("the {source} does not exist"),
            );
        };

        match (
            problem,
            self.store.secret(secret).map(|stored| &stored.pair),
        ) {
            (Unusable::NotAllowed, _) => (
                Reason::CertificateNotAllowed,
                format!(
                    "the {source} can only be the default certificate if certificate-folders \
                     lists its folder with *"
                ),
            ),
            (_, None) => {
                let absence = self.store.missing_secret_reason(secret);
                let message = format!("the {} {absence}", self.name_of_missing(secret));
                (absence.reason(), message)
            }
            (_, Some(None)) => (
                Reason::KeyPairMissing,
                format!("{source} has no certificate: tls.crt and tls.key are missing"),
            ),
            (_, Some(Some(Err(error)))) => {
                (error.reason(), format!("{source} is invalid: {error}"))
            }
            // The key pair is valid, so the only remaining problem is that it lacks the name.
            (_, Some(Some(Ok(pair)))) => (
                Reason::HostMismatch,
                format!(
                    "the certificate of {source} does not cover {name}: {}",
                    describe_names(pair)
                ),
            ),
        }
    }

    fn repair_for_unusable(&self, skipped: &SkippedCertificate<'_>, problem: Unusable) -> Repair {
        let Some(secret) = &skipped.candidate.secret else {
            return Repair::Correct;
        };

        match problem {
            // The certificate is fine; the setting must change.
            Unusable::NotAllowed => Repair::Correct,
            Unusable::OtherName if skipped.candidate.is_listed => {
                self.replacement(secret, Some(ReplacementAlternative::RemoveHost))
            }
            Unusable::OtherName if !skipped.kept.is_empty() => self.repair_for_lost_name(secret),
            Unusable::OtherName | Unusable::Missing | Unusable::Invalid => {
                self.replacement(secret, None)
            }
        }
    }

    /// Reports a certificate that stays in service for `name` although no source provides it.
    /// `requester` is the object that has the name, and its field.
    pub(crate) fn report_leftover(
        &self,
        name: &HostPattern,
        old: &CertificateBinding,
        requester: Option<(ObjectRef, &str)>,
    ) -> Option<Diagnostic> {
        let until = date(self.usable_until(old));
        let secret = old.certificate.secret.as_ref()?;

        // The hold says why the certificate stays: `NameLost` if its renewal lacks the name, and
        // `Moving` if the name has moved to an issuer that has no certificate for it yet.
        let diagnostic = match old.hold? {
            Hold::NameLost => {
                let successor = self.successor_of_common(secret)?;
                let pair = self.store.secret(successor).and_then(|new| new.key_pair());
                let names = pair.map(|pair| format!(" ({})", describe_names(pair)));
                let message = format!(
                    "the certificate of {} does not cover {name}{}: the previous certificate stays \
                     in use for that name until {until}",
                    self.store.source_of(successor),
                    names.unwrap_or_default()
                );
                Finding::error(Reason::HostMismatch, message)
                    .with_repair(self.repair_for_lost_name(successor))
                    .at(ObjectRef::new(Kind::Secret, successor), "")
            }
            Hold::Moving if self.settings.issues_certificates() => {
                let (object, field) = requester?;
                let message = format!(
                    "{name} keeps its previous certificate until one is issued, at most until {until}"
                );
                Finding::info(Reason::AwaitingCertificate, message).at(object, field)
            }
            Hold::Moving => {
                // Without an issuer, no certificate will arrive unless the operator provides one.
                let (object, field) = requester?;
                let message = format!(
                    "neither a file nor the default certificate covers {name}, so it keeps the \
                     one from {} until {until}: provide one, or delete the old certificate",
                    self.store.source_of(secret)
                );
                Finding::warning(Reason::AwaitingCertificate, message).at(object, field)
            }
            // These holds are reported with the replacement or the file that causes them.
            Hold::Replacement(_) | Hold::Unreadable => return None,
        };
        Some(
            diagnostic
                .with_effect(Effect::KeptPrevious)
                .with_hosts([name]),
        )
    }

    /// Names a candidate's Secret or file, for messages.
    pub(super) fn describe_source(&self, candidate: &ConfiguredCertificate) -> String {
        match &candidate.secret {
            Some(secret) => self.store.source_of(secret),
            None => "Secret with this name".into(),
        }
    }
}

fn is_other_ingress(provider: CandidateKind<'_>, own: &ObjectName) -> bool {
    matches!(provider, CandidateKind::Ingress(set) if set.name() != own)
}

pub(super) fn describe(flaw: Flaw, source: &str, pair: &KeyPair) -> String {
    let from = pair.accepted_from;
    let until = pair.accepted_until;
    match flaw {
        Flaw::Expired => {
            format!(
                "{} of {source} expired on {}",
                limiting_certificate(until < pair.not_after),
                date(until)
            )
        }
        Flaw::NotYetValid => {
            format!(
                "{} of {source} is not valid before {}",
                limiting_certificate(from > pair.not_before),
                date(from)
            )
        }
        _ => format!("the certificate of {source} {}", flaw.predicate()),
    }
}

/// Lists the first few DNS names of a certificate, for a message.
fn describe_names(pair: &KeyPair) -> String {
    let shown: Vec<_> = pair
        .names
        .iter()
        .take(MAX_SHOWN_NAMES)
        .map(HostPattern::to_string)
        .collect();
    match (pair.names.len(), shown.len()) {
        (0, _) => "it has no DNS names".to_owned(),
        (all, few) if all > few => format!("it covers {} and {} more", shown.join(", "), all - few),
        _ => format!("it covers {}", shown.join(", ")),
    }
}
