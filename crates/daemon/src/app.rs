//! A generation: the control loop on this thread, the worker threads and the admin port.
//!
//! Workers only listen once the first snapshot is compiled and the supervisor agrees, so no client meets a gateway
//! with half of its certificates. At shutdown, readiness fails first, then the workers drain. The supervisor handles
//! signals.

mod certificates;
mod handover;
mod inputs;
mod ports;
mod publish;
mod reporting;
mod shared_limits;
mod suspects;
mod watchdog;
mod workers;

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use handover::Handover;
use portcullis_base::clock::now;
use portcullis_base::pod::PodIdentity;
use portcullis_compile::Compiled;
use portcullis_controller::status::Outbox;
use portcullis_kube::Api;
use portcullis_net::drain::Closing;
use portcullis_proxy::limit_sharing::LimitSharing;
use portcullis_settings::Settings;
use portcullis_settings::load::{Inputs, Loaded};
use portcullis_settings::reload::Reloader;
use portcullis_snapshot::shared::Shared;
use portcullis_store::Store;
use portcullis_store::annotations::AnnotationOptions;
use portcullis_telemetry::logging::Logging;
use portcullis_telemetry::traces::export::SpanQueue;
use portcullis_tls::client::MeshTls;
use portcullis_tls::own_identity::OwnIdentity;
use portcullis_tls::tickets::Tickets;
use suspects::Suspects;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};
use workers::Workers;

use self::certificates::issuers::Issuers;
use self::certificates::revocation::RevocationChecks;
use self::certificates::stapler::Stapler;
use self::certificates::workload_ca::WorkloadCa;
use self::handover::lingering::Lingering;
use self::handover::successor_state::SuccessorState;
use self::handover::traffic_state;
use self::inputs::edits::{Edits, Followers};
pub use self::inputs::geoip::GeoFiles;
pub use self::inputs::start::NoManifests;
use self::inputs::{config_map, start, zone};
use self::ports::admin_port::AdminPort;
use self::ports::http3::Http3;
use self::ports::sockets::Sockets;
use self::ports::tcp_ports::DynamicPorts;
use self::ports::udp_ports::UdpPorts;
use self::ports::webhook;
use self::ports::webhook::Webhook;
use self::reporting::announcement::Announcement;
use self::reporting::diagnostics::MergedDiagnostics;
use self::reporting::source_state::SourceState;
use crate::runtime::{self, wait_until};
use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::link::{Link, LinkError};
use crate::supervisor::marks_file::MarksFile;
use crate::supervisor::messages::{FromGeneration, Start, ToGeneration};
use crate::supervisor::signals::Signals;

/// Maximum number of event batches queued for the control loop.
const BATCHES: usize = 64;
/// Minimum interval of replacing the session ticket keys.
const TICKET_ROTATION: Duration = Duration::from_secs(3600);

/// Runs a generation until the supervisor stops it or exits.
///
/// # Errors
/// It cannot start, for example because a port is in use.
pub fn serve(
    mut inputs: Inputs,
    loaded: Loaded,
    logging: Logging,
    link: Rc<Link>,
    start: &Start,
) -> anyhow::Result<()> {
    runtime::raise_file_limit();
    let runtime = runtime::local()?;
    if let Some(name) = config_map::name(&loaded.settings) {
        // Reported if waiting takes too long.
        link.send(&FromGeneration::Waiting {
            reason: format!("waiting for ConfigMap {name}"),
        });
    }
    let loaded = runtime.block_on(config_map::load(&mut inputs, loaded, start, &link))?;
    logging.set(&loaded.settings);
    let settings = Arc::new(loaded.settings.clone());
    start::create_state_dir(&settings);
    // Open until the process exits, for its lock.
    let marks = MarksFile::install(settings.state_dir.as_deref(), start.refusals.as_deref())?;
    link.send_state(&FromGeneration::CrashMarks, &marks);
    start::exempt_from_refusal(&settings);
    let sockets = Sockets::from_supervisor(&settings, &link)?;
    let http3 = Http3::from_supervisor(&settings, &sockets.workers, &link, start)?;
    let tickets = Tickets::new(settings.ssl_session_timeout)?;
    if let Some(keys) = &start.tickets {
        tickets.import_keys(keys);
    }
    let compiled = Compiled::empty(&settings, &tickets, now())?;
    let successor_state = SuccessorState::from_predecessor(&link, &settings);
    let withdrawals = successor_state.withdrawals().collect();
    let handover = Handover::new(link, start, successor_state);
    let mut control = Control::new(settings, compiled, tickets, sockets, logging, handover)?;
    control.http3 = http3;
    control
        .handover
        .successor_state
        .gate()
        .apply_to(&mut control.compiled, &mut control.store);
    control
        .handover
        .successor_state
        .lists()
        .apply_to(&mut control.store);
    control.stapler.inherit(withdrawals);
    control.edits.file = inputs.file.clone().map(Arc::new);
    control.edits.notices.clone_from(&loaded.notices);
    control.read_databases();
    runtime.block_on(control.run(inputs, loaded))
}

/// State of the control loop.
struct Control {
    settings: Arc<Settings>,
    edits: Edits,
    geo_files: GeoFiles,
    followers: Followers,
    store: Store,
    sources: SourceState,
    source_task: Option<AbortHandle>,
    suspects: Suspects,
    compiled: Compiled,
    diagnostics: MergedDiagnostics,
    workers: Workers,
    ports: DynamicPorts,
    udp_ports: UdpPorts,
    http3: Http3,
    tickets: Arc<Tickets>,
    stapler: Stapler,
    revocation: RevocationChecks,
    issuers: Issuers,
    limit_sharing: LimitSharing,
    ca: Option<WorkloadCa>,
    /// Presented to backends with `backend-mtls`. `None` if the CA issues it.
    configured_identity: Option<OwnIdentity>,
    /// `None` with the directory source.
    cluster: Option<Cluster>,
    webhook: Webhook,
    admin: AdminPort,
    announcement: Announcement,
    handover: Handover,
    /// Set between `SIGTERM` and the closing of the ports.
    lingering: Option<Lingering>,
    pod: PodIdentity,
    zone: watch::Sender<zone::Lookup>,
}

/// Client of the API server, and the objects written to it.
struct Cluster {
    api: Api,
    outbox: Outbox,
}

impl Control {
    fn new(
        settings: Arc<Settings>,
        compiled: Compiled,
        tickets: Arc<Tickets>,
        sockets: Sockets,
        logging: Logging,
        handover: Handover,
    ) -> anyhow::Result<Self> {
        let shared = Shared::new(Arc::new(compiled.snapshot.clone()));
        let identity = OwnIdentity::default();
        let pod = PodIdentity::from_environment();
        let announcement = Announcement::new(&sockets)?;
        let ports = DynamicPorts::new(sockets.listeners, sockets.workers.len());
        let workers = Workers::new(sockets.workers, shared, MeshTls::new(&identity))?;
        let admin = AdminPort::new(sockets.admin, &workers, now())?;
        Ok(Self {
            announcement,
            edits: Edits::new(now()),
            geo_files: GeoFiles::default(),
            followers: Followers::new(&settings, logging),
            store: empty_store(&settings),
            sources: SourceState::new(now()),
            source_task: None,
            suspects: Suspects::default(),
            compiled,
            diagnostics: MergedDiagnostics::default(),
            ports,
            udp_ports: UdpPorts::default(),
            http3: Http3::default(),
            workers,
            tickets,
            stapler: Stapler::new(&settings),
            revocation: RevocationChecks::new(
                &settings,
                handover.successor_state.revocations().collect(),
            ),
            issuers: Issuers::default(),
            limit_sharing: LimitSharing::default(),
            ca: WorkloadCa::new(&settings, sockets.ca, &identity, &pod),
            configured_identity: (!settings.ca || settings.ca_gateway_account.is_none())
                .then_some(identity),
            cluster: None,
            webhook: Webhook::new(sockets.webhook),
            admin,
            handover,
            lingering: None,
            pod,
            zone: watch::Sender::default(),
            settings,
        })
    }

    async fn run(mut self, inputs: Inputs, loaded: Loaded) -> anyhow::Result<()> {
        // Signals are meant for the supervisor, but Ctrl-C and pkill send them to all processes.
        let _ignored = Signals::install()?;
        let supervisor = self.handover.link.messages()?;
        let (batches, mut batch) = mpsc::channel(BATCHES);
        let (reloads, mut reload) = mpsc::channel(4);
        let mut relay = config_map::Relay::new(inputs.config_map.clone());
        let mut config_map = relay.subscribe();
        let spans = SpanQueue::start(
            self.followers.settings.subscribe(),
            self.pod.instance().to_owned(),
        );
        self.workers
            .stats
            .iter()
            .for_each(|worker| _ = worker.spans.set(spans.clone()));
        watchdog::start(self.admin.view.clone())?;
        if !self.handover.takes_over {
            self.start_admin()?;
        }
        self.stapler.start(batches.clone());
        self.revocation.start(&self.settings, batches.clone());
        self.handover.send_tickets(&self.tickets);
        self.start_mesh_files(batches.clone());
        self.start_source(batches).await?;
        self.start_zone_lookup();
        let mut zone = self.zone.subscribe();
        let mut issued = self.open_issuers().await?;
        let awaited = config_map::name(&self.settings).is_some() && inputs.config_map.is_none();
        let reloader = Reloader::new(inputs, loaded);
        tokio::task::spawn_local(async move {
            // After a crash, the settings in use include the ConfigMap. A reload without it would revert them.
            if !awaited || config_map.changed().await.is_ok() {
                reloader.run(config_map, reloads).await;
            }
        });
        let mut rotate_tickets = Instant::now() + TICKET_ROTATION;
        let mut traffic_state_due = Instant::now() + traffic_state::INTERVAL;
        let mut ca_problem = self.ca.as_ref().map(WorkloadCa::problem);
        let mut untrusted_peers = self.workers.untrusted_peers.subscribe();
        let mut webhook_starts = self.webhook.is_starting.subscribe();
        let mut limit_server = self.limit_sharing.status.health.subscribe();
        self.publish_view();

        let closing = loop {
            let recheck = Instant::now() + time_until_recheck(self.compiled.recheck_at(), now());
            tokio::select! {
                message = supervisor.next() => match message {
                    Some((ToGeneration::Serve, traffic_state)) => {
                        self.start_serving(traffic_state.into_iter().next().map(HandoverState::from).as_ref())?;
                    }
                    Some((ToGeneration::Sockets { listener, more }, descriptors)) => {
                        self.take_sockets(&listener, more, descriptors)?;
                    }
                    Some((ToGeneration::Refused { reason }, _)) if self.refuse_port(&reason) => {}
                    Some((ToGeneration::Status(status), _)) => {
                        self.prepare_successor(&status);
                        self.publish_generations(status);
                    }
                    Some((ToGeneration::Drain { closing: Closing::All }, _)) if self.start_lingering() => {}
                    Some((ToGeneration::Drain { closing }, _)) => break closing,
                    Some((ToGeneration::Refused { reason }, _)) => return Err(LinkError::Refused(reason).into()),
                    // The previous supervisor cannot pass these on: it knew only the settings of its version.
                    Some((ToGeneration::SupervisorUpgraded, _)) => self.handover.send_settings(&self.settings),
                    Some(_) => {}
                    None => {
                        tracing::error!("the supervisor exited: this generation exits as well");
                        break Closing::All;
                    }
                },
                Some(first) = batch.recv() => {
                    let started = Instant::now();
                    let before = self.workers.shared.load().revision;
                    self.apply(first);
                    // Compiled together with the batches that arrived meanwhile.
                    while let Ok(next) = batch.try_recv() {
                        self.apply(next);
                    }
                    // Before everything is listed, a missing ConfigMap may still arrive.
                    if self.sources.synced {
                        relay.update(&self.store, &self.settings);
                    }
                    self.compile();
                    if self.workers.shared.load().revision != before {
                        self.admin.applied.observe(u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX));
                    }
                }
                () = wait_until(self.lingering.as_ref().map(Lingering::due)) => {
                    if !self.linger().await {
                        break Closing::All;
                    }
                }
                () = changed(Some(&mut webhook_starts)) => self.publish_view(),
                Some(reload) = reload.recv() => self.reload(reload),
                Some(review) = self.webhook.next() => {
                    let started = Instant::now();
                    webhook::answer(review, &mut self.store, &self.compiled, &self.settings);
                    self.webhook.pause(started);
                }
                () = outbox_changed(self.cluster.as_mut()) => self.publish_view(),
                () = changed(ca_problem.as_mut()) => self.publish_view(),
                () = changed(Some(&mut untrusted_peers)) => self.publish_view(),
                () = changed(Some(&mut limit_server)) => self.publish_view(),
                () = changed(Some(&mut zone)) => self.apply_zone(),
                () = changed(issued.as_mut()) => self.apply_issued(),
                () = tokio::task::yield_now(), if self.issuers.has_unissued() => self.compile(),
                () = sleep_until(recheck) => self.recheck(),
                () = sleep_until(traffic_state_due) => {
                    if self.store.expire_removed_guards(now()) {
                        self.compile();
                    }
                    self.send_traffic_state();
                    if self.read_databases() {
                        self.publish_view();
                    }
                    self.retry_ports();
                    self.renew_local_certificates();
                    traffic_state_due = Instant::now() + traffic_state::INTERVAL;
                }
                () = sleep_until(rotate_tickets) => {
                    // Shared keys are rotated in their Secret.
                    if self.compiled.ticket_keys.is_none() {
                        self.tickets.rotate()?;
                        self.handover.send_tickets(&self.tickets);
                    }
                    rotate_tickets = Instant::now() + TICKET_ROTATION.max(self.settings.ssl_session_timeout);
                }
                Some(name) = self.workers.ended.recv() => bail!("{name} exited unexpectedly"),
            }
        };
        self.drain(closing).await;
        tokio::join!(
            spans.flush(),
            std::mem::take(&mut self.limit_sharing).finish()
        );
        Ok(())
    }

    /// Starts the workers, after the supervisor has accepted this generation.
    fn start_serving(&mut self, traffic_state: Option<&HandoverState>) -> anyhow::Result<()> {
        if let Some(traffic_state) = traffic_state {
            self.restore_traffic_state(traffic_state);
            self.compile();
        }
        self.share_limits();
        let _publication = self.admin.monitor.publishing.start();
        self.workers
            .start(std::mem::take(&mut self.http3.sockets))?;
        self.issuers.start();
        self.start_admin()?;
        if let Some(ca) = &mut self.ca {
            ca.start()?;
        }
        self.start_webhook();
        start::release_memory();
        self.handover.serving = true;
        self.announcement.log(&self.compiled.snapshot);
        self.record_generation();
        self.handover.link.send(&FromGeneration::Serving);
        self.handover.send_successor_state(&self.settings);
        if !self.handover.wanted.is_empty() {
            self.handover.request_restart();
        }
        self.change_ports();
        self.publish_view();
        Ok(())
    }
}

pub fn empty_store(settings: &Settings) -> Store {
    Store::with_annotation_options(AnnotationOptions::new(settings)).with_services(
        settings.tcp_services_configmap.clone(),
        settings.udp_services_configmap.clone(),
    )
}

/// Time until the next check of what is `due`. At most 30 seconds, because the system clock can be set and timers do
/// not count the time of a suspended machine. Times are in seconds since the Unix epoch.
fn time_until_recheck(due: Option<i64>, now: i64) -> Duration {
    const NEVER: Duration = Duration::from_secs(24 * 3600);
    const AT_MOST: Duration = Duration::from_secs(30);
    let wait = |due: i64| Duration::from_secs(u64::try_from(due.saturating_sub(now)).unwrap_or(0));
    due.map_or(NEVER, |due| wait(due).min(AT_MOST))
}

async fn outbox_changed(cluster: Option<&mut Cluster>) {
    match cluster {
        Some(cluster) => cluster.outbox.changed().await,
        None => pending().await,
    }
}

/// Waits for the next value, forever if there is none.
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
        assert_eq!(time_until_recheck(Some(1_005), 1_000), seconds(5));
        assert_eq!(time_until_recheck(Some(5_000), 1_000), seconds(30));
        assert_eq!(time_until_recheck(Some(900), 1_000), Duration::ZERO);
        assert_eq!(time_until_recheck(Some(i64::MIN), i64::MAX), Duration::ZERO);
        assert!(time_until_recheck(None, 1_000) > seconds(3_600));
    }
}
