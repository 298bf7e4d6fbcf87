//! References to certificates: Secrets of listeners and Gateways, and ConfigMaps, Secrets and
//! ClusterTrustBundles with CA certificates.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Repair};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, Hold, HostCertificates, ServedCertificate};
use portcullis_store::Store;
use portcullis_store::grants::Absence;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_tls::client_auth::{AuthoritiesError, ClientAuthorities, ClientCa};

use super::assessments::{ConditionResult, GatewayProblem};
use crate::tls::certificates::{RenewalGate, date};

const CA_KEY: &str = "ca.crt";
/// The Gateway API allows this many `caCertificateRefs`.
const MAX_BUNDLES: usize = 16;

/// The certificates of a listener, or the client certificate of a Gateway.
#[derive(Clone)]
pub(super) struct Certificates {
    /// One certificate in each entry.
    pub served: Vec<Arc<HostCertificates>>,
    /// They are files and issued certificates, because the listener refers to no Secret.
    pub are_files: bool,
    pub resolved: ConditionResult,
    /// Problems that are not part of a condition.
    pub diagnostics: Vec<Diagnostic>,
    pub recheck_at: Option<Timestamp>,
}

impl PartialEq for Certificates {
    fn eq(&self, other: &Self) -> bool {
        self.are_files == other.are_files
            && self.resolved == other.resolved
            && self.diagnostics == other.diagnostics
            && self.recheck_at == other.recheck_at
            && self
                .served
                .iter()
                .map(Arc::as_ptr)
                .eq(other.served.iter().map(Arc::as_ptr))
    }
}

/// The Secret of an entry of [`Certificates::served`].
pub(super) fn secret_of(served: &HostCertificates) -> Option<&ObjectName> {
    served.first().certificate.secret.as_ref()
}

impl Certificates {
    pub const NONE: Self = Self {
        served: Vec::new(),
        are_files: false,
        resolved: Ok(()),
        diagnostics: Vec::new(),
        recheck_at: None,
    };

    /// The certificate that a Gateway presents to backends. If its Secret is invalid, the one of
    /// `previous` stays.
    pub fn for_backends<'a>(
        gate: &RenewalGate<'_>,
        gateway: &ObjectKey,
        secret: &Referent,
        mut previous: impl Iterator<Item = &'a Arc<HostCertificates>>,
    ) -> Self {
        let previous = previous.find(|served| {
            secret_of(served) == Some(&secret.name) && !gate.is_of_earlier_namespace(served.first())
        });
        let serving = |binding: Binding| match previous {
            Some(same) if same.first().is_same(&binding) => vec![same.clone()],
            _ => vec![HostCertificates::new(binding, []).into()],
        };

        let problem = match key_pair(gate, gateway, secret, Reason::InvalidClientCertificateRef) {
            Err(problem) => problem,
            Ok(pair) => {
                let certificate = match previous.map(|served| &served.first().certificate) {
                    Some(same) if same.pair.digest == pair.digest => same.clone(),
                    _ => Arc::new(ServedCertificate {
                        secret_created: gate.creation_of(&secret.name),
                        ..ServedCertificate::new(pair, Some(secret.name.clone()))
                    }),
                };
                return Self {
                    served: serving(Binding::new(certificate, None)),
                    ..Self::NONE
                };
            }
        };

        // Deleting a ReferenceGrant takes effect immediately. All other problems fall back.
        let kept = match previous {
            Some(good) if problem.reason != Reason::RefNotPermitted => {
                gate.unless_withdrawn(good.first().clone())
            }
            _ => None,
        };
        let kept = kept.map(|kept| {
            let is_held = kept.missing_since.is_none() && gate.is_good(&kept);
            Binding {
                hold: is_held.then_some(Hold::Replacement(problem.reason)),
                ..kept
            }
        });

        match kept {
            Some(kept) => Self {
                resolved: Err(with_fallback_note(gate, problem, &secret.name, &kept)),
                recheck_at: gate.end_of_grace(&kept),
                served: serving(kept),
                ..Self::NONE
            },
            None => Self {
                resolved: Err(problem),
                ..Self::NONE
            },
        }
    }

    pub fn first(&self) -> Option<&KeyPair> {
        Some(&self.served.first()?.first().certificate.pair)
    }
}

/// Adds to a problem of `secret` that `kept` is used in its place, and how to end that.
pub(super) fn with_fallback_note(
    gate: &RenewalGate<'_>,
    mut problem: GatewayProblem,
    secret: &ObjectName,
    kept: &Binding,
) -> GatewayProblem {
    let until = gate
        .end_of_grace(kept)
        .map(|end| format!(" until {}", date(end)));
    let note = format!(
        "The last good certificate stays in use{}.",
        until.unwrap_or_default()
    );
    problem.finding.detail.add_sentence(&note);
    problem
        .with_effect(Effect::KeptPrevious)
        .with_repair(gate.replacement(secret, None))
}

pub(super) fn key_pair(
    gate: &RenewalGate<'_>,
    owner: &ObjectKey,
    secret: &Referent,
    reason: Reason,
) -> Result<Arc<KeyPair>, GatewayProblem> {
    let store = gate.store;
    check_reference(store, owner, secret, Kind::Secret, reason)?;
    let name = &secret.name;
    let message = match store.secret(name).map(|secret| &secret.pair) {
        Some(Some(Ok(pair))) => return Ok(pair.clone()),
        Some(Some(Err(error))) => format!("{} is invalid: {error}.", store.source_of(name)),
        Some(None) => format!("Secret {name} has no certificate: tls.crt and tls.key are missing."),
        None => {
            let detail = sentence(&format!(
                "{} {}",
                gate.name_of_missing(name),
                store.absence_of(name)
            ));
            return Err(absent_secret(store, secret, reason, detail));
        }
    };
    let repair = Repair::CorrectOther(ObjectRef::new(Kind::Secret, name), "data".into());
    Err(GatewayProblem::new(reason, message).with_repair(repair))
}

fn absent_secret(
    store: &Store,
    secret: &Referent,
    reason: Reason,
    detail: String,
) -> GatewayProblem {
    let absence = store.absence_of(&secret.name);
    let mut problem = GatewayProblem::new(reason, detail);
    if matches!(absence, Absence::NotGranted { .. }) {
        problem.finding.reason = absence.reason();
    }
    problem.with_repair(absence.repair())
}

/// Checks the kind of the target, and that a ReferenceGrant permits the reference. `wrong_kind` is
/// the reason to report for another kind.
pub(super) fn check_reference(
    store: &Store,
    from: &ObjectKey,
    to: &Referent,
    kind: Kind,
    wrong_kind: Reason,
) -> ConditionResult {
    let name = &to.name;
    if !to.is(kind) {
        let message = format!("The group and kind of {name} are not supported: refer to a {kind}.");
        return Err(GatewayProblem::new(wrong_kind, message));
    }
    if !store.gateways().permits(from, to) {
        let message = format!(
            "No ReferenceGrant permits the {} to refer to {kind} {name}.",
            from.0
        );
        return Err(GatewayProblem::new(Reason::RefNotPermitted, message));
    }
    Ok(())
}

/// Returns the CA certificates of all valid references, and the condition `ResolvedRefs`.
pub(super) fn authorities(
    store: &Store,
    owner: &ObjectKey,
    references: &[Referent],
    wrong_kind: Reason,
) -> (
    Result<Arc<ClientAuthorities>, GatewayProblem>,
    ConditionResult,
) {
    let without_authorities = |problem: GatewayProblem| {
        let mut unusable = problem.clone();
        unusable.reason = Reason::NoValidCACertificate;
        if problem.finding.reason == problem.reason {
            unusable.finding.reason = unusable.reason;
        }
        (Err(unusable), Err(problem))
    };
    if references.len() > MAX_BUNDLES {
        let message = format!("caCertificateRefs has more than {MAX_BUNDLES} entries.");
        return without_authorities(invalid_bundle(message));
    }

    // An invalid reference fails the condition, but the valid ones are still used.
    let mut certificates = Vec::new();
    let mut lists = None;
    let mut objects = Vec::new();
    let mut resolved = Ok(());
    for reference in references {
        match read_bundle(store, owner, reference, wrong_kind) {
            Ok(bundle) => {
                certificates.extend(bundle.certificates().iter().chain(b"\n"));
                if let Some(own) = bundle.lists() {
                    lists
                        .get_or_insert_with(Vec::new)
                        .extend(own.iter().chain(b"\n"));
                }
                objects.push((reference.authority_kind(), reference.name.clone()));
            }
            Err(problem) => resolved = Err(problem),
        }
    }

    let all = ClientCa::new(&certificates, lists.as_deref());
    let authorities = all
        .authorities()
        .ok()
        .and_then(|own| store.with_downloads(own, objects).ok());
    match (authorities, resolved) {
        (Some(authorities), resolved) => (Ok(authorities), resolved),
        (None, Err(problem)) => without_authorities(problem),
        (None, Ok(())) => without_authorities(invalid_bundle("caCertificateRefs is empty.")),
    }
}

/// The CA certificates in a ConfigMap, Secret or ClusterTrustBundle, if they are valid.
fn read_bundle(
    store: &Store,
    owner: &ObjectKey,
    reference: &Referent,
    wrong_kind: Reason,
) -> Result<Arc<ClientCa>, GatewayProblem> {
    let kind = reference.authority_kind();
    let name = &reference.name;
    if kind != Kind::ClusterTrustBundle {
        check_reference(store, owner, reference, kind, wrong_kind)?;
    } else if !name.namespace.is_empty() {
        let message = format!(
            "{kind} {} has no namespace: remove it from the reference.",
            name.name
        );
        return Err(invalid_bundle(message));
    }

    if kind == Kind::Secret && store.ca_secret(name).is_none() {
        let detail = format!("Secret {name} {}.", store.absence_of_ca(name));
        return Err(absent_secret(
            store,
            reference,
            Reason::InvalidCACertificateRef,
            detail,
        ));
    }
    if kind == Kind::ConfigMap && store.config_map(name).is_none() {
        let mut problem = GatewayProblem::missing(Reason::InvalidCACertificateRef, kind, name);
        if let Some(file) = store.file_of_ca(name) {
            let advice = format!("For the file {}, write kind: Secret.", file.display());
            problem.finding.detail.add_sentence(&advice);
        }
        return Err(problem);
    }

    let of_text = |pem: &String| ClientCa::new(pem.as_bytes(), None);
    let (bundle, field) = match kind {
        Kind::Secret => (
            store
                .ca_secret(name)
                .and_then(|secret| secret.client_ca.clone()),
            CA_KEY,
        ),
        Kind::ConfigMap => (
            store
                .config_map(name)
                .and_then(|map| map.data.get(CA_KEY))
                .map(of_text),
            CA_KEY,
        ),
        _ => (
            store
                .cluster_trust_bundle(name)
                .map(|bundle| of_text(&bundle.certificates)),
            "spec.trustBundle",
        ),
    };

    if let Err(error) = store.list_urls(&(kind, name.clone())) {
        return Err(invalid_bundle(format!("In {kind} {name}: {error}.")));
    }
    match bundle.as_ref().map(|bundle| (bundle, bundle.authorities())) {
        Some((bundle, Ok(_))) => Ok(bundle.clone()),
        Some((_, Err(error @ (AuthoritiesError::NoList | AuthoritiesError::List(_))))) => {
            Err(invalid_bundle(format!("In {kind} {name}: {error}.")))
        }
        _ => Err(invalid_bundle(format!(
            "{kind} {name} is missing or has no valid certificate in {field}."
        ))),
    }
}

fn invalid_bundle(message: impl Into<String>) -> GatewayProblem {
    GatewayProblem::new(Reason::InvalidCACertificateRef, message)
}

/// Conditions have whole sentences, with a capital letter and a full stop.
pub(super) fn sentence(message: &str) -> String {
    let mut characters = message.chars();
    characters
        .next()
        .map(|first| first.to_ascii_uppercase())
        .into_iter()
        .chain(characters)
        .chain(['.'])
        .collect()
}
