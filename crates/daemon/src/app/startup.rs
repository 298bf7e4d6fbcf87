//! A generation's startup, in three steps. `new` gets the sockets and the inherited state, and
//! starts reading the folders. `start_tasks` starts the other background tasks, and `start_serving`
//! starts the workers.

use std::rc::Rc;
use std::sync::Arc;

use anyhow::bail;
use portcullis_admin::monitor::changes::RecentChange;
use portcullis_base::clock::now;
use portcullis_compile::Compiled;
use portcullis_controller::status::Outbox;
use portcullis_issuers::acme::Issued;
use portcullis_proxy::health_checks;
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_settings::load::{LoadedSettings, SettingsInputs};
use portcullis_settings::reload::{Reloader, SettingsReload};
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_sources::Batch;
use portcullis_sources::directory::{DirectorySource, mounted};
use portcullis_sources::kubernetes::{CacheOptions, Kubernetes};
use portcullis_sources::mesh_files::MeshFiles;
use portcullis_telemetry::logging::Logging;
use portcullis_telemetry::traces::export::SpanQueue;
use portcullis_tls::client::MeshTls;
use portcullis_tls::own_identity::OwnIdentity;
use tokio::sync::{mpsc, watch};
use tokio::task::{spawn_local, yield_now};

use super::certificates::CertificateTasks;
use super::certificates::revocation::RevocationChecks;
use super::certificates::stapler::Stapler;
use super::certificates::workload_ca::WorkloadCaHandle;
use super::config::ConfigState;
use super::free_pages::FreePages;
use super::handover::GenerationHandover;
use super::handover::backend_state;
use super::handover::successor_state::SuccessorState;
use super::inputs::edits::SettingsReloads;
use super::inputs::{ControlInputs, api_addresses, config_map, state_dir, zone};
use super::ports::ManagedPorts;
use super::ports::http3::Http3Ports;
use super::ports::sockets::GenerationSockets;
use super::ports::tcp_ports::DynamicPorts;
use super::reporting::Reporting;
use super::reporting::admin_port::AdminPort;
use super::reporting::announcement::Announcement;
use super::session_tickets::SessionTickets;
use super::wall_clock::{ClockSample, WallClock};
use super::workers::WorkerPool;
use super::{ClusterAccess, Control, watchdog};
use crate::supervisor::handover_state::HandoverState;
use crate::supervisor::link::SupervisorLink;
use crate::supervisor::messages::StartMessage;

const MAX_QUEUED_RELOADS: usize = 4;

/// The directory source has no folder to read.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "no manifests: name a folder, as in portcullis serve DIR, or use --source kubernetes in a \
     cluster. For one site without files: portcullis proxy app.localhost 3000"
)]
pub struct NoManifests;

/// The control loop's ends of the channels to its background tasks.
pub(super) struct Tasks {
    pub health_checks: tokio::task::JoinHandle<()>,
    pub reloads: mpsc::Receiver<SettingsReload>,
    pub config_map: config_map::ConfigMapRelay,
    pub zone: watch::Receiver<zone::ZoneLookup>,
    /// `None` without ACME.
    pub issued: Option<watch::Receiver<Issued>>,
    pub spans: Arc<SpanQueue>,
}

impl Control {
    /// Builds a generation that has its sockets and its predecessor's state, but no objects yet.
    pub(super) async fn new(
        settings_inputs: &SettingsInputs,
        loaded: &LoadedSettings,
        logging: Logging,
        link: Rc<SupervisorLink>,
        start: &StartMessage,
    ) -> anyhow::Result<Self> {
        let settings = Arc::new(loaded.settings.clone());

        // The supervisor owns the sockets and the previous generation's state.
        let sockets = GenerationSockets::from_supervisor(&settings, &link)?;
        let http3 = Http3Ports::from_supervisor(&settings, &sockets.workers, &link)?;
        let announcement = Announcement::new(&sockets)?;
        let inherited = SuccessorState::from_predecessor(&link, &settings);

        let mut edits = SettingsReloads::new(now());
        edits.file = settings_inputs.file.clone().map(Arc::new);
        edits.notices.clone_from(&loaded.notices);
        let mut inputs = ControlInputs::new(&settings, edits, logging);

        let identity = OwnIdentity::default();
        let ca = WorkloadCaHandle::new(&settings, sockets.ca, &identity, &inputs.pod);

        // AWS-LC gathers entropy for a process's first key, which blocks this thread for tens of
        // milliseconds. Yielding first lets the source start its scan, on another thread.
        if settings.source == SourceKind::Directory {
            let source = directory_source(&settings, start, ca.as_ref())?;
            inputs.watch_folders(source, inherited.manifests(), &settings);
            yield_now().await;
        }
        let tickets = SessionTickets::new(&settings, start, link.clone())?;
        inputs.read_databases(&settings);

        // The workers get an empty snapshot, which they never serve.
        let empty = Compiled::empty(&settings, &tickets.keys, now())?;
        let shared = SharedSnapshot::new(Arc::new(empty.snapshot.clone()));
        let tcp_ports = DynamicPorts::new(sockets.listeners, sockets.workers.len());
        let workers = WorkerPool::new(sockets.workers, shared, MeshTls::new(&identity))?;
        let admin = AdminPort::new(sockets.admin, &workers, now())?;

        let clock = WallClock::start(&settings, ClockSample::now(None));
        let mut config = ConfigState::new(&settings, empty, clock);
        inherited.apply_to(&mut config.compiled, &mut config.store);

        let mut stapler = Stapler::new(&settings);
        stapler.inherit(inherited.withdrawals().collect());
        let revocation = RevocationChecks::new(&settings, inherited.revocations().collect());

        Ok(Self {
            inputs,
            config,
            certificates: CertificateTasks::new(&settings, stapler, revocation, ca, identity),
            tickets,
            ports: ManagedPorts::new(tcp_ports, http3, sockets.webhook),
            workers,
            reporting: Reporting::new(admin, announcement),
            handover: GenerationHandover::new(link, start, inherited, loaded.uses_file),
            free_pages: FreePages::default(),
            cluster: None,
            settings,
        })
    }

    /// Starts everything else that the first snapshot depends on.
    pub(super) async fn start_tasks(
        &mut self,
        inputs: SettingsInputs,
        loaded: LoadedSettings,
    ) -> anyhow::Result<Tasks> {
        let spans = self.start_span_export();
        watchdog::start(self.reporting.admin.view.clone())?;
        // While another generation serves, it answers the probes.
        if !self.handover.takes_over {
            self.start_admin()?;
        }
        self.tickets.send_to_supervisor();

        let sender = self.inputs.batch_sender.clone();
        self.certificates.stapler.start(sender.clone());
        self.certificates
            .revocation
            .start(&self.settings, sender.clone());
        self.start_mesh_files(sender.clone());
        if self.settings.source == SourceKind::Kubernetes {
            self.watch_cluster(sender).await?;
        }

        // This must follow `watch_cluster`, which sets `api_server` and so enables the address rule.
        let health_checks = spawn_local(health_checks::run(
            self.workers.shared.clone(),
            self.workers.api_server.clone(),
            self.workers.last_addresses.clone(),
            self.workers.mesh_tls.clone(),
        ));

        // These two use the API client, which the source has created.
        let zone = self.start_zone_lookup();
        self.open_issuers().await?;

        let config_map = config_map::ConfigMapRelay::new(inputs.config_map.clone());
        let reloads = start_reloader(inputs, loaded, &config_map);
        Ok(Tasks {
            health_checks,
            reloads,
            config_map,
            zone,
            issued: self.certificates.issuers.subscribe(),
            spans,
        })
    }

    /// Starts the workers, after the supervisor has accepted this generation.
    pub(super) fn start_serving(
        &mut self,
        traffic_state: Option<&HandoverState>,
    ) -> anyhow::Result<()> {
        // There is no traffic state without a predecessor that has sent one.
        if let Some(traffic_state) = traffic_state {
            self.restore_traffic_state(traffic_state);

            // The restored state includes removed guards and replaced keys, which need a compile.
            self.publish();
        } else {
            backend_state::load(&self.workers, &self.settings);
        }
        self.workers.share_limits(&self.config.compiled);

        let _publication = self.reporting.admin.monitor.publishing.start();
        self.workers
            .start(std::mem::take(&mut self.ports.http3.sockets))?;

        // These have external effects, so they must wait until the supervisor has accepted this
        // generation.
        self.config.clock.store(&self.settings);
        self.certificates.issuers.start();

        // Unless the admin port is running already, the previous generation has answered on it
        // until now.
        self.start_admin()?;
        if let Some(ca) = &mut self.certificates.ca {
            ca.start()?;
        }

        // Without an API server, there is nothing to call the webhook.
        if let Some(cluster) = &self.cluster {
            let settings = self.inputs.watchers.settings.subscribe();
            self.ports
                .webhook
                .start(cluster, settings, self.handover.generation);
        }
        self.free_pages.start();

        self.reporting
            .announcement
            .log(&self.config.compiled.snapshot);
        let change =
            RecentChange::of_generation(self.handover.generation, !self.handover.takes_over, now());
        self.reporting.admin.monitor.record([change]);
        self.handover.report_serving(&self.settings);

        self.change_ports();
        self.publish_view();
        Ok(())
    }

    fn start_span_export(&self) -> Arc<SpanQueue> {
        let settings = self.inputs.watchers.settings.subscribe();
        let spans = SpanQueue::start(settings, self.inputs.pod.instance().to_owned());
        for worker in &self.workers.stats {
            let _ = worker.spans.set(spans.clone());
        }
        spans
    }

    fn start_admin(&mut self) -> anyhow::Result<()> {
        self.reporting
            .admin
            .start(&self.workers, self.certificates.metrics())
    }

    /// Starts watching the mesh certificate files. Reads them once before returning, so that the
    /// first handshake can be verified.
    fn start_mesh_files(&mut self, batches: mpsc::Sender<Batch>) {
        let mut files = MeshFiles::default();
        let paths = self.inputs.watchers.mesh_paths.subscribe();

        let first = files.scan(&paths.borrow());
        self.apply_batch(first);
        spawn_local(files.run(paths, batches));
    }

    /// Connects to the API server, and starts the tasks that watch it and write to it.
    async fn watch_cluster(&mut self, batches: mpsc::Sender<Batch>) -> anyhow::Result<()> {
        let api = portcullis_kube::connect(self.settings.kubeconfig.as_deref()).await?;
        self.workers.api_server = Some(Arc::new(api_addresses::configured(&api)));

        let outbox = Outbox::start(&api, self.settings.clone(), &self.inputs.pod);
        self.cluster = Some(ClusterAccess {
            api: api.clone(),
            outbox,
        });

        // The initial sync includes the Secrets of inherited holds.
        let fallbacks = &self.certificates.fallbacks;
        fallbacks.request_secrets(self.handover.successor_state.gate(), &self.settings);

        // Cached objects must not replace the newer ones of a generation that is still serving.
        let restore = !self.handover.takes_over;
        let cache = state_dir::object_cache(&self.settings);
        let source = Kubernetes {
            api,
            max_named_watches: portcullis_sources::kubernetes::max_named_watches(),
            cache_options: cache.map(|folder| CacheOptions {
                folder,
                restore,
                stop: self.inputs.stop_caching.subscribe(),
            }),
            settings: self.inputs.watchers.settings.subscribe(),
            held_secrets: fallbacks.held_secrets.subscribe(),
        };
        let folders = self.settings.certificate_folders.iter();
        let roots = folders.map(|folder| folder.path.clone()).collect();
        let sources = mounted::run_with(roots, batches.clone(), source.run(batches));
        spawn_local(sources);
        Ok(())
    }

    fn start_zone_lookup(&self) -> watch::Receiver<zone::ZoneLookup> {
        let api = self.cluster.as_ref().map(|cluster| &cluster.api);
        let settings = self.inputs.watchers.settings.subscribe();
        self.inputs.zone.start(api, self.inputs.pod.pod(), settings)
    }

    /// Opens the certificate issuers and their storage. Fails a restart if the ACME storage cannot
    /// be read.
    async fn open_issuers(&mut self) -> anyhow::Result<()> {
        let api = self.cluster.as_ref().map(|cluster| &cluster.api);
        let checks = self.certificates.revocation.updates.clone();
        let issuers = &mut self.certificates.issuers;
        issuers
            .open(
                &self.settings,
                api,
                &self.inputs.pod,
                checks,
                &mut self.config,
            )
            .await;

        // The generation that serves now may still have the certificates that this one cannot read.
        if self.handover.takes_over
            && let Some(error) = issuers.storage_error()
        {
            bail!("ACME: {error}");
        }
        Ok(())
    }
}

/// Returns the source for the manifest folders, and for the folders that the CA writes to.
fn directory_source(
    settings: &Settings,
    start: &StartMessage,
    ca: Option<&WorkloadCaHandle>,
) -> anyhow::Result<DirectorySource> {
    // At the first start, a missing folder is probably a typo. Later generations continue with the
    // last good objects.
    let first = settings.manifests.first().ok_or(NoManifests)?;
    if start.generation == 1 && !first.try_exists().unwrap_or(true) {
        bail!(
            "manifests: {} does not exist: create it or correct the path",
            first.display()
        );
    }

    let mut roots = settings.manifests.clone();
    if let Some(ca) = ca {
        roots.extend(ca.source_folders());
    }
    Ok(DirectorySource {
        roots,
        pem_namespace: settings.pem_namespace.clone(),
        ca_reads_accounts: settings.ca && settings.ca_accounts,
    })
}

/// Starts the task that reads the settings again when their file or ConfigMap changes.
fn start_reloader(
    inputs: SettingsInputs,
    loaded: LoadedSettings,
    relay: &config_map::ConfigMapRelay,
) -> mpsc::Receiver<SettingsReload> {
    // After a crash, the settings in use include the ConfigMap, although this generation has not
    // read it yet. A reload without it would revert them.
    let awaits_config_map =
        config_map::name(&loaded.settings).is_some() && inputs.config_map.is_none();

    let (sender, reloads) = mpsc::channel(MAX_QUEUED_RELOADS);
    let mut config_map = relay.subscribe();
    let reloader = Reloader::new(inputs, loaded);
    spawn_local(async move {
        if awaits_config_map && config_map.changed().await.is_err() {
            return;
        }
        reloader.run(config_map, sender).await;
    });
    reloads
}
