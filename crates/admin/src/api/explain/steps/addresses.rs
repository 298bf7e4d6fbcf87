//! The steps that name the rule which allows or denies the client's address.

use std::net::{IpAddr, Ipv4Addr};

use portcullis_base::diagnostics::ObjectRef;
use portcullis_snapshot::access::client_addresses::SourceRanges;
use portcullis_snapshot::routing::hosts::Route;

use super::{ExplainStage, StepState, Steps};
use crate::api::access::{describe_addresses, list_networks};

impl Steps<'_> {
    /// Describes address lists that do not end the request. [`Self::explain_denied_address`]
    /// describes the others.
    pub(super) fn explain_address_list(&mut self, sources: &SourceRanges, authenticates: bool) {
        let rule = describe_addresses(sources);
        match self
            .addresses
            .iter()
            .find(|address| !sources.admit(**address))
        {
            None => self.add_rule(format!(
                "The address {} is allowed. {rule}",
                self.name_all()
            )),
            // With `satisfy: any`, credentials can still allow the client.
            Some(denied) if authenticates => {
                let denied = self.name(*denied);
                self.add_rule(format!("The address {denied} alone is not allowed. {rule}"));
            }
            Some(_) => {}
        }
    }

    /// `route` has the guards that have denied the client, unless a setting has.
    pub(super) fn explain_denied_address(&mut self, route: Option<&Route>) {
        let addresses = || self.addresses.iter().map(IpAddr::to_canonical);

        // The setting is checked before any route.
        if let Some(text) = addresses().find_map(|address| self.describe_blocked(address)) {
            self.add(ExplainStage::Access, StepState::Fails, text);
            return;
        }

        let text = addresses()
            .find_map(|address| self.describe_denial(route?, address))
            .unwrap_or_else(|| format!("A block of a snippet denies {}.", self.name_all()));
        let object = route.map(|route| ObjectRef::new(route.kind, &route.owner).to_string());
        self.add(ExplainStage::Access, StepState::Fails, text)
            .object = object;
    }

    fn describe_blocked(&self, address: IpAddr) -> Option<String> {
        let blocked = &self.survey.configuration.snapshot.settings.block_cidrs;
        let network = blocked.iter().find(|network| network.contains(&address))?;
        let client = self.name(address);
        Some(format!(
            "The block-cidrs setting denies {client}, which is in {network}."
        ))
    }

    fn describe_denial(&self, route: &Route, address: IpAddr) -> Option<String> {
        let client = self.name(address);

        // A relayed connection reports no separate result for its Gateway's guards.
        let of_gateway = route.policy.gateway_guards().filter(|_| self.is_relayed);
        let of_gateway = of_gateway.and_then(|(_, guards)| guards.sources.as_ref());
        let mut lists = of_gateway.into_iter().chain(&route.policy.sources);
        if let Some(sources) = lists.find(|sources| !sources.admit(address)) {
            let mut denied = sources.denied().networks();
            return Some(match denied.find(|network| network.contains(&address)) {
                Some(network) => {
                    format!("denylist-source-range denies {client}, which is in {network}.")
                }
                None => format!(
                    "allowlist-source-range denies {client}: it allows only {}.",
                    list_networks(sources.allowed()?)
                ),
            });
        }

        let host = self
            .verdict
            .and_then(|verdict| verdict.host.ingress.as_ref());
        let of_host = host.and_then(|host| host.snippet.as_ref());
        let mut snippets = route.policy.snippet.iter().chain(of_host);
        let snippet = snippets.find(|snippet| !snippet.access.admit(address))?;
        Some(format!("A snippet denies {client}: {}", snippet.access))
    }

    /// Names an address, and the proxy that has forwarded it.
    fn name(&self, address: IpAddr) -> String {
        let peer = self.question.client.to_canonical();
        if address.to_canonical() == peer {
            peer.to_string()
        } else if address == Ipv4Addr::BROADCAST {
            // Access rules see this address in place of a header entry that is not an address.
            format!("an invalid address (forwarded by {peer})")
        } else {
            format!("{address} (forwarded by {peer})")
        }
    }

    fn name_all(&self) -> String {
        let names: Vec<_> = self
            .addresses
            .iter()
            .map(|address| self.name(*address))
            .collect();
        names.join(" with ")
    }
}
