//! The object to blame if the generation dies in a compile, wherever the compiler has no more precise mark.

use portcullis_base::crash_marks::{self, Blame, Content, Mark};
use portcullis_store::Event;

/// Among several changes, a smaller object is not a likely cause. In bytes.
const MIN_SIZE: usize = 16 << 10;

/// The changes since the last compile.
#[derive(Default)]
pub(super) struct Suspects {
    count: usize,
    largest: Option<Content>,
}

impl Suspects {
    /// Returns the mark for storing the event.
    pub fn add(&mut self, event: &Event) -> Option<Mark> {
        self.count += 1;
        if let Event::Delete(kind, name) = event {
            crash_marks::forget(*kind, name);
        }
        let (Event::Apply(object) | Event::Close(object)) = event else {
            return None;
        };
        let content = crash_marks::admitted(object.kind(), &object.metadata().name)?;
        self.largest = self
            .largest
            .into_iter()
            .chain([content])
            .max_by_key(|it| it.size);
        Some(Mark::new(content.version, Blame::Full))
    }

    /// Returns the mark for compiling the changes.
    pub fn take(&mut self) -> Option<Mark> {
        let Self { count, largest } = std::mem::take(self);
        let largest = largest.filter(|it| count == 1 || it.size >= MIN_SIZE)?;
        Some(Mark::new(
            largest.version,
            if count == 1 {
                Blame::Pinned
            } else {
                Blame::Partial
            },
        ))
    }
}
