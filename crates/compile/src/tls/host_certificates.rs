//! Updates the certificates of a host in the snapshot, from the route sets that may provide them.
//!
//! The certificate of a guest, or a leftover, is only used if the host would otherwise get one that does not cover it. That depends on
//! the certificate of its wildcard and on the default one, so such hosts are compiled again when those change.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::map::{Binding, Hold, HostCertificates};
use portcullis_store::Store;
use portcullis_store::routes::RouteSet;

use super::certificates::gate::inherited;
use super::certificates::{self, Gate};
use super::cipher_suites;
use super::staples::StapleChanges;
use crate::report::Subject;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;
use crate::{Compiled, same};

/// Route sets with `spec.tls`, the oldest first.
pub(crate) struct Providers<'a> {
    /// Those with rules for the host, otherwise those that redirect it.
    pub own: Vec<&'a Arc<RouteSet>>,
    pub guests: Vec<&'a Arc<RouteSet>>,
}

impl<'a> Providers<'a> {
    pub fn of(ingresses: &HostIngresses<'a, '_>) -> Self {
        let has_tls = |set: &&Arc<RouteSet>| !set.tls.is_empty();
        let mut own: Vec<_> = ingresses.own().filter(has_tls).collect();
        if own.is_empty() {
            own.extend(ingresses.redirecting.iter().copied().filter(has_tls));
        }
        Self {
            own,
            guests: ingresses.guests().filter(has_tls).collect(),
        }
    }

    /// Those of the owner first.
    pub fn all(&self) -> Vec<&'a Arc<RouteSet>> {
        [&self.own[..], &self.guests].concat()
    }
}

impl Compiled {
    pub(crate) fn compile_host_certificates(
        &mut self,
        gate: &Gate<'_>,
        classes: &Classes,
        pattern: &HostPattern,
        entries: &mut certificates::TlsEntries,
        staples: &mut StapleChanges,
    ) {
        let store = gate.store;
        let served = &self.snapshot.certificates;
        let before = served.get(pattern).cloned();
        let previous = before
            .as_ref()
            .or(self.inherited_certificates.get(pattern))
            .cloned();
        let previous = previous.or_else(|| gate.predecessors_of_host(pattern));
        let mut outcome_of = |sets: &[&Arc<RouteSet>]| {
            certificates::compile_host_certificates(
                gate,
                pattern,
                (sets, entries),
                previous.as_ref(),
                served,
            )
        };
        let ingresses = HostIngresses::of(store, classes, gate.settings, pattern);
        let providers = Providers::of(&ingresses);
        let mut outcome = outcome_of(&providers.own);
        let is_lost = |own: &Arc<HostCertificates>| own.first().hold == Some(Hold::NameLost);
        let is_open =
            outcome.certificates.as_ref().is_none_or(is_lost) && !providers.guests.is_empty();
        let own_policy = self
            .snapshot
            .hosts
            .get(pattern)
            .and_then(|host| host.tls.as_deref());
        let inherits_key =
            outcome.certificates.is_none() && own_policy.is_some_and(cipher_suites::is_narrow);
        if is_open
            || inherits_key
            || outcome
                .certificates
                .iter()
                .flat_map(|it| it.iter())
                .any(Binding::is_leftover)
        {
            self.heirs.insert(pattern.clone());
        } else if self.heirs.contains(pattern) {
            self.heirs.remove(pattern);
        }
        let admits_guests = is_open
            && !inherited(served, pattern)
                .iter()
                .any(|it| it.certificate.pair.covers(pattern));
        if admits_guests {
            outcome = outcome_of(&providers.all());
        } else {
            let used = outcome
                .certificates
                .as_deref()
                .unwrap_or_else(|| inherited(served, pattern));
            let unused = providers
                .guests
                .iter()
                .flat_map(|set| report_unused(store, &ingresses, set, used));
            outcome.diagnostics.extend(unused);
        }

        if let Some(used) = outcome
            .certificates
            .as_ref()
            .or(inherits_key.then(|| inherited(served, pattern)))
        {
            let policy = own_policy.unwrap_or(&self.snapshot.tls);
            outcome
                .diagnostics
                .extend(cipher_suites::diagnose(policy, pattern, used.iter()));
        }

        let subject = Subject::Certificates(pattern.clone());
        if !same(&before, &outcome.certificates) {
            self.replace_leaves(staples, before.as_deref(), outcome.certificates.as_deref());
            if let Some(address) = pattern.address() {
                self.snapshot
                    .address_certificates
                    .set(address, outcome.certificates.as_ref());
            }
            self.snapshot
                .certificates
                .set(pattern, outcome.certificates);
            self.recertified.push(pattern.clone());
        } else if before.is_some_and(|it| self.has_changed_validity(&subject, &it, gate.now)) {
            self.recertified.push(pattern.clone());
        }
        self.report.set(subject.clone(), outcome.diagnostics);
        self.rechecks.set(subject, outcome.recheck_at);
    }

    /// Returns the names that the previous default certificate had and the new one lacks. They get that as their
    /// previous one.
    pub(crate) fn compile_default_certificate(
        &mut self,
        gate: &Gate<'_>,
        staples: &mut StapleChanges,
    ) -> Vec<HostPattern> {
        let before = self.snapshot.certificates.default.clone();
        let previous = self
            .inherited_certificates
            .get(&HostPattern::Any)
            .unwrap_or(&before)
            .clone();
        let mut outcome =
            certificates::compile_default_certificate(gate, &self.generated, Some(&previous));
        outcome.diagnostics.extend(cipher_suites::diagnose(
            &self.snapshot.tls,
            &HostPattern::Any,
            outcome.certificates.iter(),
        ));
        if !Arc::ptr_eq(&before, &outcome.certificates) {
            self.replace_leaves(staples, Some(&before), Some(&outcome.certificates));
            self.recertified.push(HostPattern::Any);
        } else if self.has_changed_validity(&Subject::DefaultCertificate, &before, gate.now) {
            self.recertified.push(HostPattern::Any);
        }
        let mut lost = Vec::new();
        for old in previous.iter().filter(|it| it.certificate.secret.is_some()) {
            for name in &old.certificate.pair.names {
                let is_covered = outcome
                    .certificates
                    .iter()
                    .any(|new| new.certificate.pair.covers(name));
                if !is_covered && self.snapshot.certificates.get(name).is_none() {
                    self.hand_on(name.clone(), vec![old.clone().held(Hold::NameLost)]);
                    lost.push(name.clone());
                }
            }
        }
        self.snapshot.certificates.default = outcome.certificates;
        self.report
            .set(Subject::DefaultCertificate, outcome.diagnostics);
        self.rechecks
            .set(Subject::DefaultCertificate, outcome.recheck_at);
        lost
    }

    /// Whether one of the certificates of `subject` has expired or become valid since its last compile.
    fn has_changed_validity(
        &self,
        subject: &Subject,
        certificates: &HostCertificates,
        now: i64,
    ) -> bool {
        let Some(due) = self.rechecks.time_of(subject).filter(|due| *due <= now) else {
            return false;
        };
        let mut pairs = certificates.iter().map(|it| &it.certificate.pair);
        pairs.any(|pair| pair.is_accepted_at(due - 1) != pair.is_accepted_at(now))
    }

    /// The heirs that would inherit one of the `changed` certificates.
    pub(crate) fn heirs_of(&self, changed: &[HostPattern]) -> Vec<HostPattern> {
        let is_wider = |pattern: &&HostPattern| !matches!(pattern, HostPattern::Exact(_));
        let changed: ahash::HashSet<_> = changed.iter().filter(is_wider).collect();
        if changed.is_empty() {
            return Vec::new();
        }
        let inherits = |host: &&HostPattern| {
            changed.contains(&HostPattern::Any)
                || host.wildcard().is_some_and(|it| changed.contains(&it))
        };
        // Wildcards first, because exact names inherit from them.
        self.heirs.iter().rev().filter(inherits).cloned().collect()
    }
}

/// Reports a guest that has another certificate for the host than the `used` ones.
fn report_unused(
    store: &Store,
    ingresses: &HostIngresses<'_, '_>,
    guest: &RouteSet,
    used: &HostCertificates,
) -> Vec<Diagnostic> {
    let secrets = guest
        .tls
        .naming(ingresses.host)
        .filter_map(|entry| store.secret(entry.secret.name()?));
    let mut pairs = secrets.filter_map(|secret| secret.key_pair());
    if pairs.all(|pair| {
        used.iter()
            .any(|binding| binding.certificate.pair.digest == pair.digest)
    }) {
        return Vec::new();
    }
    let consequence = "does not provide the certificate: remove secretName";
    ingresses.report(guest, "spec.tls".into(), Severity::Warning, consequence)
}
