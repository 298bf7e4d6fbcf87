//! TLS Secrets for Ingress hosts, requested with the `issue-certificate` annotation.
//!
//! The CA manages only Secrets with its own label, and deletes those that no Ingress requests.
//! Permission to write an Ingress must not allow impersonation, so the CA issues no certificates
//! for cluster-internal names or for hosts that another namespace owns, and the certificates are
//! valid for servers only.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use portcullis_base::clock::Timestamp;
use portcullis_base::fair_queue::in_turns;
use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;

use super::accounts::{ReconcileProgress, ReconcileSummary, SecretUpdateError, SecretWriter};
use super::authority::Authority;
use super::csr::CertifiableKey;
use super::identity::is_dns_name;
use super::key::{CaPrivateKey, KeyAlgorithm};
use super::profile::SubjectName;
use super::reconcile_cache::ReconcileCache;
use super::renewal::{GracePeriod, IssueReason, RenewalAction, StoredChain};
use super::store::{CaStore, IngressHosts, Namespace, RawSecret, StoreError};

pub const SECRET_TYPE: &str = "kubernetes.io/tls";
/// Marks the Secrets that the CA manages.
pub const LABEL: (&str, &str) = portcullis_store::objects::Secret::WORKLOAD_CA_LABEL;

pub(super) const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
pub(super) const ROOTS: &str = "ca.crt";

const MAX_CONCURRENT_WRITES: usize = 16;

/// How certificates for Ingress hosts are issued.
#[derive(Clone, Debug)]
pub struct HostOptions {
    /// Identifies the installation in its Secrets.
    pub storage_namespace: String,
    pub key: KeyAlgorithm,
    pub lifetime: Duration,
    pub grace: GracePeriod,
    /// Names of the CSR service, which are never issued.
    pub reserved: Vec<String>,
}

/// Why a requested host gets no certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostRequestError {
    #[error("no certificate for {0:?}: not a valid host name")]
    Malformed(String),
    #[error("no certificate for {0:?}: names without a dot are reserved for cluster services")]
    SingleLabel(String),
    #[error("no certificate for {0:?}: reserved for cluster services or the CA")]
    Reserved(String),
    #[error(
        "no certificate for {0:?}: its last label is a namespace, so it may be the name of a \
         cluster service"
    )]
    InNamespace(String),
    #[error(
        "no certificate for {host:?}: an Ingress in namespace {namespace} claimed the host first"
    )]
    Claimed { host: String, namespace: String },
}

/// The hosts that Ingresses request, grouped by the Secret that should cover them.
#[derive(Debug, Default)]
pub struct RequestedHosts {
    pub hosts: BTreeMap<ObjectName, BTreeSet<String>>,
    /// Refused hosts, each with its Ingress. That Ingress's other hosts still get a certificate.
    pub refused: Vec<(ObjectName, HostRequestError)>,
}

/// Groups the requested hosts by Secret. Refuses invalid and reserved names, and hosts that another
/// namespace owns.
pub fn collect_requests(
    ingresses: &[IngressHosts],
    namespaces: &BTreeSet<&str>,
    options: &HostOptions,
) -> RequestedHosts {
    let owners = HostOwners::of(ingresses);
    let mut requested = RequestedHosts::default();

    for ingress in ingresses {
        let namespace = &*ingress.ingress.namespace;
        for request in &ingress.requests {
            let hosts = requested.hosts.entry(request.secret.clone()).or_default();
            for host in &request.hosts {
                let host = host.to_ascii_lowercase();
                let checked = validate_name(&host, namespaces, options)
                    .and_then(|()| owners.check(&host, namespace));
                if let Err(error) = checked {
                    requested.refused.push((request.ingress.clone(), error));
                } else {
                    hosts.insert(host);
                }
            }
        }
    }

    // A Secret whose hosts were all refused counts as not requested.
    requested.hosts.retain(|_, hosts| !hosts.is_empty());
    requested
}

/// An Ingress's rank in the contest for a host. Fields compare in order, and the lowest rank wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Precedence<'a> {
    section: Section,
    created: Timestamp,
    namespace: &'a str,
    name: &'a str,
}

/// Where an Ingress names a host. A host in a rule takes precedence over one that is only in `tls`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Rules,
    Tls,
}

/// The Ingress that owns each host.
#[derive(Default)]
struct HostOwners<'a> {
    first: BTreeMap<String, Precedence<'a>>,
    /// Hosts by parent domain, for finding the hosts that a wildcard covers.
    below: BTreeMap<String, BTreeSet<String>>,
}

impl<'a> HostOwners<'a> {
    fn of(ingresses: &'a [IngressHosts]) -> Self {
        let mut owners = Self::default();
        for ingress in ingresses {
            let precedence = |section| Precedence {
                section,
                created: ingress.created.unwrap_or(Timestamp::MAX),
                namespace: &ingress.ingress.namespace,
                name: &ingress.ingress.name,
            };
            for host in &ingress.claims {
                owners.add(host.clone(), precedence(Section::Rules));
            }
            for host in ingress.requests.iter().flat_map(|request| &request.hosts) {
                owners.add(host.to_ascii_lowercase(), precedence(Section::Tls));
            }
        }
        owners
    }

    fn add(&mut self, host: String, precedence: Precedence<'a>) {
        if let Some((_, parent)) = host.split_once('.') {
            self.below
                .entry(parent.to_owned())
                .or_default()
                .insert(host.clone());
        }
        let first = self.first.entry(host).or_insert(precedence);
        *first = precedence.min(*first);
    }

    /// Fails unless `namespace` owns `host`. A wildcard must also outrank other namespaces'
    /// Ingresses for the hosts that it covers.
    fn check(&self, host: &str, namespace: &str) -> Result<(), HostRequestError> {
        let claimed = |owner: &Precedence<'_>| HostRequestError::Claimed {
            host: host.to_owned(),
            namespace: owner.namespace.to_owned(),
        };

        let Some(first) = self.first.get(host) else {
            return Ok(());
        };
        if first.namespace != namespace {
            return Err(claimed(first));
        }

        let Some(parent) = host.strip_prefix("*.") else {
            return Ok(());
        };
        let covered_hosts = self.below.get(parent).into_iter().flatten();
        let older_owner = covered_hosts
            .filter_map(|covered| self.first.get(covered))
            .filter(|claim| claim.namespace != namespace && *claim < first)
            .min();
        match older_owner {
            Some(older) => Err(claimed(older)),
            None => Ok(()),
        }
    }
}

/// Decides what to do with the TLS Secret `name`.
///
/// `hosts` is `None` if no Ingress requests the Secret. `existing` must be a managed Secret, one
/// with this CA's label, because it may be deleted.
pub fn plan(
    name: &ObjectName,
    hosts: Option<&BTreeSet<String>>,
    existing: Option<&RawSecret>,
    authority: &Authority,
    options: &HostOptions,
    now: OffsetDateTime,
) -> RenewalAction {
    let (hosts, existing) = match (hosts, existing) {
        (None, None) => return RenewalAction::Keep { until: None },
        (None, Some(_)) => return RenewalAction::Delete,
        (Some(_), None) => return RenewalAction::Issue(IssueReason::Missing),
        // A Secret's type is immutable, so the CA cannot turn this one into a TLS Secret.
        (Some(_), Some(existing)) if existing.kind != SECRET_TYPE => {
            return RenewalAction::Unmanaged;
        }
        (Some(hosts), Some(existing)) => (hosts, existing),
    };

    let stored = StoredChain::read(
        existing.bytes(CERTIFICATE),
        existing.bytes(KEY),
        existing.bytes(ROOTS),
    );
    let Some(stored @ StoredChain { leaf, .. }) = &stored else {
        return RenewalAction::Issue(IssueReason::Unusable);
    };

    // A host certificate must not also serve as a workload or client identity.
    let is_server_only = leaf.uris.is_empty() && !leaf.permissions.allows_mutual_tls;
    if !is_server_only || !leaf.dns_names.iter().eq(hosts) {
        return RenewalAction::Issue(IssueReason::NamesChanged);
    }

    stored.plan(name, authority, &options.grace, now)
}

/// The cache for host Secrets, whose plans also depend on the requested hosts.
pub(crate) type HostCache = ReconcileCache<Option<BTreeSet<String>>>;

/// Creates, renews and deletes the Secrets of all hosts. Also returns the rejected hosts by
/// Ingress.
pub async fn reconcile<S: CaStore>(
    store: &S,
    authority: &Authority,
    options: &HostOptions,
    now: OffsetDateTime,
) -> Result<(ReconcileSummary, Vec<(ObjectName, HostRequestError)>), StoreError> {
    reconcile_changed(store, authority, options, &HostCache::default(), now).await
}

/// Like [`reconcile`], but skips the checks and refused writes that `earlier` has cached.
pub(crate) async fn reconcile_changed<S: CaStore>(
    store: &S,
    authority: &Authority,
    options: &HostOptions,
    earlier: &HostCache,
    now: OffsetDateTime,
) -> Result<(ReconcileSummary, Vec<(ObjectName, HostRequestError)>), StoreError> {
    let ingresses = store.ingresses().await?;
    let namespaces = store.namespaces().await?;

    // A host that ends in a namespace name could impersonate a Service, so every known namespace is
    // collected.
    let ingress_namespaces = ingresses.iter().map(|ingress| &*ingress.ingress.namespace);
    let namespaces: BTreeMap<&str, &Namespace> = namespaces
        .iter()
        .map(|namespace| (namespace.name(), namespace))
        .collect();
    let all_namespaces = namespaces
        .keys()
        .copied()
        .chain(ingress_namespaces)
        .collect();
    let RequestedHosts { hosts, refused } = collect_requests(&ingresses, &all_namespaces, options);

    // Secrets that no Ingress requests any more are included, so that they are deleted.
    let ours: BTreeMap<ObjectName, RawSecret> = store
        .issued_secrets()
        .await?
        .into_iter()
        .map(|secret| (secret.name.clone(), secret))
        .collect();
    let names: BTreeSet<ObjectName> = hosts.keys().chain(ours.keys()).cloned().collect();
    let ReconcileCache { checked, backoff } = earlier;
    checked.retain(|name| ours.contains_key(name));
    backoff.start_run(now);

    let writer = SecretWriter::new(
        store,
        backoff,
        &options.storage_namespace,
        authority,
        options.key,
        ROOTS,
        is_managed,
    );

    let reconcile_secret = async |name: ObjectName| {
        let hosts = hosts.get(&name);
        let existing = ours.get(&name);
        let ownership = || writer.ownership(existing, namespaces.get(&*name.namespace).copied());
        let planned = checked.plan(existing, hosts.cloned(), now, || {
            plan(&name, hosts, existing, authority, options, now)
        });

        // A Secret that another CA installation writes is not overwritten or deleted.
        let action = planned.restricted(ownership);
        let issue = |key| {
            issue(
                &name,
                key,
                hosts.into_iter().flatten(),
                existing,
                authority,
                options,
                now,
            )
        };
        let outcome = writer.apply(&name, existing, &action, issue, now).await;
        (name, action, outcome)
    };

    // Namespaces take turns, so that a large one does not delay the others.
    let names: Vec<_> = in_turns(names, |name| name.namespace.clone()).collect();
    let mut progress = ReconcileProgress::new("hosts", names.len());
    let mut outcomes = stream::iter(names)
        .map(reconcile_secret)
        .buffer_unordered(MAX_CONCURRENT_WRITES);

    let mut done = ReconcileSummary::default();
    while let Some((name, action, outcome)) = outcomes.next().await {
        done.add(name, action, outcome);
        progress.advance().await;
    }
    Ok((done, refused))
}

pub fn is_managed(secret: &RawSecret) -> bool {
    secret
        .labels
        .get(LABEL.0)
        .is_some_and(|value| value == LABEL.1)
}

/// Issues a server certificate for `key` and `hosts`, and returns the Secret with both.
fn issue<'a>(
    name: &ObjectName,
    key: CaPrivateKey,
    hosts: impl Iterator<Item = &'a String>,
    existing: Option<&RawSecret>,
    authority: &Authority,
    options: &HostOptions,
    now: OffsetDateTime,
) -> Result<RawSecret, SecretUpdateError> {
    let names: Vec<_> = hosts.cloned().map(SubjectName::Dns).collect();
    let issued = authority.issue_server(
        &CertifiableKey::from_own_key(&key),
        &names,
        options.lifetime,
        now,
    )?;

    let mut secret = existing
        .cloned()
        .unwrap_or_else(|| RawSecret::new(name.clone(), SECRET_TYPE));
    secret.labels.insert(LABEL.0.to_owned(), LABEL.1.to_owned());
    secret.data.insert(
        CERTIFICATE.to_owned(),
        authority.chain_pem(&issued.leaf).into(),
    );
    secret
        .data
        .insert(KEY.to_owned(), key.to_pem().as_bytes().into());
    Ok(secret)
}

/// Rejects names that cluster clients may use to reach a Service: `NAME.NAMESPACE`,
/// `NAME.NAMESPACE.svc`, and anything in the cluster domain, which is not known here. Also rejects
/// the `reserved` names of the CSR service, which an Ingress could otherwise impersonate.
fn validate_name(
    host: &str,
    namespaces: &BTreeSet<&str>,
    options: &HostOptions,
) -> Result<(), HostRequestError> {
    let name = host.strip_prefix("*.").unwrap_or(host);
    if !is_dns_name(name) {
        return Err(HostRequestError::Malformed(host.to_owned()));
    }

    // Cluster DNS resolves a single label to a Service in the client's own namespace.
    let Some((_, last)) = name.rsplit_once('.') else {
        return Err(HostRequestError::SingleLabel(host.to_owned()));
    };
    if namespaces.contains(last) {
        return Err(HostRequestError::InNamespace(host.to_owned()));
    }

    // The cluster domain is unknown, so any `svc` label counts as cluster-internal, as does the
    // usual `cluster.local`.
    let is_in_cluster =
        name.split('.').any(|label| label == "svc") || is_in_domain(name, "cluster.local");
    if is_in_cluster
        || options
            .reserved
            .iter()
            .any(|reserved| covers(host, reserved))
    {
        Err(HostRequestError::Reserved(host.to_owned()))
    } else {
        Ok(())
    }
}

fn is_in_domain(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Returns whether `host`, which may be a wildcard, matches `name` (RFC 9525, section 6.3).
fn covers(host: &str, name: &str) -> bool {
    match host.strip_prefix("*.") {
        Some(parent) => name
            .split_once('.')
            .is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(parent)),
        None => name.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests;
