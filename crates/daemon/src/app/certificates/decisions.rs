//! Reads the file to which `portcullis certs undo` and `certs accept` write on one machine.

use std::time::Duration;

use portcullis_base::state_files;
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_store::Store;
use portcullis_store::decisions::{Decisions, FILE};

use crate::app::timer::Timer;

/// Someone waits for the effect during an outage, and the file is small.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct DecisionFile {
    pub timer: Timer,
    is_unreadable: bool,
}

impl Default for DecisionFile {
    fn default() -> Self {
        Self {
            timer: Timer::every(INTERVAL),
            is_unreadable: false,
        }
    }
}

impl DecisionFile {
    /// Passes the decisions to `store`, and returns whether they have changed. While the file cannot
    /// be read, the known ones stay.
    pub fn read(&mut self, settings: &Settings, store: &mut Store) -> bool {
        let (SourceKind::Directory, Ok(folder)) = (
            settings.source,
            state_files::folder(settings.state_dir.as_deref()),
        ) else {
            return false;
        };

        let read = Decisions::read(&folder);
        if let Err(error) = &read
            && !self.is_unreadable
            && folder.join(FILE).exists()
        {
            tracing::error!(path = %folder.join(FILE).display(), %error, "cannot read which certificates were undone or accepted");
        }
        self.is_unreadable = read.is_err();
        read.is_ok_and(|decisions| store.set_decisions(decisions))
    }
}
