//! The holds of the gate, and the one list of what expires.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_certs::lifetime::Dated;
use portcullis_snapshot::Snapshot;

use super::exposition::Exposition;
use super::families as family;
use crate::certificates::Served;
use crate::expiry::others;

pub(super) fn write(out: &mut Exposition, served: &[Served], snapshot: &Snapshot) {
    let named = || {
        served
            .iter()
            .filter_map(|it| Some((it, it.certificate.secret.as_ref()?)))
    };
    let held =
        named().filter_map(|(it, secret)| Some([&*secret.namespace, &*secret.name, it.held?]));
    let mut family = out.family(&family::HELD);
    BTreeSet::from_iter(held)
        .iter()
        .for_each(|labels| family.add(labels, 1));

    let leaves: Vec<_> = named()
        .filter_map(|(it, secret)| {
            Some((
                it,
                secret,
                Dated::of_certificate(it.certificate.pair.leaf())?,
            ))
        })
        .collect();
    let of_served = leaves.iter().map(|(it, secret, leaf)| {
        let labels = [
            "server",
            &secret.namespace,
            &secret.name,
            leaf.subject.as_deref().unwrap_or_default(),
            &leaf.issuer,
        ];
        (labels, (it.certificate.pair.accepted_until, None))
    });
    let of_others = others(snapshot).into_iter().map(|it| {
        let labels = [
            it.kind,
            &it.object.namespace,
            &it.object.name,
            it.subject.unwrap_or_default(),
            it.issuer,
        ];
        (labels, (it.expires.0, Some(it.warning_from.0)))
    });
    // Of those with equal labels, the first to expire counts.
    let mut rows = BTreeMap::new();
    for (labels, times) in of_served.chain(of_others) {
        rows.entry(labels)
            .and_modify(|known| *known = times.min(*known))
            .or_insert(times);
    }
    let mut family = out.family(&family::EXPIRY);
    rows.iter()
        .for_each(|(labels, (expires, _))| family.add(labels, expires));
    let mut family = out.family(&family::EXPIRY_WARNING);
    rows.iter()
        .filter_map(|(labels, (_, from))| Some((labels, (*from)?)))
        .for_each(|(labels, from)| family.add(labels, from));
}
