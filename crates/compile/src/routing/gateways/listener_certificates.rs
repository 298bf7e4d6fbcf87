//! The certificates of a listener. Each Secret passes the gate; then previous certificates stay for the names that the
//! result lacks.

use std::collections::BTreeMap;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Hold, HostCertificates};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_store::objects::gateway::ListenerSpec;
use portcullis_store::objects::reference_grant::Referent;

use super::assessments::GatewayProblem;
use super::certificates::{Certificates, despite, key_pair, secret_of};
use super::hostnames::intersection;
use super::listener_id::ListenerId;
use crate::tls::certificates::gate::{RECHECK, is_issued};
use crate::tls::certificates::{Predecessors, RenewalGate, compile_reference, date};
use crate::tls::cipher_suites;

/// Previous certificates that one listener keeps for single names.
const MAX_LEFTOVERS: usize = 8;

/// The certificates of the previous generation, by the ID of a listener. That is empty for client certificates, and for
/// all certificates of older versions.
pub(super) type Inherited = BTreeMap<String, Vec<Arc<HostCertificates>>>;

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

impl<'a> ListenerCertificates<'a> {
    /// `previous` are the names and certificates of the listeners in the last compile.
    pub fn new(
        gate: &'a RenewalGate<'a>,
        snapshot: &'a Snapshot,
        previous: impl Iterator<Item = (&'a str, &'a Certificates)> + Clone,
        inherited: &'a Inherited,
    ) -> Self {
        let mut by_secret = HashMap::default();
        for served in previous
            .clone()
            .flat_map(|(_, it)| &it.served)
            .chain(inherited.get("").into_iter().flatten())
        {
            secret_of(served)
                .into_iter()
                .for_each(|secret| _ = by_secret.entry(secret).or_insert(served));
        }
        Self {
            gate,
            snapshot,
            previous: previous.collect(),
            inherited,
            by_secret,
        }
    }

    pub fn of(&self, id: &ListenerId, spec: &ListenerSpec, sites: &[SiteKey]) -> Certificates {
        let store = self.gate.store;
        let previous = self.previous.get(&*id.name);
        let inherited = (!self.inherited.is_empty())
            .then(|| self.inherited.get(&id.to_string()))
            .flatten();
        let own = previous.map(|it| &it.served).or(inherited);
        let predecessors = own.is_none().then(|| {
            self.gate.predecessors_of_listener(
                sites,
                &spec.host,
                if spec.uses_default_certificate() {
                    Predecessors::Referenced
                } else {
                    Predecessors::All
                },
            )
        });
        let was_referenced = previous.map_or(inherited.is_none(), |it| !it.are_files);
        let mut before: Vec<_> = own
            .or(predecessors.as_ref())
            .into_iter()
            .flatten()
            .collect();
        // Deleting a ReferenceGrant takes effect immediately.
        before.retain(|it| {
            let is_permitted = |name: &ObjectName| {
                store
                    .gateways()
                    .permits(&id.parent, &Referent::secret(name.clone()))
            };
            secret_of(it).is_some_and(|name| {
                spec.uses_default_certificate() && self.is_file(name)
                    || is_issued(name)
                    || is_permitted(name)
            })
        });
        let mut result = if spec.uses_default_certificate() {
            self.files(&spec.host, &mut before, was_referenced)
        } else {
            self.references(id, spec.certificates(), &mut before)
        };
        self.keep_leftovers(id, spec, &before, &mut result);
        result
            .diagnostics
            .extend(report_other_name(id, &spec.host, &result.served));
        let served = result.served.iter().map(|it| it.first());
        result.diagnostics.extend(cipher_suites::diagnose(
            &self.snapshot.tls,
            &spec.host,
            served,
        ));
        result
            .served
            .sort_by_key(|it| !it.first().certificate.pair.is_accepted_at(self.gate.now));
        let is_settled =
            |it: &Arc<HostCertificates>| it.first().hold.is_none() && it.awaited().is_empty();
        if matches!(&*result.served, [only] if is_settled(only)) {
            result.recheck_at = None;
        }
        result
    }

    fn is_file(&self, name: &ObjectName) -> bool {
        self.gate
            .store
            .secret(name)
            .is_some_and(|secret| secret.is_file())
    }

    /// Removes the certificates from `before` that are withdrawn.
    fn references(
        &self,
        id: &ListenerId,
        secrets: &[Referent],
        before: &mut Vec<&Arc<HostCertificates>>,
    ) -> Certificates {
        let mut result = Certificates::NONE;
        if secrets.is_empty() {
            result.resolved = Err(GatewayProblem::new(
                Reason::InvalidCertificateRef,
                "The listener needs tls.certificateRefs.",
            ));
        }
        let is_named = |it: &Arc<HostCertificates>| {
            secrets
                .iter()
                .any(|secret| secret_of(it) == Some(&secret.name))
        };
        let mut dropped = before.iter().copied().filter(|it| !is_named(it));
        let mut replaced = Vec::new();
        for secret in secrets {
            let problem = key_pair(
                self.gate.store,
                &id.parent,
                secret,
                Reason::InvalidCertificateRef,
            )
            .err();
            if let Some(problem) = problem
                .clone()
                .filter(|it| it.reason == Reason::RefNotPermitted || !secret.is(Kind::Secret))
            {
                result.resolved = Err(problem);
                continue;
            }
            let own = before
                .iter()
                .copied()
                .find(|it| secret_of(it) == Some(&secret.name));
            let last = own
                .or_else(|| dropped.next())
                .or_else(|| self.by_secret.get(&secret.name).copied());
            replaced.extend(last);
            let outcome = compile_reference(self.gate, &secret.name, last);
            let held = outcome
                .diagnostics
                .iter()
                .find(|it| it.severity == Severity::Error);
            match (problem, held) {
                (Some(problem), _) if outcome.certificates.is_some() => {
                    result.resolved = Err(despite(problem))
                }
                (Some(problem), _) => result.resolved = Err(problem),
                (None, Some(held)) => {
                    result.resolved = Err(GatewayProblem::new(
                        Reason::InvalidCertificateRef,
                        sentence(&held.message),
                    ))
                }
                (None, None) => {}
            }
            result.served.extend(outcome.certificates);
            result.recheck_at = outcome
                .recheck_at
                .into_iter()
                .chain(result.recheck_at)
                .min();
        }
        let is_replaced =
            |it: &Arc<HostCertificates>| replaced.iter().any(|other| Arc::ptr_eq(other, it));
        before
            .retain(|it| is_replaced(it) || it.first().is_leftover() && !result.served.is_empty());
        result
    }

    /// The files and issued certificates that have exactly the name `host`. In the map of the snapshot, the Secret of an
    /// Ingress for the same host would hide them. Leaves those in `before` that wait for an issuer.
    fn files(
        &self,
        host: &HostPattern,
        before: &mut Vec<&Arc<HostCertificates>>,
        was_referenced: bool,
    ) -> Certificates {
        let mut result = Certificates {
            are_files: true,
            ..Certificates::NONE
        };
        let of_secret = |it: &&Arc<HostCertificates>| {
            secret_of(it).is_some_and(|name| !is_issued(name) && !self.is_file(name))
        };
        for secret in self
            .gate
            .store
            .pem_pairs_of(host)
            .map(|secret| &secret.metadata.name)
        {
            let own = before
                .iter()
                .find(|it| secret_of(it) == Some(secret))
                .or_else(|| self.by_secret.get(secret));
            let last = own
                .copied()
                .or_else(|| before.iter().copied().find(of_secret));
            let outcome = compile_reference(self.gate, secret, last);
            result.served.extend(outcome.certificates);
            result.diagnostics.extend(outcome.diagnostics);
            result.recheck_at = outcome
                .recheck_at
                .into_iter()
                .chain(result.recheck_at)
                .min();
        }
        // A new generation adds the issued certificates after its first compile.
        if !self.inherited.is_empty() && result.served.is_empty() {
            result.served.extend(
                before
                    .iter()
                    .copied()
                    .filter(|it| secret_of(it).is_some_and(is_issued))
                    .cloned(),
            );
            result.recheck_at = (!result.served.is_empty()).then_some(self.gate.now + 1);
        }
        // A deleted file looks like a deleted Secret.
        let is_moving =
            |it: &Arc<HostCertificates>| was_referenced || it.first().hold == Some(Hold::Moving);
        before.retain(|it| {
            self.gate.settings.issues_certificates() && of_secret(it) && is_moving(it)
        });
        result
    }

    fn keep_leftovers(
        &self,
        id: &ListenerId,
        spec: &ListenerSpec,
        before: &[&Arc<HostCertificates>],
        result: &mut Certificates,
    ) {
        let is_moving = spec.uses_default_certificate();
        let is_accepted = |it: &Arc<HostCertificates>| {
            secret_of(it).is_some_and(|name| self.gate.accepts_current(name))
        };
        let current = result.served.len();
        for old in before
            .iter()
            .map(|it| it.first())
            .filter(|old| self.gate.is_good(old))
            .take(MAX_LEFTOVERS)
        {
            let is_covered = |name: &HostPattern| {
                let common = is_moving
                    .then(|| self.snapshot.common_certificates(&name.to_string()))
                    .flatten();
                let inherited = is_moving
                    .then_some(&self.snapshot.certificates.default)
                    .into_iter()
                    .chain(common);
                let mut all = result
                    .served
                    .iter()
                    .chain(inherited)
                    .flat_map(|it| it.iter());
                all.any(|it| it.certificate.secret.is_some() && it.certificate.pair.covers(name))
            };
            let Some(name) = self.needed_name(id, &spec.host, &old.certificate.pair, is_covered)
            else {
                continue;
            };
            let until = date(old.certificate.pair.accepted_until);
            if is_moving {
                let message = format!(
                    "{name} keeps its previous certificate until one is issued, at most until {until}"
                );
                let object = ObjectRef::new(id.parent.0, &id.parent.1);
                result.diagnostics.push(Diagnostic::new(
                    Severity::Info,
                    object,
                    "spec.listeners",
                    Reason::AwaitingCertificate,
                    message,
                ));
            } else {
                let same = result
                    .served
                    .iter()
                    .take(current)
                    .find(|it| secret_of(it) == old.certificate.secret.as_ref());
                let Some(new) = same.or(result.served.first()).filter(|it| !is_accepted(it)) else {
                    continue;
                };
                let Some(secret) = secret_of(new) else {
                    continue;
                };
                let message = format!(
                    "The certificate of Secret {secret} does not cover {name}: the previous certificate stays in use for \
                     that name until {until}; {}.",
                    self.gate.advice(secret)
                );
                result.resolved = Err(GatewayProblem::new(Reason::InvalidCertificateRef, message));
            }
            let kept = old.clone().held(if is_moving {
                Hold::Moving
            } else {
                Hold::NameLost
            });
            let known = before
                .iter()
                .find(|it| it.first().is_same(&kept) && it.awaited().is_empty());
            result.served.push(known.map_or_else(
                || HostCertificates::new(kept, []).into(),
                |it| Arc::clone(it),
            ));
            result.recheck_at = result
                .recheck_at
                .into_iter()
                .chain([self.gate.now + RECHECK])
                .min();
        }
        // Clients without a server name would get a certificate that is useless here.
        if result.served.len() > current && matches!(spec.host, HostPattern::Exact(_)) {
            result
                .served
                .retain(|it| it.first().certificate.pair.covers(&spec.host));
        }
    }

    /// A name that the listener for `host` serves and `pair` covers, and that lacks another certificate.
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
        let objects = self.gate.store.gateways();
        let siblings = match id.parent.0 {
            Kind::Gateway => &objects.gateway(&id.parent.1)?.listeners,
            _ => &objects.listener_set(&id.parent.1)?.listeners,
        };
        let has_listener = |name: &HostPattern| {
            name != host
                && siblings
                    .iter()
                    .any(|it| it.host == *name && it.protocol != "HTTP")
        };
        let routes = objects.routes_using(&id.parent);
        let hostnames = routes
            .iter()
            .filter_map(|key| objects.route(key))
            .flat_map(|route| route.hostnames());
        let mut routed =
            hostnames.flat_map(|it| lost.iter().filter_map(move |name| intersection(it, name)));
        routed
            .find(|name| pair.covers(name) && !is_covered(name) && !has_listener(name))
            .cloned()
    }
}

/// The API allows it, so it is no condition.
fn report_other_name(
    id: &ListenerId,
    host: &HostPattern,
    served: &[Arc<HostCertificates>],
) -> Option<Diagnostic> {
    let is_covered = served
        .iter()
        .any(|it| it.first().certificate.pair.covers(host));
    let secret = secret_of(
        served
            .first()
            .filter(|_| matches!(host, HostPattern::Exact(_)) && !is_covered)?,
    )?;
    let message = format!(
        "the certificate of Secret {secret} does not cover {host}, the hostname of listener {}: correct the hostname, or \
         get a certificate for it",
        id.name
    );
    let object = ObjectRef::new(id.parent.0, &id.parent.1);
    Some(Diagnostic::new(
        Severity::Warning,
        object,
        "spec.listeners",
        Reason::HostMismatch,
        message,
    ))
}

fn sentence(message: &str) -> String {
    let mut characters = message.chars();
    characters
        .next()
        .map(|first| first.to_ascii_uppercase())
        .into_iter()
        .chain(characters)
        .chain(['.'])
        .collect()
}
