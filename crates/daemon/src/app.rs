//! A generation: the control loop on this thread, the worker threads and the admin port.
//!
//! The loop owns the store. It waits for a batch of objects, changed settings, a supervisor message
//! or a timer, and handles one at a time. Read `publish` next: it turns a batch into the snapshot
//! that the workers serve. `reload` does the same for settings.
//!
//! Workers only listen once the first snapshot is compiled and the supervisor agrees, so no client
//! reaches a gateway that has only half of its certificates. At shutdown, readiness fails first,
//! then the workers drain. The supervisor handles signals.

mod certificates;
mod clock;
mod config;
mod free_pages;
mod handover;
mod inputs;
mod ports;
mod publish;
mod reload;
mod reporting;
mod session_tickets;
mod startup;
mod suspects;
mod timer;
mod wall_clock;
mod watchdog;
mod workers;

use std::future::pending;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use portcullis_base::clock::{Timestamp, now};
use portcullis_controller::status::Outbox;
use portcullis_kube::Api;
use portcullis_net::drain::Closing;
use portcullis_settings::Settings;
use portcullis_settings::load::{LoadedSettings, SettingsInputs};
use portcullis_telemetry::logging::Logging;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::certificates::CertificateTasks;
use self::certificates::workload_ca::WorkloadCaHandle;
use self::config::ConfigState;
pub use self::config::{empty_store, take_store_changes};
use self::free_pages::FreePages;
use self::handover::GenerationHandover;
use self::handover::lingering::Lingering;
pub use self::inputs::geoip::GeoFiles;
use self::inputs::{ControlInputs, config_map};
use self::ports::ManagedPorts;
use self::reporting::Reporting;
use self::session_tickets::SessionTickets;
pub use self::startup::NoManifests;
use self::startup::Tasks;
use self::workers::WorkerPool;
use crate::runtime::{self, wait_until};
use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::link::{LinkError, Messages, SupervisorLink};
use crate::supervisor::marks_file::MarksFile;
use crate::supervisor::messages::{FromGeneration, StartMessage, ToGeneration};
use crate::supervisor::signals::Signals;

/// Runs a generation until the supervisor stops it or exits.
///
/// # Errors
/// It cannot start, for example because a port is in use.
pub fn serve(
    mut inputs: SettingsInputs,
    loaded: LoadedSettings,
    logging: Logging,
    link: Rc<SupervisorLink>,
    start: &StartMessage,
) -> anyhow::Result<()> {
    runtime::raise_file_limit();
    let runtime = runtime::local()?;

    // A settings file that was emptied before a restart is rejected, as it would be at run time.
    // `uses_file` says whether it has keys now, and `had_settings` whether it had any at the last
    // read. Loading it again with `used_file` set produces that error.
    let file = inputs.file.clone();
    if !loaded.uses_file && inputs::state_dir::had_settings(&loaded.settings, file.as_deref()) {
        inputs.used_file = true;
        inputs.load()?;
    }

    // The ConfigMap comes first, because it can change any setting, even a port.
    if let Some(name) = config_map::name(&loaded.settings) {
        // The supervisor reports this if the start takes too long.
        link.send(&FromGeneration::Waiting {
            reason: format!("waiting for ConfigMap {name}"),
        });
    }
    let loaded = runtime.block_on(config_map::load(&mut inputs, loaded, start, &link))?;
    if loaded.prevents_start() {
        bail!(inputs::edits::unusable_restrictions(&loaded.notices).unwrap_or_default());
    }

    let settings = &loaded.settings;
    logging.set(settings);
    inputs::state_dir::create(settings);
    inputs::state_dir::remember_settings(settings, file.as_deref(), loaded.uses_file);
    certificates::gate_state::hold_file::remove_abandoned_drafts(settings);

    // If this generation crashes, the crash marks tell the next one which object caused it. The
    // file must stay open until the process exits, because of its lock.
    let marks = MarksFile::install(settings.state_dir.as_deref(), start.refusals.as_deref())?;
    link.send_state(&FromGeneration::CrashMarks, &marks);
    suspects::exempt_restricting_objects(settings);

    let control = runtime.block_on(Control::new(&inputs, &loaded, logging, link, start))?;
    runtime.block_on(control.run(inputs, loaded))
}

/// The control loop's state. Each field is one subsystem, with its own timers. The methods of this
/// type pass data between the subsystems.
struct Control {
    settings: Arc<Settings>,
    inputs: ControlInputs,
    config: ConfigState,
    certificates: CertificateTasks,
    tickets: SessionTickets,
    ports: ManagedPorts,
    workers: WorkerPool,
    reporting: Reporting,
    handover: GenerationHandover,
    free_pages: FreePages,
    /// This is `None` with the directory source.
    cluster: Option<ClusterAccess>,
}

/// The API server client, and the pending writes to it.
struct ClusterAccess {
    api: Api,
    outbox: Outbox,
}

impl Control {
    async fn run(mut self, inputs: SettingsInputs, loaded: LoadedSettings) -> anyhow::Result<()> {
        // Signals are meant for the supervisor, but Ctrl-C and pkill send them to all processes.
        let _ignored = Signals::install()?;
        let supervisor = self.handover.link.messages()?;

        let mut tasks = self.start_tasks(inputs, loaded).await?;
        let closing = self.handle_events(&supervisor, &mut tasks).await?;

        // This precedes the drain, whose end a service manager may not wait for.
        if matches!(closing, Closing::All) {
            handover::backend_state::store(&self.workers, &self.settings);
        }

        tasks.health_checks.abort();
        self.drain(closing, &supervisor).await;
        let limit_sharing = std::mem::take(&mut self.workers.limit_sharing);
        tokio::join!(tasks.spans.flush(), limit_sharing.finish());
        Ok(())
    }

    /// Runs the control loop until the generation must drain. Returns which ports to close then.
    async fn handle_events(
        &mut self,
        supervisor: &Messages,
        tasks: &mut Tasks,
    ) -> anyhow::Result<Closing> {
        let mut ca_problem = self.certificates.ca.as_ref().map(WorkloadCaHandle::problem);
        let mut untrusted_peers = self.workers.untrusted_peers.subscribe();
        let mut webhook_starts = self.ports.webhook.is_starting.subscribe();
        let mut limit_server = self.workers.limit_sharing.status.health.subscribe();
        self.publish_view();

        loop {
            let recheck =
                Instant::now() + time_until_recheck(self.config.compiled.recheck_at(), now());
            let has_unissued = self.certificates.issuers.has_unissued();
            let lingering_step = self.handover.lingering.as_ref().map(Lingering::due);

            tokio::select! {
                // These events change what is served.
                Some(batch) = self.inputs.batches.recv() => self.publish_batches(batch, tasks)?,
                Some(reload) = tasks.reloads.recv() => self.reload(reload),
                () = changed(Some(&mut tasks.zone)) => self.publish_zone(),
                () = changed(tasks.issued.as_mut()) => {
                    self.certificates.issuers.follow_acme(&self.config);
                    self.publish();
                }
                () = self.certificates.fallbacks.changed() => self.publish(),
                // The local CA issues certificates in batches, so that other events are not
                // starved.
                () = tokio::task::yield_now(), if has_unissued => self.publish(),

                // These only change what is reported.
                () = changed(Some(&mut webhook_starts)) => self.publish_view(),
                () = outbox_changed(self.cluster.as_mut()) => self.publish_view(),
                () = changed(ca_problem.as_mut()) => self.publish_view(),
                () = changed(Some(&mut untrusted_peers)) => self.publish_view(),
                () = changed(Some(&mut limit_server)) => self.publish_view(),

                Some(review) = self.ports.webhook.next() => {
                    self.ports.webhook.review(review, &mut self.config, &self.settings);
                }

                // These are the subsystems' timers.
                () = sleep_until(recheck) => self.recheck(),
                () = self.config.clock_timer.tick() => self.follow_clock(),
                () = self.config.removed_guards_timer.tick() => {
                    if self.config.auditor.removed.has_expired(now()) {
                        self.publish();
                    }
                }
                () = self.inputs.geoip_timer.tick() => {
                    if self.inputs.read_databases(&self.settings) {
                        self.publish_view();
                    }
                }
                () = self.certificates.renewal_timer.tick() => {
                    if self.certificates.issuers.follow_clock(now()) {
                        self.publish();
                    }
                }
                () = self.certificates.decisions.timer.tick() => {
                    if self.certificates.decisions.read(&self.settings, &mut self.config.store) {
                        self.publish();
                    }
                }
                () = self.handover.repair_timer.tick() => self.repair_stored_state(),
                () = self.ports.retry_timer.tick() => self.retry_ports(),
                () = self.handover.traffic_state_timer.tick() => self.send_traffic_state(),
                () = self.tickets.rotation_timer.tick() => {
                    self.tickets.rotate(&self.config.compiled, &self.settings)?;
                }

                // These can end the generation.
                message = supervisor.next() => {
                    let Some((message, descriptors)) = message else {
                        tracing::error!("the supervisor exited: this generation exits as well");
                        return Ok(Closing::All);
                    };
                    if let Some(closing) = self.handle_message(message, descriptors)? {
                        return Ok(closing);
                    }
                }
                // After `SIGTERM`, the generation may keep accepting connections until its long
                // requests have ended.
                () = wait_until(lingering_step) => {
                    if !self.linger().await {
                        return Ok(Closing::All);
                    }
                }
                Some(name) = self.workers.ended.recv() => bail!("{name} exited unexpectedly"),
            }
        }
    }

    /// Retries failed writes for the on-disk stores that have no task of their own, and rewrites
    /// any files that they have lost. Reports the failures of all stores.
    fn repair_stored_state(&mut self) {
        // Until this generation serves, the files belong to its predecessor.
        if self.handover.serving {
            self.certificates.stapler.repair_cache();
            self.config.clock.store(&self.settings);

            let state = &mut self.handover.successor_state;
            let had_failed = state.gate().store_error().is_some();
            state.repair(&self.settings);

            // The gate's store error decides whether fallbacks count as stored, so their report
            // must be refreshed.
            if had_failed != state.gate().store_error().is_some() {
                self.certificates.fallbacks.mark_outdated();
                self.publish_view();
            }
        }

        if self.reporting.follow_failed_writes() {
            self.publish_view();
        }
    }

    /// Handles a message from the supervisor. If the generation must drain now, returns which ports
    /// to close.
    fn handle_message(
        &mut self,
        message: ToGeneration,
        descriptors: Vec<OwnedFd>,
    ) -> anyhow::Result<Option<Closing>> {
        match message {
            ToGeneration::Serve => {
                let traffic_state = descriptors.into_iter().next().map(HandoverState::from);
                self.start_serving(traffic_state.as_ref())?;
            }
            ToGeneration::Sockets { listener, more } => {
                self.take_sockets(&listener, more, descriptors)?
            }
            // The generation can run without a port that an object requested, but not without the
            // ports in the settings. Only the former have a pending request in `ports.tcp`.
            ToGeneration::Refused { reason } if self.ports.tcp.is_waiting() => {
                self.handle_refused_port(&reason)
            }
            ToGeneration::Refused { reason } => return Err(LinkError::Refused(reason).into()),
            ToGeneration::Status(status) => {
                if status.generations.len() == 1 {
                    // No other generation can use the caches now.
                    inputs::state_dir::delete_disabled_caches(&self.settings);
                }
                self.reporting.publish_generations(&status);
                self.handover.status = status;
                self.prepare_successor();
            }

            // `Closing::All` means a shutdown rather than a restart. With `accept-while-draining`,
            // the ports then stay open (linger) until the long requests have ended.
            ToGeneration::Drain {
                closing: Closing::All,
            } if self.should_linger() => self.start_lingering(),
            ToGeneration::Drain { closing } => return Ok(Some(closing)),
            // The previous supervisor knew only its own version's settings, so it could not pass
            // them on.
            ToGeneration::SupervisorUpgraded => self.handover.send_settings(&self.settings),
            // Other messages, such as the start message, need no action here.
            _ => {}
        }

        Ok(None)
    }
}

/// Returns the time until the next check for `due`. It is at most 30 seconds, because the system
/// clock can be set and timers do not run while a machine is suspended.
fn time_until_recheck(due: Option<Timestamp>, now: Timestamp) -> Duration {
    const NEVER: Duration = Duration::from_secs(24 * 3600);
    const AT_MOST: Duration = Duration::from_secs(30);

    due.map_or(NEVER, |due| due.duration_since(now).min(AT_MOST))
}

async fn outbox_changed(cluster: Option<&mut ClusterAccess>) {
    match cluster {
        Some(cluster) => cluster.outbox.changed().await,
        None => pending().await,
    }
}

/// Waits for the next value, or forever if the channel is absent or closed.
async fn changed<T>(value: Option<&mut watch::Receiver<T>>) {
    let alive = match value {
        Some(value) => value.changed().await.is_ok(),
        None => false,
    };
    if !alive {
        pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rechecks_at_least_every_30_seconds() {
        let seconds = Duration::from_secs;
        assert_eq!(
            time_until_recheck(
                Some(Timestamp::from_unix(1_005)),
                Timestamp::from_unix(1_000)
            ),
            seconds(5)
        );
        assert_eq!(
            time_until_recheck(
                Some(Timestamp::from_unix(5_000)),
                Timestamp::from_unix(1_000)
            ),
            seconds(30)
        );
        assert_eq!(
            time_until_recheck(Some(Timestamp::from_unix(900)), Timestamp::from_unix(1_000)),
            Duration::ZERO
        );
        assert_eq!(
            time_until_recheck(Some(Timestamp::MIN), Timestamp::MAX),
            Duration::ZERO
        );
        assert!(time_until_recheck(None, Timestamp::from_unix(1_000)) > seconds(3_600));
    }
}
