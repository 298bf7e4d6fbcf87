//! Updates the certificates of a host in the snapshot, from the route sets that may provide them.
//!
//! The certificate of a guest, or a leftover, is only used if the host would otherwise get one that
//! does not cover it. That depends on the certificate of its wildcard and on the default one, so
//! such hosts are compiled again when those change.

use std::sync::Arc;

use imbl::OrdSet;
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, CertificateMap, Hold, HostCertificates};
use portcullis_snapshot::Snapshot;
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;

use super::certificates::gate::fallback_of;
use super::certificates::{self, Outcome, RenewalGate, TlsEntries};
use super::cipher_suites;
use super::inherited_certificates::{InheritedCertificates, last_good_certificates};
use super::mounted::FileAccess;
use super::out_of_date;
use super::staples::{LeafChanges, Leaves};
use crate::phase::{Input, Output};
use crate::report::Subject;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::ownership::GuestOutcome;
use crate::same;
use crate::scope::Scope;

/// Route sets with `spec.tls`, the oldest first.
pub(crate) struct Providers<'a> {
    /// The owner's sets with rules for the host, otherwise the sets that redirect it.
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

    /// The sets of the owner come first.
    pub fn all(&self) -> Vec<&'a Arc<RouteSet>> {
        [&self.own[..], &self.guests].concat()
    }
}

/// The results about certificates that the snapshot does not hold. Clones share structure.
#[derive(Clone)]
pub(crate) struct CertificateState {
    /// The default certificate if no Secret provides one.
    pub generated: Arc<KeyPair>,
    pub inherited: InheritedCertificates,
    pub leaves: Leaves,
    /// Hosts whose result depends on their fallback: the certificate of their wildcard, or else
    /// the default one.
    hosts_using_fallback: OrdSet<HostPattern>,
    /// Hosts that serve a certificate which their objects no longer provide.
    pub hosts_with_last_good: OrdSet<HostPattern>,
}

impl CertificateState {
    pub fn new(generated: Arc<KeyPair>) -> Self {
        Self {
            generated,
            inherited: InheritedCertificates::default(),
            leaves: Leaves::default(),
            hosts_using_fallback: OrdSet::new(),
            hosts_with_last_good: OrdSet::new(),
        }
    }

    /// The hosts to compile again after the certificates of the `changed` names were replaced.
    fn hosts_falling_back_to(&self, changed: &[HostPattern]) -> Vec<HostPattern> {
        let fallbacks: ahash::HashSet<_> = changed
            .iter()
            .filter(|pattern| !matches!(pattern, HostPattern::Exact(_)))
            .collect();
        if fallbacks.is_empty() {
            return Vec::new();
        }

        let is_affected = |host: &&HostPattern| {
            fallbacks.contains(&HostPattern::Any)
                || host
                    .wildcard()
                    .is_some_and(|wildcard| fallbacks.contains(&wildcard))
        };
        // The reverse order has wildcards first, because exact names fall back to them.
        let hosts = self.hosts_using_fallback.iter().rev();
        hosts.filter(is_affected).cloned().collect()
    }
}

/// Updates the SNI map during one compile.
pub(crate) struct CertificateCompiler<'a> {
    state: &'a mut CertificateState,
    gate: &'a RenewalGate<'a>,
    classes: &'a Classes<'a>,
    entries: TlsEntries,
    /// Hosts whose certificates have changed or expired in this compile.
    recertified: Vec<HostPattern>,
}

impl<'a> CertificateCompiler<'a> {
    pub fn new(
        state: &'a mut CertificateState,
        gate: &'a RenewalGate<'a>,
        classes: &'a Classes<'a>,
    ) -> Self {
        Self {
            state,
            gate,
            classes,
            entries: TlsEntries::default(),
            recertified: Vec::new(),
        }
    }

    pub fn compile_hosts<'h>(
        &mut self,
        hosts: impl IntoIterator<Item = &'h HostPattern>,
        leaves: &mut LeafChanges,
        out: &mut Output<'_>,
    ) {
        for host in hosts {
            let outcome = self.select(host, out.snapshot);
            self.publish(host, outcome, leaves, out);
        }
    }

    /// Compiles the default certificate, and then the hosts whose fallback has changed.
    pub fn compile_fallbacks(
        &mut self,
        scope: &Scope,
        leaves: &mut LeafChanges,
        out: &mut Output<'_>,
    ) {
        let lost_names = if scope.default_certificate {
            self.compile_default(leaves, out)
        } else {
            Vec::new()
        };
        let dependent = self.state.hosts_falling_back_to(&self.recertified);
        self.compile_hosts(lost_names.iter().chain(&dependent), leaves, out);
    }

    /// Returns the hosts whose certificates have changed or expired.
    pub fn finish(self) -> Vec<HostPattern> {
        // The inherited certificates that are still needed are in the snapshot now.
        self.state.inherited = InheritedCertificates::default();
        self.recertified
    }

    /// Selects the certificates of `host`: those of its owner, or of a guest as a last resort.
    fn select(&mut self, host: &HostPattern, snapshot: &Snapshot) -> Outcome {
        let gate = self.gate;
        let served = &snapshot.certificates;
        let previous = self.previous_certificates(host, served);
        let ingresses = HostIngresses::of(gate.store, self.classes, gate.settings, host);
        let providers = Providers::of(&ingresses);
        let mut select_among = |sets: &[&Arc<RouteSet>]| {
            let sets = (sets, &mut self.entries);
            certificates::compile_host_certificates(gate, host, sets, previous.as_ref(), served)
        };
        let mut outcome = select_among(&providers.own);

        // The fallback decides whether a guest's certificate, a leftover or a rejected one is
        // needed, and whether the host's own cipher suites fit. Such a host must follow the changes of its fallback.
        let own = outcome.certificates.as_deref();
        let own_policy = snapshot
            .hosts
            .get(host)
            .and_then(|host| host.tls.as_deref());
        let may_need_guest = own.is_none_or(|own| own.first().hold == Some(Hold::NameLost))
            && !providers.guests.is_empty();
        let has_leftover = own.is_some_and(|own| own.iter().any(Binding::is_leftover));
        let needs_fallback_key = own.is_none() && own_policy.is_some_and(cipher_suites::is_narrow);
        let fallback_decides_effect = own.is_none() && !outcome.diagnostics.is_empty();
        let rejected = own.filter(|own| gate.rejects_all(own));
        let denial = match own {
            Some(_) => None,
            None => FileAccess::of(gate.store, gate.settings, host).denial(),
        };
        let may_hand_over = gate.settings.issues_certificates()
            && providers
                .own
                .iter()
                .any(|set| certificates::wants_issued(set, host));
        if may_need_guest
            || may_hand_over
            || has_leftover
            || needs_fallback_key
            || rejected.is_some()
            || denial.is_some()
            || fallback_decides_effect
        {
            self.state.hosts_using_fallback.insert(host.clone());
        } else if self.state.hosts_using_fallback.contains(host) {
            self.state.hosts_using_fallback.remove(host);
        }

        if let Some(rejected) = rejected
            && let Some(found) = gate.give_way(host, rejected, fallback_of(gate, served, host))
        {
            outcome.diagnostics.extend(found);
            outcome.certificates = None;
            return outcome;
        }

        if may_need_guest && !covers(fallback_of(gate, served, host), host) {
            outcome = select_among(&providers.all());
        } else {
            let used = own.unwrap_or_else(|| fallback_of(gate, served, host));
            for guest in &providers.guests {
                let found = report_unused(gate.store, &ingresses, guest, used);
                outcome.diagnostics.extend(found);
            }
        }

        if denial.is_some() && !covers(fallback_of(gate, served, host), host) {
            outcome.diagnostics.extend(denial);
        }

        let used = match &outcome.certificates {
            Some(selected) => selected,
            None if needs_fallback_key => fallback_of(gate, served, host),
            None => return outcome,
        };
        let policy = own_policy.unwrap_or(&snapshot.tls);
        let mismatch = cipher_suites::diagnose(policy, host, used.iter());
        outcome.diagnostics.extend(mismatch);
        outcome
    }

    /// The certificates that clients have got for `host` so far: from another process, from this
    /// one, or from a listener.
    fn previous_certificates(
        &self,
        host: &HostPattern,
        served: &CertificateMap,
    ) -> Option<Arc<HostCertificates>> {
        let Some(previous) = self.state.inherited.get(host).or(served.get(host)) else {
            return self.gate.predecessors_of_host(host);
        };

        let access = FileAccess::of(self.gate.store, self.gate.settings, host);
        if previous.iter().all(|binding| access.may_keep(binding)) {
            return Some(previous.clone());
        }
        let mut kept = previous
            .iter()
            .filter(|binding| access.may_keep(binding))
            .cloned();
        Some(HostCertificates::new(kept.next()?, kept).into())
    }

    /// Writes the outcome for `host` to the SNI map.
    fn publish(
        &mut self,
        host: &HostPattern,
        mut outcome: Outcome,
        leaves: &mut LeafChanges,
        out: &mut Output<'_>,
    ) {
        // The host can be compiled again in this compile, and must then continue from this result.
        self.state.inherited.remove(host);

        let subject = Subject::Certificates(host.clone());
        let before = out.snapshot.certificates.get(host).cloned();
        let after = outcome.certificates;

        // A claim without a certificate harms no client if something else covers the host.
        let presented = || {
            after
                .as_ref()
                .unwrap_or_else(|| fallback_of(self.gate, &out.snapshot.certificates, host))
        };
        for found in &mut outcome.diagnostics {
            if found.effect == Effect::UntrustedCertificate
                && !out_of_date::is_about_dates(found)
                && covers(presented(), host)
            {
                found.effect = Effect::Ignored;
            }
        }

        if !same(&before, &after) {
            leaves.replace(before.as_deref(), after.as_deref());
            if let Some(address) = host.address() {
                out.snapshot
                    .address_certificates
                    .set(address, after.as_ref());
            }
            out.snapshot.certificates.set(host, after);
            self.recertified.push(host.clone());
        } else if before.is_some_and(|before| self.has_changed_validity(&subject, &before, out)) {
            self.recertified.push(host.clone());
        }

        self.track_last_good(host, out.snapshot);
        out.report.set(subject.clone(), outcome.diagnostics);
        out.rechecks.set(subject, outcome.recheck_at);
    }

    fn track_last_good(&mut self, host: &HostPattern, snapshot: &Snapshot) {
        let hosts = &mut self.state.hosts_with_last_good;
        if !last_good_certificates(snapshot, self.gate.store, host).is_empty() {
            hosts.insert(host.clone());
        } else if hosts.contains(host) {
            hosts.remove(host);
        }
    }

    /// Returns the names that the previous default certificate covered and the new one does not.
    fn compile_default(
        &mut self,
        leaves: &mut LeafChanges,
        out: &mut Output<'_>,
    ) -> Vec<HostPattern> {
        let before = out.snapshot.certificates.default.clone();
        let inherited = self.state.inherited.get(&HostPattern::Any);
        let previous = inherited.unwrap_or(&before).clone();
        let mut outcome = certificates::compile_default_certificate(
            self.gate,
            &self.state.generated,
            Some(&previous),
        );
        let after = outcome.certificates;
        let mismatch = cipher_suites::diagnose(&out.snapshot.tls, &HostPattern::Any, after.iter());
        outcome.diagnostics.extend(mismatch);

        let subject = Subject::DefaultCertificate;
        if !Arc::ptr_eq(&before, &after) {
            leaves.replace(Some(&before), Some(&after));
            self.recertified.push(HostPattern::Any);
        } else if self.has_changed_validity(&subject, &before, out) {
            self.recertified.push(HostPattern::Any);
        }

        out.snapshot.certificates.default = after;
        out.report.set(subject.clone(), outcome.diagnostics);
        out.rechecks.set(subject, outcome.recheck_at);
        self.pass_on_to_lost_names(&previous, &out.snapshot.certificates)
    }

    /// Each name that has lost its cover inherits the previous default certificate, so that it can
    /// keep it as a leftover. Returns those names.
    fn pass_on_to_lost_names(
        &mut self,
        previous: &HostCertificates,
        served: &CertificateMap,
    ) -> Vec<HostPattern> {
        let mut lost = Vec::new();
        for old in previous
            .iter()
            .filter(|old| old.certificate.secret.is_some())
        {
            for name in &old.certificate.pair.names {
                if !covers(&served.default, name) && served.get(name).is_none() {
                    let leftover = old.clone().held(Hold::NameLost);
                    self.state.inherited.insert(name.clone(), vec![leftover]);
                    lost.push(name.clone());
                }
            }
        }
        lost
    }

    /// Whether a certificate of `subject` has expired or become valid since its last compile.
    fn has_changed_validity(
        &self,
        subject: &Subject,
        certificates: &HostCertificates,
        out: &Output<'_>,
    ) -> bool {
        let now = self.gate.now;
        let Some(due) = out.rechecks.time_of(subject).filter(|due| *due <= now) else {
            return false;
        };

        // Each such change has a recheck, so the second before it still has the old state.
        let mut pairs = certificates.iter().map(|binding| &binding.certificate.pair);
        pairs.any(|pair| pair.is_accepted_at(due - 1) != pair.is_accepted_at(now))
    }
}

/// Reports the problems within each changed Secret, whether or not it is used.
pub(crate) fn report_secrets(input: Input<'_>, out: &mut Output<'_>) {
    for name in &input.changes.secrets {
        let found = input.store.secret(name).map(|secret| secret.diagnostics());
        let subject = Subject::Object(ObjectRef::new(Kind::Secret, name));
        out.report.set(subject, found.unwrap_or_default());
    }
}

fn covers(certificates: &HostCertificates, host: &HostPattern) -> bool {
    certificates
        .iter()
        .any(|binding| binding.certificate.pair.covers(host))
}

/// Reports a guest that has another certificate for the host than the `used` ones.
fn report_unused(
    store: &Store,
    ingresses: &HostIngresses<'_, '_>,
    guest: &RouteSet,
    used: &HostCertificates,
) -> Vec<Diagnostic> {
    // Teams that share a host often have a certificate each. Serving that of an older Ingress is no
    // conflict: ingress-nginx does so too, and the guest needs its own when that Ingress is deleted.
    let mut providers = used
        .iter()
        .filter_map(|binding| store.routes_of(binding.ingress.as_ref()?));
    if providers
        .any(|set| set.has_host(ingresses.host) && set.owner.age_order() < guest.owner.age_order())
    {
        return Vec::new();
    }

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
    ingresses.report(guest, "spec.tls".into(), GuestOutcome::Limited, consequence)
}
