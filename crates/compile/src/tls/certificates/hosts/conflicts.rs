//! The diagnostics about Ingresses and files whose certificates a host does not use.

use std::sync::Arc;

use portcullis_base::clock::date;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Repair};
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::CertificateBinding;
use portcullis_store::routes::RouteSet;

use super::{SniHost, wants_default, wants_issued};
use crate::tls::certificates::configured::{CandidateKind, CandidateSource, ConfiguredCertificate};
use crate::tls::certificates::decision::{CertificateDecision, SkipReason, SkippedCertificate};
use crate::tls::issued::handover_time;

impl SniHost<'_> {
    /// Reports the certificates that the host does not use. `shadowed` are the Ingresses that took
    /// no part in the decision.
    pub(super) fn report_conflicts(
        &self,
        sources: &[CandidateSource<'_>],
        shadowed: &[CandidateSource<'_>],
        decision: &CertificateDecision<'_>,
        found: &mut Vec<Diagnostic>,
    ) {
        let winner = match decision.source.map(|source| source.kind) {
            Some(CandidateKind::Ingress(set)) => Some(set),
            // The first shadowed Ingress is the one that requested the default or an issued
            // certificate.
            _ => shadowed.first().and_then(source_ingress),
        };

        for source in sources.iter().chain(shadowed) {
            // Files and fallbacks have no Ingress to report on.
            let Some(set) = source_ingress(source) else {
                continue;
            };

            // The winning source has lost nothing. Its unused candidates are reported below.
            if decision.source.is_some_and(|won| std::ptr::eq(won, source)) {
                continue;
            }
            self.report_unread(source, decision, found);
            found.extend(self.report_loser(source, winner, decision));

            // The Ingress has `spec.tls`, but nothing for this host, and no other Ingress makes up
            // for that. That is intended if it lists the host without a Secret, to get a file or an
            // automatically issued certificate.
            if winner.is_none() && source.candidates.is_empty() && !wants_issued(set, self.name) {
                found.extend(self.report_unmatched(set, decision));
            }
        }

        match decision.source {
            Some(source) => {
                self.report_duplicates(source, decision, found);
                found.extend(self.announce_handover(source, sources, decision));
            }
            None => {
                // No source won, so only leftovers are served: previous certificates that no source
                // provides any more.
                for old in &decision.served {
                    let requester = self.requester().map(|set| (set.object(), "spec.tls"));
                    found.extend(self.gate.report_leftover(self.name, old, requester));
                }
            }
        }
    }

    /// Reports the unusable references that the decision never reached. It stops at the first
    /// source that works, but a broken reference after that is still a mistake.
    fn report_unread(
        &self,
        source: &CandidateSource<'_>,
        decision: &CertificateDecision<'_>,
        found: &mut Vec<Diagnostic>,
    ) {
        for candidate in intended_candidates(source) {
            if let Some(problem) = candidate.problem()
                && skip_reason(candidate, decision).is_none()
            {
                let skipped = SkippedCertificate {
                    source,
                    candidate,
                    reason: SkipReason::Unusable(problem),
                    kept: Vec::new(),
                };
                found.extend(self.gate.report(self.name, &skipped, decision));
            }
        }
    }

    /// Reports an Ingress whose certificate is not used because of `winner`, or because of a
    /// handover: the switch, shortly before expiry, to a certificate that the gateway has issued.
    fn report_loser(
        &self,
        loser: &CandidateSource<'_>,
        winner: Option<&Arc<RouteSet>>,
        decision: &CertificateDecision<'_>,
    ) -> Option<Diagnostic> {
        let host = self.name;
        let set = source_ingress(loser)?;
        let has_unused = intended_candidates(loser).any(|candidate| is_unused(candidate, decision));

        let used = decision
            .served
            .first()
            .and_then(|it| it.certificate.secret.as_ref());
        // The Ingress's own namespace has requested the issued certificate (`hands_over`), so only
        // its now unused `secretName` is left to report.
        if let Some(successor) = used.filter(|used| used.is_issued())
            && loser.hands_over
            && has_unused
        {
            let message = format!(
                "{host} uses {successor}, not the certificate in secretName: remove secretName, \
                 unless another host needs it"
            );
            return Some(self.conflict(set, "spec.tls".into(), message));
        }

        // If no Ingress won, there is no conflict between Ingresses.
        let winner = winner?;

        // An entry without `secretName` requests the default certificate, or an automatic one if an
        // issuer is configured.
        let wins_default = wants_default(winner, host);
        let loses_default = wants_default(set, host) && !wins_default;

        // There is no conflict if the Ingress gets what it requested, such as the same certificate.
        if !loses_default && !has_unused {
            return None;
        }

        let by = winner.object();
        let has_issuer = self.gate.settings.issues_certificates();
        let message = match (wins_default, loses_default) {
            (true, _) if has_issuer => format!(
                "{by} requests an automatic certificate for {host}, which replaces the \
                 one in secretName"
            ),
            (true, _) => format!(
                "{host} uses the default certificate because of {by}, not the one in \
                 secretName"
            ),
            (false, true) if has_issuer => format!(
                "{host} uses the certificate of {by}, and an automatic one only if that \
                 is not renewed"
            ),
            (false, true) => {
                format!("{host} uses the certificate of {by}, not the default certificate")
            }
            (false, false) => {
                format!("{host} uses the certificate of {by}, not the one in secretName")
            }
        };
        Some(self.conflict(set, "spec.tls".into(), message))
    }

    /// Reports the winning source's candidates that are unused because an earlier one has the same
    /// key type.
    fn report_duplicates(
        &self,
        winner: &CandidateSource<'_>,
        decision: &CertificateDecision<'_>,
        found: &mut Vec<Diagnostic>,
    ) {
        let host = self.name;
        for candidate in &winner.candidates {
            // An unusable candidate has no key type, and is reported separately.
            let (Some(secret), Some(pair)) = (&candidate.secret, candidate.pair()) else {
                continue;
            };
            let mut served = decision.served.iter().map(|binding| &binding.certificate);

            // The same certificate from another Secret is no conflict. An entry that does not list
            // the host may well be unused, and a skipped one has its own diagnostic.
            let is_entry = matches!(winner.kind, CandidateKind::Ingress(_));
            if served.clone().any(|used| used.pair.digest == pair.digest)
                || is_entry && candidate.is_supplement
                || skip_reason(candidate, decision).is_some()
            {
                continue;
            }

            // A requested certificate replaces a file whatever their key types.
            let Some(used) = served
                .find(|used| used.pair.algorithm == pair.algorithm || candidate.is_supplement)
                .and_then(|used| used.secret.as_ref())
            else {
                continue;
            };

            let used = self.gate.store.source_of(used);
            if let CandidateKind::Ingress(set) = winner.kind {
                let field = format!("spec.tls[{}].secretName", candidate.position);
                let message = format!(
                    "{host} uses the certificate of {used}, which comes first and has the same key \
                     algorithm"
                );
                found.push(self.conflict(set, field, message));
            } else {
                // A file has no Ingress, so the diagnostic goes on the file itself.
                let message = format!("{host} uses the certificate of {used}, not this one");
                let finding = Finding::warning(Reason::HostConflict, message);
                let diagnostic = finding.at(ObjectRef::new(Kind::Secret, secret), "");
                found.push(diagnostic.with_effect(Effect::Ignored).with_hosts([host]));
            }
        }
    }

    /// Reports when the served certificates will be replaced by one that the gateway has issued
    /// (ACME or the local CA) and that is ready. That switch is the handover.
    fn announce_handover(
        &self,
        winner: &CandidateSource<'_>,
        sources: &[CandidateSource<'_>],
        decision: &CertificateDecision<'_>,
    ) -> Option<Diagnostic> {
        // A fallback is the certificate of the wildcard or the default one, so the name has no
        // certificate of its own to renew.
        if !winner.hands_over || matches!(winner.kind, CandidateKind::Fallback) {
            return None;
        }

        let candidates = sources.iter().flat_map(|source| &source.candidates);
        let successor = candidates
            .flat_map(|it| &it.secret)
            .find(|it| it.is_issued())?;
        // A deleted certificate leaves at the end of its grace period.
        let end_of = |it: &CertificateBinding| {
            handover_time(&it.certificate.pair).min(self.gate.usable_until(it))
        };
        let times = decision.served.iter().map(end_of);

        // The switch waits for the last of the served certificates. A time in the past needs no
        // announcement.
        let at = times.max().filter(|at| self.gate.now < *at)?;
        let message = format!(
            "unless its certificate is renewed, {} switches to {successor} on {}",
            self.name,
            date(at)
        );
        Some(
            Finding::info(Reason::AwaitingCertificate, message)
                .at(self.requester()?.object(), "spec.tls"),
        )
    }

    /// Reports an Ingress whose `spec.tls` has no certificate for the host.
    fn report_unmatched(
        &self,
        set: &RouteSet,
        decision: &CertificateDecision<'_>,
    ) -> Option<Diagnostic> {
        let effect = match decision.source.map(|source| source.kind) {
            Some(CandidateKind::Fallback) => Effect::Ignored,
            None if decision.served.is_empty() => Effect::UntrustedCertificate,
            _ => return None,
        };

        let host = self.name;
        let message = format!(
            "no entry has the host {host} and no certificate covers it, so it uses the default \
             certificate"
        );
        let mut finding = Finding::warning(Reason::HostMismatch, message).with_effect(effect);
        let implied = set.tls.iter().find(|entry| entry.implies(host));
        if let Some(secret) = implied.and_then(|entry| entry.secret.name()) {
            finding.repair =
                Repair::CorrectOther(ObjectRef::new(Kind::Secret, secret), "data".into());
        }
        Some(finding.at(set.object(), "spec.tls").with_hosts([host]))
    }

    fn conflict(&self, set: &RouteSet, field: String, message: String) -> Diagnostic {
        set.warning(field, Reason::HostConflict, message)
            .with_effect(Effect::Ignored)
            .with_hosts([self.name])
    }
}

fn source_ingress<'a>(source: &CandidateSource<'a>) -> Option<&'a Arc<RouteSet>> {
    match source.kind {
        CandidateKind::Ingress(set) => Some(set),
        _ => None,
    }
}

/// Returns the entries that name the host, plus the other entries if none of those is usable.
fn intended_candidates<'a>(
    source: &'a CandidateSource<'_>,
) -> impl Iterator<Item = &'a ConfiguredCertificate> {
    let has_own = source
        .candidates
        .iter()
        .any(|it| it.is_listed && it.certificate.is_ok());
    source
        .candidates
        .iter()
        .filter(move |it| it.is_listed || !has_own)
}

fn skip_reason(
    candidate: &ConfiguredCertificate,
    decision: &CertificateDecision<'_>,
) -> Option<SkipReason> {
    let mut all = decision.skipped.iter();
    Some(all.find(|it| std::ptr::eq(it.candidate, candidate))?.reason)
}

/// Returns whether the candidate has a certificate that is neither served nor about to be.
fn is_unused(candidate: &ConfiguredCertificate, decision: &CertificateDecision<'_>) -> bool {
    let Some(pair) = candidate.pair() else {
        return false;
    };

    let mut served = decision.served.iter();
    !served.any(|binding| binding.certificate.pair.digest == pair.digest)
        && matches!(
            skip_reason(candidate, decision),
            None | Some(SkipReason::Shadowed(_))
        )
}
