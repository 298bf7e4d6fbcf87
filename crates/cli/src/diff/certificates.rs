//! Predicts what the certificate gate does with the certificates of the new folder, in a gateway
//! that serves the old one.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;

use portcullis_admin::{CertificateInUse, served_certificates};
use portcullis_base::diagnostics::Diagnostic;
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPair;
use portcullis_snapshot::Snapshot;
use portcullis_store::objects::{Object, ObjectName};
use portcullis_store::{Event, Store};
use serde::Serialize;

use crate::examine::routes::{ClientTarget, Routes};

/// The predicted handling of the new folder's certificates.
#[derive(Debug, Default, Serialize)]
pub(super) struct CertificateForecast {
    /// New certificates, and certificates that serve additional names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub served: Vec<NewlyServed>,
    /// The hosts whose certificate is deleted, and only serves for the grace period.
    #[serde(rename = "lost_certificates", skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<String>,
    /// Certificates that the gate would hold or report.
    #[serde(rename = "certificates", skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Diagnostic>,
}

/// A certificate, with the names that it serves only after the change.
#[derive(Debug, Serialize)]
pub(super) struct NewlyServed {
    source: String,
    serial: String,
    hosts: Vec<String>,
    /// Whether it becomes the default certificate.
    default: bool,
}

impl fmt::Display for NewlyServed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = self.hosts.clone();
        if self.default {
            names.push("all names without a certificate".into());
        }
        if names.is_empty() {
            names.push("no name".into());
        }

        let Self { source, serial, .. } = self;
        write!(f, "{source}, serial {serial}: serves {}", names.join(", "))
    }
}

/// Returns the key pairs in `events` that `store` does not have yet.
pub(super) fn new_pairs(store: &Store, events: &[Event]) -> Vec<(ObjectName, Arc<KeyPair>)> {
    let mut new_pairs = Vec::new();
    for event in events {
        if let Event::Apply(Object::Secret(secret)) = event
            && let Some(pair) = secret.key_pair()
        {
            let name = &secret.metadata.name;
            let old = store.secret(name).and_then(|old| old.key_pair());
            if old.is_none_or(|old| old.fingerprint != pair.fingerprint) {
                new_pairs.push((name.clone(), pair.clone()));
            }
        }
    }
    new_pairs
}

/// Returns the hosts with a route that still get a certificate whose Secret or files are deleted.
pub(super) fn hosts_of_deleted(store: &Store, snapshot: &Snapshot, routes: &Routes) -> Vec<String> {
    let mut routed = HashSet::new();
    for route in routes.all() {
        if let ClientTarget::Path { host, .. } = &route.target {
            routed.insert(host.clone());
            routed.extend(host.wildcard());
        }
    }

    let mut hosts = Vec::new();
    for row in served_certificates(snapshot) {
        if let Some(secret) = &row.certificate.secret
            && store.secret(secret).is_none()
        {
            let needed = row.hosts.iter().filter(|host| routed.contains(*host));
            hosts.extend(needed.map(ToString::to_string));
        }
    }
    hosts.sort();
    hosts.dedup();
    hosts
}

/// Returns the certificates that are new in `after`, or that gain hosts or become the default.
pub(super) fn newly_served(
    store: &Store,
    before: &Snapshot,
    after: &Snapshot,
    new_pairs: &[(ObjectName, Arc<KeyPair>)],
) -> Vec<NewlyServed> {
    // A generated certificate has no Secret and does not come from the manifests, so it has no key
    // and is left out.
    let key = |row: &CertificateInUse| {
        Some((
            row.certificate.secret.clone()?,
            row.certificate.pair.fingerprint,
        ))
    };
    let by_key = |snapshot| -> BTreeMap<_, _> {
        let rows = served_certificates(snapshot).into_iter();
        rows.filter_map(|row| Some((key(&row)?, row))).collect()
    };
    let (before, after) = (by_key(before), by_key(after));

    let mut found = Vec::new();
    for (key @ (secret, fingerprint), row) in &after {
        // If the gateway rejects a new certificate, it keeps serving the previous one, which is
        // then attributed to the new Secret. That Secret does not contain it, so it is not new.
        let current = store.secret(secret).and_then(|secret| secret.key_pair());
        if current.is_none_or(|pair| pair.fingerprint != *fingerprint) {
            continue;
        }

        let old = before.get(key);
        let is_new =
            |host: &&HostPattern| old.is_none_or(|old| old.hosts.binary_search(host).is_err());
        let hosts: Vec<_> = row
            .hosts
            .iter()
            .filter(is_new)
            .map(ToString::to_string)
            .collect();
        let default = row.default && old.is_none_or(|old| !old.default);

        // A certificate that was already served is only listed if more clients now get it:
        // `default` and `hosts` hold only what it has gained.
        if old.is_none() || default || !hosts.is_empty() {
            found.push(NewlyServed {
                source: store.source_of(secret),
                serial: row.certificate.pair.serial.to_string(),
                hosts,
                default,
            });
        }
    }

    // A new key pair that no host uses is listed too, as serving no name.
    for (secret, pair) in new_pairs {
        if !after.contains_key(&(secret.clone(), pair.fingerprint)) {
            found.push(NewlyServed {
                source: store.source_of(secret),
                serial: pair.serial.to_string(),
                hosts: Vec::new(),
                default: false,
            });
        }
    }
    found
}
