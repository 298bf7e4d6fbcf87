//! The translation between what a replica serves and the entries that replicas share.

use std::sync::Arc;

use data_encoding::HEXLOWER;
use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::{Binding, ServedCertificate};
use portcullis_compile::tls::certificates::gate::is_issued;
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;

use super::document::{Entry, Held};
use crate::app::certificates::gate_state::Place;

/// The entry of a hold. `None` if `binding` holds nothing back, or its Secret was deleted.
pub(super) fn of_hold(store: &Store, place: Place, binding: &Binding) -> Option<Entry> {
    let fields = |name: &ObjectName| (name.namespace.to_string(), name.name.to_string());
    let secret = binding.certificate.secret.as_ref()?;
    let (host, listener) = place.into_fields();

    Some(Entry::Held(Held {
        hold: binding.hold?.into(),
        owner_since: owner_since(store, secret, binding.ingress.as_ref())?,
        secret: fields(secret),
        content: HEXLOWER.encode(binding.certificate.pair.digest.as_bytes()),
        host,
        listener,
        ingress: binding.ingress.as_ref().map(fields),
        was_listed: binding.was_listed,
    }))
}

pub(super) fn of_intermediate(namespace: &str, certificate: Fingerprint) -> Entry {
    Entry::Intermediate {
        namespace: namespace.to_owned(),
        content: HEXLOWER.encode(certificate.as_bytes()),
    }
}

/// The previous certificate that another replica has stored, and its place. `None` if its Secret
/// was deleted, or belongs to another owner now.
pub(super) fn to_binding(
    store: &Store,
    held: &Held,
    pair: Arc<KeyPair>,
) -> Option<(Place, Binding)> {
    let name = |(namespace, name): &(String, String)| ObjectName::new(&**namespace, &**name);
    let secret = name(&held.secret);
    let ingress = held.ingress.as_ref().map(name);
    if owner_since(store, &secret, ingress.as_ref()) != Some(held.owner_since) {
        return None;
    }

    let certificate = ServedCertificate {
        secret_created: store
            .secret(&secret)
            .and_then(|secret| secret.metadata.created),
        ..ServedCertificate::new(pair, Some(secret))
    };
    let binding = Binding {
        hold: Some(held.hold.into()),
        was_listed: held.was_listed,
        ..Binding::new(certificate.into(), ingress)
    };
    Some((
        Place::from_fields(&held.host, held.listener.as_deref())?,
        binding,
    ))
}

/// The creation time that identifies the owner of a key: that of the namespace of its Secret, or of
/// its Ingress if that one is younger. `None` if the Secret was deleted.
///
/// A gateway that may not read Namespaces takes the object's own time, which is stricter.
fn owner_since(
    store: &Store,
    secret: &ObjectName,
    ingress: Option<&ObjectName>,
) -> Option<Timestamp> {
    let namespace_created =
        |object: &ObjectName| store.namespace(&object.namespace)?.metadata.created;

    let mut since = Timestamp::EPOCH;
    if !is_issued(secret) {
        let created = store.secret(secret)?.metadata.created;
        since = namespace_created(secret).or(created)?;
    }

    if let Some(ingress) = ingress
        && ingress.namespace != secret.namespace
    {
        let created = store.routes_of(ingress).and_then(|set| set.owner.created);
        since = since.max(namespace_created(ingress).or(created)?);
    }
    Some(since)
}
