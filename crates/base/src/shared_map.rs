//! Persistent map with structural sharing: a modified copy costs O(log n).

/// A hash map whose clones share all entries that did not change.
pub type SharedMap<K, V> =
    imbl::GenericHashMap<K, V, ahash::RandomState, imbl::shared_ptr::DefaultSharedPtr>;
