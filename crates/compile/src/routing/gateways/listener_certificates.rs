//! The offers of a listener. Each of its names is decided alone, as those of Ingresses are.

mod names;

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::{self, Binding, Hold, HostCertificates, ServedCertificate};
use portcullis_settings::certificate_folders::allows;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::tls::listener_certificates::ListenerCertificates;
use portcullis_store::objects::gateway::ListenerSpec;
use portcullis_store::objects::reference_grant::Referent;

use super::assessments::GatewayProblem;
use super::certificates::{Certificates, check_reference};
use super::last_good::{Inherited, ListenerName};
use super::listener_id::ListenerId;
use super::listeners::CheckedListener;
use crate::rechecks::earliest;
use crate::tls::certificates::RenewalGate;
use crate::tls::certificates::decision::{Decision, decide};
use crate::tls::certificates::gate::is_issued;
use crate::tls::certificates::history::{History, folder_of, known, only};
use crate::tls::certificates::offers::{Offer, Provider, Source};
use crate::tls::{cipher_suites, mounted};

/// Checks the listeners of one Gateway or ListenerSet.
pub(super) struct ListenerOffers<'a> {
    gate: &'a RenewalGate<'a>,
    snapshot: &'a Snapshot,
    /// The listeners of the last compile, by name.
    previous: HashMap<&'a str, &'a CheckedListener>,
    inherited: &'a Inherited,
    /// Listeners were added, edited or removed, so names may have moved between them.
    is_rearranged: bool,
}

impl<'a> ListenerOffers<'a> {
    pub fn new(
        gate: &'a RenewalGate<'a>,
        snapshot: &'a Snapshot,
        previous: &'a [CheckedListener],
        inherited: &'a Inherited,
    ) -> Self {
        Self {
            gate,
            snapshot,
            previous: previous.iter().map(|it| (&*it.id.name, it)).collect(),
            inherited,
            is_rearranged: false,
        }
    }

    /// `listeners` are those that the object has now.
    pub fn rearranged_to(self, listeners: &[Arc<ListenerSpec>]) -> Self {
        let is_same = |spec: &Arc<ListenerSpec>| {
            let previous = self.previous.get(&*spec.name);
            previous.is_some_and(|previous| previous.spec == *spec)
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

    /// Decides the certificates of one listener.
    pub fn select(&self, id: &ListenerId, spec: &ListenerSpec, sites: &[SiteKey]) -> Certificates {
        let mut listener = ListenerNames {
            parent: self,
            gate: self.gate,
            id,
            spec,
            sites,
            previous: self.previous.get(&*id.name).copied(),
            inherited: self.inherited_by(id),
            references: Vec::new(),
            files: BTreeMap::new(),
            entries: BTreeMap::new(),
            of_other_folders: Vec::new(),
            result: Certificates::default(),
        };
        listener.read_references();

        // Wildcards come first, because an exact name needs no entry if it gets the same as theirs.
        for name in listener.names().iter().rev() {
            listener.decide(name);
        }
        listener.decide_other_names();
        listener.finish()
    }

    fn inherited_by(&self, id: &ListenerId) -> BTreeMap<&'a HostPattern, &'a [Binding]> {
        if self.inherited.is_empty() {
            return BTreeMap::new();
        }

        let last = ListenerName {
            listener: id.to_string(),
            name: HostPattern::Any,
        };
        let before = self.inherited.range(..=&last).rev();
        before
            .take_while(|(place, _)| place.listener == last.listener)
            .map(|(place, bindings)| (&place.name, &bindings[..]))
            .collect()
    }
}

/// The decisions for the names of one listener.
struct ListenerNames<'a> {
    parent: &'a ListenerOffers<'a>,
    gate: &'a RenewalGate<'a>,
    id: &'a ListenerId,
    spec: &'a ListenerSpec,
    sites: &'a [SiteKey],
    previous: Option<&'a CheckedListener>,
    /// What another process has served, by name.
    inherited: BTreeMap<&'a HostPattern, &'a [Binding]>,
    /// The permitted `certificateRefs`.
    references: Vec<Offer>,
    /// The files that were offered so far. All their names share one certificate.
    files: BTreeMap<ObjectName, Offer>,
    entries: BTreeMap<HostPattern, Arc<HostCertificates>>,
    of_other_folders: Vec<(HostPattern, Arc<HostCertificates>)>,
    result: Certificates,
}

impl<'a> ListenerNames<'a> {
    fn read_references(&mut self) {
        let reason = Reason::InvalidCertificateRef;
        if self.spec.certificates().is_empty() && !self.spec.uses_default_certificate() {
            let message = "The listener needs tls.certificateRefs.";
            self.result.resolved = Err(GatewayProblem::new(reason, message));
        }

        let store = self.gate.store;
        for (position, secret) in self.spec.certificates().iter().enumerate() {
            // A reference that is not allowed gets no previous certificate either.
            if let Err(problem) =
                check_reference(store, &self.id.parent, secret, Kind::Secret, reason)
            {
                self.result.resolved = Err(problem);
                continue;
            }

            let offer = self.gate.offer(Some(&secret.name), self.known());
            if offer.problem().is_some() {
                self.result.resolved =
                    Err(GatewayProblem::of_secret(self.gate, &secret.name, reason));
            }
            self.references.push(Offer { position, ..offer });
        }
    }

    fn previous_entries(&self) -> &'a [(HostPattern, Arc<HostCertificates>)] {
        self.previous
            .map_or(&[], |it| it.certificates.served.entries())
    }

    fn known(&self) -> impl Iterator<Item = &'a Arc<ServedCertificate>> + use<'a> {
        self.previous_entries()
            .iter()
            .flat_map(|(_, entry)| known(entry))
    }

    /// The previous entry that a handshake for `name` found.
    fn previous_entry(&self, name: &HostPattern) -> Option<&'a Arc<HostCertificates>> {
        let previous = self.previous?;
        let served = &previous.certificates.served;
        match &previous.spec.host {
            // Its certificate need not cover its name, for example behind a CDN.
            host @ HostPattern::Exact(_) if *host == self.spec.host => served.iter().next(),
            _ => served.covering(name),
        }
    }

    /// The certificates that clients have got for `name` so far: from another process, from this
    /// listener, or from the object that had the name before.
    fn history(&self, name: &HostPattern) -> History {
        let gate = self.gate;
        let new =
            |entry: Option<&HostCertificates>| History::new(gate, entry, |it| self.may_keep(it));

        if let Some(inherited) = self.inherited_for(name) {
            return new(Some(&inherited));
        }
        if let Some(own) = self.previous_entry(name) {
            return new(Some(own));
        }
        if *name == HostPattern::Any || self.is_served_elsewhere(name) {
            return History::default();
        }

        let presented = self
            .sites
            .iter()
            .find_map(|site| gate.presented(*site, name));
        let departed = || {
            only(gate.departed(name)?, |old| {
                old.certificate.pair.covers(name)
            })
        };
        let foreign = match self.previous {
            Some(_) => presented,
            None => departed().or(presented),
        };
        new(foreign.map(without_ingress).as_ref())
    }

    fn inherited_for(&self, name: &HostPattern) -> Option<HostCertificates> {
        let own = self.inherited.get(name);
        let bindings: Vec<_> = match own.or_else(|| self.inherited.get(&name.wildcard()?)) {
            Some(named) => named.to_vec(),
            // Earlier releases store the certificates of a listener without their names.
            None if self.inherited.len() == 1 => {
                let is_exact = matches!(self.spec.host, HostPattern::Exact(_));
                let all = self.inherited.get(&HostPattern::Any)?.iter();
                all.filter(|old| is_exact || old.certificate.pair.covers(name))
                    .cloned()
                    .collect()
            }
            None => return None,
        };

        let mut bindings = bindings.into_iter();
        Some(HostCertificates::in_order(bindings.next()?, bindings))
    }

    /// Whether the listener may still use a previous certificate. Deleting a ReferenceGrant takes
    /// effect immediately.
    fn may_keep(&self, old: &Binding) -> bool {
        let Some(secret) = &old.certificate.secret else {
            return false;
        };
        if secret.is_path() {
            return self.is_listed_for(secret);
        }

        let objects = self.gate.store.gateways();
        let is_named = self.spec.certificates().iter().any(|it| it.name == *secret);
        objects.permits(&self.id.parent, &Referent::secret(secret.clone()))
            || (self.gate.is_common(secret) && !is_named)
    }

    fn is_listed_for(&self, file: &ObjectName) -> bool {
        let folders = &self.gate.settings.certificate_folders;
        allows(folders, file, &self.id.parent.1.namespace)
    }

    fn decide(&mut self, name: &HostPattern) {
        let history = self.history(name);
        if self.spec.uses_default_certificate() {
            self.decide_among_files(name, history);
        } else {
            let offers = self.references_for(name, &history);
            self.decide_among_references(name, history, offers);
        }
    }

    /// The references that cover `name`, and those that should because they did before.
    fn references_for(&self, name: &HostPattern, history: &History) -> Vec<Offer> {
        let is_served = |offer: &Offer| {
            let mut held = offer.secret.iter().flat_map(|it| self.gate.held_for(it));
            history.iter().any(|old| offer.is_source_of(old))
                || held.any(|old| old.certificate.pair.covers(name))
        };
        let mut offers: Vec<_> = (self.references.iter())
            .filter(|offer| offer.pair().is_some_and(|pair| pair.covers(name)) || is_served(offer))
            .map(|offer| offer.clone().for_name(name))
            .collect();

        // The Secret of a previous certificate is no longer referred to. Its successor is a
        // reference that has no certificate yet, or else any, if none covers the name.
        if history.iter().any(|old| !self.is_referenced(old)) {
            let is_other = |offer: &&Offer| offers.iter().all(|it| it.position != offer.position);
            let mut others = self.references.iter().filter(is_other);
            let successor = others
                .clone()
                .find(|offer| offer.problem().is_some())
                .or_else(|| {
                    let new = others.clone().find(|offer| self.is_new(offer));
                    new.or(others.next()).filter(|_| offers.is_empty())
                });
            offers.extend(successor.map(|offer| offer.clone().for_name(name)));
        }
        offers
    }

    fn is_referenced(&self, binding: &Binding) -> bool {
        self.references
            .iter()
            .any(|offer| offer.is_source_of(binding))
    }

    fn is_new(&self, reference: &Offer) -> bool {
        let before = self.previous.map_or(&[][..], |it| it.spec.certificates());
        before
            .iter()
            .all(|old| Some(&old.name) != reference.secret.as_ref())
    }

    fn decide_among_references(
        &mut self,
        name: &HostPattern,
        mut history: History,
        offers: Vec<Offer>,
    ) {
        let gate = self.gate;
        history.join_holds(gate, name, &offers);
        let sources = [Source::new(Provider::References, offers)];
        let decision = decide(gate, &history, &sources, |_| None);

        let reason = Reason::InvalidCertificateRef;
        for objection in &decision.objections {
            let Some(finding) = gate.explain(name, objection, &decision) else {
                continue;
            };
            if let (Some(secret), Some(kept)) = (&objection.offer.secret, objection.kept.first())
                && finding.severity == Severity::Error
            {
                self.result.resolved =
                    Err(GatewayProblem::of_hold(gate, secret, kept, finding, reason));
            } else if objection.offer.certificate.is_ok() && finding.severity > Severity::Info {
                self.result
                    .diagnostics
                    .extend(gate.report(name, objection, &decision));
            }
        }
        self.add(name, &decision, None);
    }

    /// A listener without references has its own entry for the files of its hostname, because the
    /// Secret of an Ingress can hide them in the SNI map. That also lacks its mounted files.
    fn decide_among_files(&mut self, name: &HostPattern, mut history: History) {
        let gate = self.gate;
        let snapshot = self.parent.snapshot;
        let files = self.files_for(name, &history);
        history.join_holds(gate, name, &files);

        let sni = name.to_string();
        let map = &snapshot.certificates;
        let has_own_files = files
            .iter()
            .any(|file| file.secret.iter().any(|it| !it.is_path()));
        let is_duplicate =
            |entry| has_own_files && map.get(name).is_some_and(|it| Arc::ptr_eq(it, entry));
        let fallbacks = map::find(&map.exact, &map.wildcard, &sni)
            .filter(|entry| {
                entry
                    .iter()
                    .all(|it| it.ingress.is_none() && self.may_keep_common(it))
            })
            .filter(|entry| !is_duplicate(entry))
            .chain([&map.default]);

        let mut sources = Vec::new();
        gate.add_common_sources(
            &mut sources,
            (name, None),
            &history,
            files.clone(),
            fallbacks,
        );
        let decision = decide(gate, &history, &sources, |old| self.still_needed(old));

        for objection in &decision.objections {
            self.result
                .diagnostics
                .extend(gate.report(name, objection, &decision));
        }
        for old in decision.served.iter().filter(|_| decision.source.is_none()) {
            let requester = Some((self.object(), "spec.listeners"));
            self.result
                .diagnostics
                .extend(gate.report_leftover(name, old, requester));
        }
        let inherited = snapshot.common_certificates(&sni).unwrap_or(&map.default);
        self.add(name, &decision, Some(inherited));
        self.decide_other_folders(name, &decision, files);
    }

    fn may_keep_common(&self, binding: &Binding) -> bool {
        mounted::file_of(binding).is_none_or(|file| self.is_listed_for(file))
    }

    /// The files for `name`, and its previous mounted files that are now deleted or invalid.
    fn files_for(&mut self, name: &HostPattern, history: &History) -> Vec<Offer> {
        let gate = self.gate;
        let present =
            mounted::files_for(gate.store, gate.settings, name).map(|it| &it.metadata.name);
        let previous = history.iter().filter_map(mounted::file_of);
        let mut names: Vec<_> = present
            .chain(previous.filter(|file| gate.is_broken_file(file)))
            .filter(|file| match file.is_path() {
                true => self.is_listed_for(file),
                false => *name == self.spec.host,
            })
            .collect();
        names.sort();
        names.dedup();

        let mut offers = Vec::new();
        for file in names {
            let entry = self.previous_entry(name);
            let known = entry.into_iter().flat_map(|entry| known(entry));
            let offer = self.files.entry(file.clone());
            offers.push(
                offer
                    .or_insert_with(|| gate.offer(Some(file), known))
                    .clone(),
            );
        }
        offers
    }

    fn still_needed(&self, old: &Binding) -> Option<Binding> {
        let gate = self.gate;
        let secret = old.certificate.secret.as_ref()?;
        if is_issued(secret) || !gate.is_common(secret) {
            return Some(old.clone().held(Hold::Moving));
        }

        let successor = gate.successor_of_common(secret)?;
        (!gate.accepts_current(successor)).then(|| old.clone().held(Hold::NameLost))
    }

    /// A route gets only the files of folders that list its namespace. So each further folder with
    /// a certificate for `name` has an entry of its own.
    fn decide_other_folders(
        &mut self,
        name: &HostPattern,
        first: &Decision<'_>,
        files: Vec<Offer>,
    ) {
        let gate = self.gate;
        let folder = |binding| mounted::file_of(binding).and_then(folder_of);
        let Some(used) = first.served.first().and_then(folder) else {
            return;
        };

        let mut by_folder = BTreeMap::<_, Vec<_>>::new();
        for offer in &files {
            if let Some(other) = offer.secret.as_ref().and_then(folder_of)
                && other != used
            {
                by_folder.entry(other).or_default().push(offer.clone());
            }
        }

        for (other, files) in by_folder {
            let mut entries = self.previous_entries().iter();
            let previous = entries
                .find(|(known, entry)| known == name && folder(entry.first()) == Some(other))
                .map(|(_, entry)| entry);
            let history = History::new(gate, previous.map(Arc::as_ref), |old| self.may_keep(old));
            let sources: Vec<_> = gate.file_sources(name, &history, files).collect();
            let decision = decide(gate, &history, &sources, |_| None);

            for objection in &decision.objections {
                self.result
                    .diagnostics
                    .extend(gate.report(name, objection, &decision));
            }
            self.result.recheck_at = earliest(self.result.recheck_at, decision.recheck_at);
            let entry = decision.entry(None, previous);
            self.of_other_folders
                .extend(entry.map(|entry| (name.clone(), entry)));
        }
    }

    /// `inherited` is what a handshake finds if the listener has nothing for `name`.
    fn add(
        &mut self,
        name: &HostPattern,
        decision: &Decision<'_>,
        inherited: Option<&Arc<HostCertificates>>,
    ) {
        self.result.recheck_at = earliest(self.result.recheck_at, decision.recheck_at);

        let wildcard = name
            .wildcard()
            .and_then(|wildcard| self.entries.get(&wildcard));
        let wider = if wildcard.is_some() { None } else { inherited };
        if let Some(entry) = decision.entry(wider, self.previous_entry(name))
            && wildcard.is_none_or(|wildcard| !wildcard.is_same(&entry))
        {
            self.entries.insert(name.clone(), entry);
        }
    }

    /// Names that no reference covers, and clients without a server name, get the first reference.
    fn decide_other_names(&mut self) {
        let is_exact = matches!(self.spec.host, HostPattern::Exact(_));
        let Some(first) = self.references.first() else {
            return;
        };
        if is_exact && !self.entries.is_empty() {
            return;
        }

        let mut entries = self.entries.values();
        if let Some(entry) = entries.find(|entry| first.is_source_of(entry.first())) {
            self.entries.insert(HostPattern::Any, entry.clone());
            return;
        }

        // Only a client that connects to an address can verify a certificate without its name.
        let mut history = self.history(&HostPattern::Any);
        history.retain(|old| {
            first.is_source_of(old)
                || is_exact
                || !self.is_referenced(old)
                || !old.certificate.pair.addresses.is_empty()
        });
        self.decide_among_references(&HostPattern::Any, history, self.references.clone());
    }

    fn finish(mut self) -> Certificates {
        let Self { gate, spec, .. } = self;
        let mut found = std::mem::take(&mut self.result.diagnostics);
        found.extend(self.report_other_name());
        found.extend(self.report_unused_references());

        let bindings = self.entries.values().flat_map(|entry| entry.iter());
        found.extend(cipher_suites::diagnose(
            &self.parent.snapshot.tls,
            &spec.host,
            bindings,
        ));
        if spec.uses_default_certificate() {
            let namespace = &self.id.parent.1.namespace;
            let denial = mounted::denial(gate.store, gate.settings, &spec.host, namespace);
            found.extend(denial.map(|denial| denial.at(self.object(), "spec.listeners")));
        }

        // The names of one certificate share their reports.
        found.sort();
        found.dedup();
        let entries = self.entries.into_iter().chain(self.of_other_folders);
        Certificates {
            served: ListenerCertificates::new(entries.collect()),
            diagnostics: found,
            ..self.result
        }
    }

    /// Warns if no certificate covers the listener's hostname. The API allows that, so it fails no
    /// condition.
    fn report_other_name(&self) -> Option<Diagnostic> {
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

    /// Warns of a certificate for an exact name that comes after a wildcard, and so is never served.
    fn report_unused_references(&self) -> Vec<Diagnostic> {
        let mut found = Vec::new();
        for offer in self.references.iter().skip(1) {
            let (Some(secret), Some(pair)) = (&offer.secret, offer.pair()) else {
                continue;
            };

            let shadowed = pair.names.iter().find_map(|name| {
                let entry =
                    (self.entries.get(name)).or_else(|| self.entries.get(&name.wildcard()?))?;
                let used = entry
                    .iter()
                    .find(|it| it.certificate.pair.algorithm == pair.algorithm)?;
                let earlier = self.references.iter().find(|it| it.is_source_of(used))?;
                let is_wider = !used.certificate.pair.names.contains(name);
                (is_wider && earlier.position < offer.position)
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

    fn object(&self) -> ObjectRef {
        ObjectRef::new(self.id.parent.0, &self.id.parent.1)
    }
}

/// A listener owns its certificates through its references, and not through an Ingress.
fn without_ingress(entry: HostCertificates) -> HostCertificates {
    let unbound = |old: &Binding| Binding {
        ingress: None,
        was_listed: false,
        ..old.clone()
    };
    HostCertificates::in_order(unbound(entry.first()), entry.iter().skip(1).map(unbound))
}
