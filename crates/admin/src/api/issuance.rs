//! `/api/v1/issuance`: which certificate a name has, or why it has none.

use std::net::IpAddr;

use http::StatusCode;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};

use super::query::{Query, Rejection};
use crate::monitor::checks::Checks;
use crate::{AdminState, to_json};

pub fn issuance(state: &AdminState, query: &Query, now: Timestamp) -> Result<String, Rejection> {
    let text = query.required("name")?;
    let name = match (text.parse::<IpAddr>(), HostPattern::parse(text)) {
        (Ok(address), _) => HostPattern::Exact(address.into()),
        (_, Ok(name)) if name != HostPattern::Any => name,
        _ => {
            return Err(Rejection::invalid(
                "name",
                text,
                "a host such as shop.example.com",
            ));
        }
    };

    let configuration = state.monitor.configuration();
    if !configuration.is_served {
        return Err(Rejection {
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: "the gateway is not ready".into(),
        });
    }

    let listener = listener_of(&configuration.snapshot, &name.to_string());
    Ok(to_json(
        &Checks::new(&configuration, now).name_status(&name, listener),
    ))
}

/// The listener for `name` on the HTTPS port. A name that is unknown there can have one elsewhere.
fn listener_of<'a>(snapshot: &'a Snapshot, name: &str) -> Option<&'a Listener> {
    let mut listener = snapshot.listener(SiteKey::Https, Some(name));
    if listener.is_none() && snapshot.hosts.find_named(name).is_none() {
        let mut sites = snapshot.gateways.0.iter().filter(|(_, site)| site.is_tls);
        listener = sites.find_map(|(key, _)| snapshot.listener(*key, Some(name)));
    }
    listener.map(|listener| &**listener)
}
