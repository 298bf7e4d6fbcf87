//! Persistent map with structural sharing: a modified copy costs O(log n).

pub type SharedMap<K, V> =
    imbl::GenericHashMap<K, V, ahash::RandomState, imbl::shared_ptr::DefaultSharedPtr>;
