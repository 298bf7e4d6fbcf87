//! References to certificates: the Secrets of listeners and Gateways, and the ConfigMaps, Secrets
//! and ClusterTrustBundles that hold CA certificates.

use std::sync::Arc;

use portcullis_base::clock::{Timestamp, date};
use portcullis_base::diagnostics::{Diagnostic, Finding, Reason};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::CertificateBinding;
use portcullis_snapshot::tls::listener_certificates::ListenerCertificates;
use portcullis_store::Store;
use portcullis_store::grants::MissingSecretReason;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::routes::gateway::ObjectKey;
use portcullis_tls::client_auth::{AuthoritiesError, ClientAuthorities, ClientCa};

use super::assessments::{ConditionResult, GatewayProblem};
use crate::tls::bundles;
use crate::tls::certificates::RenewalGate;

const CA_KEY: &str = "ca.crt";
/// The Gateway API allows this many `caCertificateRefs`.
const MAX_BUNDLES: usize = 16;

/// The certificates of a listener.
#[derive(Clone, PartialEq)]
pub(super) struct CheckedCertificates {
    pub served: ListenerCertificates,
    pub resolved: ConditionResult,
    /// Problems that are not part of a condition.
    pub diagnostics: Vec<Diagnostic>,
    pub recheck_at: Option<Timestamp>,
}

impl Default for CheckedCertificates {
    fn default() -> Self {
        Self {
            served: ListenerCertificates::default(),
            resolved: Ok(()),
            diagnostics: Vec::new(),
            recheck_at: None,
        }
    }
}

impl CheckedCertificates {
    pub fn bindings(&self) -> impl Iterator<Item = &CertificateBinding> {
        self.served.iter().flat_map(|entry| entry.iter())
    }
}

/// The certificate that a Gateway presents to backends.
#[derive(Clone)]
pub(super) struct GatewayClientCertificate {
    pair: Option<Arc<KeyPair>>,
    pub resolved: ConditionResult,
}

impl GatewayClientCertificate {
    /// Resolves a Gateway's client certificate. While the gate holds a new one, the previous
    /// certificate is used and `resolved` reports why.
    pub fn of(gate: &RenewalGate<'_>, gateway: &ObjectKey, secret: Option<&Referent>) -> Self {
        let without = |resolved| Self {
            pair: None,
            resolved,
        };
        let Some(secret) = secret else {
            return without(Ok(()));
        };

        // Deleting a ReferenceGrant takes effect immediately, so this is checked before any
        // previous certificate is used.
        let reason = Reason::InvalidClientCertificateRef;
        if let Err(problem) = check_reference(gate.store, gateway, secret, Kind::Secret, reason) {
            return without(Err(problem));
        }

        let name = &secret.name;
        let Some(pair) = gate.for_backends.pair(gate.store, name) else {
            return without(Err(GatewayProblem::for_secret(gate, name, reason)));
        };
        let hold = gate.for_backends.held(name).map(|held| {
            GatewayProblem::for_hold(gate, name, held.kept, held.finding.clone(), reason)
        });
        Self {
            pair: Some(pair.clone()),
            resolved: hold.map_or(Ok(()), Err),
        }
    }

    pub fn pair(&self) -> Option<&KeyPair> {
        self.pair.as_deref()
    }
}

impl PartialEq for GatewayClientCertificate {
    fn eq(&self, other: &Self) -> bool {
        let digest = |own: &Self| own.pair().map(|pair| pair.digest);
        self.resolved == other.resolved && digest(self) == digest(other)
    }
}

impl GatewayProblem {
    /// Creates the problem for a `secret` that is missing or has no valid key pair.
    pub(super) fn for_secret(gate: &RenewalGate<'_>, secret: &ObjectName, reason: Reason) -> Self {
        let store = gate.store;
        let problem = match store.secret(secret).map(|stored| &stored.pair) {
            Some(Some(Err(error))) => Self::new(
                reason,
                format!("{} is invalid: {error}.", store.source_of(secret)),
            ),
            Some(_) => Self::new(
                reason,
                format!("Secret {secret} has no certificate: tls.crt and tls.key are missing."),
            ),
            None => {
                let detail = format!(
                    "{} {}",
                    gate.name_of_missing(secret),
                    store.missing_secret_reason(secret)
                );
                absent_secret(store, secret, reason, sentence(&detail))
            }
        };
        problem.with_repair(gate.replacement(secret, None))
    }

    /// Creates the problem for a `secret` in whose place `kept` is used, for the reason in `hold`.
    pub(super) fn for_hold(
        gate: &RenewalGate<'_>,
        secret: &ObjectName,
        kept: &CertificateBinding,
        hold: Finding,
        reason: Reason,
    ) -> Self {
        // If the Secret has a valid key pair, the gate's reason is the whole problem. Otherwise the
        // Secret's own problem comes first.
        if gate
            .store
            .secret(secret)
            .is_some_and(|it| it.key_pair().is_some())
        {
            return Self::new(reason, sentence(&hold.detail.to_string()))
                .with_effect(hold.effect)
                .with_repair(hold.repair);
        }

        let until = gate
            .end_of_grace(kept)
            .map(|end| format!(" until {}", date(end)));
        let note = format!(
            "The last good certificate stays in use{}.",
            until.unwrap_or_default()
        );
        let mut problem = Self::for_secret(gate, secret, reason);
        problem.finding.detail.add_sentence(&note);
        problem.with_effect(hold.effect)
    }
}

fn absent_secret(
    store: &Store,
    secret: &ObjectName,
    reason: Reason,
    detail: String,
) -> GatewayProblem {
    let absence = store.missing_secret_reason(secret);
    let mut problem = GatewayProblem::new(reason, detail);
    if matches!(absence, MissingSecretReason::NotGranted { .. }) {
        problem.finding.reason = absence.reason();
    }
    problem.with_repair(absence.repair())
}

/// Checks the target's kind, and that a ReferenceGrant permits the reference. `wrong_kind` is the
/// reason to report for any other kind.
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

/// Returns the CA certificates from all valid references, and the `ResolvedRefs` condition.
/// `wrong_kind` is the reason to report for a reference to an unsupported kind.
pub(super) fn authorities(
    store: &Store,
    owner: &ObjectKey,
    references: &[Referent],
    wrong_kind: Reason,
) -> (
    Result<Arc<ClientAuthorities>, GatewayProblem>,
    ConditionResult,
) {
    // Without any usable CA, the Gateway API prescribes the reason `NoValidCACertificate`. The
    // diagnostic (`finding`) has a reason of its own, which is kept if it is more specific than the
    // condition's.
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
    let mut needs_lists = false;
    for reference in references {
        match read_bundle(store, owner, reference, wrong_kind) {
            Ok(bundle) => {
                certificates.extend(bundle.certificates().iter().chain(b"\n"));
                needs_lists |= bundle.needs_lists;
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

    let all = ClientCa::with_lists(&certificates, lists.as_deref(), needs_lists);

    // `with_downloads` adds the CRLs that are downloaded for these objects.
    let authorities = all
        .authorities()
        .ok()
        .and_then(|own| store.with_downloads(own, objects).ok());
    match (authorities, resolved) {
        (Some(authorities), resolved) => (Ok(authorities), resolved),
        (None, Err(problem)) => without_authorities(problem),
        // No reference has failed, and a valid one would have provided a CA, so there were none.
        (None, Ok(())) => without_authorities(invalid_bundle("caCertificateRefs is empty.")),
    }
}

/// Returns the CA certificates in a ConfigMap, Secret or ClusterTrustBundle, if they are valid.
fn read_bundle(
    store: &Store,
    owner: &ObjectKey,
    reference: &Referent,
    wrong_kind: Reason,
) -> Result<Arc<ClientCa>, GatewayProblem> {
    let kind = reference.authority_kind();
    let name = &reference.name;

    // A ClusterTrustBundle is cluster-scoped, so it needs no ReferenceGrant.
    if kind != Kind::ClusterTrustBundle {
        check_reference(store, owner, reference, kind, wrong_kind)?;
    } else if !name.namespace.is_empty() {
        let message = format!(
            "{kind} {} has no namespace: remove it from the reference.",
            name.name
        );
        return Err(invalid_bundle(message));
    }

    // A missing object gets its own message, which says how to fix it. A missing ClusterTrustBundle
    // is reported at the end.
    if kind == Kind::Secret && store.ca_secret(name).is_none() {
        let detail = format!("{}.", store.absence_of_ca(name));
        return Err(absent_secret(
            store,
            name,
            Reason::InvalidCACertificateRef,
            detail,
        ));
    }
    if kind == Kind::ConfigMap && store.config_map(name).is_none() {
        let mut problem = GatewayProblem::missing(Reason::InvalidCACertificateRef, kind, name);

        // A CA file in a manifest folder is stored as a Secret, which is easy to get wrong.
        if let Some(file) = store.file_of_ca(name) {
            let advice = format!("For the file {}, write kind: Secret.", file.display());
            problem.finding.detail.add_sentence(&advice);
        }
        return Err(problem);
    }

    let bundle = bundles::read(store, &(kind, name.clone()));
    let field = match kind {
        Kind::ClusterTrustBundle => "spec.trustBundle",
        _ => CA_KEY,
    };

    // An invalid annotation with CRL URLs must not be ignored, because revoked certificates would
    // be accepted.
    if let Err(error) = store.list_urls(&(kind, name.clone())) {
        return Err(invalid_bundle(format!("In {kind} {name}: {error}.")));
    }
    match bundle.as_ref().map(|bundle| (bundle, bundle.authorities())) {
        Some((bundle, Ok(_))) => Ok(bundle.clone()),
        // A problem with a revocation list is named, because the certificates themselves are fine.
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

/// Adds a capital letter and a period, because condition messages are whole sentences.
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
