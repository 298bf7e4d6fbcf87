//! Handles the messages and exits of generations.

use std::time::{Duration, Instant as Clock};

use portcullis_base::{clock, crash_marks};
use portcullis_settings::choices::RestartMode;
use rustix::process::{WaitOptions, wait};
use tokio::time::Instant;

use super::Supervisor;
use super::generation::{Generation, GenerationEvent};
use super::handover_state::HandoverState;
use super::image::NextImage;
use super::lifecycle::SupervisorAction;
use super::marks_file::MarksFile;
use super::messages::{
    Crash, FromGeneration, GenerationState, SUPERVISOR_FORMAT, SocketRequest, SupervisorStatus,
    ToGeneration,
};
use super::retry::RestartRetry;

/// How long a ready generation waits for the traffic state. The serving one may hang.
const TRAFFIC_STATE_TIMEOUT: Duration = Duration::from_secs(2);

impl Supervisor {
    /// Reaps all exited children, including orphans that this process adopted as PID 1.
    pub(super) fn reap(&mut self) -> Vec<SupervisorAction> {
        let mut ended = Vec::new();
        while let Ok(Some((pid, exit))) = wait(WaitOptions::NOHANG) {
            let pid = u32::try_from(pid.as_raw_nonzero().get()).unwrap_or_default();
            let ours = self
                .generations
                .iter_mut()
                .find(|(_, generation)| generation.pid == pid);
            if let Some((number, generation)) = ours {
                generation.exit = Some(exit);
                ended.push(*number);
            }
        }

        ended
            .into_iter()
            .flat_map(|number| self.remove_exited(number))
            .collect()
    }

    /// Records what generation `number` has reported, and returns the actions that follow from it.
    pub(super) fn handle(&mut self, number: u64, event: GenerationEvent) -> Vec<SupervisorAction> {
        // An event can arrive after its generation was removed.
        let Some(generation) = self.generations.get_mut(&number) else {
            return Vec::new();
        };
        let (message, descriptors) = match event {
            GenerationEvent::Message(message, descriptors) => (message, descriptors),
            GenerationEvent::Closed => {
                // A generation is removed only when it has exited and its channel is closed, so
                // that no last message is lost.
                generation.channel_closed = true;
                return self.remove_exited(number);
            }
        };

        match message {
            FromGeneration::Listen { listeners } => self.provide_sockets(number, listeners),
            FromGeneration::ListenQuic { address, sockets } => {
                generation.send_quic_sockets(self.quic_sockets.lease(number, address, sockets));
            }
            FromGeneration::Settings {
                settings,
                uses_file,
            } => {
                generation.settings = Some(settings);
                generation.uses_settings_file = uses_file;

                // A starting generation's settings only count as good once it serves.
                if self.lifecycle.serves(number) {
                    self.remember_state(number);
                }
            }
            FromGeneration::Waiting { reason } => generation.waiting_for = Some(reason),
            FromGeneration::Ready => return self.ready(number),
            FromGeneration::Serving => {
                tracing::info!(generation = number, pid = generation.pid, "serving");

                // A generation can have been replaced or stopped since it sent this, and must then
                // not get new QUIC connections.
                if self.lifecycle.serves(number) {
                    self.quic_sockets.steer_to(number);
                    // The supervisor is outdated if the serving generation runs another binary, and
                    // then upgrades itself. The shutdown hook that `proxy` adds (`on_start`) would
                    // not survive `exec`, so such a supervisor does not.
                    self.is_outdated =
                        self.shutdown.on_start.is_none() && self.image.differs_from_own();
                }
                self.systemd.started();
                return self.lifecycle.accepts(number);
            }
            FromGeneration::RestartRequired { keys } => {
                return self.restart_required(number, &keys);
            }
            FromGeneration::Tickets { keys } => {
                // A draining generation has older keys than its successor.
                if self.lifecycle.state(number) != Some(GenerationState::Draining) {
                    self.last_good.tickets = Some(keys);
                }
            }
            FromGeneration::Certificates => {
                // Only the serving generation has the current certificates.
                if self.lifecycle.serves(number) {
                    self.last_good.certificates =
                        descriptors.into_iter().next().map(HandoverState::from);
                }
            }
            FromGeneration::TrafficState => {
                // Only the serving generation has traffic, and so the current state.
                if self.lifecycle.serves(number) {
                    self.last_good.traffic_state =
                        descriptors.into_iter().next().map(HandoverState::from);
                    // A ready successor may have been waiting for this state.
                    return self.promote_successor();
                }
            }
            FromGeneration::CrashMarks => {
                generation.marks = descriptors.into_iter().next().map(MarksFile::from);
                // Refusals are the object versions that crashed a generation. This one has read
                // them from disk, so later generations get them from the supervisor.
                self.last_good.refusals.get_or_insert_default();
            }
            FromGeneration::Draining { connections } => generation.connections = Some(connections),
            FromGeneration::Failed { reason } => generation.failure = Some(reason),
            FromGeneration::CanSupervise { formats } => {
                // A self-upgrade needs a binary that can read this supervisor's saved state.
                generation.can_supervise = formats.contains(&SUPERVISOR_FORMAT);
            }
            // A generation of a newer version can send messages that this supervisor does not know.
            FromGeneration::Unknown => {}
        }

        Vec::new()
    }

    /// Handles a generation's report that it is ready: its sockets start listening, and it serves
    /// as soon as it has the traffic state.
    fn ready(&mut self, number: u64) -> Vec<SupervisorAction> {
        // The generation may have been killed or stopped since it sent the message.
        let is_starting = self.lifecycle.state(number) == Some(GenerationState::Starting);
        if !is_starting {
            return Vec::new();
        }
        let Some(generation) = self.generations.get_mut(&number) else {
            return Vec::new();
        };

        if let Err(error) = self.sockets.listen(&generation.listeners) {
            // The generation exits with this reason.
            generation.send(&ToGeneration::Refused {
                reason: error.to_string(),
            });
            return Vec::new();
        }

        generation.deadline = None;
        generation.waiting_for = None;

        // Without a serving generation, there is no traffic state to wait for.
        if !self.lifecycle.is_serving() {
            return self.lifecycle.ready(number, Clock::now());
        }

        // The successor first needs the current traffic state. The serving generation sends that
        // in reply to a status, so `send_status` must repeat the last one.
        self.successor = Some((number, Instant::now() + TRAFFIC_STATE_TIMEOUT));
        self.status = SupervisorStatus::default();
        Vec::new()
    }

    /// Promotes the generation that has been waiting for the traffic state.
    pub(super) fn promote_successor(&mut self) -> Vec<SupervisorAction> {
        match self.successor.take() {
            Some((number, _)) => self.lifecycle.ready(number, Clock::now()),
            None => Vec::new(),
        }
    }

    /// Starts a new generation for the settings in `keys`, which the serving one cannot apply.
    fn restart_required(&mut self, number: u64, keys: &[String]) -> Vec<SupervisorAction> {
        // A draining generation's settings are outdated.
        if !self.lifecycle.serves(number) {
            return Vec::new();
        }

        // This report replaces the previous one, so its retries end. Without automatic restarts,
        // the operator chooses the time.
        self.retry = RestartRetry::default();
        if self.last_good.settings.restart != RestartMode::Automatic {
            return Vec::new();
        }

        // Without keys, the operator has reverted the change.
        if keys.is_empty() {
            return match self.next_image {
                NextImage::None => self.lifecycle.cancel_restart(),
                // The upgrade continues, but must read the settings again.
                NextImage::Waiting(_) | NextImage::Trying(..) => self.lifecycle.restart(),
            };
        }

        // If the new generation fails to start, it is tried again.
        self.retry = RestartRetry::wanted();
        tracing::info!(
            settings = keys.join(", "),
            "changed settings require a restart: starting a new generation"
        );
        self.lifecycle.restart()
    }

    /// Replaces a generation's sockets with those for `listeners`, or replies why that is not
    /// possible.
    fn provide_sockets(&mut self, number: u64, listeners: Vec<SocketRequest>) {
        // Shutdown has closed the sockets, and they must not be opened again.
        if self.lifecycle.is_stopping() {
            return;
        }

        let opened = self.sockets.open(&listeners);
        let Some(generation) = self.generations.get_mut(&number) else {
            return;
        };

        let refusal = match opened {
            Ok(()) => {
                let sockets = listeners
                    .iter()
                    .map(|listener| (listener, self.sockets.of(listener)));
                generation
                    .send_sockets(sockets)
                    .err()
                    .map(|error| error.to_string())
            }
            Err(error) => Some(error.to_string()),
        };

        match refusal {
            Some(reason) => generation.send(&ToGeneration::Refused { reason }),
            None => {
                // The sockets of the serving generation must survive its crash, for its
                // replacement.
                if self.lifecycle.serves(number) {
                    self.last_good.listeners.clone_from(&listeners);
                }
                generation.listeners = listeners;
            }
        }

        // This also closes what a refused request has opened.
        self.close_unused();
    }

    /// Removes the generation if it has exited and all its messages are read.
    fn remove_exited(&mut self, number: u64) -> Vec<SupervisorAction> {
        let Some(ended) = self
            .generations
            .get(&number)
            .and_then(|generation| generation.ended(number))
        else {
            return Vec::new();
        };

        let state = self.lifecycle.state(number);
        // Its progress and marks must be read before its record is dropped.
        self.last_good.published = self.published();
        if let Some(generation) = self.generations.remove(&number) {
            self.collect_refusals(generation, state);
        }
        self.quic_sockets.release(number);

        // If this generation was trying a new binary, that binary is discarded.
        self.next_image.take(number);
        let actions = self.lifecycle.ended(number, &ended, Clock::now());

        match state {
            Some(GenerationState::Serving) => {
                tracing::error!(reason = ended.reason, "a generation crashed");
                self.last_crash = Some(Crash {
                    reason: ended.reason,
                    at: clock::now(),
                });
            }
            Some(GenerationState::Starting) => {
                for problem in ended.reason.lines() {
                    tracing::error!("not started: {problem}");
                }
            }
            Some(GenerationState::Draining) => tracing::info!(generation = number, "drained"),
            // The supervisor killed the generation itself, so its exit is expected.
            None => {}
        }

        // A restart has failed while the old generation still serves, so it can be tried again.
        if state == Some(GenerationState::Starting) && self.lifecycle.is_serving() {
            self.retry.failed(Instant::now());
        }
        self.close_unused();
        actions
    }

    /// Reads the crash marks of a generation that has exited in `state`, and records which objects
    /// the next one must refuse.
    fn collect_refusals(&mut self, mut generation: Generation, state: Option<GenerationState>) {
        let Some(marks) = generation.marks.take() else {
            return;
        };

        // No object is to blame if the supervisor stopped the generation.
        let exit = match state {
            Some(GenerationState::Starting | GenerationState::Serving) => generation.exit_kind(),
            Some(GenerationState::Draining) | None => crash_marks::ProcessExit::Intended,
        };
        let refusals = marks.settle(exit);

        // The successor of a draining generation has newer refusals.
        if state != Some(GenerationState::Draining) {
            crash_marks::merge(self.last_good.refusals.get_or_insert_default(), refusals);
        }
    }
}
