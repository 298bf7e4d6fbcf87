//! The certificates of a listener. Each Secret passes the gate; then previous certificates stay for
//! the names that the result lacks.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, Hold, HostCertificates};
use portcullis_settings::certificate_folders::allows;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::objects::gateway::ListenerSpec;
use portcullis_store::objects::reference_grant::Referent;

use super::assessments::GatewayProblem;
use super::certificates::{Certificates, key_pair, secret_of, sentence, with_fallback_note};
use super::hostnames::intersection;
use super::listener_id::ListenerId;
use crate::rechecks::earliest;
use crate::tls::certificates::gate::{RECHECK, is_issued};
use crate::tls::certificates::{Predecessors, RenewalGate, compile_reference, date, rank};
use crate::tls::{cipher_suites, mounted};

/// Previous certificates that one listener keeps for single names.
const MAX_LEFTOVERS: usize = 8;

/// The certificates of another process, by the ID of a listener. That is empty for client
/// certificates, and for all certificates of older versions.
pub(super) type Inherited = BTreeMap<String, Vec<Arc<HostCertificates>>>;

/// The certificates that a listener served before, one in each entry.
type Previous<'a> = Vec<&'a Arc<HostCertificates>>;

/// Checks the listeners of one Gateway or ListenerSet.
pub(super) struct ListenerCertificates<'a> {
    gate: &'a RenewalGate<'a>,
    snapshot: &'a Snapshot,
    /// By the name of the listener.
    previous: HashMap<&'a str, &'a Certificates>,
    inherited: &'a Inherited,
    /// What any of the listeners served last, for those that are new.
    by_secret: HashMap<&'a ObjectName, &'a Arc<HostCertificates>>,
}

/// What was served for a listener before this compile.
struct History<'a> {
    served: Cow<'a, [Arc<HostCertificates>]>,
    /// The certificates are known to be from references to Secrets.
    was_referenced: bool,
}

impl<'a> ListenerCertificates<'a> {
    /// `previous` are the names and certificates of the listeners in the last compile.
    pub fn new(
        gate: &'a RenewalGate<'a>,
        snapshot: &'a Snapshot,
        previous: impl Iterator<Item = (&'a str, &'a Certificates)> + Clone,
        inherited: &'a Inherited,
    ) -> Self {
        let of_listeners = previous
            .clone()
            .flat_map(|(_, certificates)| &certificates.served);
        let without_listener = inherited.get("").into_iter().flatten();
        let mut by_secret = HashMap::default();
        for served in of_listeners.chain(without_listener) {
            if let Some(secret) = secret_of(served) {
                by_secret.entry(secret).or_insert(served);
            }
        }

        Self {
            gate,
            snapshot,
            previous: previous.collect(),
            inherited,
            by_secret,
        }
    }

    /// Selects the certificates of one listener.
    pub fn select(&self, id: &ListenerId, spec: &ListenerSpec, sites: &[SiteKey]) -> Certificates {
        let history = self.history(id, spec, sites);
        let mut before: Previous<'_> = history.served.iter().collect();
        before.retain(|old| self.may_keep(id, spec, old));

        let mut result;
        if spec.uses_default_certificate() {
            result = self.select_files(&spec.host, &before);
            self.add_mounted_files(id, &spec.host, &before, &mut result);
            before
                .retain(|old| self.awaits_issuer(old, &history) || is_replaced_file(old, &result));
        } else {
            result = self.select_references(id, spec.certificates(), &mut before);
        }
        self.keep_leftovers(id, spec, &before, &mut result);

        // A renewal of a mounted file can have lost all names of this listener.
        result.served.retain(|served| {
            let mut names = served.first().certificate.pair.names.iter();
            mounted::file_of(served.first()).is_none()
                || names.any(|name| can_serve(&spec.host, name))
        });

        let bindings = result.served.iter().map(|served| served.first());
        let other_name = report_other_name(self.gate, id, &spec.host, &result.served);
        let no_suite = cipher_suites::diagnose(&self.snapshot.tls, &spec.host, bindings);
        result.diagnostics.extend(other_name);
        result.diagnostics.extend(no_suite);

        // Certificates that clients accept come first. If there is only one, and no other waits to replace it,
        // time cannot change the selection.
        let now = self.gate.now;
        result.served.sort_by_key(|served| {
            let is_valid = served.first().certificate.pair.is_accepted_at(now);
            (!is_valid, self.gate.rejection(served.first()).is_some())
        });
        if let [only] = &*result.served
            && only.first().hold.is_none()
            && only.first().missing_since.is_none()
            && only.awaited().is_empty()
        {
            result.recheck_at = None;
        }
        result
    }

    /// The certificates that clients have got so far: from another process, from this
    /// listener, or from the object that had the hostname before.
    fn history(&self, id: &ListenerId, spec: &ListenerSpec, sites: &[SiteKey]) -> History<'a> {
        if !self.inherited.is_empty()
            && let Some(inherited) = self.inherited.get(&id.to_string())
        {
            return History {
                served: Cow::Borrowed(inherited),
                was_referenced: false,
            };
        }
        if let Some(previous) = self.previous.get(&*id.name) {
            return History {
                served: Cow::Borrowed(&previous.served),
                was_referenced: !previous.are_files,
            };
        }

        let wanted = if spec.uses_default_certificate() {
            Predecessors::Referenced
        } else {
            Predecessors::All
        };
        let predecessors = self
            .gate
            .predecessors_of_listener(sites, &spec.host, wanted);
        History {
            served: Cow::Owned(predecessors),
            was_referenced: true,
        }
    }

    /// Whether the listener may still use a previous certificate. Deleting a ReferenceGrant takes
    /// effect immediately.
    fn may_keep(&self, id: &ListenerId, spec: &ListenerSpec, old: &HostCertificates) -> bool {
        let Some(name) = secret_of(old) else {
            return false;
        };
        if name.is_path() {
            return spec.uses_default_certificate() && self.is_listed_for(id, name);
        }

        let needs_no_grant =
            (spec.uses_default_certificate() && self.is_file(name)) || is_issued(name);
        let objects = self.gate.store.gateways();
        needs_no_grant || objects.permits(&id.parent, &Referent::secret(name.clone()))
    }

    fn is_listed_for(&self, id: &ListenerId, file: &ObjectName) -> bool {
        allows(
            &self.gate.settings.certificate_folders,
            file,
            &id.parent.1.namespace,
        )
    }

    /// Whether `old` is from a reference that was dropped in favour of an issued certificate.
    fn awaits_issuer(&self, old: &HostCertificates, history: &History<'_>) -> bool {
        // A deleted file looks like a deleted Secret, so only the history distinguishes them.
        let is_moving = history.was_referenced || old.first().hold == Some(Hold::Moving);
        self.gate.settings.issues_certificates() && self.is_from_secret(old) && is_moving
    }

    fn is_from_secret(&self, served: &HostCertificates) -> bool {
        secret_of(served)
            .is_some_and(|name| !is_issued(name) && !name.is_path() && !self.is_file(name))
    }

    fn is_file(&self, name: &ObjectName) -> bool {
        self.gate
            .store
            .secret(name)
            .is_some_and(|secret| secret.is_file())
    }

    /// Passes each of the `certificateRefs` through the gate. Removes the withdrawn certificates
    /// from `before`.
    fn select_references(
        &self,
        id: &ListenerId,
        secrets: &[Referent],
        before: &mut Previous<'_>,
    ) -> Certificates {
        let reason = Reason::InvalidCertificateRef;
        let mut result = Certificates::NONE;
        if secrets.is_empty() {
            let message = "The listener needs tls.certificateRefs.";
            result.resolved = Err(GatewayProblem::new(reason, message));
        }

        let is_named = |old: &Arc<HostCertificates>| {
            secrets
                .iter()
                .any(|secret| secret_of(old) == Some(&secret.name))
        };
        let mut dropped = before.iter().copied().filter(|old| !is_named(old));
        let mut replaced = Vec::new();
        for secret in secrets {
            let problem = match key_pair(self.gate, &id.parent, secret, reason) {
                // A reference that is not allowed gets no fallback either.
                Err(problem)
                    if problem.reason == Reason::RefNotPermitted || !secret.is(Kind::Secret) =>
                {
                    result.resolved = Err(problem);
                    continue;
                }
                pair => pair.err(),
            };

            // A Secret replaces its own previous certificate, otherwise that of a dropped
            // reference, otherwise the one that another listener served from it.
            let last = find_by_secret(before, &secret.name)
                .or_else(|| dropped.next())
                .or_else(|| self.by_secret.get(&secret.name).copied());
            replaced.extend(last);
            let outcome = compile_reference(self.gate, &secret.name, last);

            let mut diagnostics = outcome.diagnostics.iter();
            if let Some(problem) = problem {
                result.resolved = match &outcome.certificates {
                    Some(kept) => Err(with_fallback_note(
                        self.gate,
                        problem,
                        &secret.name,
                        kept.first(),
                    )),
                    None => Err(problem.with_repair(self.gate.replacement(&secret.name, None))),
                };
            } else if let Some(hold) = diagnostics.find(|found| found.severity == Severity::Error) {
                result.resolved = Err(GatewayProblem::new(
                    reason,
                    sentence(&hold.detail.to_string()),
                )
                .with_effect(hold.effect)
                .with_repair(hold.repair.clone()));
            }
            result.served.extend(outcome.certificates);
            result.recheck_at = earliest(result.recheck_at, outcome.recheck_at);
        }

        // A reference that was dropped without a replacement is withdrawn on purpose.
        before.retain(|old| {
            let is_replaced = replaced.iter().any(|other| Arc::ptr_eq(other, old));
            is_replaced || (old.first().is_leftover() && !result.served.is_empty())
        });
        result
    }

    /// The files and issued certificates that have exactly the name `host`. In the map of the
    /// snapshot, the Secret of an Ingress for the same host would hide them.
    fn select_files(&self, host: &HostPattern, before: &Previous<'_>) -> Certificates {
        let mut result = Certificates {
            are_files: true,
            ..Certificates::NONE
        };

        for file in self.gate.store.pem_pairs_of(host) {
            let secret = &file.metadata.name;
            if secret.is_path() {
                continue;
            }
            let last = find_by_secret(before, secret)
                .or_else(|| self.by_secret.get(secret).copied())
                .or_else(|| before.iter().copied().find(|old| self.is_from_secret(old)));
            let outcome = compile_reference(self.gate, secret, last);
            result.served.extend(outcome.certificates);
            result.diagnostics.extend(outcome.diagnostics);
            result.recheck_at = earliest(result.recheck_at, outcome.recheck_at);
        }

        result
            .served
            .sort_by_key(|served| rank(served.first(), self.gate.now));

        // A new generation adds the issued certificates after its first compile, so the inherited
        // ones stay for a second.
        if !self.inherited.is_empty() && result.served.is_empty() {
            let issued = before
                .iter()
                .filter(|old| secret_of(old).is_some_and(is_issued));
            result.served.extend(issued.copied().cloned());
            result.recheck_at = (!result.served.is_empty()).then_some(self.gate.now + 1);
        }
        result
    }

    /// Adds the mounted files for all names that the listener can serve. The SNI map has them only
    /// for the hosts of Ingresses.
    fn add_mounted_files(
        &self,
        id: &ListenerId,
        host: &HostPattern,
        before: &Previous<'_>,
        result: &mut Certificates,
    ) {
        let RenewalGate {
            store,
            settings,
            now,
            ..
        } = *self.gate;
        if settings.certificate_folders.is_empty() {
            return;
        }

        let present: Vec<_> = match host {
            HostPattern::Exact(_) => mounted::files_for(store, settings, host).collect(),
            _ => {
                let names = store.pem_hosts().filter(|name| can_serve(host, name));
                names.flat_map(|name| store.pem_pairs_of(name)).collect()
            }
        };
        // Deleted and unreadable files are no longer in the index.
        let files: BTreeSet<_> = present
            .into_iter()
            .map(|file| &file.metadata.name)
            .chain(before.iter().filter_map(|old| secret_of(old)))
            .filter(|name| name.is_path() && self.is_listed_for(id, name))
            .collect();

        for file in files {
            let last = find_by_secret(before, file).or_else(|| self.by_secret.get(file).copied());
            let outcome = compile_reference(self.gate, file, last);
            result.served.extend(outcome.certificates);
            result.diagnostics.extend(outcome.diagnostics);
            result.recheck_at = earliest(result.recheck_at, outcome.recheck_at);
        }

        // A handshake takes the first one that covers its name, so exact names precede wildcards.
        result.served.sort_by_key(|served| {
            let binding = served.first();
            let mut names = binding.certificate.pair.names.iter();
            let has_wildcard = names.any(|name| matches!(name, HostPattern::Wildcard(_)));
            (
                binding.missing_since.is_some(),
                has_wildcard,
                rank(binding, now),
            )
        });

        let (kind, parent) = &id.parent;
        if let Some(denial) = mounted::denial(store, settings, host, &parent.namespace) {
            result
                .diagnostics
                .push(denial.at(ObjectRef::new(*kind, parent), "spec.listeners"));
        }
    }

    /// Adds each previous certificate that covers a name which the listener needs and `result`
    /// lacks.
    fn keep_leftovers(
        &self,
        id: &ListenerId,
        spec: &ListenerSpec,
        before: &Previous<'_>,
        result: &mut Certificates,
    ) {
        let selected = result.served.len();
        let candidates = before
            .iter()
            .map(|old| old.first())
            .filter(|old| self.gate.is_good(old))
            .filter_map(|old| self.gate.unless_withdrawn(old.clone()));

        for old in candidates.take(MAX_LEFTOVERS) {
            let is_covered = |name: &HostPattern| self.is_covered(spec, result, name);
            let Some(name) = self.needed_name(id, &spec.host, &old.certificate.pair, is_covered)
            else {
                continue;
            };

            let hold = if spec.uses_default_certificate() && mounted::file_of(&old).is_none() {
                result
                    .diagnostics
                    .push(report_awaiting(id, &name, self.gate.last_second_of(&old)));
                Hold::Moving
            } else if let Some(problem) = self.lost_name_problem(&name, &old, result, selected) {
                result.resolved = Err(problem);
                Hold::NameLost
            } else {
                continue;
            };
            let recheck_at = earliest(self.gate.end_of_grace(&old), Some(self.gate.now + RECHECK));
            result.recheck_at = earliest(result.recheck_at, recheck_at);
            result.served.push(reuse(before, old.held(hold)));
        }

        // Clients without a server name would get a certificate that is useless here.
        if result.served.len() > selected && matches!(spec.host, HostPattern::Exact(_)) {
            result
                .served
                .retain(|served| served.first().certificate.pair.covers(&spec.host));
        }
    }

    /// Whether the listener has a certificate for `name`, other than the generated one.
    fn is_covered(&self, spec: &ListenerSpec, result: &Certificates, name: &HostPattern) -> bool {
        let covers = |served: &Arc<HostCertificates>| {
            served.iter().any(|Binding { certificate, .. }| {
                certificate.secret.is_some() && certificate.pair.covers(name)
            })
        };
        if result.served.iter().any(covers) {
            return true;
        }

        // A listener without references also serves the certificates of the SNI map.
        let snapshot = self.snapshot;
        spec.uses_default_certificate()
            && (covers(&snapshot.certificates.default)
                || snapshot
                    .common_certificates(&name.to_string())
                    .is_some_and(covers))
    }

    /// The problem that the successor of `old` does not cover `name`. `None` if there is no
    /// successor, or the operator has accepted it. Only the first `selected` entries of `result`
    /// are not leftovers.
    fn lost_name_problem(
        &self,
        name: &HostPattern,
        old: &Binding,
        result: &Certificates,
        selected: usize,
    ) -> Option<GatewayProblem> {
        let mut current = result.served.iter().take(selected);
        let renewal = current.find(|new| secret_of(new) == old.certificate.secret.as_ref());
        let secret = secret_of(renewal.or(result.served.first())?)?;
        if self.gate.accepts_current(secret) {
            return None;
        }

        let until = date(self.gate.last_second_of(old));
        let message = format!(
            "The certificate of {secret} does not cover {name}: the previous certificate \
             stays in use for that name until {until}.",
            secret = self.gate.store.source_of(secret)
        );
        Some(
            GatewayProblem::new(Reason::InvalidCertificateRef, message)
                .with_effect(Effect::KeptPrevious)
                .with_repair(self.gate.repair_for_lost_name(secret)),
        )
    }

    /// A name that the listener for `host` serves and `pair` covers, and that lacks another
    /// certificate.
    fn needed_name(
        &self,
        id: &ListenerId,
        host: &HostPattern,
        pair: &KeyPair,
        is_covered: impl Fn(&HostPattern) -> bool,
    ) -> Option<HostPattern> {
        let names = pair
            .names
            .iter()
            .filter_map(|name| intersection(host, name));
        let lost: Vec<_> = names
            .filter(|name| pair.covers(name) && !is_covered(name))
            .collect();
        if lost.is_empty() || matches!(host, HostPattern::Exact(_)) {
            return lost.first().copied().cloned();
        }

        // A wider listener needs a name only if a route has it, and no sibling serves it with TLS.
        let objects = self.gate.store.gateways();
        let siblings = match id.parent.0 {
            Kind::Gateway => &objects.gateway(&id.parent.1)?.listeners,
            _ => &objects.listener_set(&id.parent.1)?.listeners,
        };
        let has_listener = |name: &HostPattern| {
            name != host
                && siblings
                    .iter()
                    .any(|sibling| sibling.host == *name && sibling.protocol != "HTTP")
        };

        let routes = objects.routes_using(&id.parent);
        let hostnames = routes
            .iter()
            .filter_map(|key| objects.route(key))
            .flat_map(|route| route.hostnames());
        let mut routed = hostnames.flat_map(|hostname| {
            lost.iter()
                .filter_map(move |name| intersection(hostname, name))
        });
        routed
            .find(|name| pair.covers(name) && !is_covered(name) && !has_listener(name))
            .cloned()
    }
}

/// Whether a certificate for `name` is of use to a listener for `host`.
fn can_serve(host: &HostPattern, name: &HostPattern) -> bool {
    intersection(host, name) == Some(name) || host.wildcard().as_ref() == Some(name)
}

/// Whether `old` is from a mounted file and no longer selected. It may be needed for a lost name.
fn is_replaced_file(old: &HostCertificates, result: &Certificates) -> bool {
    let certificate = &old.first().certificate;
    let mut selected = result.served.iter();
    mounted::file_of(old.first()).is_some()
        && !selected.any(|new| Arc::ptr_eq(&new.first().certificate, certificate))
}

fn find_by_secret<'a>(
    before: &Previous<'a>,
    secret: &ObjectName,
) -> Option<&'a Arc<HostCertificates>> {
    before
        .iter()
        .copied()
        .find(|old| secret_of(old) == Some(secret))
}

/// The entry for a leftover. An unchanged one keeps its `Arc`, by which listeners are compared.
fn reuse(before: &Previous<'_>, kept: Binding) -> Arc<HostCertificates> {
    let known = before
        .iter()
        .find(|old| old.first().is_same(&kept) && old.awaited().is_empty());
    match known {
        Some(known) => Arc::clone(known),
        None => HostCertificates::new(kept, []).into(),
    }
}

fn report_awaiting(id: &ListenerId, name: &HostPattern, until: Timestamp) -> Diagnostic {
    let until = date(until);
    let message =
        format!("{name} keeps its previous certificate until one is issued, at most until {until}");
    let object = ObjectRef::new(id.parent.0, &id.parent.1);
    Finding::info(Reason::AwaitingCertificate, message)
        .with_effect(Effect::KeptPrevious)
        .at(object, "spec.listeners")
        .with_hosts([name])
}

/// Warns if no certificate covers the listener's hostname. The API allows that, so it fails no
/// condition.
fn report_other_name(
    gate: &RenewalGate<'_>,
    id: &ListenerId,
    host: &HostPattern,
    served: &[Arc<HostCertificates>],
) -> Option<Diagnostic> {
    let is_covered = served
        .iter()
        .any(|served| served.first().certificate.pair.covers(host));
    if is_covered || !matches!(host, HostPattern::Exact(_)) {
        return None;
    }

    let secret = secret_of(served.first()?)?;
    let source = gate.store.source_of(secret);
    let message = format!(
        "the certificate of {source} does not cover {host}, the hostname of listener {}",
        id.name
    );
    let object = ObjectRef::new(id.parent.0, &id.parent.1);
    let finding = Finding::warning(Reason::HostMismatch, message)
        .with_repair(gate.replacement(secret, None))
        .with_effect(Effect::UntrustedCertificate);
    Some(finding.at(object, "spec.listeners").with_hosts([host]))
}
