//! Selects the certificates of a listener. Each hostname is decided separately, as for Ingresses.

mod files;
mod history;
mod names;
mod references;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{CertificateBinding, HostCertificates};
use portcullis_settings::certificate_folders::allows;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::tls::listener_certificates::ListenerCertificates;
use portcullis_store::objects::gateway::ListenerSpec;

use super::certificates::CheckedCertificates;
use super::listener_id::ListenerId;
use crate::rechecks::earliest;
use crate::tls::certificates::RenewalGate;
use crate::tls::certificates::configured::{CandidateSource, ConfiguredCertificate};
use crate::tls::certificates::decision::CertificateDecision;
use crate::tls::certificates::history::CertificateHistory;
use crate::tls::{cipher_suites, mounted};

/// A listener as the last compile left it.
#[derive(Clone, Copy)]
pub(super) struct PreviousListener<'a> {
    pub spec: &'a Arc<ListenerSpec>,
    pub certificates: &'a CheckedCertificates,
}

/// Selects the certificates for the listeners of one Gateway or ListenerSet.
pub(super) struct ListenerSelector<'a> {
    gate: &'a RenewalGate<'a>,
    snapshot: &'a Snapshot,
    /// The listeners of the last compile, by name.
    previous: HashMap<&'a str, PreviousListener<'a>>,
    /// Listeners were added, edited or removed, so names may have moved between them.
    is_rearranged: bool,
}

impl<'a> ListenerSelector<'a> {
    pub fn new(
        gate: &'a RenewalGate<'a>,
        snapshot: &'a Snapshot,
        previous: impl Iterator<Item = PreviousListener<'a>>,
    ) -> Self {
        Self {
            gate,
            snapshot,
            previous: previous.map(|it| (&*it.spec.name, it)).collect(),
            is_rearranged: false,
        }
    }

    /// Records whether the object's current `listeners` differ from the previous ones. The first
    /// compile of a process never counts as a change.
    pub fn with_current_listeners(self, listeners: &[Arc<ListenerSpec>]) -> Self {
        let is_same = |spec: &Arc<ListenerSpec>| {
            let previous = self.previous.get(&*spec.name);
            previous.is_some_and(|previous| previous.spec == spec)
        };
        let is_same = self.previous.len() == listeners.len() && listeners.iter().all(is_same);
        Self {
            is_rearranged: !is_same
                && self
                    .gate
                    .previous
                    .is_some_and(|it| it.snapshot.revision > 0),
            ..self
        }
    }

    /// Decides which certificates one listener serves for each of its names.
    pub fn select(
        &self,
        id: &ListenerId,
        spec: &ListenerSpec,
        sites: &[SiteKey],
    ) -> CheckedCertificates {
        let mut listener = ListenerNames {
            parent: self,
            gate: self.gate,
            id,
            spec,
            sites,
            previous: self.previous.get(&*id.name).copied(),
            inherited: self.gate.inherited.on_listener(id).collect(),
            taken_over: BTreeSet::new(),
            references: Vec::new(),
            files: BTreeMap::new(),
            entries: BTreeMap::new(),
            other_folder_entries: Vec::new(),
            result: CheckedCertificates::default(),
        };

        // A name that was taken over continues the history of the object that served it before.
        listener.taken_over = listener.released_names();
        listener.read_references();

        // Wildcards come first, because an exact name needs no entry if it gets the same
        // certificates as its wildcard.
        for name in listener.names().iter().rev() {
            listener.decide(name);
        }
        listener.decide_other_names();
        listener.finish()
    }
}

/// The decisions for the names of one listener.
struct ListenerNames<'a> {
    parent: &'a ListenerSelector<'a>,
    gate: &'a RenewalGate<'a>,
    id: &'a ListenerId,
    spec: &'a ListenerSpec,
    sites: &'a [SiteKey],
    previous: Option<PreviousListener<'a>>,
    /// The certificates that another process has served, by name.
    inherited: BTreeMap<&'a HostPattern, &'a [CertificateBinding]>,
    /// Route hostnames that another object served until now.
    taken_over: BTreeSet<HostPattern>,
    /// One candidate for each of the `certificateRefs`.
    references: Vec<ConfiguredCertificate>,
    /// The files read so far, cached so that all names of a file share one certificate.
    files: BTreeMap<ObjectName, ConfiguredCertificate>,
    entries: BTreeMap<HostPattern, Arc<HostCertificates>>,
    /// Additional entries for names that have a certificate in more than one mounted folder.
    other_folder_entries: Vec<(HostPattern, Arc<HostCertificates>)>,
    result: CheckedCertificates,
}

impl<'a> ListenerNames<'a> {
    /// Returns whether `certificate-folders` lets the listener's namespace use `file`.
    fn may_use_file(&self, file: &ObjectName) -> bool {
        let folders = &self.gate.settings.certificate_folders;
        allows(folders, file, &self.id.parent.1.namespace)
    }

    fn decide(&mut self, name: &HostPattern) {
        let mut history = self.history(name);
        if self.spec.uses_default_certificate() {
            self.decide_among_files(name, history);
        } else {
            // An exact listener serves even a certificate that lacks its name, but prefers a spare.
            if self.gate.store.spare_of(name).is_some() {
                history.retain(|old| old.certificate.pair.covers(name));
            }
            let candidates = self.references_for(name, &history);
            self.decide_among_references(name, history, candidates);
        }
    }

    fn add_spare(
        &self,
        sources: &mut Vec<CandidateSource<'_>>,
        name: &HostPattern,
        history: &CertificateHistory,
    ) {
        let previous = self.previous_entry(name).map(Arc::as_ref);
        self.gate.add_spare(sources, name, history, previous);
    }

    fn report_spare(
        &mut self,
        name: &HostPattern,
        sources: &[CandidateSource<'_>],
        decision: &CertificateDecision<'_>,
    ) {
        let found = self
            .gate
            .report_spare(name, sources, decision, Some(self.object()));
        self.result.diagnostics.extend(found);
    }

    /// Adds the entry for `name`, unless a handshake would find the same certificates without it.
    /// `inherited` is what a handshake finds if the listener has no entry.
    fn add(
        &mut self,
        name: &HostPattern,
        decision: &CertificateDecision<'_>,
        inherited: Option<&Arc<HostCertificates>>,
    ) {
        self.result.recheck_at = earliest(self.result.recheck_at, decision.recheck_at);

        let wildcard = name
            .wildcard()
            .and_then(|wildcard| self.entries.get(&wildcard));
        let known = self.previous_entry(name);
        let entry = match wildcard {
            Some(wildcard) => decision.entry(None, known).filter(|entry| {
                let has_hold = entry.iter().any(|it| it.hold.is_some());

                // An entry that equals the wildcard's is only needed to store the name's own hold.
                !entry.is_same(wildcard) || (has_hold && self.has_own_reference(name))
            }),
            None => decision.entry(inherited, known),
        };
        self.entries
            .extend(entry.map(|entry| (name.clone(), entry)));
    }

    /// Adds the diagnostics about the listener as a whole, and returns its certificates.
    fn finish(mut self) -> CheckedCertificates {
        let Self { gate, spec, .. } = self;
        let mut found = std::mem::take(&mut self.result.diagnostics);
        found.extend(self.report_host_mismatch());
        found.extend(self.report_unused_references());

        let bindings = self.entries.values().flat_map(|entry| entry.iter());
        let default_policy = &self.parent.snapshot.tls;
        let options = spec.tls.as_ref().and_then(|tls| tls.options.as_deref());

        // Unusable options close the listener, which is reported separately.
        let own = options.and_then(|options| default_policy.with_options(options).ok());
        let policy = own.as_ref().unwrap_or(default_policy);
        found.extend(cipher_suites::diagnose(policy, &spec.host, bindings));
        if spec.uses_default_certificate() {
            // Only a listener without references uses mounted files, so only it can be denied one.
            let namespace = &self.id.parent.1.namespace;
            let denial = mounted::denial(gate.store, gate.settings, &spec.host, namespace);
            found.extend(denial.map(|denial| denial.at(self.object(), "spec.listeners")));
        }

        // All names of one certificate produce the same diagnostics.
        found.sort();
        found.dedup();
        let entries = self.entries.into_iter().chain(self.other_folder_entries);
        CheckedCertificates {
            served: ListenerCertificates::new(entries.collect()),
            diagnostics: found,
            ..self.result
        }
    }

    fn object(&self) -> ObjectRef {
        ObjectRef::new(self.id.parent.0, &self.id.parent.1)
    }
}
