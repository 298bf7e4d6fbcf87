//! Reconciliation of ServiceAccount Secrets with a store.

mod progress;
mod secret_writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::stream::{self, StreamExt};
use portcullis_base::fair_queue::in_turns;
use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::spiffe::{SpiffeError, SpiffeId};
use time::OffsetDateTime;

use super::history::SecretState;
use super::plan::{expected_names, inherited_names};
use super::{
    ACCOUNT_ANNOTATION, AccountOptions, CERT_CHAIN, CONFIGURED_NAMES_ANNOTATION, KEY,
    REQUESTED_NAMES_ANNOTATION, ROOT_CERT, SECRET_TYPE, account_name, managed, plan, secret_name,
};
use crate::authority::{Authority, IssueError};
use crate::csr::CertifiableKey;
use crate::key::{CaPrivateKey, KeyError};
use crate::ownership::{NamespaceOwner, NamespaceOwners, ObjectOwnership, OtherWriter};
use crate::reconcile_cache::ReconcileCache;
use crate::renewal::{IssueReason, RenewalAction};
use crate::requested_services::SERVICES_ANNOTATION;
use crate::store::{
    AccountList, CaStore, Namespace, RawSecret, ServiceAccount, ServiceAccountRef, StoreError,
};
pub(crate) use progress::ReconcileProgress;
pub(crate) use secret_writer::SecretWriter;

const MAX_CONCURRENT_WRITES: usize = 64;

/// Why one Secret could not be brought up to date.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretUpdateError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Identity(#[from] SpiffeError),
    #[error(
        "Secret {0} exists but was not created by the CA, which leaves it unchanged; delete it if \
         the CA should issue one"
    )]
    Unmanaged(ObjectName),
    #[error(transparent)]
    Contested(OtherWriter),
}

/// A summary of one reconciliation of account or host Secrets.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReconcileSummary {
    pub created: usize,
    pub refreshed: usize,
    pub roots_updated: usize,
    pub deleted: usize,
    /// Writes that exceeded their namespace's limit, or that conflicted with another writer or a
    /// namespace deletion. The next run retries them.
    pub deferred: usize,
    /// Failures by account or Secret name, including writes that are waiting for a retry.
    pub failed: Vec<(ObjectName, SecretUpdateError)>,
    /// Problems that do not prevent any Secret from being written.
    pub warnings: BTreeSet<String>,
    /// When the next Secret is due for renewal.
    pub next: Option<OffsetDateTime>,
    pub accounts: BTreeMap<ServiceAccountRef, SecretState>,
}

/// The cache for account Secrets, whose plans also depend on the account and its namespace.
pub(crate) type AccountCache = ReconcileCache<(Option<ServiceAccount>, Option<Arc<Namespace>>)>;

/// Creates, renews and deletes the Secrets of all accounts.
pub async fn reconcile_all<S: CaStore>(
    store: &S,
    authority: &Authority,
    options: &AccountOptions,
    claims: &NamespaceOwners,
    now: OffsetDateTime,
) -> Result<ReconcileSummary, StoreError> {
    let earlier = AccountCache::default();
    reconcile_changed(store, authority, options, claims, &earlier, now, now).await
}

/// Like [`reconcile_all`], but skips the checks and refused writes that `earlier` has cached.
/// `proven` is a time that has certainly passed, even if the clock is ahead. `claims` says which CA
/// installation owns each namespace, because several can share a cluster.
pub(crate) async fn reconcile_changed<S: CaStore>(
    store: &S,
    authority: &Authority,
    options: &AccountOptions,
    claims: &NamespaceOwners,
    earlier: &AccountCache,
    now: OffsetDateTime,
    proven: OffsetDateTime,
) -> Result<ReconcileSummary, StoreError> {
    let AccountList { list, complete } = store.accounts().await?;
    let accounts = by_name(list, |account| account.name.clone());
    let mut namespaces = BTreeMap::new();
    for namespace in store.namespaces().await? {
        namespaces.insert(namespace.name().to_owned(), Arc::new(namespace));
    }
    let secrets = by_name(store.secrets(SECRET_TYPE).await?, |secret| {
        secret.name.clone()
    });
    let ReconcileCache { checked, backoff } = earlier;
    checked.retain(|name| secrets.contains_key(name));
    backoff.start_run(now);

    // Accounts are also found through their Secrets, which outlive a deleted account.
    let names: BTreeSet<ObjectName> = accounts
        .keys()
        .cloned()
        .chain(secrets.keys().filter_map(account_name))
        .collect();

    let writer = SecretWriter::new(
        store,
        backoff,
        &options.storage_namespace,
        authority,
        options.key,
        ROOT_CERT,
        |secret| secret.kind == SECRET_TYPE,
    );

    let reconcile_account = async |name: ObjectName| {
        let shared_namespace = namespaces.get(&*name.namespace);
        let namespace = shared_namespace.map(Arc::as_ref);
        let existing = secrets.get(&secret_name(&name));
        let account = accounts.get(&name);

        // The CA that owns a namespace's root ConfigMap also writes its Secrets, so that
        // certificates and roots match. If no other CA is known to own it (`Open` or `Pending`),
        // the Secret's own labels decide.
        let namespace_owner = claims.on(existing, namespace);
        let ownership = || match namespace_owner {
            NamespaceOwner::Foreign(other) => {
                ObjectOwnership::Contested(OtherWriter::Installation(other.clone()))
            }
            NamespaceOwner::Open | NamespaceOwner::Pending => writer.ownership(existing, namespace),
        };

        // An unmanaged namespace is one that has opted out of this CA's Secrets. There, an aging
        // Secret is deleted and never re-created, so the clock is not trusted.
        let time = if managed(namespace, options) {
            now
        } else {
            proven
        };
        let inputs = (account.cloned(), shared_namespace.cloned());
        let plan_at = |time| {
            plan(
                &name, account, namespace, existing, authority, options, time,
            )
        };
        // Both times must agree on a deletion, because the current roots may not be valid at the
        // earlier one. In a managed namespace, they are the same time.
        let planned = checked.plan(existing, inputs, time, || match plan_at(now) {
            RenewalAction::Delete if time != now => plan_at(time),
            action => action,
        });
        let action = match planned {
            // An account that is missing from an incomplete list may still exist.
            RenewalAction::Delete if account.is_none() && !complete => {
                RenewalAction::Keep { until: None }
            }
            // A Secret that another CA writes is not overwritten or deleted.
            action => action.restricted(ownership),
        };

        // `Pending` means that the namespace's owner is unknown until the next run. Another CA may
        // have just taken the namespace, and its roots would not verify this certificate.
        if *namespace_owner == NamespaceOwner::Pending && matches!(action, RenewalAction::Issue(_))
        {
            return (name, action, Ok(ReconcileOutcome::Deferred));
        }

        // In an unmanaged namespace, the certificate may still have names that are withdrawn.
        let updated = existing
            .filter(|_| action == RenewalAction::UpdateRoots && managed(namespace, options))
            .map(|secret| with_configured_names(secret.clone(), &name, options));

        let issue = |key| issue(&name, key, account, existing, authority, options, now);
        let outcome = writer
            .apply(
                &secret_name(&name),
                updated.as_ref().or(existing),
                &action,
                issue,
                now,
            )
            .await;
        (name, action, outcome)
    };

    // Namespaces take turns, so that a large one does not delay the others.
    let names: Vec<_> = in_turns(names, |name| name.namespace.clone()).collect();
    let mut progress = ReconcileProgress::new("ServiceAccounts", names.len());
    let mut outcomes = stream::iter(names)
        .map(reconcile_account)
        .buffer_unordered(MAX_CONCURRENT_WRITES);

    let mut done = ReconcileSummary::default();
    while let Some((name, action, outcome)) = outcomes.next().await {
        // The controller compares these states between runs, to count created Secrets by cause. A
        // deleted account has no state.
        if let Some(account) = accounts.get(&name) {
            let state = if is_created(&action, &outcome) {
                SecretState::Created
            } else if secrets.contains_key(&secret_name(&name)) {
                SecretState::Existing
            } else {
                SecretState::Missing
            };
            done.accounts.insert(account.reference(), state);
            done.warnings.extend(ignored_services(account, options));
        }

        // A changed trust domain shows up as changed names, and breaks peers that expect the old
        // one.
        if action == RenewalAction::Issue(IssueReason::NamesChanged)
            && let Some(secret) = secrets.get(&secret_name(&name))
        {
            done.warnings
                .extend(changed_trust_domain(secret, authority, options, now));
        }
        done.add(name, action, outcome);
        progress.advance().await;
    }
    Ok(done)
}

/// Whether the planned action for a Secret was carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconcileOutcome {
    Done,
    /// The object changed after it was read; the next run decides again.
    Deferred,
}

/// Returns whether an account received its first Secret. A Secret left by a deleted account with
/// the same name does not count as its own.
fn is_created(
    action: &RenewalAction,
    outcome: &Result<ReconcileOutcome, SecretUpdateError>,
) -> bool {
    let was_missing = matches!(
        action,
        RenewalAction::Issue(IssueReason::Missing | IssueReason::AccountReplaced)
    );
    was_missing && matches!(outcome, Ok(ReconcileOutcome::Done))
}

/// Returns a warning for each entry in the account's annotation that yields no DNS names.
fn ignored_services(account: &ServiceAccount, options: &AccountOptions) -> Vec<String> {
    let name = &account.name;
    // An invalid account name is already reported as a failure of its Secret.
    let Ok(names) = expected_names(name, Some(account), options) else {
        return Vec::new();
    };
    let describe =
        |error| format!("ServiceAccount {name}: annotation {SERVICES_ANNOTATION}: {error}");
    names.errors().iter().map(describe).collect()
}

/// Returns a warning if this CA issued `secret` for another trust domain. The text is the same for
/// all Secrets, so it is logged once.
fn changed_trust_domain(
    secret: &RawSecret,
    authority: &Authority,
    options: &AccountOptions,
    now: OffsetDateTime,
) -> Option<String> {
    let chain = pem::certificates(secret.bytes(CERT_CHAIN)).ok()?;
    let leaf = authority.verify_client(&chain, now).ok()?;
    let id = SpiffeId::parse(leaf.uris.first()?).ok()?;

    let (before, after) = (id.trust_domain(), options.trust_domain.as_str());
    (before != after).then(|| {
        format!(
            "the trust domain in the Secrets of accounts changes from {before} to {after}, so \
             peers and policies that expect {before} will reject these workloads; if that is not \
             intended, restart with --trust-domain {before} (in the gateway: ca-trust-domain)"
        )
    })
}

/// Issues a certificate for `key`, and returns the account's Secret with both.
fn issue(
    name: &ObjectName,
    key: CaPrivateKey,
    account: Option<&ServiceAccount>,
    existing: Option<&RawSecret>,
    authority: &Authority,
    options: &AccountOptions,
    now: OffsetDateTime,
) -> Result<RawSecret, SecretUpdateError> {
    // Names in the old certificate may still be in use, so they carry over unless pruning is
    // enabled.
    let inherited = match existing {
        Some(secret) if !options.prune_dns_names => inherited_names(name, secret, authority, now),
        _ => Vec::new(),
    };
    let names = expected_names(name, account, options)?
        .with_dns_names(inherited)
        .with_dual_use(options.dual_use);
    let issued = names.issue(
        authority,
        &CertifiableKey::from_own_key(&key),
        options.lifetime,
        now,
    )?;

    let mut secret = existing
        .cloned()
        .unwrap_or_else(|| RawSecret::new(secret_name(name), SECRET_TYPE));
    secret
        .annotations
        .insert(ACCOUNT_ANNOTATION.to_owned(), name.name.to_string());
    record_names(&mut secret, REQUESTED_NAMES_ANNOTATION, names.requested());

    secret.data.insert(
        CERT_CHAIN.to_owned(),
        authority.chain_pem(&issued.leaf).into(),
    );

    // PKCS#1 only exists for RSA keys. The option selects it for compatibility with Citadel.
    let key = match key.to_pkcs1_pem() {
        Some(pkcs1) if options.pkcs1 => pkcs1,
        _ => key.to_pem(),
    };
    secret.data.insert(KEY.to_owned(), key.as_bytes().into());
    // An owner reference without a UID would make the garbage collector delete the Secret.
    secret.owner = account
        .filter(|account| !account.uid.is_empty())
        .map(ServiceAccount::reference);
    Ok(with_configured_names(secret, name, options))
}

fn with_configured_names(
    mut secret: RawSecret,
    account: &ObjectName,
    options: &AccountOptions,
) -> RawSecret {
    let names = options.dns_names.of(&account.namespace, &account.name);
    record_names(&mut secret, CONFIGURED_NAMES_ANNOTATION, names);
    secret
}

/// Lists `names` in an annotation, so that the next certificate does not inherit them.
fn record_names(secret: &mut RawSecret, annotation: &str, names: &[String]) {
    if names.is_empty() {
        secret.annotations.remove(annotation);
    } else {
        secret
            .annotations
            .insert(annotation.to_owned(), names.join(","));
    }
}

impl ReconcileSummary {
    pub fn is_unchanged(&self) -> bool {
        let written = self.created + self.refreshed + self.roots_updated + self.deleted;
        written + self.deferred + self.failed.len() == 0
    }

    pub(crate) fn add(
        &mut self,
        name: ObjectName,
        action: RenewalAction,
        outcome: Result<ReconcileOutcome, SecretUpdateError>,
    ) {
        match outcome {
            Ok(ReconcileOutcome::Done) => self.count_done(action),
            Ok(ReconcileOutcome::Deferred) => self.deferred += 1,
            Err(error) => self.failed.push((name, error)),
        }
    }

    fn count_done(&mut self, action: RenewalAction) {
        match action {
            RenewalAction::Issue(IssueReason::Missing) => self.created += 1,
            RenewalAction::Issue(_) => self.refreshed += 1,
            RenewalAction::UpdateRoots => self.roots_updated += 1,
            RenewalAction::Delete => self.deleted += 1,
            RenewalAction::Keep { until: Some(until) } => {
                self.next = Some(self.next.map_or(until, |next| next.min(until)));
            }
            RenewalAction::Keep { until: None }
            | RenewalAction::Unmanaged
            | RenewalAction::Contested(_) => {}
        }
    }
}

fn by_name<K: Ord, T>(items: Vec<T>, name: impl Fn(&T) -> K) -> BTreeMap<K, T> {
    items.into_iter().map(|item| (name(&item), item)).collect()
}
