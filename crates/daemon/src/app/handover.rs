//! State shared with the supervisor and the previous generation.

pub(super) mod backend_state;
pub(crate) mod drain;
pub(crate) mod lingering;
pub(crate) mod successor_state;
pub(crate) mod traffic_state;

use std::rc::Rc;

use portcullis_base::state_files::REPAIR_INTERVAL;
use portcullis_settings::choices::RestartMode;
use portcullis_settings::{ChangeCounts, SettingChange, Settings};

use self::lingering::Lingering;
use self::successor_state::SuccessorState;
use super::certificates::fallbacks::ReplicaStage;
use super::timer::Timer;
use crate::supervisor::link::SupervisorLink;
use crate::supervisor::messages::{FromGeneration, StartMessage, SupervisorStatus};

/// This generation's progress in taking over from its predecessor and handing over to its
/// successor.
pub(super) struct GenerationHandover {
    pub link: Rc<SupervisorLink>,
    pub generation: u64,
    /// Another generation serves until this one is ready, and still owns the admin port.
    pub takes_over: bool,
    /// The revision of the previous generation's last snapshot.
    pub revision: u64,
    /// The supervisor was notified that this generation is ready.
    pub ready_sent: bool,
    /// The supervisor has accepted this generation.
    pub serving: bool,
    /// The last reported reason for not being ready.
    pub waiting: Option<String>,
    /// Status of all generations, from the supervisor.
    pub status: SupervisorStatus,
    /// Some settings come from the settings file, so the next generation must not accept an empty
    /// file.
    pub uses_settings_file: bool,
    /// The changed settings that only a new generation can apply.
    pub pending_restart: Vec<SettingChange>,
    /// Whether the supervisor may start a new generation for `pending_restart`.
    mode: RestartMode,
    pub draining: bool,
    /// Set between `SIGTERM` and the closing of the ports.
    pub lingering: Option<Lingering>,
    /// The number of changes, including those in previous generations.
    pub changes: ChangeCounts,
    pub successor_state: SuccessorState,
    pub traffic_state_timer: Timer,
    /// Triggers the check of the files in the state directory.
    pub repair_timer: Timer,
}

impl GenerationHandover {
    pub fn new(
        link: Rc<SupervisorLink>,
        start: &StartMessage,
        successor_state: SuccessorState,
        uses_settings_file: bool,
    ) -> Self {
        Self {
            link,
            generation: start.generation,
            takes_over: start.takes_over,
            revision: start.revision,
            ready_sent: false,
            serving: false,
            waiting: None,
            status: SupervisorStatus::default(),
            uses_settings_file,
            pending_restart: Vec::new(),
            mode: RestartMode::Automatic,
            draining: false,
            lingering: None,
            changes: start.changes,
            successor_state,
            traffic_state_timer: Timer::every(traffic_state::INTERVAL),
            repair_timer: Timer::every(REPAIR_INTERVAL),
        }
    }

    pub fn stage(&self) -> ReplicaStage {
        if self.draining {
            ReplicaStage::Draining
        } else if self.successor_state.is_new_replica() {
            ReplicaStage::New
        } else {
            ReplicaStage::Ready
        }
    }

    /// Sends the state for the next generation to the supervisor. Until this generation serves, the
    /// supervisor keeps the previous generation's state.
    pub fn send_successor_state(&mut self, settings: &Settings) {
        if self.serving {
            self.successor_state.send(&self.link, settings);
        }
    }

    pub fn send_settings(&self, settings: &Settings) {
        self.link.send(&FromGeneration::Settings {
            settings: Box::new(settings.clone()),
            uses_file: self.uses_settings_file,
        });
    }

    /// Reports to the supervisor, once, that this generation is ready to serve.
    pub fn report_ready(&mut self, settings: &Settings) {
        if self.ready_sent {
            return;
        }

        self.ready_sent = true;
        self.send_settings(settings);
        self.link.send(&FromGeneration::Ready);
    }

    /// Reports to the supervisor that the workers accept connections, and sends the messages that
    /// were deferred until then.
    pub fn report_serving(&mut self, settings: &Settings) {
        self.serving = true;
        self.link.send(&FromGeneration::Serving);

        self.send_successor_state(settings);
        if !self.pending_restart.is_empty() {
            self.request_restart();
        }
    }

    /// Reports the pending changes and the restart mode if they changed.
    pub fn update_pending(&mut self, pending: &[SettingChange], mode: RestartMode) {
        if self.pending_restart == pending && self.mode == mode {
            return;
        }

        self.pending_restart = pending.to_vec();
        self.mode = mode;
        if self.serving {
            self.request_restart();
        }
    }

    /// Sends the keys of the pending settings to the supervisor. An empty list cancels the restart.
    fn request_restart(&self) {
        let keys = self
            .pending_restart
            .iter()
            .map(|change| change.key.to_owned())
            .collect();
        self.link.send(&FromGeneration::RestartRequired { keys });
    }

    /// Reports why this generation is not ready, in case it never becomes ready.
    pub fn report_waiting(&mut self, reason: Option<String>) {
        if !self.ready_sent
            && let Some(reason) = reason
            && self.waiting.as_ref() != Some(&reason)
        {
            self.link.send(&FromGeneration::Waiting {
                reason: reason.clone(),
            });
            self.waiting = Some(reason);
        }
    }
}
