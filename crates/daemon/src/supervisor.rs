//! The supervisor process of `portcullis serve`. It owns the listening sockets and runs generations
//! that accept from them (`docs/adr/0001-process-model.md`).
//!
//! It reads no objects or settings and does no TLS: each generation reports the sockets it needs
//! and the settings it runs with. `lifecycle` decides what happens, `actions` executes it, and
//! `sockets` keeps the sockets that are in use open. A restart loses no connections: the new
//! generation accepts from the same sockets before the old one stops. After an upgrade,
//! `self_upgrade` switches this process to the new binary too.

mod actions;
pub mod channel;
mod deadlines;
mod descriptors;
mod events;
mod generation;
pub mod handover_state;
mod image;
mod lifecycle;
pub mod link;
pub mod marks_file;
mod memory;
pub mod messages;
pub mod progress;
mod quic_sockets;
mod retry;
mod self_upgrade;
pub mod signals;
mod sockets;
mod systemd;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use portcullis_base::crash_marks::RefusedVersion;
use portcullis_net::socket_activation;
use portcullis_settings::Settings;
use portcullis_settings::choices::RestartMode;
use portcullis_telemetry::logging::Logging;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::generation::{Generation, GenerationEvent};
use self::handover_state::HandoverState;
use self::image::{Image, NextImage};
use self::lifecycle::{Lifecycle, SupervisorAction, SupervisorExit};
use self::messages::{
    Crash, GenerationState, GenerationStatus, SocketRequest, SupervisorStatus, TicketKeys,
    ToGeneration,
};
use self::progress::GenerationProgress;
use self::quic_sockets::QuicSockets;
use self::retry::RestartRetry;
use self::signals::Signals;
use self::sockets::ListeningSockets;
use self::systemd::SystemdNotifier;
use crate::runtime;

/// Command-specific shutdown behaviour.
#[derive(Default)]
pub struct ShutdownOptions {
    /// The time limit for draining after SIGINT (Ctrl-C).
    pub interrupt_timeout: Option<Duration>,
    /// Called when the traffic ports are about to close.
    pub on_start: Option<Box<dyn FnOnce()>>,
}

/// Runs the gateway until it is stopped. Every generation gets `arguments`, the command line of
/// `serve`.
///
/// # Errors
/// A system call failed at startup. Invalid settings are reported by the first generation, whose
/// exit code this process returns.
pub fn run(
    arguments: Vec<OsString>,
    logging: Rc<Logging>,
    shutdown: ShutdownOptions,
) -> anyhow::Result<ExitCode> {
    runtime::raise_file_limit();
    let activated =
        socket_activation::take_sockets().context("cannot use the sockets from systemd")?;
    let (image, path) =
        Image::own().context("cannot open the executable of this process in /proc")?;

    let runtime = runtime::local()?;
    let exit = runtime.block_on(async move {
        let (sender, events) = mpsc::unbounded_channel();
        let supervisor = Supervisor {
            arguments,
            path,
            image,
            next_image: NextImage::None,
            is_outdated: false,
            logging,
            lifecycle: Lifecycle::default(),
            generations: BTreeMap::new(),
            sockets: ListeningSockets::new(activated),
            quic_sockets: QuicSockets::default(),
            last_good: LastGoodState::default(),
            status: SupervisorStatus::default(),
            last_crash: None,
            shutdown,
            kill_at: None,
            replace_at: None,
            successor: None,
            retry: RestartRetry::default(),
            systemd: SystemdNotifier::default(),
            sender,
        };
        supervisor.run(events).await
    })?;

    Ok(match exit {
        SupervisorExit::Stopped => ExitCode::SUCCESS,
        // A failed start must not exit with 0, even if the generation did.
        SupervisorExit::Failed(code) => ExitCode::from(code.max(1)),
    })
}

struct Supervisor {
    arguments: Vec<OsString>,
    /// The executable's path, from which upgrades are read.
    path: PathBuf,
    /// The executable of the last generation that was ready.
    image: Image,
    next_image: NextImage,
    /// The serving generation runs another binary, to which this process should switch.
    is_outdated: bool,
    logging: Rc<Logging>,
    lifecycle: Lifecycle,
    generations: BTreeMap<u64, Generation>,
    sockets: ListeningSockets,
    quic_sockets: QuicSockets,
    last_good: LastGoodState,
    /// The status that was last sent to the generations.
    status: SupervisorStatus,
    last_crash: Option<Crash>,
    shutdown: ShutdownOptions,
    kill_at: Option<Instant>,
    replace_at: Option<Instant>,
    /// The generation that is ready and waits for the traffic state, with its deadline.
    successor: Option<(u64, Instant)>,
    /// Retries a failed restart while changed settings require a new generation.
    retry: RestartRetry,
    systemd: SystemdNotifier,
    sender: mpsc::UnboundedSender<(u64, GenerationEvent)>,
}

/// The state of the last generation that was ready, kept for the next one.
#[derive(Default)]
struct LastGoodState {
    settings: Box<Settings>,
    /// Whether a generation has reported its settings; otherwise they are the defaults.
    is_reported: bool,
    uses_settings_file: bool,
    listeners: Vec<SocketRequest>,
    tickets: Option<TicketKeys>,
    certificates: Option<HandoverState>,
    traffic_state: Option<HandoverState>,
    /// Progress of the generations that have exited.
    published: GenerationProgress,
    /// Object versions that have crashed a generation since the last one started to serve. `None`
    /// until a generation has sent its crash marks.
    refusals: Option<Vec<RefusedVersion>>,
}

/// Messages and closed channels, each with the number of its generation.
type Events = mpsc::UnboundedReceiver<(u64, GenerationEvent)>;

impl Supervisor {
    /// Runs the supervisor's loop. Each signal, message or deadline yields actions, which are
    /// executed before the loop waits again.
    async fn run(mut self, mut events: Events) -> anyhow::Result<SupervisorExit> {
        let mut signals = Signals::install()?;
        let mut child = signal(SignalKind::child())?;

        // After a self-upgrade, a generation is already serving, so none is started.
        let mut actions = if self_upgrade::is_resuming() {
            self.resume()
                .context("cannot read the state of the previous supervisor")?;
            Vec::new()
        } else {
            self.lifecycle.start()
        };
        // Children of the binary that this one replaced may have exited before there was a
        // `SIGCHLD` handler.
        actions.extend(self.reap());

        loop {
            if let Some(exit) = self.act(actions) {
                return Ok(exit);
            }
            self.send_status();

            // systemd considers a reload to be in progress until the restart has succeeded or
            // failed.
            if !self.lifecycle.is_restarting() {
                self.systemd.reloaded();
            }

            let deadline = self.next_deadline();
            let can_upgrade = self.upgraded_generation().is_some();
            actions = tokio::select! {
                signal = signals.next() => self.handle_signal(signal, &mut events).await,
                _ = child.recv() => self.reap(),
                Some((number, event)) = events.recv() => self.handle(number, event),
                () = sleep_until(deadline) => self.time_out(),
                // A self-upgrade switches the supervisor to the binary of the only generation, once
                // nothing else is in progress. This branch is ready immediately, so a due one does
                // not wait for an event.
                () = async {}, if can_upgrade => self.upgrade_self_if_idle(&mut signals, &mut events).await,
            };
        }
    }

    /// Stops the gateway on `SIGTERM`, `SIGQUIT` and `SIGINT`, and restarts or upgrades it on
    /// `SIGHUP`.
    async fn handle_signal(
        &mut self,
        signal: Signal,
        events: &mut Events,
    ) -> Vec<SupervisorAction> {
        match signal {
            Signal::TERM => self.stop("SIGTERM"),
            Signal::QUIT => self.stop("SIGQUIT"),
            Signal::INT => {
                // `portcullis proxy` limits the drain after Ctrl-C.
                self.kill_at = self
                    .shutdown
                    .interrupt_timeout
                    .map(|timeout| Instant::now() + timeout);
                self.stop("SIGINT")
            }
            Signal::HUP => {
                // The next generation must inherit the state that was sent before the signal.
                tokio::task::yield_now().await;
                while let Ok((number, event)) = events.try_recv() {
                    let actions = self.handle(number, event);
                    if let Some(exit) = self.act(actions) {
                        return vec![SupervisorAction::Exit(exit)];
                    }
                }
                self.upgrade()
            }
            _ => {
                tracing::info!(
                    "SIGUSR1 and SIGUSR2 are ignored: there is no log file to reopen, and SIGHUP \
                     upgrades"
                );
                Vec::new()
            }
        }
    }

    /// Upgrades this process, unless a signal or message is pending. One that this process has
    /// already taken from the kernel would be lost in `exec`, so it is handled first.
    async fn upgrade_self_if_idle(
        &mut self,
        signals: &mut Signals,
        events: &mut Events,
    ) -> Vec<SupervisorAction> {
        signals::postpone();
        // This lets the runtime deliver the signals that arrived before.
        tokio::task::yield_now().await;

        let signal = signals.next().now_or_never();
        if signal.is_none() && events.is_empty() {
            self.upgrade_self();
        }

        signals::resume();
        match signal {
            Some(signal) => self.handle_signal(signal, events).await,
            None => Vec::new(),
        }
    }

    fn stop(&mut self, signal: &str) -> Vec<SupervisorAction> {
        tracing::info!(
            signal,
            "stopping: waiting for open connections to finish; a second signal closes them"
        );
        if let Some(notify) = self.shutdown.on_start.take() {
            notify();
        }
        self.systemd.stopping();
        self.replace_at = None;
        // No generation will accept further connections.
        self.sockets.close();
        self.lifecycle.stop()
    }

    /// Handles SIGHUP: starts a generation with the executable and the settings that are on disk
    /// now.
    fn upgrade(&mut self) -> Vec<SupervisorAction> {
        self.systemd.reloading();
        if let Err(reason) = self.open_program() {
            tracing::error!("SIGHUP ignored: {reason}");
            self.lifecycle.reject_restart(&reason);
            return Vec::new();
        }
        self.lifecycle.restart()
    }

    /// Opens the executable on disk for the next generation.
    fn open_program(&mut self) -> Result<(), String> {
        if self.last_good.settings.restart == RestartMode::Off {
            return Err("restarts are disabled by the restart: off setting".into());
        }
        let path = self.path.display();
        let image =
            Image::at(&self.path).map_err(|error| format!("cannot open {path}: {error}"))?;
        tracing::info!(program = %path, "SIGHUP: starting a new generation");
        self.next_image = NextImage::Waiting(image);
        Ok(())
    }

    /// Closes the sockets that neither an existing generation nor the next one needs.
    fn close_unused(&mut self) {
        if self.lifecycle.is_stopping() {
            return self.sockets.close();
        }

        let needs_sockets = |number: &u64| {
            matches!(
                self.lifecycle.state(*number),
                Some(GenerationState::Starting | GenerationState::Serving)
            )
        };
        let active = self
            .generations
            .iter()
            .filter(|(number, _)| needs_sockets(number));
        let listeners = active.flat_map(|(_, generation)| &generation.listeners);
        let wanted: Vec<_> = listeners
            .chain(&self.last_good.listeners)
            .cloned()
            .collect();
        self.sockets.keep(&wanted);
    }

    /// Sends the status to the serving generations if it has changed.
    fn send_status(&mut self) {
        let generations = self.generations.iter().filter_map(|(number, generation)| {
            Some(GenerationStatus {
                generation: *number,
                pid: generation.pid,
                state: self.lifecycle.state(*number)?,
                connections: generation.connections,
                waiting_for: generation.waiting_for.clone(),
            })
        });

        let status = SupervisorStatus {
            supervisor: std::process::id(),
            generations: generations.collect(),
            last_restart_error: self.lifecycle.last_error().map(str::to_owned),
            last_crash: self.last_crash.clone(),
        };
        if status == self.status {
            return;
        }

        for (number, generation) in &self.generations {
            if self.lifecycle.serves(*number) {
                generation.send(&ToGeneration::Status(status.clone()));
            }
        }
        self.status = status;
    }
}
