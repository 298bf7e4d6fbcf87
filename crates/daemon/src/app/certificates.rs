//! The tasks that obtain, check and staple certificates, and the state that is stored about them.

mod decisions;
pub(crate) mod fallbacks;
pub(crate) mod gate_state;
pub(crate) mod issuers;
pub(crate) mod kept_lists;
pub(crate) mod ocsp_metrics;
pub(crate) mod predecessors;
pub(crate) mod replaced;
pub(crate) mod revocation;
pub(crate) mod stapler;
pub(crate) mod workload_ca;

use portcullis_certs::revocation::RevocationVerdict;
use portcullis_compile::Compiled;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_store::{Event, Store};
use portcullis_tls::own_identity::OwnIdentity;
use prometheus_client::registry::Registry;
use std::time::Duration;

use self::decisions::DecisionFile;
use self::fallbacks::Fallbacks;
use self::issuers::AutomaticIssuers;
use self::revocation::RevocationChecks;
use self::stapler::Stapler;
use self::workload_ca::WorkloadCaHandle;
use super::timer::Timer;

/// How often local CA certificates are checked for renewal, and other certificates for a handover.
const RENEWAL_CHECK: Duration = Duration::from_secs(10);

/// The control loop's handles to the background tasks that work on certificates.
pub(super) struct CertificateTasks {
    pub stapler: Stapler,
    pub revocation: RevocationChecks,
    pub issuers: AutomaticIssuers,
    pub fallbacks: Fallbacks,
    pub decisions: DecisionFile,
    pub ca: Option<WorkloadCaHandle>,
    /// The identity that the gateway presents to backends with `backend-mtls`, unless the workload
    /// CA issues it.
    configured_identity: Option<OwnIdentity>,
    pub renewal_timer: Timer,
}

impl CertificateTasks {
    pub fn new(
        settings: &Settings,
        stapler: Stapler,
        revocation: RevocationChecks,
        ca: Option<WorkloadCaHandle>,
        identity: OwnIdentity,
    ) -> Self {
        let ca_issues_identity = settings.ca && settings.ca_gateway_account.is_some();

        Self {
            stapler,
            revocation,
            issuers: AutomaticIssuers::default(),
            fallbacks: Fallbacks::default(),
            decisions: DecisionFile::default(),
            ca,
            configured_identity: (!ca_issues_identity).then_some(identity),
            renewal_timer: Timer::every(RENEWAL_CHECK),
        }
    }

    pub fn metrics(&self) -> Registry {
        let mut registry = Registry::default();
        self.stapler
            .metrics
            .register(registry.sub_registry_with_prefix("portcullis"));
        self.revocation
            .metrics
            .register(registry.sub_registry_with_prefix("portcullis"));

        if let Some(ca) = &self.ca {
            // These have no prefix, so that dashboards for Istio's CA keep working.
            ca.metrics().register(&mut registry);
        }
        registry
    }

    pub fn follow_settings(&mut self, settings: &Settings) {
        self.stapler.follow_settings(settings);
        self.revocation.follow_settings(settings);
    }

    /// Passes one task's findings about a certificate to the other tasks.
    pub fn follow_event(&self, event: &Event) {
        match event {
            Event::Staple(status) => {
                self.revocation.follow_ocsp(status);
                self.issuers.replace_if_revoked(
                    status.fingerprint,
                    RevocationVerdict::of(Some(status), None),
                );
            }
            Event::Revocation(leaf, Some(status)) => {
                self.issuers
                    .replace_if_revoked(*leaf, RevocationVerdict::of(None, Some(status)));
            }
            _ => {}
        }
    }

    /// Tells the tasks which certificates and revocation lists a compile has started or stopped
    /// using.
    pub fn follow_compile(&mut self, before: &Compiled, after: &Compiled, store: &Store) {
        self.stapler.follow(&after.staple_demand);
        self.revocation.follow(&after.revocation_demand);

        let is_first = before.snapshot.revision == 0;
        if is_first || !after.crl_downloads.ptr_eq(&before.crl_downloads) {
            self.revocation.follow_lists(&after.crl_downloads, store);
        }
    }

    /// Presents the mesh certificate in `snapshot` to backends from now on.
    pub fn follow_identity(&self, snapshot: &Snapshot) {
        if let Some(identity) = &self.configured_identity {
            let client = snapshot.hbone_client.as_deref();
            identity.follow(client.map(|client| client.credentials()));
        }
    }
}
