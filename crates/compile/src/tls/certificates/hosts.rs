//! Collects the candidates for a name in the SNI map, and for the default certificate.
//!
//! Their order is: `spec.tls` from the oldest Ingress to the newest, files, the wildcard, the
//! default certificate, and an issued certificate. A spare follows the files.

mod conflicts;

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{
    CertificateBinding, CertificateMap, Hold, HostCertificates, ServedCertificate,
};
use portcullis_settings::certificate_folders::allows_all;
use portcullis_store::routes::{RouteSet, TlsBinding, TlsSecret};

use super::configured::{CandidateKind, CandidateSource, ConfiguredCertificate, Unusable};
use super::decision::{CertificateDecision, decide};
use super::entries::TlsEntries;
use super::gate::RenewalGate;
use super::history::{CertificateHistory, known_certificates};
use super::spare::{has_candidates, is_spare};
use super::validity::validity_at;
use crate::rechecks::earliest;
use crate::tls::mounted::FileAccess;

/// The result of the decision for one name in the SNI map.
#[derive(Debug, Default)]
pub(crate) struct SniOutcome {
    /// `None` if the name needs no entry: clients get its fallback.
    pub certificates: Option<Arc<HostCertificates>>,
    /// Whether clients get a certificate that covers the name and is not just a leftover, or
    /// a spare that stands alone.
    pub is_covered: bool,
    /// Whether the result can change with the wildcard or the default certificate.
    pub follows_fallback: bool,
    pub diagnostics: Vec<Diagnostic>,
    /// When the result can change without a new event.
    pub recheck_at: Option<Timestamp>,
}

/// One name of the SNI map, during one compile.
pub(crate) struct SniHost<'a> {
    pub gate: &'a RenewalGate<'a>,
    pub name: &'a HostPattern,
    /// The route sets with `spec.tls` that may provide its certificates, the oldest first.
    pub sets: &'a [&'a Arc<RouteSet>],
    /// The oldest Ingress that routes the name, with or without `spec.tls`.
    pub ingress: Option<&'a Arc<RouteSet>>,
    /// The certificates that the name served so far.
    pub previous: Option<&'a Arc<HostCertificates>>,
    /// The SNI map, in which wider names must already be up to date.
    pub map: &'a CertificateMap,
}

impl<'a> SniHost<'a> {
    /// Collects the name's certificate sources in order of precedence, decides among them, and
    /// reports the problems.
    pub fn compile(&self, entries: &mut TlsEntries) -> SniOutcome {
        let Self { gate, name, .. } = *self;
        // Rules without a host always use the default certificate.
        if *name == HostPattern::Any {
            return SniOutcome::default();
        }

        let access = FileAccess::of(gate.store, gate.settings, name);

        // An Ingress's certificate stays in the history only while its namespace still has TLS for
        // this name. A mounted file stays only while the host may use its folder (`may_keep`).
        let mut history = CertificateHistory::new(gate, self.previous.map(Arc::as_ref), |old| {
            let has_set = |ingress: &ObjectName| self.sets_in(&ingress.namespace).next().is_some();
            access.may_keep(old) && old.ingress.as_ref().is_none_or(has_set)
        });

        // An entry without `secretName` requests a file, the default certificate, or one that the
        // gateway issues (ACME or the local CA). It thus shadows the Secrets of its own and all
        // newer Ingresses.
        let mut sources = Vec::new();
        let mut shadowed = Vec::new();
        let mut requester = None;
        for set in self.sets {
            let source = self.ingress_source(set, &history, entries);
            if requester.is_some() {
                shadowed.push(source);
            } else if wants_default(set, name) {
                requester = Some(*set);
                shadowed.push(source);
            } else {
                history.join_holds(gate, name, &source.candidates);
                sources.push(source);
            }
        }

        let fallbacks = fallback_entries(&access, self.map, name);
        let owner = self.sets.first().map(|set| &*set.name().namespace);
        let files = self.files(&access, &history);
        history.join_holds(gate, name, &files);
        gate.add_common_sources(
            &mut sources,
            name,
            owner,
            &history,
            files,
            fallbacks.clone(),
        );
        self.allow_handover(&mut sources);
        let has_candidates = sources.iter().any(has_candidates);
        if has_candidates || self.relies_on_spare() {
            gate.add_spare(&mut sources, name, &history, self.previous.map(Arc::as_ref));
        }

        let decision = decide(gate, name, &history, &sources, |old| self.still_needed(old));
        let certificates = decision.entry(fallbacks.clone().next(), self.previous);

        // Only a name that has settled on its own certificate, which works and has no skipped
        // rival, can ignore changes to the wildcard and the default certificate. An issued
        // certificate does not count, because those can take precedence over it. Neither does a
        // spare, which is issued to bridge a missed renewal, nor a certificate that may hand over
        // to an issued one before it expires.
        let is_own = decision.source.is_some_and(|source| {
            !matches!(source.kind, CandidateKind::Fallback) && !source.has_issued()
        });
        let serves_spare = decision.served.iter().any(is_spare);
        let may_hand_over = gate.settings.issues_certificates()
            && self.sets.iter().any(|it| wants_issued(it, name));
        let mut outcome = SniOutcome {
            certificates,
            is_covered: decision.source.is_some() && has_candidates,
            follows_fallback: !is_own
                || serves_spare
                || may_hand_over
                || !decision.is_settled(gate),
            diagnostics: Vec::new(),
            recheck_at: decision.recheck_at,
        };
        outcome.report(gate, name, &decision);
        let ingress = self
            .ingress
            .filter(|_| serves_spare)
            .map(|set| set.object());
        let missed_renewal = gate.report_spare(name, &sources, &decision, ingress);
        outcome.diagnostics.extend(missed_renewal);
        self.report_conflicts(&sources, &shadowed, &decision, &mut outcome.diagnostics);
        outcome
    }

    /// Returns whether the name serves its spare even without another candidate. One that requests
    /// an issued certificate gets that instead.
    fn relies_on_spare(&self) -> bool {
        let Self { gate, name, .. } = *self;
        let is_requested = self.sets.iter().any(|set| set.requests_certificate(name));
        self.ingress.is_some() && (!is_requested || gate.lacks_default())
    }

    fn sets_in(&self, namespace: &str) -> impl Iterator<Item = &'a Arc<RouteSet>> {
        let all = self.sets.iter().copied();
        all.filter(move |set| *set.name().namespace == *namespace)
    }

    fn read_candidate(&self, secret: Option<&ObjectName>) -> ConfiguredCertificate {
        let known = self
            .previous
            .into_iter()
            .flat_map(|entry| known_certificates(entry));
        self.gate.read_candidate(secret, known).for_name(self.name)
    }

    /// Returns the candidates of one Ingress: the entries that name the host, followed by other
    /// entries that apply to it.
    fn ingress_source(
        &self,
        set: &'a Arc<RouteSet>,
        history: &CertificateHistory,
        entries: &mut TlsEntries,
    ) -> CandidateSource<'a> {
        let name = self.name;
        let has_secret = |entry: &&TlsBinding| entry.secret != TlsSecret::Default;

        let mut candidates = Vec::new();
        for entry in set.tls.naming(name).filter(has_secret) {
            candidates.push(self.entry_candidate(set, entry, history));
        }

        // An entry that lists the host without a Secret opts out of the Ingress's other Secrets.
        if !wants_default(set, name) {
            let others = entries.candidates(self.gate.store, set, name, self.previous);
            for entry in others
                .into_iter()
                .filter(|it| has_secret(it) && !it.names(name))
            {
                let candidate = self.entry_candidate(set, entry, history);
                if self.applies(set, entry, &candidate, history) {
                    candidates.push(candidate);
                }
            }
        }
        CandidateSource::new(CandidateKind::Ingress(set), candidates)
    }

    fn entry_candidate(
        &self,
        set: &RouteSet,
        entry: &TlsBinding,
        history: &CertificateHistory,
    ) -> ConfiguredCertificate {
        let is_listed = entry.names(self.name);
        let mut candidate = ConfiguredCertificate {
            position: entry.index,
            is_listed,
            is_supplement: !is_listed,
            is_successor: is_listed || entry.implies(self.name),
            ..self.read_candidate(entry.secret.name())
        };

        let was_listed = history
            .iter()
            .any(|old| candidate.is_source_of(old) && old.was_listed);
        if let Ok(binding) = &mut candidate.certificate {
            binding.ingress = Some(set.name().clone());
            binding.was_listed = is_listed || was_listed;
        }
        candidate
    }

    /// Returns whether a `spec.tls` entry that does not name the host is still meant for it.
    fn applies(
        &self,
        set: &RouteSet,
        entry: &TlsBinding,
        candidate: &ConfiguredCertificate,
        history: &CertificateHistory,
    ) -> bool {
        // A usable certificate that covers the host always applies. An unusable entry applies only
        // if there is evidence that it is meant for this host.
        let Some(problem) = candidate.problem() else {
            return true;
        };

        let previous = history.iter().find(|old| candidate.is_source_of(old));

        // If the Ingress no longer refers to the previous Secret, this entry may be its
        // replacement.
        let has_dropped_one = history.iter().any(|old| {
            let mut secret = old.certificate.secret.iter();
            old.ingress.as_ref() == Some(set.name()) && !secret.any(|it| set.has_certificate_in(it))
        });

        match (problem, previous) {
            // The certificate lacks the host, and the entry has no hosts or a matching wildcard. It
            // may be meant for the Ingress's other hosts, unless the history shows otherwise.
            (Unusable::OtherName, _) if entry.implies(self.name) => {
                previous.is_some() || has_dropped_one
            }
            // The entry has served the host before, but no longer covers it. cert-manager issues
            // exactly the requested names. So its certificate, like an edit to `spec.tls` that
            // drops a listed host (`was_listed`), shows that the host was removed on purpose.
            // Otherwise the renewal has lost the name by mistake.
            (Unusable::OtherName, Some(previous)) => {
                let stored = candidate
                    .secret
                    .as_ref()
                    .and_then(|it| self.gate.store.secret(it));
                !previous.was_listed
                    && stored.is_none_or(|secret| secret.cert_manager_certificate().is_none())
            }
            // The entry has neither implied nor served the host, so it is for other hosts.
            (Unusable::OtherName, None) => false,
            // The Secret name is invalid, so the history cannot have a certificate from it.
            _ if candidate.secret.is_none() => entry.implies(self.name) || has_dropped_one,
            // The Secret is missing or invalid, so its names are unknown. The entry applies if it
            // has no hosts or a matching wildcard, or has served the host before.
            _ => entry.implies(self.name) || previous.is_some(),
        }
    }

    /// Returns the files that cover the name, and its previous files that are now deleted or
    /// invalid.
    fn files(
        &self,
        access: &FileAccess<'_>,
        history: &CertificateHistory,
    ) -> Vec<ConfiguredCertificate> {
        let gate = self.gate;
        let mut names: BTreeSet<_> = access.files().map(|file| &file.metadata.name).collect();
        names.extend(
            history
                .iter()
                .filter_map(|old| gate.broken_file(old, self.name)),
        );
        names
            .into_iter()
            .map(|file| self.read_candidate(Some(file)))
            .collect()
    }

    /// Marks the Ingress sources that may hand over to an issued certificate. Only an Ingress's own
    /// namespace can request that.
    fn allow_handover(&self, sources: &mut [CandidateSource<'_>]) {
        if !sources.iter().any(CandidateSource::has_issued) {
            return;
        }

        for source in sources {
            if let CandidateKind::Ingress(set) = source.kind {
                source.hands_over = self.requester_in(&set.name().namespace).is_some();
            }
        }
    }

    /// Returns the set in `namespace` that lists the name, or its wildcard, without a Secret.
    fn requester_in(&self, namespace: &str) -> Option<&'a Arc<RouteSet>> {
        self.sets_in(namespace)
            .find(|set| wants_issued(set, self.name))
    }

    fn requester(&self) -> Option<&'a Arc<RouteSet>> {
        let mut all = self.sets.iter().copied();
        all.find(|set| wants_issued(set, self.name))
    }

    /// Returns `old` with the hold under which it stays although no source provides it. A Secret
    /// stays while its namespace waits for an issued certificate, and an operator's certificate
    /// stays while the name has routes.
    fn still_needed(&self, old: &CertificateBinding) -> Option<CertificateBinding> {
        let gate = self.gate;
        let secret = old.certificate.secret.as_ref()?;
        let moving = || old.clone().held(Hold::Moving);

        if let Some(ingress) = &old.ingress {
            return self.requester_in(&ingress.namespace).map(|_| moving());
        }
        if secret.is_issued() {
            // The hosts below a wildcard need it until they have certificates of their own.
            let is_wildcard = matches!(self.name, HostPattern::Wildcard(_));
            if self.requester().is_some() || (is_wildcard && gate.is_needed(self.name, self.map)) {
                return Some(moving());
            }

            // Nothing requests the issued certificate any more, so its grace period starts.
            return gate.after_deletion(&CertificateBinding {
                hold: None,
                ..old.clone()
            });
        }

        // The default certificate was switched off in favor of an issuer.
        if old.missing_since.is_none() && gate.successor_of_common(secret).is_none() {
            let is_requested = gate.settings.issues_certificates() && self.requester().is_some();
            return is_requested.then(moving);
        }
        gate.leftover_of_common(old, || gate.is_needed(self.name, self.map))
    }
}

/// Decides the default certificate: the one from `default-ssl-certificate`, or else `generated`.
pub(crate) fn compile_default(
    gate: &RenewalGate<'_>,
    generated: &Arc<KeyPair>,
    previous: Option<&Arc<HostCertificates>>,
) -> (Arc<HostCertificates>, SniOutcome) {
    // Every namespace gets the default certificate, so a mounted file (a name that is a path) must
    // be allowed for all of them.
    let is_restricted =
        |name: &ObjectName| name.is_path() && !allows_all(&gate.settings.certificate_folders, name);
    let mut history = CertificateHistory::new(gate, previous.map(Arc::as_ref), |old| {
        !old.certificate.secret.iter().any(is_restricted)
    });

    let mut candidates = Vec::new();
    if let Some(secret) = &gate.settings.default_ssl_certificate {
        let known = previous
            .into_iter()
            .flat_map(|entry| known_certificates(entry));
        candidates.push(if is_restricted(secret) {
            ConfiguredCertificate::new(Some(secret.clone()), Err(Unusable::NotAllowed))
        } else {
            gate.read_candidate(Some(secret), known)
        });
        history.join_holds(gate, &HostPattern::Any, &candidates);
    }

    let sources = [CandidateSource::new(CandidateKind::References, candidates)];
    let decision = decide(gate, &HostPattern::Any, &history, &sources, |_| None);
    let mut outcome = SniOutcome {
        certificates: decision.entry(None, previous),
        recheck_at: decision.recheck_at,
        ..SniOutcome::default()
    };
    outcome.report(gate, &HostPattern::Any, &decision);

    // Without a usable certificate, serve the generated one, and keep its entry if it was already
    // in use.
    let is_generated =
        |entry: &&Arc<HostCertificates>| Arc::ptr_eq(&entry.first().certificate.pair, generated);
    let certificates = match outcome
        .certificates
        .as_ref()
        .or(previous.filter(is_generated))
    {
        Some(certificates) => certificates.clone(),
        None => {
            let certificate = ServedCertificate::new(generated.clone(), None);
            HostCertificates::new(CertificateBinding::new(certificate.into(), None), []).into()
        }
    };
    (certificates, outcome)
}

impl SniOutcome {
    /// Adds the diagnostics about skipped candidates, and about the validity of the name's own
    /// certificates.
    fn report(
        &mut self,
        gate: &RenewalGate<'_>,
        name: &HostPattern,
        decision: &CertificateDecision<'_>,
    ) {
        for skipped in &decision.skipped {
            self.diagnostics
                .extend(gate.report(name, skipped, decision));
        }

        for binding in self.certificates.iter().flat_map(|entry| entry.iter()) {
            let ServedCertificate { pair, secret, .. } = &*binding.certificate;
            let validity = validity_at(pair, gate.now);
            self.recheck_at = earliest(self.recheck_at, validity.next_change);
            if let (Some(finding), Some(secret)) = (validity.finding, secret) {
                self.diagnostics
                    .push(gate.certificate_diagnostic(finding, secret, pair));
            }
        }
    }
}

/// Returns the entries that a handshake falls back to if `name` has none, in order of preference.
pub(crate) fn fallback_entries<'m>(
    access: &FileAccess<'_>,
    map: &'m CertificateMap,
    name: &HostPattern,
) -> impl Iterator<Item = &'m Arc<HostCertificates>> + Clone + use<'m> {
    let wildcard = name
        .wildcard()
        .and_then(|wildcard| map.get(&wildcard))
        .filter(|all| all.iter().any(|binding| access.may_fall_back_to(binding)));
    wildcard.into_iter().chain([&map.default])
}

/// Returns whether `set` lists `host`, and only in entries without `secretName`.
fn wants_default(set: &RouteSet, host: &HostPattern) -> bool {
    let mut entries = set.tls.naming(host).peekable();
    entries.peek().is_some() && entries.all(|entry| entry.secret == TlsSecret::Default)
}

/// Returns whether `set` lists `host` or its wildcard without a Secret.
fn wants_issued(set: &RouteSet, host: &HostPattern) -> bool {
    set.requests_certificate(host)
        || host
            .wildcard()
            .is_some_and(|wildcard| set.requests_certificate(&wildcard))
}
