//! Waits for the settings ConfigMap at the first start.
//!
//! Any setting in it may restrict access, and some cannot change later, so nothing starts before it
//! is read and all restrictions are usable. Only the admin port responds meanwhile: the pod is
//! alive, is not ready, and reports why. It takes no connections from a pod that shares its ports.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use portcullis_admin::AdminState;
use portcullis_admin::monitor::Monitor;
use portcullis_admin::monitor::configuration::Configuration;
use portcullis_admin::view::View;
use portcullis_base::clock::now;
use portcullis_base::text::printable;
use portcullis_compile::Compiled;
use portcullis_kube::{Api, ApiBackoff, ApiError};
use portcullis_settings::Settings;
use portcullis_settings::load::{LoadedSettings, Notice, SettingsInputs};
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_sources::kubernetes::read_config_map;
use portcullis_sources::{Batch, WatchState};
use portcullis_store::objects::{ConfigMap, ObjectName};
use portcullis_telemetry::histogram::{APPLY_BOUNDS, Histogram};
use portcullis_tls::tickets::Tickets;
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::edits::{to_settings, unusable_restrictions};
use super::source_state::SourceState;
use crate::app::ports::sockets;
use crate::supervisor::link::SupervisorLink;
use crate::supervisor::messages::ToGeneration;

/// How often a ConfigMap with an unusable restriction is read again.
const CORRECTION_POLL: Duration = Duration::from_secs(2);

/// Retries after `error` until the API server returns the ConfigMap, or reports that it does not
/// exist.
///
/// # Errors
/// The admin port cannot be opened, or the supervisor has exited.
pub(crate) async fn wait_for(
    api: &Api,
    name: &ObjectName,
    mut error: ApiError,
    settings: &Settings,
    link: &SupervisorLink,
) -> anyhow::Result<Option<ConfigMap>> {
    let admin = StandbyAdmin::start(settings, link)?;
    let read = async {
        let mut backoff = ApiBackoff::default();
        loop {
            admin.report(name, &error);
            sleep(backoff.delay_after(&error)).await;
            match read_config_map(api, name).await {
                Ok(config_map) => return config_map,
                Err(next) => error = next,
            }
        }
    };
    admin.serve_during(read, link).await
}

/// Reads the ConfigMap until the settings have no unusable restriction, and returns them.
///
/// # Errors
/// The settings become invalid, the admin port cannot be opened, or the supervisor has exited.
pub(crate) async fn wait_for_correction(
    api: &Api,
    name: &ObjectName,
    inputs: &mut SettingsInputs,
    mut loaded: LoadedSettings,
    link: &SupervisorLink,
) -> anyhow::Result<LoadedSettings> {
    let admin = StandbyAdmin::start(&loaded.settings, link)?;
    let poll = async {
        while loaded.prevents_start() {
            admin.report_restrictions(&loaded.notices);
            sleep(CORRECTION_POLL).await;

            match read_config_map(api, name).await {
                Ok(config_map) => inputs.config_map = config_map.map(to_settings),
                Err(error) => {
                    tracing::warn!(config_map = %name, %error, "cannot read the ConfigMap")
                }
            }
            loaded = inputs.load()?;
        }
        Ok(loaded)
    };
    admin.serve_during(poll, link).await?
}

/// The admin port before there is a configuration. The supervisor keeps its socket open for the
/// regular admin port.
struct StandbyAdmin {
    view: watch::Sender<Arc<View>>,
    /// Dropping it drains the connections in the background.
    _stop: watch::Sender<bool>,
}

impl StandbyAdmin {
    /// Opens the admin port without a configuration or workers, so that probes and operators can
    /// see what the gateway waits for.
    fn start(settings: &Settings, link: &SupervisorLink) -> anyhow::Result<Self> {
        let listeners = link
            .listen(sockets::admin_port(settings))?
            .into_iter()
            .flatten()
            .collect();

        let tickets = Tickets::new(settings.ssl_session_timeout)?;
        let empty = Compiled::empty(&Arc::new(settings.clone()), &tickets, now())?;
        let shared = SharedSnapshot::new(Arc::new(empty.snapshot));
        let view = watch::Sender::new(Arc::new(View {
            started: now(),
            ..View::default()
        }));
        let state = AdminState {
            monitor: Monitor::new(Configuration::at_startup(shared.load()), Vec::new()),
            shared,
            workers: Vec::new(),
            access_logs: None,
            applied: Arc::new(Histogram::new(&APPLY_BOUNDS)),
            registry: None,
            view: view.subscribe(),
        };

        let (_stop, stopped) = watch::channel(false);
        spawn_local(portcullis_admin::serve(
            listeners,
            Arc::new(state),
            stopped,
        )?);
        Ok(Self { view, _stop })
    }

    /// Runs `task`. Meanwhile the admin port shows the supervisor's status, as it does later.
    async fn serve_during<T>(
        &self,
        task: impl Future<Output = T>,
        link: &SupervisorLink,
    ) -> anyhow::Result<T> {
        let supervisor = link.messages()?;
        let follow = async {
            while let Some((message, _)) = supervisor.next().await {
                if let ToGeneration::Status(status) = message {
                    self.change(|view| {
                        view.supervisor = status.supervisor;
                        view.generations = status.generations;
                    });
                }
            }
        };

        tokio::select! {
            output = task => Ok(output),
            () = follow => bail!("the supervisor exited"),
        }
    }

    /// Reports the unusable restrictions in the log and on the admin port, unless they are
    /// unchanged.
    fn report_restrictions(&self, notices: &[Notice]) {
        let error = unusable_restrictions(notices);
        if self.view.borrow().settings.error == error {
            return;
        }

        let mut places = Vec::new();
        for notice in notices.iter().filter(|it| it.is_unusable_restriction) {
            tracing::error!("not ready: {}", printable(notice));
            places.push(notice.place());
        }
        self.change(|view| {
            view.unusable_restrictions = places;
            view.settings.error = error;
            view.diagnostics = notices.iter().map(Notice::diagnostic).collect();
        });
    }

    /// Shows on the admin port why the ConfigMap cannot be read, as if it were a failed watch.
    fn report(&self, name: &ObjectName, error: &ApiError) {
        let since = self.view.borrow().started;
        let watch = WatchState {
            is_forbidden: false,
            name: format!("configmaps/{name}").into(),
            synced: false,
            absent: false,
            is_requested: true,
            last_error: Some(error.to_string()),
            since,
            stale_since: None,
        };

        let mut sources = SourceState::new(since);
        sources.update_from(
            &mut Batch {
                states: vec![watch],
                ..Batch::default()
            },
            since,
        );
        self.change(|view| {
            // The name of the source only appears if it has no watches.
            view.sources = sources.status("");
            view.diagnostics = sources.diagnostics().collect();
        });
    }

    fn change(&self, change: impl FnOnce(&mut View)) {
        self.view.send_modify(|view| change(Arc::make_mut(view)));
    }
}
