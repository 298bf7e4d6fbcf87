//! The memory layout of a process's marks and refusals, and the refusals that result from its exit.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use super::{ContentVersion, RefusedVersion};
use crate::clock::Timestamp;

/// The size of a record. Word 0 is `FORMAT`, followed by the slots and then the refusals.
pub const WORDS: usize = 1024;
const FORMAT: u64 = u64::from_le_bytes(*b"marks-01");
/// This exceeds the number of threads that decode concurrently.
pub(super) const SLOTS: usize = 16;
/// One cache line.
const SLOT_WORDS: usize = 8;
const FIRST_REFUSAL: usize = (1 + SLOTS) * SLOT_WORDS;
/// Beyond this number, the oldest refusals are dropped.
const MAX_REFUSALS: usize = 256;
/// The id of work without an object.
pub(super) const NO_OBJECT: u64 = u64::MAX;
/// Seconds for which a version is refused if the cause of the crash is uncertain.
pub const PROBATION: i64 = 30;
/// Seconds between the retries of several suspects, so that another crash has a single suspect.
const STAGGER: i64 = 5;

/// Seconds for which another crash on a suspect counts as a repetition.
const MEMORY: i64 = 3600;

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessExit {
    /// It exited, or the supervisor killed it.
    Intended,
    /// It got `SIGKILL` from the kernel or a user, or ended in an unknown way.
    Killed,
    /// It aborted, or made an invalid memory access.
    Fault,
}

/// The marks and refusals of one process, in memory that survives its death.
#[derive(Clone, Copy)]
pub struct CrashRecord<'a>(&'a [AtomicU64; WORDS]);

/// The mark of one thread.
#[derive(Clone, Copy)]
pub(super) struct MarkSlot<'a>(&'a [AtomicU64; SLOT_WORDS]);

/// How strongly memory growth during a mark implicates the marked object.
#[derive(Clone, Copy, Default)]
pub(super) struct Evidence {
    pub grew: bool,
    pub is_cause: bool,
}

// These are the indexes of a slot's words.

/// The id of the marked object, or 0 if the slot is free.
const ID: usize = 0;
const DIGEST: usize = 1;
const IS_PARTIAL: usize = 2;
const STEPS: usize = 3;
/// The ID of the object that was marked while memory grew.
const GREW: usize = 4;
/// The ID of the object that is known to have caused the crash.
const CAUSE: usize = 5;

impl MarkSlot<'_> {
    pub fn version(self) -> ContentVersion {
        ContentVersion {
            id: self.0[ID].load(Relaxed),
            digest: self.0[DIGEST].load(Relaxed),
        }
    }

    pub fn is_partial(self) -> bool {
        self.0[IS_PARTIAL].load(Relaxed) != 0
    }

    pub fn steps(self) -> u64 {
        self.0[STEPS].load(Relaxed)
    }

    pub fn set(self, version: ContentVersion, is_partial: bool) {
        self.0[DIGEST].store(version.digest, Relaxed);
        self.0[IS_PARTIAL].store(is_partial.into(), Relaxed);
        self.0[ID].store(version.id, Relaxed);
    }

    pub fn count_step(self) {
        self.0[STEPS].store(self.steps().wrapping_add(1), Relaxed);
    }

    pub fn release(self) {
        self.0[ID].store(0, Release);
    }

    pub fn mark_as_crash_cause(self) {
        self.0[CAUSE].store(self.version().id, Relaxed);
    }

    /// Records the evidence from memory use against `id`.
    pub fn set_evidence(self, id: u64, evidence: Evidence) {
        for (word, applies) in [(GREW, evidence.grew), (CAUSE, evidence.is_cause)] {
            let value = if applies { id } else { 0 };
            // Skipping an equal value keeps the page clean, so the kernel need not write it back.
            if self.0[word].load(Relaxed) != value {
                self.0[word].store(value, Relaxed);
            }
        }
    }

    fn has(self, evidence: usize) -> bool {
        self.0[evidence].load(Relaxed) == self.version().id
    }
}

impl<'a> CrashRecord<'a> {
    pub fn new(words: &'a [AtomicU64; WORDS]) -> Self {
        Self(words)
    }

    pub(super) fn slots(self) -> impl Iterator<Item = MarkSlot<'a>> {
        self.0[SLOT_WORDS..FIRST_REFUSAL]
            .as_chunks()
            .0
            .iter()
            .map(MarkSlot)
    }

    pub(super) fn acquire_slot(self) -> Option<MarkSlot<'a>> {
        self.slots().find(|slot| {
            slot.0[ID]
                .compare_exchange(0, NO_OBJECT, Acquire, Relaxed)
                .is_ok()
        })
    }

    /// Removes all marks, and sets the refusals.
    pub fn reset(self, refusals: &[RefusedVersion]) {
        for slot in self.slots() {
            slot.release();
        }
        self.set_refusals(refusals);
        self.0[0].store(FORMAT, Relaxed);
    }

    /// Returns the refusal rows. Each has an ID, a digest, and the retry time or 0.
    fn rows(self) -> &'a [[AtomicU64; 3]] {
        &self.0[FIRST_REFUSAL..].as_chunks().0[..MAX_REFUSALS]
    }

    pub(super) fn set_refusals(self, refusals: &[RefusedVersion]) {
        for (index, row) in self.rows().iter().enumerate() {
            let words = match refusals.get(index) {
                Some(RefusedVersion { version, retry_at }) => [
                    version.id,
                    version.digest,
                    retry_at.map_or(0, Timestamp::unix).cast_unsigned(),
                ],
                None => [0; 3],
            };
            for (place, word) in row.iter().zip(words) {
                place.store(word, Relaxed);
            }
        }
    }

    fn stored_refusals(self, now: Timestamp) -> Vec<RefusedVersion> {
        // A retry can only be later than this if the clock was set back.
        let latest_retry = now + PROBATION + STAGGER * SLOTS as i64;
        self.rows()
            .iter()
            .map(|row| row.each_ref().map(|word| word.load(Relaxed)))
            .filter(|[id, ..]| *id != 0)
            .map(|[id, digest, retry_at]| RefusedVersion {
                version: ContentVersion { id, digest },
                retry_at: (retry_at != 0)
                    .then(|| Timestamp::from_unix(retry_at.cast_signed()).min(latest_retry)),
            })
            .collect()
    }

    /// Returns the marks that were set when the process died, narrowed down by the watcher's
    /// evidence.
    fn suspects(self) -> Vec<MarkSlot<'a>> {
        let mut suspects: Vec<_> = self.slots().filter(|slot| slot.version().id != 0).collect();
        for evidence in [CAUSE, GREW] {
            if suspects.iter().any(|slot| slot.has(evidence)) {
                suspects.retain(|slot| slot.has(evidence));
            }
        }
        suspects
    }

    /// Returns the refusals for the next process: this process's refusals, plus any that result
    /// from its marks.
    pub fn refusals_after(self, exit: ProcessExit, now: Timestamp) -> Vec<RefusedVersion> {
        // The process never initialized the record, or used another layout.
        if self.0[0].load(Relaxed) != FORMAT {
            return Vec::new();
        }

        let mut refusals = self.stored_refusals(now);
        if exit == ProcessExit::Intended {
            return refusals;
        }

        // Work without an object cannot be refused, but it casts doubt on the other suspects.
        let mut suspects = self.suspects();
        let is_sole = suspects.len() == 1;
        suspects.retain(|slot| slot.version().id != NO_OBJECT);

        for (place, slot) in (0..).zip(suspects) {
            let version = slot.version();
            let is_repeated = refusals.iter().any(|known| {
                known.version == version && known.retry_at.is_none_or(|at| now - at < MEMORY)
            });
            let has_evidence = slot.has(CAUSE) || exit == ProcessExit::Fault;
            let retry_at = if is_sole && (is_repeated || has_evidence && !slot.is_partial()) {
                None
            } else if is_repeated || has_evidence || slot.has(GREW) {
                // Suspects are retried at different times, so that another crash has only one.
                Some(now + PROBATION + STAGGER * place)
            } else {
                // Anyone may have sent the kill. This refusal is already over, and only remembers
                // the suspect.
                Some(now)
            };
            merge(&mut refusals, [RefusedVersion { version, retry_at }]);
        }
        refusals
    }
}

/// Adds refusals. If two have the same version, the longer one wins.
pub fn merge(refusals: &mut Vec<RefusedVersion>, others: impl IntoIterator<Item = RefusedVersion>) {
    for other in others {
        match refusals
            .iter_mut()
            .find(|known| known.version == other.version)
        {
            Some(known) => {
                known.retry_at = match (known.retry_at, other.retry_at) {
                    (Some(known), Some(other)) => Some(known.max(other)),
                    _ => None,
                };
            }
            None => refusals.push(other),
        }
    }
    refusals.drain(..refusals.len().saturating_sub(MAX_REFUSALS));
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub const NOW: Timestamp = Timestamp::from_unix(1_900_000_000);

    /// Returns a record with a mark for each ID.
    pub fn marked(refusals: &[RefusedVersion], ids: &[u64]) -> CrashRecord<'static> {
        let record = CrashRecord::new(Box::leak(Box::new([const { AtomicU64::new(0) }; WORDS])));
        record.reset(refusals);
        ids.iter().for_each(|id| {
            record
                .acquire_slot()
                .unwrap()
                .set(ContentVersion { id: *id, digest: 7 }, false)
        });
        record
    }

    /// Returns the refused IDs, each with the seconds until its retry.
    pub fn after(record: CrashRecord<'_>, exit: ProcessExit) -> Vec<(u64, Option<i64>)> {
        record
            .refusals_after(exit, NOW)
            .iter()
            .map(|it| (it.version.id, it.retry_at.map(|at| at - NOW)))
            .collect()
    }

    #[test]
    fn only_a_certain_cause_is_refused_without_a_retry() {
        assert_eq!(after(marked(&[], &[]), ProcessExit::Fault), []);
        assert_eq!(after(marked(&[], &[NO_OBJECT]), ProcessExit::Fault), []);
        assert_eq!(after(marked(&[], &[1]), ProcessExit::Intended), []);
        assert_eq!(after(marked(&[], &[1]), ProcessExit::Fault), [(1, None)]);
        assert_eq!(
            after(marked(&[], &[1]), ProcessExit::Killed),
            [(1, Some(0))]
        );
        assert_eq!(
            after(marked(&[], &[1, 2]), ProcessExit::Fault),
            [(1, Some(30)), (2, Some(35))]
        );
        let partial = marked(&[], &[]);
        partial
            .acquire_slot()
            .unwrap()
            .set(ContentVersion { id: 1, digest: 7 }, true);
        assert_eq!(after(partial, ProcessExit::Fault), [(1, Some(30))]);
    }

    #[test]
    fn a_second_crash_is_certain_and_refusals_are_inherited() {
        let first = marked(&[], &[1, 2]).refusals_after(ProcessExit::Killed, NOW);
        assert_eq!(
            after(marked(&first, &[2]), ProcessExit::Killed),
            [(1, Some(0)), (2, None)]
        );
        assert_eq!(
            after(marked(&first, &[1, 2]), ProcessExit::Killed),
            [(1, Some(30)), (2, Some(35))]
        );

        let old = marked(&[], &[1]).refusals_after(ProcessExit::Killed, NOW + -MEMORY);
        assert_eq!(
            after(marked(&old, &[1]), ProcessExit::Killed),
            [(1, Some(0))]
        );
    }

    #[test]
    fn oldest_refusals_are_dropped_at_the_limit() {
        let refusal = |id| RefusedVersion {
            version: ContentVersion { id, digest: 7 },
            retry_at: None,
        };
        let full: Vec<_> = (1..=256).map(refusal).collect();
        let refusals = marked(&full, &[257]).refusals_after(ProcessExit::Fault, NOW);
        assert!(refusals.into_iter().eq((2..=257).map(refusal)));
    }
}
