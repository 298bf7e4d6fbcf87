//! Shared copies of names. Objects that are read together repeat their namespace, hosts and Services.

use std::cell::RefCell;
use std::sync::Arc;

const SLOTS: usize = 256;
/// That of a DNS name. Longer texts are not kept.
const MAX_LENGTH: usize = 253;

thread_local! {
    /// By hash. A name replaces the previous one of its slot.
    static RECENT: RefCell<[Option<Arc<str>>; SLOTS]> = const { RefCell::new([const { None }; SLOTS]) };
}

/// Usually the same allocation as for a recent call of this thread. For configuration, not for requests.
pub fn shared_name(text: &str) -> Arc<str> {
    let slot = ahash::RandomState::with_seeds(1, 2, 3, 4).hash_one(text) as usize % SLOTS;
    RECENT.with_borrow_mut(|recent| match recent.get_mut(slot).filter(|_| text.len() <= MAX_LENGTH) {
        Some(Some(known)) if **known == *text => known.clone(),
        Some(slot) => slot.insert(text.into()).clone(),
        None => text.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_name_is_allocated_once() {
        for name in (0..2 * SLOTS).map(|number| format!("name{number}")) {
            let (first, second) = (shared_name(&name), shared_name(&name));
            assert!(*first == *name && Arc::ptr_eq(&first, &second));
        }
        assert_eq!(Arc::strong_count(&shared_name(&"a".repeat(MAX_LENGTH + 1))), 1);
    }
}
