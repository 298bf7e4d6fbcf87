//! The `prepare` stage: selects the backend for an admitted request, and turns it into the request
//! for that backend.

pub mod affinity;
pub mod balancing;
mod canary;
pub mod destination;
mod file;
mod grpc_web;
mod mirror;
pub mod rewrite;

use std::mem::take;
use std::rc::Rc;

use http::header::{HOST, MAX_FORWARDS};
use http::{HeaderName, HeaderValue, StatusCode};
use http_body::Body;
use portcullis_base::fields::{AsValue, FieldValue};
use portcullis_base::message::Request;
use portcullis_snapshot::access::auth_filter::FieldEdit;
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::routing::hosts::{BackendProtocol, Route, RoutePolicy};
use portcullis_snippets::header_rules::InputRule;
use portcullis_telemetry::logging::is_debug;

use self::destination::RequestDestination;
use self::rewrite::Rewritten;
use super::access::AccessProof;
use super::access::certificate::CertificateFields;
use super::context::RequestContext;
use super::debug_log;
use super::fields::{self, FieldWriter};
use super::receive::head::forwards_left;
use super::receive::request::ClientRequest;
use super::receive::visitor::{Underscores, Visitor};
use super::refusal::Refusal;
use super::route::MatchedRoute;
use super::route::matched::OtherReadings;
use super::scripted;
use crate::client::body::RequestBody;
use crate::exchange::headers::X_ORIGINAL_FORWARDED_FOR;
use crate::exchange::headers::client_fields::ClientFields;
use crate::exchange::record::RequestRecord;

/// A request as its backend gets it.
pub struct BackendRequest<'a> {
    pub head: &'a mut Request<RequestBody>,
    pub about_client: Rc<ClientFields>,
    pub destination: RequestDestination,
}

/// The backend of an admitted request, and the changes to its target.
pub struct SelectedRoute {
    destination: RequestDestination,
    rewritten: Option<Box<Rewritten>>,
    certificate: Option<Box<CertificateFields>>,
    readings: Option<Box<OtherReadings>>,
}

impl SelectedRoute {
    #[inline]
    pub fn has_folder(&self) -> bool {
        self.destination.cluster.is_folder
    }

    /// Gets the response of the folder. That must happen before [`prepare`] changes the request.
    pub async fn read_folder(
        &mut self,
        request: &mut ClientRequest<'_>,
        context: &mut RequestContext<'_>,
    ) -> Result<(), Box<Refusal>> {
        let endpoint = self.destination.cluster.endpoints.first();
        if let Some(Endpoint::Folder(folder)) = endpoint.map(|it| &**it) {
            let response = file::respond(folder, request, self, context).await?;
            self.destination.response = Some(Box::new(response));
        }
        Ok(())
    }
}

/// Selects the backend of an admitted request.
#[inline]
pub fn select(
    request: &ClientRequest<'_>,
    matched: MatchedRoute,
    context: &mut RequestContext<'_>,
) -> Result<SelectedRoute, Box<Refusal>> {
    let MatchedRoute {
        route,
        certificate,
        service,
        readings,
    } = matched;

    let scripted = context.scripted.as_deref();
    let selected = destination::choose(request, route, service, scripted, &mut context.record)
        .and_then(|mut destination| {
            let rewritten = destination.plan_rewrite(request, &mut context.scripted)?;
            Ok((destination, rewritten))
        });

    // The response needs its plan even if there is no backend.
    let forwarding = selected
        .as_ref()
        .map(|(destination, _)| &*destination.route);
    context.plan_response(request, forwarding.ok());
    let (destination, rewritten) = selected?;
    Ok(SelectedRoute {
        destination,
        rewritten,
        certificate,
        readings,
    })
}

/// Turns the admitted request into the backend request.
///
/// Everything that depends on the client's request is computed before that request is changed, so
/// that no variable reads what is meant for the backend.
#[inline]
pub fn prepare<'a>(
    request: ClientRequest<'a>,
    selected: SelectedRoute,
    admitted: AccessProof,
    context: &mut RequestContext<'_>,
) -> Result<BackendRequest<'a>, Box<Refusal>> {
    let SelectedRoute {
        destination,
        rewritten,
        certificate,
        readings,
    } = selected;
    let policy = &destination.route.policy;

    // `RequestRules` writes the fields of header rules, authentication and snippets. Most routes
    // have none of these, and skip it.
    let is_configured = policy.headers.is_some() || policy.identifies();
    let configured = (is_configured || context.scripted.is_some())
        .then(|| RequestRules::new(&request, &destination.route, context));
    let mirrors = policy.mirror.as_ref().map(|mirrors| {
        // These are the fields that only the gateway may set. A mirror must not get the client's
        // values for them either.
        let vouched = configured
            .as_ref()
            .map_or(&[][..], |configured| &configured.managed);
        let scripted = context.scripted.as_deref();
        mirror::select(&request, &destination.route, mirrors, vouched, scripted)
    });

    // If the request's CPU allowance ran out above, the results may be wrong and must not be sent.
    Refusal::check_work()?;
    if is_debug() {
        debug_log::forwarded(&request, &destination.route, &destination.cluster, context);
    }

    // From here on, the head is the backend's. The gateway's own fields come first.
    let (head, visitor) = request.into_parts();
    let record = &mut context.record;
    let version = head.version();
    // An empty ID prevents the access log from generating one.
    let log = |id: Option<FieldValue<'_>>| {
        record.set_request_id(id.unwrap_or(HeaderValue::from_static("").as_value()))
    };

    // gRPC metadata may have underscores in its names. Any client can claim the gRPC content type,
    // so the exception also requires an HTTP/2 backend.
    let is_grpc = context.recipient.grpc.is_some() && policy.protocol.is_http2();
    let underscores = if is_grpc {
        Underscores::Allowed
    } else {
        Underscores::BySetting
    };
    let mut about_client =
        visitor.write_forwarding_fields(head.headers_mut(), version, underscores, log);
    if policy.is_nginx {
        write_nginx_fields(&visitor, policy, head, &mut about_client);
    }

    advance_hop(head, record);
    if destination.session.is_some() {
        destination.unwrap_session_header(head.headers_mut());
    }
    if let Some(certificate) = certificate {
        certificate.insert_into(head.headers_mut());
    }

    // If the backend could read the path as another route's, the lower body limit applies.
    let max_body = readings.map_or(policy.max_body, |readings| {
        readings.body_limit(policy.max_body)
    });
    limit_body(head, max_body, record);
    head.body_mut().allow_pause(policy.read_timeout, is_grpc);

    // Header rules can override the gateway's fields, but not the logged-in user.
    if let Some(configured) = configured {
        configured.apply(&admitted, head, &mut about_client);

        // At a waypoint, mesh policies read the claims when the request is sent.
        if let Some(claims) = admitted.claims.clone() {
            head.extensions_mut().insert(claims);
        }
    }
    if policy.authentication.oidc().is_some() {
        write_user_fields(&admitted, head, &mut about_client);
    }

    if let Some(rewritten) = rewritten {
        rewritten.apply(head);
    }
    if destination.is_fallback() {
        policy.address_standby(head.headers_mut());

        // ingress-nginx tells the default backend that it stands in for a Service without endpoints.
        if context.settings.settings.is_nginx() {
            let mut writer = FieldWriter {
                headers: head.headers_mut(),
                about_client: &mut about_client,
            };
            writer.describe_error(&destination.route, StatusCode::SERVICE_UNAVAILABLE);
        }
    }

    // A waypoint passes on what two workloads have agreed to speak.
    if is_grpc && visitor.connection.tunnel.is_none() {
        context.plan.grpc_web = grpc_web::translate(head, max_body);
    }
    // Gateway API mirrors copy the finished request.
    if let Some(mirrors) = mirrors {
        mirrors.send(visitor.connection, head, &about_client);
    }
    Ok(BackendRequest {
        head,
        about_client,
        destination,
    })
}

/// Updates the fields that change with each hop: `Max-Forwards` and the trace context.
#[inline(always)]
fn advance_hop(head: &mut Request<RequestBody>, record: &RequestRecord) {
    if let Some(left) = forwards_left(head) {
        head.headers_mut()
            .insert(MAX_FORWARDS, HeaderValue::from(left.saturating_sub(1)));
    }
    if let Some(trace) = &record.trace {
        trace.propagate(head.headers_mut());
    }
}

/// Writes the fields as ingress-nginx does: behind a proxy, `Host` is the one that the client
/// requested, and `AUTO_HTTP` uses the connection's scheme.
#[inline(never)]
fn write_nginx_fields(
    visitor: &Visitor<'_>,
    policy: &RoutePolicy,
    head: &mut Request<RequestBody>,
    about_client: &mut Rc<ClientFields>,
) {
    // A subrequest's fields come from a route's author, not from a proxy.
    if !visitor.sender.is_peer() {
        return;
    }
    if let Some(host) = visitor.forwarded_host() {
        head.headers_mut().insert(HOST, host);
    }

    // `X-Original-Forwarded-For` has the received value of `forwarded-for-header`.
    let field = &*visitor.settings.settings.forwarded_for_header;
    if !field.eq_ignore_ascii_case("x-forwarded-for") {
        let received = HeaderName::try_from(field)
            .ok()
            .and_then(|name| Some(head.headers().get(name)?.owned()));
        head.headers_mut().remove(X_ORIGINAL_FORWARDED_FOR);
        head.headers_mut()
            .extend(received.map(|value| (X_ORIGINAL_FORWARDED_FOR, value)));
    }

    if policy.protocol == BackendProtocol::ClientScheme {
        *about_client = Rc::new(about_client.on_connection(visitor.connection.tls.is_some()));
    }
}

/// Writes the logged-in user's fields, which only the session may set, and no header rule.
#[inline(never)]
fn write_user_fields(
    admitted: &AccessProof,
    head: &mut Request<RequestBody>,
    about_client: &mut Rc<ClientFields>,
) {
    head.headers_mut().remove_if(fields::is_user_field);
    if let Some(session) = admitted.session() {
        *about_client = session.added_to(about_client);
    }
}

/// Makes reading a body of unknown length fail above the limit.
#[inline]
fn limit_body(head: &mut Request<RequestBody>, max_body: Option<u64>, record: &mut RequestRecord) {
    if head.body().size_hint().exact().is_none() {
        let (body, counted) = take(head.body_mut()).limited(max_body);
        *head.body_mut() = body;
        record.counted = Some(counted);
    }
}

/// A route's header rules, with the variables filled in for one request.
#[derive(Default)]
struct RequestRules {
    /// The fields that the client must not send, in the header or in trailers.
    managed: Vec<HeaderName>,
    /// Rules that were already applied to the header. The fields that they change are removed from
    /// trailers too.
    input: Vec<InputRule>,
    /// `None` removes the field.
    set: Vec<(HeaderName, Option<HeaderValue>)>,
    added: Vec<(HeaderName, HeaderValue)>,
    /// Edits that are applied again after the identity fields are written.
    late_edits: Vec<FieldEdit>,
}

impl RequestRules {
    /// Evaluates the header rules of all layers while the request is still the client's.
    #[inline(never)]
    fn new(request: &ClientRequest<'_>, route: &Route, context: &RequestContext<'_>) -> Box<Self> {
        let scripted = context.scripted.as_deref();
        let policy = &*route.policy;
        let rules = scripted::header_rules(scripted, policy.headers.as_deref());
        let identity = policy.identity_fields().count();
        let count = rules
            .clone()
            .map(|rules| rules.request.len() + rules.added.len())
            .sum::<usize>();
        if !fields::charge_rules(count + identity, request.headers().len()) {
            // The request's CPU allowance is exhausted, so `prepare` refuses the request.
            return Box::default();
        }

        let mut all = Box::new(Self {
            managed: fields::managed_names(policy, rules.clone(), &context.settings.settings),
            late_edits: policy.late_edits.clone(),
            ..Self::default()
        });
        for rules in rules {
            let values = scripted::values(scripted, request, Some(route));
            let values = scripted::values_in(scripted, rules, values);
            let set = rules
                .request
                .iter()
                .map(|(name, text)| (name.clone(), fields::filled(text, &values)));
            all.set.extend(set);
            all.added.extend_from_slice(&rules.added);

            // Input rules are kept only to filter trailers, which need a body.
            if !request.head().body().is_end_stream() {
                all.input.extend_from_slice(&rules.input);
            }
        }

        if let Some(scripted) = scripted {
            all.input.extend_from_slice(&scripted.effects.input);
        }
        all
    }

    /// Removes the client's values for the fields that only the gateway may set, and then writes
    /// the results of the rules and the identity.
    #[inline(never)]
    fn apply(
        self,
        admitted: &AccessProof,
        head: &mut Request<RequestBody>,
        about_client: &mut Rc<ClientFields>,
    ) {
        let Self {
            managed: vouched,
            input,
            set,
            added,
            late_edits,
        } = self;

        let mut writer = FieldWriter {
            headers: head.headers_mut(),
            about_client,
        };
        writer.remove_client_values(&vouched);
        for (name, value) in set {
            writer.set(&name, value);
        }
        for (name, value) in &added {
            writer.append(name, value);
        }

        // The identity overrides the rules, except for the edits of a `RequestHeaderModifier` that
        // comes after the authentication filter.
        let identity = &admitted.identity().0;
        writer.set_all(identity);
        for edit in &late_edits {
            if identity.iter().any(|(name, _)| name == edit.name()) {
                writer.edit(edit);
            }
        }

        // The client must not send the same fields as trailers either. `input` has the
        // `more_set_input_headers` rules, and a request without a body has no trailers.
        let has_reserved_names = !vouched.is_empty() || !input.is_empty();
        if has_reserved_names && !head.body().is_end_stream() {
            let is_managed = move |name: &HeaderName| {
                fields::is_one_of(name, &vouched)
                    || input.iter().any(|rule| fields::is_changed_by(name, rule))
            };
            *head.body_mut() = take(head.body_mut()).without_trailers(is_managed);
        }
    }
}
