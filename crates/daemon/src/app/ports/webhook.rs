//! Connects the admission webhook to the control loop. Reviews are answered between compiles, so
//! that each sees a consistent store. They take at most half of the loop's time.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::clock::now;
use portcullis_ca::webhook::WebhookIdentity;
use portcullis_controller::admission;
use portcullis_controller::admission::certificate_files::WebhookCertificateFiles;
use portcullis_controller::admission::{AdmissionWebhook, ReviewRequest, judge};
use portcullis_net::control_port::{Stop, stopped};
use portcullis_settings::Settings;
use portcullis_store::annotations::AnnotationOptions;
use portcullis_tls::services::ServiceTls;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::port_thread;
use crate::app::ClusterAccess;
use crate::app::config::ConfigState;

/// The longest time for which the webhook delays readiness.
const FIRST_ATTEMPT: Duration = Duration::from_secs(5);

/// The control loop's handle to the admission webhook, which is disabled if it has no socket.
pub(crate) struct Webhook {
    /// `None` once the webhook has started.
    listener: Option<TcpListener>,
    task: Option<JoinHandle<()>>,
    stop: watch::Sender<bool>,
    /// The first attempt to get a certificate is still running. A failed attempt must not keep
    /// traffic away from the pod.
    pub is_starting: watch::Sender<bool>,
    reviews: mpsc::Receiver<ReviewRequest>,
    /// No review starts before this time.
    paused_until: Instant,
    sender: mpsc::Sender<ReviewRequest>,
}

impl Webhook {
    pub fn new(listener: Option<TcpListener>) -> Self {
        let (sender, reviews) = admission::review_channel();
        Self {
            listener,
            task: None,
            stop: watch::channel(false).0,
            is_starting: watch::Sender::default(),
            reviews,
            paused_until: Instant::now(),
            sender,
        }
    }

    /// Waits for the next review. It is safe to cancel.
    pub async fn next(&mut self) -> Option<ReviewRequest> {
        if self.paused_until > Instant::now() {
            sleep_until(self.paused_until).await;
        }
        self.reviews.recv().await
    }

    /// Answers a review, and then pauses reviews for as long as that took, to leave time for
    /// configuration changes.
    pub fn review(
        &mut self,
        review: ReviewRequest,
        config: &mut ConfigState,
        settings: &Arc<Settings>,
    ) {
        let started = Instant::now();
        answer(review, config, settings);
        self.paused_until = Instant::now() + started.elapsed();
    }

    /// Stops accepting connections. The result completes when the open ones have closed, so their
    /// reviews must be answered meanwhile.
    pub fn drain(&mut self) -> impl Future<Output = ()> + use<> {
        self.stop.send_replace(true);
        let task = self.task.take();
        async move {
            if let Some(task) = task {
                let _ = task.await;
            }
        }
    }

    /// Starts the webhook if it has a socket.
    pub fn start(
        &mut self,
        cluster: &ClusterAccess,
        settings: watch::Receiver<Arc<Settings>>,
        generation: u64,
    ) {
        let Some(listener) = self.listener.take() else {
            return;
        };

        let current = settings.borrow().clone();

        // Without certificate files in the settings, the gateway issues the certificate itself.
        let mut certificate = match WebhookCertificateFiles::new(&current) {
            Some(files) => CertificateSource::CertificateFiles(files),
            None => {
                let ClusterAccess { api, outbox } = cluster;
                let namespace = outbox.namespace().to_owned();
                let identity =
                    WebhookIdentity::new(api.clone(), namespace, settings, outbox.leader());
                CertificateSource::Issued(Box::new(identity))
            }
        };

        // Only the first generation delays readiness. After a restart, the pod is already ready.
        let is_starting = self.is_starting.clone();
        is_starting.send_replace(generation <= 1);

        let reviews = self.sender.clone();
        let stop = self.stop.subscribe();
        let options = AnnotationOptions::new(&current);
        self.task = Some(tokio::task::spawn_local(async move {
            if let CertificateSource::Issued(identity) = &mut certificate {
                // If this attempt fails or times out, `serve` keeps trying.
                let _ = timeout(FIRST_ATTEMPT, identity.reconcile()).await;
            }
            is_starting.send_replace(false);
            serve(listener, certificate, options, reviews, stop).await;
        }));
    }
}

/// Reviews an Ingress without changing the configuration.
fn answer(review: ReviewRequest, config: &mut ConfigState, settings: &Arc<Settings>) {
    // The channel is closed if the request has timed out.
    if review.decision.is_closed() {
        return;
    }

    // A crash in this review must not be blamed on a stored object.
    let _mark = portcullis_base::crash_marks::mark_foreign_work();
    let decision = judge(
        review.candidate,
        &mut config.store,
        (&config.compiled, &config.auditor),
        settings,
        now(),
    );
    let _ = review.decision.send(decision);
}

/// The source of the webhook's certificate.
enum CertificateSource {
    Issued(Box<WebhookIdentity>),
    CertificateFiles(WebhookCertificateFiles),
}

impl CertificateSource {
    async fn wait_for_certificate(&mut self) -> watch::Receiver<ServiceTls> {
        match self {
            Self::Issued(identity) => identity.wait_for_certificate().await,
            Self::CertificateFiles(certificate_files) => {
                certificate_files.wait_for_certificate().await
            }
        }
    }

    async fn keep_current(&mut self) {
        match self {
            Self::Issued(identity) => identity.keep_current().await,
            Self::CertificateFiles(certificate_files) => certificate_files.keep_current().await,
        }
    }
}

/// Serves the webhook and renews its certificate. Clients wait until there is a certificate.
async fn serve(
    listener: TcpListener,
    mut certificate: CertificateSource,
    annotation_options: AnnotationOptions,
    reviews: mpsc::Sender<ReviewRequest>,
    mut stop: Stop,
) {
    let tls = tokio::select! {
        tls = certificate.wait_for_certificate() => tls,
        () = stopped(&mut stop) => return,
    };

    let drain = stop.clone();
    let run = move || {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        Ok(AdmissionWebhook {
            listener,
            tls,
            annotation_options,
            stop: drain,
        }
        .run(reviews))
    };
    let drained = match port_thread::spawn("webhook", run) {
        Ok(drained) => drained,
        Err(error) => {
            tracing::error!(%error, "cannot start the admission webhook");
            return;
        }
    };

    let renew = async {
        tokio::select! {
            () = certificate.keep_current() => {}
            () = stopped(&mut stop) => {}
        }
    };
    let _ = tokio::join!(drained, renew);
}
