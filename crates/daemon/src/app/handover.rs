//! State shared with the supervisor and the previous generation.

pub(crate) mod drain;
pub(crate) mod lingering;
pub(crate) mod successor_state;
pub(crate) mod traffic_state;

use std::rc::Rc;
use std::sync::Arc;

use portcullis_settings::choices::RestartMode;
use portcullis_settings::{ChangeCounts, SettingChange, Settings};
use portcullis_tls::tickets::Tickets;

use crate::app::handover::successor_state::SuccessorState;
use crate::supervisor::link::Link;
use crate::supervisor::messages::{FromGeneration, Start, Status};

pub(super) struct Handover {
    pub link: Rc<Link>,
    pub generation: u64,
    /// Another generation serves until this one does, and still has the admin port.
    pub takes_over: bool,
    /// Revision of the last snapshot of the previous generation.
    pub revision: u64,
    /// The supervisor was notified that this generation is ready.
    pub ready_sent: bool,
    /// The supervisor has accepted this generation.
    pub serving: bool,
    /// The last reported reason for not being ready.
    pub waiting: Option<String>,
    /// Status of all generations, from the supervisor.
    pub status: Status,
    /// The last reported changes that require a restart, and whether the supervisor may restart. Only reported while
    /// this generation serves.
    pub wanted: Vec<SettingChange>,
    pub mode: RestartMode,
    pub draining: bool,
    /// Number of changes, including previous generations.
    pub changes: ChangeCounts,
    pub successor_state: SuccessorState,
}

impl Handover {
    pub fn new(link: Rc<Link>, start: &Start, successor_state: SuccessorState) -> Self {
        Self {
            link,
            generation: start.generation,
            takes_over: start.takes_over,
            revision: start.revision,
            ready_sent: false,
            serving: false,
            waiting: None,
            status: Status::default(),
            wanted: Vec::new(),
            mode: RestartMode::Automatic,
            draining: false,
            changes: start.changes,
            successor_state,
        }
    }

    /// Sends the state for the next generation to the supervisor. Until this generation serves, the supervisor uses
    /// that of the previous one.
    pub fn send_successor_state(&mut self, settings: &Settings) {
        if self.serving {
            self.successor_state.send(&self.link, settings);
        }
    }

    pub fn send_settings(&self, settings: &Settings) {
        self.link.send(&FromGeneration::Settings {
            settings: Box::new(settings.clone()),
        });
    }

    pub fn send_tickets(&self, tickets: &Tickets) {
        self.link.send(&FromGeneration::Tickets {
            keys: Arc::new(tickets.export_keys().into()),
        });
    }

    /// Reports the pending changes and the restart mode if they changed.
    pub fn update_pending(&mut self, pending: &[SettingChange], mode: RestartMode) {
        if self.wanted != pending || self.mode != mode {
            (self.wanted, self.mode) = (pending.to_vec(), mode);
            if self.serving {
                self.request_restart();
            }
        }
    }

    pub fn request_restart(&self) {
        let keys = self
            .wanted
            .iter()
            .map(|change| change.key.to_owned())
            .collect();
        self.link.send(&FromGeneration::RestartRequired { keys });
    }

    /// Reports why this generation is not ready, in case it never becomes ready.
    pub fn report_waiting(&mut self, reason: Option<String>) {
        if let Some(reason) = reason.filter(|_| !self.ready_sent)
            && self.waiting.as_ref() != Some(&reason)
        {
            self.link.send(&FromGeneration::Waiting {
                reason: reason.clone(),
            });
            self.waiting = Some(reason);
        }
    }
}
