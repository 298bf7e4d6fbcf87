//! Reads and decodes many new manifests on several threads, because this is most of the work of the
//! first scan.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use super::super::{content, read};
use super::{RankedFileGroup, Tree};

/// More threads gain little, because one thread applies the results.
const MAX_THREADS: usize = 4;
/// The minimum number of files per thread.
const MIN_FILES: usize = 32;

impl Tree {
    /// Applies the new manifests among `places`, and returns the file groups that must still be
    /// checked.
    pub(super) fn add_new_manifests(
        &mut self,
        places: &[Arc<RankedFileGroup>],
        now: Instant,
    ) -> Vec<Arc<RankedFileGroup>> {
        let (new, mut others): (Vec<_>, Vec<_>) = places
            .iter()
            .cloned()
            .partition(|place| self.is_new_manifest(place));
        let decoded = map(&new, |place| {
            let (contents, stamps) = read::read(&place.unit).ok()?;
            let content = content::decode(&place.unit, &contents, &self.namespace, &self.hasher);
            Some((content, stamps, content::digest(&contents, &self.hasher)))
        });

        for (place, decoded) in new.into_iter().zip(decoded) {
            let Some((content, stamps, digest)) = decoded else {
                // The regular check reads the file again, and reports the error.
                others.push(place);
                continue;
            };
            self.folders.add(&place);
            self.schedule.mark_present(&place);
            self.receive(&place, content, stamps, Some(digest), now);
        }
        others
    }

    fn is_new_manifest(&self, place: &Arc<RankedFileGroup>) -> bool {
        place.unit.is_manifest()
            && !self.is_mounted()
            && !self.units.contains_key(place)
            && !self.schedule.is_being_written(&place.unit)
            && self.is_tracked(place)
    }
}

/// Converts `items` on several threads, if there are enough of them.
///
/// The order is kept. The calling thread takes the first share, and any share for which no thread
/// can be started.
fn map<T: Sync, R: Send>(items: &[T], convert: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let convert_all = |share: &[T]| share.iter().map(&convert).collect::<Vec<_>>();

    // A thread only pays off with `MIN_FILES` items, and splitting takes at least two.
    if items.len() < 2 * MIN_FILES {
        return convert_all(items);
    }

    let threads = thread::available_parallelism()
        .map_or(1, usize::from)
        .min(MAX_THREADS);
    let length = items.len().div_ceil(threads).max(MIN_FILES);
    let (first, rest) = items.split_at(length);

    thread::scope(|scope| {
        let spawn = |share| {
            (
                share,
                thread::Builder::new().spawn_scoped(scope, move || convert_all(share)),
            )
        };
        let started: Vec<_> = rest.chunks(length).map(spawn).collect();

        let mut results = convert_all(first);
        for (share, thread) in started {
            results.extend(match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(_) => convert_all(share),
            });
        }
        results
    })
}
