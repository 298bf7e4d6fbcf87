//! The client certificates that the gateway presents to backends. Each Secret has one history.

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::Finding;
use portcullis_base::names::HostPattern;
use portcullis_base::names::object::ObjectName;
use portcullis_certs::map::HostCertificates;

use super::decision::decide;
use super::gate::RenewalGate;
use super::history::{History, known};
use super::offers::{Provider, Source};

/// What the gateway presents for one reference to a Secret.
#[derive(Clone, Default)]
pub(crate) struct ClientCertificate {
    pub presented: Option<Arc<HostCertificates>>,
    /// Why that is a previous certificate.
    pub hold: Option<Finding>,
    pub recheck_at: Option<Timestamp>,
}

impl RenewalGate<'_> {
    pub(crate) fn client_certificate(
        &self,
        secret: &ObjectName,
        previous: Option<&Arc<HostCertificates>>,
        may_keep: impl Fn(&ObjectName) -> bool,
    ) -> ClientCertificate {
        let history = History::new(self, previous.map(Arc::as_ref), |old| {
            old.certificate.secret.iter().any(&may_keep)
        });
        let offer = self.offer(Some(secret), previous.into_iter().flat_map(|it| known(it)));
        let sources = [Source::new(Provider::ForBackends, vec![offer])];
        let decision = decide(self, &history, &sources, |_| None);

        let held = decision.objections.iter().find(|it| !it.kept.is_empty());
        ClientCertificate {
            presented: decision.entry(None, previous),
            hold: held.and_then(|held| self.explain(&HostPattern::Any, held, &decision)),
            recheck_at: decision.recheck_at,
        }
    }
}
