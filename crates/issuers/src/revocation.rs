//! Checks the served certificates against their CRLs and the renewal information of their CAs
//! (`docs/adr/0054-one-revocation-verdict.md`).
//!
//! [`run`] receives the certificates and starts a task for each CRL (`lists`) and for each
//! certificate with a known ACME directory (`ari`). The tasks write to `results`, whose changes
//! become events for the store.

mod ari;
pub(crate) mod budget;
pub(crate) mod context;
pub(crate) mod downloader;
pub(crate) mod http;
mod lists;
mod metrics;
mod options;
pub(crate) mod renewal_info;
mod results;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ari::Directories;
pub use context::RevocationEnvironment;
use context::{CheckContext, ScopedTask};
use lists::{CrlMembership, Lists};
pub use metrics::RevocationMetrics;
pub use options::{RevocationOptions, private_roots};
use portcullis_base::digests::Fingerprint;
use portcullis_certs::map::ServedCertificate;
use portcullis_certs::revocation::CrlAnswer;
use portcullis_certs::revocation::certificate::RevocationFacts;
use portcullis_store::batch::Batch;
pub use renewal_info::RenewalInfo;
use results::RevocationResults;
use tokio::sync::mpsc;
use tokio::task::coop::consume_budget;
use tokio::time::sleep;

/// A message to the revocation checks.
pub enum RevocationUpdate {
    /// Adds a certificate, or replaces the one with the same leaf.
    Add(Arc<ServedCertificate>),
    Remove(Fingerprint),
    /// Whether OCSP fails to return the status of a certificate that has a responder. Only then is
    /// its CRL downloaded.
    OcspFails(Fingerprint, bool),
    /// Renewal information that the ACME client has received for one of the gateway's own
    /// certificates.
    RenewalInfo(Fingerprint, RenewalInfo),
    Options(Box<RevocationOptions>),
    /// Revocations that the previous generation found. Must be sent first.
    Revoked(HashMap<Fingerprint, CrlAnswer>),
}

/// Runs on a local runtime until one of the channels is closed.
///
/// `updates` is unbounded so that the sender never waits. The number of certificates limits its
/// size.
pub async fn run(
    environment: RevocationEnvironment,
    options: RevocationOptions,
    mut updates: mpsc::UnboundedReceiver<RevocationUpdate>,
    batches: mpsc::Sender<Batch>,
) {
    let results = Rc::new(RevocationResults::default());
    let mut watcher =
        RevocationChecker::new(CheckContext::new(environment, options, results.clone()));
    let receive = async {
        while let Some(update) = updates.recv().await {
            watcher.update(update).await;
        }
    };
    tokio::select! {
        () = receive => {}
        () = report(&results, &batches) => {}
    }
}

/// Sends changed results to the store. Each batch causes a compile and a check of all hosts, so the
/// pause between batches grows by one second per thousand certificates.
async fn report(results: &RevocationResults, batches: &mpsc::Sender<Batch>) {
    loop {
        let batch = Batch {
            events: results.changes().await,
            ..Batch::default()
        };
        if batches.send(batch).await.is_err() {
            return;
        }

        let pause = Duration::from_millis(100 + results.count().min(30_000) as u64);
        sleep(pause).await;
    }
}

/// Starts and stops the checks as certificates are added and removed.
struct RevocationChecker {
    context: Rc<CheckContext>,
    /// The values are boxed, because up to half of the map's slots are empty.
    certificates: HashMap<Fingerprint, Box<CheckedCertificate>>,
    lists: Lists,
    directories: Directories,
}

/// A certificate that is being checked. Dropping it stops its requests.
struct CheckedCertificate {
    certificate: Arc<ServedCertificate>,
    ocsp_fails: bool,
    crl: Option<CrlMembership>,
    _ari: Option<ScopedTask>,
}

impl RevocationChecker {
    fn new(context: CheckContext) -> Self {
        let context = Rc::new(context);
        let lists = Lists::new(context.clone());
        let directories = Directories::new(context.clone());
        Self {
            context,
            certificates: HashMap::new(),
            lists,
            directories,
        }
    }

    async fn update(&mut self, update: RevocationUpdate) {
        match update {
            RevocationUpdate::Add(certificate) => {
                let known = self.certificates.remove(&certificate.pair.fingerprint);
                let ocsp_fails = known.is_some_and(|known| known.ocsp_fails);
                self.add(certificate, ocsp_fails);
            }
            RevocationUpdate::Remove(leaf) => {
                self.certificates.remove(&leaf);
                self.context.results.remove(leaf);
            }
            RevocationUpdate::OcspFails(leaf, fails) => self.follow_ocsp(leaf, fails),
            RevocationUpdate::RenewalInfo(leaf, info) => self.record(leaf, &info),
            RevocationUpdate::Options(options) => self.reconfigure(*options).await,
            RevocationUpdate::Revoked(revoked) => self.context.results.inherit(revoked),
        }
    }

    fn add(&mut self, certificate: Arc<ServedCertificate>, ocsp_fails: bool) {
        let leaf = certificate.pair.fingerprint;
        let Some(facts) = RevocationFacts::read(certificate.pair.leaf()) else {
            return;
        };
        let crl = self.join_list(&certificate, &facts, ocsp_fails);
        let _ari = self.directories.watch(&certificate, &facts);
        self.certificates.insert(
            leaf,
            Box::new(CheckedCertificate {
                certificate,
                ocsp_fails,
                crl,
                _ari,
            }),
        );
    }

    /// Subscribes the certificate to its CRL, if OCSP cannot give its status. A certificate that
    /// the CRL has revoked stays subscribed, because the responder may lag behind the CRL.
    fn join_list(
        &self,
        certificate: &ServedCertificate,
        facts: &RevocationFacts,
        ocsp_fails: bool,
    ) -> Option<CrlMembership> {
        let pair = &certificate.pair;
        let results = &self.context.results;
        let is_needed =
            pair.ocsp_responder.is_none() || ocsp_fails || results.is_revoked(&pair.fingerprint);
        match &facts.crl_url {
            Some(url) if is_needed && self.context.options.crl => {
                self.lists.join(url, certificate, facts)
            }
            _ => {
                results.edit(pair.fingerprint, |status| status.crl = None);
                None
            }
        }
    }

    fn follow_ocsp(&mut self, leaf: Fingerprint, fails: bool) {
        let Some(mut watched) = self.certificates.remove(&leaf) else {
            return;
        };
        if std::mem::replace(&mut watched.ocsp_fails, fails) != fails
            && let Some(facts) = RevocationFacts::read(watched.certificate.pair.leaf())
        {
            // The old membership ends first. Dropped later, it would remove the new one's entry.
            watched.crl = None;
            watched.crl = self.join_list(&watched.certificate, &facts, fails);
        }
        self.certificates.insert(leaf, watched);
    }

    fn record(&self, leaf: Fingerprint, info: &RenewalInfo) {
        if !self.context.options.ari {
            return;
        }
        let Some(watched) = self.certificates.get(&leaf) else {
            return;
        };

        let pair = &watched.certificate.pair;
        let answer = info.answer(&(pair.not_before..pair.not_after), self.context.now());
        self.context.results.edit(leaf, |status| {
            status.ari.get_or_insert_default().answer = Some(answer)
        });
    }

    /// Restarts all checks. Existing results stay until there are new ones, and CA outages carry
    /// over.
    async fn reconfigure(&mut self, options: RevocationOptions) {
        let environment = self.context.environment.clone();
        let results = self.context.results.clone();
        let before = std::mem::replace(
            self,
            Self::new(CheckContext::new(environment, options, results)),
        );
        self.directories.continue_outages(&before.directories);

        let all: Vec<_> = before
            .certificates
            .into_values()
            .map(|watched| (watched.certificate, watched.ocsp_fails))
            .collect();
        for (certificate, ocsp_fails) in all {
            self.add(certificate, ocsp_fails);
            consume_budget().await;
        }
    }
}
