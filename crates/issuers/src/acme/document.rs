//! The shared state as a main document and a fixed set of shards, each small enough for a Secret.
//!
//! Names go into the main document until it is full. From then on, new names go into the shard that
//! their hash selects. That switch is itself a change to the main document, so no two writers place
//! a name differently.

mod capacity;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;

use capacity::SizeEstimate;
use portcullis_base::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::certificate::Confidential;
use super::failure::{OrderFailure, OrderFailureKind, RateLimitScope};
use super::record::{AcmeRecord, StoredDelay, WEEK};
use super::subject::{AcmeSubject, WantedCertificates};

/// The number of shards. It is part of the stored format, and of the Role that names the Secrets.
pub const SHARDS: u8 = 64;
const MAX_PAUSES: usize = 16;

/// Identifies one document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DocumentId {
    Main,
    Shard(u8),
}

impl DocumentId {
    pub fn shards() -> impl Iterator<Item = Self> {
        (0..SHARDS).map(Self::Shard)
    }

    /// Hashes the name with FNV-1a, and folds the hash into one byte.
    pub fn shard_for(subject: &AcmeSubject) -> Self {
        const OFFSET_BASIS: u32 = 0x811c_9dc5;
        const PRIME: u32 = 0x0100_0193;

        let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME);
        let hash = subject.to_string().bytes().fold(OFFSET_BASIS, step);
        let [a, b, c, d] = hash.to_be_bytes();
        Self::Shard((a ^ b ^ c ^ d) % SHARDS)
    }

    pub fn index(self) -> usize {
        match self {
            Self::Main => 0,
            Self::Shard(number) => usize::from(number) + 1,
        }
    }

    /// Returns the name of the file or Secret, given the main document's name.
    pub fn name(self, main: &str) -> String {
        match self {
            Self::Main => main.to_owned(),
            Self::Shard(number) => format!("{main}-{number:02}"),
        }
    }
}

/// A `Retry-After` for more than one name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pause {
    pub account: String,
    /// `None` if the pause applies to all of the account's requests.
    pub domain: Option<String>,
    pub is_outage: bool,
    pub delay: StoredDelay,
    pub message: String,
}

impl Pause {
    pub fn from_failure(account: String, failure: &OrderFailure, now: Timestamp) -> Option<Self> {
        let domain = match &failure.cause {
            OrderFailureKind::Limit(RateLimitScope::Domain(domain)) => Some(domain.clone()),
            _ if failure.concerns_all_names() => None,
            _ => return None,
        };
        let delay = StoredDelay {
            from: now,
            seconds: failure.retry_after?,
        };
        let is_outage = failure.cause == OrderFailureKind::Outage;
        Some(Self {
            account,
            domain,
            is_outage,
            delay,
            message: failure.message.clone(),
        })
    }
}

/// The unit of compare-and-swap. Only the main document has accounts and pauses.
#[derive(Clone)]
pub struct StateDocument {
    pub place: DocumentId,
    /// Whether the document is stored in a Secret, which has a maximum size.
    is_bounded: bool,
    /// Serialized credentials by account ID.
    pub accounts: BTreeMap<String, Confidential>,
    /// The process that is registering each account, by account ID.
    pub registrations: BTreeMap<String, String>,
    pub pauses: Vec<Pause>,
    pub is_sharded: bool,
    records: BTreeMap<AcmeSubject, Rc<AcmeRecord>>,
    usage: SizeEstimate,
}

/// A request for the lease on a name.
pub struct LeaseRequest<'a> {
    pub subject: &'a AcmeSubject,
    pub holder: &'a str,
    /// The record that made the order necessary.
    pub seen: Option<&'a Rc<AcmeRecord>>,
    /// How far this clock is ahead of the last writer's; see [`AcmeRecord::acquire`].
    pub skew: i64,
    pub wanted: &'a WantedCertificates,
}

/// The answer to a [`LeaseRequest`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LeaseOutcome {
    Granted,
    /// The record has changed, or running orders need the remaining space.
    NotNow,
    Full,
}

impl StateDocument {
    /// Returns an empty document with the same ID and size limit.
    pub fn blank(&self) -> Self {
        Self::new(self.place, self.is_bounded)
    }

    fn new(place: DocumentId, is_bounded: bool) -> Self {
        Self {
            place,
            is_bounded,
            accounts: BTreeMap::new(),
            registrations: BTreeMap::new(),
            pauses: Vec::new(),
            is_sharded: false,
            records: BTreeMap::new(),
            usage: SizeEstimate::default(),
        }
    }

    pub fn records(&self) -> &BTreeMap<AcmeSubject, Rc<AcmeRecord>> {
        &self.records
    }

    pub fn get(&self, subject: &AcmeSubject) -> Option<&Rc<AcmeRecord>> {
        self.records.get(subject)
    }

    /// Stores a record, or removes it if it is empty.
    pub fn put(&mut self, subject: &AcmeSubject, record: AcmeRecord) {
        let old = if record.is_empty() {
            self.records.remove(subject)
        } else {
            self.usage.add(self.place, subject, &record);
            self.records.insert(subject.clone(), Rc::new(record))
        };
        if let Some(old) = old {
            self.usage.remove(self.place, subject, &old);
        }
    }

    /// Applies `change` to a record, and keeps the result if it returns `true`.
    pub fn change(
        &mut self,
        subject: &AcmeSubject,
        change: impl FnOnce(&mut AcmeRecord) -> bool,
    ) -> bool {
        let mut record = self
            .get(subject)
            .map(|record| AcmeRecord::clone(record))
            .unwrap_or_default();
        let is_changed = change(&mut record);
        if is_changed {
            self.put(subject, record);
        }
        is_changed
    }

    /// Removes a record, unless it has changed since it was `seen`.
    pub fn evict(&mut self, subject: &AcmeSubject, seen: &Rc<AcmeRecord>) -> bool {
        let is_current = self.get(subject) == Some(seen);
        if is_current {
            self.put(subject, AcmeRecord::default());
        }
        is_current
    }

    /// Grants the lease if the certificate will fit, and this document still has the record
    /// `expected`. That differs from the record that the requester saw if the name is moving here
    /// from the main document.
    pub fn acquire_lease(
        &mut self,
        request: &LeaseRequest<'_>,
        expected: Option<&Rc<AcmeRecord>>,
        now: Timestamp,
    ) -> LeaseOutcome {
        // Once there are shards, the main document takes no new names.
        let belongs_in_shard = self.is_sharded && expected.is_none();
        if self.get(request.subject) != expected || belongs_in_shard {
            return LeaseOutcome::NotNow;
        }
        if !self.make_room(request, now) {
            return LeaseOutcome::Full;
        }

        // Running orders may need the remaining space, so this one waits for their results.
        if self.is_crowded(request.subject, now) {
            return LeaseOutcome::NotNow;
        }

        let mut record = request
            .seen
            .map(|record| AcmeRecord::clone(record))
            .unwrap_or_default();
        record.acquire(request.holder, request.skew, now);
        self.put(request.subject, record);
        LeaseOutcome::Granted
    }

    /// Stores a pause. Returns `false` if a longer one is already stored.
    pub fn pause(&mut self, pause: &Pause) -> bool {
        let now = pause.delay.from;
        let end = pause.delay.end();
        let is_same =
            |known: &Pause| known.account == pause.account && known.domain == pause.domain;
        let is_covered = self
            .pauses
            .iter()
            .any(|known| is_same(known) && known.delay.from <= now && known.delay.end() >= end);
        if is_covered {
            return false;
        }

        // At the limit, account-wide pauses are kept first, and then the ones that end last.
        self.pauses
            .retain(|known| !is_same(known) && known.delay.end() > now - WEEK);
        self.pauses
            .sort_by_key(|known| (known.domain.is_some(), std::cmp::Reverse(known.delay.end())));
        self.pauses.truncate(MAX_PAUSES - 1);
        self.pauses.push(pause.clone());
        true
    }
}

/// The main document and all shards.
pub struct StateDocuments(Vec<StateDocument>);

impl StateDocuments {
    pub fn new(is_bounded: bool) -> Self {
        let places = [DocumentId::Main].into_iter().chain(DocumentId::shards());
        Self(
            places
                .map(|place| StateDocument::new(place, is_bounded))
                .collect(),
        )
    }

    pub fn at(&self, place: DocumentId) -> &StateDocument {
        &self.0[place.index()]
    }

    pub fn at_mut(&mut self, place: DocumentId) -> &mut StateDocument {
        &mut self.0[place.index()]
    }

    pub fn is_sharded(&self) -> bool {
        self.at(DocumentId::Main).is_sharded
    }

    pub fn get(&self, subject: &AcmeSubject) -> Option<&Rc<AcmeRecord>> {
        self.at(self.home(subject)).get(subject)
    }

    /// Returns the document with the authoritative record for `subject`. A name is in two documents
    /// if it has moved to its shard.
    pub fn home(&self, subject: &AcmeSubject) -> DocumentId {
        if !self.is_sharded() {
            return DocumentId::Main;
        }

        // The later certificate wins, and any record wins over none. A tie goes to the shard.
        let shard = DocumentId::shard_for(subject);
        let issued = |place| {
            let record = self.at(place).get(subject)?;
            Some(record.issued_at())
        };
        if issued(DocumentId::Main) > issued(shard) {
            DocumentId::Main
        } else {
            shard
        }
    }

    /// Returns the document in which the next order for `subject` is stored.
    pub fn document_for_order(&self, subject: &AcmeSubject) -> DocumentId {
        match self.home(subject) {
            DocumentId::Main
                if self.is_sharded() && !self.at(DocumentId::Main).has_room(subject) =>
            {
                DocumentId::shard_for(subject)
            }
            home => home,
        }
    }

    pub fn needs_shards(&self, subject: &AcmeSubject) -> bool {
        !self.is_sharded() && !self.at(DocumentId::Main).has_room(subject)
    }
}
