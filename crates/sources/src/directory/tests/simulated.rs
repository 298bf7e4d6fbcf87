//! A folder whose events and time are simulated.

use super::*;

/// A folder with its objects and diagnostics.
pub struct Fixture {
    pub folder: TempDir,
    pub tree: Tree,
    pub store: Store,
    pub diagnostics: BTreeMap<PathBuf, Vec<Diagnostic>>,
    pub health: SourceHealth,
    pub now: Instant,
}

impl Fixture {
    pub fn new(prepare: impl FnOnce(&Path)) -> Self {
        let folder = tempfile::tempdir().unwrap();
        prepare(folder.path());
        let tree = Tree::new(vec![folder.path().into()], "pem");
        let (store, diagnostics) = (Store::new(), BTreeMap::new());
        let mut fixture = Self {
            folder,
            tree,
            store,
            diagnostics,
            health: SourceHealth::Healthy,
            now: Instant::now(),
        };
        fixture.scan();
        fixture
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn scan(&mut self) {
        self.tree.scan(self.now);
        self.take();
    }

    pub fn touch(&mut self, name: &str) {
        self.tree.touch(&self.folder.path().join(name), self.now);
        self.take();
    }

    /// Advances to the next scheduled check and runs it. Returns whether there was one.
    pub fn tick(&mut self) -> bool {
        let due = self.tree.next_due();
        self.now = self.now.max(due.unwrap_or(self.now));
        self.tree.tick(self.now);
        self.take();
        due.is_some()
    }

    pub fn take(&mut self) {
        let Some(batch) = self.tree.take_batch() else {
            return;
        };
        batch
            .events
            .into_iter()
            .for_each(|event| self.store.apply(event));
        if let Some(health) = batch.health {
            self.health = health;
        }
        for file in batch.diagnostics {
            self.diagnostics
                .insert(file.file.to_path_buf(), file.diagnostics);
        }
    }

    /// Returns the diagnostics' reasons, except the warning that the folder has no objects.
    pub fn reasons(&self) -> Vec<&str> {
        let all = self
            .diagnostics
            .values()
            .flatten()
            .map(|diagnostic| diagnostic.reason.as_str());
        all.filter(|reason| *reason != "NoManifests").collect()
    }

    pub fn data(&self, name: &str) -> Option<&str> {
        let map = self.store.config_map(&ObjectName::new("default", name))?;
        map.data.get("value").map(String::as_str)
    }

    pub fn has_pair(&self, name: &str) -> bool {
        self.store.secret(&ObjectName::new("pem", name)).is_some()
    }
}
