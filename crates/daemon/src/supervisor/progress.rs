//! A generation's progress, in memory that it shares with the supervisor. An update takes one write
//! and wakes no process, whereas a message would cost as much as the rest of a small configuration
//! change.
//!
//! The supervisor creates one for each generation, sends it with the start message, and reads it
//! when the next generation starts, even after a crash. The numbers never decrease.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;

use portcullis_settings::ChangeCounts;
use serde::{Deserialize, Serialize};

use super::memory;

/// The anonymous memory that holds a [`GenerationProgress`].
#[derive(Debug)]
pub struct SharedProgress(File);

/// Counts of the snapshots and configuration changes so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GenerationProgress {
    /// Revision of the last published snapshot.
    pub revision: u64,
    pub changes: ChangeCounts,
}

const SIZE: usize = 32;
/// The maximum number of reads while the value keeps changing.
const MAX_READS: usize = 8;

impl SharedProgress {
    pub fn new() -> io::Result<Self> {
        memory::create("portcullis-ledger", &[0; SIZE]).map(Self)
    }

    pub fn write(&self, entry: &GenerationProgress) -> io::Result<()> {
        let ChangeCounts {
            dynamic,
            restart,
            rejected,
        } = entry.changes;
        let numbers = [entry.revision, dynamic, restart, rejected];
        let mut bytes = [0; SIZE];
        for (place, number) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            place.copy_from_slice(&number.to_ne_bytes());
        }
        self.0.write_all_at(&bytes, 0)
    }

    pub fn read(&self) -> io::Result<GenerationProgress> {
        let mut last = self.read_once()?;
        // A read can overlap a write: repeat it until two reads are equal.
        for _ in 1..MAX_READS {
            let again = self.read_once()?;
            if again == last {
                break;
            }
            last = again;
        }
        Ok(last)
    }

    fn read_once(&self) -> io::Result<GenerationProgress> {
        let mut numbers = [[0; 8]; SIZE / 8];
        self.0.read_exact_at(numbers.as_flattened_mut(), 0)?;
        let [revision, dynamic, restart, rejected] = numbers.map(u64::from_ne_bytes);
        Ok(GenerationProgress {
            revision,
            changes: ChangeCounts {
                dynamic,
                restart,
                rejected,
            },
        })
    }
}

impl GenerationProgress {
    pub fn max(self, other: Self) -> Self {
        Self {
            revision: self.revision.max(other.revision),
            changes: self.changes.max(other.changes),
        }
    }
}

impl AsFd for SharedProgress {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<OwnedFd> for SharedProgress {
    fn from(memory: OwnedFd) -> Self {
        Self(memory.into())
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn progress_is_shared_between_processes() {
        let ours = SharedProgress::new().unwrap();
        let theirs = SharedProgress::from(ours.as_fd().try_clone_to_owned().unwrap());
        assert_eq!(ours.read().unwrap(), GenerationProgress::default());
        for revision in [1, u64::MAX] {
            let entry = GenerationProgress {
                revision,
                changes: ChangeCounts {
                    dynamic: revision / 2,
                    restart: 2,
                    rejected: 1,
                },
            };
            theirs.write(&entry).unwrap();
            assert_eq!(ours.read().unwrap(), entry);
        }
    }

    #[test]
    fn max_takes_the_larger_of_each_number() {
        let entry = |revision, dynamic, restart| GenerationProgress {
            revision,
            changes: ChangeCounts {
                dynamic,
                restart,
                rejected: restart,
            },
        };
        assert_eq!(entry(5, 1, 9).max(entry(4, 8, 2)), entry(5, 8, 9));
    }

    #[test]
    fn memory_of_another_size_is_an_error() {
        let empty = memfd_create("empty", MemfdFlags::CLOEXEC).unwrap();
        assert!(SharedProgress::from(empty).read().is_err());
    }
}
