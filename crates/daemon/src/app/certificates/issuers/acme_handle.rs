//! Tells the ACME task which certificates are wanted, and decides which ones it can order.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;

use portcullis_base::digests::Fingerprint;
use portcullis_base::names::domains::is_for_development;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_compile::tls::issuance::Requester;
use portcullis_issuers::acme::{
    self, AcmeAccounts, AcmeSubject, AcmeTask, ChallengeSolver, Issued, WantedCertificates,
};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::request::IssuerChoice;

/// The control loop's handle to the ACME task.
pub(super) struct Acme {
    pub hosts: watch::Sender<WantedCertificates>,
    pub revoked: mpsc::UnboundedSender<Fingerprint>,
    pub issued: watch::Receiver<Issued>,
    /// The DNS-01 solver. `None` without the `acme-dns` setting.
    pub dns: Option<Rc<ChallengeSolver>>,
    pub accounts: AcmeAccounts,
    pub addresses: Vec<IpAddr>,
    /// The customer domains in `issued` when the requests were last updated.
    pub customers: BTreeSet<HostName>,
    /// The task before it starts. Orders must wait until the workers can answer challenges.
    pub waiting: Option<AcmeTask>,
    pub running: Option<JoinHandle<()>>,
}

impl Acme {
    pub fn want(&self, subject: &AcmeSubject, terms: &acme::AcmeCertificateRequest) {
        self.hosts.send_if_modified(|hosts| {
            hosts.insert(subject.clone(), terms.clone()).as_ref() != Some(terms)
        });
    }

    pub fn forget(&self, host: &HostPattern) {
        if let Some(subject) = AcmeSubject::of(host) {
            self.hosts
                .send_if_modified(|hosts| hosts.remove(&subject).is_some());
        }
    }

    /// Returns whether the CA has certified `host`, or the operator has requested that.
    pub fn is_published(&self, host: &HostPattern) -> bool {
        let issued = self.issued.borrow();
        AcmeSubject::of(host)
            .is_some_and(|it| issued.pairs.contains_key(&it) || issued.forced.contains(&it))
    }

    /// Returns the subject to order for an internal `host`, if a private CA may certify it.
    pub fn private_subject(&self, host: &HostPattern) -> Option<AcmeSubject> {
        let subject = AcmeSubject::of(host)?;
        let can_validate = self.dns.is_some() || !matches!(subject, AcmeSubject::Wildcard(_));
        let is_private = self.accounts.has_private_ca(&subject);
        (is_private && can_validate && !is_for_development(&host.to_string())).then_some(subject)
    }

    /// Returns whether ACME comes before the local CA for an internal `host`: its CA has certified
    /// the host, or is private and has not failed to.
    pub fn precedes_local_ca(&self, host: &HostPattern) -> bool {
        let issued = self.issued.borrow();
        match AcmeSubject::of(host).and_then(|it| issued.internal_names.get(&it)) {
            Some(is_certified) => *is_certified,
            None => self.private_subject(host).is_some(),
        }
    }

    /// Returns why the first order for `subject` is not even attempted: its stored failure would
    /// delay the namespaces that may order it. An existing certificate stays in use.
    fn skip_reason(
        &self,
        subject: &AcmeSubject,
        terms: &acme::AcmeCertificateRequest,
    ) -> Option<String> {
        if self.issued.borrow().pairs.contains_key(subject) {
            return None;
        }
        self.dns.as_ref()?.objection(subject, terms)
    }

    pub fn permits_dns(&self, host: &HostPattern, requester: &Requester) -> bool {
        match (&self.dns, AcmeSubject::of(host)) {
            (Some(dns), Some(subject)) => dns.permits_dns(&subject, &requester.object.namespace),
            _ => false,
        }
    }

    /// Decides whether ACME can issue a certificate for `host`. An IP address certificate is
    /// presented to all clients without a server name, so only the operator may request one.
    pub fn source_for(
        &self,
        host: &HostPattern,
        terms: &acme::AcmeCertificateRequest,
    ) -> IssuerChoice {
        let reason = match AcmeSubject::of(host) {
            Some(AcmeSubject::Wildcard(_)) if self.dns.is_none() => {
                "a wildcard requires DNS-01: set acme-dns, or provide a certificate"
            }
            Some(AcmeSubject::Address(address)) if !self.addresses.contains(&address) => {
                "add it to acme-addresses, or provide a certificate"
            }
            Some(subject) => match self.skip_reason(&subject, terms) {
                Some(objection) => return IssuerChoice::Rejected(objection),
                None => return IssuerChoice::Acme(subject),
            },
            None => "no certificate can cover all hosts: name them, or set acme-ask-url",
        };
        IssuerChoice::Rejected(reason.into())
    }
}
