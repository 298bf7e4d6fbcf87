//! Admission webhook of the control loop. Reviews are answered between two compiles, so that each is based on a
//! consistent store. They take at most half of its time.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::clock::now;
use portcullis_ca::webhook::WebhookIdentity;
use portcullis_compile::Compiled;
use portcullis_controller::admission;
use portcullis_controller::admission::certificate_files::CertificateFiles;
use portcullis_controller::admission::{Admission, ReviewRequest, judge};
use portcullis_net::control_port::{Stop, stopped};
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::annotations::AnnotationOptions;
use portcullis_tls::services::ServiceTls;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use super::port_thread;
use crate::app::{Cluster, Control};

/// The longest time for which the webhook delays readiness.
const FIRST_ATTEMPT: Duration = Duration::from_secs(5);

/// Disabled without a socket.
pub(crate) struct Webhook {
    /// `None` after the start.
    listener: Option<TcpListener>,
    task: Option<JoinHandle<()>>,
    stop: watch::Sender<bool>,
    /// Its first attempt to get a certificate has not ended. A failed one must not keep traffic from the pod.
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

    /// Cancel-safe.
    pub async fn next(&mut self) -> Option<ReviewRequest> {
        if self.paused_until > Instant::now() {
            sleep_until(self.paused_until).await;
        }
        self.reviews.recv().await
    }

    /// Leaves as much time to changes as the review since `started` took.
    pub fn pause(&mut self, started: Instant) {
        self.paused_until = Instant::now() + started.elapsed();
    }

    /// Accepts no further connections, and passes the reviews of open ones to `answer` until they have closed.
    pub async fn drain(&mut self, mut answer: impl FnMut(ReviewRequest)) {
        self.stop.send_replace(true);
        let Some(mut task) = self.task.take() else {
            return;
        };
        loop {
            tokio::select! {
                _ = &mut task => return,
                Some(review) = self.reviews.recv() => answer(review),
            }
        }
    }
}

impl Control {
    /// Starts the webhook if there are a socket and an API server.
    pub(crate) fn start_webhook(&mut self) {
        let (Some(listener), Some(cluster)) = (self.webhook.listener.take(), &self.cluster) else {
            return;
        };
        let Cluster { api, outbox } = cluster;
        let settings = self.followers.settings.subscribe();
        let namespace = outbox.namespace().to_owned();
        let mut certificate = match CertificateFiles::new(&self.settings) {
            Some(certificate_files) => Certificate::CertificateFiles(certificate_files),
            None => {
                let identity =
                    WebhookIdentity::new(api.clone(), namespace, settings, outbox.leader());
                Certificate::Issued(Box::new(identity))
            }
        };
        let reviews = self.webhook.sender.clone();
        let stop = self.webhook.stop.subscribe();
        let options = AnnotationOptions::new(&self.settings);
        // After a restart the pod is ready already.
        let is_starting = self.webhook.is_starting.clone();
        is_starting.send_replace(self.handover.generation <= 1);
        self.webhook.task = Some(tokio::task::spawn_local(async move {
            if let Certificate::Issued(identity) = &mut certificate {
                let _ = timeout(FIRST_ATTEMPT, identity.reconcile()).await;
            }
            is_starting.send_replace(false);
            serve(listener, certificate, options, reviews, stop).await;
        }));
    }
}

/// Reviews an Ingress without changing the configuration.
pub(crate) fn answer(
    review: ReviewRequest,
    store: &mut Store,
    compiled: &Compiled,
    settings: &Arc<Settings>,
) {
    // It is closed if the request timed out.
    if !review.decision.is_closed() {
        let _mark = portcullis_base::crash_marks::mark_foreign_work();
        let _ = review
            .decision
            .send(judge(review.candidate, store, compiled, settings, now()));
    }
}

/// Source of the webhook's certificate.
enum Certificate {
    Issued(Box<WebhookIdentity>),
    CertificateFiles(CertificateFiles),
}

impl Certificate {
    async fn first(&mut self) -> watch::Receiver<ServiceTls> {
        match self {
            Self::Issued(identity) => identity.first().await,
            Self::CertificateFiles(certificate_files) => certificate_files.first().await,
        }
    }

    async fn keep(&mut self) {
        match self {
            Self::Issued(identity) => identity.keep().await,
            Self::CertificateFiles(certificate_files) => certificate_files.keep().await,
        }
    }
}

/// Serves the webhook and renews its certificate. Clients wait until there is one.
async fn serve(
    listener: TcpListener,
    mut certificate: Certificate,
    annotation_options: AnnotationOptions,
    reviews: mpsc::Sender<ReviewRequest>,
    mut stop: Stop,
) {
    let tls = tokio::select! {
        tls = certificate.first() => tls,
        () = stopped(&mut stop) => return,
    };
    let drain = stop.clone();
    let run = move || {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        Ok(Admission {
            listener,
            tls,
            annotation_options,
            stop: drain,
        }
        .run(reviews))
    };
    let drained = match port_thread::spawn("webhook", run) {
        Ok(drained) => drained,
        Err(error) => return tracing::error!(%error, "cannot start the admission webhook"),
    };
    let renew = async {
        tokio::select! {
            () = certificate.keep() => {}
            () = stopped(&mut stop) => {}
        }
    };
    let _ = tokio::join!(drained, renew);
}
