//! Zone hints of EndpointSlices. They are ignored in the same cases as by kube-proxy.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::backends::clusters::balancing::ZoneHints;
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;

use super::endpoints::{Port, slice_ports};

/// `endpoints` are those of the port, sorted. Only the hints of ready ones count.
pub(super) fn hints(
    store: &Store,
    settings: &Settings,
    service: &ObjectName,
    port: &Port,
    endpoints: &[Endpoint],
) -> Option<ZoneHints> {
    if !settings.enable_topology_aware_routing {
        return None;
    }
    let zone = settings
        .zone
        .as_deref()
        .map(Arc::from)
        .or_else(|| store.zone_of_node().cloned());

    // These are positions in `endpoints`: all that have a hint, and those for the gateway's zone.
    let mut hinted = BTreeSet::new();
    let mut local = BTreeSet::new();
    for slice in store.endpoint_slices_of(service) {
        for port in slice_ports(slice, port) {
            for listed in &slice.endpoints {
                if !listed.ready || listed.zones.is_empty() {
                    continue;
                }
                let is_local = zone
                    .as_deref()
                    .is_some_and(|zone| listed.zones.iter().any(|hint| hint == zone));
                let positions = listed.addresses.iter().filter_map(|address| {
                    let endpoint = Endpoint::Address(SocketAddr::new(*address, port));
                    endpoints.binary_search(&endpoint).ok()
                });
                if is_local {
                    local.extend(positions.clone());
                }
                hinted.extend(positions);
            }
        }
    }

    if hinted.is_empty() {
        return None;
    }
    if hinted.len() < endpoints.len() {
        return Some(ZoneHints::Incomplete);
    }
    Some(match zone {
        None => ZoneHints::UnknownZone,
        Some(zone) if local.is_empty() => ZoneHints::NoneFor { zone },
        Some(zone) => ZoneHints::Followed {
            zone,
            local: local.into_iter().collect(),
        },
    })
}
