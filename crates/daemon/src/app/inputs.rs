//! The control loop's inputs: settings, the sources of objects, and facts about the environment.

pub(crate) mod api_addresses;
pub(crate) mod config_map;
pub(crate) mod edits;
pub(crate) mod geoip;
pub(crate) mod source_state;
mod standby;
pub(crate) mod state_dir;
pub(crate) mod zone;

use std::sync::Arc;
use std::time::Duration;

use portcullis_admin::monitor::repairs::Mode;
use portcullis_base::clock::now;
use portcullis_base::pod::PodIdentity;
use portcullis_settings::Settings;
use portcullis_sources::directory::DirectorySource;
use portcullis_sources::{Batch, LastGood};
use portcullis_telemetry::logging::Logging;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;

use self::edits::{SettingsReloads, SettingsWatchers};
use self::geoip::GeoFiles;
use self::source_state::SourceState;
use self::zone::ZoneResolver;
use super::timer::Timer;

/// How often the GeoIP database files are checked for changes.
const GEOIP_CHECK: Duration = Duration::from_secs(10);
const MAX_QUEUED_BATCHES: usize = 64;

/// The state of everything that the configuration is read from.
pub(super) struct ControlInputs {
    pub settings_reloads: SettingsReloads,
    pub watchers: SettingsWatchers,
    pub sources: SourceState,
    /// All producers of events share this channel to the control loop.
    pub batches: mpsc::Receiver<Batch>,
    pub batch_sender: mpsc::Sender<Batch>,
    /// Tells the source to leave its on-disk cache to the next generation.
    pub stop_caching: watch::Sender<()>,
    pub geo_files: GeoFiles,
    pub geoip_timer: Timer,
    pub pod: PodIdentity,
    pub zone: ZoneResolver,
}

impl ControlInputs {
    pub fn new(settings: &Arc<Settings>, edits: SettingsReloads, logging: Logging) -> Self {
        let (batch_sender, batches) = mpsc::channel(MAX_QUEUED_BATCHES);
        Self {
            settings_reloads: edits,
            watchers: SettingsWatchers::new(settings, logging),
            sources: SourceState::new(now()),
            batches,
            batch_sender,
            stop_caching: watch::Sender::default(),
            geo_files: GeoFiles::default(),
            geoip_timer: Timer::every(GEOIP_CHECK),
            pod: PodIdentity::from_environment(),
            zone: ZoneResolver::default(),
        }
    }

    /// Starts the directory source. `last_good` has the accepted texts that differ from their files.
    pub fn watch_folders(
        &mut self,
        source: DirectorySource,
        last_good: Vec<LastGood>,
        settings: &Settings,
    ) {
        // The folders of `proxy` and `demo` are temporary, so no later start could use a copy.
        let is_lasting = Mode::of(settings) == Mode::Folder;
        let cache = state_dir::manifest_cache(settings).filter(|_| is_lasting);
        let stop_caching = self.stop_caching.subscribe();
        spawn_local(source.run(last_good, cache, stop_caching, self.batch_sender.clone()));
    }

    /// Reads the GeoIP databases that have changed. Returns whether their diagnostics have changed.
    pub fn read_databases(&mut self, settings: &Settings) -> bool {
        self.geo_files
            .refresh(settings, state_dir::for_last_good_files(settings))
    }
}
