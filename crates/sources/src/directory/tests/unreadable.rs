//! Temporarily unreadable files and folders keep their objects and are retried. Time is simulated.

use std::os::unix::net::UnixListener;
use std::sync::atomic::{AtomicBool, Ordering};

use notify::{ErrorKind, EventHandler, RecursiveMode, WatcherKind};

use super::simulated::Fixture;
use super::*;
use crate::directory::watch::{FolderWatcher, WatchError};

/// Replaces `path` with a file that cannot be opened.
fn make_unopenable(path: &Path) {
    let _ = fs::remove_file(path);
    drop(UnixListener::bind(path).unwrap());
}

/// Replaces `path` with a link for which `stat` fails.
fn make_stat_fail(path: &Path) {
    let _ = fs::remove_file(path);
    symlink("n".repeat(300), path).unwrap();
}

#[test]
fn a_restored_key_file_ends_the_retries() {
    let mut fixture = Fixture::new(|folder| write_pair(&folder.join("shop"), &pem(1)));
    fs::remove_file(fixture.path("shop/tls.crt")).unwrap();
    fs::remove_file(fixture.path("shop/tls.key")).unwrap();
    fixture.touch("shop/tls.crt");
    fs::write(fixture.path("shop/tls.crt"), pem(2).certificate).unwrap();
    fixture.touch("shop/tls.crt");
    for _ in 0..10 {
        fixture.tick();
        assert!(fixture.tree.next_due().is_none_or(|due| due > fixture.now));
    }
    assert_eq!(fixture.reasons(), ["KeyMissing"]);
    assert!(fixture.has_pair("shop"));
}

#[test]
fn unreadable_files_are_retried() {
    let mut fixture =
        Fixture::new(|folder| fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap());
    make_unopenable(&fixture.path("a.yaml"));
    fixture.touch("a.yaml");
    for _ in 0..20 {
        let before = fixture.now;
        assert!(fixture.tick());
        assert!(fixture.now - before <= Duration::from_secs(5));
        assert_eq!(
            (fixture.data("a"), fixture.reasons()),
            (Some("1"), vec!["Unreadable"])
        );
    }
    fs::remove_file(fixture.path("a.yaml")).unwrap();
    fs::write(fixture.path("a.yaml"), config_map("a", "2")).unwrap();
    fixture.tick();
    assert_eq!((fixture.data("a"), fixture.reasons()), (Some("2"), vec![]));
    assert!(!fixture.tick());
}

#[test]
fn unreadable_files_do_not_count_as_deleted() {
    let mut fixture = Fixture::new(|folder| {
        fs::write(folder.join("a.yaml"), config_map("a", "1")).unwrap();
        write_pair(&folder.join("shop"), &pem(1));
        fs::create_dir(folder.join(".data")).unwrap();
        fs::write(folder.join(".data/b.yaml"), config_map("b", "1")).unwrap();
        symlink(".data", folder.join("link")).unwrap();
    });
    let names = ["a.yaml", "shop/tls.crt", "shop/tls.key", "link"];
    names
        .iter()
        .for_each(|name| make_stat_fail(&fixture.path(name)));
    names.iter().for_each(|name| fixture.touch(name));
    fixture.scan();
    for _ in 0..10 {
        fixture.tick();
    }
    assert_eq!(fixture.reasons(), ["Unreadable"; 3]);
    assert_eq!(
        (
            fixture.data("a"),
            fixture.data("b"),
            fixture.has_pair("shop")
        ),
        (Some("1"), Some("1"), true)
    );

    names
        .iter()
        .for_each(|name| fs::remove_file(fixture.path(name)).unwrap());
    rename_into(&fixture.path("a.yaml"), &config_map("a", "2"));
    write_pair(&fixture.path("shop"), &pem(2));
    fs::write(fixture.path(".data/b.yaml"), config_map("b", "2")).unwrap();
    symlink(".data", fixture.path("link")).unwrap();
    for _ in 0..3 {
        fixture.tick();
    }
    assert_eq!(fixture.reasons(), [""; 0]);
    assert_eq!(
        (fixture.data("a"), fixture.data("b")),
        (Some("2"), Some("2"))
    );
    assert!(!fixture.tick());
}

#[test]
fn problems_of_a_deleted_folder_are_removed() {
    let deep = "d/".repeat(17);
    let mut fixture = Fixture::new(|folder| {
        fs::create_dir_all(folder.join(&deep)).unwrap();
        symlink("self", folder.join("self")).unwrap();
        symlink("other", folder.join("other")).unwrap();
    });
    assert_eq!(fixture.reasons(), ["TooDeep", "Unreadable", "Unreadable"]);
    fs::remove_dir(fixture.path(&deep)).unwrap();
    fs::remove_file(fixture.path("self")).unwrap();
    for gone in [deep.trim_end_matches('/'), "self"] {
        fixture.tree.remove(&fixture.path(gone), fixture.now);
    }
    fixture.take();
    assert_eq!(fixture.reasons(), ["Unreadable"]);
    // This deletion sends no event.
    fs::remove_file(fixture.path("other")).unwrap();
    fixture.scan();
    assert_eq!(fixture.reasons(), [""; 0]);
}

#[test]
fn large_files_and_folders_are_read_on_a_blocking_thread() {
    let mut fixture = Fixture::new(|folder| {
        fs::create_dir(folder.join("folder")).unwrap();
        fs::write(folder.join("small.yaml"), "# small\n").unwrap();
        fs::write(folder.join("large.yaml"), "# large\n".repeat(40_000)).unwrap();
    });
    let is_expensive = |fixture: &Fixture, names: &[&str]| {
        let paths = names
            .iter()
            .map(|name| (fixture.path(name), watch::PathEvent::Done))
            .collect();
        fixture
            .tree
            .is_expensive(&PendingEvents { paths, lost: false }, fixture.now)
    };
    assert!(!is_expensive(&fixture, &["small.yaml", "gone.yaml"]));
    assert!(is_expensive(&fixture, &["small.yaml", "large.yaml"]));
    assert!(is_expensive(&fixture, &["folder"]));
    fs::remove_dir(fixture.path("folder")).unwrap();
    assert!(is_expensive(&fixture, &["folder"]));
    make_stat_fail(&fixture.path("link"));
    fixture.scan();
    fixture.now = fixture.tree.next_due().unwrap();
    assert!(is_expensive(&fixture, &[]));
}

/// Simulates the limit of inotify watches.
struct Scarce(Arc<AtomicBool>);

impl notify::Watcher for Scarce {
    fn new<F: EventHandler>(_: F, _: notify::Config) -> notify::Result<Self> {
        Ok(Self(Arc::default()))
    }

    fn watch(&mut self, _: &Path, _: RecursiveMode) -> notify::Result<()> {
        if self.0.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(notify::Error::new(ErrorKind::MaxFilesWatch))
        }
    }

    fn unwatch(&mut self, _: &Path) -> notify::Result<()> {
        Ok(())
    }

    fn kind() -> WatcherKind {
        WatcherKind::NullWatcher
    }
}

#[test]
fn folders_without_a_watch_are_reported_and_retried() {
    let mut fixture = Fixture::new(|folder| {
        (0..50).for_each(|number| fs::create_dir(folder.join(number.to_string())).unwrap());
    });
    fixture.tree.watch(Err(WatchError::TooMany));
    fixture.scan();
    assert!(!fixture.tree.has_watcher());
    assert_eq!(
        fixture.diagnostics[fixture.folder.path()][0]
            .reason
            .as_str(),
        "NotWatched"
    );

    let room = Arc::new(AtomicBool::new(false));
    fixture
        .tree
        .watch(Ok(FolderWatcher::from(Box::new(Scarce(room.clone())))));
    for _ in 0..2 {
        fixture.scan();
        assert!(fixture.tree.has_watcher());
        let reasons = fixture.reasons();
        assert!((2..50).contains(&reasons.len()), "{reasons:?}");
        assert!(reasons.iter().all(|reason| *reason == "NotWatched"));
    }
    let diagnostic = fixture.diagnostics.values().flatten().next().unwrap();
    assert!(
        diagnostic.severity == Severity::Warning
            && diagnostic.message().contains("max_user_watches"),
        "{diagnostic}"
    );
    room.store(true, Ordering::Relaxed);
    fixture.scan();
    assert_eq!(fixture.reasons(), [""; 0]);
}
