//! Validating admission webhook for Ingresses. It denies an Ingress with invalid values or with
//! paths that another Ingress owns, and returns warnings for other problems. For TLS Secrets it
//! only returns warnings. It also denies invalid mTLS policies, without asking the control loop.
//!
//! ```text
//! API server ──TLS──► service: read, decode ──ReviewRequest──► control loop: judge ──decision──► service
//! ```
//!
//! A review changes nothing: the control loop adds the candidate to its store, compiles, and
//! removes it again before it handles any other event. Clients need no credentials, so only one
//! review at a time is decoded or judged.

mod body;
pub mod certificate_files;
mod decision;
mod listener;
mod policies;
mod review;
mod service;

use std::sync::Arc;

pub use decision::{AdmissionCandidate, AdmissionDecision, judge};
use portcullis_base::fair_queue::FairPermit;
use portcullis_net::control_port::Stop;
use portcullis_store::annotations::AnnotationOptions;
use portcullis_tls::services::ServiceTls;
pub use review::{InvalidReview, Review};
use service::WebhookHandler;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

/// A review on its way from the webhook to the control loop.
pub struct ReviewRequest {
    pub candidate: AdmissionCandidate,
    pub decision: oneshot::Sender<AdmissionDecision>,
    /// The single review slot. The next review is decoded when this is dropped.
    pub turn: FairPermit<String>,
}

/// The webhook server.
pub struct AdmissionWebhook {
    pub listener: TcpListener,
    /// Each new connection uses the latest certificate.
    pub tls: watch::Receiver<ServiceTls>,
    pub annotation_options: AnnotationOptions,
    pub stop: Stop,
}

/// Channel from the webhook to the control loop.
pub fn review_channel() -> (mpsc::Sender<ReviewRequest>, mpsc::Receiver<ReviewRequest>) {
    mpsc::channel(1)
}

impl AdmissionWebhook {
    /// Serves the webhook. Blocks its thread while it decodes a review.
    pub async fn run(self, reviews: mpsc::Sender<ReviewRequest>) {
        let service = Arc::new(WebhookHandler::new(self.annotation_options, reviews));
        let answer = move |request| {
            let service = service.clone();
            async move { service.answer(request).await }
        };
        listener::serve(self.listener, self.tls, answer, self.stop).await;
    }
}
