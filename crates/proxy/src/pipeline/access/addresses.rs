//! The address lists of a route, and `allow` and `deny` of snippets.

use std::sync::Arc;

use portcullis_snapshot::access::client_addresses::{SourceRanges, verdict};
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snippets::Snippet;
use portcullis_snippets::access_rules::{AccessRules, Satisfy};
use smallvec::SmallVec;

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
        let (sources, blocks) = applicable(route, scripted, |it| it.outcome(address).is_some());
        verdict(sources.map(Arc::as_ref), blocks, address)
    };

    // If the client has several possible addresses, the least favorable one counts.
    let address = &request.visitor().address;
    if address.all(|address| listing(address) == Some(true)) {
        AddressMatch::Allowed
    } else if address.all(|address| listing(address) != Some(false)) {
        AddressMatch::Unlisted
    } else {
        AddressMatch::Denied
    }
}

/// Returns the address lists that apply to a request, and the blocks whose `allow` and `deny` rules
/// do, the innermost first. `decides` says whether a location's rules name the client.
#[inline]
pub fn applicable<'a>(
    route: &'a Route,
    scripted: Option<&'a SnippetState>,
    decides: impl Fn(&AccessRules) -> bool,
) -> (Option<&'a Arc<SourceRanges>>, SmallVec<&'a Arc<Snippet>, 3>) {
    let sources = route.policy.sources.as_ref();
    let mut blocks = SmallVec::new();
    let Some(scripted) = scripted else {
        return (sources, blocks);
    };

    // ACME challenges inherit no rules, so that the CA can reach them.
    let inherits = !route.policy.is_challenge;

    // In a site file, refusals add up: a block without a rule for the client leaves it to the
    // enclosing one. A location with rules of its own has replaced those of its route in `route`.
    if route.owner.site().is_some() {
        let base = &scripted.base.as_deref().unwrap_or(route).policy;
        blocks.extend(scripted.locations.iter().rev().chain(&base.snippet));
        if inherits {
            blocks.extend(scripted.guest_server.iter().chain(&scripted.host));
        }
        let is_decided = scripted.locations.iter().any(|it| decides(&it.access));
        let inherited = base.sources.as_ref().filter(|_| !is_decided);
        return (sources.or(inherited), blocks);
    }

    // As in nginx, a route's rules replace its host's.
    let own = route.policy.snippet.as_ref();
    let own = (scripted.innermost_rules()).or(own.filter(|it| !it.access.is_empty()));
    let of_host = (scripted.host.as_ref()).filter(|_| inherits && sources.is_none());
    blocks.extend(own.or(of_host));
    (sources, blocks)
}
