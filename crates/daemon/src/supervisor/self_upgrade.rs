//! The last step of an upgrade: the supervisor executes the new binary, and keeps its process ID,
//! its child and its sockets (`docs/adr/0001-process-model.md`).
//!
//! It writes its state into a channel and makes the other end its standard input. The kernel keeps
//! the messages and their descriptors across `exec`, and the new binary reads them at startup.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::time::Instant;

use portcullis_base::crash_marks::RefusedVersion;
use serde::{Deserialize, Serialize};

use super::channel::{Channel, ChannelError, MAX_DESCRIPTORS};
use super::descriptors::{DescriptorIndex, IncomingDescriptors, OutgoingDescriptors};
use super::generation::Generation;
use super::image::UPGRADED;
use super::lifecycle::Lifecycle;
use super::messages::{Crash, SocketRequest, TicketKeys, ToGeneration};
use super::progress::GenerationProgress;
use super::quic_sockets::{QuicSockets, SavedQuicSockets};
use super::sockets::{ListeningSockets, SavedSockets};
use super::systemd::SystemdNotifier;
use super::{LastGoodState, Supervisor};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum UpgradeMessage {
    /// Carries the next descriptors of the list.
    Descriptors,
    /// This is the last message.
    State(Box<SavedSupervisor>),
}

/// The supervisor's state. Another version reads it, so all field names are part of
/// [`SUPERVISOR_FORMAT`](super::messages::SUPERVISOR_FORMAT).
#[derive(Serialize, Deserialize)]
struct SavedSupervisor {
    path: OsString,
    sockets: SavedSockets,
    quic_sockets: SavedQuicSockets,
    generation: SavedGeneration,
    last_number: u64,
    last_restart_error: Option<String>,
    last_crash: Option<Crash>,
    tickets: Option<TicketKeys>,
    certificates: Option<DescriptorIndex>,
    traffic_state: Option<DescriptorIndex>,
    published: GenerationProgress,
    refusals: Option<Vec<RefusedVersion>>,
}

#[derive(Serialize, Deserialize)]
struct SavedGeneration {
    number: u64,
    pid: u32,
    listeners: Vec<SocketRequest>,
    channel: DescriptorIndex,
    progress: DescriptorIndex,
    marks: Option<DescriptorIndex>,
}

/// Whether this process was a supervisor before it executed this binary.
pub fn is_resuming() -> bool {
    std::env::var_os(UPGRADED).is_some()
}

impl Supervisor {
    /// Returns the only generation if the supervisor should switch to its binary now. Waiting until
    /// nothing else is in progress keeps timers and half-finished restarts out of the saved state.
    pub(super) fn upgraded_generation(&self) -> Option<(u64, &Generation)> {
        if !self.is_outdated || self.generations.len() != 1 {
            return None;
        }

        let (&number, generation) = self.generations.first_key_value()?;
        let is_alive = generation.exit.is_none() && !generation.channel_closed;
        let is_idle = self.lifecycle.serves(number)
            && self.systemd == SystemdNotifier::Ready
            && self.replace_at.is_none()
            && self.retry.at().is_none();

        (is_alive && is_idle && generation.can_supervise).then_some((number, generation))
    }

    /// Executes the serving generation's binary. Returns only if that fails, and then does not try
    /// again.
    pub(super) fn upgrade_self(&mut self) {
        let Some((number, generation)) = self.upgraded_generation() else {
            return;
        };

        let Err(error) = self.save_and_exec(number, generation);
        tracing::warn!(%error, "the supervisor keeps its previous program until you restart the service");
        self.is_outdated = false;
    }

    /// Saves the state into a channel, and replaces this process with the binary of `generation`.
    fn save_and_exec(
        &self,
        number: u64,
        generation: &Generation,
    ) -> Result<Infallible, ChannelError> {
        let mut descriptors = OutgoingDescriptors::default();
        let state = self.save(number, generation, &mut descriptors);

        let (sender, receiver) = Channel::pair()?;
        for chunk in descriptors.as_slice().chunks(MAX_DESCRIPTORS) {
            sender.send(&UpgradeMessage::Descriptors, chunk)?;
        }
        sender.send(&UpgradeMessage::State(Box::new(state)), &[])?;

        self.logging.flush();
        let error = self.image.replace_supervisor(receiver.try_clone()?);

        // `exec` has failed, but the channel is standard input by now. Descriptors left in it would
        // keep the ports open forever.
        receive_state(&receiver)?;
        Err(error.into())
    }

    /// Collects the state that must survive `exec`. Open files go into `descriptors`, and the state
    /// refers to them by index.
    fn save<'a>(
        &'a self,
        number: u64,
        generation: &'a Generation,
        descriptors: &mut OutgoingDescriptors<'a>,
    ) -> SavedSupervisor {
        SavedSupervisor {
            path: self.path.clone().into(),
            sockets: self.sockets.save(descriptors),
            quic_sockets: self.quic_sockets.save(descriptors),
            generation: SavedGeneration {
                number,
                pid: generation.pid,
                listeners: generation.listeners.clone(),
                channel: descriptors.add(&generation.channel),
                progress: descriptors.add(&generation.progress),
                marks: descriptors.add_optional(generation.marks.as_ref()),
            },
            last_number: self.lifecycle.last_number(),
            last_restart_error: self.lifecycle.last_error().map(str::to_owned),
            last_crash: self.last_crash.clone(),
            tickets: self.last_good.tickets.clone(),
            certificates: descriptors.add_optional(self.last_good.certificates.as_ref()),
            traffic_state: descriptors.add_optional(self.last_good.traffic_state.as_ref()),
            published: self.last_good.published,
            refusals: self.last_good.refusals.clone(),
        }
    }

    /// Resumes from the state that the previous binary left on standard input.
    pub(super) fn resume(&mut self) -> Result<(), ChannelError> {
        // Otherwise, a process that is started from a file descriptor is named after the
        // descriptor's number.
        let _ = rustix::thread::set_name(c"portcullis");

        let stdin = Channel::new(io::stdin().as_fd().try_clone_to_owned()?);
        let (state, mut descriptors) = receive_state(&stdin)?;

        self.path = state.path.into();
        self.sockets = ListeningSockets::restore(state.sockets, &mut descriptors)?;
        self.quic_sockets = QuicSockets::restore(state.quic_sockets, &mut descriptors)?;
        self.last_crash = state.last_crash;
        self.systemd = SystemdNotifier::Ready;
        self.last_good = LastGoodState {
            // The generation reports its settings again when it learns of the upgrade.
            settings: Box::default(),
            is_reported: false,
            uses_settings_file: false,
            listeners: state.generation.listeners.clone(),
            tickets: state.tickets,
            certificates: descriptors.take_optional(state.certificates)?,
            traffic_state: descriptors.take_optional(state.traffic_state)?,
            published: state.published,
            refusals: state.refusals,
        };

        let number = state.generation.number;
        self.lifecycle = Lifecycle::resume(
            number,
            state.last_number,
            state.last_restart_error,
            Instant::now(),
        );
        self.adopt(state.generation, &mut descriptors)?;

        tracing::info!(generation = number, "the supervisor runs the new program");
        Ok(())
    }

    /// Takes over the generation that the previous binary started, and notifies it of the upgrade.
    fn adopt(
        &mut self,
        saved: SavedGeneration,
        descriptors: &mut IncomingDescriptors,
    ) -> io::Result<()> {
        let channel = Channel::new(descriptors.take(saved.channel)?);
        let progress = descriptors.take(saved.progress)?;

        let mut generation = Generation::new(
            saved.number,
            saved.pid,
            channel,
            progress,
            self.sender.clone(),
        )?;
        generation.marks = descriptors.take_optional(saved.marks)?;
        generation.listeners = saved.listeners;
        generation.send(&ToGeneration::SupervisorUpgraded);

        self.generations.insert(saved.number, generation);
        Ok(())
    }
}

fn receive_state(
    channel: &Channel,
) -> Result<(SavedSupervisor, IncomingDescriptors), ChannelError> {
    let mut descriptors = IncomingDescriptors::default();
    loop {
        let received = channel.receive()?;
        match received.message {
            UpgradeMessage::Descriptors => descriptors.extend(received.descriptors),
            UpgradeMessage::State(state) => return Ok((*state, descriptors)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::supervisor::messages::tests::assert_compatible;

    /// The lines in this file must never change, because supervisors of the previous release write and read
    /// them.
    #[test]
    fn the_state_keeps_its_format() {
        assert_compatible::<UpgradeMessage>(include_str!(
            "../../../../tests/golden/supervisor/self-upgrade.jsonl"
        ));
    }
}
