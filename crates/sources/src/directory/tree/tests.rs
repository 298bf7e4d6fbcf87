use std::time::Duration;

use portcullis_store::objects::Object;

use super::*;
use crate::Batch;

fn tree(folder: &Path) -> Tree {
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    fs::create_dir(folder.join("sub")).unwrap();
    fs::write(folder.join("sub/a.yaml"), text).unwrap();
    let mut tree = Tree::new(vec![folder.into()], "pem");
    tree.scan(Instant::now());
    assert_eq!(tree.take_batch().unwrap().events.len(), 1);
    tree
}

/// Lets a missing file count as deleted, and the edits that wait after that take effect.
fn settle(tree: &mut Tree, now: Instant) {
    for seconds in [1, 4] {
        tree.tick(now + Duration::from_secs(seconds));
    }
}

/// No event is sent for a file that is deleted from a replaced folder before the folder is watched.
#[test]
fn a_deletion_in_a_replaced_folder_is_detected() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = tree(folder.path());
    let now = Instant::now();
    let places = tree.folders.remove_folder(&folder.path().join("sub"));
    tree.check_all(&places, CheckReason::IfChanged, now);
    fs::remove_file(folder.path().join("sub/a.yaml")).unwrap();
    tree.touch(&folder.path().join("sub"), now);
    settle(&mut tree, now);
    let batch = tree.take_batch().unwrap();
    assert!(
        matches!(&*batch.events, [Event::Delete(Kind::ConfigMap, _)]),
        "{:?}",
        batch.events
    );
}

#[test]
fn folders_that_change_places_keep_their_objects() {
    for (arrived, left) in [("sub", "other"), ("other", "sub")] {
        let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
        let (mut tree, at) = (tree(folder.path()), |path: &str| folder.path().join(path));
        fs::create_dir(at("other")).unwrap();
        fs::write(
            at("other/b.yaml"),
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: b}\n",
        )
        .unwrap();
        tree.touch(&at("other"), now);
        assert_eq!(tree.take_batch().unwrap().events.len(), 1);
        for (from, to) in [("sub", ".away"), ("other", "sub"), (".away", "other")] {
            fs::rename(at(from), at(to)).unwrap();
        }
        tree.touch(&at(arrived), now);
        tree.remove(&at(left), now);
        settle(&mut tree, now);
        let events = tree.take_batch().unwrap().events;
        assert!(events.is_empty(), "{events:?}");
    }
}

#[test]
fn files_of_a_restored_folder_stay() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = tree(folder.path());
    let now = Instant::now();
    let places = tree.folders.remove_folder(&folder.path().join("sub"));
    tree.check_all(&places, CheckReason::IfChanged, now);
    tree.touch(&folder.path().join("sub"), now);
    tree.tick(now + Duration::from_secs(1));
    assert!(tree.take_batch().is_none());
}

#[test]
fn a_duplicate_takes_over_when_it_becomes_readable() {
    let folder = tempfile::tempdir().unwrap();
    let at = |path: &str| folder.path().join(path);
    let first = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {value: first}\n";
    fs::write(at("a.yaml"), first).unwrap();
    let mut tree = tree(folder.path());
    let now = Instant::now();
    // The folder with the second definition is missing while the first is deleted.
    fs::rename(at("sub"), at(".away")).unwrap();
    fs::remove_file(at("a.yaml")).unwrap();
    tree.touch(&at("a.yaml"), now);
    tree.tick(now + Duration::from_secs(1));
    fs::rename(at(".away"), at("sub")).unwrap();
    tree.touch(&at("sub"), now + Duration::from_secs(1));
    settle(&mut tree, now + Duration::from_secs(1));
    let batch = tree.take_batch().unwrap();
    let [Event::Apply(Object::ConfigMap(map))] = &*batch.events else {
        panic!("{:?}", batch.events)
    };
    assert!(map.data.is_empty());
}

#[test]
fn a_file_that_is_renamed_and_edited_is_never_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = tree(folder.path());
    let renamed = folder.path().join("z.yaml");
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {value: new}\n";
    fs::remove_file(folder.path().join("sub/a.yaml")).unwrap();
    fs::write(&renamed, text).unwrap();

    let now = Instant::now();
    tree.touch(&renamed, now);
    tree.remove(&folder.path().join("sub/a.yaml"), now);
    assert!(tree.take_batch().is_none());

    settle(&mut tree, now);
    let batch = tree.take_batch().unwrap();
    assert!(batch.health.is_none() && batch.diagnostics.is_empty());
    let [Event::Apply(Object::ConfigMap(map))] = &*batch.events else {
        panic!("{:?}", batch.events)
    };
    assert_eq!(map.data.len(), 1);
}

#[test]
fn a_scan_of_many_files_equals_their_single_events() {
    let folder = tempfile::tempdir().unwrap();
    let (mut touched, now) = (Tree::new(vec![folder.path().into()], "pem"), Instant::now());
    touched.scan(now);
    for number in 0..FILES_PER_BATCH + 100 {
        let path = folder.path().join(format!("{number:03}.yaml"));
        // The files include duplicates, invalid files and unreadable files.
        let text = format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: m{}}}}}",
            number % 400
        );
        match number {
            7 | 450 => fs::write(&path, &text[..20]),
            8 | 451 => fs::File::create(&path)
                .unwrap()
                .set_len(read::MAX_FILE_SIZE + 1),
            _ => fs::write(&path, text),
        }
        .unwrap();
        touched.touch(&path, now);
    }
    let mut scanned = Tree::new(vec![folder.path().into()], "pem");
    scanned.scan(now);
    let [expected, found] = [touched, scanned].map(|mut tree| {
        tree.settle(now);
        tree.apply_anyway();
        let Batch {
            origins,
            diagnostics,
            events,
            ..
        } = tree.take_batch().unwrap();
        assert_eq!((events.len(), diagnostics.len()), (400, 4));
        format!("{origins:?} {diagnostics:?}")
    });
    assert_eq!(found, expected);
}

/// The second tree gets the last good manifests of the first, as a new generation does.
#[test]
fn a_new_tree_restores_last_good_manifests() {
    let folder = tempfile::tempdir().unwrap();
    let at = |path: &str| folder.path().join(path);
    let map = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
    let names = |batch: &Batch| -> Vec<String> {
        let defined = batch.events.iter().filter_map(|event| match event {
            Event::Apply(object) => Some(object.metadata().name.name.to_string()),
            _ => None,
        });
        defined.collect()
    };
    fs::create_dir_all(at("root/sub")).unwrap();
    fs::write(at("root/a.yaml"), map("a")).unwrap();
    fs::write(at("root/sub/b.yaml"), map("b")).unwrap();
    let new = || Tree::new(vec![at("root")], "pem");
    let now = Instant::now();
    let mut first = new();
    first.scan(now);
    assert!(first.take_batch().unwrap().outdated.is_none());

    fs::write(at("root/a.yaml"), "kind: [").unwrap();
    first.touch(&at("root/a.yaml"), now);
    let outdated = first.take_batch().unwrap().outdated.unwrap();
    assert_eq!(
        outdated.iter().map(|it| &it.path).collect::<Vec<_>>(),
        [&at("root/a.yaml")]
    );
    let mut second = new();
    second.start_from(outdated, None);
    second.scan(now);
    assert_eq!(names(&second.take_batch().unwrap()), ["a", "b"]);

    fs::rename(at("root"), at("away")).unwrap();
    second.scan(now);
    let outdated = second.take_batch().unwrap().outdated.unwrap();
    assert_eq!(outdated.len(), 2);
    let mut third = new();
    third.start_from(outdated.clone(), None);
    third.scan(now);
    let mut served = names(&third.take_batch().unwrap());
    served.sort();
    assert_eq!(served, ["a", "b"]);

    // Objects of deleted files are removed.
    fs::rename(at("away"), at("root")).unwrap();
    fs::remove_file(at("root/a.yaml")).unwrap();
    let mut fourth = new();
    fourth.start_from(outdated, None);
    fourth.scan(now);
    let batch = fourth.take_batch().unwrap();
    assert!(
        matches!(&*batch.events, [.., Event::Delete(Kind::ConfigMap, name)] if &*name.name == "a"),
        "{:?}",
        batch.events
    );
    assert!(batch.outdated.is_none_or(|it| it.is_empty()));
}

fn ingress_named(name: &str, host: &str) -> serde_json::Value {
    let path = serde_json::json!({ "path": "/", "pathType": "Prefix", "backend": { "service": { "name": "web", "port": { "number": 80 } } } });
    serde_json::json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": { "name": name },
        "spec": { "rules": [{ "host": host, "http": { "paths": [path] } }] },
    })
}

/// Returns whether the next batch's only object is an Ingress with a good version, and the reasons
/// of the diagnostics.
fn outcome(tree: &mut Tree) -> (Option<bool>, Vec<&'static str>) {
    let batch = tree.take_batch().unwrap_or_default();
    let forwards = match &*batch.events {
        [Event::Apply(Object::Ingress(_))]
        | [Event::Apply(Object::Ingress(_)), Event::Close(_)] => Some(true),
        [Event::Close(coverage)] if coverage.id().0 == Kind::Ingress => Some(false),
        _ => None,
    };
    (
        forwards,
        batch
            .diagnostics
            .iter()
            .flat_map(|file| &file.diagnostics)
            .map(|it| it.reason.as_str())
            .collect(),
    )
}

#[test]
fn a_refusal_ends_when_the_file_is_deleted() {
    let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
    let (path, object) = (
        folder.path().join("a.json"),
        ingress_named("deleted", "a.test"),
    );
    crate::refusals::tests::refuse(Kind::Ingress, &object, None);
    fs::write(&path, object.to_string()).unwrap();
    let mut tree = Tree::new(vec![folder.path().into()], "pem");
    tree.scan(now);
    assert_eq!(outcome(&mut tree), (Some(false), vec!["RefusedAfterCrash"]));
    fs::remove_file(&path).unwrap();
    tree.touch(&path, now);
    settle(&mut tree, now);
    assert_eq!(outcome(&mut tree), (None, vec!["NoManifests"]));
    fs::write(&path, object.to_string()).unwrap();
    tree.touch(&path, now);
    assert_eq!(outcome(&mut tree), (Some(true), vec![]));
}

#[test]
fn an_uncertain_refusal_is_tried_again_without_a_file_event() {
    let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
    let object = ingress_named("retried", "a.test");
    crate::refusals::tests::refuse(
        Kind::Ingress,
        &object,
        Some(portcullis_base::clock::now() + 1000),
    );
    fs::write(folder.path().join("a.json"), object.to_string()).unwrap();
    let mut tree = Tree::new(vec![folder.path().into()], "pem");
    tree.scan(now);
    (1..10).for_each(|step| tree.tick(now + Duration::from_secs(10 * step)));
    assert_eq!(outcome(&mut tree), (Some(false), vec!["RefusedAfterCrash"]));
    // Pretend that the time has passed.
    tree.refusals
        .values()
        .flatten()
        .for_each(|refusal| portcullis_base::crash_marks::lift_refusal(refusal.version));
    tree.tick(tree.next_due().unwrap());
    assert_eq!(outcome(&mut tree), (Some(true), vec![]));
}

#[test]
fn the_accepted_configuration_outlives_a_crash_of_the_parser() {
    let [folder, cache] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let path = folder.path().join("a.json");
    let start = |cache| {
        let mut tree = Tree::new(vec![folder.path().into()], "pem");
        tree.start_from(Vec::new(), cache);
        tree.scan(Instant::now());
        let outcome = outcome(&mut tree);
        (outcome, tree.has_accepted)
    };
    fs::write(&path, ingress_named("parsed", "a.test").to_string()).unwrap();
    start(Some(cache.path()));

    let long =
        ingress_named("parsed", "b.test").to_string() + &" ".repeat(content::MIN_REFUSED_TEXT);
    fs::write(&path, &long).unwrap();
    crate::refusals::tests::refuse_text(&long);
    assert_eq!(
        start(Some(cache.path())),
        ((Some(true), vec!["RefusedAfterCrash"]), true)
    );
    assert_eq!(start(None), ((None, vec!["RefusedAfterCrash"]), false));
}

#[test]
fn a_retry_does_not_parse_the_same_invalid_manifest_again() {
    let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
    let path = folder.path().join("a.json");
    fs::write(&path, "{").unwrap();
    let mut tree = Tree::new(vec![folder.path().into()], "pem");
    tree.scan(now);
    tree.units
        .values_mut()
        .for_each(|unit| unit.findings.as_mut().unwrap().diagnostics.clear());
    tree.tick(now + Duration::from_secs(10));
    assert!(
        tree.units
            .values()
            .all(|unit| unit.findings().diagnostics.is_empty())
    );
    fs::write(&path, ingress_named("completed", "a.test").to_string()).unwrap();
    tree.tick(now + Duration::from_secs(20));
    assert_eq!(outcome(&mut tree), (Some(true), vec![]));
}

#[test]
fn a_file_has_one_copy_of_its_path() {
    let folder = tempfile::tempdir().unwrap();
    let mut tree = tree(folder.path());
    let listed = tree.list();
    assert!(
        tree.units
            .keys()
            .map(Arc::as_ptr)
            .eq(listed.iter().map(Arc::as_ptr))
    );
}

/// Returns a tree with a pair, and the next certificate and key.
fn rotation(folder: &Path) -> (Tree, [(PathBuf, String); 2]) {
    let authority = portcullis_certs::testing::certificates::Authority::new("test");
    let files = || {
        let pair = authority.leaf(&["a.test"]).issue();
        [
            (folder.join("a.crt"), pair.certificates_pem()),
            (folder.join("a.key"), pair.key_pem.to_string()),
        ]
    };
    files()
        .iter()
        .for_each(|(path, text)| fs::write(path, text).unwrap());
    let mut tree = Tree::new(vec![folder.into()], "pem");
    tree.scan(Instant::now());
    assert_eq!(tree.take_batch().unwrap().events.len(), 1);
    (tree, files())
}

/// The source pauses after each batch.
#[test]
fn the_first_file_of_a_rotated_pair_causes_no_batch() {
    let folder = tempfile::tempdir().unwrap();
    let (mut tree, files) = rotation(folder.path());
    let batches = files.map(|(path, text)| {
        fs::write(&path, text).unwrap();
        tree.touch(&path, Instant::now());
        tree.take_batch().map(|batch| batch.events.len())
    });
    assert_eq!(batches, [None, Some(1)]);
}

/// A partly written chain is a valid certificate too.
#[test]
fn a_pair_is_not_read_while_one_of_its_files_is_open() {
    let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
    let (mut tree, files) = rotation(folder.path());
    files
        .iter()
        .for_each(|(path, text)| fs::write(path, text).unwrap());
    let [(certificate, _), (key, _)] = files;
    tree.write_started(certificate.clone(), now);
    tree.touch(&key, now);
    assert!(tree.take_batch().is_none());
    tree.touch(&certificate, now);
    assert_eq!(tree.take_batch().unwrap().events.len(), 1);
}

#[test]
fn an_edit_of_a_site_waits_for_the_writer_of_a_related_file() {
    let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
    let [host, path] = ["host.yaml", "path.yaml"].map(|name| folder.path().join(name));
    let first_half = "kind: Sites\nsites:\n  b.test: 3000\n";
    let whole = format!("{first_half}  a.test/admin: {{allowlist-source-range: 10.0.0.0/8}}\n");
    fs::write(&host, "kind: Sites\nsites:\n  a.test: 3000\n").unwrap();
    fs::write(&path, &whole).unwrap();
    let mut tree = Tree::new(vec![folder.path().into()], "pem");
    tree.scan(now);
    tree.take_batch().unwrap();

    fs::write(&path, first_half).unwrap();
    tree.write_started(path.clone(), now);
    fs::write(&host, "kind: Sites\nsites:\n  a.test: 3001\n").unwrap();
    tree.touch(&host, now);
    assert!(tree.take_batch().is_none());

    fs::write(&path, &whole).unwrap();
    tree.touch(&path, now);
    let batch = tree.take_batch().unwrap();
    assert!(batch.health.is_none());
    let has = |wanted: fn(&Event) -> bool| batch.events.iter().any(wanted);
    assert!(has(|event| matches!(event, Event::Apply(_))));
    assert!(!has(|event| matches!(
        event,
        Event::Delete(Kind::Ingress, _)
    )));
}

#[test]
fn data_that_moved_while_the_folder_was_refused_is_not_restored_from_its_former_file() {
    let (folder, now) = (tempfile::tempdir().unwrap(), Instant::now());
    let at = |name: &str| folder.path().join(name);
    let roots = |name: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: roots}}\n\
             data: {{{name}: -----BEGIN CERTIFICATE-----}}\n"
        )
    };
    fs::write(at("a.yaml"), roots("old")).unwrap();
    let new_tree = || Tree::new(vec![folder.path().into()], "pem");
    let mut first = new_tree();
    first.scan(now);
    first.take_batch().unwrap();

    fs::write(at("typo.yaml"), "kind: [").unwrap();
    fs::remove_file(at("a.yaml")).unwrap();
    let mut outdated = Vec::new();
    for text in [roots("new"), "kind: [".into()] {
        fs::write(at("b.yaml"), text).unwrap();
        first.scan(now);
        first.touch(&at("b.yaml"), now);
        first.tick(now + Duration::from_secs(1));
        outdated = first.take_batch().unwrap().outdated.unwrap();
    }

    let mut second = new_tree();
    second.start_from(outdated, None);
    second.scan(now);
    let batch = second.take_batch().unwrap();
    let [.., Event::Apply(Object::ConfigMap(map))] = &*batch.events else {
        panic!("{:?}", batch.events)
    };
    assert!(map.data.contains_key("new"), "{map:?}");
}

#[test]
fn an_unreadable_folder_may_cover_any_host_unless_it_is_optional() {
    let folder = tempfile::tempdir().unwrap();
    let [present, missing] = ["present", "missing"].map(|name| folder.path().join(name));
    fs::create_dir(&present).unwrap();
    let hosts = |roots: [&PathBuf; 2], namespace| {
        let mut tree = Tree::new(roots.map(PathBuf::clone).into(), namespace);
        tree.scan(Instant::now());
        let unreadable = tree.take_batch().unwrap().unreadable.unwrap_or_default();
        let files = unreadable.certificate_files.into_iter();
        files.flat_map(|file| file.hosts).collect::<Vec<_>>()
    };

    assert_eq!(hosts([&present, &missing], ""), [HostPattern::Any]);
    assert_eq!(hosts([&missing, &present], "default"), [HostPattern::Any]);
    assert_eq!(hosts([&present, &missing], "default"), []);
}
