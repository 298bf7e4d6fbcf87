//! Reads the `hosts` of the main document. Versions up to 0.6 store each name's newest certificate
//! there, and often nowhere else.

use std::rc::Rc;

use portcullis_base::clock::Timestamp;
use portcullis_base::text::SecretText;
use serde::Deserialize;

use crate::acme::certificate::{Pem, StoredCertificate};
use crate::acme::record::{
    AcmeRecord, CaEntry, OrderLease, StoredDelay, StoredFailure, UNKNOWN_CA, retry_delay,
};

/// The duration of a [`LegacyLease`], in seconds.
const LEGACY_LEASE: i64 = 300;

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct LegacyRecord {
    revision: u64,
    certificate: Option<LegacyCertificate>,
    lease: Option<LegacyLease>,
    failure: Option<LegacyFailure>,
    challenge_turn: usize,
}

#[derive(Deserialize)]
struct LegacyCertificate {
    pem: SecretText,
    directory: Rc<str>,
}

#[derive(Deserialize)]
struct LegacyLease {
    holder: String,
    until: Timestamp,
    key_authorization: Option<String>,
}

#[derive(Deserialize)]
struct LegacyFailure {
    count: usize,
    at: Timestamp,
    message: String,
}

impl LegacyRecord {
    /// Completes `record`. `known` is a certificate that needs no parsing.
    pub fn merge_into(self, record: &mut AcmeRecord, known: Option<&StoredCertificate>) {
        record.revision = self.revision;
        record.challenge_turn = self.challenge_turn;

        match self.lease {
            None => record.lease = None,
            // This is only a copy of the record's own lease, which has the exact term.
            Some(lease) if record.is_held_by(&lease.holder) => {}
            Some(lease) => merge_lease(record, lease),
        }
        if let Some(failure) = self.failure {
            merge_failure(record, failure);
        }
        if let Some(certificate) = self.certificate {
            merge_certificate(record, &certificate, known);
        }
    }
}

fn merge_lease(record: &mut AcmeRecord, lease: LegacyLease) {
    let term = StoredDelay {
        from: lease.until - LEGACY_LEASE,
        seconds: LEGACY_LEASE,
    };
    record.written = record.written.max(term.from);
    record.lease = Some(OrderLease {
        holder: lease.holder,
        term,
    });
    record.key_authorization = lease.key_authorization;
}

fn merge_failure(record: &mut AcmeRecord, LegacyFailure { count, at, message }: LegacyFailure) {
    let retry = StoredDelay {
        from: at,
        seconds: retry_delay(count),
    };
    let failure = StoredFailure {
        count,
        interruptions: 0,
        retry,
        is_retry_after: false,
        message,
    };
    let entry = CaEntry {
        directory: UNKNOWN_CA.into(),
        failure: Some(failure),
        ..CaEntry::default()
    };

    record.written = record.written.max(at);
    record.entries.insert(0, entry);
}

/// Makes `mirrored` the newest certificate, unless it is damaged.
fn merge_certificate(
    record: &mut AcmeRecord,
    mirrored: &LegacyCertificate,
    known: Option<&StoredCertificate>,
) {
    let pem = Pem::split(&mirrored.pem);
    let certificate = match known {
        Some(known) if known.pem == pem => known.clone(),
        _ => {
            let Ok(pair) = pem.parse() else { return };
            StoredCertificate::new(&pair, pem)
        }
    };

    let (_, mut entry) = record.take_entry(&mirrored.directory);
    entry.certificate = Some(certificate);
    record.entries.push(entry);
}
