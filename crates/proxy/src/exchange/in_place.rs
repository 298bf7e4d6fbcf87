//! Boxing of large futures.

use std::pin::Pin;

/// Like `Box::pin(make())`, which builds the future on the stack and copies its kilobytes of unused
/// state. With the allocation first, the compiler writes only the arguments.
#[inline]
pub fn pin_in_place<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
