//! `/api/v1/issuance`: which certificate a name has, or why it has none.

use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::Listener;

use super::query::{ApiRejection, Query};
use crate::monitor::checks::HostChecks;
use crate::{AdminState, to_json};

/// Returns the certificate status of the host or IP address in the `name` parameter.
pub fn issuance(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, ApiRejection> {
    let name = host_name(query.required("name")?)?;
    let configuration = state.monitor.configuration();
    if !configuration.is_served {
        return Err(ApiRejection {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: "the gateway is not ready".into(),
        });
    }

    let listener = find_listener(&configuration.snapshot, &name.to_string());
    Ok(to_json(
        &HostChecks::new(&configuration, now).name_status(&name, listener),
    ))
}

pub(super) fn host_name(text: &str) -> Result<HostPattern, ApiRejection> {
    match (text.parse::<IpAddr>(), HostPattern::parse(text)) {
        (Ok(address), _) => Ok(HostPattern::Exact(address.into())),
        (_, Ok(name)) if name != HostPattern::Any => Ok(name),
        _ => Err(ApiRejection::invalid(
            "name",
            text,
            "a host such as shop.example.com",
        )),
    }
}

/// Returns the listener for `name` on the HTTPS port. A name that is unknown there can have a
/// listener on another port.
pub(super) fn find_listener<'a>(snapshot: &'a Snapshot, name: &str) -> &'a Listener {
    let has_name = |listener: &&Arc<Listener>| {
        listener.is_gateway() || listener.hosts.find_named(name).is_some()
    };
    let found = snapshot.tls_listeners(name).find(has_name);
    found.unwrap_or(&snapshot.ingresses)
}
