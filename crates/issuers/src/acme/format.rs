//! The JSON format of a document.
//!
//! A shard is a [`DocumentJson`]. The main document is a [`MainJson`], which has the accounts, and
//! its `DocumentJson` as text under a key that no account has. The previous release shares that
//! document during a rollout, and reads no other layout.

mod legacy;
#[cfg(test)]
pub mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;

use legacy::LegacyRecord;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::certificate::{Confidential, Pem, StoredCertificate, StoredFingerprint};
use super::document::{DocumentId, Pause, StateDocument};
use super::record::{AcmeRecord, is_default};
use super::subject::AcmeSubject;

const CONTENT_KEY: &str = "state-2";

/// The records of a document. PEM texts are separate from the records, so that each chain is stored once.
#[derive(Default, Serialize, Deserialize)]
struct DocumentJson {
    #[serde(default)]
    is_sharded: bool,
    #[serde(default)]
    pauses: Vec<Pause>,
    #[serde(default, skip_serializing_if = "is_default")]
    registrations: BTreeMap<String, String>,
    /// Every release writes this field, so a document without it is damaged.
    records: BTreeMap<AcmeSubject, AcmeRecord>,
    #[serde(default)]
    pairs: BTreeMap<StoredFingerprint, StoredPair>,
    #[serde(default)]
    intermediates: Vec<Rc<str>>,
}

#[derive(Serialize, Deserialize)]
struct StoredPair {
    leaf: Rc<str>,
    /// Position in [`DocumentJson::intermediates`].
    chain: usize,
    key: Confidential,
}

#[derive(Serialize, Deserialize)]
struct MainJson<Record> {
    #[serde(default)]
    accounts: BTreeMap<String, Confidential>,
    /// Every release writes this field, so a document without it is damaged. [`encode`] leaves it
    /// empty.
    hosts: BTreeMap<String, Record>,
}

pub fn encode(document: &StateDocument) -> serde_json::Result<Zeroizing<Vec<u8>>> {
    let mut content = DocumentJson {
        is_sharded: document.is_sharded,
        pauses: document.pauses.clone(),
        registrations: document.registrations.clone(),
        ..DocumentJson::default()
    };
    for (subject, record) in document.records() {
        content.add(subject, AcmeRecord::clone(record));
    }
    if document.place != DocumentId::Main {
        return Ok(serde_json::to_vec(&content)?.into());
    }

    let mut accounts = document.accounts.clone();
    accounts.insert(CONTENT_KEY.into(), serde_json::to_string(&content)?.into());
    let hosts = BTreeMap::<_, ()>::new();
    Ok(serde_json::to_vec(&MainJson { accounts, hosts })?.into())
}

/// Parses a document, or returns `None` if it is damaged.
///
/// `previous` is the document's last version, whose certificates need no parsing. No reason is
/// returned, because the parser's error can quote a key.
pub fn decode(json: &[u8], previous: &StateDocument) -> Option<StateDocument> {
    let mut document = previous.blank();

    // A document that has never been written is empty, not damaged.
    if json.is_empty() {
        return Some(document);
    }

    let (mut content, hosts): (DocumentJson, _) = if document.place == DocumentId::Main {
        let MainJson::<LegacyRecord> {
            mut accounts,
            hosts,
        } = serde_json::from_slice(json).ok()?;
        let content = match accounts.remove(CONTENT_KEY) {
            Some(text) => serde_json::from_str(&text).ok()?,
            None => DocumentJson::default(),
        };
        document.accounts = accounts;
        (content, hosts)
    } else {
        (serde_json::from_slice(json).ok()?, BTreeMap::new())
    };

    content.attach_pairs();

    for (name, host) in hosts {
        // No certificate can be ordered or served for a key that is neither a name nor an address.
        let Some(subject) = AcmeSubject::parse(&name) else {
            continue;
        };
        let known = previous.get(&subject).and_then(|record| record.newest());
        host.merge_into(content.records.entry(subject).or_default(), known);
    }

    document.is_sharded = content.is_sharded;
    document.pauses = content.pauses;
    document.registrations = content.registrations;
    for (subject, record) in content.records {
        document.put(&subject, record);
    }
    Some(document)
}

impl DocumentJson {
    fn add(&mut self, subject: &AcmeSubject, record: AcmeRecord) {
        for (_, certificate) in record.certificates() {
            let Pem {
                leaf,
                intermediates,
                key,
            } = certificate.pem.clone();
            let chain = self.intern_chain(intermediates);
            self.pairs
                .insert(certificate.fingerprint, StoredPair { leaf, chain, key });
        }
        self.records.insert(subject.clone(), record);
    }

    fn intern_chain(&mut self, chain: Rc<str>) -> usize {
        if let Some(position) = self.intermediates.iter().position(|known| *known == chain) {
            return position;
        }
        self.intermediates.push(chain);
        self.intermediates.len() - 1
    }

    /// Gives each certificate its PEM text, and drops those whose text is missing.
    fn attach_pairs(&mut self) {
        for entry in self
            .records
            .values_mut()
            .flat_map(|record| &mut record.entries)
        {
            entry.certificate = entry.certificate.take().and_then(|certificate| {
                let StoredPair { leaf, chain, key } = self.pairs.get(&certificate.fingerprint)?;
                let intermediates = self.intermediates.get(*chain)?.clone();
                Some(StoredCertificate {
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
