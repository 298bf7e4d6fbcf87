//! Keeps a verified staple for each certificate with a responder.
//!
//! [`run`] is a single task. It receives the wanted certificates ([`StaplerUpdate`]) and sends their
//! status ([`StapleEvent`]). Updates never block; pending events are merged for each certificate.
//! [`OcspCache`] has a copy of the staples on disk.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::clock;
use portcullis_base::digests::Fingerprint;
use rustls_pki_types::CertificateDer;
use tokio::sync::mpsc;

use crate::ocsp::OcspReport;
use crate::ocsp::certificate::{OcspFacts, fingerprint};
use crate::ocsp::status::NegativeStatus;

pub mod cache;
mod entry;
pub mod fetch;
pub mod queue;
pub mod settings;
mod task;

pub use cache::OcspCache;
pub use fetch::{HttpOcspClient, OcspClient};
pub use settings::StaplerSettings;

/// A certificate that needs a staple. Fingerprints must be unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StapleRequest {
    /// SHA-256 of the leaf certificate in DER.
    pub fingerprint: Fingerprint,
    pub leaf: CertificateDer<'static>,
    /// `None` if the chain does not contain it.
    pub issuer: Option<CertificateDer<'static>>,
    /// URL of the responder in the certificate, not validated.
    pub url: Option<String>,
    /// The request limits apply to this namespace.
    pub namespace: Arc<str>,
    /// Clients reject the certificate without a staple, so it is requested first.
    pub must_staple: bool,
}

impl StapleRequest {
    /// Creates the request for `chain`, which starts with the leaf. Returns `None` if the chain is
    /// empty.
    pub fn of(chain: &[CertificateDer<'static>], namespace: Arc<str>) -> Option<Self> {
        let leaf = chain.first()?.clone();
        let OcspFacts {
            url,
            must_staple,
            issuer,
        } = OcspFacts::read(chain);
        Some(Self {
            fingerprint: fingerprint(&leaf),
            leaf,
            issuer,
            url,
            namespace,
            must_staple,
        })
    }
}

/// A command to the stapler.
#[derive(Clone, Debug)]
pub enum StaplerUpdate {
    /// Adds or replaces a certificate. If nothing changed, its status is sent again.
    Add(StapleRequest),
    /// Removes a certificate, which is confirmed with [`StapleEvent::Gone`].
    Remove(Fingerprint),
    Settings(StaplerSettings),
    /// Revoked and unknown certificates from the previous generation, by fingerprint. Must be sent
    /// first.
    Withdrawn(HashMap<Fingerprint, NegativeStatus>),
}

/// The stapler's report about one certificate.
#[derive(Debug)]
pub enum StapleEvent {
    Status(Arc<OcspReport>),
    /// The certificate with this fingerprint is no longer tracked.
    Gone(Fingerprint),
}

/// External dependencies, which tests replace.
pub struct StaplerEnvironment {
    /// Time since the Unix epoch.
    pub now: Box<dyn Fn() -> Duration + Send + Sync>,
    /// Random number in `0.0..1.0` for jitter.
    pub chance: Box<dyn FnMut() -> f64 + Send + Sync>,
    pub fetch: Arc<dyn OcspClient>,
    pub observe: Observer,
}

/// Receives the result of each attempt, as a label, and its duration.
pub type Observer = Box<dyn Fn(&'static str, Duration) + Send + Sync>;

impl StaplerEnvironment {
    pub fn system() -> Self {
        Self {
            now: Box::new(clock::since_epoch),
            chance: Box::new(random_fraction),
            fetch: Arc::new(HttpOcspClient::new()),
            observe: Box::new(|_, _| {}),
        }
    }
}

/// Runs the stapler until one of the channels is closed. `cache` is `None` without a state folder.
///
/// `updates` is unbounded so that the sender never waits; the sender's number of certificates
/// limits its size.
pub async fn run(
    environment: StaplerEnvironment,
    cache: Option<OcspCache>,
    settings: StaplerSettings,
    updates: mpsc::UnboundedReceiver<StaplerUpdate>,
    events: mpsc::Sender<StapleEvent>,
) {
    task::OcspTask::new(environment, cache, settings)
        .run(updates, events)
        .await;
}

/// Returns a random number for jitter, which only has to differ between processes. Without entropy
/// there is no jitter.
fn random_fraction() -> f64 {
    let mut bytes = [0; 4];
    match aws_lc_rs::rand::fill(&mut bytes) {
        Ok(()) => f64::from(u32::from_le_bytes(bytes)) / (f64::from(u32::MAX) + 1.0),
        Err(_) => 0.5,
    }
}

#[cfg(test)]
mod tests;
