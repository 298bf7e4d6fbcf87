//! The content of one fallback Secret, and each namespace's budget in it.
//!
//! Other versions read this format, so the meaning of a field must never change.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use portcullis_base::clock::Timestamp;
use portcullis_base::text::SecretText;
use portcullis_certs::gate::Rejection;
use portcullis_certs::keys::Lineage;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::app::certificates::gate_state::SavedHold;
use crate::app::certificates::predecessors::PredecessorRecord;

/// The number of Secrets. A Role lists their names, so it is fixed.
pub(super) const SHARDS: usize = 16;
/// The Secret for all entries about mounted files. A single write then replaces a replica's entry
/// when its files change, so a new pod always finds the old or the new one.
pub(super) const MOUNTED_SHARD: usize = 0;
/// The API server accepts 1 MiB of data in a Secret.
const MAX_BYTES: usize = 1_000_000;

/// Each entry with its certificates and key in PEM. The text is empty for the kinds that have none.
pub(super) type FallbackEntries = BTreeMap<FallbackEntry, Arc<SecretText>>;

/// One item that a replica serves or knows although the current objects do not contain it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub(super) enum FallbackEntry {
    Held(HeldEntry),
    /// A key pair that a renewal with a warning has replaced.
    Predecessor {
        content: String,
        record: PredecessorRecord,
    },
    /// A CA certificate that completes chains in the namespace.
    Intermediate {
        namespace: String,
        content: String,
    },
    Revoked(RevokedEntry),
    Mounted(WorkingFiles),
    /// A new replica asks whether one with these mounted files is ready.
    Question(ReadinessQuestion),
    /// A replica with these files confirms that it is ready.
    Answer(ReadinessQuestion),
}

/// A previous key pair, at one host or listener.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct HeldEntry {
    pub secret: (String, String),
    /// The digest of the chain, by which entries share their PEM text.
    pub content: String,
    /// Empty for the default certificate, and for all names of a listener.
    pub host: String,
    pub listener: Option<String>,
    pub ingress: Option<(String, String)>,
    pub hold: SavedHold,
    pub owner: SecretIdentity,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection: Option<Arc<Rejection>>,
}

/// The creation times that distinguish a Secret from a later one with the same name, as UIDs would.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct SecretIdentity {
    /// `None` for a certificate that the gateway has issued.
    pub secret: Option<Timestamp>,
    /// The creation time of the Secret's or the Ingress's namespace, whichever is newer. `None` if
    /// the gateway may not read Namespaces.
    pub namespace: Option<Timestamp>,
}

/// A certificate that a replica knows to be revoked. It is shared because a new replica may be
/// unable to reach the CA.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct RevokedEntry {
    /// The namespace of the certificate's Secret.
    pub namespace: String,
    /// The fingerprint of the leaf.
    pub content: String,
    /// The time of the OCSP response or CRL. Only a later one can overrule it.
    pub this_update: Timestamp,
    /// The time and reason in the CRL. `None` for an OCSP response.
    pub crl_entry: Option<(Timestamp, u8)>,
}

/// A ready replica's mounted files that clients accept. It contains no certificates or keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct WorkingFiles {
    /// The digest of `files`, which identifies the value.
    pub content: String,
    pub files: Arc<[WorkingFile]>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct WorkingFile {
    pub path: String,
    pub serial: String,
    pub names: Vec<String>,
    /// The end of the chain's validity period.
    pub until: Timestamp,
    pub is_public: bool,
    pub lineage: Lineage,
}

impl WorkingFiles {
    pub fn new(files: Vec<WorkingFile>) -> Self {
        // Serializing plain values cannot fail.
        let json = serde_json::to_vec(&files).unwrap_or_default();
        Self {
            content: HEXLOWER.encode(digest(&SHA256, &json).as_ref()),
            files: files.into(),
        }
    }
}

impl Ord for WorkingFiles {
    fn cmp(&self, other: &Self) -> Ordering {
        self.content.cmp(&other.content)
    }
}

impl PartialOrd for WorkingFiles {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for WorkingFiles {
    fn eq(&self, other: &Self) -> bool {
        self.content == other.content
    }
}

impl Eq for WorkingFiles {}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ReadinessQuestion {
    /// The `content` digest of the [`WorkingFiles`] in question.
    pub content: String,
    /// Distinguishes the answer from an earlier one, whose replica may have exited since.
    pub number: u32,
}

/// The JSON form. `E` is [`FallbackEntry`], or any value while it is read.
#[derive(Serialize, Deserialize)]
struct FallbackDocument<E> {
    entries: Vec<E>,
    /// PEM texts, keyed by the entries' `content`.
    pem: BTreeMap<String, Arc<SecretText>>,
}

impl FallbackEntry {
    fn content(&self) -> &str {
        match self {
            Self::Held(HeldEntry { content, .. })
            | Self::Predecessor { content, .. }
            | Self::Intermediate { content, .. }
            | Self::Revoked(RevokedEntry { content, .. })
            | Self::Mounted(WorkingFiles { content, .. })
            | Self::Question(ReadinessQuestion { content, .. })
            | Self::Answer(ReadinessQuestion { content, .. }) => content,
        }
    }

    /// Returns the namespace whose budget the entry counts against: the one that chose to serve it.
    fn namespace(&self) -> &str {
        match self {
            Self::Held(held) => &held.ingress.as_ref().unwrap_or(&held.secret).0,
            Self::Predecessor { record, .. } => &record.secret.0,
            Self::Intermediate { namespace, .. }
            | Self::Revoked(RevokedEntry { namespace, .. }) => namespace,
            // Mounted files belong to the operator, and have a share that no tenant can use.
            Self::Mounted(_) | Self::Question(_) | Self::Answer(_) => "",
        }
    }

    /// Returns the index of the Secret that stores this entry. A namespace is spread over all
    /// Secrets, and the hosts that share a key stay together.
    pub fn shard(&self) -> usize {
        if let Self::Mounted(_) | Self::Question(_) | Self::Answer(_) = self {
            return MOUNTED_SHARD;
        }

        let hash = digest(&SHA256, self.content().as_bytes());
        hash.as_ref()
            .first()
            .map_or(0, |byte| usize::from(*byte) % SHARDS)
    }
}

pub(super) fn encode(entries: &FallbackEntries) -> Zeroizing<Vec<u8>> {
    let pem = entries
        .iter()
        .map(|(entry, pem)| (entry.content().to_owned(), pem.clone()));
    let document = FallbackDocument {
        entries: entries.keys().collect(),
        pem: pem.collect(),
    };

    // Serializing plain values cannot fail.
    Zeroizing::new(serde_json::to_vec(&document).unwrap_or_default())
}

/// Parses a document, or returns `None` if it is damaged. Unknown entries are skipped, so the next
/// write removes them.
pub(super) fn decode(json: &[u8]) -> Option<FallbackEntries> {
    let document: FallbackDocument<serde_json::Value> = serde_json::from_slice(json).ok()?;

    let mut entries = FallbackEntries::new();
    for value in document.entries {
        if let Ok(entry) = serde_json::from_value::<FallbackEntry>(value)
            && let Some(pem) = document.pem.get(entry.content())
        {
            entries.insert(entry, pem.clone());
        }
    }
    Some(entries)
}

/// The space that one namespace uses in a Secret.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct NamespaceUsage {
    bytes: usize,
    /// The bytes of each PEM text with its entries, by `content`.
    contents: BTreeMap<String, usize>,
}

/// Removes entries until the rest fits into a Secret. Predecessors only get the room that is left,
/// because no client needs them yet.
pub(super) fn fit(entries: &mut FallbackEntries) {
    let is_predecessor =
        |entry: &FallbackEntry, _: &mut _| matches!(entry, FallbackEntry::Predecessor { .. });
    let mut predecessors = FallbackEntries::from_iter(entries.extract_if(.., is_predecessor));
    let used = fit_into(entries, MAX_BYTES);
    fit_into(&mut predecessors, MAX_BYTES - used);
    entries.append(&mut predecessors);
}

/// Removes entries until the rest has at most `limit` bytes, and returns that size.
///
/// They are always taken from the namespace that uses the most. So a namespace can use what the
/// others leave, but never displaces one that is within an equal share. All replicas remove the
/// same entries.
fn fit_into(entries: &mut FallbackEntries, limit: usize) -> usize {
    let mut by_namespace = BTreeMap::<String, NamespaceUsage>::new();
    for (entry, pem) in entries.iter() {
        let usage = by_namespace
            .entry(entry.namespace().to_owned())
            .or_default();
        let mut bytes = encoded_length(entry);

        // Entries with the same content share one PEM text, so it counts once, and they are removed
        // together.
        if !usage.contents.contains_key(entry.content()) {
            bytes += pem_length(entry, pem);
        }
        usage.bytes += bytes;
        *usage
            .contents
            .entry(entry.content().to_owned())
            .or_default() += bytes;
    }

    let mut total: usize = by_namespace.values().map(|usage| usage.bytes).sum();
    let mut largest_first: BinaryHeap<_> = by_namespace
        .into_iter()
        .map(|(name, usage)| (usage, name))
        .collect();
    let mut removed = Vec::new();
    while total > limit
        && let Some((mut usage, namespace)) = largest_first.pop()
        && let Some((content, bytes)) = usage.contents.pop_last()
    {
        total -= bytes;
        usage.bytes -= bytes;
        removed.push((namespace.clone(), content));
        largest_first.push((usage, namespace));
    }

    removed.sort();
    entries.retain(|entry, _| {
        let key = (entry.namespace(), entry.content());
        removed
            .binary_search_by_key(&key, |(namespace, content)| (namespace, content))
            .is_err()
    });
    total
}

/// Returns the encoded size of an entry, including the comma after it.
fn encoded_length(entry: &FallbackEntry) -> usize {
    serde_json::to_vec(entry).map_or(0, |json| json.len() + 1)
}

/// Returns the encoded size of a PEM text with its key. JSON writes a line break as two bytes.
fn pem_length(entry: &FallbackEntry, pem: &str) -> usize {
    const PUNCTUATION: usize = r#""":"","#.len();
    entry.content().len() + pem.len() + pem.lines().count() + PUNCTUATION
}
