//! Supervisor process of `portcullis serve`: it owns the listening sockets and runs generations that accept
//! from them (`docs/adr/0001-process-model.md`).
//!
//! It reads no objects or settings and does no TLS: each generation reports the sockets it needs and the settings it
//! runs with. `lifecycle` decides what happens, this module executes it, and `sockets` keeps sockets in use open. A
//! restart loses no connections: the new generation accepts from the same sockets before the old one stops.

pub mod channel;
mod deadlines;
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
mod sockets;
mod systemd;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant as Clock};

use anyhow::Context;
use portcullis_base::clock;
use portcullis_base::crash_marks::{self, Refusal};
use portcullis_net::socket_activation;
use portcullis_settings::Settings;
use portcullis_settings::choices::RestartMode;
use portcullis_telemetry::logging::Logging;
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use self::channel::{Channel, ChannelError};
use self::generation::{Generation, GenerationEvent};
use self::handover_state::HandoverState;
use self::image::{Image, NextImage};
use self::lifecycle::{Action, Exit, Lifecycle, Role};
use self::marks_file::MarksFile;
use self::messages::{
    Closing, Crash, FromGeneration, GenerationState, GenerationStatus, SocketRequest, Start, Status,
    TicketKeys, ToGeneration,
};
use self::progress::{Progress, SharedProgress};
use self::quic_sockets::QuicSockets;
use self::retry::RestartRetry;
use self::sockets::Sockets;
use self::systemd::SystemdNotifier;

/// Time after `worker-shutdown-timeout` until a draining generation is killed.
const KILL_GRACE: Duration = Duration::from_secs(10);

/// How long a generation that is ready waits for the traffic state. The serving one may hang, or be of a version that
/// sends none.
const TRAFFIC_STATE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a command adds to the shutdown.
#[derive(Default)]
pub struct Shutdown {
    /// Limits draining after SIGINT, which is Ctrl-C.
    pub interrupt_timeout: Option<Duration>,
    /// Called when the ports for traffic are about to close.
    pub on_start: Option<Box<dyn FnOnce()>>,
}

/// Runs the gateway until it is stopped. `arguments` are those of `serve`; every generation gets them.
///
/// # Errors
/// A system call failed at the start. Invalid settings are reported by the first generation, whose exit code this
/// process returns.
pub fn run(arguments: Vec<OsString>, logging: Rc<Logging>, shutdown: Shutdown) -> anyhow::Result<ExitCode> {
    let activated = socket_activation::take_sockets().context("cannot use the sockets from systemd")?;
    let (image, path) = Image::own().context("cannot open the executable of this process in /proc")?;
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build_local(Default::default())?;
    let exit = runtime.block_on(async move {
        let (sender, events) = mpsc::unbounded_channel();
        let supervisor = Supervisor {
            arguments,
            path,
            image,
            next_image: NextImage::None,
            logging,
            lifecycle: Lifecycle::default(),
            generations: BTreeMap::new(),
            sockets: Sockets::new(activated),
            quic_sockets: QuicSockets::default(),
            last_good: LastGood::default(),
            status: Status::default(),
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
        Exit::Stopped => ExitCode::SUCCESS,
        Exit::Failed(code) => ExitCode::from(code.max(1)),
    })
}

struct Supervisor {
    arguments: Vec<OsString>,
    /// Path of the executable, read for upgrades.
    path: PathBuf,
    /// The executable of the last generation that was ready.
    image: Image,
    next_image: NextImage,
    logging: Rc<Logging>,
    lifecycle: Lifecycle,
    generations: BTreeMap<u64, Generation>,
    sockets: Sockets,
    quic_sockets: QuicSockets,
    last_good: LastGood,
    /// As last sent to the generations.
    status: Status,
    last_crash: Option<Crash>,
    shutdown: Shutdown,
    kill_at: Option<Instant>,
    replace_at: Option<Instant>,
    /// The generation that is ready and waits for the traffic state, and until when.
    successor: Option<(u64, Instant)>,
    /// For changed settings that require a new generation.
    retry: RestartRetry,
    systemd: SystemdNotifier,
    sender: mpsc::UnboundedSender<(u64, GenerationEvent)>,
}

/// State of the generation that was ready last, for the next one.
#[derive(Default)]
struct LastGood {
    settings: Box<Settings>,
    /// Whether a generation has reported its settings; otherwise they are the defaults.
    is_reported: bool,
    listeners: Vec<SocketRequest>,
    tickets: Option<TicketKeys>,
    certificates: Option<HandoverState>,
    traffic_state: Option<HandoverState>,
    /// Progress of the generations that have exited.
    published: Progress,
    /// From generations that crashed since the last one started to serve. `None` until one has sent its marks.
    refusals: Option<Vec<Refusal>>,
}

impl Supervisor {
    async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<(u64, GenerationEvent)>,
    ) -> anyhow::Result<Exit> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hang_up = signal(SignalKind::hangup())?;
        let mut child = signal(SignalKind::child())?;
        // Children of the shell that this process replaced may have exited before there was a handler.
        self.reap();
        let mut actions = self.lifecycle.start();
        loop {
            if let Some(exit) = self.act(actions) {
                return Ok(exit);
            }
            self.send_status();
            let next = self.next_deadline();
            actions = tokio::select! {
                _ = terminate.recv() => self.stop("SIGTERM"),
                _ = interrupt.recv() => {
                    self.kill_at = self.shutdown.interrupt_timeout.map(|timeout| Instant::now() + timeout);
                    self.stop("SIGINT")
                }
                _ = hang_up.recv() => {
                    // The next generation must inherit the state that was sent before the signal.
                    tokio::task::yield_now().await;
                    while let Ok((number, event)) = events.try_recv() {
                        let actions = self.handle(number, event);
                        if let Some(exit) = self.act(actions) {
                            return Ok(exit);
                        }
                    }
                    self.upgrade()
                }
                _ = child.recv() => self.reap(),
                Some((number, event)) = events.recv() => self.handle(number, event),
                () = sleep_until(next) => self.time_out(),
            };
        }
    }

    fn stop(&mut self, signal: &str) -> Vec<Action> {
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

    /// Handles SIGHUP: starts a generation with the executable and the settings that are on disk now.
    fn upgrade(&mut self) -> Vec<Action> {
        // systemd waits for `READY=1` after a reload, also after a failed one.
        self.systemd.reloading();
        let started = self.open_program().map(|()| self.lifecycle.restart());
        let actions = started.unwrap_or_else(|reason| {
            tracing::error!("SIGHUP ignored: {reason}");
            self.lifecycle.reject_restart(&reason);
            Vec::new()
        });
        if actions.is_empty() {
            self.systemd.ready();
        }
        actions
    }

    /// Opens the executable on disk for the next generation.
    fn open_program(&mut self) -> Result<(), String> {
        if self.last_good.settings.restart == RestartMode::Off {
            return Err("restarts are disabled by the setting restart: off".into());
        }
        let path = self.path.display();
        let image = Image::at(&self.path).map_err(|error| format!("cannot open {path}: {error}"))?;
        tracing::info!(program = %path, "SIGHUP: starting a new generation");
        self.next_image = NextImage::Waiting(image);
        Ok(())
    }

    /// Reaps all exited children, including orphans that this process adopted as process 1.
    fn reap(&mut self) -> Vec<Action> {
        let mut ended = Vec::new();
        while let Ok(Some((pid, exit))) = wait(WaitOptions::NOHANG) {
            let pid = u32::try_from(pid.as_raw_nonzero().get()).unwrap_or_default();
            let ours = self.generations.iter_mut().find(|(_, generation)| generation.pid == pid);
            if let Some((number, generation)) = ours {
                generation.exit = Some(exit);
                ended.push(*number);
            }
        }
        ended.into_iter().flat_map(|number| self.remove_exited(number)).collect()
    }

    fn handle(&mut self, number: u64, event: GenerationEvent) -> Vec<Action> {
        let Some(generation) = self.generations.get_mut(&number) else { return Vec::new() };
        let (message, descriptors) = match event {
            GenerationEvent::Message(message, descriptors) => (message, descriptors),
            GenerationEvent::Closed => {
                generation.channel_closed = true;
                return self.remove_exited(number);
            }
        };
        match message {
            FromGeneration::Listen { listeners } => self.provide_sockets(number, listeners),
            FromGeneration::ListenQuic { address, sockets } => {
                generation.send_quic_sockets(self.quic_sockets.lease(number, address, sockets));
            }
            FromGeneration::Settings { settings } => {
                generation.settings = Some(settings);
                if self.lifecycle.state(number) == Some(GenerationState::Serving) {
                    self.remember_state(number);
                }
            }
            FromGeneration::Waiting { reason } => generation.waiting_for = Some(reason),
            FromGeneration::Ready => return self.ready(number),
            FromGeneration::Serving => {
                tracing::info!(generation = number, pid = generation.pid, "serving");
                if self.lifecycle.state(number) == Some(GenerationState::Serving) {
                    self.quic_sockets.steer_to(number);
                }
                self.systemd.ready();
                return self.lifecycle.accepts(number);
            }
            FromGeneration::RestartRequired { keys } => return self.restart_required(number, &keys),
            FromGeneration::Tickets { keys } => {
                // A draining generation has older keys than its successor.
                if self.lifecycle.state(number) != Some(GenerationState::Draining) {
                    self.last_good.tickets = Some(keys);
                }
            }
            FromGeneration::Certificates => {
                // Only the serving generation has the current certificates.
                if self.lifecycle.state(number) == Some(GenerationState::Serving) {
                    self.last_good.certificates = descriptors.into_iter().next().map(HandoverState::from);
                }
            }
            FromGeneration::TrafficState => {
                if self.lifecycle.state(number) == Some(GenerationState::Serving) {
                    self.last_good.traffic_state = descriptors.into_iter().next().map(HandoverState::from);
                    return self.promote_successor();
                }
            }
            FromGeneration::CrashMarks => {
                generation.marks = descriptors.into_iter().next().map(MarksFile::from);
                self.last_good.refusals.get_or_insert_default();
            }
            FromGeneration::Draining { connections } => generation.connections = Some(connections),
            FromGeneration::Failed { reason } => generation.failure = Some(reason),
            FromGeneration::Unknown => {}
        }
        Vec::new()
    }

    /// The generation can serve: its ports start to listen.
    fn ready(&mut self, number: u64) -> Vec<Action> {
        let is_starting = self.lifecycle.state(number) == Some(GenerationState::Starting);
        let Some(generation) = self.generations.get_mut(&number).filter(|_| is_starting) else {
            return Vec::new();
        };
        if let Err(error) = self.sockets.listen(&generation.listeners) {
            // The generation exits with this reason.
            generation.send(&ToGeneration::Refused { reason: error.to_string() });
            return Vec::new();
        }
        (generation.deadline, generation.waiting_for) = (None, None);
        if !self.lifecycle.is_serving() {
            return self.lifecycle.ready(number, Clock::now());
        }
        self.successor = Some((number, Instant::now() + TRAFFIC_STATE_TIMEOUT));
        // Makes `send_status` send it again. While a generation starts, the reply is the current traffic state.
        self.status = Status::default();
        Vec::new()
    }

    fn promote_successor(&mut self) -> Vec<Action> {
        self.successor.take().map_or_else(Vec::new, |(number, _)| self.lifecycle.ready(number, Clock::now()))
    }

    fn restart_required(&mut self, number: u64, keys: &[String]) -> Vec<Action> {
        let serves = self.lifecycle.state(number) == Some(GenerationState::Serving);
        if !serves {
            return Vec::new();
        }
        self.retry = RestartRetry::default();
        if self.last_good.settings.restart != RestartMode::Automatic {
            return Vec::new();
        }
        if keys.is_empty() {
            return match self.next_image {
                NextImage::None => self.lifecycle.cancel_restart(),
                // The upgrade continues, but must read the settings again.
                NextImage::Waiting(_) | NextImage::Trying(..) => self.lifecycle.restart(),
            };
        }
        self.retry = RestartRetry::wanted();
        tracing::info!(
            settings = keys.join(", "),
            "changed settings require a restart: starting a new generation"
        );
        self.lifecycle.restart()
    }

    fn provide_sockets(&mut self, number: u64, listeners: Vec<SocketRequest>) {
        let opened = if self.lifecycle.is_stopping() { return } else { self.sockets.open(&listeners) };
        let Some(generation) = self.generations.get_mut(&number) else { return };
        let refusal = match opened {
            Ok(()) => {
                let sockets = listeners.iter().map(|listener| (listener, self.sockets.of(listener)));
                generation.send_sockets(sockets).err().map(|error| error.to_string())
            }
            Err(error) => Some(error.to_string()),
        };
        match refusal {
            Some(reason) => generation.send(&ToGeneration::Refused { reason }),
            None => {
                if self.lifecycle.state(number) == Some(GenerationState::Serving) {
                    self.last_good.listeners.clone_from(&listeners);
                }
                generation.listeners = listeners;
            }
        }
        self.close_unused();
    }

    /// Removes the generation if it has exited and all its messages are read.
    fn remove_exited(&mut self, number: u64) -> Vec<Action> {
        let Some(ended) = self.generations.get(&number).and_then(|generation| generation.ended(number))
        else {
            return Vec::new();
        };
        let state = self.lifecycle.state(number);
        self.last_good.published = self.published();
        if let Some(mut generation) = self.generations.remove(&number)
            && let Some(marks) = generation.marks.take()
        {
            let is_active = matches!(state, Some(GenerationState::Starting | GenerationState::Serving));
            let refusals =
                marks.settle(if is_active { generation.exit_kind() } else { crash_marks::Exit::Intended });
            if state != Some(GenerationState::Draining) {
                crash_marks::merge(self.last_good.refusals.get_or_insert_default(), refusals);
            }
        }
        self.quic_sockets.release(number);
        self.next_image.take(number);
        let actions = self.lifecycle.ended(number, &ended, Clock::now());
        match state {
            Some(GenerationState::Serving) => {
                tracing::error!(reason = ended.reason, "a generation crashed");
                self.last_crash = Some(Crash { reason: ended.reason, at: clock::now() });
            }
            Some(GenerationState::Starting) => {
                // One log line for each problem.
                ended.reason.lines().for_each(|line| tracing::error!("not started: {line}"));
            }
            Some(GenerationState::Draining) => tracing::info!(generation = number, "drained"),
            None => {}
        }
        if state == Some(GenerationState::Starting) && self.lifecycle.is_serving() {
            // The restart failed: systemd still waits for `READY=1`.
            self.systemd.ready();
            self.retry.failed(Instant::now());
        }
        self.close_unused();
        actions
    }

    fn act(&mut self, actions: Vec<Action>) -> Option<Exit> {
        let mut todo = std::collections::VecDeque::from(actions);
        while let Some(action) = todo.pop_front() {
            match action {
                Action::Start(number, role) => todo.extend(self.start(number, role)),
                Action::ReplaceIn(delay) => self.replace_at = Some(Instant::now() + delay),
                Action::Serve(number) => self.serve(number),
                Action::Drain(number) => self.drain(number),
                Action::Kill(number) => {
                    if let Some(generation) = self.generations.get(&number) {
                        generation.kill();
                    }
                }
                Action::Exit(exit) => return Some(exit),
            }
        }
        None
    }

    fn start(&mut self, number: u64, role: Role) -> Vec<Action> {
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
                let ended = lifecycle::Ended { reason, code: Some(1) };
                self.lifecycle.ended(number, &ended, Clock::now())
            }
        }
    }

    fn spawn(&mut self, number: u64, role: Role) -> std::io::Result<Generation> {
        let (ours, theirs) = Channel::pair()?;
        let (published, progress) = (self.published(), SharedProgress::new()?);
        let mut image = &self.image;
        if role == Role::Candidate {
            self.systemd.reloading();
            image = self.next_image.try_with(number).unwrap_or(image);
        }
        let pid = image.start(&self.arguments, theirs)?;
        let mut generation = Generation::new(number, pid, ours, progress, self.sender.clone())?;
        if role == Role::Candidate {
            generation.deadline = Some(Instant::now() + self.last_good.settings.restart_timeout);
        }
        let start = Start {
            generation: number,
            takes_over: role == Role::Candidate,
            settings: (role == Role::Replacement && self.last_good.is_reported)
                .then(|| self.last_good.settings.clone()),
            in_force: (role == Role::Candidate && self.last_good.is_reported)
                .then(|| self.last_good.settings.clone()),
            tickets: self.last_good.tickets.clone(),
            revision: published.revision,
            changes: published.changes,
            has_quic: true,
            refusals: self.refusals(),
        };
        match generation.start(start, self.last_good.certificates.as_ref()) {
            // If it has exited already, its exit code says why.
            Ok(()) | Err(ChannelError::Closed) => Ok(generation),
            Err(error) => {
                // Without the start message it would wait forever.
                generation.kill();
                Err(std::io::Error::other(error))
            }
        }
    }

    /// Progress of all generations, including those that have exited.
    fn published(&self) -> Progress {
        let all = self.generations.values().map(|generation| &generation.progress);
        all.filter_map(|progress| progress.read().ok()).fold(self.last_good.published, Progress::max)
    }

    /// Versions of objects that the next generation must refuse.
    fn refusals(&self) -> Option<Vec<Refusal>> {
        let mut refusals = self.last_good.refusals.clone()?;
        for (number, generation) in &self.generations {
            let marks = generation
                .marks
                .iter()
                .filter(|_| self.lifecycle.state(*number) != Some(GenerationState::Draining));
            crash_marks::merge(
                &mut refusals,
                marks.flat_map(|marks| marks.refusals(crash_marks::Exit::Intended)),
            );
        }
        Some(refusals)
    }

    fn serve(&mut self, number: u64) {
        // The generation has them now, and ends those of changed objects.
        self.last_good.refusals.iter_mut().for_each(Vec::clear);
        if let Some(image) = self.next_image.take(number) {
            self.image = image;
        }
        if let Some(generation) = self.generations.get(&number) {
            generation.send_with(&ToGeneration::Serve, self.last_good.traffic_state.as_ref());
        }
        self.retry = RestartRetry::default();
        self.remember_state(number);
        // Makes `send_status` send the status to this generation as well.
        self.status = Status::default();
    }

    /// Records the state of this generation for the next one.
    fn remember_state(&mut self, number: u64) {
        let Some(generation) = self.generations.get(&number) else { return };
        self.last_good.listeners.clone_from(&generation.listeners);
        if let Some(settings) = &generation.settings {
            self.logging.set(settings);
            self.last_good.settings.clone_from(settings);
            self.last_good.is_reported = true;
        }
    }

    fn drain(&mut self, number: u64) {
        // First, so that the draining generation is the last process to close these sockets.
        self.close_unused();
        let closing = self.closing();
        let Some(generation) = self.generations.get_mut(&number) else { return };
        let settings = generation.settings.as_ref().unwrap_or(&self.last_good.settings);
        generation.deadline = Some(Instant::now() + settings.worker_shutdown_timeout + KILL_GRACE);
        tracing::info!(generation = number, pid = generation.pid, "draining");
        generation.send(&ToGeneration::Drain { closing });
    }

    /// The addresses that no process accepts from once a generation has stopped.
    fn closing(&self) -> Closing {
        if self.lifecycle.is_stopping() {
            return Closing::All;
        }
        let serving = self
            .generations
            .iter()
            .filter(|(n, _)| self.lifecycle.state(**n) == Some(GenerationState::Serving));
        let addresses = serving
            .flat_map(|(_, generation)| &generation.listeners)
            .flat_map(|listener| self.sockets.of(listener))
            .filter_map(|socket| socket.local_addr().ok());
        Closing::AllExcept(addresses.collect())
    }

    /// Closes the sockets that neither an existing generation nor the next one needs.
    fn close_unused(&mut self) {
        if self.lifecycle.is_stopping() {
            return self.sockets.close();
        }
        let needs = |number: &u64| {
            matches!(
                self.lifecycle.state(*number),
                Some(GenerationState::Starting | GenerationState::Serving)
            )
        };
        let living = self.generations.iter().filter(|(number, _)| needs(number));
        let listeners = living.flat_map(|(_, generation)| &generation.listeners);
        let wanted: Vec<_> = listeners.chain(&self.last_good.listeners).cloned().collect();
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
        let status = Status {
            supervisor: std::process::id(),
            generations: generations.collect(),
            last_restart_error: self.lifecycle.last_error().map(str::to_owned),
            last_crash: self.last_crash.clone(),
        };
        if status == self.status {
            return;
        }
        for (number, generation) in &self.generations {
            if self.lifecycle.state(*number) == Some(GenerationState::Serving) {
                generation.send(&ToGeneration::Status(status.clone()));
            }
        }
        self.status = status;
    }
}
