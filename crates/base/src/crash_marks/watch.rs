//! Samples the marks from another thread to detect hangs and to record which mark was set while
//! memory grew. After `SIGKILL`, only that record distinguishes the kernel's OOM killer from a
//! user.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::MARKS;
use super::record::{CrashRecord, Evidence, PROBATION, SLOTS};
use crate::clock::now;

/// Time without progress after which a thread is considered hung.
pub const HANG: Duration = Duration::from_secs(30);
/// The same limit for work on several objects, such as the first compile.
const PARTIAL_HANG: Duration = Duration::from_secs(120);
/// Memory growth in bytes during one mark that makes its object a suspect, or the cause if memory
/// is nearly exhausted.
const SUSPICIOUS: u64 = 8 << 20;
/// Memory growth that always makes the object the cause.
const EXCESSIVE: u64 = 128 << 20;
/// Sampling intervals while marks are set, and while none is.
const BUSY: Duration = Duration::from_millis(10);
const IDLE: Duration = Duration::from_secs(1);

/// The memory use of the process and its limit, in bytes.
#[derive(Clone, Copy)]
pub struct MemoryUse {
    pub used: u64,
    pub limit: Option<u64>,
}

impl MemoryUse {
    fn evidence_since(self, baseline: u64) -> Evidence {
        let growth = self.used.saturating_sub(baseline);
        let is_scarce = self.limit.is_some_and(|limit| self.used >= limit / 4 * 3);
        let cause_threshold = if is_scarce { SUSPICIOUS } else { EXCESSIVE };
        Evidence {
            grew: growth >= SUSPICIOUS,
            is_cause: growth >= cause_threshold,
        }
    }
}

/// The activity of the marking threads since the last sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkActivity {
    Idle,
    Applying,
    /// The mark is recorded as the cause: the caller must end the process.
    Hangs,
}

/// The watchdog's view of the marks: it compares each sample with the previous one.
pub struct MarkWatch {
    record: CrashRecord<'static>,
    seen: [SlotSample; SLOTS],
}

/// The previous sample of a slot.
#[derive(Clone, Copy, Default)]
struct SlotSample {
    id: u64,
    steps: u64,
    without_progress: Duration,
    /// Memory use when `id` was first seen.
    baseline: u64,
}

impl MarkWatch {
    /// Makes the calling thread the watcher. Returns `None` before [`install`](super::install).
    pub fn new() -> Option<Self> {
        let marks = MARKS.get()?;
        marks.watcher.get_or_init(std::thread::current);
        Some(Self {
            record: marks.record,
            seen: [SlotSample::default(); SLOTS],
        })
    }

    /// Blocks until the next sample is due.
    pub fn wait(&self, last: MarkActivity) {
        let (Some(marks), MarkActivity::Idle) = (MARKS.get(), last) else {
            std::thread::sleep(BUSY);
            return;
        };

        // A version that survives its retry is forgotten, so a later crash does not count as a
        // repeat.
        marks.retain(|refusal| refusal.retry_at.is_none_or(|at| now() < at + 2 * PROBATION));
        marks.is_parked.store(true, Relaxed);
        std::thread::park_timeout(IDLE);
    }

    /// Compares each slot with its last sample, `elapsed` ago. Blames a mark that has made no
    /// progress for too long, and records how much memory has grown during each of the others.
    pub fn sample(&mut self, elapsed: Duration, memory: impl Fn() -> MemoryUse) -> MarkActivity {
        let mut activity = MarkActivity::Idle;
        for (slot, seen) in self.record.slots().zip(&mut self.seen) {
            let id = slot.version().id;
            let steps = slot.steps();
            let has_progressed = std::mem::replace(&mut seen.steps, steps) != steps;
            let is_same = std::mem::replace(&mut seen.id, id) == id;

            // ID 0 is a free slot. A slot gets its ID before it counts the first step, so a new ID
            // is progress too.
            let is_stuck = id != 0 && is_same && !has_progressed;
            seen.without_progress = if is_stuck {
                seen.without_progress + elapsed
            } else {
                Duration::ZERO
            };

            // The slot is free, so the memory growth that was recorded as evidence against its last
            // object no longer applies.
            if id == 0 {
                slot.set_evidence(id, Evidence::default());
                // A mark was set and released between two samples.
                if has_progressed {
                    activity = MarkActivity::Applying;
                }
                continue;
            }

            // Work on several objects, such as the first compile, legitimately takes longer.
            let timeout = if slot.is_partial() {
                PARTIAL_HANG
            } else {
                HANG
            };
            if seen.without_progress >= timeout {
                slot.mark_as_crash_cause();
                return MarkActivity::Hangs;
            }

            let memory = memory();

            // Growth is measured from the first sample of each mark.
            if !is_same {
                seen.baseline = memory.used;
            }
            slot.set_evidence(id, memory.evidence_since(seen.baseline));
            activity = MarkActivity::Applying;
        }
        activity
    }
}

#[cfg(test)]
mod tests {
    use super::super::ProcessExit;
    use super::super::record::tests::{after, marked};
    use super::*;

    fn watch(record: CrashRecord<'static>) -> MarkWatch {
        MarkWatch {
            record,
            seen: [SlotSample::default(); SLOTS],
        }
    }

    fn using(mebibytes: u64, limit: Option<u64>) -> impl Fn() -> MemoryUse {
        move || MemoryUse {
            used: mebibytes << 20,
            limit: limit.map(|limit| limit << 20),
        }
    }

    #[test]
    fn slow_progress_is_not_a_hang() {
        let record = marked(&[], &[1]);
        let mut watch = watch(record);
        for _ in 0..10 {
            record.slots().next().unwrap().count_step();
            assert_eq!(watch.sample(HANG, using(0, None)), MarkActivity::Applying);
        }
        assert_eq!(
            watch.sample(HANG / 2, using(0, None)),
            MarkActivity::Applying
        );
        assert_eq!(watch.sample(HANG / 2, using(0, None)), MarkActivity::Hangs);
        assert_eq!(after(record, ProcessExit::Killed), [(1, None)]);
    }

    #[test]
    fn idle_time_before_a_mark_is_not_a_hang() {
        let record = marked(&[], &[]);
        let mut watch = watch(record);
        assert_eq!(
            watch.sample(PARTIAL_HANG, using(0, None)),
            MarkActivity::Idle
        );
        record.acquire_slot().unwrap();
        assert_eq!(watch.sample(BUSY, using(0, None)), MarkActivity::Applying);
    }

    #[test]
    fn a_kill_is_certain_only_if_the_object_exhausted_memory() {
        for (from, to, limit, retry) in [
            (20, 60, Some(256), Some(30)),
            (250, 251, Some(256), Some(0)),
            (180, 240, Some(256), None),
            (20, 200, None, None),
        ] {
            let record = marked(&[], &[1]);
            let mut watch = watch(record);
            [from, to]
                .into_iter()
                .for_each(|used| _ = watch.sample(BUSY, using(used, limit)));
            assert_eq!(
                after(record, ProcessExit::Killed),
                [(1, retry)],
                "{from} to {to} MiB"
            );
        }
    }

    #[test]
    fn progressing_threads_are_not_blamed_for_growth() {
        let record = marked(&[], &[1, 2]);
        let mut watch = watch(record);
        watch.sample(BUSY, using(20, None));
        record
            .slots()
            .next()
            .unwrap()
            .set(super::super::ContentVersion { id: 3, digest: 7 }, false);
        watch.sample(BUSY, using(40, None));
        assert_eq!(after(record, ProcessExit::Fault), [(2, None)]);
    }
}
