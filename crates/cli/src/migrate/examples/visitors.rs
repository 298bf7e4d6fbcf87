//! Client addresses that the access rules of a route are meant to allow.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};

use portcullis_settings::Settings;
use portcullis_store::objects::ObjectName;
use portcullis_store::routes::RouteSet;

use crate::examine::Examined;
use crate::migrate::controller::Controller;

/// A visitor that no rule is likely to name (RFC 2544).
pub(super) const STRANGER: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 19, 0, 1));
/// Stands for a load balancer, whose real address is not in the input.
pub(super) const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 18, 0, 1));

/// The number of entries that are taken from each list.
const PER_LIST: usize = 4;

/// The addresses in the allowlists and `allow` directives of the input.
pub(super) struct Visitors<'a> {
    settings: &'a Settings,
    in_settings: Vec<IpAddr>,
    in_snippets: HashMap<&'a ObjectName, Vec<IpAddr>>,
}

impl<'a> Visitors<'a> {
    pub fn new(examined: &'a Examined, controller: &Controller) -> Self {
        let metadata = examined.ingresses.iter().map(|ingress| &ingress.metadata);
        Self {
            settings: &examined.compiled.snapshot.settings,
            in_settings: allowed_by_snippets(&controller.config),
            in_snippets: metadata
                .map(|metadata| (&metadata.name, allowed_by_snippets(&metadata.annotations)))
                .collect(),
        }
    }

    /// Candidates for a path of `set`, on a host with the `server-snippet` of `of_server`.
    pub fn allowed(&self, set: &RouteSet, of_server: Option<&RouteSet>) -> Vec<IpAddr> {
        let own = set.effects.sources.allowed.as_deref();
        let networks = own.unwrap_or(&self.settings.whitelist_source_range);

        // A denylist may cover one end of a network.
        let mut addresses = Vec::new();
        for network in networks.iter().take(PER_LIST) {
            addresses.extend([network.network(), network.broadcast()]);
        }
        for set in of_server.into_iter().chain([set]) {
            addresses.extend(self.in_snippets.get(set.name()).into_iter().flatten());
        }
        addresses.extend(&self.in_settings);
        addresses
    }
}

fn allowed_by_snippets<'a>(
    entries: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for (key, text) in entries {
        if key.ends_with("-snippet") {
            let allowed = text.split("allow").skip(1).filter_map(|rest| {
                let address = rest.split([';', '/']).next()?;
                address
                    .trim()
                    .trim_matches(['"', '\''])
                    .parse::<IpAddr>()
                    .ok()
            });
            addresses.extend(allowed.take(PER_LIST));
        }
    }
    addresses
}
