//! Index keys of objects. They depend only on the object itself, because they are computed again
//! when it is removed.

use std::collections::BTreeSet;

use portcullis_base::digests::Fingerprint;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::backends::clusters::ClusterKey;

use super::objects::{EndpointSlice, ObjectName, Secret};
use crate::routes::RouteSet;

/// Returns the backends of the rules. `by_service` is always `false` here, because `compile`
/// decides it.
pub(super) fn referenced_clusters(set: &RouteSet) -> BTreeSet<ClusterKey> {
    let mut clusters: BTreeSet<_> = set.backends().map(|backend| backend.cluster()).collect();

    // All rules share the set's options, so these Services are in use if there is any rule. A
    // `location` in a snippet forwards requests even without a rule.
    let has_requests = set.rules().next().is_some() || !set.effects.passed.is_empty();
    if has_requests {
        let others = set.effects.other_services();
        clusters.extend(others.map(|(_, backend)| backend.cluster()));
    }

    let fallbacks = set
        .rules()
        .filter_map(|rule| rule.effects.backend.fallback.as_ref());
    clusters.extend(fallbacks.map(ClusterKey::default_of));
    clusters
}

/// Returns the Service that the slice belongs to.
pub(super) fn owning_service(slice: &EndpointSlice) -> Option<ObjectName> {
    let service = slice.service.as_deref()?;
    Some(ObjectName::new(
        slice.metadata.name.namespace.clone(),
        service,
    ))
}

/// Returns the leaf certificate's fingerprint if it names an OCSP responder.
pub(super) fn staplable_leaf(secret: &Secret) -> Option<Fingerprint> {
    let pair = secret.key_pair()?;
    pair.ocsp_responder.as_ref().map(|_| pair.fingerprint)
}

/// Returns the hosts that a PEM file serves without an Ingress, which are its names and addresses.
pub(super) fn pem_hosts(secret: &Secret) -> BTreeSet<HostPattern> {
    match secret.key_pair() {
        // A spare can be a wildcard certificate, but it serves only the host that it was issued
        // for.
        Some(pair) if secret.is_file() && !secret.metadata.name.is_spare() => {
            pair.listed_hosts().collect()
        }
        _ => BTreeSet::new(),
    }
}
