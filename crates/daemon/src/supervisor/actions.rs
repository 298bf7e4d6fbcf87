//! Executes the actions that `lifecycle` decides on.

use std::time::{Duration, Instant as Clock};

use portcullis_base::crash_marks::{self, RefusedVersion};
use tokio::time::Instant;

use super::Supervisor;
use super::channel::{Channel, ChannelError};
use super::generation::Generation;
use super::lifecycle::{self, GenerationRole, SupervisorAction, SupervisorExit};
use super::messages::{Closing, GenerationState, StartMessage, SupervisorStatus, ToGeneration};
use super::progress::{GenerationProgress, SharedProgress};
use super::retry::RestartRetry;

/// Time after `worker-shutdown-timeout` until a draining generation is killed.
const KILL_GRACE: Duration = Duration::from_secs(10);

impl Supervisor {
    /// Executes `actions` and the actions that result from them. Returns how to exit, if the
    /// supervisor should.
    pub(super) fn act(&mut self, actions: Vec<SupervisorAction>) -> Option<SupervisorExit> {
        let mut todo = std::collections::VecDeque::from(actions);
        while let Some(action) = todo.pop_front() {
            match action {
                SupervisorAction::Start(number, role) => todo.extend(self.start(number, role)),
                SupervisorAction::ReplaceIn(delay) => {
                    self.replace_at = Some(Instant::now() + delay)
                }
                SupervisorAction::Serve(number) => self.serve(number),
                SupervisorAction::Drain(number) => self.drain(number),
                SupervisorAction::Kill(number) => {
                    if let Some(generation) = self.generations.get(&number) {
                        generation.kill();
                    }
                }
                SupervisorAction::Exit(exit) => return Some(exit),
            }
        }
        None
    }

    fn start(&mut self, number: u64, role: GenerationRole) -> Vec<SupervisorAction> {
        match self.spawn(number, role) {
            Ok(generation) => {
                tracing::debug!(generation = number, pid = generation.pid, ?role, "started");
                self.generations.insert(number, generation);
                Vec::new()
            }
            Err(error) => {
                let reason = format!("generation {number}: cannot start: {error}");
                tracing::error!("{reason}");
                self.next_image.take(number);
                self.retry.failed(Instant::now());
                let ended = lifecycle::GenerationExit {
                    reason,
                    code: Some(1),
                };
                self.lifecycle.ended(number, &ended, Clock::now())
            }
        }
    }

    /// Starts a generation's process, and sends it the state that it inherits in its `role`.
    fn spawn(&mut self, number: u64, role: GenerationRole) -> std::io::Result<Generation> {
        let (ours, theirs) = Channel::pair()?;
        let published = self.published();
        let progress = SharedProgress::new()?;

        // Only a candidate, which takes over from a serving generation, tries a new binary. The
        // replacement for a crashed generation gets the one that worked.
        let mut image = &self.image;
        if role == GenerationRole::Candidate {
            self.systemd.reloading();
            image = self.next_image.try_with(number).unwrap_or(image);
        }
        let pid = image.start(&self.arguments, theirs)?;
        let mut generation = Generation::new(number, pid, ours, progress, self.sender.clone())?;
        // Only a candidate has a time limit, because in the other roles no generation could serve
        // instead.
        if role == GenerationRole::Candidate {
            generation.deadline = Some(Instant::now() + self.last_good.settings.restart_timeout);
        }

        // Until a generation has reported its settings, these are only the defaults, which must not
        // be passed on.
        let last_settings = self
            .last_good
            .is_reported
            .then(|| self.last_good.settings.clone());
        let mut start = StartMessage {
            generation: number,
            takes_over: role == GenerationRole::Candidate,
            settings: None,
            in_force: None,
            used_settings_file: self.last_good.uses_settings_file,
            tickets: self.last_good.tickets.clone(),
            revision: published.revision,
            changes: published.changes,
            refusals: self.refusals(),
        };
        match role {
            GenerationRole::First => {}
            // A candidate reads the settings itself, but keeps the values in force for any that are
            // now invalid.
            GenerationRole::Candidate => start.in_force = last_settings,
            // An invalid settings file must not turn a crash into an outage.
            GenerationRole::Replacement => start.settings = last_settings,
        }

        match generation.start(start, self.last_good.certificates.as_ref()) {
            // If the process has already exited, its exit code says why.
            Ok(()) | Err(ChannelError::Closed) => Ok(generation),
            Err(error) => {
                // Without the start message it would wait forever.
                generation.kill();
                Err(std::io::Error::other(error))
            }
        }
    }

    /// Returns the progress of all generations, including those that have exited.
    pub(super) fn published(&self) -> GenerationProgress {
        let all = self
            .generations
            .values()
            .map(|generation| &generation.progress);
        all.filter_map(|progress| progress.read().ok())
            .fold(self.last_good.published, GenerationProgress::max)
    }

    /// Returns the object versions that the next generation must refuse.
    fn refusals(&self) -> Option<Vec<RefusedVersion>> {
        let mut refusals = self.last_good.refusals.clone()?;
        for (number, generation) in &self.generations {
            // A draining generation no longer watches the objects, so its refusals are outdated.
            if self.lifecycle.state(*number) != Some(GenerationState::Draining)
                && let Some(marks) = &generation.marks
            {
                crash_marks::merge(
                    &mut refusals,
                    marks.refusals(crash_marks::ProcessExit::Intended),
                );
            }
        }
        Some(refusals)
    }

    /// Lets a ready generation accept connections, and records it as the last good one.
    fn serve(&mut self, number: u64) {
        // The generation owns the refusals now, and lifts them when their objects change.
        if let Some(refusals) = &mut self.last_good.refusals {
            refusals.clear();
        }

        // The supervisor must not upgrade itself before this generation accepts connections.
        self.is_outdated = false;
        if let Some(image) = self.next_image.take(number) {
            self.image = image;
        }

        // The generation needs the status for its first request to the admin port.
        self.status = SupervisorStatus::default();
        self.send_status();
        if let Some(generation) = self.generations.get(&number) {
            generation.send_with(&ToGeneration::Serve, self.last_good.traffic_state.as_ref());
        }

        self.retry = RestartRetry::default();
        self.remember_state(number);
    }

    /// Records the state of this generation for the next one.
    pub(super) fn remember_state(&mut self, number: u64) {
        let Some(generation) = self.generations.get(&number) else {
            return;
        };
        self.last_good.listeners.clone_from(&generation.listeners);
        if let Some(settings) = &generation.settings {
            self.logging.set(settings);
            self.last_good.settings.clone_from(settings);
            self.last_good.is_reported = true;
            self.last_good.uses_settings_file = generation.uses_settings_file;
        }
    }

    fn drain(&mut self, number: u64) {
        // This comes first, so that the draining generation is the last process to close these
        // sockets.
        self.close_unused();
        let closing = self.closing();
        let Some(generation) = self.generations.get_mut(&number) else {
            return;
        };

        let settings = generation
            .settings
            .as_ref()
            .unwrap_or(&self.last_good.settings);
        generation.deadline = Some(Instant::now() + settings.worker_shutdown_timeout + KILL_GRACE);
        tracing::info!(generation = number, pid = generation.pid, "draining");
        generation.send(&ToGeneration::Drain { closing });
    }

    /// Returns the addresses on which no process will accept once the draining generation has
    /// stopped.
    fn closing(&self) -> Closing {
        if self.lifecycle.is_stopping() {
            return Closing::All;
        }
        let serving = self
            .generations
            .iter()
            .filter(|(n, _)| self.lifecycle.serves(**n));
        let addresses = serving
            .flat_map(|(_, generation)| &generation.listeners)
            .flat_map(|listener| self.sockets.of(listener))
            .filter_map(|socket| socket.local_addr().ok());
        Closing::AllExcept(addresses.collect())
    }
}
