//! The JSON of a document.
//!
//! A shard is a [`Content`]. The main document is an [`Envelope`], the format of earlier releases, which share it
//! during an upgrade and use it again after a rollback. They drop unknown fields when they write, but keep all
//! accounts. So the rest of the state is a `Content` under a key of `accounts` that no account has.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;

use portcullis_base::text::SecretText;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::certificate::{Certificate, Confidential, Fingerprint, Pem};
use super::document::{Document, Pause, Place};
use super::record::{Delay, Entry, Failure, Lease, Record, is_default, retry_delay};
use super::subject::Subject;

const CONTENT_KEY: &str = "state-2";
/// In seconds: the term of a lease in earlier releases.
const ENVELOPE_LEASE: i64 = 300;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Content {
    is_sharded: bool,
    pauses: Vec<Pause>,
    records: BTreeMap<Subject, Record>,
    pairs: BTreeMap<Fingerprint, Pair>,
    intermediates: Vec<Rc<str>>,
}

#[derive(Serialize, Deserialize)]
struct Pair {
    leaf: Rc<str>,
    /// Position in [`Content::intermediates`].
    chain: usize,
    key: Confidential,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Envelope {
    accounts: BTreeMap<String, Confidential>,
    hosts: BTreeMap<String, Host>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Host {
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<HostCertificate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<HostLease>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<HostFailure>,
    #[serde(skip_serializing_if = "is_default")]
    challenge_turn: usize,
}

#[derive(Serialize, Deserialize)]
struct HostCertificate {
    pem: SecretText,
    directory: Rc<str>,
    not_after: i64,
}

#[derive(Serialize, Deserialize)]
struct HostLease {
    holder: String,
    until: i64,
    key_authorization: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct HostFailure {
    count: usize,
    at: i64,
    message: String,
}

pub fn encode(document: &Document) -> serde_json::Result<Zeroizing<Vec<u8>>> {
    let is_sharded = document.is_sharded;
    let pauses = document.pauses.clone();
    let mut content = Content {
        is_sharded,
        pauses,
        ..Content::default()
    };
    let mut envelope = Envelope {
        accounts: document.accounts.clone(),
        ..Envelope::default()
    };
    for (subject, record) in document.records() {
        let mut record = Record::clone(record);
        if document.place == Place::Main {
            envelope
                .hosts
                .insert(subject.to_string(), mirror(&mut record));
        }
        if !record.is_empty() || record.is_renewal_requested || record.approved.is_some() {
            content.add(subject, record);
        }
    }
    if document.place != Place::Main {
        return Ok(serde_json::to_vec(&content)?.into());
    }
    envelope
        .accounts
        .insert(CONTENT_KEY.into(), serde_json::to_string(&content)?.into());
    Ok(serde_json::to_vec(&envelope)?.into())
}

/// `previous` is the last version of the document, whose certificates need no parsing. Returns no reason, because
/// the error of the parser can quote a key.
pub fn decode(json: &[u8], previous: &Document) -> Option<Document> {
    let mut document = previous.blank();
    if json.is_empty() {
        return Some(document);
    }
    let (mut content, hosts): (Content, _) = if document.place == Place::Main {
        let Envelope {
            mut accounts,
            hosts,
        } = serde_json::from_slice(json).ok()?;
        let content = accounts
            .remove(CONTENT_KEY)
            .map(|text| serde_json::from_str(&text));
        document.accounts = accounts;
        (content.transpose().ok()?.unwrap_or_default(), hosts)
    } else {
        (serde_json::from_slice(json).ok()?, BTreeMap::new())
    };
    content.attach_pairs();
    for (name, host) in hosts {
        let Some(subject) = Subject::parse(&name) else {
            continue;
        };
        let known = previous.get(&subject).and_then(|record| record.newest());
        merge(content.records.entry(subject).or_default(), host, known);
    }
    (document.is_sharded, document.pauses) = (content.is_sharded, content.pauses);
    content
        .records
        .into_iter()
        .for_each(|(subject, record)| document.put(&subject, record));
    Some(document)
}

impl Content {
    fn add(&mut self, subject: &Subject, record: Record) {
        for (_, certificate) in record.certificates() {
            let Pem {
                leaf,
                intermediates,
                key,
            } = certificate.pem.clone();
            let chain = self
                .intermediates
                .iter()
                .position(|known| *known == intermediates);
            let chain = chain.unwrap_or_else(|| {
                self.intermediates.push(intermediates);
                self.intermediates.len() - 1
            });
            self.pairs
                .insert(certificate.fingerprint, Pair { leaf, chain, key });
        }
        self.records.insert(subject.clone(), record);
    }

    fn attach_pairs(&mut self) {
        for entry in self
            .records
            .values_mut()
            .flat_map(|record| &mut record.entries)
        {
            entry.certificate = entry.certificate.take().and_then(|certificate| {
                let Pair { leaf, chain, key } = self.pairs.get(&certificate.fingerprint)?;
                let intermediates = self.intermediates.get(*chain)?.clone();
                Some(Certificate {
                    pem: Pem {
                        leaf: leaf.clone(),
                        intermediates,
                        key: key.clone(),
                    },
                    ..certificate
                })
            });
        }
    }
}

/// Returns `record` in the form of earlier releases, and removes from it what need not be stored twice. If there are
/// certificates of several CAs, all stay: an earlier release overwrites one that is not of its CA.
fn mirror(record: &mut Record) -> Host {
    let certificate = record
        .certificates()
        .next_back()
        .map(|(entry, certificate)| HostCertificate {
            pem: certificate.pem.join(),
            directory: entry.directory.clone(),
            not_after: certificate.not_after,
        });
    if record.certificates().count() == 1 {
        record
            .entries
            .iter_mut()
            .for_each(|entry| entry.certificate = None);
    }
    let failure = record.take("").1.failure;
    record.entries.retain(|entry| !entry.is_empty());
    Host {
        revision: record.revision,
        certificate,
        lease: record.lease.as_ref().map(|lease| HostLease {
            holder: lease.holder.clone(),
            until: lease.term.from.saturating_add(ENVELOPE_LEASE),
            key_authorization: record.key_authorization.clone(),
        }),
        failure: failure.map(|it| HostFailure {
            count: it.count,
            at: it.retry.from,
            message: it.message,
        }),
        challenge_turn: record.challenge_turn,
    }
}

/// Adds what [`mirror`] removed, and what an earlier release has changed since.
fn merge(record: &mut Record, host: Host, known: Option<&Certificate>) {
    (record.revision, record.challenge_turn) = (host.revision, host.challenge_turn);
    match host.lease {
        None => record.lease = None,
        Some(lease) if record.is_held_by(&lease.holder) => {}
        Some(HostLease {
            holder,
            until,
            key_authorization,
        }) => {
            let term = Delay {
                from: until.saturating_sub(ENVELOPE_LEASE),
                seconds: ENVELOPE_LEASE,
            };
            record.written = record.written.max(term.from);
            (record.lease, record.key_authorization) =
                (Some(Lease { holder, term }), key_authorization);
        }
    }
    if let Some(HostFailure { count, at, message }) = host.failure {
        let retry = Delay {
            from: at,
            seconds: retry_delay(count),
        };
        let failure = Failure {
            count,
            interruptions: 0,
            retry,
            is_retry_after: false,
            message,
        };
        record.written = record.written.max(at);
        record.entries.insert(
            0,
            Entry {
                failure: Some(failure),
                ..Entry::default()
            },
        );
    }
    let Some(HostCertificate { pem, directory, .. }) = host.certificate else {
        return;
    };
    let pem = Pem::split(&pem);
    let known = known.filter(|known| known.pem == pem).cloned();
    if let Some(certificate) = known.or_else(|| Some(Certificate::of(&pem.parse().ok()?, pem))) {
        let (_, entry) = record.take(&directory);
        record.entries.push(Entry {
            certificate: Some(certificate),
            ..entry
        });
    }
}
