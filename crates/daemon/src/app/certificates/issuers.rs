//! Automatic certificates: passes the hosts without a certificate to the local CA or ACME, and adds
//! the results to the store, where they act like certificate files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_base::causes::with_causes;
use portcullis_base::clock::{Timestamp, now};
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::digests::Fingerprint;
use portcullis_base::fair_queue::one_pass;
use portcullis_base::names::domains::is_for_development;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_base::pod::PodIdentity;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::revocation::Verdict;
use portcullis_compile::Compiled;
use portcullis_compile::tls::issuance::{Requester, issued_secret};
use portcullis_issuers::acme::{AcmeTask, Issued, Revocations, Solver, Storage, Subject, Wanted};
use portcullis_issuers::local_ca::{CurrentCa, LocalCa};
use portcullis_issuers::revocation::Update;
use portcullis_issuers::{acme, local_ca};
use portcullis_kube::Api;
use portcullis_settings::Settings;
use portcullis_store::objects::{Kind, Metadata, Object, Secret};
use portcullis_store::{Changes, Event, Store};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::app::config::Config;

/// Time to release the leases of interrupted orders.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Certificates that the local CA issues for one namespace before the control loop handles other
/// changes.
const ISSUED_PER_PASS: usize = 128;
/// Customer domains whose failures are reported. There can be thousands, and no object stands for
/// them.
const REPORTED_CUSTOMERS: usize = 20;

/// The hosts that want an automatic certificate, and the issuers that provide them.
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

/// The control loop's handle of the ACME task.
struct Acme {
    hosts: watch::Sender<Wanted>,
    revoked: mpsc::UnboundedSender<Fingerprint>,
    issued: watch::Receiver<Issued>,
    /// `None` without the setting `acme-dns`.
    dns: Option<Rc<Solver>>,
    addresses: Vec<IpAddr>,
    /// The customer domains in `issued` when the requests were last updated.
    customers: BTreeSet<HostName>,
    /// Orders start when the workers can answer challenges.
    waiting: Option<AcmeTask>,
    running: Option<JoinHandle<()>>,
}

impl Acme {
    /// Tells the ACME task about `request`, unless another issuer is responsible for it.
    fn want(&self, request: &Request) {
        let Source::Acme(subject) = &request.source else {
            return;
        };

        let new = match &request.origin {
            Origin::Customer => acme::Request::of_customer(),
            Origin::Address => acme::Request::new(""),
            Origin::Object(requester) => acme::Request {
                covered: requester.covered.clone(),
                ..acme::Request::new(&requester.object.namespace)
            },
        };

        self.hosts
            .send_if_modified(|hosts| hosts.insert(subject.clone(), new.clone()) != Some(new));
    }

    fn permits_dns(&self, host: &HostPattern, requester: &Requester) -> bool {
        match (&self.dns, Subject::of(host)) {
            (Some(dns), Some(subject)) => dns.permits_dns(&subject, &requester.object.namespace),
            _ => false,
        }
    }

    /// The certificate of an address is presented to all clients without a server name, so only the
    /// operator may request one.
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

/// What asks for the certificate of a host.
enum Origin {
    Object(Requester),
    /// The setting `acme-addresses`.
    Address,
    /// A domain that `acme-ask-url` has approved.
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

/// Which issuer provides the certificate of a host, or why none does.
enum Source {
    /// `None` until the first certificate is issued.
    LocalCa(Option<Arc<KeyPair>>),
    Acme(Subject),
    Rejected(String),
}

impl Issuers {
    /// Opens the local CA and reads the certificates that ACME has stored, as far as the settings
    /// enable them. Nothing is ordered before [`Self::start`].
    pub async fn open(
        &mut self,
        settings: &Settings,
        api: Option<&Api>,
        pod: &PodIdentity,
        checks: mpsc::UnboundedSender<Update>,
        config: &mut Config,
    ) {
        if settings.local_ca {
            self.local_ca = Some(CurrentCa::open(settings.state_dir.clone()));
        }

        if !acme::is_enabled(settings) {
            return;
        }
        let storage = match Storage::new(settings, api) {
            Ok(storage) => storage,
            Err(error) => {
                self.problems.push(with_causes(&error));
                return;
            }
        };

        let hosts = watch::Sender::default();
        let (revoked, found) = mpsc::unbounded_channel();
        let revocations = Revocations { found, checks };
        let task = AcmeTask::restore(
            settings,
            storage,
            pod.lease_holder(),
            hosts.subscribe(),
            revocations,
        )
        .await;

        // The workers answer the challenges, and find them through the snapshot.
        config.compiled.snapshot.challenges = Some(task.challenges());
        self.acme = Some(Acme {
            hosts,
            revoked,
            issued: task.issued(),
            dns: settings.acme_dns.is_some().then(|| task.solver()),
            addresses: settings.acme_addresses.clone(),
            customers: BTreeSet::new(),
            waiting: Some(task),
            running: None,
        });

        // No object names addresses and customer domains, so no compile would add them.
        let addresses = settings
            .acme_addresses
            .iter()
            .map(|address| HostPattern::Exact((*address).into()));
        self.update(addresses, &config.compiled, &config.store);
        self.follow_customers(&config.compiled, &config.store);
    }

    /// Why [`Self::open`] could not read the certificates that ACME has stored.
    pub fn storage_error(&self) -> Option<String> {
        let task = self.acme.as_ref()?.waiting.as_ref()?;
        Some(task.storage_error()?.to_string())
    }

    /// Returns a receiver that changes with the results of ACME.
    pub fn subscribe(&self) -> Option<watch::Receiver<Issued>> {
        self.acme.as_ref().map(|acme| acme.issued.clone())
    }

    /// Follows new results of ACME. They do not say what has changed, so all hosts are compared.
    pub fn follow_acme(&mut self, config: &Config) {
        self.follow_customers(&config.compiled, &config.store);
        self.dirty.extend(self.requests.keys().cloned());
    }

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
    pub fn replace_if_revoked(&self, fingerprint: Fingerprint, verdict: Verdict) {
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

        let mut hosts = BTreeSet::new();
        hosts.extend(changes.hosts.iter().cloned());
        hosts.extend(changes.certificates.iter().cloned());
        hosts.extend(compiled.recertified.iter().cloned());
        hosts.extend(compiled.changed_certificate_requests.iter().cloned());

        // A wildcard or default certificate can cover hosts that did not change themselves, so it
        // decides whether they need one of their own.
        let covers_others = compiled
            .recertified
            .iter()
            .any(|host| !matches!(host, HostPattern::Exact(_)))
            || compiled
                .changed_certificate_requests
                .iter()
                .any(|host| matches!(host, HostPattern::Wildcard(_)));
        let has_new_settings = !Arc::ptr_eq(&before.snapshot.settings, &compiled.snapshot.settings);

        if changes.all_hosts || covers_others || has_new_settings {
            hosts.extend(compiled.requestable_hosts());
            hosts.extend(self.requests.keys().cloned());
            if let Some(acme) = &self.acme {
                let addresses = acme.addresses.iter().copied().map(HostName::from);
                hosts.extend(addresses.map(HostPattern::Exact));
                hosts.extend(acme.customers.iter().cloned().map(HostPattern::Exact));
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
            let origin = self.origin_of(&host, compiled, store);
            match (origin, self.requests.get_mut(&host)) {
                (Some(origin), Some(request)) => {
                    request.origin = origin;
                    if let Some(acme) = &self.acme {
                        acme.want(request);
                    }
                }
                (Some(origin), None) => self.add(host, origin),
                (None, Some(_)) => self.remove(host),
                (None, None) => {}
            }
        }
    }

    /// Finds what asks for a certificate for `host`. Of several objects, one that may use DNS-01
    /// takes precedence.
    fn origin_of(&self, host: &HostPattern, compiled: &Compiled, store: &Store) -> Option<Origin> {
        let requesters = compiled.certificate_requesters(store, host, now());
        let acme = self.acme.as_ref();
        let permitted = requesters
            .iter()
            .find(|requester| acme.is_some_and(|acme| acme.permits_dns(host, requester)));
        if let Some(requester) = permitted.or(requesters.first()) {
            return Some(Origin::Object(requester.clone()));
        }

        // Without an object, only ACME can want the host, and only if no certificate covers it.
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
        if let Some(acme) = &self.acme {
            acme.want(&request);
        }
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
        // Beside ACME, the local CA only gets the names that are meant for development.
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
    pub fn renew_local(&mut self, now: Timestamp) -> bool {
        let Some(ca) = &mut self.local_ca else {
            return false;
        };

        let changed = ca.refresh();
        for (host, request) in &self.requests {
            if let Source::LocalCa(pair) = &request.source
                && ca.is_due(pair.as_deref(), now)
            {
                self.unissued.insert(host.clone());
            }
        }
        changed || self.has_unissued()
    }

    pub fn has_unissued(&self) -> bool {
        !self.unissued.is_empty()
    }

    /// Issues a share of the local CA's waiting certificates for each namespace.
    pub fn issue_some_local(&mut self) {
        self.issue_local(ISSUED_PER_PASS);
    }

    pub fn issue_all_local(&mut self) {
        self.issue_local(usize::MAX);
    }

    fn issue_local(&mut self, per_namespace: usize) {
        let Some(ca) = self.local_ca.as_ref().and_then(CurrentCa::get) else {
            // Otherwise the control loop would spin. `renew_local` adds the hosts again.
            self.unissued.clear();
            return;
        };

        let namespace = |host: &&HostPattern| Some(self.requests.get(*host)?.origin.namespace());
        let (hosts, _) = one_pass(&self.unissued, per_namespace, namespace);
        let hosts: Vec<_> = hosts.into_iter().cloned().collect();

        for host in hosts {
            if let Some(request) = self.requests.get_mut(&host) {
                request.source = issue(ca, &host);
            }
            self.unissued.remove(&host);
            self.dirty.insert(host);
        }
    }

    /// Puts the issued certificates into the store as Secrets. Returns whether it changed.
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

    /// Reports the issuers that cannot work at all, and then each host whose certificate failed.
    pub fn diagnostics(&self) -> Vec<Diagnostic> {
        let issued = self.acme.as_ref().map(|acme| acme.issued.borrow());
        let mut found = Vec::new();

        let of_acme = issued.as_ref().and_then(|issued| issued.problem.as_ref());
        let of_local_ca = self.local_ca.as_ref().and_then(CurrentCa::problem);
        for problem in self.problems.iter().chain(of_acme).chain(of_local_ca) {
            let message = format!("cannot issue certificates: {problem}");
            found.push(Diagnostic::general(
                Severity::Error,
                "",
                Reason::IssuerUnavailable,
                message,
            ));
        }

        let mut reported_customers = 0;
        for (host, request) in &self.requests {
            let failure = match &request.source {
                Source::LocalCa(_) => None,
                Source::Acme(name) => issued.as_ref().and_then(|issued| issued.failures.get(name)),
                Source::Rejected(why) => Some(why),
            };
            let Some(failure) = failure else { continue };

            let reason = Reason::CertificateNotIssued;
            let message = format!("no new certificate for {host}: {failure}");
            found.push(match &request.origin {
                Origin::Object(Requester { object, field, .. }) => {
                    Diagnostic::new(Severity::Error, object.clone(), field, reason, message)
                }
                Origin::Address => Diagnostic::general(Severity::Error, "", reason, message),
                // There can be thousands of customer domains, so only the first ones are reported.
                Origin::Customer if reported_customers == REPORTED_CUSTOMERS => continue,
                Origin::Customer => {
                    reported_customers += 1;
                    Diagnostic::general(Severity::Warning, "", reason, message)
                }
            });
        }

        found
    }
}

fn issue(ca: &LocalCa, host: &HostPattern) -> Source {
    match ca.issue(host) {
        Ok(pair) => Source::LocalCa(Some(pair.into())),
        Err(error) => Source::Rejected(with_causes(&error)),
    }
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
            covered: Vec::new(),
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
        issuers.issue_some_local();
        assert!(issuers.update_store(&mut store));
        assert!(!issuers.renew_local(now() + 59 * DAY));
        assert!(issuers.renew_local(now() + 61 * DAY));
        issuers.issue_some_local();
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
        issuers.issue_some_local();
        assert!(issuers.pair_of(&host("z")).is_some());
        assert_eq!(issuers.unissued.len(), 1000 - ISSUED_PER_PASS);
    }
}
