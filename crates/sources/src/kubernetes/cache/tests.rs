use serde_json::{Value, json};

use super::*;

fn name(namespace: &str, name: &str) -> ObjectName {
    ObjectName::new(namespace, name)
}

fn cache(folder: &Path) -> ObjectCache {
    ObjectCache::new(folder.join("objects"), "api.test:6443".into())
}

/// Returns a partition's objects, sorted.
fn texts(cache: &ObjectCache, partition: &Partition) -> Vec<String> {
    let loaded = cache
        .load(partition)
        .whole()
        .expect("the partition is complete");
    let mut texts: Vec<_> = loaded
        .objects
        .iter()
        .map(|text| String::from_utf8(text.to_vec()).unwrap())
        .collect();
    texts.sort();
    texts
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn stored_objects_are_loaded_until_they_are_removed() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path());
    let partition = cache.partition("secrets");
    cache.prepare(&partition);
    // Namespace and name together exceed the limit for a file name.
    let long = name(&"n".repeat(63), &"a".repeat(253));
    partition.put(&name("shop", "tls"), b"1").unwrap();
    partition.put(&name("", "class"), b"2").unwrap();
    partition.put(&long, b"3").unwrap();
    assert!(
        cache.load(&partition).whole().is_none(),
        "it was never complete"
    );
    cache
        .confirm(&partition, "17", Timestamp::from_unix(1_800_000_000), 0)
        .unwrap();
    assert_eq!(texts(&cache, &partition), ["1", "2", "3"]);
    let label = cache.load(&partition).whole().unwrap().label;
    assert_eq!(
        (label.version.as_str(), label.confirmed),
        ("17", Timestamp::from_unix(1_800_000_000))
    );

    partition.put(&name("shop", "tls"), b"4").unwrap();
    partition.remove(&long).unwrap();
    partition.remove(&long).unwrap();
    assert_eq!(texts(&cache, &partition), ["2", "4"]);
    assert_eq!(
        cache
            .load_one(&partition, &name("shop", "tls"))
            .whole()
            .unwrap()
            .objects[0]
            .as_slice(),
        b"4"
    );
    assert!(
        cache
            .load_one(&partition, &long)
            .whole()
            .unwrap()
            .objects
            .is_empty()
    );
}

#[test]
fn the_folder_of_a_namespace_is_removed_with_its_last_object() {
    let folder = tempfile::tempdir().unwrap();
    let partition = cache(folder.path()).partition("secrets");
    partition.put(&name("shop", "one"), b"1").unwrap();
    partition.put(&name("shop", "two"), b"2").unwrap();

    partition.remove(&name("shop", "one")).unwrap();
    assert!(partition.is_intact(&name("shop", "two")));
    partition.remove(&name("shop", "two")).unwrap();
    assert!(!partition.path().join("shop").exists());

    partition.put(&name("shop", "one"), b"3").unwrap();
    assert!(partition.is_intact(&name("shop", "one")));
}

#[test]
fn only_the_owner_can_read_the_cache() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path());
    fs::create_dir(&cache.root).unwrap();
    fs::set_permissions(&cache.root, Permissions::from_mode(0o755)).unwrap();
    let partition = cache.partition("secrets");
    cache.prepare(&partition);
    partition.put(&name("shop", "tls"), b"key").unwrap();
    cache.confirm(&partition, "1", Timestamp::EPOCH, 0).unwrap();
    for path in [
        &cache.root,
        &partition.path(),
        &partition.path().join("shop"),
    ] {
        assert_eq!(mode(path), 0o700, "{}", path.display());
    }
    for path in [
        partition.path().join("shop/tls"),
        partition.path().join(LABEL),
    ] {
        assert_eq!(mode(&path), 0o600, "{}", path.display());
    }
}

#[test]
fn objects_of_another_server_are_ignored_and_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let (one, other) = (
        cache(folder.path()),
        ObjectCache::new(folder.path().join("objects"), "other.test".into()),
    );
    let partition = one.partition("secrets");
    one.prepare(&partition);
    partition.put(&name("shop", "tls"), b"key").unwrap();
    one.confirm(&partition, "1", Timestamp::EPOCH, 0).unwrap();
    assert!(other.load(&partition).whole().is_none());
    other.prepare(&partition);
    other.confirm(&partition, "1", Timestamp::EPOCH, 0).unwrap();
    assert_eq!(texts(&other, &partition), [""; 0]);
}

#[test]
fn a_damaged_file_does_not_affect_others() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path());
    let partition = cache.partition("secrets");
    cache.prepare(&partition);
    partition.put(&name("shop", "good"), b"1").unwrap();
    partition.put(&name("shop", "huge"), b"1").unwrap();
    cache.confirm(&partition, "1", Timestamp::EPOCH, 0).unwrap();
    // Add a temporary file from a crash, and an unrelated file.
    fs::write(partition.path().join(".draft-4711"), "half").unwrap();
    fs::File::options()
        .write(true)
        .open(partition.path().join("shop/huge"))
        .unwrap()
        .set_len(MAX_FILE_SIZE + 1)
        .unwrap();
    let loaded = cache.load(&partition).whole().unwrap();
    assert_eq!((loaded.objects.len(), loaded.lost), (1, 1));

    fs::write(partition.path().join(LABEL), "{").unwrap();
    assert!(
        cache.load(&partition).whole().is_none(),
        "the server is unknown without the label"
    );
}

#[test]
fn the_label_of_an_earlier_release_is_read() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path());
    let partition = cache.partition("secrets");
    partition.put(&name("shop", "tls"), b"1").unwrap();
    let label = r#"{"server":"api.test:6443","version":"17","confirmed":1800000000}"#;
    fs::write(partition.path().join(LABEL), label).unwrap();

    let cached = cache.load(&partition).whole().unwrap();
    assert_eq!((cached.objects.len(), cached.lost), (1, 0));
}

#[test]
fn unchanged_objects_are_not_rewritten() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path());
    let partition = cache.partition("services");
    cache.prepare(&partition);
    let path = partition.path().join("shop/web");
    let inode = || std::os::unix::fs::MetadataExt::ino(&fs::metadata(&path).unwrap());
    partition.put(&name("shop", "web"), b"1").unwrap();
    let before = inode();
    partition.put(&name("shop", "web"), b"1").unwrap();
    assert_eq!(inode(), before);
}

#[test]
fn objects_round_trip_without_unused_metadata() {
    let object = json!({
        "metadata": {
            "name": "web", "namespace": "shop", "uid": "u", "resourceVersion": "7", "generation": 3,
            "creationTimestamp": "2026-01-01T00:00:00Z", "labels": { "a": "b" },
            "annotations": { "x/y": "z", "kubectl.kubernetes.io/last-applied-configuration": "{}" },
            "managedFields": [{ "manager": "kubectl" }],
        },
        "spec": { "list": [1, true, null, "text"], "fraction": 1.5 },
        "status": { "loadBalancer": {} },
    });
    let text = object.to_string();
    let element: Element = serde_json::from_str(&text).unwrap();
    let cache: Value = serde_json::from_slice(&to_cached_json(&element)).unwrap();
    let mut expected = object.clone();
    let metadata = expected["metadata"].as_object_mut().unwrap();
    metadata.remove("managedFields");
    metadata["annotations"]
        .as_object_mut()
        .unwrap()
        .remove("kubectl.kubernetes.io/last-applied-configuration");
    expected["spec"]["fraction"] = json!(0.5);
    assert_eq!(cache, expected);
}

#[test]
fn the_cache_can_be_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path());
    let partition = cache.partition("secrets");
    cache.prepare(&partition);
    partition.put(&name("shop", "tls"), b"key").unwrap();
    delete_cache(&cache.root);
    delete_cache(&cache.root);
    assert!(!cache.root.exists());
}
