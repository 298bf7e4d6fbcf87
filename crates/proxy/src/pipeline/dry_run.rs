//! Runs the stages for a request without forwarding it, and skips the rules that would wait.

pub mod passage;

use std::net::IpAddr;
use std::sync::Arc;

use http::header::LOCATION;
use http::{HeaderValue, StatusCode, Uri};
use portcullis_base::message::Request;
use portcullis_base::work;
use portcullis_snapshot::access::providers::IdentityProvider;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::gateways::ListenerFilters;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_telemetry::reasons::Reason;

use super::connection::ClientConnection;
use super::context::{CoveringRule, RequestContext};
use super::prepare::destination;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
pub use super::refusal::RefusedBy;
use super::route::{MatchedRoute, RouteSelection};
use super::{access, receive, route};
use crate::client::body::RequestBody;
use crate::exchange::handles::Handle;

/// How far a request gets in a dry run, and what it passes on the way.
pub struct Routing {
    /// Whether the connection is relayed as bytes.
    pub is_relayed: bool,
    /// Whether `route` belongs to a cert-manager solver, to which no guard applies.
    pub is_for_solver: bool,
    /// The addresses that access rules check: the client's, or those that a proxy forwards. Empty
    /// if the request is malformed.
    pub addresses: Vec<IpAddr>,
    /// Set if the Gateway has guards, and the request gets past its address rules and fail-closed
    /// rules.
    pub of_gateway: Option<Admission>,
    /// The rule whose guards cover the request although `route` takes it. Its admission is set if
    /// the request gets past its address rules.
    pub covering: Option<(Arc<Route>, Option<Admission>)>,
    /// Set if the listener's filters must allow the request first.
    pub listener_filters: Option<Arc<ListenerFilters>>,
    pub route: Option<Arc<Route>>,
    /// Set if the request gets past the redirects, the address rules and the fail-closed rules.
    pub admission: Option<Admission>,
    /// The result for a client that authentication and the filters allow.
    pub outcome: Result<Forwarding, LocalResponse>,
}

#[derive(Default)]
struct Admissions {
    host: Option<Arc<HostConfig>>,
    addresses: Vec<IpAddr>,
    gateway: Option<Admission>,
    covering: Option<(Arc<Route>, Option<Admission>)>,
    route: Option<Admission>,
}

/// The result of the access rules of a route or a Gateway in a dry run.
#[derive(Default)]
pub struct Admission {
    /// Whether the client must pass the route's authentication.
    pub authenticates: bool,
    /// The identity providers without whose documents the response is 503.
    pub providers: Vec<Arc<IdentityProvider>>,
    /// Whether the result assumes that a credential is valid, or that `auth-url` allows it.
    pub is_unchecked: bool,
    /// Set if the request lacks credentials. Any that it has count as valid.
    pub refusal: Option<LocalResponse>,
}

/// The backend and the target that a request would be sent to.
pub struct Forwarding {
    pub cluster: Arc<Cluster>,
    pub link: BackendLink,
    /// The target after rewrites, or `None` for a connection that is relayed as bytes.
    pub target: Option<Uri>,
}

/// A response from the gateway itself.
pub struct LocalResponse {
    pub status: StatusCode,
    pub reason: Reason,
    pub location: Option<HeaderValue>,
    pub refused_by: RefusedBy,
}

impl LocalResponse {
    /// Returns a response that the matched route's own rules cause.
    pub fn new(status: StatusCode, reason: Reason) -> Self {
        Self {
            status,
            reason,
            location: None,
            refused_by: RefusedBy::MatchedRoute,
        }
    }
}

impl From<Box<Refusal>> for LocalResponse {
    fn from(refusal: Box<Refusal>) -> Self {
        let status = refusal.status();
        let reason = refusal.reason;
        Self {
            status,
            reason,
            refused_by: refusal.refused_by.clone(),
            location: refusal.into_response().headers_mut().take(LOCATION),
        }
    }
}

impl ClientConnection {
    /// Reports what the gateway would do with `request` on this connection.
    pub fn dry_run(&self, request: Request<()>) -> Routing {
        let mut head = request.map(|()| RequestBody::Empty);
        let settings = self.pipeline.settings();
        let mut context = RequestContext::new(self, &settings, &head, None);
        let mut admissions = Admissions::default();
        let outcome = Self::simulate_bounded(&mut head, &mut context, &mut admissions);

        // The route is taken, or the record would count the request in that route's metrics.
        let listener_filters = context
            .filtering
            .take()
            .and_then(|filtering| filtering.listener)
            .map(|pass| pass.filters);
        Routing {
            is_relayed: false,
            is_for_solver: context.plan.is_for_solver,
            addresses: admissions.addresses,
            of_gateway: admissions.gateway,
            covering: admissions.covering,
            listener_filters,
            route: context.record.route.take().map(Handle::unwrap_or_clone),
            admission: admissions.route,
            outcome,
        }
    }

    /// Runs [`Self::simulate`] within the caller's work allowance, or else within that of a request.
    fn simulate_bounded(
        head: &mut Request<RequestBody>,
        context: &mut RequestContext<'_>,
        admissions: &mut Admissions,
    ) -> Result<Forwarding, LocalResponse> {
        let mut simulate = || Self::simulate(head, &mut None, context, admissions);
        let outcome = if work::is_metered() {
            simulate()
        } else {
            work::bounded(simulate).unwrap_or_else(|| Err(Refusal::matching_limit()))
        };

        // Otherwise the record would export a span.
        context.record.trace = None;
        outcome.map_err(LocalResponse::from)
    }

    /// Follows the stages up to `prepare`, and assumes that each guard that would wait allows the
    /// request.
    fn simulate<'a, 'c: 'a>(
        head: &'a mut Request<RequestBody>,
        authority: &'a mut Option<HeaderValue>,
        context: &mut RequestContext<'c>,
        admissions: &mut Admissions,
    ) -> Result<Forwarding, Box<Refusal>> {
        let mut request = receive::receive(head, authority, context)?;
        if context.connection.is_admitted {
            request.exempt_from_address_rules();
            admissions.host = route::host_of(&request);
        }
        admissions.addresses = request.visitor().address.iter().collect();

        let matched = loop {
            match route::select(&mut request, context)? {
                RouteSelection::Matched(matched) => break matched,
                RouteSelection::NeedsGateway(guards) => {
                    simulate_access(&request, &guards, context, &mut admissions.gateway)?;

                    // Recording the guards as passed lets the next pass get further. The same goes
                    // for the filters below.
                    context.filtering.get_or_insert_default().gateway =
                        Some(Arc::clone(&guards.route));
                }
                RouteSelection::NeedsFilters(due) => {
                    context.filtering.get_or_insert_default().listener = Some(due.pass)
                }
            }
        };

        if let Some(CoveringRule { route, scripted }) = context.take_covering() {
            let (_, admission) = admissions.covering.insert((route.clone(), None));
            let guards = MatchedRoute::for_guards(route);
            let own = context.scripted.replace(scripted);
            let outcome = simulate_access(&request, &guards, context, admission);
            context.scripted = own;
            outcome.map_err(|refusal| refusal.by_route(&guards.route))?;
        }
        simulate_access(&request, &matched, context, &mut admissions.route)?;

        // A route with filters defers its redirect until they have allowed the request.
        if matched.route.policy.auth_filters.is_some() {
            route::redirects::follow(&request, &matched.route, context.scripted.as_deref())?;
        }

        let mut destination = destination::choose(
            &request,
            matched.route,
            matched.service,
            context.scripted.as_deref(),
            &mut context.record,
        )?;
        let rewritten = destination.plan_rewrite(&request, &mut context.scripted)?;
        let target = rewritten
            .and_then(|rewritten| rewritten.target)
            .or_else(|| Some(request.uri().clone()));

        let policy = &destination.route.policy;
        let link = if policy.has_foreign_backend {
            // A backend in another namespace does not get the edge identity, which is the gateway's
            // own mesh certificate, so policies see a direct connection.
            BackendLink::Direct
        } else {
            BackendLink::of_request(policy, || request.visitor().connection.info.https)
        };
        Ok(Forwarding {
            cluster: Arc::clone(&destination.cluster),
            link,
            target,
        })
    }
}

fn simulate_access(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    context: &mut RequestContext<'_>,
    admission: &mut Option<Admission>,
) -> Result<(), Box<Refusal>> {
    if context.connection.is_admitted {
        return Ok(());
    }

    let authenticates = access::check_without_credentials(request, matched, context)?;
    let admission = admission.insert(Admission {
        authenticates,
        ..Admission::default()
    });
    if authenticates {
        let outcome = access::rehearsal::authenticate(
            request,
            matched,
            context,
            &mut admission.providers,
            &mut admission.is_unchecked,
        );
        admission.refusal = outcome.err().map(LocalResponse::from);
    }
    Ok(())
}
