//! Marks the object that each thread is applying, in memory that outlives the process. If the
//! process dies, the next one refuses that version of the object
//! (`docs/adr/0048-objects-that-crash-a-generation.md`).
//!
//! Sources call [`admit`] before they decode an object; later steps call [`mark`]. A mark costs a
//! lookup and a few stores. Until [`install`] is called, as in commands, nothing is marked or
//! refused.

mod record;
mod watch;

use std::cell::Cell;
use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher};
use std::marker::PhantomData;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::Thread;

use ahash::HashMap;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::clock::{Timestamp, now};
use crate::names::kind::Kind;
use crate::names::object::ObjectName;
use record::MarkSlot;
pub use record::{CrashRecord, PROBATION, ProcessExit, WORDS, merge};
pub use watch::{HANG, MarkActivity, MarkWatch, MemoryUse};

/// One version of an object or a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ContentVersion {
    /// A hash of the object's identity. It is never 0, which marks a free slot.
    id: u64,
    digest: u64,
}

/// A version that is refused because an earlier process crashed while applying it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedVersion {
    pub version: ContentVersion,
    /// When the version is tried again. `None` if it is known to be the cause.
    pub retry_at: Option<Timestamp>,
}

/// A version, with the size of its content in bytes.
#[derive(Clone, Copy, Default)]
pub struct SizedVersion {
    pub version: ContentVersion,
    pub size: usize,
}

struct Marks {
    record: CrashRecord<'static>,
    state: Mutex<MarksState>,
    watcher: OnceLock<Thread>,
    /// The watcher thread is parked until the next mark.
    is_parked: AtomicBool,
}

#[derive(Default)]
struct MarksState {
    /// Digest and size of the last admitted version, by id.
    admitted: HashMap<u64, (u64, usize)>,
    refusals: Vec<RefusedVersion>,
    /// The ids of objects that are never refused.
    exempt: Vec<u64>,
}

/// The innermost mark of a thread.
#[derive(Clone, Copy)]
struct CurrentMark {
    slot: MarkSlot<'static>,
    is_pinned: bool,
}

static MARKS: OnceLock<Marks> = OnceLock::new();

thread_local! {
    static CURRENT: Cell<Option<CurrentMark>> = const { Cell::new(None) };
}

/// Starts recording marks in `words`. Later calls have no effect.
pub fn install(words: &'static [AtomicU64; WORDS], refusals: Vec<RefusedVersion>) {
    MARKS.get_or_init(|| {
        let record = CrashRecord::new(words);
        record.reset(&refusals);
        let state = Mutex::new(MarksState {
            refusals,
            ..MarksState::default()
        });
        Marks {
            record,
            state,
            watcher: OnceLock::new(),
            is_parked: AtomicBool::new(false),
        }
    });
}

impl Marks {
    fn state(&self) -> MutexGuard<'_, MarksState> {
        self.state.lock()
    }

    fn wake_watcher(&self) {
        if self.is_parked.load(Relaxed)
            && self.is_parked.swap(false, Relaxed)
            && let Some(watcher) = self.watcher.get()
        {
            watcher.unpark();
        }
    }

    fn retain(&self, keep: impl Fn(&RefusedVersion) -> bool) {
        let refusals = &mut self.state().refusals;
        if !refusals.iter().all(&keep) {
            refusals.retain(keep);
            self.record.set_refusals(refusals);
        }
    }
}

/// Hashes an identity with SipHash, so that a tenant cannot choose a name that collides with
/// another object's ID.
fn id_of(identity: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    identity.hash(&mut hasher);
    hasher.finish().max(1)
}

impl SizedVersion {
    /// Identifies a version by its `identity` and by the content that `hash` writes. `hash` must
    /// give the same result for the same version in every process.
    pub fn of(identity: impl Hash, hash: impl FnOnce(&mut ContentHasher)) -> Self {
        if MARKS.get().is_none() {
            return Self::default();
        }

        let mut digest = ContentHasher {
            hasher: ahash::RandomState::with_seeds(1, 2, 3, 4).build_hasher(),
            size: 0,
        };
        hash(&mut digest);
        Self {
            version: ContentVersion {
                id: id_of(identity),
                digest: digest.finish(),
            },
            size: digest.size,
        }
    }

    /// Returns the identity of a reduced form of the same object, which is refused separately.
    pub fn reduced(self) -> Self {
        Self {
            version: ContentVersion {
                digest: !self.version.digest,
                ..self.version
            },
            size: 0,
        }
    }
}

/// A hasher that counts its input.
pub struct ContentHasher {
    hasher: ahash::AHasher,
    size: usize,
}

impl Hasher for ContentHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.size += bytes.len();
        self.hasher.write(bytes);
    }

    fn finish(&self) -> u64 {
        self.hasher.finish()
    }
}

/// Marks a text that is about to be parsed.
///
/// # Errors
/// This version crashed an earlier process.
pub fn admit_text(content: SizedVersion) -> Result<CrashMark, RefusedVersion> {
    let Some(marks) = MARKS.get() else {
        return Ok(CrashMark::NONE);
    };
    match marks.state().refusal(content.version) {
        Some(refusal) => Err(refusal),
        None => Ok(CrashMark::new(content.version, Blame::Full)),
    }
}

/// Marks an object that is about to be decoded, and records its version for [`mark`]. Its identity
/// is its kind and name.
///
/// # Errors
/// This version crashed an earlier process.
pub fn admit(content: SizedVersion) -> Result<CrashMark, RefusedVersion> {
    let Some(marks) = MARKS.get() else {
        return Ok(CrashMark::NONE);
    };

    let mut state = marks.state();
    if let Some(refusal) = state.refusal(content.version) {
        return Err(refusal);
    }

    state
        .admitted
        .insert(content.version.id, (content.version.digest, content.size));
    Ok(CrashMark::new(content.version, Blame::Full))
}

impl MarksState {
    fn refusal(&self, version: ContentVersion) -> Option<RefusedVersion> {
        let refusal = self
            .refusals
            .iter()
            .find(|refusal| refusal.version == version)?;
        let is_in_effect = refusal.retry_at.is_none_or(|at| now() < at);
        (is_in_effect && !self.exempt.contains(&version.id)).then_some(*refusal)
    }
}

/// Returns the last admitted version of an object.
pub fn admitted(kind: Kind, name: &ObjectName) -> Option<SizedVersion> {
    let marks = MARKS.get()?;
    let id = id_of((kind, name));
    let (digest, size) = *marks.state().admitted.get(&id)?;
    Some(SizedVersion {
        version: ContentVersion { id, digest },
        size,
    })
}

/// Forgets a deleted object.
pub fn forget(kind: Kind, name: &ObjectName) {
    if let Some(marks) = MARKS.get() {
        marks.state().admitted.remove(&id_of((kind, name)));
    }
}

/// Ends the refusal of a version that no longer exists.
pub fn lift_refusal(version: ContentVersion) {
    if let Some(marks) = MARKS.get() {
        marks.retain(|refusal| refusal.version != version);
    }
}

/// Sets the objects that are never refused.
pub fn exempt(objects: impl IntoIterator<Item = (Kind, ObjectName)>) {
    if let Some(marks) = MARKS.get() {
        marks.state().exempt = objects.into_iter().map(id_of).collect();
    }
}

/// How strongly a crash during a mark implicates the marked object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// The work is for this object alone.
    Full,
    /// The work is for several objects, of which this is the most likely cause.
    Partial,
    /// All work is caused by this object: inner marks do not replace it.
    Pinned,
}

/// Marks an admitted object.
pub fn mark(kind: Kind, name: &ObjectName, blame: Blame) -> CrashMark {
    admitted(kind, name).map_or(CrashMark::NONE, |content| {
        CrashMark::new(content.version, blame)
    })
}

/// Marks work that cannot be attributed to a stored object.
pub fn mark_foreign_work() -> CrashMark {
    CrashMark::new(
        ContentVersion {
            id: record::NO_OBJECT,
            digest: 0,
        },
        Blame::Pinned,
    )
}

/// Restores the outer mark of its thread when dropped. Must not be held across an `await`.
#[must_use]
pub struct CrashMark {
    restore: Option<(MarkSlot<'static>, OuterMark)>,
    _thread: PhantomData<*const ()>,
}

/// The mark that the thread had before this one.
enum OuterMark {
    None,
    Mark {
        version: ContentVersion,
        is_partial: bool,
    },
    Pinned,
}

impl CrashMark {
    const NONE: Self = Self {
        restore: None,
        _thread: PhantomData,
    };

    /// Marks `version` as the work of this thread until the result is dropped, so that a crash or a
    /// hang can be blamed on that object. Marks nest: an inner one uses the slot of the outer one,
    /// and restores it afterwards.
    pub fn new(version: ContentVersion, blame: Blame) -> Self {
        // Only the running gateway keeps a record of marks. CLI commands have none.
        let Some(marks) = MARKS.get() else {
            return Self::NONE;
        };

        let (slot, outer) = match CURRENT.get() {
            Some(current) if current.is_pinned => (current.slot, OuterMark::Pinned),
            Some(CurrentMark { slot, .. }) => {
                let outer = OuterMark::Mark {
                    version: slot.version(),
                    is_partial: slot.is_partial(),
                };
                (slot, outer)
            }
            None => {
                // If all slots are taken, the work proceeds unmarked.
                let Some(slot) = marks.record.acquire_slot() else {
                    return Self::NONE;
                };
                marks.wake_watcher();
                (slot, OuterMark::None)
            }
        };

        // A pinned mark says that all inner work is caused by its object, so the blame stays there.
        // The watcher, which detects hangs, must still see progress.
        slot.count_step();
        if !matches!(outer, OuterMark::Pinned) {
            slot.set(version, blame == Blame::Partial);
            CURRENT.set(Some(CurrentMark {
                slot,
                is_pinned: blame == Blame::Pinned,
            }));
        }
        Self {
            restore: Some((slot, outer)),
            _thread: PhantomData,
        }
    }
}

impl Drop for CrashMark {
    fn drop(&mut self) {
        let Some((slot, outer)) = self.restore.take() else {
            return;
        };

        // Unwinding would erase the mark, and might stop only the source's task. Aborting lets the
        // next process refuse the object.
        if std::thread::panicking() {
            slot.mark_as_crash_cause();
            std::process::abort();
        }

        match outer {
            OuterMark::Pinned => {}
            OuterMark::Mark {
                version,
                is_partial,
            } => {
                slot.set(version, is_partial);
                CURRENT.set(Some(CurrentMark {
                    slot,
                    is_pinned: false,
                }));
            }
            OuterMark::None => {
                slot.release();
                CURRENT.set(None);
            }
        }
    }
}

/// Refuses the version that `work` marks, as if an earlier process had crashed during that mark.
#[cfg(any(test, feature = "testing"))]
pub fn refuse_as_if_crashed(retry_at: Option<Timestamp>, work: impl FnOnce() -> CrashMark) {
    static MEMORY: [AtomicU64; WORDS] = [const { AtomicU64::new(0) }; WORDS];
    install(&MEMORY, Vec::new());
    let _mark = work();
    if let (Some(marks), Some(CurrentMark { slot, .. })) = (MARKS.get(), CURRENT.get()) {
        marks.state().refusals.push(RefusedVersion {
            version: slot.version(),
            retry_at,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(name: &ObjectName, text: &str) -> SizedVersion {
        refuse_as_if_crashed(None, || CrashMark::NONE);
        SizedVersion::of((Kind::Ingress, name), |digest| text.hash(digest))
    }

    fn current() -> Option<ContentVersion> {
        CURRENT.get().map(|CurrentMark { slot, .. }| slot.version())
    }

    #[test]
    fn inner_mark_replaces_unpinned_outer_mark() {
        let names = ["outer", "inner"].map(|name| ObjectName::new("nested", name));
        let [outer, inner] = names.each_ref().map(|name| content(name, ""));
        assert!(admit(outer).is_ok());
        assert!(admit(inner).is_ok());
        for (blame, expected) in [(Blame::Partial, inner), (Blame::Pinned, outer)] {
            let _outer = mark(Kind::Ingress, &names[0], blame);
            let nested = mark(Kind::Ingress, &names[1], Blame::Full);
            assert_eq!(current(), Some(expected.version));
            drop(nested);
            assert_eq!(current(), Some(outer.version));
        }
        assert_eq!(current(), None);
    }

    #[test]
    fn version_is_refused_until_lifted_or_retried() {
        let name = ObjectName::new("refused", "web");
        let [bad, retried, good] = ["bad", "retried", "good"].map(|text| content(&name, text));
        refuse_as_if_crashed(None, || admit(bad).unwrap());
        refuse_as_if_crashed(Some(now()), || admit(retried).unwrap());
        assert_eq!(
            [bad, bad.reduced(), retried, good].map(|it| admit(it).is_ok()),
            [false, true, true, true]
        );
        exempt([(Kind::Ingress, name)]);
        assert!(admit(bad).is_ok());
        exempt([]);
        assert!(admit(bad).is_err());
        lift_refusal(bad.version);
        assert!(admit(bad).is_ok());
    }
}
