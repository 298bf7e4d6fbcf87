//! Validating admission webhook for Ingresses. It denies an Ingress with invalid values or with paths that another
//! Ingress owns, and returns warnings for other problems.
//!
//! ```text
//! API server ──TLS──► service ──ReviewRequest──► control loop: verdict ──ReviewResult──► service
//! ```
//!
//! A review changes nothing: the control loop adds the candidate to its store, compiles, and removes it again before
//! it handles any other event.

pub mod certificate_files;
mod listener;
mod review;
mod service;
mod verdict;

use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};

use crate::control_port::Stop;
use crate::tls::services::ServiceTls;
pub use review::{Review, ReviewError};
pub use verdict::{AdmissionVerdict, judge};

/// Reviews that may wait for the control loop; further ones get 503.
const MAX_WAITING_REVIEWS: usize = 8;

pub struct ReviewRequest {
    /// An AdmissionReview.
    pub body: Bytes,
    pub result: oneshot::Sender<ReviewResult>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ReviewResult {
    /// An AdmissionReview with a response.
    Review(String),
    Malformed(ReviewError),
    /// The control loop has not read all objects yet.
    NotReady,
}

pub struct Admission {
    pub listener: TcpListener,
    /// Each new connection uses the latest certificate.
    pub tls: watch::Receiver<ServiceTls>,
    pub stop: Stop,
}

/// Channel from the webhook to the control loop.
pub fn review_channel() -> (mpsc::Sender<ReviewRequest>, mpsc::Receiver<ReviewRequest>) {
    mpsc::channel(MAX_WAITING_REVIEWS)
}

impl Admission {
    pub async fn run(self, reviews: mpsc::Sender<ReviewRequest>) {
        let answer = move |request| service::answer(request, reviews.clone());
        listener::serve(self.listener, self.tls, answer, self.stop).await;
    }
}
