//! The `respond` stage: completes every response for the client, whether a backend or the gateway
//! wrote it.
//!
//! A response starts in [`from_backend`], [`refuse`] or [`fail`]. [`replace_error`] and
//! [`redirect`] can substitute another one, and every response ends in [`finish`].

pub mod alt_svc;
pub mod body;
pub mod compression;
pub mod cors;
pub mod counts;
pub mod error_page;
mod expiry;
pub mod grpc_web;
mod logged;
pub mod plan;
mod planning;
mod protocol;
pub mod rules;
pub mod solvers;
mod substitutions;

use std::mem;
use std::time::Instant;

use http::header::{CACHE_CONTROL, EXPIRES, RETRY_AFTER, SET_COOKIE, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, StatusCode};
use http_body::Body;
use portcullis_base::clock;
use portcullis_base::fields::{Fields, Known};
use portcullis_base::message::{Request, Response};
use portcullis_snippets::facts::UpstreamResponse;
use portcullis_telemetry::logging::is_debug;
use portcullis_telemetry::reasons::Reason;

use self::body::RecordedBody;
use self::compression::encoder::BodyEncoder;
use self::compression::{CodingChoice, Compression};
use self::error_page::ErrorPage;
use self::plan::{LoginRole, Recipient};
use super::accel::Accel;
use super::connection::ClientConnection;
use super::context::RequestContext;
use super::debug_log;
use super::receive::target::allows_hsts;
use super::refusal::Refusal;
use super::responses;
use super::route::snippets::error_rules::{self, ErrorReply};
use crate::client::body::RequestBody;
use crate::exchange::headers::{request_id, strip_response};
use crate::exchange::own_cookies::{self, SetCookies};
use crate::exchange::record::RequestRecord;
use crate::upstream::body::ResponseBody;
use crate::upstream::error::UpstreamError;

/// A response that has not passed [`finish`] yet.
type UnfinishedResponse = Response<ResponseBody<RequestBody>>;

/// Builds a response from the gateway itself. `headers` are the request's fields.
#[cold]
pub fn refuse(
    refusal: Refusal,
    headers: &Fields,
    context: &mut RequestContext<'_>,
) -> UnfinishedResponse {
    if refusal.reason == Reason::FixedResponse {
        // A fixed response has an intended status and its own body, so no error page replaces it.
        context.plan.error_page = None;
    } else {
        counts::count_refusal(&context.record, context.recipient.address, &refusal);
    }

    // A maintenance page has a 5xx status, but is no failure.
    if matches!(refusal.reason, Reason::FixedResponse | Reason::Snippet)
        && refusal.status().is_server_error()
        && let Some(route) = &context.record.route
    {
        route.request_stats().observe_configured();
    }

    context.record.set_reason(refusal.reason.name());
    if let Some(id) = request_id::sent(headers) {
        context.record.set_request_id(id);
    }

    let response = match &context.recipient.grpc {
        Some(content_type) => {
            context.record.fail_call(refusal.status());
            refusal.into_grpc_response(content_type)
        }
        None => refusal.into_response(),
    };
    response.map(ResponseBody::from)
}

/// Builds a response from the gateway in place of one that the client must not get.
#[cold]
fn refuse_response(refusal: Refusal, context: &mut RequestContext<'_>) -> UnfinishedResponse {
    if is_debug() {
        debug_log::replaced(&refusal, context);
    }
    refuse(refusal, &Fields::new(), context)
}

/// Applies a snippet's `error_page`, and then `custom-http-errors`.
pub async fn replace_error(
    mut response: UnfinishedResponse,
    context: &mut RequestContext<'_>,
) -> UnfinishedResponse {
    if !context.plan.is_from_backend {
        apply_error_rule(&mut response, context);
    }

    match context.plan.error_page.take() {
        Some(page) if page.replaces(response.status(), context.plan.is_from_backend) => {
            // Boxed, because most responses are not replaced.
            Box::pin(fetch_error_page(page, response, context)).await
        }
        _ => response,
    }
}

/// Replaces the gateway's response with the one from `error_page`. The log keeps the reason for the
/// error.
#[cold]
fn apply_error_rule(response: &mut UnfinishedResponse, context: &mut RequestContext<'_>) {
    let replies = context.plan.error_replies.take();
    let reply = replies.and_then(|replies| error_rules::take(*replies, response.status()));
    let Some((ErrorReply { reply, rules, .. }, status)) = reply else {
        return;
    };

    // A named location has its own header rules, which replace the route's.
    if let Some(rules) = rules {
        context.plan.rules = rules;
    }
    let mut page = reply.into_response().map(ResponseBody::from);
    if let Some(status) = status
        && !page.status().is_redirection()
    {
        *page.status_mut() = status;
    }
    if page.status() == StatusCode::UNAUTHORIZED {
        append_challenges(response.headers(), page.headers_mut());
    }

    context
        .record
        .set_error_page(response.status(), page.status());
    *response = page;

    // `custom-http-errors` must not replace the page again.
    context.plan.error_page = None;
}

/// Copies the error's challenges to its page, because a 401 must have one (RFC 9110, section
/// 15.5.2).
fn append_challenges(error: &Fields, page: &mut Fields) {
    for line in error.get_all(WWW_AUTHENTICATE) {
        page.append(WWW_AUTHENTICATE, line);
    }
}

/// Ends a request whose backend sent `X-Accel-Redirect`, and returns the next request. If there is
/// no redirect to follow, `response` becomes the client's response. `sent` is the request that the
/// backend got.
#[cold]
pub fn redirect(
    response: &mut UnfinishedResponse,
    sent: &mut Request<RequestBody>,
    authority: Option<&HeaderValue>,
    context: &mut RequestContext<'_>,
) -> Option<(Request<RequestBody>, Box<Accel>)> {
    let mut accel = context.accel.take()?;

    // The log line lists the backends of the earlier redirects first.
    if let Some(logged) = context.record.logged_upstreams() {
        logged.earlier.splice(..0, mem::take(&mut accel.logged));
    }

    // gRPC and WebSocket clients cannot read the response to a GET, so their requests are not
    // redirected. Nor is there a redirect to follow if the gateway has already replaced the
    // backend's response.
    let is_stream = context.recipient.grpc.is_some()
        || context.recipient.is_extended_connect
        || response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if let Some(target) = accel.target.take()
        && context.plan.is_from_backend
        && !is_stream
    {
        // A subrequest is not redirected, because the target's response could be mistaken for an
        // approval.
        let next = if context.recipient.sender.accepts_local_response() {
            accel.request(target, sent, authority)
        } else {
            Err(Refusal::new(
                Reason::AccelRedirect,
                "a subrequest cannot be redirected",
            ))
        };
        discard_body(response, context.connection);

        match next {
            Ok(mut request) => {
                hand_over(response, context, &mut accel, &mut request);
                return Some((request, accel));
            }
            Err(refusal) => {
                context.record.discard_upstream(Some(response.status()));

                // The response is now the gateway's own, and the exchange with the backend is over.
                context.plan.is_from_backend = false;
                context.record.guard = None;
                *response = refuse_response(*refusal, context);
            }
        }
    }

    // A refusal by the gateway gets only the cookies of the redirecting responses, so that it is
    // not cached or saved as if it were the file. A 2xx from the gateway, such as a snippet's
    // `return 200`, is the file.
    let is_refusal = !context.plan.is_from_backend && !response.status().is_success();
    accel.complete(response.headers_mut(), is_refusal);
    None
}

/// Moves the state that outlasts a redirected request into `accel` and the `next` request, and
/// completes its log record.
fn hand_over(
    response: &UnfinishedResponse,
    context: &mut RequestContext<'_>,
    accel: &mut Accel,
    next: &mut Request<RequestBody>,
) {
    let cookies = context.plan.auth_service_cookies.as_ref();
    let cookies = cookies.map_or(&[][..], |cookies| &cookies.lines);
    accel.keep(response, cookies, &mut context.record);
    accel.own_cookies = context.own_cookies.take();
    let assigned = context.scripted.as_ref().map(|scripted| &scripted.assigned);
    accel.pass_variables(next, assigned);

    if context.settings.logs_response {
        logged::record(None, context);
    }
    let upstream = context.record.as_upstream(response.status());
    if let Some(logged) = context.record.logged_upstreams() {
        accel.logged = [&logged.earlier[..], &[upstream]].concat();
    }
}

fn discard_body(response: &mut UnfinishedResponse, connection: &ClientConnection) {
    let body = mem::replace(response.body_mut(), ResponseBody::Empty);
    body.discard(&connection.pipeline.worker.deadlines);
}

/// Replaces a 2xx response, which the client would mistake for an open WebSocket (RFC 9110, section
/// 9.3.6). It can come from a backend, an error page or a snippet.
#[cold]
fn to_extended_connect(response: &mut UnfinishedResponse, context: &mut RequestContext<'_>) {
    let status = response.status();
    if status.is_success() {
        let message = format!(
            "the response to the WebSocket handshake was {} instead of 101",
            status.as_u16()
        );
        context.record.discard_upstream(Some(status));
        context.plan.is_from_backend = false;
        let refusal = Refusal::new(Reason::WebSocketNotAccepted, message);
        *response = refuse_response(*refusal, context);
    } else if status == StatusCode::MISDIRECTED_REQUEST {
        // The server refuses the stream instead, and an unsent body would be logged as a broken
        // response.
        *response.body_mut() = ResponseBody::Empty;
    }
}

/// Builds the response to a request for which no backend responded.
#[cold]
pub fn fail(error: &UpstreamError, context: &mut RequestContext<'_>) -> UnfinishedResponse {
    context.record.set_reason(error.name());
    let upstream_status = error.is_backend_fault().then(|| error.status());
    context.record.discard_upstream(upstream_status);

    let (status, message) = (error.status(), error.to_client());
    let response = match &context.recipient.grpc {
        Some(content_type) => {
            context.record.fail_call(status);
            responses::grpc_error(status, &message, content_type)
        }
        None => responses::plain(status, &message),
    };
    response.map(ResponseBody::from)
}

/// Applies the changes that only a backend's response gets. `session` is the affinity field.
pub fn from_backend(
    response: &mut UnfinishedResponse,
    session: Option<Box<(HeaderName, HeaderValue)>>,
    context: &mut RequestContext<'_>,
) {
    context.plan.is_from_backend = true;
    let status = response.status();
    let received = response.version();
    let headers = response.headers_mut();
    strip_response(headers, status);

    if let Some(rules) = &mut context.plan.rules {
        let allowance = &mut context.plan.allowance;
        allowance.meter(|| rules.apply_to_backend_response(headers, &context.record));
    }

    for name in &context.settings.hidden {
        headers.remove(name);
    }
    if let Some(via) = &context.settings.via {
        via.append_to(headers, received);
    }
    if !context.settings.settings.allow_backend_server_header {
        headers.remove(Known::Server);
    }

    // A cookie joins the backend's cookies, but an affinity header must have a single value.
    match session.map(|field| *field) {
        Some((name, cookie)) if name == SET_COOKIE => headers.append(name, cookie),
        Some((name, token)) => headers.insert(name, token),
        None => {}
    }

    // The rules have used up the request's CPU allowance and may have stopped halfway, so the
    // response must not be sent.
    if context.plan.allowance.is_exhausted() {
        context.record.discard_upstream(Some(status));
        context.plan.is_from_backend = false;
        *response = refuse_response(*Refusal::matching_limit(), context);
    }
}

/// Replaces `response` with the default backend's page (`custom-http-errors`). Only
/// `WWW-Authenticate` is kept, and the `Retry-After` from the gateway's own limits.
async fn fetch_error_page(
    page: Box<ErrorPage>,
    mut response: UnfinishedResponse,
    context: &mut RequestContext<'_>,
) -> UnfinishedResponse {
    let status = response.status();
    let connection = context.connection;
    let is_from_backend = context.plan.is_from_backend;

    // As in nginx, the page takes precedence over a redirect.
    if let Some(accel) = &mut context.accel {
        accel.target = None;
    }
    if is_from_backend {
        discard_body(&mut response, connection);
        context.record.discard_upstream(Some(status));
        // The request no longer counts for its backend.
        context.record.guard = None;
    }

    let sent = Instant::now();
    let page = page.request(
        status,
        is_from_backend,
        connection,
        context.settings.retries,
        &mut context.record,
    );
    let mut page = match page.await {
        Some(mut page) => {
            record_page(&page, sent, context);
            context.record.set_error_page(status, page.status());
            from_backend(&mut page, None, context);
            page
        }
        // There is no page, so the gateway's error text stays.
        None if !is_from_backend => return response,
        // The backend's body has already been discarded.
        None => {
            responses::plain(status, "the backend responded with an error").map(ResponseBody::from)
        }
    };

    // A client cannot log in without the original challenge, so that replaces the page's own.
    if page.status() == StatusCode::UNAUTHORIZED && response.headers().contains(WWW_AUTHENTICATE) {
        page.headers_mut().remove(WWW_AUTHENTICATE);
        append_challenges(response.headers(), page.headers_mut());
    }

    // A backend's `Retry-After` is dropped with the rest of its response.
    if !is_from_backend && let Some(wait) = response.headers().get(RETRY_AFTER) {
        page.headers_mut().insert(RETRY_AFTER, wait);
    }
    page
}

/// Records the default backend as one more upstream, for variables and for the access log.
fn record_page(page: &UnfinishedResponse, sent: Instant, context: &mut RequestContext<'_>) {
    let upstream = UpstreamResponse {
        duration: Some(sent.elapsed()),
        ..context.record.as_upstream(page.status())
    };
    if let Some(rules) = &mut context.plan.rules {
        rules.keep_page(upstream, page.headers());
    }
    if let Some(logged) = context.record.logged_upstreams() {
        logged.page = Some(upstream);
    }
}

/// Completes the head, and hands the log record to the body, which writes it when it ends.
#[inline]
pub fn finish(
    mut response: UnfinishedResponse,
    mut context: RequestContext<'_>,
) -> Response<RecordedBody> {
    if context.recipient.is_extended_connect {
        to_extended_connect(&mut response, &mut context);
    }

    // The gateway's fields come first, so that header rules can change them.
    let status = response.status();
    add_fields(status, response.headers_mut(), &context);

    // Header rules, CORS and the gateway's own responses can write fields that the client's HTTP
    // version or the status does not allow.
    let is_configured = context.plan.rules.is_some()
        || context.plan.cors.is_some()
        || !context.plan.is_from_backend;
    let mut compression = context.settings.compression.as_ref();
    // Otherwise the head is already valid: it has passed the parser and `strip_response`. Only a
    // 426 still has `Upgrade`, which not every HTTP version allows.
    if is_configured || status == StatusCode::UPGRADE_REQUIRED {
        if let Some(rules) = &mut context.plan.rules {
            let allowance = &mut context.plan.allowance;
            allowance.meter(|| rules.apply(&mut response, &context.record));
            compression = rules.compression.as_ref().or(compression);
        }
        protocol::make_legal(status, response.headers_mut(), context.recipient.version);
    }

    // The client's cache cannot vary by the `Client-Cert` fields, which only the gateway sends.
    if context.plan.may_vary_by_certificate {
        super::access::certificate::widen_vary(response.headers_mut());
    }

    // If the gateway has an OIDC login, no response may set its cookies, and one that is meant for
    // a single browser must not be cached.
    if context.plan.login_role != LoginRole::None {
        protect_login(response.headers_mut(), context.plan.login_role);
    }

    // A gRPC-Web body is never compressed, because it is translated after the encoder.
    let mut web = None;
    if let Some(content_type) = &context.recipient.grpc {
        context.record.set_call_head(status, response.headers());
        if let Some(dialect) = context.plan.grpc_web
            && grpc_web::translate_head(response.headers_mut(), dialect, content_type)
        {
            web = Some(dialect);
            compression = None;
        }
    }

    context.record.set_response(status, response.headers());
    let encoder = match compression {
        Some(compression) if !context.record.is_without_body() => start_encoder(
            compression,
            &mut response,
            context.recipient.coding,
            context.connection,
            &context.record,
        ),
        _ => None,
    };
    if context.settings.logs_response {
        // The length of a compressed body is not known yet.
        let length = match encoder {
            Some(_) => None,
            None => response.body().size_hint().exact(),
        };
        logged::record(Some((response.headers(), length)), &mut context);
    }

    // These come last, so that neither a header rule nor the access log can read a session.
    append_login_cookies(&mut response, &context);
    let mut response = response.map(|body| RecordedBody::new(body, encoder, context.record));
    if let Some(dialect) = web {
        response.body_mut().translate_to(dialect);
    }
    response
}

/// Returns an encoder if the response can be compressed and its namespace has the memory for one.
#[inline]
fn start_encoder(
    compression: &Compression,
    response: &mut UnfinishedResponse,
    coding: Option<CodingChoice>,
    connection: &ClientConnection,
    record: &RequestRecord,
) -> Option<Box<BodyEncoder>> {
    let reserve = |size, fallback| {
        let route = record.route.as_ref();
        let namespace = route.map(|route| route.owner.namespace.clone());
        let budgets = &connection.pipeline.worker.budgets;
        budgets.take_encoder(&namespace.unwrap_or_default(), size, fallback)
    };

    let length = response.body().size_hint().exact();
    compression.apply(response, coding, length, reserve)
}

#[inline]
fn append_login_cookies(response: &mut UnfinishedResponse, context: &RequestContext<'_>) {
    if let Some(filtering) = &context.filtering {
        for renewed in &filtering.renewed {
            // A slow response must not overwrite the cookie of a later renewal.
            if clock::for_credentials() > renewed.until {
                continue;
            }
            for line in &renewed.cookies.0 {
                response.headers_mut().append(SET_COOKIE, line);
            }
        }
    }

    if !context.plan.is_from_backend
        && let Some(SetCookies(lines)) = response.extensions_mut().remove()
    {
        for line in lines {
            response.headers_mut().append(SET_COOKIE, line);
        }
    }
}

/// Removes forged login cookies, and keeps the login's responses out of caches. This runs after
/// everything that a backend or the configuration can do to a response.
#[inline(never)]
fn protect_login(headers: &mut Fields, role: LoginRole) {
    own_cookies::remove_planted(headers);
    if role == LoginRole::Responds {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // A CDN prefers its own field to `Cache-Control`.
        let is_for_caches =
            |name: &str| name.ends_with("-cache-control") || name == "surrogate-control";
        headers.remove_if(|name| name == EXPIRES || is_for_caches(name.as_str()));
    }
}

/// Adds the fields of authentication services, CORS, HSTS, `Alt-Svc` and `Server`.
fn add_fields(status: StatusCode, headers: &mut Fields, context: &RequestContext<'_>) {
    let settings = context.settings;

    // As with nginx's `add_header`, only some statuses get the cookies unless
    // `auth-always-set-cookie` is set.
    if let Some(cookies) = &context.plan.auth_service_cookies
        && (cookies.for_all_statuses || rules::gets_added_headers(status))
    {
        for line in &cookies.lines {
            headers.append(SET_COOKIE, line);
        }
    }

    if let Some(filtering) = &context.filtering {
        // These are the fields from `ExternalAuth` filters. All removals come first, so that the
        // filters' lines do not replace each other. A filter's cookie never replaces the backend's
        // cookies.
        for field in &filtering.for_client {
            if !field.appends && field.name != SET_COOKIE {
                headers.remove(&field.name);
            }
        }
        for field in &filtering.for_client {
            headers.append(&field.name, &field.value);
        }
    }

    if let Some(cors) = &context.plan.cors {
        cors.replace_response_fields(headers);
    }

    // HSTS is only for TLS connections, and not for development names, which browsers would then
    // refuse over plain HTTP.
    if let Some(hsts) = &settings.hsts
        && may_send_hsts(context.connection, &context.recipient)
    {
        headers.insert(Known::StrictTransportSecurity, hsts);
    }

    // Clients must ignore `Alt-Svc` in a 421 (RFC 7838, section 6).
    if let Some(port) = context.recipient.http3_port
        && let Some(alt_svc) = &settings.alt_svc
        && status != StatusCode::MISDIRECTED_REQUEST
    {
        alt_svc.insert_into(headers, port);
    }

    // A `Server` field that is still here is the backend's, which `allow-backend-server-header` has
    // kept.
    if settings.settings.server_tokens && !headers.contains(Known::Server) {
        headers.insert(Known::Server, HeaderValue::from_static("portcullis"));
    }
}

#[inline]
fn may_send_hsts(connection: &ClientConnection, recipient: &Recipient) -> bool {
    let Some(tls) = &connection.tls else {
        return false;
    };
    // A certificate from the local CA marks a development name, whatever its domain.
    if tls.certificate.pair.local_root.is_some() {
        return false;
    }

    recipient
        .allows_hsts
        .unwrap_or_else(|| connection.sni().is_some_and(allows_hsts))
}
