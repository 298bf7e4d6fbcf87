//! Read buffer that all connections of a thread share, so that those without data hold no memory.

use std::cell::RefCell;

/// Bytes per read.
const SIZE: usize = 64 * 1024;

thread_local! {
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; SIZE].into());
}

/// `read` must not call this function again.
pub fn with_scratch<T>(read: impl FnOnce(&mut [u8]) -> T) -> T {
    BUFFER.with_borrow_mut(|buffer| read(buffer))
}
