//! Admission webhook of the control loop. Reviews are answered between two compiles, so that each is based on a
//! consistent store.

use std::net::TcpListener;
use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::{Cluster, Control};
use crate::admission::certificate_files::CertificateFiles;
use crate::admission::{self, Admission, Review, ReviewRequest, ReviewResult, judge};
use crate::ca::webhook::WebhookIdentity;
use crate::clock::now;
use crate::compile::Compiled;
use crate::control_port::{Stop, stopped};
use crate::settings::Settings;
use crate::store::Store;
use crate::tls::services::ServiceTls;

/// Disabled without a socket.
pub(super) struct Webhook {
    /// `None` after the start.
    listener: Option<TcpListener>,
    task: Option<JoinHandle<()>>,
    stop: watch::Sender<bool>,
    pub questions: mpsc::Receiver<ReviewRequest>,
    sender: mpsc::Sender<ReviewRequest>,
}

impl Webhook {
    pub fn new(listener: Option<TcpListener>) -> Self {
        let (sender, reviews) = admission::review_channel();
        Self { listener, task: None, stop: watch::channel(false).0, questions: reviews, sender }
    }

    /// Accepts no further connections, and passes the reviews of open ones to `answer` until they have closed.
    pub async fn drain(&mut self, mut answer: impl FnMut(ReviewRequest)) {
        self.stop.send_replace(true);
        let Some(mut task) = self.task.take() else { return };
        loop {
            tokio::select! {
                _ = &mut task => return,
                Some(review) = self.questions.recv() => answer(review),
            }
        }
    }
}

impl Control {
    /// Starts the webhook if there are a socket and an API server.
    pub(super) fn start_webhook(&mut self) -> anyhow::Result<()> {
        let (Some(listener), Some(cluster)) = (self.webhook.listener.take(), &self.cluster) else {
            return Ok(());
        };
        let Cluster { api, outbox } = cluster;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let (settings, namespace) = (self.followers.settings.subscribe(), outbox.namespace().to_owned());
        let certificate = match CertificateFiles::new(&self.settings) {
            Some(certificate_files) => Certificate::CertificateFiles(certificate_files),
            None => {
                let identity = WebhookIdentity::new(api.clone(), namespace, settings, outbox.leader());
                Certificate::Issued(Box::new(identity))
            }
        };
        let (reviews, stop) = (self.webhook.sender.clone(), self.webhook.stop.subscribe());
        self.webhook.task = Some(tokio::task::spawn_local(serve(listener, certificate, reviews, stop)));
        Ok(())
    }
}

/// Reviews an Ingress without changing the configuration.
pub(super) fn answer(
    review: ReviewRequest,
    is_ready: bool,
    store: &mut Store,
    compiled: &Compiled,
    settings: &Arc<Settings>,
) {
    let result = match Review::parse(&review.body) {
        _ if !is_ready => ReviewResult::NotReady,
        Err(error) => ReviewResult::Malformed(error),
        Ok(review) => ReviewResult::Review(review.answer(&judge(&review, store, compiled, settings, now()))),
    };
    // Fails if the request timed out.
    let _ = review.result.send(result);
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
    listener: tokio::net::TcpListener,
    mut certificate: Certificate,
    reviews: mpsc::Sender<ReviewRequest>,
    mut stop: Stop,
) {
    let tls = tokio::select! {
        tls = certificate.first() => tls,
        () = stopped(&mut stop) => return,
    };
    let admission = Admission { listener, tls, stop: stop.clone() };
    let renew = async {
        tokio::select! {
            () = certificate.keep() => {}
            () = stopped(&mut stop) => {}
        }
    };
    tokio::join!(admission.run(reviews), renew);
}
