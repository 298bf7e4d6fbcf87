//! The size of a document, and eviction from a full one. Nothing is ordered that cannot be stored.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Claim, Document, Place};
use crate::acme::record::{Entry, Record};
use crate::acme::setback::shorten;
use crate::acme::subject::Subject;

const KIB: usize = 1024;
/// Up to this size a document takes first certificates. The rest is for renewals and their errors.
const ROOM_FOR_NEW: usize = 930 * KIB;
/// Kubernetes allows 1,024 KiB. The rest is for pauses.
const ROOM: usize = 1000 * KIB;
/// Assumed size of a certificate, unless the document has a larger one.
const CERTIFICATE: usize = 6 * KIB;
/// A lease, a challenge and an order or its failure.
const ORDER: usize = 2 * KIB;
const SHORT_MESSAGE: usize = 80;

/// An upper bound of the serialized size of the records, in bytes.
#[derive(Clone, Default)]
pub(super) struct Usage {
    bytes: usize,
    largest_certificate: usize,
    /// How many certificates share each chain.
    intermediates: BTreeMap<Rc<str>, usize>,
}

impl Usage {
    pub fn add(&mut self, place: Place, subject: &Subject, record: &Record) {
        self.bytes += size(place, subject, record);
        for (_, certificate) in record.certificates() {
            let pem = &certificate.pem;
            let whole = pem.leaf.len() + pem.intermediates.len() + pem.key.len();
            self.largest_certificate = self.largest_certificate.max(whole);
        }
        for chain in shared_chains(place, record) {
            let count = self.intermediates.entry(chain.clone()).or_default();
            self.bytes += if *count == 0 { escaped(chain.len()) } else { 0 };
            *count += 1;
        }
    }

    pub fn remove(&mut self, place: Place, subject: &Subject, record: &Record) {
        self.bytes -= size(place, subject, record);
        for chain in shared_chains(place, record) {
            match self.intermediates.get_mut(chain) {
                Some(count @ 2..) => *count -= 1,
                _ => {
                    self.bytes -= self
                        .intermediates
                        .remove(chain)
                        .map_or(0, |_| escaped(chain.len()))
                }
            }
        }
    }
}

/// The main document has the newest certificate in the form of earlier releases, and a sole one only in that form.
fn is_only_mirrored(place: Place, record: &Record) -> bool {
    place == Place::Main && record.certificates().count() == 1
}

fn shared_chains(place: Place, record: &Record) -> impl Iterator<Item = &Rc<str>> {
    let is_shared = !is_only_mirrored(place, record);
    record
        .certificates()
        .filter(move |_| is_shared)
        .map(|(_, certificate)| &certificate.pem.intermediates)
}

/// PEM in a JSON string within a JSON string.
fn escaped(pem: usize) -> usize {
    pem + pem / 32 + 16
}

fn text(text: &str) -> usize {
    text.len() + 3 * text.matches(['"', '\\']).count()
}

fn size(place: Place, subject: &Subject, record: &Record) -> usize {
    let name = subject.domain().map_or(40, |name| name.as_str().len() + 2);
    let lease = record
        .lease
        .as_ref()
        .map_or(0, |lease| 90 + lease.holder.len());
    let challenge = record
        .key_authorization
        .as_ref()
        .map_or(0, |it| 30 + text(it));
    let flags =
        32 * usize::from(record.is_renewal_requested) + 24 * usize::from(record.challenge_turn > 0);
    let head = name + lease + challenge + flags + record.approved.map_or(0, |_| 28) + 24;
    let is_tabled = !is_only_mirrored(place, record);
    let entry = |entry: &Entry| {
        let certificate = entry.certificate.as_ref().filter(|_| is_tabled);
        22 + entry.directory.len()
            + certificate.map_or(0, |it| 280 + escaped(it.pem.leaf.len() + it.pem.key.len()))
            + entry.order.as_ref().map_or(0, |it| {
                60 + text(&it.url) + text(&it.account) + escaped(it.key.len())
            })
            + entry
                .failure
                .as_ref()
                .map_or(0, |it| 150 + text(&it.message))
            + entry
                .brake
                .as_ref()
                .map_or(0, |it| 52 + 24 * it.early.len())
    };
    let own = head + 44 + record.entries.iter().map(entry).sum::<usize>();
    if place != Place::Main {
        return own;
    }
    let mirror = record
        .certificates()
        .next_back()
        .map_or(0, |(entry, certificate)| {
            let pem = certificate.pem.leaf.len()
                + certificate.pem.intermediates.len()
                + certificate.pem.key.len();
            72 + entry.directory.len() + pem + pem / 64
        });
    // Records that only an earlier release has written take no more room than they did.
    head + mirror
        + if record.written == 0 && !is_tabled {
            0
        } else {
            own
        }
}

impl Document {
    /// In bytes, without pauses.
    pub fn size(&self) -> usize {
        let accounts = self
            .accounts
            .iter()
            .map(|(id, credentials)| id.len() + text(credentials) + 8);
        128 + self.usage.bytes + accounts.sum::<usize>()
    }

    pub(super) fn has_room(&self, subject: &Subject) -> bool {
        self.size() <= self.limit(subject)
    }

    /// Whether running orders may need the room that is left.
    pub(super) fn is_crowded(&self, subject: &Subject, now: i64) -> bool {
        let others = self
            .records
            .iter()
            .filter(|(name, record)| record.is_leased(now) && *name != subject);
        self.is_bounded && self.size() + others.count() * self.reserve() > self.limit(subject)
    }

    fn reserve(&self) -> usize {
        escaped(self.usage.largest_certificate.max(CERTIFICATE)) + ORDER
    }

    fn limit(&self, subject: &Subject) -> usize {
        let is_begun = |entry: &Entry| entry.certificate.is_some() || entry.order.is_some();
        let is_new = self
            .get(subject)
            .is_none_or(|record| !record.entries.iter().any(is_begun));
        let room = if self.is_bounded {
            ROOM.saturating_sub(self.reserve())
        } else {
            usize::MAX
        };
        // A file has no maximum size, but each change rewrites it.
        if is_new && (self.is_bounded || self.place == Place::Main) {
            room.min(ROOM_FOR_NEW)
        } else {
            room
        }
    }

    /// Removes the least useful data until the order of `claim` fits. Returns whether it does.
    pub(super) fn make_room(&mut self, claim: &Claim<'_>, now: i64) -> bool {
        while !self.has_room(claim.subject) {
            let idle = || {
                let others = self
                    .records
                    .iter()
                    .filter(|(subject, _)| *subject != claim.subject);
                others.filter(|(_, record)| !record.is_leased(now))
            };
            let victim = unwanted(idle(), claim).or_else(|| failing(idle(), claim));
            let removed = victim.map(|subject| (subject, Record::default()));
            let Some((subject, record)) = removed.or_else(|| idle().find_map(trimmed)) else {
                return false;
            };
            self.put(&subject.clone(), record);
        }
        true
    }
}

type Stored<'a> = (&'a Subject, &'a Rc<Record>);

/// The deleted name whose certificate expires first.
fn unwanted<'a>(
    records: impl Iterator<Item = Stored<'a>>,
    claim: &Claim<'_>,
) -> Option<&'a Subject> {
    let unwanted = records.filter(|(subject, _)| !claim.wanted.contains_key(subject));
    unwanted
        .min_by_key(|(_, record)| record.newest().map(|it| it.not_after))
        .map(|(subject, _)| subject)
}

/// A name without certificate and order, of a namespace that has more of them than that of the claimant. Its next
/// attempt cannot displace the claimant in turn.
fn failing<'a>(
    records: impl Iterator<Item = Stored<'a>>,
    claim: &Claim<'_>,
) -> Option<&'a Subject> {
    let namespace = |subject| claim.wanted.get(subject).map(|request| &request.namespace);
    let mut failing = BTreeMap::<_, Vec<_>>::new();
    for (subject, record) in records {
        if record
            .entries
            .iter()
            .all(|entry| entry.certificate.is_none() && entry.order.is_none())
        {
            failing.entry(namespace(subject)).or_default().push(subject);
        }
    }
    let own = failing.get(&namespace(claim.subject)).map_or(0, Vec::len);
    failing
        .into_values()
        .max_by_key(Vec::len)
        .filter(|most| most.len() > own + 1)?
        .pop()
}

/// The record without replaced certificates and with short messages, if that makes it smaller.
fn trimmed<'a>((subject, record): Stored<'a>) -> Option<(&'a Subject, Record)> {
    let mut trimmed = Record::clone(record);
    let with_certificate = trimmed
        .entries
        .iter_mut()
        .rev()
        .filter(|entry| entry.certificate.is_some());
    with_certificate
        .skip(1)
        .for_each(|entry| entry.certificate = None);
    trimmed
        .failures()
        .for_each(|failure| shorten(&mut failure.message, SHORT_MESSAGE));
    (trimmed != **record).then_some((subject, trimmed))
}
