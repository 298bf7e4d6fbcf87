//! The address lists of a route, and `allow` and `deny` of snippets.

use std::net::IpAddr;

use portcullis_snapshot::access::client_addresses::SourceRanges;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::access_rules::Satisfy;

use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::scripted::SnippetState;

/// What a route requires of a client with a given address, from least to most strict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressRequirement {
    Nothing,
    Authentication,
    Denied,
}

/// The result of the address rules alone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressMatch {
    Allowed,
    Denied,
    /// The host's owner denies the client, so the route's `satisfy: any` cannot override it.
    DeniedByHost,
    /// No rule matches the client. This neither denies it nor counts as a credential for
    /// `satisfy: any`.
    Unlisted,
}

/// Returns what `route` requires of this client. With `satisfy: any`, either an allowed address or
/// authentication is enough.
#[inline]
pub fn requirement(
    request: &ClientRequest<'_>,
    route: &Route,
    scripted: Option<&SnippetState>,
) -> AddressRequirement {
    let authenticates = !route.policy.authentication.is_empty();
    let either_suffices = authenticates && route.policy.satisfy == Satisfy::Any;
    match match_address(request, route, scripted) {
        AddressMatch::Allowed if either_suffices => AddressRequirement::Nothing,
        AddressMatch::Denied if !either_suffices => AddressRequirement::Denied,
        AddressMatch::DeniedByHost => AddressRequirement::Denied,
        _ if authenticates => AddressRequirement::Authentication,
        _ => AddressRequirement::Nothing,
    }
}

/// Looks the client up in the address lists of `route` and in the `allow` and `deny` rules of the
/// applicable snippet. A denial by either takes precedence.
#[inline]
fn match_address(
    request: &ClientRequest<'_>,
    route: &Route,
    scripted: Option<&SnippetState>,
) -> AddressMatch {
    // Without address lists and without any snippet, there are no rules.
    if route.policy.sources.is_none() && scripted.is_none() {
        return AddressMatch::Unlisted;
    }

    // The `route` stage sets this flag when the host's own rules deny a request for the route of a
    // guest, an object outside the namespace that owns the host. Nothing that the guest configures
    // can override that.
    if scripted.is_some_and(|scripted| scripted.is_denied_by_host) {
        return AddressMatch::DeniedByHost;
    }

    let listing = |address| {
        // The rules return `Some(true)` for `allow` and `Some(false)` for `deny`.
        let (sources, outcome) = match scripted {
            Some(scripted) if route.owner.site().is_some() => for_site(address, route, scripted),
            _ => for_ingress(address, route, scripted),
        };

        // Only an explicit allowance counts as a credential for `satisfy: any`, so a client that no
        // rule names is `Unlisted`.
        match outcome {
            _ if sources.is_some_and(|sources| !sources.admit(address)) => AddressMatch::Denied,
            Some(false) => AddressMatch::Denied,
            Some(true) => AddressMatch::Allowed,
            // An allowlist that did not deny the client in the first arm has named it. Being absent
            // from a denylist is no allowance.
            None if sources.is_some_and(|sources| sources.has_allowlist()) => AddressMatch::Allowed,
            None => AddressMatch::Unlisted,
        }
    };

    // If the client has several possible addresses, the least favorable one counts.
    let address = &request.visitor().address;
    if address.all(|address| listing(address) == AddressMatch::Allowed) {
        AddressMatch::Allowed
    } else if address.all(|address| listing(address) != AddressMatch::Denied) {
        AddressMatch::Unlisted
    } else {
        AddressMatch::Denied
    }
}

/// Returns the address lists that apply, and the outcome of `allow` and `deny`. As in nginx, a
/// route's rules replace its host's.
#[inline]
fn for_ingress<'a>(
    address: IpAddr,
    route: &'a Route,
    scripted: Option<&SnippetState>,
) -> (Option<&'a SourceRanges>, Option<bool>) {
    let sources = route.policy.sources.as_deref();
    let mut block = route
        .policy
        .snippet
        .as_ref()
        .filter(|it| !it.access.is_empty());

    // ACME challenges inherit no rules, so that the CA can reach them.
    if block.is_none() && sources.is_none() && !route.policy.is_challenge {
        block = scripted.and_then(|scripted| scripted.host.as_ref());
    }
    (sources, block.and_then(|it| it.access.outcome(address)))
}

/// Works like [`for_ingress`], but refusals add up: if a block has no rule for the client, the
/// enclosing block decides.
fn for_site<'a>(
    address: IpAddr,
    route: &'a Route,
    scripted: &'a SnippetState,
) -> (Option<&'a SourceRanges>, Option<bool>) {
    let sources = route.policy.sources.as_deref();
    for location in scripted.locations.iter().rev() {
        if let Some(outcome) = location.access.outcome(address) {
            return (sources, Some(outcome));
        }
    }

    // A location with rules of its own has replaced the snippet and the lists in `route`.
    let base = &scripted.base.as_deref().unwrap_or(route).policy;
    let servers = scripted.guest_server.iter().chain(&scripted.host);
    let mut blocks = base
        .snippet
        .iter()
        .chain(servers.filter(|_| !base.is_challenge));
    let outcome = blocks.find_map(|block| block.access.outcome(address));
    (sources.or(base.sources.as_deref()), outcome)
}
