//! Document size accounting, and eviction from a full document. Nothing is ordered that cannot be
//! stored.

use std::collections::BTreeMap;
use std::rc::Rc;

use portcullis_base::clock::Timestamp;

use super::{DocumentId, LeaseRequest, StateDocument};
use crate::acme::certificate::StoredCertificate;
use crate::acme::failure::shorten;
use crate::acme::record::{AcmeRecord, CaEntry};
use crate::acme::subject::AcmeSubject;

const KIB: usize = 1024;
/// The size up to which a document accepts first certificates. The rest is for renewals and their
/// errors.
const ROOM_FOR_NEW: usize = 930 * KIB;
/// The size limit without pauses. Kubernetes allows 1,024 KiB, and the rest is for pauses.
const ROOM: usize = 1000 * KIB;
/// Assumed size of a certificate, unless the document has a larger one.
const CERTIFICATE: usize = 6 * KIB;
/// Assumed size of a lease, a challenge and an order or its failure.
const ORDER: usize = 2 * KIB;
const SHORT_MESSAGE: usize = 80;

/// Upper bounds on the bytes that field names, punctuation and numbers take in each part's JSON.
mod overhead {
    pub const DOCUMENT: usize = 128;
    pub const ACCOUNT: usize = 8;
    pub const ADDRESS: usize = 40;
    pub const HEAD: usize = 24;
    pub const LEASE: usize = 90;
    pub const KEY_AUTHORIZATION: usize = 30;
    pub const RENEWAL_REQUEST: usize = 32;
    pub const TAKEOVER: usize = 26;
    pub const CHALLENGE_TURN: usize = 24;
    pub const APPROVAL: usize = 28;
    pub const RECORD: usize = 44;
    pub const ENTRY: usize = 22;
    pub const CERTIFICATE: usize = 280;
    pub const ORDER: usize = 60;
    pub const FAILURE: usize = 150;
    pub const BRAKE: usize = 52;
    pub const EARLY_RENEWAL: usize = 24;
}

/// An upper bound on the serialized size of the records, in bytes.
#[derive(Clone, Default)]
pub(super) struct SizeEstimate {
    bytes: usize,
    largest_certificate: usize,
    /// How many certificates share each chain.
    intermediates: BTreeMap<Rc<str>, usize>,
}

impl SizeEstimate {
    pub fn add(&mut self, place: DocumentId, subject: &AcmeSubject, record: &AcmeRecord) {
        self.bytes += record_size(place, subject, record);
        for (_, StoredCertificate { pem, .. }) in record.certificates() {
            self.largest_certificate = self.largest_certificate.max(pem.size());

            let chain = &pem.intermediates;
            let count = self.intermediates.entry(chain.clone()).or_default();
            if *count == 0 {
                self.bytes += pem_size(chain.len());
            }
            *count += 1;
        }
    }

    pub fn remove(&mut self, place: DocumentId, subject: &AcmeSubject, record: &AcmeRecord) {
        self.bytes -= record_size(place, subject, record);
        for (_, StoredCertificate { pem, .. }) in record.certificates() {
            let chain = &pem.intermediates;
            match self.intermediates.get_mut(chain) {
                Some(count @ 2..) => *count -= 1,
                Some(_) => {
                    self.intermediates.remove(chain);
                    self.bytes -= pem_size(chain.len());
                }
                None => {}
            }
        }
    }
}

/// Returns the size of `pem` bytes of PEM in a JSON string within a JSON string.
fn pem_size(pem: usize) -> usize {
    pem + pem / 32 + 16
}

/// Returns the size of `text` when it is escaped twice.
fn text_size(text: &str) -> usize {
    text.len() + 3 * text.matches(['"', '\\']).count()
}

/// Returns an upper bound on a record's serialized size, without shared intermediates.
fn record_size(place: DocumentId, subject: &AcmeSubject, record: &AcmeRecord) -> usize {
    let head = head_size(subject, record);
    let size = head + overhead::RECORD + record.entries.iter().map(entry_size).sum::<usize>();
    if place != DocumentId::Main {
        return size;
    }

    // The main document must still fit when version 0.6 rewrites it. That version repeats the head
    // and the newest certificate, or only unshares the chain if there is no other certificate.
    match (record.newest(), record.certificates().count()) {
        (Some(only), 1) => size + only.pem.intermediates.len(),
        (Some(newest), _) => size + head + overhead::CERTIFICATE + pem_size(newest.pem.size()),
        (None, _) => size + head,
    }
}

/// Returns the size of the name and of the fields that belong to no CA.
fn head_size(subject: &AcmeSubject, record: &AcmeRecord) -> usize {
    let name = subject
        .domain()
        .map_or(overhead::ADDRESS, |name| "*.".len() + name.as_str().len());

    let mut size = overhead::HEAD + name;
    if let Some(lease) = &record.lease {
        size += overhead::LEASE + lease.holder.len();
    }
    if let Some(key_authorization) = &record.key_authorization {
        size += overhead::KEY_AUTHORIZATION + text_size(key_authorization);
    }
    if record.is_renewal_requested {
        size += overhead::RENEWAL_REQUEST;
    }
    if record.is_taken_over {
        size += overhead::TAKEOVER;
    }
    if record.challenge_turn > 0 {
        size += overhead::CHALLENGE_TURN;
    }
    if record.approved.is_some() {
        size += overhead::APPROVAL;
    }
    size
}

/// Returns the size of an entry without its intermediates.
fn entry_size(entry: &CaEntry) -> usize {
    let mut size = overhead::ENTRY + entry.directory.len();
    if let Some(StoredCertificate { pem, .. }) = &entry.certificate {
        size += overhead::CERTIFICATE + pem_size(pem.leaf.len() + pem.key.len());
    }
    if let Some(order) = &entry.order {
        size += overhead::ORDER
            + text_size(&order.url)
            + text_size(&order.account)
            + pem_size(order.key.len());
    }
    if let Some(failure) = &entry.failure {
        size += overhead::FAILURE + text_size(&failure.message);
    }
    if let Some(brake) = &entry.brake {
        size += overhead::BRAKE + overhead::EARLY_RENEWAL * brake.early.len();
    }
    size
}

fn has_certificate_or_order(record: &AcmeRecord) -> bool {
    record
        .entries
        .iter()
        .any(|entry| entry.certificate.is_some() || entry.order.is_some())
}

impl StateDocument {
    /// Returns an upper bound on the serialized size in bytes, without pauses.
    pub fn size(&self) -> usize {
        let accounts = self
            .accounts
            .iter()
            .map(|(id, credentials)| overhead::ACCOUNT + id.len() + text_size(credentials));
        overhead::DOCUMENT + self.usage.bytes + accounts.sum::<usize>()
    }

    pub(super) fn has_room(&self, subject: &AcmeSubject) -> bool {
        self.size() <= self.limit(subject)
    }

    /// Whether running orders may need the remaining space.
    pub(super) fn is_crowded(&self, subject: &AcmeSubject, now: Timestamp) -> bool {
        let others = self
            .records
            .iter()
            .filter(|(name, record)| record.is_leased(now) && *name != subject);
        self.is_bounded && self.size() + others.count() * self.reserve() > self.limit(subject)
    }

    /// Returns the space that one order and its certificate may need.
    fn reserve(&self) -> usize {
        pem_size(self.usage.largest_certificate.max(CERTIFICATE)) + ORDER
    }

    /// Returns the size up to which the document accepts an order for `subject`.
    fn limit(&self, subject: &AcmeSubject) -> usize {
        let is_new = self
            .get(subject)
            .is_none_or(|record| !has_certificate_or_order(record));
        let room = if self.is_bounded {
            ROOM.saturating_sub(self.reserve())
        } else {
            usize::MAX
        };

        // A file has no maximum size, but each change rewrites it.
        if is_new && (self.is_bounded || self.place == DocumentId::Main) {
            room.min(ROOM_FOR_NEW)
        } else {
            room
        }
    }

    /// Removes the least useful data until the requested order fits. Returns whether it does.
    pub(super) fn make_room(&mut self, lease: &LeaseRequest<'_>, now: Timestamp) -> bool {
        while !self.has_room(lease.subject) {
            // A customer domain is wanted until its certificate expires, so to a clock that is
            // ahead they all look deleted. They are kept until a later certificate confirms the
            // time.
            let last_issued = self
                .records
                .values()
                .filter_map(|record| record.issued_at())
                .max();
            let may_be_wanted = |record: &AcmeRecord| {
                record.approved.is_some()
                    && last_issued < record.expiry()
                    && record.expiry() <= Some(now)
            };

            let idle = self
                .records
                .iter()
                .filter(|(subject, record)| *subject != lease.subject && !record.is_leased(now))
                .filter(|(_, record)| !may_be_wanted(record));
            let Some((subject, record)) = least_useful(idle, lease) else {
                return false;
            };
            self.put(&subject.clone(), record);
        }
        true
    }
}

type NamedRecord<'a> = (&'a AcmeSubject, &'a Rc<AcmeRecord>);

/// Selects the next record to shrink, and returns what is left of it.
fn least_useful<'a>(
    mut idle: impl Iterator<Item = NamedRecord<'a>> + Clone,
    lease: &LeaseRequest<'_>,
) -> Option<(&'a AcmeSubject, AcmeRecord)> {
    match unwanted(idle.clone(), lease).or_else(|| failing(idle.clone(), lease)) {
        Some(subject) => Some((subject, AcmeRecord::default())),
        None => idle.find_map(trimmed),
    }
}

/// Returns the deleted name whose certificate expires first.
fn unwanted<'a>(
    records: impl Iterator<Item = NamedRecord<'a>>,
    lease: &LeaseRequest<'_>,
) -> Option<&'a AcmeSubject> {
    let unwanted = records.filter(|(subject, _)| !lease.wanted.contains_key(subject));
    unwanted
        .min_by_key(|(_, record)| record.newest().map(|newest| newest.not_after))
        .map(|(subject, _)| subject)
}

/// Returns a name without a certificate or order, from a namespace that has more such names than
/// the requester's. That name's next attempt cannot displace the requester in turn.
fn failing<'a>(
    records: impl Iterator<Item = NamedRecord<'a>>,
    lease: &LeaseRequest<'_>,
) -> Option<&'a AcmeSubject> {
    let namespace = |subject| lease.wanted.get(subject).map(|request| &request.namespace);
    let mut failing = BTreeMap::<_, Vec<_>>::new();
    for (subject, record) in records {
        if !has_certificate_or_order(record) {
            failing.entry(namespace(subject)).or_default().push(subject);
        }
    }

    let own = failing.get(&namespace(lease.subject)).map_or(0, Vec::len);
    failing
        .into_values()
        .max_by_key(Vec::len)
        .filter(|most| most.len() > own + 1)?
        .pop()
}

/// Returns the record without replaced certificates and with short messages, if that makes it
/// smaller.
fn trimmed<'a>((subject, record): NamedRecord<'a>) -> Option<(&'a AcmeSubject, AcmeRecord)> {
    let mut trimmed = AcmeRecord::clone(record);
    let with_certificate = trimmed
        .entries
        .iter_mut()
        .rev()
        .filter(|entry| entry.certificate.is_some());
    for replaced in with_certificate.skip(1) {
        replaced.certificate = None;
    }
    for failure in trimmed.failures() {
        shorten(&mut failure.message, SHORT_MESSAGE);
    }
    (trimmed != **record).then_some((subject, trimmed))
}
