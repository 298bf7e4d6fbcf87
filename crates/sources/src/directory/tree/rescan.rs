//! The periodic check for changes without an event. Its cost does not grow with the files that
//! events cover.

use std::time::Instant;

use super::super::folders::WatchMode;
use super::{CheckReason, Tree};

/// The number of file groups and folders with reliable events that one check covers.
const BUDGET: usize = 5000;

impl Tree {
    pub fn rescan(&mut self, now: Instant) {
        self.rescan_within(BUDGET, now);
    }

    fn rescan_within(&mut self, budget: usize, now: Instant) {
        if self.units.len() + self.folders.count() <= budget {
            self.scan(now);
            return;
        }

        let roots = self.roots.clone();
        let mut places = Vec::new();
        for (root, top) in roots.paths().iter().enumerate() {
            if self.folders.is_unchanged(top) {
                self.folders.watch_root_parents(top, WatchMode::Keep);
            } else {
                places.extend(self.list_root(root, WatchMode::Keep));
            }
        }

        places.extend(self.folders.scan_without_events(&roots));
        places.extend(self.folders.next_in_rotation(&roots, budget));
        self.check_all(&places, CheckReason::IfChanged, now);
        self.finish_pass(now);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::sync::Arc;
    use std::time::Duration;

    use portcullis_store::Event;
    use tempfile::TempDir;

    use super::super::super::watch::{FolderWatcher, Inbox};
    use super::*;

    const SMALL_BUDGET: usize = 10;

    /// A watched tree whose events are never read.
    struct Fixture {
        folder: TempDir,
        tree: Tree,
        now: Instant,
    }

    impl Fixture {
        fn new(files: usize) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let tree = Tree::new(vec![folder.path().join("root")], "pem");
            let mut fixture = Self {
                folder,
                tree,
                now: Instant::now(),
            };
            (0..files).for_each(|number| fixture.write(&format!("root/many/m{number}"), ""));
            fixture.write("root/other/o", "");
            fixture.tree.watch(FolderWatcher::new(Arc::new(Inbox::new(
                fixture.tree.roots(),
            ))));
            fixture.tree.scan(fixture.now);
            fixture.tree.folders.assume_local(|_| true);
            fixture.tree.take_batch();
            fixture
        }

        /// Writes a ConfigMap with the name of the file.
        fn write(&self, path: &str, value: &str) {
            let (name, path) = (
                path.rsplit('/').next().unwrap(),
                self.folder.path().join(path),
            );
            let text = format!(
                "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}, data: {{a: \
                 '{value}'}}}}"
            );
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path.with_extension("yaml"), text).unwrap();
        }

        /// Returns the names of the objects that one check finds changed, with a `-` if they are
        /// deleted.
        fn rescan(&mut self) -> Vec<String> {
            self.tree.rescan_within(SMALL_BUDGET, self.now);
            self.now += Duration::from_secs(30);
            self.tree.tick(self.now);
            let name = |event| match event {
                Event::Apply(object) => object.metadata().name.name.to_string(),
                Event::Delete(_, name) => format!("-{}", name.name),
                other => panic!("{other:?}"),
            };
            self.tree
                .take_batch()
                .into_iter()
                .flat_map(|batch| batch.events)
                .map(name)
                .collect()
        }
    }

    #[test]
    fn each_check_covers_its_budget_and_all_files_get_their_turn() {
        for files in [SMALL_BUDGET - 4, 25, 95] {
            let mut fixture = Fixture::new(files);
            for value in ["second", "the third"] {
                (0..files).for_each(|number| fixture.write(&format!("root/many/m{number}"), value));
                let rounds = (files + 4).div_ceil(SMALL_BUDGET);
                let found: Vec<_> = (0..rounds).map(|_| fixture.rescan().len()).collect();
                assert!(
                    found.iter().all(|found| *found <= SMALL_BUDGET),
                    "{found:?}"
                );
                assert_eq!(found.iter().sum::<usize>(), files, "{found:?}");
            }
        }
    }

    #[test]
    fn the_rotation_finds_new_and_deleted_files() {
        let mut fixture = Fixture::new(25);
        fixture.write("root/many/new", "");
        fixture.write("root/added/deep/nested", "");
        fs::remove_file(fixture.folder.path().join("root/many/m7.yaml")).unwrap();
        fs::remove_dir_all(fixture.folder.path().join("root/other")).unwrap();
        let mut found: Vec<_> = (0..4).flat_map(|_| fixture.rescan()).collect();
        found.sort();
        assert_eq!(found, ["-m7", "-o", "nested", "new"]);
    }

    #[test]
    fn each_check_covers_network_file_systems() {
        let mut fixture = Fixture::new(95);
        fixture
            .tree
            .folders
            .assume_local(|path| !path.ends_with("other"));
        for name in ["p", "q", "r"] {
            fixture.write("root/other/o", &name.repeat(fixture.tree.units.len()));
            fixture.write(&format!("root/other/{name}"), "");
            assert_eq!(fixture.rescan(), ["o", name]);
        }
    }

    #[test]
    fn each_check_covers_the_targets_of_links() {
        let mut fixture = Fixture::new(95);
        fixture.write("outside/file", "");
        fixture.write("outside/folder/within", "");
        for (target, link) in [
            ("../../outside/file.yaml", "file.yaml"),
            ("../../outside/folder", "folder"),
        ] {
            let link = fixture.folder.path().join("root/other").join(link);
            symlink(target, &link).unwrap();
            fixture.tree.touch(&link, fixture.now);
        }
        assert_eq!(fixture.rescan(), ["file", "within"]);
        for value in ["second", "the third"] {
            fixture.write("outside/file", value);
            fixture.write("outside/folder/within", value);
            assert_eq!(fixture.rescan(), ["file", "within"]);
        }
    }

    #[test]
    fn missing_root_keeps_objects_and_replaced_root_is_read() {
        let mut fixture = Fixture::new(25);
        fixture.rescan();
        fs::rename(
            fixture.folder.path().join("root"),
            fixture.folder.path().join("away"),
        )
        .unwrap();
        assert_eq!([fixture.rescan().len(), fixture.rescan().len()], [0, 0]);
        fixture.write("root/only", "");
        let events: usize = (0..3).map(|_| fixture.rescan().len()).sum();
        assert_eq!(events, 1 + 26);
    }
}
