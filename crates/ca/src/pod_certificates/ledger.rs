//! A record of how long pod certificates can remain valid, for each CA key.
//!
//! Kubernetes deletes requests after a few minutes, so a key rotation could not otherwise find
//! their certificates. The signer extends this record before it hands out a certificate that the
//! record does not cover.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::SignerName;
use super::timestamp;
use crate::certificate::ParsedCertificate;
use crate::store::{CaStore, StoreError};

/// The name of the ConfigMap, which is in the storage namespace.
pub const MAP: &str = "portcullis-pod-certificates";
const SIGNER: &str = "signer";
/// The prefix of an entry's key, which is followed by a hash of the public key.
const VALID_UNTIL: &str = "valid-until.";
/// This entry covers the certificates of a record that was lost.
const UNKNOWN_KEY: &str = "valid-until.unknown";
/// How long a kubelet can give new pods an outdated ClusterTrustBundle.
const KUBELET_CACHE: Duration = Duration::from_secs(5 * 60);
/// Added to each extension, so that a steady stream of certificates costs only one write per
/// period.
const HEADROOM: time::Duration = time::Duration::HOUR;
/// How many expired entries are kept, in case the clock is ahead.
const MAX_EXPIRED_ENTRIES: usize = 32;

/// The ConfigMap's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryLedger(pub BTreeMap<String, String>);

impl ExpiryLedger {
    /// Returns whether the record covers a certificate from `issuer` that expires at `not_after`.
    pub fn covers(&self, issuer: &ParsedCertificate, not_after: OffsetDateTime) -> bool {
        self.0
            .get(&entry_key(issuer))
            .and_then(|text| parse(text))
            .is_some_and(|until| not_after <= until)
    }

    pub fn extend(&mut self, issuer: &ParsedCertificate, not_after: OffsetDateTime) {
        if !self.covers(issuer, not_after) {
            self.0.insert(
                entry_key(issuer),
                timestamp(not_after.saturating_add(HEADROOM)),
            );
        }
    }

    /// Covers the certificates that any key may have signed until `now`.
    pub fn assume_unknown(&mut self, lifetime: Duration, now: OffsetDateTime) {
        self.0.insert(
            UNKNOWN_KEY.to_owned(),
            timestamp(after(now, lifetime).saturating_add(HEADROOM)),
        );
    }

    /// Merges two ledgers by taking the later time for each key, and drops the oldest expired
    /// entries.
    pub fn merged(&self, stored: &Self, signer: &SignerName, now: OffsetDateTime) -> Self {
        let mut data = stored.0.clone();
        for (key, text) in &self.0 {
            if parse(text) > data.get(key).and_then(|text| parse(text)) {
                data.insert(key.clone(), text.clone());
            }
        }

        let mut passed: Vec<_> = data
            .iter()
            .filter_map(|(key, text)| Some((parse(text)?, key.clone())))
            .filter(|(until, _)| *until < now)
            .collect();
        passed.sort_unstable();
        for (_, key) in passed.iter().rev().skip(MAX_EXPIRED_ENTRIES) {
            data.remove(key);
        }

        data.insert(SIGNER.to_owned(), signer.to_string());
        Self(data)
    }
}

/// Explains why pods are not ready for certificates under the root `next`. Returns `None` once the
/// ClusterTrustBundle has held that root for `settle`, or holds it without a time of publication.
pub async fn missing_root<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    next: &ParsedCertificate,
    settle: Duration,
    now: OffsetDateTime,
) -> Result<Option<String>, StoreError> {
    // The ledger is the ConfigMap in which the signer records its name and how long pod
    // certificates stay valid. Without it, pod certificates are not in use.
    let (name, Some(ExpiryLedger(entries))) = read(store, storage_namespace).await? else {
        return Ok(None);
    };
    let Some(signer) = entries
        .get(SIGNER)
        .and_then(|text| text.parse::<SignerName>().ok())
    else {
        return Ok(Some(format!(
            "ConfigMap {name}: {SIGNER} is not a signer name"
        )));
    };

    let bundle = signer.bundle_name();
    let Some(stored) = store
        .cluster_trust_bundle(&bundle)
        .await?
        .filter(|stored| stored.roots().contains(next))
    else {
        return Ok(Some(format!(
            "ClusterTrustBundle {bundle} does not hold the next root yet (if pod certificates are \
             disabled, delete the ConfigMap {name})"
        )));
    };

    // Kubelets cache the bundle, so pods can still get the old one for a while after it is
    // published.
    let settled = stored.published.map(|published| after(published, settle));
    match settled {
        Some(settled) if now < settled => Ok(Some(format!(
            "pods may hold an older ClusterTrustBundle {bundle} until {}",
            timestamp(settled)
        ))),
        _ => Ok(None),
    }
}

/// Returns a warning if pod certificates are in use and `settle` is too short for them.
pub async fn short_settle_warning<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    settle: Duration,
) -> Result<Option<String>, StoreError> {
    const WARNING: &str = "kubelets cache the ClusterTrustBundle for 5 minutes, so with this \
                           --settle pods can get a certificate without its root: use 1h or more";

    if settle >= KUBELET_CACHE {
        return Ok(None);
    }
    let (_, ledger) = read(store, storage_namespace).await?;
    Ok(ledger.is_some().then(|| WARNING.to_owned()))
}

/// Describes the pod certificates that may still depend on a key other than the `current` one. The
/// old roots must stay trusted until there are none.
pub async fn outstanding<S: CaStore>(
    store: &S,
    storage_namespace: &str,
    current: &ParsedCertificate,
    now: OffsetDateTime,
) -> Result<Vec<String>, StoreError> {
    let (name, Some(ExpiryLedger(entries))) = read(store, storage_namespace).await? else {
        return Ok(Vec::new());
    };

    let current = entry_key(current);
    let other_entries = entries
        .iter()
        .filter(|(key, _)| key.starts_with(VALID_UNTIL) && **key != current);

    let reason = |(key, text): (&String, &String)| match parse(text) {
        Some(until) if until < now => None,
        Some(_) if key == UNKNOWN_KEY => Some(format!(
            "ConfigMap {name} was lost: pod certificates of any key may be valid until {text}"
        )),
        Some(_) => Some(format!(
            "pod certificates of the old key may be valid until {text}"
        )),
        None => Some(format!("ConfigMap {name}: {key} is not a time")),
    };
    Ok(other_entries.filter_map(reason).collect())
}

async fn read<S: CaStore>(
    store: &S,
    namespace: &str,
) -> Result<(ObjectName, Option<ExpiryLedger>), StoreError> {
    let name = ObjectName::new(namespace, MAP);
    let map = store
        .config_maps(MAP)
        .await?
        .into_iter()
        .find(|map| map.name == name);
    Ok((name, map.map(|map| ExpiryLedger(map.data))))
}

/// Returns the entry key for an issuer. A renewed root keeps its key, and so its entry.
fn entry_key(issuer: &ParsedCertificate) -> String {
    format!("{VALID_UNTIL}{}", issuer.key_digest())
}

fn after(time: OffsetDateTime, duration: Duration) -> OffsetDateTime {
    time.saturating_add(duration.try_into().unwrap_or(time::Duration::MAX))
}

fn parse(text: &str) -> Option<OffsetDateTime> {
    OffsetDateTime::parse(text, &Rfc3339).ok()
}

#[cfg(test)]
mod tests;
