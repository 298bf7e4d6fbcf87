//! Updates the SNI map: the default certificate first, then wildcards, then exact names.
//!
//! Narrower names can fall back to wider ones, and are recompiled when their fallback changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdSet;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, HostCertificates};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::Store;
use portcullis_store::objects::Kind;
use portcullis_store::routes::RouteSet;

use super::certificates::backends::BackendClientCertificates;
use super::certificates::deleted_hosts::DeletedHostHistories;
use super::certificates::history::{filter_bindings, was_routed};
use super::certificates::hosts::{self, SniHost, SniOutcome, fallback_entries};
use super::certificates::{RenewalGate, TlsEntries};
use super::cipher_suites;
use super::holds::{HoldSlot, last_good_certificates};
use super::mounted::FileAccess;
use super::staples::{LeafChanges, Leaves};
use crate::phase::{PhaseInput, PhaseOutput};
use crate::report::ReportSubject;
use crate::routing::classes::Classes;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::ownership::GuestOutcome;
use crate::same;
use crate::scope::CompileScope;

/// A host's route sets with `spec.tls`, oldest first.
pub(crate) struct TlsIngresses<'a> {
    /// The owner's sets with rules for the host, otherwise the sets that redirect it.
    pub own: Vec<&'a Arc<RouteSet>>,
    pub guests: Vec<&'a Arc<RouteSet>>,
}

impl<'a> TlsIngresses<'a> {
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

    /// Returns all sets, with the owner's first.
    pub fn all(&self) -> Vec<&'a Arc<RouteSet>> {
        [&self.own[..], &self.guests].concat()
    }
}

/// The certificate results that the snapshot does not contain. Clones share structure.
#[derive(Clone)]
pub(crate) struct CertificateState {
    /// The default certificate if no Secret provides one.
    pub generated: Arc<KeyPair>,
    pub deleted_hosts: DeletedHostHistories,
    pub for_backends: BackendClientCertificates,
    pub leaves: Leaves,
    /// Hosts whose result depends on their fallback: their wildcard's certificate, or else the
    /// default one.
    hosts_using_fallback: OrdSet<HostPattern>,
}

impl CertificateState {
    pub fn new(generated: Arc<KeyPair>) -> Self {
        Self {
            generated,
            deleted_hosts: DeletedHostHistories::default(),
            for_backends: BackendClientCertificates::default(),
            leaves: Leaves::default(),
            hosts_using_fallback: OrdSet::new(),
        }
    }

    /// Returns the hosts to recompile after the certificates of the `changed` names were replaced.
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
        let hosts = self.hosts_using_fallback.iter();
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

    /// Compiles the names in `scope`, and those that depend on them. Returns the names whose
    /// certificates have changed or expired.
    ///
    /// The default certificate comes first, then wildcards, then exact names, because each can fall
    /// back to the wider ones.
    pub fn compile(
        mut self,
        scope: &CompileScope,
        leaves: &mut LeafChanges,
        out: &mut PhaseOutput<'_>,
    ) -> Vec<HostPattern> {
        self.state.deleted_hosts.expire(self.gate.now);

        let mut indirect = BTreeSet::new();
        if scope.default_certificate {
            indirect.extend(self.compile_default(leaves, out));
            indirect.extend(self.state.hosts_falling_back_to(&self.recertified));
        }

        for host in scope.certificates.union(&indirect) {
            if matches!(host, HostPattern::Wildcard(_)) {
                self.compile_host(host, leaves, out);
            }
        }

        indirect.extend(self.state.hosts_falling_back_to(&self.recertified));
        for host in scope.certificates.union(&indirect) {
            if matches!(host, HostPattern::Exact(_)) {
                self.compile_host(host, leaves, out);
            }
        }
        self.recertified
    }

    /// Decides one name's certificates, and records its dependency on a fallback and the history of
    /// a deleted host.
    fn compile_host(
        &mut self,
        host: &HostPattern,
        leaves: &mut LeafChanges,
        out: &mut PhaseOutput<'_>,
    ) {
        let gate = self.gate;
        let ingresses = HostIngresses::of(gate.store, self.classes, gate.settings, host);
        let outcome = self.select(&ingresses, out.snapshot);

        // The index lists the names to recompile when their wildcard or the default certificate
        // changes. A name that nothing refers to any more, with no Ingress (`oldest`), certificate,
        // diagnostic or file, must not stay in it.
        let is_known = ingresses.oldest.is_some()
            || outcome.certificates.is_some()
            || !outcome.diagnostics.is_empty()
            || gate.store.pem_pairs_of(host).next().is_some();
        if outcome.follows_fallback && is_known {
            self.state.hosts_using_fallback.insert(host.clone());
        } else if self.state.hosts_using_fallback.contains(host) {
            self.state.hosts_using_fallback.remove(host);
        }

        // A deleted host's history is kept for the grace period, in case its Ingress is re-created.
        if ingresses.oldest.is_some() {
            self.state.deleted_hosts.remove(host);
        } else if let Some(last) = self.last_served_certificates(host) {
            self.state
                .deleted_hosts
                .insert(gate, host, last.iter().cloned());
        }
        self.publish(host, outcome, leaves, out);
    }

    /// Returns the certificates that `host` last served, or `None` unless the previous snapshot had
    /// routes for exactly this host.
    fn last_served_certificates(&self, host: &HostPattern) -> Option<HostCertificates> {
        self.gate.previous?.snapshot.ingresses.hosts.get(host)?;
        self.gate.presented(SiteKey::Https, host)
    }

    /// Decides among the candidates of the namespace that owns the host. Certificates of guests,
    /// which are Ingresses in other namespaces, are used only if those leave the host uncovered.
    fn select(&mut self, ingresses: &HostIngresses<'_, '_>, snapshot: &Snapshot) -> SniOutcome {
        let gate = self.gate;
        let name = ingresses.host;
        let map = &snapshot.certificates;
        let previous = self.history(ingresses, snapshot);
        let providers = TlsIngresses::of(ingresses);

        // A name without a rule of its own stays with the wildcard rule that has served it.
        let ingress = ingresses.oldest.or_else(|| {
            let wildcard = previous.as_ref().and(name.wildcard())?;
            HostIngresses::of(gate.store, self.classes, gate.settings, &wildcard).oldest
        });
        let mut compile = |sets| {
            let previous = previous.as_ref();
            let host = SniHost {
                gate,
                name,
                sets,
                ingress,
                previous,
                map,
            };
            host.compile(&mut self.entries)
        };

        let access = FileAccess::of(gate.store, gate.settings, name);
        let fallback = fallback_entries(&access, map, name)
            .next()
            .unwrap_or(&map.default);
        let mut outcome = compile(&providers.own);
        let all;
        if !outcome.is_covered && !providers.guests.is_empty() {
            all = providers.all();
            outcome = compile(&all);

            // A new wildcard or default certificate would take precedence over the guest's.
            outcome.follows_fallback = true;
        } else {
            // The owner's certificate wins, so a different certificate of a guest is reported as
            // unused.
            let used = outcome.certificates.as_ref().unwrap_or(fallback);
            for guest in &providers.guests {
                let found = report_unused(gate.store, ingresses, guest, used);
                outcome.diagnostics.extend(found);
            }
        }

        // The host has no certificate, possibly because the mounted files for it are for other
        // namespaces.
        if !outcome.is_covered && outcome.certificates.is_none() {
            outcome.diagnostics.extend(access.denial());
        }

        // A fallback is checked against the default policy where it is compiled, so here only
        // against the host's own policy.
        let own_policy = snapshot
            .ingresses
            .hosts
            .get(name)
            .and_then(|host| host.tls.as_deref());
        let used = outcome
            .certificates
            .as_ref()
            .or(own_policy.map(|_| fallback));
        if let Some(used) = used {
            let policy = own_policy.unwrap_or(&snapshot.tls);
            let mismatch = cipher_suites::diagnose(policy, name, used.iter());
            outcome.diagnostics.extend(mismatch);
        }
        outcome
    }

    /// Returns the certificates that clients have received for the host so far: from another
    /// process, from a listener, from its own entry, or from its fallback.
    fn history(
        &self,
        ingresses: &HostIngresses<'_, '_>,
        snapshot: &Snapshot,
    ) -> Option<Arc<HostCertificates>> {
        let gate = self.gate;
        let name = ingresses.host;
        if let Some(inherited) = self.inherited(name) {
            return Some(inherited);
        }

        let previous = &gate.previous?.snapshot;
        let is_new = ingresses.oldest.is_some() && previous.ingresses.hosts.get(name).is_none();
        if is_new && let Some(listener_history) = self.history_on_listener(previous, name) {
            return Some(listener_history.into());
        }

        // A re-created host continues its earlier history. While it was deleted, its entry may have
        // become a file that no client has used.
        let deleted = gate.deleted_history(name).filter(|_| is_new);
        let own = deleted.or(snapshot.certificates.get(name)).cloned();
        own.or_else(|| Some(fallback_history(previous, ingresses)?.into()))
    }

    fn inherited(&self, host: &HostPattern) -> Option<Arc<HostCertificates>> {
        let slot = HoldSlot::Host(host.clone());
        let (first, others) = self.gate.inherited.get(&slot).split_first()?;
        Some(HostCertificates::new(first.clone(), others.iter().cloned()).into())
    }

    fn history_on_listener(
        &self,
        previous: &Snapshot,
        name: &HostPattern,
    ) -> Option<HostCertificates> {
        if previous.gateways.0.is_empty() {
            return None;
        }

        let listener = previous.gateway_listener(SiteKey::Https, Some(&name.to_string()))?;
        let own = listener.certificates.covering(name)?;
        let mut bindings = own.iter().filter_map(|old| self.gate.with_owner(old));
        Some(HostCertificates::in_order(bindings.next()?, bindings))
    }

    /// Writes the outcome for `host` to the SNI map.
    fn publish(
        &mut self,
        host: &HostPattern,
        outcome: SniOutcome,
        leaves: &mut LeafChanges,
        out: &mut PhaseOutput<'_>,
    ) {
        let subject = ReportSubject::Certificates(host.clone());
        let before = out.snapshot.certificates.get(host).cloned();
        let after = outcome.certificates;

        if !same(&before, &after) {
            leaves.replace(before.as_deref(), after.as_deref());

            // Clients that connect to an IP address send no SNI, so those certificates have their
            // own index.
            if let Some(address) = host.address() {
                out.snapshot
                    .address_certificates
                    .set(address, after.as_ref());
            }
            out.snapshot.certificates.set(host, after);
            self.recertified.push(host.clone());
        } else if before.is_some_and(|before| self.has_changed_validity(&subject, &before, out)) {
            // The entry is unchanged, but names that fall back to it must react to its expiry.
            self.recertified.push(host.clone());
        }

        self.track_last_good(host, out);
        out.report.set(subject.clone(), outcome.diagnostics);
        out.rechecks.set(subject, outcome.recheck_at);
    }

    fn track_last_good(&self, host: &HostPattern, out: &mut PhaseOutput<'_>) {
        let last_good = last_good_certificates(out.snapshot, self.gate.store, host);
        out.holds.set(HoldSlot::Host(host.clone()), last_good);
    }

    /// Compiles the default certificate. If it changes, returns the names that the previous one
    /// covered, which may need to keep it.
    fn compile_default(
        &mut self,
        leaves: &mut LeafChanges,
        out: &mut PhaseOutput<'_>,
    ) -> Vec<HostPattern> {
        let before = out.snapshot.certificates.default.clone();
        let inherited = self.inherited(&HostPattern::Any);
        let previous = inherited.as_ref().unwrap_or(&before);
        let (after, mut outcome) =
            hosts::compile_default(self.gate, &self.state.generated, Some(previous));
        let mismatch = cipher_suites::diagnose(&out.snapshot.tls, &HostPattern::Any, after.iter());
        outcome.diagnostics.extend(mismatch);

        let subject = ReportSubject::DefaultCertificate;
        let mut names = Vec::new();
        if !Arc::ptr_eq(&before, &after) {
            leaves.replace(Some(&before), Some(&after));
            self.recertified.push(HostPattern::Any);

            // The generated certificate, which has no Secret, is not worth keeping for any name.
            for old in before.iter().filter(|old| old.certificate.secret.is_some()) {
                names.extend(old.certificate.pair.names.iter().cloned());
            }
        // The certificate is the same, but it has expired or become valid, which affects the names
        // that use it.
        } else if self.has_changed_validity(&subject, &before, out) {
            self.recertified.push(HostPattern::Any);
        }

        out.snapshot.certificates.default = after;
        self.track_last_good(&HostPattern::Any, out);
        out.report.set(subject.clone(), outcome.diagnostics);
        out.rechecks.set(subject, outcome.recheck_at);
        names
    }

    /// Returns whether a certificate of `subject` has expired or become valid since its last
    /// compile.
    fn has_changed_validity(
        &self,
        subject: &ReportSubject,
        certificates: &HostCertificates,
        out: &PhaseOutput<'_>,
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
pub(crate) fn report_secrets(input: PhaseInput<'_>, out: &mut PhaseOutput<'_>) {
    for name in &input.changes.secrets {
        let found = input.store.secret(name).map(|secret| secret.diagnostics());
        let subject = ReportSubject::Object(ObjectRef::new(Kind::Secret, name));
        out.report.set(subject, found.unwrap_or_default());
    }
}

/// Returns the wildcard or default certificates that a name without its own entry got, if the name
/// was served.
fn fallback_history(
    previous: &Snapshot,
    ingresses: &HostIngresses<'_, '_>,
) -> Option<HostCertificates> {
    let name = ingresses.host;
    let map = &previous.certificates;
    let wildcard = name.wildcard().and_then(|wildcard| map.get(&wildcard));
    let covering = filter_bindings(
        wildcard.unwrap_or(&map.default),
        |old: &CertificateBinding| {
            old.certificate.secret.is_some() && old.certificate.pair.covers(name)
        },
    )?;

    // A new Ingress's name has a history only if the same namespace served it before.
    let was_served = match ingresses.oldest {
        Some(set) => {
            let routes = previous.ingresses.hosts.find_named(&name.to_string());
            let owner = routes.and_then(|routes| routes.owner.as_ref());
            owner.is_some_and(|owner| owner.namespace == set.name().namespace)
        }
        None => was_routed(previous, name),
    };
    was_served.then_some(covering)
}

/// Reports a guest, an Ingress outside the namespace that owns the host, whose certificate for the
/// host is not among the `used` ones.
fn report_unused(
    store: &Store,
    ingresses: &HostIngresses<'_, '_>,
    guest: &RouteSet,
    used: &HostCertificates,
) -> Vec<Diagnostic> {
    // Teams that share a host often have one certificate each. Serving the certificate of an older
    // Ingress with a rule for this host is not a conflict: ingress-nginx does so too, and the guest
    // needs its own when that Ingress is deleted.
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

    // The guest loses nothing if the same certificates are served from another Secret.
    if pairs.all(|pair| {
        used.iter()
            .any(|binding| binding.certificate.pair.digest == pair.digest)
    }) {
        return Vec::new();
    }

    let consequence = "does not provide the certificate: remove secretName";
    ingresses.report(guest, "spec.tls".into(), GuestOutcome::Limited, consequence)
}
