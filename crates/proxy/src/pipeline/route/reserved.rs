//! Removes the client's copies of identity fields, before a match, a snippet, a variable or the log
//! reads them (`docs/adr/0059-reserved-fields.md`). They stay available to the `auth-url` service.
//!
//! The fields of a host's owner are reserved on all paths of the host, and a guest's fields on its
//! own paths.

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

/// Returns the reservations on the request's host, or `None` if it has none.
#[inline]
pub fn for_host(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    connection: &ClientConnection,
) -> Option<Rc<[Reservation]>> {
    if snapshot.reserved_fields.hosts == 0 || connection.tunnel.is_some() {
        return None;
    }
    connection.reservations.get(request.host(), snapshot)
}

/// Removes forged identity fields, and keeps them and credentials out of the log. This precedes
/// routing, and [`finish`] follows it.
///
/// A reservation names the fields in which one namespace's authentication reports an identity. It
/// applies if that namespace owns the host or has the matching route. A route outside the owner's
/// namespace is a guest.
#[inline(never)]
pub fn remove(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    all: &[Reservation],
    context: &mut RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    // A reservation has work to do if the request has one of its identity fields, or the log would
    // show one of its identity or credential fields.
    let mut due: Vec<_> = all
        .iter()
        .filter(|reservation| {
            is_forged(reservation, request, context)
                || context
                    .record
                    .logs_field(|name| is_secret(reservation, name))
        })
        .collect();
    let mut applied: Vec<&Arc<str>> = Vec::new();

    // Removing a field can make another route match, so the request is matched again after each
    // removal. That includes the last one, so the loop also runs once `due` is empty.
    while !due.is_empty() || !applied.is_empty() {
        let parties = ReservingNamespaces::for_request(request, snapshot);
        Refusal::check_work()?;

        // A namespace must not change a request that another namespace ends up serving. If no route
        // matches, there is no other namespace to harm.
        if parties.serving.is_some() && !applied.iter().all(|namespace| parties.include(namespace))
        {
            return Err(refusal());
        }

        // The remaining reservations belong to namespaces that have no part in this request.
        let Some(next) = parties.first_in(&due) else {
            break;
        };
        let reservation = due.swap_remove(next);
        context
            .record
            .withhold_fields(|name| is_secret(reservation, name));

        // `is_restricted` means that the route is a guest under the owner's access restrictions.
        // The owner's snippet runs first, and such a guest must not change what it reads, so only
        // the owner's fields are removed.
        let may_remove =
            !parties.is_restricted || parties.owner.as_ref() == Some(&reservation.namespace);
        if may_remove && is_forged(reservation, request, context) {
            // A trusted field was set by a Gateway's guard or a listener's filter, not by the
            // client.
            request.withhold(|name| {
                reservation.identity.contains(name) && !context.is_trusted_field(name)
            });
            applied.push(&reservation.namespace);
        }
    }
    Ok(())
}

/// Keeps the query and most fields out of the log, for a request that is rejected before
/// [`remove`]. Its route is not known, so any of them could contain a credential.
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

/// Refuses a request that still has a forged field of `route`, which can happen if a snippet chose
/// that route. Also removes the reserved names from the trailers.
///
/// A reservation names one namespace's identity fields. Those of the route's namespace and of the
/// host's owner apply.
#[inline(never)]
pub fn finish(
    request: &mut ClientRequest<'_>,
    snapshot: &Snapshot,
    reservations: &[Reservation],
    route: &Route,
    context: &RequestContext<'_>,
) -> Result<(), Box<Refusal>> {
    let is_own = |reservation: &Reservation| reservation.namespace == route.owner.namespace;
    if reservations
        .iter()
        .any(|reservation| is_own(reservation) && is_forged(reservation, request, context))
    {
        return Err(refusal());
    }

    // Only a request with a body can have trailers.
    if !request.head().body().is_end_stream() {
        // Finding the owner means matching again, which is needless if all reservations are the
        // route's own.
        let owner = if reservations.iter().all(is_own) {
            None
        } else {
            ReservingNamespaces::for_request(request, snapshot).owner
        };
        let applying = reservations.iter().filter(|reservation| {
            is_own(reservation) || Some(&reservation.namespace) == owner.as_ref()
        });
        let names: Vec<_> = applying
            .map(|reservation| reservation.identity.clone())
            .collect();
        request.remove_from_trailers(move |name| names.iter().any(|names| names.contains(name)));
    }
    Ok(())
}

/// The namespaces whose reservations apply to a request.
struct ReservingNamespaces {
    /// The namespace that owns the host.
    owner: Option<Arc<str>>,
    /// The namespace of the matching route.
    serving: Option<Arc<str>>,
    /// Whether the route is a guest under the owner's restrictions.
    is_restricted: bool,
}

impl ReservingNamespaces {
    fn for_request(request: &ClientRequest<'_>, snapshot: &Snapshot) -> Self {
        let (view, route) = matching::find(request, snapshot);
        Self {
            owner: view
                .rules
                .and_then(|host| Some(host.owner.as_ref()?.namespace.clone())),
            serving: route.map(|route| route.owner.namespace.clone()),
            is_restricted: matches!((view.rules, route), (Some(host), Some(route)) if host.is_restricted_guest(route)),
        }
    }

    #[inline]
    fn include(&self, namespace: &Arc<str>) -> bool {
        self.owner.as_ref() == Some(namespace) || self.serving.as_ref() == Some(namespace)
    }

    /// Returns the position of the owner's reservation, or else of the serving namespace's.
    #[inline]
    fn first_in(&self, reservations: &[&Reservation]) -> Option<usize> {
        let position = |namespace: &Option<Arc<str>>| {
            reservations
                .iter()
                .position(|reservation| Some(&reservation.namespace) == namespace.as_ref())
        };
        position(&self.owner).or_else(|| position(&self.serving))
    }
}

/// Whether the client's value of the field must stay out of the log.
#[inline]
fn is_secret(reservation: &Reservation, name: &HeaderName) -> bool {
    reservation.identity.contains(name) || reservation.credentials.contains(name)
}

/// Whether the request has a reserved identity field that no guard or filter has set.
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
            .any(|name| reservation.identity.contains(name) && !context.is_trusted_field(name))
}

fn refusal() -> Box<Refusal> {
    Refusal::bad_request("the request has a header that only the gateway may set on this path")
}
