//! Finds the zone of this replica if the settings require one and do not name it. Nothing waits for the result: until
//! then, all endpoints get requests.

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::backoff::Backoff;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_kube::Api;
use portcullis_settings::Settings;
use portcullis_sources::kubernetes::read_zone;
use portcullis_store::objects::ObjectName;
use tokio::sync::watch;

use crate::app::Control;

const PAUSE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

#[derive(Clone, Default)]
pub(crate) enum Lookup {
    #[default]
    Pending,
    Found(Arc<str>),
    Failed(String),
}

fn is_needed(settings: &Settings) -> bool {
    settings.enable_topology_aware_routing && settings.zone.is_none()
}

async fn look_up(
    api: Api,
    pod: ObjectName,
    mut settings: watch::Receiver<Arc<Settings>>,
    result: watch::Sender<Lookup>,
) {
    let mut failures = 0_u32;
    while settings
        .wait_for(|settings| is_needed(settings))
        .await
        .is_ok()
    {
        match read_zone(&api, &pod).await {
            Ok(zone) => return drop(result.send_replace(Lookup::Found(zone))),
            Err(error) => drop(result.send_replace(Lookup::Failed(error.to_string()))),
        }
        tokio::time::sleep(PAUSE.delay(failures)).await;
        failures = failures.saturating_add(1);
    }
}

impl Control {
    /// Must be called after the source has started.
    pub(crate) fn start_zone_lookup(&self) {
        let why = match (&self.cluster, self.pod.pod()) {
            (Some(cluster), Some(pod)) => {
                let settings = self.followers.settings.subscribe();
                tokio::task::spawn_local(look_up(
                    cluster.api.clone(),
                    pod,
                    settings,
                    self.zone.clone(),
                ));
                return;
            }
            (Some(_), None) => "POD_NAME or POD_NAMESPACE is not set",
            (None, _) => "the gateway does not run in a cluster",
        };
        self.zone.send_replace(Lookup::Failed(why.into()));
    }

    pub(crate) fn apply_zone(&mut self) {
        let lookup = self.zone.borrow().clone();
        let Lookup::Found(zone) = lookup else {
            return self.publish_view();
        };
        tracing::info!(%zone, "found the zone of this replica");
        self.store.set_zone_of_node(zone);
        self.compile();
    }

    pub(crate) fn zone_diagnostic(&self) -> Option<Diagnostic> {
        let lookup = self.zone.borrow();
        let Lookup::Failed(why) = &*lookup else {
            return None;
        };
        is_needed(&self.settings).then(|| Diagnostic::general(Severity::Warning, "enable-topology-aware-routing", Reason::UnknownZone, format!(
                "The zone of this replica is unknown, so endpoints of all zones get requests: {why}. Correct that, or \
                 set `zone`."
            )))
    }
}
