//! Metrics for the gate's holds, and for the expiry of every certificate, CA and CRL.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_base::clock::Timestamp;
use portcullis_certs::lifetime::ValiditySummary;
use portcullis_snapshot::Snapshot;

use super::exposition::Exposition;
use super::families as family;
use crate::api::certificates::CertificateInUse;

/// When an item expires, and when warnings about it start. Values are ordered by expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ExpiryTimes {
    expires: Timestamp,
    warning_from: Option<Timestamp>,
}

pub(super) fn write(out: &mut Exposition, served: &[CertificateInUse], snapshot: &Snapshot) {
    write_holds(out, served);
    write_expiry_times(out, served, snapshot);
}

fn write_holds(out: &mut Exposition, served: &[CertificateInUse]) {
    let held = served.iter().filter_map(|served| {
        let secret = served.certificate.secret.as_ref()?;
        Some([&*secret.namespace, &*secret.name, served.held?])
    });
    let mut family = out.family(&family::HELD);
    for labels in BTreeSet::from_iter(held) {
        family.add(&labels, 1);
    }
}

/// Writes when each server certificate, CA, CRL and client certificate expires, in one family, so
/// that one alert covers them all. All except server certificates also get the time at which
/// warnings start.
fn write_expiry_times(out: &mut Exposition, served: &[CertificateInUse], snapshot: &Snapshot) {
    let mut leaves = Vec::new();
    for CertificateInUse { certificate, .. } in served {
        // The generated default certificate has no Secret, and renews itself. A leaf that cannot be
        // parsed has no subject and issuer for the labels.
        if let Some(secret) = &certificate.secret
            && let Some(leaf) = ValiditySummary::of_certificate(certificate.pair.leaf())
        {
            let times = ExpiryTimes {
                expires: certificate.pair.trusted_until(),
                warning_from: None,
            };
            leaves.push((secret, leaf, times));
        }
    }
    let server_rows = leaves.iter().map(|(secret, leaf, times)| {
        let labels = [
            "server",
            &secret.namespace,
            &secret.name,
            leaf.subject.as_deref().unwrap_or_default(),
            &leaf.issuer,
        ];
        (labels, *times)
    });

    let mut other_rows = Vec::new();
    for (source, items) in snapshot.expiries.iter() {
        for item in items.iter() {
            let labels = [
                source.role.name(item),
                &source.object.namespace,
                &source.object.name,
                item.subject.as_deref().unwrap_or_default(),
                &item.issuer,
            ];
            let times = ExpiryTimes {
                expires: item.not_after,
                warning_from: Some(item.warning_time()),
            };
            other_rows.push((labels, times));
        }
    }

    // A series must not occur twice, so among equal labels the earliest expiry wins.
    let mut rows = BTreeMap::new();
    for (labels, times) in server_rows.chain(other_rows) {
        rows.entry(labels)
            .and_modify(|known| *known = times.min(*known))
            .or_insert(times);
    }

    let mut family = out.family(&family::EXPIRY);
    for (labels, times) in &rows {
        family.add(labels, times.expires);
    }
    let mut family = out.family(&family::EXPIRY_WARNING);
    for (labels, times) in &rows {
        if let Some(from) = times.warning_from {
            family.add(labels, from);
        }
    }
}
