//! Automatic certificates: passes the hosts without a certificate to the local CA or ACME, and adds the results to the
//! store, where they act like certificate files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use portcullis_base::causes::with_causes;
use portcullis_base::clock::now;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::fair_queue::one_pass;
use portcullis_base::names::domains::is_for_development;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::revocation::Verdict;
use portcullis_compile::Compiled;
use portcullis_compile::tls::issuance::{Requester, issued_secret};
use portcullis_issuers::acme::{AcmeTask, Issued, Revocations, Solver, Storage, Subject, Wanted};
use portcullis_issuers::local_ca::{CurrentCa, LocalCa};
use portcullis_issuers::{acme, local_ca};
use portcullis_store::objects::{Kind, Metadata, Object, Secret};
use portcullis_store::{Changes, Event, Store};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::app::Control;

/// Time to release the leases of interrupted orders.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Certificates that the local CA issues for one namespace before the control loop handles other changes.
const ISSUED_PER_PASS: usize = 128;
/// Customer domains whose failures are reported. There can be thousands, and no object stands for them.
const REPORTED_CUSTOMERS: usize = 20;

#[derive(Default)]
pub(crate) struct Issuers {
    local_ca: Option<CurrentCa>,
    acme: Option<Acme>,
    /// Why an enabled issuer is not running.
    problems: Vec<String>,
    requests: BTreeMap<HostPattern, Request>,
    /// Hosts that wait for the local CA.
    unissued: BTreeSet<HostPattern>,
    /// Hosts whose Secret in the store may be outdated.
    dirty: BTreeSet<HostPattern>,
}

struct Acme {
    hosts: watch::Sender<Wanted>,
    revoked: mpsc::UnboundedSender<[u8; 32]>,
    issued: watch::Receiver<Issued>,
    /// `None` without the setting `acme-dns`.
    dns: Option<Rc<Solver>>,
    addresses: Vec<IpAddr>,
    /// Those of `issued` for which the requests are current.
    customers: BTreeSet<HostName>,
    /// Orders start when the workers can answer challenges.
    waiting: Option<AcmeTask>,
    running: Option<JoinHandle<()>>,
}

impl Acme {
    fn want(&self, request: &Request) {
        let Source::Acme(subject) = &request.source else {
            return;
        };
        let new = match &request.origin {
            Origin::Customer => acme::Request::of_customer(),
            origin => acme::Request {
                namespace: origin.namespace().into(),
            },
        };
        self.hosts
            .send_if_modified(|hosts| hosts.insert(subject.clone(), new.clone()) != Some(new));
    }

    fn permits_dns(&self, host: &HostPattern, requester: &Requester) -> bool {
        let permits = |(dns, subject): (&Rc<Solver>, Subject)| {
            dns.permits_dns(&subject, &requester.object.namespace)
        };
        self.dns
            .as_ref()
            .zip(Subject::of(host))
            .is_some_and(permits)
    }

    /// The certificate of an address is presented to all clients without a server name, so only the operator may
    /// request one.
    fn source_for(&self, host: &HostPattern) -> Source {
        let reason = match Subject::of(host) {
            Some(Subject::Wildcard(_)) if self.dns.is_none() => {
                "a wildcard requires DNS-01: set acme-dns, or provide a certificate"
            }
            Some(Subject::Address(address)) if !self.addresses.contains(&address) => {
                "add it to acme-addresses, or provide a certificate"
            }
            Some(subject) => return Source::Acme(subject),
            None => "no certificate can cover all hosts: name them, or set acme-ask-url",
        };
        Source::Rejected(reason.into())
    }
}

struct Request {
    origin: Origin,
    source: Source,
}

enum Origin {
    Object(Requester),
    /// The setting `acme-addresses`.
    Address,
    Customer,
}

impl Origin {
    fn namespace(&self) -> &str {
        if let Self::Object(requester) = self {
            &requester.object.namespace
        } else {
            ""
        }
    }
}

enum Source {
    /// `None` until the first certificate is issued.
    LocalCa(Option<Arc<KeyPair>>),
    Acme(Subject),
    Rejected(String),
}

impl Control {
    /// Returns the receiver that changes with the results of ACME.
    ///
    /// # Errors
    /// The stored certificates are unreadable, and the generation that serves now may still have them.
    pub(crate) async fn open_issuers(&mut self) -> anyhow::Result<Option<watch::Receiver<Issued>>> {
        let settings = &self.settings;
        let issuers = &mut self.issuers;
        let report = |error| issuers.problems.push(with_causes(&error));
        issuers.local_ca = settings
            .local_ca
            .then(|| CurrentCa::open(settings.state_dir.clone()));
        let api = self.cluster.as_ref().map(|cluster| &cluster.api);
        let storage =
            acme::is_enabled(settings).then(|| Storage::new(settings, api).map_err(report));
        let Some(Ok(storage)) = storage else {
            return Ok(None);
        };
        let hosts = watch::Sender::default();
        let (revoked, found) = mpsc::unbounded_channel();
        let revocations = Revocations {
            found,
            checks: self.revocation.updates.clone(),
        };
        let task = AcmeTask::restore(
            settings,
            storage,
            self.pod.lease_holder(),
            hosts.subscribe(),
            revocations,
        )
        .await;
        if let Some(error) = task.storage_error().filter(|_| self.handover.takes_over) {
            bail!("ACME: {error}");
        }
        self.compiled.snapshot.challenges = Some(task.challenges());
        let issued = task.issued();
        issuers.acme = Some(Acme {
            hosts,
            revoked,
            issued: issued.clone(),
            dns: settings.acme_dns.as_ref().map(|_| task.solver()),
            addresses: settings.acme_addresses.clone(),
            customers: BTreeSet::new(),
            waiting: Some(task),
            running: None,
        });
        let addresses = settings
            .acme_addresses
            .iter()
            .map(|address| HostPattern::Exact((*address).into()));
        issuers.update(addresses, &self.compiled, &self.store);
        issuers.follow_customers(&self.compiled, &self.store);
        Ok(Some(issued))
    }

    pub(crate) fn apply_issued(&mut self) {
        self.issuers.follow_customers(&self.compiled, &self.store);
        self.issuers
            .dirty
            .extend(self.issuers.requests.keys().cloned());
        self.compile();
    }

    pub(crate) fn renew_local_certificates(&mut self) {
        if self.issuers.renew_local(now()) {
            self.compile();
        }
    }
}

impl Issuers {
    pub fn start(&mut self) {
        if let Some(acme) = &mut self.acme
            && let Some(task) = acme.waiting.take()
        {
            acme.running = Some(tokio::task::spawn_local(task.run()));
        }
    }

    pub async fn stop(self) {
        if let Some(task) = self.acme.and_then(|acme| acme.running) {
            let _ = tokio::time::timeout(STOP_TIMEOUT, task).await;
        }
    }

    /// Has a certificate replaced if ACME issued it.
    pub fn replace_if_revoked(&self, fingerprint: [u8; 32], verdict: Verdict) {
        if let (Some(acme), Verdict::Revoked) = (&self.acme, verdict) {
            // The task runs until the process exits.
            let _ = acme.revoked.send(fingerprint);
        }
    }

    /// Updates the requests of the hosts that a compile from `before` to `compiled` affected.
    pub fn follow(
        &mut self,
        before: &Compiled,
        compiled: &Compiled,
        store: &Store,
        changes: &Changes,
    ) {
        if self.local_ca.is_none() && self.acme.is_none() {
            return;
        }
        let changed = changes
            .hosts
            .iter()
            .chain(&changes.certificates)
            .chain(&compiled.recertified);
        let mut hosts: BTreeSet<_> = changed
            .chain(&*compiled.hosts_of_listeners)
            .cloned()
            .collect();
        let covers_others = compiled
            .recertified
            .iter()
            .any(|host| !matches!(host, HostPattern::Exact(_)))
            || compiled
                .hosts_of_listeners
                .iter()
                .any(|host| matches!(host, HostPattern::Wildcard(_)));
        if changes.all_hosts
            || covers_others
            || !Arc::ptr_eq(&before.snapshot.settings, &compiled.snapshot.settings)
        {
            hosts.extend(
                compiled
                    .requestable_hosts()
                    .chain(self.requests.keys().cloned()),
            );
            if let Some(Acme {
                addresses,
                customers,
                ..
            }) = &self.acme
            {
                let addresses = addresses.iter().copied().map(HostName::from);
                hosts.extend(
                    addresses
                        .chain(customers.iter().cloned())
                        .map(HostPattern::Exact),
                );
            }
        }
        self.update(hosts, compiled, store);
    }

    fn follow_customers(&mut self, compiled: &Compiled, store: &Store) {
        let Some(acme) = &mut self.acme else { return };
        let before = std::mem::replace(&mut acme.customers, acme.issued.borrow().customers.clone());
        let changed: Vec<_> = before
            .symmetric_difference(&acme.customers)
            .cloned()
            .map(HostPattern::Exact)
            .collect();
        self.update(changed, compiled, store);
    }

    fn update(
        &mut self,
        hosts: impl IntoIterator<Item = HostPattern>,
        compiled: &Compiled,
        store: &Store,
    ) {
        for host in hosts {
            match (
                self.origin_of(&host, compiled, store),
                self.requests.get_mut(&host),
            ) {
                (Some(origin), Some(request)) => {
                    request.origin = origin;
                    self.acme.iter().for_each(|acme| acme.want(request));
                }
                (Some(origin), None) => self.add(host, origin),
                (None, Some(_)) => self.remove(host),
                (None, None) => {}
            }
        }
    }

    /// Of several objects, one that may use DNS-01 takes precedence.
    fn origin_of(&self, host: &HostPattern, compiled: &Compiled, store: &Store) -> Option<Origin> {
        let requesters = compiled.certificate_requesters(store, host, now());
        let acme = self.acme.as_ref();
        let permitted = requesters
            .iter()
            .find(|it| acme.is_some_and(|acme| acme.permits_dns(host, it)));
        if let Some(requester) = permitted.or(requesters.first()) {
            return Some(Origin::Object(requester.clone()));
        }
        let (acme, HostPattern::Exact(name)) = (acme?, host) else {
            return None;
        };
        let origin = match name.address() {
            Some(address) if acme.addresses.contains(&address) => Origin::Address,
            None if acme.customers.contains(name) => Origin::Customer,
            _ => return None,
        };
        (!compiled.has_certificate(store, host, None, now())).then_some(origin)
    }

    fn add(&mut self, host: HostPattern, origin: Origin) {
        let source = self.source_for(&host);
        if matches!(source, Source::LocalCa(_)) {
            self.unissued.insert(host.clone());
        }
        let request = Request { origin, source };
        self.acme.iter().for_each(|acme| acme.want(&request));
        self.requests.insert(host.clone(), request);
        self.dirty.insert(host);
    }

    fn remove(&mut self, host: HostPattern) {
        if let (Some(subject), Some(acme)) = (Subject::of(&host), &self.acme) {
            acme.hosts
                .send_if_modified(|hosts| hosts.remove(&subject).is_some());
        }
        self.requests.remove(&host);
        self.unissued.remove(&host);
        self.dirty.insert(host);
    }

    fn source_for(&self, host: &HostPattern) -> Source {
        let is_local = if self.acme.is_some() {
            is_for_development(&host.to_string())
        } else {
            local_ca::permits(host)
        };
        match (&self.local_ca, &self.acme) {
            (Some(_), _) if is_local => Source::LocalCa(None),
            (_, Some(acme)) => acme.source_for(host),
            (_, None) => Source::Rejected(format!(
                "the local CA only covers names in {}: set acme-email or provide a certificate",
                local_ca::DOMAINS.join(", ")
            )),
        }
    }

    /// Returns whether certificates must be issued, or the problem of the CA changed.
    fn renew_local(&mut self, now: i64) -> bool {
        let Some(ca) = &mut self.local_ca else {
            return false;
        };
        let changed = ca.refresh();
        for (host, request) in &self.requests {
            if matches!(&request.source, Source::LocalCa(pair) if ca.is_due(pair.as_deref(), now)) {
                self.unissued.insert(host.clone());
            }
        }
        changed || self.has_unissued()
    }

    pub fn has_unissued(&self) -> bool {
        !self.unissued.is_empty()
    }

    /// Issues certificates of the local CA: a share for each namespace, or `all`.
    pub fn issue_local(&mut self, all: bool) {
        let Some(ca) = self.local_ca.as_ref().and_then(CurrentCa::get) else {
            return self.unissued.clear();
        };
        let namespace =
            |host: &&HostPattern| self.requests.get(*host).map(|it| it.origin.namespace());
        let (hosts, _) = one_pass(
            &self.unissued,
            if all { usize::MAX } else { ISSUED_PER_PASS },
            namespace,
        );
        for host in hosts.into_iter().cloned().collect::<Vec<_>>() {
            if let Some(request) = self.requests.get_mut(&host) {
                request.source = issue(ca, &host);
            }
            self.unissued.remove(&host);
            self.dirty.insert(host);
        }
    }

    /// Returns whether the store changed.
    pub fn update_store(&mut self, store: &mut Store) -> bool {
        let mut changed = false;
        for host in std::mem::take(&mut self.dirty) {
            let name = issued_secret(&host);
            let stored = store
                .secret(&name)
                .and_then(|secret| Some(secret.key_pair()?.digest));
            let pair = self.pair_of(&host);
            if pair.as_ref().map(|pair| pair.digest) == stored {
                continue;
            }
            changed = true;
            store.apply(match pair {
                Some(pair) => Event::Apply(Object::Secret(Secret::from_pair(
                    Metadata::named(name),
                    Ok(pair),
                ))),
                None => Event::Delete(Kind::Secret, name),
            });
        }
        changed
    }

    fn pair_of(&self, host: &HostPattern) -> Option<Arc<KeyPair>> {
        match &self.requests.get(host)?.source {
            Source::LocalCa(pair) => pair.clone(),
            Source::Acme(name) => self.acme.as_ref()?.issued.borrow().pairs.get(name).cloned(),
            Source::Rejected(_) => None,
        }
    }

    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        let issued = self.acme.as_ref().map(|acme| acme.issued.borrow());
        let problems = self
            .problems
            .iter()
            .chain(issued.as_ref().and_then(|issued| issued.problem.as_ref()));
        let problems = problems.chain(self.local_ca.as_ref().and_then(CurrentCa::problem));
        let without_object =
            |severity, reason, message| Diagnostic::general(severity, "", reason, message);
        let general = problems.map(|problem| {
            without_object(
                Severity::Error,
                Reason::IssuerUnavailable,
                format!("cannot issue certificates: {problem}"),
            )
        });
        let mut customers = 0..REPORTED_CUSTOMERS;
        let of_hosts = self.requests.iter().filter_map(|(host, request)| {
            let reason = match &request.source {
                Source::LocalCa(_) => return None,
                Source::Acme(name) => issued.as_ref()?.failures.get(name)?,
                Source::Rejected(reason) => reason,
            };
            let message = format!("no new certificate for {host}: {reason}");
            Some(match &request.origin {
                Origin::Object(Requester { object, field }) => Diagnostic::new(
                    Severity::Error,
                    object.clone(),
                    field,
                    Reason::CertificateNotIssued,
                    message,
                ),
                Origin::Address => {
                    without_object(Severity::Error, Reason::CertificateNotIssued, message)
                }
                Origin::Customer => customers.next().map(|_| {
                    without_object(Severity::Warning, Reason::CertificateNotIssued, message)
                })?,
            })
        });
        general.chain(of_hosts).collect()
    }
}

fn issue(ca: &LocalCa, host: &HostPattern) -> Source {
    ca.issue(host).map_or_else(
        |error| Source::Rejected(with_causes(&error)),
        |pair| Source::LocalCa(Some(pair.into())),
    )
}

#[cfg(test)]
mod tests {
    use portcullis_base::diagnostics::ObjectRef;
    use portcullis_base::names::object::ObjectName;

    use super::*;

    fn ingress(namespace: &str) -> Origin {
        let object = ObjectRef::new(Kind::Ingress, &ObjectName::new(namespace, "web"));
        Origin::Object(Requester {
            object,
            field: "spec.tls".into(),
        })
    }

    #[test]
    fn local_certificates_are_renewed_and_deleted_with_their_host() {
        const DAY: i64 = 24 * 3600;
        let (folder, mut store) = (tempfile::tempdir().unwrap(), Store::new());
        let mut issuers = Issuers {
            local_ca: Some(CurrentCa::open(Some(folder.path().into()))),
            ..Issuers::default()
        };
        let host = HostPattern::parse("a.test").unwrap();
        issuers.add(host.clone(), ingress("default"));
        issuers.issue_local(false);
        assert!(issuers.update_store(&mut store));
        assert!(!issuers.renew_local(now() + 59 * DAY));
        assert!(issuers.renew_local(now() + 61 * DAY));
        issuers.issue_local(false);
        assert!(issuers.update_store(&mut store));
        issuers.remove(host.clone());
        assert!(issuers.update_store(&mut store) && store.pem_pairs_of(&host).next().is_none());
    }

    #[test]
    fn a_namespace_with_many_hosts_does_not_delay_the_certificate_of_another() {
        let folder = tempfile::tempdir().unwrap();
        let mut issuers = Issuers {
            local_ca: Some(CurrentCa::open(Some(folder.path().into()))),
            ..Issuers::default()
        };
        let host = |name: &str| HostPattern::parse(&format!("{name}.test")).unwrap();
        (0..1000).for_each(|number| issuers.add(host(&format!("a{number}")), ingress("many")));
        issuers.add(host("z"), ingress("few"));
        issuers.issue_local(false);
        assert!(issuers.pair_of(&host("z")).is_some());
        assert_eq!(issuers.unissued.len(), 1000 - ISSUED_PER_PASS);
    }
}
