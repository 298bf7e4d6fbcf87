//! Reloads settings when the file or the ConfigMap changes.
//!
//! Dynamic settings apply immediately; others stay pending until a restart. If the settings are
//! invalid, the last valid ones stay in use. In a ConfigMap, this applies to each key separately.
//!
//! `Reloader::accept` makes this choice from each setting's [`ChangeClass`]. The generation's
//! control loop receives the result: it compiles [`Applied::settings`], and the `restart` setting
//! decides when [`Applied::pending`] starts a new generation.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use notify::event::{AccessKind, AccessMode, EventKind};
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use super::load::{ConfigMapSettings, LoadError, LoadedSettings, Notice, SettingsInputs};
use super::{ChangeClass, SettingChange, Settings};

/// The result of loading the settings again, if it differs from the previous one.
#[derive(Debug)]
pub enum SettingsReload {
    Applied(Applied),
    /// The new settings are invalid, and nothing has changed.
    Rejected(LoadError),
}

/// Valid new settings, split into those that apply now and those that wait for a restart.
#[derive(Debug)]
pub struct Applied {
    /// The running generation's settings: the new dynamic values, with all others unchanged.
    pub settings: Arc<Settings>,
    /// The differences from the last valid settings. This can be empty, for example if an error was
    /// corrected.
    pub changes: Vec<SettingChange>,
    /// Settings that require a restart and differ from the running generation's values.
    pub pending: Vec<SettingChange>,
    pub notices: Vec<Notice>,
    /// See [`LoadedSettings::uses_file`].
    pub uses_file: bool,
}

/// Watches the settings sources for one generation.
#[derive(Debug)]
pub struct Reloader {
    inputs: SettingsInputs,
    /// Settings with which the running generation started.
    started: Settings,
    /// The last valid settings, including those that wait for a restart.
    last_good: LoadedSettings,
    /// The error message from the last reload, if it failed.
    last_error: Option<String>,
}

impl Reloader {
    /// Creates a reloader. `started` must be the result of loading `inputs`.
    pub fn new(mut inputs: SettingsInputs, started: LoadedSettings) -> Self {
        inputs.in_force = Some(Box::new(started.settings.clone()));
        inputs.used_file = started.uses_file;
        Self {
            inputs,
            started: started.settings.clone(),
            last_good: started,
            last_error: None,
        }
    }

    /// Loads the settings. Returns `None` if nothing has changed.
    pub fn reload(&mut self) -> Option<SettingsReload> {
        let loaded = match self.inputs.load() {
            Ok(loaded) => loaded,
            Err(error) => return self.reject(error),
        };

        // After an error, even unchanged settings are reported, because they clear that error.
        let had_failed = self.last_error.take().is_some();
        if loaded == self.last_good && !had_failed {
            return None;
        }

        Some(SettingsReload::Applied(self.accept(loaded)))
    }

    /// Keeps the last valid settings. The file is polled, so a repeated error is not reported.
    fn reject(&mut self, error: LoadError) -> Option<SettingsReload> {
        let message = error.to_string();
        if self.last_error.as_ref() == Some(&message) {
            return None;
        }

        self.last_error = Some(message);
        Some(SettingsReload::Rejected(error))
    }

    /// Divides valid settings into those that apply now and those that require a restart.
    fn accept(&mut self, loaded: LoadedSettings) -> Applied {
        let changes = self.last_good.settings.diff(&loaded.settings);

        // Pending changes are measured against the start of this generation, and not against the
        // last edit. So a restart stays pending across other edits, and is cancelled when the
        // change is undone.
        let mut pending = self.started.diff(&loaded.settings);
        pending.retain(|change| matches!(change.class, ChangeClass::Restart(_)));

        // Dynamic changes do not wait for that restart, even if they came in the same edit.
        let settings = Arc::new(self.started.with_dynamic(&loaded.settings));

        // If a ConfigMap key becomes invalid later, it keeps its current value.
        self.inputs.in_force = Some(Box::new(loaded.settings.clone()));
        self.inputs.used_file = loaded.uses_file;
        let notices = loaded.notices.clone();
        self.last_good = loaded;

        Applied {
            settings,
            changes,
            pending,
            notices,
            uses_file: self.last_good.uses_file,
        }
    }

    /// Reloads on every change until `reloads` is closed. The initial value of `config_map` must be
    /// the ConfigMap in the inputs; otherwise its settings would be removed.
    pub async fn run(
        mut self,
        mut config_map: watch::Receiver<Option<ConfigMapSettings>>,
        reloads: mpsc::Sender<SettingsReload>,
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
                Some(()) = events.recv() => debounce(&mut events).await,
                Ok(()) = config_map.changed() => {}
                // Polling catches changes that cause no event, as on network file systems.
                _ = poll.tick() => {}
                () = reloads.closed() => return,
            }

            self.inputs.config_map = config_map.borrow_and_update().clone();

            // `reload` returns `None` if there is nothing new to report. A failed send means that
            // the receiver is gone.
            if let Some(reload) = self.reload()
                && reloads.send(reload).await.is_err()
            {
                return;
            }
        }
    }
}

/// The interval for reading the file without an event. Network file systems send no events, and
/// changes behind symbolic links are not detected.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A change is complete after this time without events.
const SETTLE_TIME: Duration = Duration::from_millis(150);
/// Maximum time to wait for the end of a change.
const MAX_SETTLE_TIME: Duration = Duration::from_secs(2);

/// Waits until a change is complete.
async fn debounce(events: &mut mpsc::Receiver<()>) {
    let deadline = Instant::now() + MAX_SETTLE_TIME;
    while Instant::now() < deadline {
        let quiet = Instant::now() + SETTLE_TIME;
        let Ok(Some(())) = timeout_at(quiet.min(deadline), events.recv()).await else {
            return;
        };
    }
}

/// Watches the folder that contains `file`, because the file itself is often replaced: by editors,
/// and by the kubelet, which swaps the `..data` symbolic link.
fn watch_folder(file: &Path, notify: mpsc::Sender<()>) -> Option<RecommendedWatcher> {
    let folder = match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => PathBuf::from("."),
    };

    match start_watcher(&folder, notify) {
        Ok(watcher) => Some(watcher),
        Err(error) => {
            tracing::warn!(
                folder = %folder.display(),
                %error,
                "cannot watch the settings folder, reading the file every {} s instead",
                POLL_INTERVAL.as_secs()
            );
            None
        }
    }
}

fn start_watcher(folder: &Path, changed: mpsc::Sender<()>) -> notify::Result<RecommendedWatcher> {
    let mut watcher = notify::recommended_watcher(move |event| {
        if may_be_change(event) {
            // If the channel is full, a reload is already due.
            let _ = changed.try_send(());
        }
    })?;
    watcher.watch(folder, RecursiveMode::NonRecursive)?;
    Ok(watcher)
}

fn may_be_change(event: notify::Result<notify::Event>) -> bool {
    match event.map(|event| event.kind) {
        // A reload reads the file, which must not trigger another reload.
        Ok(EventKind::Access(access)) => access == AccessKind::Close(AccessMode::Write),
        Ok(_) | Err(_) => true,
    }
}

#[cfg(test)]
mod tests;
