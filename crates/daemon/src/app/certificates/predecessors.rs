//! Replaced key pairs in the form in which other processes get them.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::text::SecretText;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::ServedCertificate;
use portcullis_compile::Compiled;
use portcullis_compile::tls::certificates::predecessors::Predecessor;
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;
use serde::{Deserialize, Serialize};

/// Other versions read this, so the meaning of a field must never change.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedPredecessor {
    #[serde(flatten)]
    pub record: PredecessorRecord,
    pub pem: SecretText,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PredecessorRecord {
    pub secret: (String, String),
    secret_created: Option<Timestamp>,
    until: Timestamp,
    #[serde(default)]
    has_warning: bool,
}

impl PredecessorRecord {
    pub fn of(old: &Predecessor) -> Option<Self> {
        let secret = old.certificate.secret.as_ref()?;
        Some(Self {
            secret: (secret.namespace.to_string(), secret.name.to_string()),
            secret_created: old.certificate.secret_created,
            until: old.until,
            has_warning: old.has_warning,
        })
    }

    pub fn with_key(&self, pem: &SecretText) -> Option<Predecessor> {
        let pair = KeyPair::parse(pem.as_bytes(), pem.as_bytes()).ok()?;
        let (namespace, name) = &self.secret;
        let certificate = ServedCertificate {
            secret_created: self.secret_created,
            ..ServedCertificate::new(Arc::new(pair), Some(ObjectName::of_stored(namespace, name)))
        };
        Some(Predecessor {
            certificate: certificate.into(),
            until: self.until,
            has_warning: self.has_warning,
            grace_end: None,
        })
    }
}

impl SavedPredecessor {
    pub fn parse(&self) -> Option<Predecessor> {
        self.record.with_key(&self.pem)
    }
}

pub(crate) fn save<'a>(all: impl IntoIterator<Item = &'a Predecessor>) -> Vec<SavedPredecessor> {
    let saved = |old: &Predecessor| {
        Some(SavedPredecessor {
            record: PredecessorRecord::of(old)?,
            pem: old.certificate.pair.to_pem().into(),
        })
    };
    all.into_iter().filter_map(saved).collect()
}

/// Offers `old` to the next compile, which forgets it if its Secret was deleted or accepted meanwhile.
pub(crate) fn restore(old: Predecessor, compiled: &mut Compiled, store: &mut Store) {
    if let Some(secret) = &old.certificate.secret {
        store.touch_secret(secret);
    }
    compiled.predecessors.restore(old);
}
