//! Passes replaced key pairs to the next generation. They only travel through memory.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::text::SecretText;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::ServedCertificate;
use portcullis_compile::tls::certificates::predecessors::{Predecessor, Predecessors};
use portcullis_store::objects::ObjectName;
use serde::{Deserialize, Serialize};

use crate::app::config::ConfigState;

/// Other versions read this, so the meaning of a field must never change.
#[derive(Serialize, Deserialize)]
pub(crate) struct SavedPredecessor {
    secret: (String, String),
    secret_created: Option<Timestamp>,
    until: Timestamp,
    pem: SecretText,
}

pub(crate) fn save(predecessors: &Predecessors) -> Vec<SavedPredecessor> {
    let saved = |Predecessor { certificate, until }: &Predecessor| {
        let secret = certificate.secret.as_ref()?;
        Some(SavedPredecessor {
            secret: (secret.namespace.to_string(), secret.name.to_string()),
            secret_created: certificate.secret_created,
            until: *until,
            pem: certificate.pair.to_pem().into(),
        })
    };
    predecessors.iter().filter_map(saved).collect()
}

pub(crate) fn restore(all: Vec<SavedPredecessor>, config: &mut ConfigState) {
    for saved in all {
        let Ok(pair) = KeyPair::parse(saved.pem.as_bytes(), saved.pem.as_bytes()) else {
            continue;
        };

        // The Secret may have been deleted or rejected during the restart.
        let (namespace, name) = &saved.secret;
        let secret = ObjectName::of_stored(namespace, name);
        config.store.touch_secret(&secret);

        let certificate = ServedCertificate {
            secret_created: saved.secret_created,
            ..ServedCertificate::new(Arc::new(pair), Some(secret))
        };
        config.compiled.predecessors.push(Predecessor {
            certificate: certificate.into(),
            until: saved.until,
        });
    }
}
