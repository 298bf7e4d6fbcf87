//! Zone hints of EndpointSlices. They are ignored in the same cases as by kube-proxy.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use portcullis_settings::Settings;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::backends::clusters::balancing::ZoneHints;
use portcullis_store::Store;
use portcullis_store::objects::ObjectName;

use super::{Port, slice_ports};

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
    let mut hinted = BTreeSet::new();
    let mut local = BTreeSet::new();
    for slice in store.endpoint_slices_of(service) {
        for port in slice_ports(slice, port) {
            for listed in slice
                .endpoints
                .iter()
                .filter(|it| it.ready && !it.zones.is_empty())
            {
                let position = |address| endpoints.binary_search(&Endpoint::Address(address)).ok();
                let positions = listed
                    .addresses
                    .iter()
                    .filter_map(|it| position(SocketAddr::new(*it, port)));
                if zone
                    .as_deref()
                    .is_some_and(|zone| listed.zones.iter().any(|it| it == zone))
                {
                    local.extend(positions.clone());
                }
                hinted.extend(positions);
            }
        }
    }
    Some(match zone {
        _ if hinted.is_empty() => return None,
        _ if hinted.len() < endpoints.len() => ZoneHints::Incomplete,
        None => ZoneHints::UnknownZone,
        Some(zone) if local.is_empty() => ZoneHints::NoneFor { zone },
        Some(zone) => ZoneHints::Followed {
            zone,
            local: local.into_iter().collect(),
        },
    })
}
