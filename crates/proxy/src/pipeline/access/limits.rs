//! Limits of a route: rate and concurrent requests per client address, and the size of the body.

use std::time::Instant;

use http::header::CONTENT_LENGTH;
use http_body::Body;
use portcullis_snapshot::hosts::{Route, RoutePolicy};
use portcullis_telemetry::reasons::Reason;

use crate::exchange::limiter::{ExceededLimit, Slot};
use crate::exchange::record::Record;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Counts the request, unless it is a subrequest. Returns a slot if concurrent requests are limited.
#[inline]
pub fn admit(request: &ClientRequest<'_>, route: &Route, now: Instant) -> Result<Option<Slot>, Box<Refusal>> {
    let visitor = request.visitor();
    let limits = route.policy.limits.as_ref().filter(|_| visitor.connection.subrequest.is_none());
    let Some(limits) = limits else { return Ok(None) };
    let limiter = &visitor.connection.pipeline.limiter;
    limiter.admit(limits, &route.ingress, visitor.address.client, now).map_err(|exceeded| {
        let settings = &visitor.settings.settings;
        let (code, message) = match exceeded {
            ExceededLimit::Requests => (settings.limit_req_status_code, "rate limit exceeded"),
            ExceededLimit::Connections => {
                (settings.limit_conn_status_code, "too many concurrent requests from your address")
            }
        };
        Refusal::with_status(ExceededLimit::status(code), exceeded.reason(), message)
    })
}

/// Rejects a Content-Length above the limit. `prepare` limits bodies without one.
#[inline]
pub fn check_body(
    request: &ClientRequest<'_>,
    policy: &RoutePolicy,
    record: &mut Record,
) -> Result<(), Box<Refusal>> {
    let stated = request.head().body().size_hint().exact();
    let stated = stated.or_else(|| request.headers().get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok());
    record.received = stated.unwrap_or_default();
    if policy.max_body.is_some_and(|limit| record.received > limit) {
        return Err(Refusal::new(Reason::BodyTooLarge, "the request body is too large"));
    }
    Ok(())
}
