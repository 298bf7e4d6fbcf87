//! Updates the decisions about client certificates after a change.

use std::sync::Arc;

use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::HostCertificates;
use portcullis_store::Changes;

use super::{BackendClientCertificates, ClientCertificateDecision};
use crate::same;
use crate::tls::certificates::configured::{CandidateKind, CandidateSource};
use crate::tls::certificates::decision::decide;
use crate::tls::certificates::gate::RenewalGate;
use crate::tls::certificates::history::{CertificateHistory, known_certificates};
use crate::tls::holds::HoldSlot;

impl BackendClientCertificates {
    /// Repeats the decisions that may have changed. Returns whether one has changed although its
    /// Secret has not, in which case the store cannot tell which routes to recompile.
    pub fn update(&mut self, gate: &RenewalGate<'_>, changes: &Changes) -> bool {
        let inherited = gate.inherited.get(&HoldSlot::Backends);
        self.inherit(inherited);
        let has_inherited = !inherited.is_empty();
        let mut has_silent_change = has_inherited;

        for (secret, before) in &self.by_secret.clone() {
            let has_changed = changes.secrets.contains(secret);
            // A hold is always checked again, because time, a setting or a namespace can end it.
            // The setting that rejects a certificate changes no Secret.
            let is_rejected = before
                .presented
                .iter()
                .any(|it| gate.rejects_binding(it.first()));
            if !has_changed && !has_inherited && !is_rejected && before.hold.is_none() {
                continue;
            }

            let after = gate.decide_for_backends(secret, before.presented.as_ref());
            has_silent_change |= !has_changed && !same(&before.presented, &after.presented);
            self.by_secret.insert(secret.clone(), after);
        }
        has_silent_change
    }

    /// Starts the history of each Secret that has come into use, and forgets the others.
    pub fn follow_use<'s>(
        &mut self,
        gate: &RenewalGate<'_>,
        in_use: impl Iterator<Item = &'s ObjectName>,
    ) {
        let decided = in_use.map(|secret| {
            let known = self.by_secret.get(secret).cloned();
            let decided = known.unwrap_or_else(|| gate.decide_for_backends(secret, None));
            (secret.clone(), decided)
        });
        self.by_secret = decided.collect();
    }
}

impl RenewalGate<'_> {
    fn decide_for_backends(
        &self,
        secret: &ObjectName,
        previous: Option<&Arc<HostCertificates>>,
    ) -> ClientCertificateDecision {
        let history = CertificateHistory::new(self, previous.map(Arc::as_ref), |_| true);
        let candidate = self.read_candidate(
            Some(secret),
            previous.into_iter().flat_map(|it| known_certificates(it)),
        );
        let sources = [CandidateSource::new(
            CandidateKind::ForBackends,
            vec![candidate],
        )];
        let decision = decide(self, &HostPattern::Any, &history, &sources, |_| None);

        let held = decision.skipped.iter().find(|it| !it.kept.is_empty());
        ClientCertificateDecision {
            presented: decision.entry(None, previous),
            hold: held.and_then(|held| self.explain(&HostPattern::Any, held, &decision)),
            recheck_at: held.and(decision.recheck_at),
        }
    }
}
