//! Automatic certificates: passes the hosts without a certificate to the local CA or ACME, and adds
//! the results to the store, where they act like certificate files.

mod acme_handle;
mod request;
mod spares;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use portcullis_admin::issuance::IssuanceProgress;
use portcullis_base::causes::with_causes;
use portcullis_base::clock::{Timestamp, now};
use portcullis_base::digests::Fingerprint;
use portcullis_base::fair_queue::one_pass;
use portcullis_base::names::domains::{is_for_development, is_internal};
use portcullis_base::names::object::ObjectName;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_base::pod::PodIdentity;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::revocation::RevocationVerdict;
use portcullis_compile::Compiled;
use portcullis_compile::tls::issuance::ListedNames;
use portcullis_compile::tls::spare_requests::{SpareRequest, SpareState};
use portcullis_issuers::acme::{AcmeSubject, AcmeTask, Issued, Revocations, Storage};
use portcullis_issuers::local_ca::{CurrentCa, LocalCa};
use portcullis_issuers::revocation::RevocationUpdate;
use portcullis_issuers::{acme, local_ca};
use portcullis_kube::Api;
use portcullis_settings::Settings;
use portcullis_store::objects::{Kind, Metadata, Object, Secret, SecretOrigin};
use portcullis_store::{Changes, Event, Store};
use tokio::sync::{mpsc, watch};

use self::acme_handle::Acme;
use self::request::{IssuanceOrigin, IssuanceRequest, IssuerChoice};
use self::spares::Spares;
use self::status::IssuerStatus;
use crate::app::config::ConfigState;

/// Time to release the leases of interrupted orders.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Certificates that the local CA issues for one namespace before the control loop handles other
/// changes.
const ISSUED_PER_PASS: usize = 128;

/// The hosts that need an automatic certificate, and the issuers that provide them.
#[derive(Default)]
pub(crate) struct AutomaticIssuers {
    local_ca: Option<CurrentCa>,
    acme: Option<Acme>,
    /// Why an enabled issuer is not running.
    problems: Vec<String>,
    requests: BTreeMap<HostPattern, IssuanceRequest>,
    listed: ListedNames,
    spares: Spares,
    /// Hosts for which nothing is ordered, because their namespace's wildcard is about to cover
    /// them.
    awaiting_wildcard: BTreeSet<HostPattern>,
    pub status: Arc<IssuerStatus>,
    /// Hosts that wait for the local CA.
    unissued: BTreeSet<HostPattern>,
    /// Hosts whose Secret in the store may be outdated.
    dirty: BTreeSet<HostPattern>,
}

impl AutomaticIssuers {
    /// Opens the local CA and reads the stored ACME certificates, if the settings enable them.
    /// Nothing is ordered before [`Self::start`].
    pub async fn open(
        &mut self,
        settings: &Settings,
        api: Option<&Api>,
        pod: &PodIdentity,
        checks: mpsc::UnboundedSender<RevocationUpdate>,
        config: &mut ConfigState,
    ) {
        if settings.local_ca {
            self.local_ca = Some(CurrentCa::open(settings.state_dir.clone()));
        }

        if !acme::is_enabled(settings) {
            return;
        }
        let storage = match Storage::new(settings, api) {
            Ok(storage) => storage,
            // The gateway runs without ACME, and reports the error as a diagnostic.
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
            self.status.activity.clone(),
        )
        .await;
        self.status.issued.get_or_init(|| task.issued());

        // The workers answer the challenges, and find them through the snapshot.
        config.compiled.snapshot.challenges = Some(task.challenges());
        self.acme = Some(Acme {
            hosts,
            revoked,
            issued: task.issued(),
            dns: settings.acme_dns.is_some().then(|| task.solver()),
            accounts: task.accounts(),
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

    /// Returns why [`Self::open`] could not read the stored ACME certificates.
    pub fn storage_error(&self) -> Option<String> {
        let task = self.acme.as_ref()?.waiting.as_ref()?;
        Some(task.storage_error()?.to_string())
    }

    /// Returns a receiver that is notified of new ACME results.
    pub fn subscribe(&self) -> Option<watch::Receiver<Issued>> {
        self.acme.as_ref().map(|acme| acme.issued.clone())
    }

    /// Applies new ACME results. They do not say what has changed, so all hosts are compared.
    pub fn follow_acme(&mut self, config: &ConfigState) {
        self.follow_customers(&config.compiled, &config.store);
        let mut hosts = std::mem::take(&mut self.awaiting_wildcard);
        // `certs renew` takes over a host that had only a spare, and the result of an order decides
        // whether an internal name uses the local CA.
        if let Some(acme) = &self.acme {
            let issued = acme.issued.borrow();
            hosts.extend(issued.forced.iter().map(AcmeSubject::pattern));
            if self.local_ca.is_some() {
                hosts.extend(issued.internal_names.keys().map(AcmeSubject::pattern));
            }
        }
        self.update(hosts, &config.compiled, &config.store);
        self.dirty.extend(self.requests.keys().cloned());
        let with_spare: Vec<_> = self.spares.hosts().collect();
        self.spares.dirty.extend(with_spare);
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

    /// Requests a replacement for a revoked certificate, if ACME issued it.
    pub fn replace_if_revoked(&self, fingerprint: Fingerprint, verdict: RevocationVerdict) {
        if let (Some(acme), RevocationVerdict::Revoked) = (&self.acme, verdict) {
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
        // No issuer is enabled. One that failed to start (`problems`) still needs the requests, to
        // report each affected host.
        if self.local_ca.is_none() && self.acme.is_none() && self.problems.is_empty() {
            return;
        }

        let mut hosts = BTreeSet::new();
        hosts.extend(changes.hosts.iter().cloned());
        hosts.extend(changes.certificates.iter().cloned());
        hosts.extend(compiled.recertified.iter().cloned());
        hosts.extend(compiled.changed_certificate_requests.iter().cloned());
        hosts.append(&mut self.awaiting_wildcard);
        for ingress in &changes.ingresses {
            hosts.extend(self.listed.update(store, ingress));
        }

        // A wildcard or host-less rule decides which Ingresses serve the names below it.
        if changes
            .hosts
            .iter()
            .any(|host| !matches!(host, HostPattern::Exact(_)))
        {
            hosts.extend(self.listed.names().cloned());

            // The rule's Ingress may also have named the Secret that hosts wait for.
            let waiting = self
                .requests
                .iter()
                .filter(|(_, it)| it.origin.missing_secret().is_some());
            hosts.extend(waiting.map(|(host, _)| host.clone()));
        }

        // A wildcard or default certificate can cover hosts that did not change themselves, so it
        // decides whether they need their own. `recertified` has the hosts whose certificate has
        // changed or expired. A requested wildcard counts too, because those hosts can wait for it.
        let covers_others = compiled
            .recertified
            .iter()
            .any(|host| !matches!(host, HostPattern::Exact(_)))
            || compiled
                .changed_certificate_requests
                .iter()
                .any(|host| matches!(host, HostPattern::Wildcard(_)));
        let has_new_settings = !Arc::ptr_eq(&before.snapshot.settings, &compiled.snapshot.settings);
        // A Secret name that is a path stands for a mounted file. A mounted wildcard may have no
        // entry of its own in the SNI map, so `recertified` can miss it.
        let has_new_files = changes.secrets.iter().any(|secret| secret.is_path())
            && changes
                .certificates
                .iter()
                .any(|host| matches!(host, HostPattern::Wildcard(_)));
        let affects_orders = changes.unusable_files && self.acme.is_some();

        // These changes can affect any host, so every candidate is evaluated again.
        if changes.all_hosts || covers_others || has_new_files || affects_orders || has_new_settings
        {
            for set in store.routes() {
                hosts.extend(self.listed.update(store, set.name()));
            }
            hosts.extend(compiled.requestable_hosts());
            hosts.extend(self.requests.keys().cloned());
            hosts.extend(self.spares.hosts());

            // Any name that has a certificate can get a spare, even without a route.
            if compiled.snapshot.settings.acme_spare {
                hosts.extend(compiled.certified_names());
            }
            if let Some(acme) = &self.acme {
                let addresses = acme.addresses.iter().copied().map(HostName::from);
                hosts.extend(addresses.map(HostPattern::Exact));
                hosts.extend(acme.customers.iter().cloned().map(HostPattern::Exact));

                // A stored spare may be all that is left of a name below a wildcard route.
                hosts.extend(acme.issued.borrow().pairs.keys().map(AcmeSubject::pattern));
            }
        }

        // A spare is an ACME certificate that is ordered in case another tool fails to renew its
        // own. It can be ordered under the host's wildcard, so the names of the affected orders are
        // updated too.
        if let Some(acme) = &self.acme {
            let mut orders = Vec::new();
            for host in &hosts {
                let request = compiled.spare_request(store, host, self.spares.get(host));
                orders.extend(self.spares.set(host, request, acme));
            }
            hosts.extend(orders);
        }

        // The reverse order puts wildcards first, because exact names may wait for them.
        self.update(hosts.into_iter().rev(), compiled, store);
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

    /// Adds, replaces or removes the request for each of `hosts`, depending on whether anything
    /// still needs its certificate.
    fn update(
        &mut self,
        hosts: impl IntoIterator<Item = HostPattern>,
        compiled: &Compiled,
        store: &Store,
    ) {
        for host in hosts {
            let spare = self.spares.first_request_for(&host);
            let origin = self.find_origin(&host, compiled, store);
            if let Some(origin) = origin.or_else(|| spare.cloned().map(IssuanceOrigin::Spare)) {
                let mut terms = origin.terms(&host, compiled, store);
                // One order serves both requests, and another listener may need the certificate
                // earlier as a spare.
                if let Some(SpareRequest { requester, .. }) = spare
                    && requester.covered_until(now()) < terms.covered_until(now())
                {
                    terms.covered.clone_from(&requester.covered);
                }
                self.add(host, origin, terms);
            } else if self.requests.contains_key(&host) {
                self.remove(host);
            }
        }
    }

    /// Finds what requests a certificate for `host`. Among several objects, the one that needs it
    /// first takes precedence, and then one that may use DNS-01.
    fn find_origin(
        &self,
        host: &HostPattern,
        compiled: &Compiled,
        store: &Store,
    ) -> Option<IssuanceOrigin> {
        let mut requesters = compiled.certificate_requesters(store, &self.listed, host);

        // With `acme-spare`, another tool's (foreign) certificate stays in charge of the host. The
        // objects that use it request only a spare, an ACME certificate in case that tool fails to
        // renew, which is tracked separately. That includes a public certificate whose Secret was
        // deleted.
        if self.gets_only_spare(host, &compiled.snapshot.settings) {
            let spare = self.spares.get(host);
            let is_public = spare.is_some_and(|it| it.state != SpareState::NoCertificate);
            requesters.retain(|requester| !requester.has_foreign_certificate);
            requesters.retain(|requester| requester.missing_secret.is_none() || !is_public);
        }

        let acme = self.acme.as_ref();
        let first = requesters.into_iter().min_by_key(|requester| {
            let is_permitted = acme.is_some_and(|acme| acme.permits_dns(host, requester));
            (requester.covered_until(now()), !is_permitted)
        });
        if let Some(requester) = first {
            return Some(IssuanceOrigin::Object(requester));
        }

        // Without an object, only an IP address from the ACME settings or a customer domain (one
        // that is issued on demand) can need the certificate. Neither is a wildcard.
        let (acme, HostPattern::Exact(name)) = (acme?, host) else {
            return None;
        };
        match name.address() {
            Some(address) if acme.addresses.contains(&address) => Some(IssuanceOrigin::Address),
            None if acme.customers.contains(name) => Some(IssuanceOrigin::Customer),
            _ => None,
        }
    }

    /// Returns whether `host` keeps its certificate from another tool, and gets only a spare.
    /// Listing a host without a Secret can also mean using a file or the default certificate, so
    /// that alone requests no handover.
    fn gets_only_spare(&self, host: &HostPattern, settings: &Settings) -> bool {
        let (Some(acme), Some(subject)) = (&self.acme, AcmeSubject::of(host)) else {
            return false;
        };
        let is_development = self.local_ca.is_some() && is_for_development(&host.to_string());
        settings.acme_spare && !is_development && !acme.issued.borrow().forced.contains(&subject)
    }

    /// Adds or replaces the request for `host`, and passes it to its issuer.
    fn add(
        &mut self,
        host: HostPattern,
        origin: IssuanceOrigin,
        terms: acme::AcmeCertificateRequest,
    ) {
        let covered_until = terms.covered_until(now());

        // A local CA certificate that is still needed is kept, instead of being issued again. It is
        // not needed if another certificate covers the host, or for a spare (a standby for another
        // tool's certificate), which only ACME issues.
        let source = match self.requests.remove(&host).map(|known| known.source) {
            Some(issued @ IssuerChoice::LocalCa(_))
                if covered_until.is_none() && !terms.is_spare && self.is_local(&host) =>
            {
                issued
            }
            _ => self.source_for(&host, &origin, &terms),
        };

        // While another certificate covers the host, the local CA has nothing to issue.
        if matches!(source, IssuerChoice::LocalCa(None)) && covered_until.is_none() {
            self.unissued.insert(host.clone());
        } else {
            self.unissued.remove(&host);
        }

        match (&source, &self.acme) {
            // The namespace's pending wildcard is about to cover the host, so a separate order
            // would be wasted. A host that is covered already is passed on, because ACME delays
            // that order itself.
            (IssuerChoice::Acme(_), _)
                if covered_until.is_none() && self.awaits_wildcard(&host, &terms) =>
            {
                self.awaiting_wildcard.insert(host.clone());
            }
            (IssuerChoice::Acme(subject), Some(acme)) => acme.want(subject, &terms),
            // The order at a private CA is retried while the local CA stands in.
            (IssuerChoice::LocalCa(_), Some(acme)) => match acme.private_subject(&host) {
                Some(subject) => acme.want(&subject, &terms),
                None => acme.forget(&host),
            },
            // ACME is not the issuer for this host, so an earlier order for it is withdrawn.
            (_, Some(acme)) => acme.forget(&host),
            (_, None) => {}
        }

        let request = IssuanceRequest {
            origin,
            terms,
            covered_until,
            source,
        };
        self.requests.insert(host.clone(), request);
        self.dirty.insert(host);
    }

    /// Returns whether the first order for the wildcard of `host` is pending. Another namespace's
    /// wildcard does not count, because no tenant may delay the certificates of others.
    fn awaits_wildcard(&self, host: &HostPattern, terms: &acme::AcmeCertificateRequest) -> bool {
        let wildcard = host
            .wildcard()
            .and_then(|wildcard| self.requests.get(&wildcard));
        wildcard.is_some_and(|wildcard| {
            wildcard.terms.namespace == terms.namespace
                && self.progress(wildcard) == IssuanceProgress::Waiting
        })
    }

    fn remove(&mut self, host: HostPattern) {
        if let Some(acme) = &self.acme {
            acme.forget(&host);
        }
        self.requests.remove(&host);
        self.unissued.remove(&host);
        self.dirty.insert(host);
    }

    /// Returns whether the local CA issues for `host`. Alongside ACME, it only gets names that no
    /// public CA may certify.
    fn is_local(&self, host: &HostPattern) -> bool {
        let name = host.to_string();
        match (&self.local_ca, &self.acme) {
            (None, _) => false,
            (Some(_), Some(_)) if is_for_development(&name) => true,
            (Some(_), Some(acme)) => is_internal(&name) && !acme.precedes_local_ca(host),
            (Some(_), None) => local_ca::permits(host),
        }
    }

    fn source_for(
        &self,
        host: &HostPattern,
        origin: &IssuanceOrigin,
        terms: &acme::AcmeCertificateRequest,
    ) -> IssuerChoice {
        if self.is_local(host) && !terms.is_spare {
            return IssuerChoice::LocalCa(None);
        }

        // The spare for a wildcard publishes no name below it.
        let is_public = terms.is_spare && matches!(host, HostPattern::Wildcard(_));
        match (&self.acme, origin.missing_secret()) {
            (Some(acme), Some(secret)) if !is_public && !acme.is_published(host) => {
                let (cause, repair) = if secret.is_path() {
                    (format!("{secret} is unusable"), "repair it, delete it")
                } else {
                    let cause = format!("{} has no certificate", secret.as_source());
                    (cause, "restore the certificate, remove the reference to it")
                };
                IssuerChoice::Rejected(format!(
                    "{cause}, so the host may be private, and an order would publish its name: \
                     {repair}, or run portcullis certs renew for the host"
                ))
            }
            (Some(acme), _) => acme.source_for(host, terms),
            (None, _) if !self.problems.is_empty() => {
                IssuerChoice::Rejected(self.problems.join("; "))
            }
            (None, _) => IssuerChoice::Rejected(format!(
                "the local CA only covers names in {}: set acme-email or provide a certificate",
                local_ca::DOMAINS.join(", ")
            )),
        }
    }

    /// Finds the handovers and local renewals that are due. Returns whether there are any, or
    /// whether the local CA's problem has changed.
    pub fn follow_clock(&mut self, now: Timestamp) -> bool {
        let changed = self.local_ca.as_mut().is_some_and(CurrentCa::refresh);
        for (host, request) in &mut self.requests {
            let covered_until = request.terms.covered_until(now);
            if covered_until != request.covered_until {
                request.covered_until = covered_until;
                self.dirty.insert(host.clone());
            }

            if let (IssuerChoice::LocalCa(pair), Some(ca)) = (&request.source, &self.local_ca)
                && covered_until.is_none()
                && ca.is_due(pair.as_deref(), now)
            {
                self.unissued.insert(host.clone());
            }
        }
        changed || self.has_unissued() || !self.dirty.is_empty()
    }

    pub fn has_unissued(&self) -> bool {
        !self.unissued.is_empty()
    }

    /// Issues a limited number of the local CA's pending certificates for each namespace.
    pub fn issue_some_local(&mut self) {
        self.issue_local(ISSUED_PER_PASS);
    }

    pub fn issue_all_local(&mut self) {
        self.issue_local(usize::MAX);
    }

    fn issue_local(&mut self, per_namespace: usize) {
        let Some(ca) = self.local_ca.as_ref().and_then(CurrentCa::get) else {
            // Otherwise the control loop would spin. `follow_clock` adds the hosts again.
            self.unissued.clear();
            return;
        };

        let namespace = |host: &&HostPattern| Some(&*self.requests.get(*host)?.terms.namespace);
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
            let progress = self
                .requests
                .get(&host)
                .map(|request| self.progress(request));
            self.status.set(&host, progress);

            let origin = match self.requests.get(&host) {
                // A certificate that `certs renew` has requested is served even if another one
                // covers the name.
                Some(request) if self.is_forced(request) => SecretOrigin::IssuedOnRequest,
                _ => SecretOrigin::PemPair,
            };
            changed |= put(
                store,
                ObjectName::of_issued(&host),
                self.issued_pair(&host),
                origin,
            );
        }

        // Spares are standbys for other tools' certificates, and have their own Secret names.
        // Without a pair, the Secret is removed.
        for host in std::mem::take(&mut self.spares.dirty) {
            let acme = self.acme.as_ref();
            let pair = acme.and_then(|acme| self.spares.best_pair(&host, acme));
            changed |= put(
                store,
                ObjectName::of_spare(&host),
                pair,
                SecretOrigin::PemPair,
            );
        }
        changed
    }

    fn issued_pair(&self, host: &HostPattern) -> Option<Arc<KeyPair>> {
        let request = self.requests.get(host)?;
        if request.terms.is_spare || self.handover_time(request).is_some() {
            return None;
        }
        match &request.source {
            IssuerChoice::LocalCa(pair) => pair.clone(),
            IssuerChoice::Acme(name) => {
                self.acme.as_ref()?.issued.borrow().pairs.get(name).cloned()
            }
            IssuerChoice::Rejected(_) => None,
        }
    }

    /// Returns when the host's other certificate stops being sufficient, or `None` if it needs an
    /// issued one now.
    fn handover_time(&self, request: &IssuanceRequest) -> Option<Timestamp> {
        request.covered_until.filter(|_| !self.is_forced(request))
    }

    /// Returns whether `certs renew` has requested the certificate, whatever else covers its host.
    fn is_forced(&self, request: &IssuanceRequest) -> bool {
        match (&request.source, &self.acme) {
            _ if request.terms.is_spare => false,
            (IssuerChoice::Acme(subject), Some(acme)) => {
                acme.issued.borrow().forced.contains(subject)
            }
            _ => false,
        }
    }
}

/// Replaces or deletes the Secret `name`. Returns whether it changed.
fn put(
    store: &mut Store,
    name: ObjectName,
    pair: Option<Arc<KeyPair>>,
    origin: SecretOrigin,
) -> bool {
    let stored = store
        .secret(&name)
        .and_then(|secret| Some((secret.key_pair()?.digest, secret.origin)));
    if pair.as_ref().map(|pair| (pair.digest, origin)) == stored {
        return false;
    }

    store.apply(match pair {
        Some(pair) => Event::Apply(Object::Secret(Secret {
            origin,
            ..Secret::from_pair(Metadata::named(name), Ok(pair))
        })),
        None => Event::Delete(Kind::Secret, name),
    });
    true
}

fn issue(ca: &LocalCa, host: &HostPattern) -> IssuerChoice {
    match ca.issue(host) {
        Ok(pair) => IssuerChoice::LocalCa(Some(pair.into())),
        Err(error) => IssuerChoice::Rejected(with_causes(&error)),
    }
}

#[cfg(test)]
mod tests {
    use portcullis_base::diagnostics::ObjectRef;
    use portcullis_base::names::object::ObjectName;
    use portcullis_compile::tls::issuance::Requester;

    use super::*;

    fn ingress(namespace: &str) -> IssuanceOrigin {
        let object = ObjectRef::new(Kind::Ingress, &ObjectName::new(namespace, "web"));
        IssuanceOrigin::Object(Requester {
            object,
            field: "spec.tls".into(),
            covered: Vec::new(),
            has_foreign_certificate: false,
            missing_secret: None,
        })
    }

    #[test]
    fn local_certificates_renew_and_are_deleted_with_host() {
        const DAY: i64 = 24 * 3600;
        let (folder, mut store) = (tempfile::tempdir().unwrap(), Store::new());
        let mut issuers = AutomaticIssuers {
            local_ca: Some(CurrentCa::open(Some(folder.path().into()))),
            ..AutomaticIssuers::default()
        };
        let host = HostPattern::parse("a.test").unwrap();
        issuers.add(
            host.clone(),
            ingress("default"),
            acme::AcmeCertificateRequest::new("default"),
        );
        issuers.issue_some_local();
        assert!(issuers.update_store(&mut store));
        assert!(!issuers.follow_clock(now() + 59 * DAY));
        assert!(issuers.follow_clock(now() + 61 * DAY));
        issuers.issue_some_local();
        assert!(issuers.update_store(&mut store));
        issuers.remove(host.clone());
        assert!(issuers.update_store(&mut store) && store.pem_pairs_of(&host).next().is_none());
    }

    #[test]
    fn large_namespace_does_not_delay_other_certificates() {
        let folder = tempfile::tempdir().unwrap();
        let mut issuers = AutomaticIssuers {
            local_ca: Some(CurrentCa::open(Some(folder.path().into()))),
            ..AutomaticIssuers::default()
        };
        let host = |name: &str| HostPattern::parse(&format!("{name}.test")).unwrap();
        (0..1000).for_each(|number| {
            issuers.add(
                host(&format!("a{number}")),
                ingress("many"),
                acme::AcmeCertificateRequest::new("many"),
            )
        });
        issuers.add(
            host("z"),
            ingress("few"),
            acme::AcmeCertificateRequest::new("few"),
        );
        issuers.issue_some_local();
        assert!(issuers.issued_pair(&host("z")).is_some());
        assert_eq!(issuers.unissued.len(), 1000 - ISSUED_PER_PASS);
    }
}
