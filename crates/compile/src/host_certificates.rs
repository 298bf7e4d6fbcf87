//! Updates the certificates of a host in the snapshot, from the route sets that may provide them.
//!
//! The certificate of a guest is only used if the host would otherwise get one that does not cover it. That depends on
//! the certificate of its wildcard and on the default one, so such hosts are compiled again when those change.

use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_base::names::HostPattern;
use portcullis_certs::map::{CertificateMap, HostCertificates};
use portcullis_store::Store;
use portcullis_store::routes::RouteSet;

use super::certificates::{self, StapleWaits};
use super::classes::Classes;
use super::report::Subject;
use super::residents::Residents;
use super::staples::StapleChanges;
use super::{Compiled, same};

/// Route sets with `spec.tls`, the oldest first.
pub(super) struct Providers<'a> {
    /// Those with rules for the host, otherwise those that redirect it.
    pub own: Vec<&'a Arc<RouteSet>>,
    pub guests: Vec<&'a Arc<RouteSet>>,
}

impl<'a> Providers<'a> {
    pub fn of(residents: &Residents<'a, '_>) -> Self {
        let has_tls = |set: &&Arc<RouteSet>| !set.tls.is_empty();
        let mut own: Vec<_> = residents.own().filter(has_tls).collect();
        if own.is_empty() {
            own.extend(residents.redirecting.iter().copied().filter(has_tls));
        }
        Self { own, guests: residents.guests().filter(has_tls).collect() }
    }

    /// Those of the owner first.
    pub fn all(&self) -> Vec<&'a Arc<RouteSet>> {
        [&self.own[..], &self.guests].concat()
    }
}

impl Compiled {
    pub(super) fn compile_host_certificates(
        &mut self,
        store: &Store,
        classes: &Classes,
        pattern: &HostPattern,
        entries: &mut certificates::TlsEntries,
        staples: &mut StapleChanges,
        now: i64,
    ) {
        let (settings, served) = (&self.snapshot.settings, &self.snapshot.certificates);
        let grace = i64::try_from(settings.secret_grace_period.as_secs()).unwrap_or(i64::MAX);
        let before = served.get(pattern).cloned();
        let previous = before.as_ref().or(self.inherited_certificates.get(pattern));
        let mut outcome_of = |sets: &[&Arc<RouteSet>]| {
            let waits = StapleWaits::of(settings);
            certificates::compile_host_certificates(
                store,
                pattern,
                (sets, entries),
                previous,
                grace,
                waits,
                now,
            )
        };
        let residents = Residents::of(store, classes, settings, pattern);
        let providers = Providers::of(&residents);
        let mut outcome = outcome_of(&providers.own);
        let mut admits_guests = false;
        if outcome.certificates.is_some() || providers.guests.is_empty() {
            if self.open_to_guests.contains(pattern) {
                self.open_to_guests.remove(pattern);
            }
        } else {
            self.open_to_guests.insert(pattern.clone());
            admits_guests = !inherited(served, pattern).iter().any(|it| it.certificate.pair.covers(pattern));
        }
        if admits_guests {
            outcome = outcome_of(&providers.all());
        } else {
            let used = outcome.certificates.as_deref().unwrap_or_else(|| inherited(served, pattern));
            let unused = providers.guests.iter().flat_map(|set| report_unused(store, &residents, set, used));
            outcome.diagnostics.extend(unused);
        }

        if !same(&before, &outcome.certificates) {
            self.replace_leaves(staples, before.as_deref(), outcome.certificates.as_deref());
            if let Some(address) = pattern.address() {
                self.snapshot.address_certificates.set(address, outcome.certificates.as_ref());
            }
            self.snapshot.certificates.set(pattern, outcome.certificates);
            self.recertified.push(pattern.clone());
        }
        let subject = Subject::Certificates(pattern.clone());
        self.report.set(subject.clone(), outcome.diagnostics);
        self.rechecks.set(subject, outcome.recheck_at);
    }

    /// The hosts that are open to the certificates of guests and would inherit one of the `changed` certificates.
    pub(super) fn heirs_of(&self, changed: &[HostPattern]) -> Vec<HostPattern> {
        let is_wider = |pattern: &&HostPattern| !matches!(pattern, HostPattern::Exact(_));
        let changed: ahash::HashSet<_> = changed.iter().filter(is_wider).collect();
        if changed.is_empty() {
            return Vec::new();
        }
        let inherits = |host: &&HostPattern| {
            changed.contains(&HostPattern::Any) || host.wildcard().is_some_and(|it| changed.contains(&it))
        };
        // Wildcards first, because exact names inherit from them.
        self.open_to_guests.iter().rev().filter(inherits).cloned().collect()
    }
}

/// The certificates of a host that has none of its own.
fn inherited<'a>(served: &'a CertificateMap, host: &HostPattern) -> &'a HostCertificates {
    host.wildcard().and_then(|wildcard| served.get(&wildcard)).unwrap_or(&served.default)
}

/// Reports a guest that has another certificate for the host than the `used` ones.
fn report_unused(
    store: &Store,
    residents: &Residents<'_, '_>,
    guest: &RouteSet,
    used: &HostCertificates,
) -> Vec<Diagnostic> {
    let secrets = guest.tls.naming(residents.host).filter_map(|entry| store.secret(entry.secret.name()?));
    let mut pairs = secrets.filter_map(|secret| secret.pair.as_ref()?.as_ref().ok());
    if pairs.all(|pair| used.iter().any(|binding| binding.certificate.pair.digest == pair.digest)) {
        return Vec::new();
    }
    let consequence = "does not provide the certificate: remove secretName";
    residents.report(guest, "spec.tls".into(), Severity::Warning, consequence)
}
