//! Reloads settings when the file or the ConfigMap changes.
//!
//! Dynamic settings apply immediately; others stay pending until a restart. If the settings are invalid, the last
//! valid ones stay in use. In a ConfigMap, this applies to each key separately.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use notify::event::{AccessKind, AccessMode, EventKind};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::load::{ConfigMapSettings, Inputs, LoadError, Loaded, Notice};
use super::{Class, SettingChange, Settings};

#[derive(Debug)]
pub enum Reload {
    Applied(Applied),
    /// The new settings are invalid, and nothing has changed.
    Rejected(LoadError),
}

#[derive(Debug)]
pub struct Applied {
    /// Settings of the running generation: the new dynamic ones, with the others unchanged.
    pub settings: Arc<Settings>,
    /// Differences to the last valid settings. Can be empty, for example if an error was corrected.
    pub changes: Vec<SettingChange>,
    /// Settings that require a restart and differ from those of the running generation.
    pub pending: Vec<SettingChange>,
    pub notices: Vec<Notice>,
}

#[derive(Debug)]
pub struct Reloader {
    inputs: Inputs,
    /// Settings with which the running generation started.
    started: Settings,
    /// Last valid settings.
    good: Loaded,
    /// Error of the last reload.
    error: Option<String>,
}

impl Reloader {
    /// `started` must be the result of loading `inputs`.
    pub fn new(mut inputs: Inputs, started: Loaded) -> Self {
        inputs.in_force = Some(Box::new(started.settings.clone()));
        Self {
            inputs,
            started: started.settings.clone(),
            good: started,
            error: None,
        }
    }

    /// Loads the settings. Returns `None` if nothing has changed.
    pub fn reload(&mut self) -> Option<Reload> {
        match self.inputs.load() {
            Ok(loaded) if self.error.is_none() && loaded == self.good => None,
            Ok(loaded) => Some(Reload::Applied(self.accept(loaded))),
            Err(error) => {
                let message = error.to_string();
                let known = self.error.replace(message.clone());
                (known.as_ref() != Some(&message)).then_some(Reload::Rejected(error))
            }
        }
    }

    fn accept(&mut self, loaded: Loaded) -> Applied {
        self.error = None;
        let changes = self.good.settings.diff(&loaded.settings);
        let mut pending = self.started.diff(&loaded.settings);
        pending.retain(|change| matches!(change.class, Class::Restart(_)));
        let settings = Arc::new(self.started.with_dynamic(&loaded.settings));
        let notices = loaded.notices.clone();
        self.inputs.in_force = Some(Box::new(loaded.settings.clone()));
        self.good = loaded;
        Applied {
            settings,
            changes,
            pending,
            notices,
        }
    }

    /// Reloads on every change until `reloads` is closed. `config_map` must start with the ConfigMap in the inputs;
    /// otherwise its settings would be removed.
    pub async fn run(
        mut self,
        mut config_map: watch::Receiver<Option<ConfigMapSettings>>,
        reloads: mpsc::Sender<Reload>,
    ) {
        let (notify, mut events) = mpsc::channel(1);
        // Dropping the watcher would end the watch.
        let _watcher = self
            .inputs
            .file
            .as_deref()
            .and_then(|file| watch_folder(file, notify));
        let mut poll = interval(POLL_INTERVAL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(()) = events.recv() => settle(&mut events).await,
                Ok(()) = config_map.changed() => {}
                _ = poll.tick() => {}
                () = reloads.closed() => return,
            }
            self.inputs.config_map = config_map.borrow_and_update().clone();
            if let Some(reload) = self.reload()
                && reloads.send(reload).await.is_err()
            {
                return;
            }
        }
    }
}

/// Interval for reading the file without an event: network file systems send none, and changes behind symbolic links
/// are not detected.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A change is complete after this time without events.
const SETTLE_TIME: Duration = Duration::from_millis(150);
/// Maximum time to wait for the end of a change.
const MAX_SETTLE_TIME: Duration = Duration::from_secs(2);

/// Waits until a change is complete.
async fn settle(events: &mut mpsc::Receiver<()>) {
    let deadline = Instant::now() + MAX_SETTLE_TIME;
    while Instant::now() < deadline {
        let quiet = Instant::now() + SETTLE_TIME;
        if !matches!(
            timeout_at(quiet.min(deadline), events.recv()).await,
            Ok(Some(()))
        ) {
            return;
        }
    }
}

/// Watches the folder of `file`, because the file itself is often replaced: by editors, and by the kubelet, which
/// changes the symbolic link `..data`.
fn watch_folder(file: &Path, notify: mpsc::Sender<()>) -> Option<RecommendedWatcher> {
    let folder = match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    };
    let started = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // Ignore read access, because reloading reads the file.
        let is_change = event.map_or(true, |event| match event.kind {
            EventKind::Access(access) => access == AccessKind::Close(AccessMode::Write),
            _ => true,
        });
        if is_change {
            // If the channel is full, a reload is already due.
            let _ = notify.try_send(());
        }
    })
    .and_then(|mut watcher| {
        watcher
            .watch(&folder, RecursiveMode::NonRecursive)
            .map(|()| watcher)
    });
    started
        .inspect_err(|error| {
            tracing::warn!(
                folder = %folder.display(),
                %error,
                "cannot watch the settings folder, reading the file every {} s instead",
                POLL_INTERVAL.as_secs()
            );
        })
        .ok()
}

#[cfg(test)]
mod tests;
