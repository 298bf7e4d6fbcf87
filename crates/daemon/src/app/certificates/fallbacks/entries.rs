//! Converts between what a replica serves and the entries that replicas share.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use portcullis_base::digests::Fingerprint;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{CertificateBinding, ServedCertificate};
use portcullis_certs::ocsp::status::{NegativeStatus, OcspReport, OcspState};
use portcullis_certs::revocation::{CrlAnswer, CrlRevocation, RevocationCheck, RevocationStatus};
use portcullis_compile::tls::certificates::predecessors::Predecessor;
use portcullis_compile::tls::holds::HoldSlot;
use portcullis_store::objects::ObjectName;
use portcullis_store::{Event, Store};

use super::document::{FallbackEntry, HeldEntry, RevokedEntry, SecretIdentity};
use crate::app::certificates::gate_state::SavedHold;
use crate::app::certificates::predecessors::PredecessorRecord;

/// Returns the entry for a hold, or `None` if `binding` is not held or its Secret was deleted.
pub(super) fn from_hold(
    store: &Store,
    slot: &HoldSlot,
    binding: &CertificateBinding,
) -> Option<FallbackEntry> {
    let fields = |name: &ObjectName| (name.namespace.to_string(), name.name.to_string());
    let secret = binding.certificate.secret.as_ref()?;
    let (host, listener) = slot.to_fields();

    Some(FallbackEntry::Held(HeldEntry {
        hold: SavedHold::of(binding)?,
        rejection: binding.rejection.clone(),
        owner: secret_identity(store, secret, binding.ingress.as_ref())?,
        secret: fields(secret),
        content: HEXLOWER.encode(binding.certificate.pair.digest.as_bytes()),
        host,
        listener,
        ingress: binding.ingress.as_ref().map(fields),
    }))
}

pub(super) fn from_predecessor(old: &Predecessor) -> Option<FallbackEntry> {
    Some(FallbackEntry::Predecessor {
        content: HEXLOWER.encode(old.certificate.pair.digest.as_bytes()),
        record: PredecessorRecord::of(old)?,
    })
}

pub(super) fn from_intermediate(namespace: &str, certificate: Fingerprint) -> FallbackEntry {
    FallbackEntry::Intermediate {
        namespace: namespace.to_owned(),
        content: HEXLOWER.encode(certificate.as_bytes()),
    }
}

/// Returns the entry for `certificate` if a CRL or an OCSP response says that it is revoked.
pub(super) fn from_revocation(
    store: &Store,
    certificate: &ServedCertificate,
) -> Option<FallbackEntry> {
    let leaf = &certificate.pair.fingerprint;
    let by_crl = store
        .revocation(leaf)
        .and_then(|status| status.crl_answer());
    let by_ocsp = store.staple(leaf).and_then(|status| status.withdrawal);

    let (this_update, crl_entry) = if let Some(answer) = by_crl
        && let Some(revocation) = answer.revocation
    {
        (answer.this_update, Some((revocation.at, revocation.reason)))
    } else {
        // An OCSP withdrawal can also mean "unknown", which is not a revocation.
        let withdrawal = by_ocsp.filter(|withdrawal| withdrawal.revoked)?;
        (withdrawal.this_update, None)
    };
    Some(FallbackEntry::Revoked(RevokedEntry {
        namespace: certificate.secret.as_ref()?.namespace.to_string(),
        content: HEXLOWER.encode(leaf.as_bytes()),
        this_update,
        crl_entry,
    }))
}

/// Converts a revocation that another replica has found into a store event. Returns `None` if this
/// replica already checks the certificate itself.
pub(super) fn to_event(store: &Store, revoked: &RevokedEntry) -> Option<Event> {
    let bytes = HEXLOWER.decode(revoked.content.as_bytes()).ok()?;
    let leaf = Fingerprint(bytes.try_into().ok()?);
    if store.staple(&leaf).is_some() || store.revocation(&leaf).is_some() {
        return None;
    }

    let this_update = revoked.this_update;

    // Without a CRL entry, the revocation came from an OCSP response.
    let Some((at, reason)) = revoked.crl_entry else {
        let withdrawal = NegativeStatus {
            revoked: true,
            this_update,
        };
        return Some(Event::Staple(Arc::new(OcspReport {
            state: OcspState::Revoked,
            withdrawal: Some(withdrawal),
            ..OcspReport::pending(leaf)
        })));
    };

    let answer = CrlAnswer {
        this_update,
        revocation: Some(CrlRevocation { at, reason }),
    };
    let status = RevocationStatus {
        crl: Some(RevocationCheck {
            answer: Some(answer),
            error: None,
        }),
        ari: None,
    };
    Some(Event::Revocation(leaf, Some(Arc::new(status))))
}

/// Returns the previous certificate that another replica has stored, and its slot. Returns `None`
/// if its Secret was deleted, or has been re-created since.
pub(super) fn to_binding(
    store: &Store,
    held: &HeldEntry,
    pair: Arc<KeyPair>,
) -> Option<(HoldSlot, CertificateBinding)> {
    let name = |(namespace, name): &(String, String)| ObjectName::of_stored(namespace, name);
    let secret = name(&held.secret);
    let ingress = held.ingress.as_ref().map(name);
    if secret_identity(store, &secret, ingress.as_ref()) != Some(held.owner) {
        return None;
    }

    let certificate = ServedCertificate {
        secret_created: held.owner.secret,
        ..ServedCertificate::new(pair, Some(secret))
    };
    let binding = CertificateBinding {
        hold: Some(held.hold.into()),
        is_stand_in: held.hold.is_for_stand_in(),
        rejection: held.rejection.clone(),
        ..CertificateBinding::new(certificate.into(), ingress)
    };
    Some((
        HoldSlot::from_fields(&held.host, held.listener.as_deref())?,
        binding,
    ))
}

/// Returns the creation times that currently identify `secret`, or `None` if it was deleted.
///
/// Both times count, because either the Secret watch or the Namespace watch can lag. A replica that
/// has seen a Secret return within the grace period stores its hold again, with the new time.
fn secret_identity(
    store: &Store,
    secret: &ObjectName,
    ingress: Option<&ObjectName>,
) -> Option<SecretIdentity> {
    // Without an identity there is no entry, so a mounted file's key never reaches etcd.
    if secret.is_path() {
        return None;
    }

    let namespace_created =
        |object: &ObjectName| store.namespace(&object.namespace)?.metadata.created;

    let secret_created = if secret.is_issued() {
        None
    } else {
        Some(store.secret(secret)?.metadata.created?)
    };
    Some(SecretIdentity {
        secret: secret_created,
        namespace: namespace_created(secret).max(ingress.and_then(namespace_created)),
    })
}
