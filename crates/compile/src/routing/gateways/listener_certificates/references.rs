//! Certificate selection for a listener with `certificateRefs`.

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::CertificateBinding;

use super::ListenerNames;
use crate::routing::gateways::assessments::GatewayProblem;
use crate::routing::gateways::certificates::check_reference;
use crate::tls::certificates::configured::{
    CandidateKind, CandidateSource, ConfiguredCertificate, Unusable,
};
use crate::tls::certificates::decision::decide;
use crate::tls::certificates::history::CertificateHistory;

impl<'a> ListenerNames<'a> {
    /// Reads one candidate from each of the `certificateRefs`, and records any problem for the
    /// `ResolvedRefs` condition.
    pub(super) fn read_references(&mut self) {
        let reason = Reason::InvalidCertificateRef;

        // A listener may only omit the references if it lets the gateway choose its certificates.
        if self.spec.certificates().is_empty() && !self.spec.uses_default_certificate() {
            let message = "The listener needs tls.certificateRefs.";
            self.result.resolved = Err(GatewayProblem::new(reason, message));
        }

        let store = self.gate.store;
        for (position, secret) in self.spec.certificates().iter().enumerate() {
            if let Err(problem) =
                check_reference(store, &self.id.parent, secret, Kind::Secret, reason)
            {
                // A forbidden reference provides no certificate, like one with a misspelled name. A
                // previous certificate may stay only if its own Secret is still permitted.
                let candidate = ConfiguredCertificate::new(None, Err(Unusable::Missing));
                self.references.push(ConfiguredCertificate {
                    position,
                    ..candidate
                });
                self.result.resolved = Err(problem);
                continue;
            }

            let candidate = self
                .gate
                .read_candidate(Some(&secret.name), self.known_certificates());
            if candidate.problem().is_some() {
                self.result.resolved =
                    Err(GatewayProblem::for_secret(self.gate, &secret.name, reason));
            }
            self.references.push(ConfiguredCertificate {
                position,
                ..candidate
            });
        }

        // The names of an unusable reference are unknown, so any later reference may be standing in
        // for it.
        let references = self.references.iter_mut();
        for candidate in references.skip_while(|offer| offer.problem().is_none()) {
            if let Ok(binding) = &mut candidate.certificate {
                binding.is_stand_in = true;
            }
        }
    }

    /// Returns the references that cover `name`, and those that are expected to because they did
    /// before.
    pub(super) fn references_for(
        &self,
        name: &HostPattern,
        history: &CertificateHistory,
    ) -> Vec<ConfiguredCertificate> {
        let is_covered = self
            .references
            .iter()
            .filter_map(ConfiguredCertificate::pair)
            .any(|it| it.covers(name));
        // A reference is expected to cover the name if it has served it before. If no reference
        // covers the name now, it is enough that the reference's Secret has a held certificate for
        // it: a previous one that stays in use because its replacement failed the renewal checks.
        let is_served = |candidate: &ConfiguredCertificate| {
            let mut held = candidate
                .secret
                .iter()
                .flat_map(|it| self.gate.held_for(it));
            history.iter().any(|old| candidate.is_source_of(old))
                || (!is_covered && held.any(|old| old.certificate.pair.covers(name)))
        };
        let mut candidates: Vec<_> = (self.references.iter())
            .filter(|candidate| {
                candidate.pair().is_some_and(|pair| pair.covers(name)) || is_served(candidate)
            })
            .map(|candidate| candidate.clone().for_name(name))
            .collect();

        // If a previous certificate's reference was removed, its replacement must be judged for
        // this name even if it does not cover it.
        if history.iter().any(|old| !self.is_referenced(old)) {
            let successor = self.successor_of_dropped(&candidates);
            candidates.extend(successor.map(|candidate| candidate.for_name(name)));
        }

        // A new process cannot know which names a reference had. But a spare shows that this name
        // had a certificate.
        if candidates.is_empty() && self.gate.store.spare_of(name).is_some() {
            let unusable = self.references.iter().find(|it| it.problem().is_some());
            let former = unusable.or(self.references.first());
            candidates.extend(former.map(|it| it.clone().for_name(name)));
        }
        candidates
    }

    /// Returns the reference that replaces a removed one, unless it is already among the
    /// candidates.
    pub(super) fn successor_of_dropped(
        &self,
        candidates: &[ConfiguredCertificate],
    ) -> Option<ConfiguredCertificate> {
        let is_other = |candidate: &&ConfiguredCertificate| {
            candidates
                .iter()
                .all(|it| it.position != candidate.position)
        };
        let mut others = self.references.iter().filter(is_other);

        // An unusable reference that has never served is taken to be the replacement, whose Secret
        // is not ready yet.
        let has_served = |candidate: &ConfiguredCertificate| {
            self.known_certificates()
                .any(|known| known.secret == candidate.secret)
        };
        let pending = others
            .clone()
            .find(|it| it.problem().is_some() && !has_served(it));
        if pending.is_some() || !candidates.is_empty() {
            return pending.cloned();
        }

        // No reference covers the name. If none is new, the problem is attributed to any other one.
        // That one is no successor on a wildcard listener, so deleting the old Secret still
        // withdraws its key.
        let new = others.clone().find(|candidate| self.is_new(candidate));
        Some(ConfiguredCertificate {
            is_successor: new.is_some() || matches!(self.spec.host, HostPattern::Exact(_)),
            ..new.or(others.next())?.clone()
        })
    }

    pub(super) fn is_referenced(&self, binding: &CertificateBinding) -> bool {
        self.references
            .iter()
            .any(|candidate| candidate.is_source_of(binding))
    }

    /// Returns whether a referenced certificate lists `name` itself. Such a name stores its own
    /// hold for other processes instead of sharing its wildcard's.
    pub(super) fn has_own_reference(&self, name: &HostPattern) -> bool {
        let mut pairs = self
            .references
            .iter()
            .filter_map(ConfiguredCertificate::pair);
        pairs.any(|pair| pair.names.contains(name))
    }

    /// Returns whether the listener's previous version lacked this reference.
    pub(super) fn is_new(&self, reference: &ConfiguredCertificate) -> bool {
        let before = self.previous.map_or(&[][..], |it| it.spec.certificates());
        before
            .iter()
            .all(|old| Some(&old.name) != reference.secret.as_ref())
    }

    /// Decides the certificates for `name` among the listener's references, and reports the skipped
    /// ones in its conditions or as diagnostics.
    pub(super) fn decide_among_references(
        &mut self,
        name: &HostPattern,
        mut history: CertificateHistory,
        candidates: Vec<ConfiguredCertificate>,
    ) {
        let gate = self.gate;
        history.join_holds(gate, name, &candidates);
        let mut sources = vec![CandidateSource::new(CandidateKind::References, candidates)];
        self.add_spare(&mut sources, name, &history);

        // With `|_| None`, a previous certificate is dropped once no source provides it.
        let decision = decide(gate, name, &history, &sources, |_| None);
        self.report_spare(name, &sources, &decision);

        let reason = Reason::InvalidCertificateRef;
        for objection in &decision.skipped {
            // There is nothing to report, or it is reported elsewhere.
            let Some(finding) = gate.explain(name, objection, &decision) else {
                continue;
            };
            if let (Some(secret), Some(kept)) =
                (&objection.candidate.secret, objection.kept.first())
                && finding.severity == Severity::Error
            {
                // The replacement is unusable or has failed the renewal checks, so the previous
                // certificate is kept. That fails the `ResolvedRefs` condition. A milder finding,
                // such as a short wait for an OCSP staple, does not.
                self.result.resolved = Err(GatewayProblem::for_hold(
                    gate, secret, kept, finding, reason,
                ));
            } else if let (None, Err(problem)) =
                (&objection.candidate.secret, &mut self.result.resolved)
                && !objection.kept.is_empty()
            {
                // A candidate without a Secret is a forbidden reference, which the condition
                // already reports. Only the effect changes, because a previous certificate stays in
                // use.
                problem.finding.effect = Effect::KeptPrevious;
            } else if objection.candidate.certificate.is_ok() && finding.severity > Severity::Info {
                // The reference resolves, so its problem is a diagnostic and fails no condition. An
                // unusable reference is already in the condition, and mere notices are not reported
                // for listeners.
                self.result
                    .diagnostics
                    .extend(gate.report(name, objection, &decision));
            }
        }

        // A listener with references does not fall back to the SNI map, so it inherits nothing
        // (`None`).
        self.add(name, &decision, None);
    }

    /// Decides the catch-all entry: names that no reference covers, and clients without SNI, get
    /// the first reference.
    pub(super) fn decide_other_names(&mut self) {
        let is_exact = matches!(self.spec.host, HostPattern::Exact(_));
        let Some(first) = self.references.first() else {
            return;
        };

        // An exact listener whose hostname has an entry receives no other names.
        if is_exact && !self.entries.is_empty() {
            return;
        }

        // If the first reference already passed the gate for some name, reuse that decision.
        let mut entries = self.entries.values();
        if let Some(entry) = entries.find(|entry| first.is_source_of(entry.first())) {
            self.entries.insert(HostPattern::Any, entry.clone());
            return;
        }

        // Only a client that connects to an IP address can verify a certificate that lacks its
        // name. So another current reference can hold this entry only if its certificate has
        // addresses.
        let mut history = self.history(&HostPattern::Any);
        history.retain(|old| {
            first.is_source_of(old)
                || is_exact
                || !self.is_referenced(old)
                || !old.certificate.pair.addresses.is_empty()
        });
        self.decide_among_references(&HostPattern::Any, history, self.references.clone());
    }

    /// Warns if no certificate covers the listener's hostname. The API allows that, so it fails no
    /// condition.
    pub(super) fn report_host_mismatch(&self) -> Option<Diagnostic> {
        let host @ HostPattern::Exact(_) = &self.spec.host else {
            return None;
        };

        let first = self.entries.get(&HostPattern::Any)?.first();
        let secret = first.certificate.secret.as_ref()?;
        let message = format!(
            "the certificate of {} does not cover {host}, the hostname of listener {}",
            self.gate.store.source_of(secret),
            self.id.name
        );
        let finding = Finding::warning(Reason::HostMismatch, message)
            .with_repair(self.gate.replacement(secret, None))
            .with_effect(Effect::UntrustedCertificate);
        Some(
            finding
                .at(self.object(), "spec.listeners")
                .with_hosts([host]),
        )
    }

    /// Warns about a certificate for an exact name that is listed after a wildcard certificate, and
    /// so is never served.
    pub(super) fn report_unused_references(&self) -> Vec<Diagnostic> {
        let mut found = Vec::new();

        // The first reference has nothing before it, and an unusable one is reported in the
        // `ResolvedRefs` condition.
        for candidate in self.references.iter().skip(1) {
            let (Some(secret), Some(pair)) = (&candidate.secret, candidate.pair()) else {
                continue;
            };

            let shadowed = pair.names.iter().find_map(|name| {
                let entry =
                    (self.entries.get(name)).or_else(|| self.entries.get(&name.wildcard()?))?;
                // Only certificates with the same key type compete, because a name serves one of
                // each type.
                let used = entry
                    .iter()
                    .find(|it| it.certificate.pair.algorithm == pair.algorithm)?;
                let earlier = self.references.iter().find(|it| it.is_source_of(used))?;

                // A certificate that serves the name without listing it does so through a wildcard.
                // Reordering only helps if that certificate comes first.
                let is_wider = !used.certificate.pair.names.contains(name);
                (is_wider && earlier.position < candidate.position)
                    .then_some((name, earlier.secret.as_ref()?))
            });
            if let Some((name, used)) = shadowed {
                let message = format!(
                    "listener {} serves {name} with the wildcard of {}: list {} before it in \
                     certificateRefs",
                    self.id.name,
                    self.gate.store.source_of(used),
                    self.gate.store.source_of(secret)
                );
                let finding =
                    Finding::warning(Reason::HostConflict, message).with_effect(Effect::Ignored);
                found.push(
                    finding
                        .at(self.object(), "spec.listeners")
                        .with_hosts([name]),
                );
            }
        }
        found
    }
}
