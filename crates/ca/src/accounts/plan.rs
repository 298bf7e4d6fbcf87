//! Decides what to do with one ServiceAccount's Secret.

use portcullis_base::names::object::ObjectName;
use portcullis_base::pem;
use portcullis_tls::spiffe::{SpiffeError, SpiffeId};
use time::OffsetDateTime;

use super::{
    ACCOUNT_ANNOTATION, AccountNames, AccountOptions, CERT_CHAIN, CONFIGURED_NAMES_ANNOTATION, KEY,
    REQUESTED_NAMES_ANNOTATION, ROOT_CERT, SECRET_TYPE,
};
use crate::authority::{Authority, BACKDATE};
use crate::bundle::RootBundle;
use crate::certificate::ParsedCertificate;
use crate::ownership::{ENVIRONMENT_LABEL, writer_of};
use crate::renewal::{IssueReason, RenewalAction, StoredChain};
use crate::store::{Namespace, RawSecret, ServiceAccount};

/// Whether the CA issues certificates for the accounts of a namespace.
///
/// | `ca.istio.io/override` | `ca.istio.io/env` | managed |
/// |---|---|---|
/// | `true` / `false` | any | yes / no |
/// | other | absent | the default |
/// | other | the CA's own namespace | yes |
/// | other | other | no |
pub fn managed(namespace: Option<&Namespace>, options: &AccountOptions) -> bool {
    opts_in(namespace, options).unwrap_or(options.enable_by_default)
}

/// Returns what the namespace's labels request, or `None` if they leave it to the default.
fn opts_in(namespace: Option<&Namespace>, options: &AccountOptions) -> Option<bool> {
    let labels = &namespace?.metadata.labels;
    match labels.get("ca.istio.io/override").map(String::as_str) {
        Some("true") => Some(true),
        Some("false") => Some(false),
        _ => Some(*labels.get(ENVIRONMENT_LABEL)? == options.storage_namespace),
    }
}

fn gets_new_secret(
    account: &ObjectName,
    namespace: Option<&Namespace>,
    options: &AccountOptions,
) -> bool {
    let only = options.only_accounts.as_ref();
    let is_selected = only.is_none_or(|accounts| accounts.contains(account));
    opts_in(namespace, options).unwrap_or(options.enable_by_default && is_selected)
}

/// Decides what to do with the Secret for the account `name`. `account` is `None` if the account
/// has been deleted. A namespace is managed if its labels, or the default, make this CA issue
/// Secrets in it.
pub fn plan(
    name: &ObjectName,
    account: Option<&ServiceAccount>,
    namespace: Option<&Namespace>,
    existing: Option<&RawSecret>,
    authority: &Authority,
    options: &AccountOptions,
    now: OffsetDateTime,
) -> RenewalAction {
    let managed = managed(namespace, options);
    let terminating = namespace.is_some_and(|namespace| namespace.terminating);
    let (account, existing) = match (account, existing) {
        // A Secret of another type belongs to a user, even though its name matches.
        (_, Some(secret)) if secret.kind != SECRET_TYPE => return RenewalAction::Unmanaged,
        (None, Some(_)) => return RenewalAction::Delete,
        // The API server creates no objects in a terminating namespace.
        (Some(_), None) if gets_new_secret(name, namespace, options) && !terminating => {
            return RenewalAction::Issue(IssueReason::Missing);
        }
        // No Secret exists and none is needed.
        (_, None) => return RenewalAction::Keep { until: None },
        (Some(account), Some(secret)) => (account, secret),
    };

    let stored = usable_chain(existing, account);
    let wanted = if managed {
        match stored {
            Ok(stored)
                if has_expected_names(&stored.leaf, account, existing, authority, options, now) =>
            {
                match stored.plan(name, authority, &options.grace, now) {
                    RenewalAction::Keep { .. } if needs_record(name, existing, options) => {
                        RenewalAction::UpdateRoots
                    }
                    action => action,
                }
            }
            Ok(_) => RenewalAction::Issue(IssueReason::NamesChanged),
            Err(reason) => RenewalAction::Issue(reason),
        }
    } else if belongs_to_another_ca(namespace, existing, authority, options) {
        // Deleting the Secret would only make the other CA re-create it.
        RenewalAction::Keep { until: None }
    } else {
        // The namespace is no longer managed, so the certificate is not renewed. It is kept while
        // it works, until its renewal would be due.
        match stored {
            Ok(stored) => stored.plan_without_renewal(name, authority, &options.grace, now),
            Err(_) => RenewalAction::Delete,
        }
    };

    // A write is pointless, because the Secret is about to be deleted with its namespace.
    if terminating && matches!(wanted, RenewalAction::Issue(_) | RenewalAction::UpdateRoots) {
        return RenewalAction::Keep { until: None };
    }
    wanted
}

/// Returns the certificates in `secret`, or the reason why `account` needs new ones.
fn usable_chain(secret: &RawSecret, account: &ServiceAccount) -> Result<StoredChain, IssueReason> {
    let stored = StoredChain::read(
        secret.bytes(CERT_CHAIN),
        secret.bytes(KEY),
        secret.bytes(ROOT_CERT),
    )
    .ok_or(IssueReason::Unusable)?;

    // A different UID means that the account was deleted and re-created. An account from a manifest
    // may have no UID.
    if let Some(owner) = &secret.owner
        && !owner.uid.is_empty()
        && !account.uid.is_empty()
        && owner.uid != account.uid
    {
        return Err(IssueReason::AccountReplaced);
    }
    Ok(stored)
}

/// Returns whether another CA wrote `secret`. Deleting such a Secret would make that CA re-create
/// it in an endless loop.
fn belongs_to_another_ca(
    namespace: Option<&Namespace>,
    secret: &RawSecret,
    authority: &Authority,
    options: &AccountOptions,
) -> bool {
    let environment =
        namespace.and_then(|namespace| namespace.metadata.labels.get(ENVIRONMENT_LABEL));
    let roots = RootBundle::from_pem_lossy(secret.bytes(ROOT_CERT));
    environment.is_some_and(|environment| *environment != options.storage_namespace)
        || !roots.iter().any(|root| authority.roots().has_key_of(root))
}

/// Returns the DNS names that carry over to the next certificate in `secret`. Users can write
/// Secrets, so the certificate must verify and belong to the account `name`; otherwise they could
/// obtain any name.
pub(super) fn inherited_names(
    name: &ObjectName,
    secret: &RawSecret,
    authority: &Authority,
    now: OffsetDateTime,
) -> Vec<String> {
    let chain = pem::certificates(secret.bytes(CERT_CHAIN)).unwrap_or_default();
    let path = format!("/ns/{}/sa/{}", name.namespace, name.name);

    // A certificate that was issued by a clock running ahead still keeps its names.
    let started = ParsedCertificate::first_from_pem(secret.bytes(CERT_CHAIN)).map_or(now, |leaf| {
        now.max(leaf.not_before.saturating_add(BACKDATE))
    });
    let mut names = match authority.verify_client(&chain, started) {
        Ok(leaf) if matches!(leaf.uris.as_slice(), [uri] if uri.ends_with(&path)) => leaf.dns_names,
        _ => Vec::new(),
    };

    // Recorded names do not carry over, so that they can be withdrawn.
    for annotation in [REQUESTED_NAMES_ANNOTATION, CONFIGURED_NAMES_ANNOTATION] {
        names.retain(|name| !recorded_names(secret, annotation).any(|recorded| recorded == name));
    }
    names
}

/// Returns whether `secret` lacks the record of its configured names, as after an upgrade. A name
/// that is removed later would then count as inherited. A takeover leaves Citadel's Secrets, which
/// have no writer label, unchanged.
fn needs_record(account: &ObjectName, secret: &RawSecret, options: &AccountOptions) -> bool {
    let configured = options.dns_names.of(&account.namespace, &account.name);
    writer_of(&secret.labels).is_some()
        && recorded_names(secret, CONFIGURED_NAMES_ANNOTATION).ne(configured)
}

/// Returns the DNS names in one of the Secret's annotations.
fn recorded_names<'a>(secret: &'a RawSecret, annotation: &str) -> impl Iterator<Item = &'a str> {
    let list = secret.annotations.get(annotation);
    list.into_iter().flat_map(|list| list.split(','))
}

/// Returns the names for an account's certificate. Fails if the account name cannot be part of a
/// SPIFFE ID.
pub(super) fn expected_names(
    name: &ObjectName,
    account: Option<&ServiceAccount>,
    options: &AccountOptions,
) -> Result<AccountNames, SpiffeError> {
    let id = SpiffeId::new(&options.trust_domain, &name.namespace, &name.name)?;
    let services = account.map(|account| &account.services);
    Ok(AccountNames::for_account(id, services, options))
}

/// Returns whether the certificate and its Secret's annotations match the account's names.
fn has_expected_names(
    leaf: &ParsedCertificate,
    account: &ServiceAccount,
    secret: &RawSecret,
    authority: &Authority,
    options: &AccountOptions,
    now: OffsetDateTime,
) -> bool {
    // Invalid names count as a mismatch, so that the attempt to issue reports the error.
    let Ok(names) = expected_names(&account.name, Some(account), options) else {
        return false;
    };

    let annotated_account = secret.annotations.get(ACCOUNT_ANNOTATION);

    // The certificate must have exactly the account's SPIFFE ID, and the Secret's annotation must
    // name the same account.
    let is_for_account = leaf.uris == [names.id().to_string()]
        && annotated_account.is_some_and(|name| **name == *account.name.name);
    // A withdrawn name needs a new certificate, although other extra names are tolerated below.
    let is_request_unchanged =
        recorded_names(secret, REQUESTED_NAMES_ANNOTATION).eq(names.requested());
    let is_still_configured = recorded_names(secret, CONFIGURED_NAMES_ANNOTATION)
        .all(|recorded| names.dns().iter().any(|name| name == recorded));
    if !is_for_account || !is_request_unchanged || !is_still_configured {
        return false;
    }

    // Extra names, such as those that Citadel left, are tolerated unless pruning is enabled.
    if options.prune_dns_names
        && leaf
            .dns_names
            .iter()
            .any(|name| !names.dns().contains(name))
    {
        return false;
    }

    // A name that the CA's name constraints forbid does not count as missing, because a new
    // certificate would lack it too.
    names
        .dns()
        .iter()
        .all(|name| leaf.dns_names.contains(name) || names.is_forbidden(name, authority, now))
}
