//! Removes the client's copies of the fields that say who it is, before a match, a snippet, a variable or the log reads
//! them (`docs/adr/0059-reserved-fields.md`).
//!
//! The fields of a host's owner are reserved on all its paths, and those of a guest on its own.

use std::rc::Rc;
use std::sync::Arc;

use http::HeaderName;
use http::header::{HOST, REFERER, USER_AGENT};
use http_body::Body;
use portcullis_base::work;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::access::reserved_fields::Reservation;
use portcullis_snapshot::routing::hosts::Route;

use super::matching;
use crate::exchange::headers::X_FORWARDED_FOR;
use crate::pipeline::connection::ClientConnection;
use crate::pipeline::context::RequestContext;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Work units for looking up one field in one reservation.
const LOOKUP_COST: usize = 20;

/// `None` if the host of the request has none.
#[inline]
pub fn of_host(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    connection: &ClientConnection,
) -> Option<Rc<[Reservation]>> {
    if snapshot.reserved_fields.hosts == 0 || connection.tunnel.is_some() {
        return None;
    }
    connection.reservations.of(request.host(), snapshot)
}

/// Precedes routing, which [`finish`] follows.
#[inline(never)]
pub fn remove(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    all: &[Reservation],
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let is_secret = |it: &Reservation, name: &HeaderName| {
        it.identity.contains(name) || it.credentials.contains(name)
    };
    let mut due: Vec<_> = all
        .iter()
        .filter(|it| {
            is_forged(it, request, context) || context.record.logs_field(|name| is_secret(it, name))
        })
        .collect();
    let mut applied: Vec<&Arc<str>> = Vec::new();
    // Without a field, another route can match.
    while !due.is_empty() || !applied.is_empty() {
        let Parties {
            owner,
            serving,
            is_bound,
        } = Parties::of(request, snapshot);
        Refusal::check_work()?;
        let is_party = |namespace: &Arc<str>| {
            [&owner, &serving]
                .iter()
                .any(|it| it.as_ref() == Some(namespace))
        };
        if serving.is_some() && !applied.iter().all(|namespace| is_party(namespace)) {
            return Err(refusal());
        }
        let position = |namespace: &Option<Arc<str>>| {
            due.iter()
                .position(|it| Some(&it.namespace) == namespace.as_ref())
        };
        let Some(next) = position(&owner).or_else(|| position(&serving)) else {
            break;
        };
        let reservation = due.swap_remove(next);
        context
            .record
            .withhold_fields(|name| is_secret(reservation, name));
        // The snippet of the owner runs first, and a guest must not change what it reads.
        let may_remove = !is_bound || owner.as_ref() == Some(&reservation.namespace);
        if may_remove && is_forged(reservation, request, context) {
            request.remove_from_header(|name| {
                reservation.identity.contains(name) && !context.is_vouched(name)
            });
            applied.push(&reservation.namespace);
        }
    }
    Ok(())
}

/// For a request that is rejected before [`remove`]. Its route is not known, so any field and the query could have a credential.
#[cold]
pub fn withhold_unrouted(context: &mut RequestContext<'_>) {
    let connection = context.connection;
    if connection.tunnel.is_some()
        || connection
            .pipeline
            .worker
            .with_snapshot(|snapshot| snapshot.reserved_fields.hosts > 0)
    {
        context
            .record
            .withhold_fields(|name| ![HOST, USER_AGENT, REFERER, X_FORWARDED_FOR].contains(name));
        context.record.withhold_query();
    }
}

/// Covers the trailers, and a route that a snippet has chosen.
#[inline(never)]
pub fn finish(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    reservations: &[Reservation],
    route: &Route,
    context: &RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let is_own = |it: &Reservation| it.namespace == route.owner.namespace;
    if reservations
        .iter()
        .any(|it| is_own(it) && is_forged(it, request, context))
    {
        return Err(refusal());
    }
    if !request.head().body().is_end_stream() {
        let owner = reservations
            .iter()
            .any(|it| !is_own(it))
            .then(|| Parties::of(request, snapshot).owner)
            .flatten();
        let applying = reservations
            .iter()
            .filter(|it| is_own(it) || Some(&it.namespace) == owner.as_ref());
        let names: Vec<_> = applying.map(|it| it.identity.clone()).collect();
        request.remove_from_trailers(move |name| names.iter().any(|names| names.contains(name)));
    }
    Ok(())
}

/// The namespaces whose reservations apply to a request.
struct Parties {
    owner: Option<Arc<str>>,
    /// That of the route.
    serving: Option<Arc<str>>,
    /// The route is a guest below a snippet of the owner.
    is_bound: bool,
}

impl Parties {
    fn of(request: &ClientRequest<'_>, snapshot: &Snapshot) -> Self {
        let (view, route) = matching::find(request, snapshot);
        Self {
            owner: view
                .rules
                .and_then(|host| Some(host.owner.as_ref()?.namespace.clone())),
            serving: route.map(|route| route.owner.namespace.clone()),
            is_bound: view
                .rules
                .zip(route)
                .is_some_and(|(host, route)| host.binds(route)),
        }
    }
}

fn is_forged(
    reservation: &Reservation,
    request: &ClientRequest<'_>,
    context: &RequestContext<'_>,
) -> bool {
    let headers = request.headers();
    // A request that exhausts the allowance is refused.
    work::spend(LOOKUP_COST * headers.len())
        && headers
            .names()
            .any(|name| reservation.identity.contains(name) && !context.is_vouched(name))
}

fn refusal() -> Box<Refusal> {
    Refusal::bad_request("the request has a header that only the gateway may set on this path")
}
