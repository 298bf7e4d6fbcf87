//! The interface to the OCSP source. It sends the source settings and certificates, and collects
//! its events in batches.
//!
//! No function waits for a responder. Only [`Stapler::start`] and [`Stapler::restore`] read the
//! disk, before the gateway serves.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use portcullis_base::clock::{self, Timestamp};
use portcullis_base::digests::Fingerprint;
use portcullis_certs::map::ServedCertificate;
use portcullis_certs::ocsp::status::{NegativeStatus, OcspReport, OcspState};
use portcullis_certs::stapler::{
    HttpOcspClient, OcspCache, StapleEvent, StapleRequest, StaplerEnvironment, StaplerSettings,
    StaplerUpdate, run,
};
use portcullis_compile::tls::staples::StatusDemand;
use portcullis_issuers::revocation::private_roots;
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_store::Event;
use portcullis_tls::client::ClientTls;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::ocsp_metrics::OcspMetrics;

/// Maximum number of queued events.
const EVENTS: usize = 1024;

/// Keeps OCSP staples for all served certificates.
pub struct Stapler {
    settings: StaplerSettings,
    /// The `acme-roots` file, whose roots also verify responders that use HTTPS.
    roots: Option<PathBuf>,
    cache: Option<OcspCache>,
    /// The certificates that the previous generation knew as revoked or unknown.
    inherited: HashMap<Fingerprint, NegativeStatus>,
    pub metrics: OcspMetrics,
    updates: mpsc::UnboundedSender<StaplerUpdate>,
    /// The receiver for `updates`. `None` once the task has started.
    inbox: Option<mpsc::UnboundedReceiver<StaplerUpdate>>,
    task: Option<JoinHandle<()>>,
}

impl Stapler {
    /// Stores staples in `settings.state_dir`. Without one, they are lost at a restart.
    pub fn new(settings: &Settings) -> Self {
        let (updates, inbox) = mpsc::unbounded_channel();
        Self {
            settings: ocsp_settings(settings),
            roots: settings.acme_roots.clone(),
            cache: settings
                .state_dir
                .as_ref()
                .map(|dir| OcspCache::new(dir.join("ocsp"))),
            inherited: HashMap::new(),
            metrics: OcspMetrics::default(),
            updates,
            inbox: Some(inbox),
            task: None,
        }
    }

    /// Adopts the revoked and unknown certificates from another process, keyed by their SHA-256
    /// digest. This applies to certificates that are added later.
    pub fn inherit(&mut self, withdrawals: HashMap<Fingerprint, NegativeStatus>) {
        self.send(StaplerUpdate::Withdrawn(withdrawals.clone()));
        self.inherited = withdrawals;
    }

    /// Starts the OCSP task on the local runtime. It exits when the receiver of `batches` is
    /// dropped.
    pub fn start(&mut self, batches: mpsc::Sender<Batch>) {
        let Some(inbox) = self.inbox.take() else {
            return;
        };

        let metrics = self.metrics.clone();
        let observe = Box::new(move |result, elapsed| metrics.count(result, elapsed));

        // An HTTPS responder may have a certificate from the CA that it answers for.
        let roots = private_roots(self.roots.as_deref());
        let fetch = Arc::new(HttpOcspClient::new().verifying(Arc::new(move |issuer| {
            Box::new(ClientTls::with_default_roots_and(
                &[&roots[..], &[issuer]].concat(),
            ))
        })));
        let environment = StaplerEnvironment {
            fetch,
            observe,
            ..StaplerEnvironment::system()
        };

        let (outbox, events) = mpsc::channel(EVENTS);
        let cache = self.cache.clone();
        let settings = self.settings.clone();
        self.task = Some(tokio::task::spawn_local(run(
            environment,
            cache,
            settings,
            inbox,
            outbox,
        )));
        tokio::task::spawn_local(collect_batches(events, batches));
    }

    /// Ends the requests to responders, and the writes to the on-disk cache.
    pub fn stop(&self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }

    pub fn follow(&self, demand: &StatusDemand) {
        for certificate in &demand.wanted {
            if let Some(request) = staple_request(certificate) {
                self.send(StaplerUpdate::Add(request));
            }
        }
        for leaf in &demand.dropped {
            self.send(StaplerUpdate::Remove(*leaf));
        }
    }

    pub fn follow_settings(&mut self, settings: &Settings) {
        let settings = ocsp_settings(settings);
        if settings != self.settings {
            self.settings = settings;
            self.send(StaplerUpdate::Settings(self.settings.clone()));
        }
    }

    /// Returns the known OCSP status of `certificates`, with verified staples, so that the first
    /// handshake after a restart is stapled. Reads the disk synchronously.
    pub fn restore<'a>(
        &self,
        certificates: impl Iterator<Item = &'a Arc<ServedCertificate>>,
    ) -> Vec<Event> {
        if !self.settings.enabled {
            return Vec::new();
        }

        let now = clock::now();
        certificates
            .filter_map(|certificate| self.known_status(certificate, now))
            .map(|status| Event::Staple(Arc::new(status)))
            .collect()
    }

    /// Repairs the cache on disk, in the background.
    pub fn repair_cache(&self) {
        if let Some(cache) = self.cache.clone() {
            tokio::task::spawn_blocking(move || cache.repair());
        }
    }

    /// Combines what the on-disk cache and the previous generation know about a certificate.
    fn known_status(&self, certificate: &ServedCertificate, now: Timestamp) -> Option<OcspReport> {
        // An OCSP response can only be matched and verified if the chain contains the issuer.
        let request = staple_request(certificate)?;
        let fingerprint = request.fingerprint;
        let issuer = request.issuer?;
        let stored = match &self.cache {
            Some(cache) => cache.recall(&fingerprint, &request.leaf, &issuer, now),
            None => Default::default(),
        };

        // A withdrawal is a "revoked" or "unknown" OCSP status. The newest one counts.
        let withdrawals = [stored.withdrawal, self.inherited.get(&fingerprint).copied()];
        let withdrawal = withdrawals
            .into_iter()
            .flatten()
            .max_by_key(|withdrawal| withdrawal.this_update);

        // A stored "good" must not hide a later "revoked" or "unknown".
        if let Some(staple) = stored.staple
            && !withdrawal.is_some_and(|withdrawal| withdrawal.outdates(&staple))
        {
            return Some(OcspReport {
                state: OcspState::Good,
                this_update: Some(staple.this_update),
                next_update: Some(staple.next_update),
                staple: Some(Arc::new(staple)),
                ..OcspReport::pending(fingerprint)
            });
        }

        // With neither a staple nor a withdrawal, nothing is known.
        Some(OcspReport {
            state: withdrawal?.state(),
            withdrawal,
            ..OcspReport::pending(fingerprint)
        })
    }

    fn send(&self, update: StaplerUpdate) {
        // The task runs until the process exits.
        let _ = self.updates.send(update);
    }
}

pub(crate) fn ocsp_settings(settings: &Settings) -> StaplerSettings {
    StaplerSettings {
        enabled: settings.enable_ocsp,
        timeout: settings.ocsp_timeout,
        concurrency: settings.ocsp_concurrency,
        allowed_cidrs: settings.ocsp_allowed_cidrs.clone(),
        overrides: settings.ocsp_responder_overrides.clone(),
        proxy: settings.ocsp_proxy.clone(),
        ..StaplerSettings::default()
    }
}

fn staple_request(certificate: &ServedCertificate) -> Option<StapleRequest> {
    let namespace = certificate
        .secret
        .as_ref()
        .map(|secret| secret.namespace.clone());
    StapleRequest::of(
        &certificate.pair.certified.cert,
        namespace.unwrap_or_default(),
    )
}

/// Collects events, so that a thousand OCSP responses do not cause a thousand compiles.
async fn collect_batches(mut events: mpsc::Receiver<StapleEvent>, batches: mpsc::Sender<Batch>) {
    let mut waiting = Vec::new();
    while events.recv_many(&mut waiting, EVENTS).await > 0 {
        let batch = Batch {
            events: waiting.drain(..).map(Event::from).collect(),
            ..Batch::default()
        };
        if batches.send(batch).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use portcullis_base::names::http_url::HttpUrl;

    use super::*;

    #[test]
    fn settings_of_the_gateway_are_used() {
        assert_eq!(
            ocsp_settings(&Settings::default()),
            StaplerSettings::default()
        );
        let target = |url: &str| HttpUrl::parse(url).unwrap();
        let settings = Settings {
            enable_ocsp: false,
            ocsp_concurrency: 3,
            ocsp_proxy: Some(target("http://proxy:3128")),
            ocsp_responder_overrides: [("http://a/".into(), target("http://10.0.0.1:8080/"))]
                .into(),
            ..Settings::default()
        };
        let StaplerSettings {
            enabled,
            concurrency,
            overrides,
            proxy,
            ..
        } = ocsp_settings(&settings);
        assert_eq!((enabled, concurrency), (false, 3));
        assert_eq!(proxy.unwrap().authority(), "proxy:3128");
        assert_eq!(overrides["http://a/"].authority(), "10.0.0.1:8080");
    }
}
