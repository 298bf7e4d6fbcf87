use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::{Duration, Instant};

use portcullis_base::state_files::REPAIR_INTERVAL;
use portcullis_store::objects::ObjectName;
use portcullis_store::{Event, Store};
use tempfile::TempDir;

use super::super::tree::Tree;
use super::*;
use crate::SourceHealth;

const BROKEN: &str = "kind: [";
/// The result of a start with a refused folder and no accepted configuration.
const FAILS: &str = "fails";

fn map(name: &str) -> String {
    format!("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n")
}

struct Fixture(TempDir);

impl Fixture {
    fn new(files: &[(&str, &str)]) -> Self {
        let fixture = Self(tempfile::tempdir().unwrap());
        fs::create_dir(fixture.path("root")).unwrap();
        files
            .iter()
            .for_each(|(name, text)| fixture.write(name, text));
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path("root").join(name), text).unwrap();
    }

    fn start(&self) -> Tree {
        let mut tree = Tree::new(vec![self.path("root")], "pem");
        tree.start_from(Vec::new(), Some(&self.path("cache")));
        tree.scan(Instant::now());
        tree.settle(Instant::now());
        tree
    }

    /// Starts and stops the source. Returns which of the ConfigMaps `a`, `b` and `c` are in use at
    /// startup, or [`FAILS`].
    fn run(&self) -> String {
        let mut store = Store::new();
        let batch = self.start().take_batch().unwrap();
        if matches!(batch.health, Some(SourceHealth::Refused(it)) if !it.has_accepted) {
            return FAILS.into();
        }
        batch
            .events
            .into_iter()
            .for_each(|event| store.apply(event));
        ["a", "b", "c"]
            .into_iter()
            .filter(|name| {
                store
                    .config_map(&ObjectName::new("default", *name))
                    .is_some()
            })
            .collect()
    }

    /// Returns the folder for the root.
    fn folder(&self) -> PathBuf {
        let all = fs::read_dir(self.path("cache")).unwrap();
        let mut paths = all.map(|entry| entry.unwrap().path());
        paths.find(|path| path.is_dir()).unwrap()
    }

    fn entries(&self) -> Vec<PathBuf> {
        let mut all: Vec<_> = fs::read_dir(self.folder())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| !path.ends_with(MARK))
            .collect();
        all.sort();
        all
    }

    /// Stores the current manifests as version 0.6 did.
    fn store_as_version_06(&self) {
        self.run();
        for entry in self.entries() {
            fs::rename(&entry, self.path("cache").join(entry.file_name().unwrap())).unwrap();
        }
        fs::remove_dir_all(self.folder()).unwrap();
    }
}

#[test]
fn objects_of_an_unusable_file_survive_a_restart() {
    let fixture = Fixture::new(&[("1.yaml", &(map("a") + &map("b")))]);
    assert_eq!(fixture.run(), "ab");
    for text in [BROKEN, "", &(map("c") + "---\n" + BROKEN)] {
        fixture.write("1.yaml", text);
        assert_eq!(fixture.run(), "ab", "{text}");
    }
    fs::File::create(fixture.path("root/1.yaml"))
        .unwrap()
        .set_len(9 << 20)
        .unwrap();
    assert_eq!(fixture.run(), "ab");
    fs::remove_dir_all(fixture.path("root")).unwrap();
    assert_eq!([fixture.run(), fixture.run()], ["ab", "ab"]);
}

#[test]
fn objects_removed_while_stopped_stay_removed() {
    let annotated = map("b").replace("name: b", "name: b, annotations: {}");
    let fixture = Fixture::new(&[("1.yaml", &(map("a") + &annotated)), ("2.yaml", &map("c"))]);
    assert_eq!(fixture.run(), "abc");
    fixture.write("1.yaml", &map("a"));
    fs::remove_file(fixture.path("root/2.yaml")).unwrap();
    assert_eq!(fixture.run(), "a");
    ["1.yaml", "2.yaml"]
        .into_iter()
        .for_each(|name| fixture.write(name, BROKEN));
    assert_eq!(fixture.run(), "a");
}

#[test]
fn objects_removed_while_running_stay_removed() {
    let fixture = Fixture::new(&[("1.yaml", &(map("a") + &map("b"))), ("2.yaml", &map("c"))]);
    let (mut tree, now) = (fixture.start(), Instant::now());
    fixture.write("1.yaml", &map("a"));
    fs::remove_file(fixture.path("root/2.yaml")).unwrap();
    ["root/1.yaml", "root/2.yaml"]
        .into_iter()
        .for_each(|name| tree.touch(&fixture.path(name), now));
    tree.tick(now + Duration::from_secs(1));
    tree.settle(now);
    drop(tree);
    ["1.yaml", "2.yaml"]
        .into_iter()
        .for_each(|name| fixture.write(name, BROKEN));
    assert_eq!(fixture.run(), "a");
}

#[test]
fn secrets_comments_and_other_kinds_are_not_stored() {
    let named = |name| format!("metadata: {{name: {name}}}, stringData: {{key: hunter2}}");
    let data = named("s");
    let text = format!(
        "{{apiVersion: v1, kind: Secret, {data}}}\n---\n{{apiVersion: v1, kind: SecretList, items: [{{{}}}]}}\n---\n\
         {{apiVersion: apps/v1, kind: Deployment, {data}}}\n---\n# hunter2\n\
         {{apiVersion: v1, kind: List, items: [{{kind: Secret, {}}}, {{kind: ConfigMap, metadata: {{name: a}}}}]}}\n",
        named("t"),
        named("u"),
    );
    let fixture = Fixture::new(&[
        ("1.yaml", &text),
        (
            "2.yaml",
            &format!("{{apiVersion: v1, kind: Secret, {}}}", named("v")),
        ),
        ("users.htpasswd", "ann:hunter2\n"),
    ]);
    assert_eq!(fixture.run(), "a");
    assert_eq!(fixture.entries().len(), 2);
    for entry in fixture.entries() {
        assert!(!fs::read_to_string(&entry).unwrap().contains("hunter2"));
        assert_eq!(
            entry.metadata().unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
    fixture.write("1.yaml", BROKEN);
    assert_eq!(fixture.run(), "a");
}

#[test]
fn a_start_neither_restores_nor_writes_unchanged_manifests() {
    let annotated = map("a").replace("name: a", "name: a, annotations: {}");
    let fixture = Fixture::new(&[("1.yaml", &annotated), ("2.yaml", &map("b"))]);
    fixture.run();
    let inodes = || {
        fixture
            .entries()
            .iter()
            .map(|entry| entry.metadata().unwrap().ino())
            .collect::<Vec<_>>()
    };
    let before = inodes();

    // A start that restored an entry would have `c`, and one that wrote it would remove this text.
    let planted = format!("\"\"\n{}", annotated.replace(": a,", ": c,"));
    for entry in fixture.entries() {
        fs::write(entry, &planted).unwrap();
    }

    let events = fixture.start().take_batch().unwrap().events;
    assert!(
        matches!(&events[..], [Event::Apply(_), Event::Apply(_)]),
        "{events:?}"
    );
    assert_eq!(fixture.run(), "ab");

    assert_eq!(before.len(), 2);
    assert_eq!(inodes(), before);
    for entry in fixture.entries() {
        assert_eq!(fs::read_to_string(entry).unwrap(), planted);
    }
}

#[test]
fn damaged_entry_is_ignored_and_newer_entry_wins() {
    let fixture = Fixture::new(&[("1.yaml", &map("a"))]);
    fixture.run();
    let older = fixture.entries().remove(0);
    let content = fs::read(&older).unwrap();
    fixture.write("1.yaml", &map("b"));
    fixture.run();
    fs::write(&older, content).unwrap();
    fs::File::open(&older)
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
    fixture.write("1.yaml", BROKEN);
    assert_eq!(fixture.run(), "b");
    let [entry] = &fixture.entries()[..] else {
        panic!()
    };
    for damaged in [&b""[..], b"\"\"\n{\"apiV", b"\xff"] {
        fs::write(entry, damaged).unwrap();
        assert_eq!(fixture.run(), FAILS);
    }
}

#[test]
fn an_entry_that_is_cut_between_two_objects_is_not_used() {
    let fixture = Fixture::new(&[("1.yaml", &(map("a") + &map("b")))]);
    fixture.run();
    fixture.write("1.yaml", BROKEN);
    let entry = fixture.entries().remove(0);
    let content = fs::read_to_string(&entry).unwrap();

    fs::write(
        &entry,
        content
            .trim_end_matches("\n---\n")
            .rsplit_once("\n---\n")
            .unwrap()
            .0,
    )
    .unwrap();
    assert_eq!(fixture.run(), FAILS);

    // Earlier releases wrote no checksum.
    let lines: Vec<_> = content
        .lines()
        .filter(|line| !line.starts_with(CHECKSUM))
        .collect();
    fs::write(&entry, lines.join("\n")).unwrap();
    assert_eq!(fixture.run(), "ab");
}

#[test]
fn a_restored_entry_is_written_back() {
    let fixtures = [(); 2].map(|()| Fixture::new(&[("1.yaml", &map("a"))]));
    for fixture in &fixtures {
        fixture.run();
    }
    let [invalid, unreadable] = &fixtures;
    invalid.write("1.yaml", BROKEN);
    fs::remove_dir_all(unreadable.path("root")).unwrap();
    let entries = fixtures.each_ref().map(|fixture| {
        fixture.run();
        fixture.entries().remove(0)
    });

    let running = fixtures.each_ref().map(Fixture::start);
    for fixture in &fixtures {
        fs::rename(fixture.path("cache"), fixture.path("lost")).unwrap();
    }
    let deadline = Instant::now() + 6 * REPAIR_INTERVAL;
    while !entries.iter().all(|entry| entry.exists()) {
        assert!(Instant::now() < deadline, "an entry is not written back");
        thread::sleep(Duration::from_millis(50));
    }

    drop(running);
    assert_eq!([invalid.run(), unreadable.run()], ["a", "a"]);
}

#[test]
fn a_refused_start_serves_no_edit() {
    let fixture = Fixture::new(&[("1.yaml", &map("a")), ("2.yaml", &map("b"))]);
    fixture.write("new.yaml", BROKEN);
    assert_eq!([fixture.run(), fixture.run()], [FAILS; 2]);
    fs::remove_file(fixture.path("root/new.yaml")).unwrap();
    assert_eq!(fixture.run(), "ab");

    fixture.write("new.yaml", BROKEN);
    fs::remove_file(fixture.path("root/2.yaml")).unwrap();
    fixture.write("3.yaml", &map("c"));
    assert_eq!([fixture.run(), fixture.run()], ["ab"; 2]);

    fs::remove_file(fixture.path("root/new.yaml")).unwrap();
    assert_eq!(fixture.run(), "ac");
}

#[test]
fn a_configuration_without_entries_is_accepted() {
    let fixture = Fixture::new(&[("users.htpasswd", "ann:hunter2\n")]);
    fixture.run();
    assert!(fixture.entries().is_empty());
    fixture.write("new.yaml", BROKEN);
    assert_eq!(fixture.run(), "");
}

#[test]
fn no_other_file_supplies_the_secret_of_a_broken_one() {
    let secret = |value| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: s}}, stringData: {{key: {value}}}}}"
        )
    };
    let fixture = Fixture::new(&[("1.yaml", &secret("old"))]);
    fixture.run();
    fixture.write("1.yaml", BROKEN);
    fixture.write("2.yaml", &secret("new"));

    let events = fixture.start().take_batch().unwrap().events;
    assert!(
        !events.iter().any(|it| matches!(it, Event::Apply(_))),
        "{events:?}"
    );
}

#[test]
fn data_that_flowed_while_refused_is_stored() {
    let roots = |name| map(name) + "data: {ca.crt: '-----BEGIN CERTIFICATE-----'}\n";
    let fixture = Fixture::new(&[("1.yaml", &map("a"))]);
    fixture.run();
    fixture.write("new.yaml", BROKEN);
    fixture.write("1.yaml", &(roots("b") + &map("c")));
    assert_eq!(fixture.run(), "ab");
    fixture.write("1.yaml", BROKEN);
    assert_eq!(fixture.run(), "ab");
}

#[test]
fn an_incomplete_configuration_is_not_served() {
    for loses_mark in [false, true] {
        let fixture = Fixture::new(&[("1.yaml", &map("a")), ("2.yaml", &map("b"))]);
        fixture.run();
        let lost = match loses_mark {
            true => fixture.folder().join(MARK),
            false => fixture.entries().remove(0),
        };
        fs::remove_file(lost).unwrap();

        fixture.write("new.yaml", BROKEN);
        assert_eq!(fixture.run(), FAILS);
        fixture.write("new.yaml", &map("c"));
        assert_eq!(fixture.run(), "abc");
    }
}

#[test]
fn a_valid_folder_starts_with_an_unwritable_cache() {
    let fixture = Fixture::new(&[("1.yaml", &map("a"))]);
    fs::write(fixture.path("cache"), "").unwrap();
    assert_eq!(fixture.run(), "a");
}

#[test]
fn a_stop_waits_for_all_entries() {
    let fixture = Fixture::new(&[("a.yaml", &map("a"))]);
    for number in 0..200 {
        fixture.write(&format!("{number}.yaml"), &map(&format!("m{number}")));
    }
    fixture.run();
    assert_eq!(fixture.entries().len(), 201);
    fixture.write("a.yaml", BROKEN);
    assert_eq!(fixture.run(), "a");
}

#[test]
fn entries_of_version_06_become_the_accepted_configuration() {
    let fixture = Fixture::new(&[("1.yaml", &map("a")), ("2.yaml", &map("b"))]);
    fixture.store_as_version_06();
    fixture.write("1.yaml", BROKEN);
    assert_eq!(fixture.run(), "ab");

    assert!(read_index(&fixture.path("cache")).is_empty());
    fixture.write("new.yaml", BROKEN);
    assert_eq!(fixture.run(), "ab");
}

#[test]
fn entries_of_version_06_are_not_used_if_they_may_lack_a_guard() {
    let guarded = map("a") + "portcullis.dev/auth-secret: [";
    for (name, text) in [("new.yaml", BROKEN), ("1.yaml", &guarded)] {
        let fixture = Fixture::new(&[("1.yaml", &map("a"))]);
        fixture.store_as_version_06();
        fixture.write(name, text);
        assert_eq!([fixture.run(), fixture.run()], [FAILS; 2], "{text}");

        // Version 0.6 serves on with them.
        assert_eq!(read_index(&fixture.path("cache")).len(), 1);
    }
}

#[test]
fn a_text_may_add_a_guard_if_it_has_another_or_moves_one() {
    let stored = r#"{"sites":{"a.test":{"to":"1"},"a.test/admin":{"auth-secret":"users"}}}"#;
    for (text, expected) in [
        (
            "a.test: [2\na.test/admin: {auth-secret: users} # see b.test",
            false,
        ),
        ("a.test: [2", false),
        (
            "a.test: {auth-secret: users\na.test/admin: {auth-secret: users}",
            true,
        ),
        (
            "a.test/admin: {auth-secret: users, allowlist-source-range: [",
            true,
        ),
        ("a.test/staff: {auth-secret: users", true),
    ] {
        assert_eq!(may_add_guard(text, stored), expected, "{text}");
    }
}
