//! Refusals that no credential overrides: blocklists, and restrictions that cannot be enforced.

use portcullis_snapshot::routing::fail_closed::FailClosed;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::reasons::Reason;

use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::settings::RequestSettings;

#[inline]
pub fn check_blocklists(request: &ClientRequest<'_>) -> Result<(), Box<Refusal>> {
    let visitor = request.visitor();
    let addresses = &visitor.settings.blocked;
    let fields = &visitor.settings.blocked_fields;
    if !addresses.is_empty() && !visitor.address.all(|address| !addresses.contains(address)) {
        return Err(Refusal::address_denied().by_guard("block-cidrs"));
    }
    match fields {
        Some(fields) if fields.matches(request.headers()) => {
            Err(Refusal::new(Reason::ClientBlocked, "access denied"))
        }
        _ => Ok(()),
    }
}

/// Denies requests while a setting that restricts access cannot be enforced, except for ACME
/// challenges.
#[inline]
pub fn check_settings(settings: &RequestSettings, route: &Route) -> Result<(), Box<Refusal>> {
    match settings.settings.unenforced_restrictions.first() {
        Some(setting) if !route.policy.is_challenge => Err(Refusal::new(
            Reason::UnsupportedProtection,
            format!(
                "all routes are closed: the {setting} setting restricts access, but is invalid or \
                 not supported"
            ),
        )),
        _ => Ok(()),
    }
}

#[inline]
pub fn check_route(route: &Route) -> Result<(), Box<Refusal>> {
    match route.action.closure() {
        Some(closure) => Err(refusal(closure)),
        None => Ok(()),
    }
}

#[cold]
fn refusal(closure: &FailClosed) -> Box<Refusal> {
    let message = format!("the route is closed: {closure}");
    Refusal::new(Reason::UnsupportedProtection, message)
}
