//! Stage `respond`: completes every response for the client, whether a backend or the gateway wrote it.

pub mod alt_svc;
pub mod body;
pub mod compression;
pub mod cors;
pub mod counts;
pub mod error_page;
mod expiry;
mod logged;
pub mod plan;
mod planning;
mod protocol;
pub mod rules;
mod substitutions;

use std::mem;
use std::time::Instant;

use http::header::{
    CACHE_CONTROL, EXPIRES, RETRY_AFTER, SERVER, SET_COOKIE, STRICT_TRANSPORT_SECURITY,
    WWW_AUTHENTICATE,
};
use http::{HeaderName, HeaderValue, StatusCode};
use http_body::Body;
use portcullis_base::clock;
use portcullis_base::fields::Fields;
use portcullis_base::message::{Request, Response};
use portcullis_snippets::facts::Upstream;
use portcullis_telemetry::reasons::Reason;

use self::body::RecordedBody;
use self::error_page::ErrorPage;
use self::plan::LoginRole;
use super::accel::Accel;
use super::context::RequestContext;
use super::receive::target::allows_hsts;
use super::refusal::Refusal;
use super::responses;
use super::route::snippets::error_rules::{self, ErrorReply};
use crate::client::body::RequestBody;
use crate::exchange::headers::{request_id, strip_response};
use crate::exchange::own_cookies::{self, SetCookies};
use crate::upstream::body::ResponseBody;
use crate::upstream::error::UpstreamError;

type Unfinished = Response<ResponseBody<RequestBody>>;

/// A response of the gateway itself. `headers` are those of the request.
#[cold]
pub fn refuse(refusal: Refusal, headers: &Fields, context: &mut RequestContext<'_>) -> Unfinished {
    if refusal.reason == Reason::FixedResponse {
        // Its status is intended, and its body is the page.
        context.plan.error_page = None;
    } else {
        counts::count_refusal(&context.record, context.recipient.address, &refusal);
    }
    context.record.set_reason(refusal.reason.name());
    if let Some(id) = request_id::sent(headers) {
        context.record.set_request_id(id);
    }
    refusal
        .into_response(context.recipient.grpc.as_ref())
        .map(ResponseBody::from)
}

/// Applies `error_page` of a snippet, and then `custom-http-errors`.
pub async fn replace_error(
    mut response: Unfinished,
    context: &mut RequestContext<'_>,
) -> Unfinished {
    if !context.plan.is_from_backend {
        apply_error_rule(&mut response, context);
    }
    match context
        .plan
        .error_page
        .take()
        .filter(|page| page.replaces(response.status(), context.plan.is_from_backend))
    {
        // Boxed, because most responses stay.
        Some(page) => Box::pin(replace(page, response, context)).await,
        None => response,
    }
}

/// Replaces a response of the gateway with that of `error_page`. The log keeps the reason of the error.
#[cold]
fn apply_error_rule(response: &mut Unfinished, context: &mut RequestContext<'_>) {
    let reply = context
        .plan
        .error_replies
        .take()
        .and_then(|replies| error_rules::take(*replies, response.status()));
    let Some((ErrorReply { reply, rules, .. }, status)) = reply else {
        return;
    };
    context.plan.rules = rules.unwrap_or(context.plan.rules.take());
    let mut page = reply.into_response(None).map(ResponseBody::from);
    if let Some(status) = status.filter(|_| !page.status().is_redirection()) {
        *page.status_mut() = status;
    }
    if page.status() == StatusCode::UNAUTHORIZED {
        response
            .headers()
            .get_all(WWW_AUTHENTICATE)
            .for_each(|it| page.headers_mut().append(WWW_AUTHENTICATE, it));
    }
    (*response, context.plan.error_page) = (page, None);
}

/// Ends a request whose backend sent `X-Accel-Redirect`, and returns the next one. Without a redirect that can be
/// followed, `response` becomes the one for the client. `sent` is the request that the backend got.
#[cold]
pub fn redirect(
    response: &mut Unfinished,
    sent: &mut Request<RequestBody>,
    authority: Option<&HeaderValue>,
    context: &mut RequestContext<'_>,
) -> Option<(Request<RequestBody>, Box<Accel>)> {
    let mut accel = context.accel.take()?;
    if let Some(logged) = context.record.logged_upstreams() {
        logged.earlier.splice(..0, mem::take(&mut accel.logged));
    }
    // These clients cannot read the response to a GET.
    let is_stream = context.recipient.grpc.is_some()
        || context.recipient.is_extended_connect
        || response.status() == StatusCode::SWITCHING_PROTOCOLS;
    if let Some(target) = accel
        .target
        .take()
        .filter(|_| context.plan.is_from_backend && !is_stream)
    {
        let next = match context.recipient.sender.takes_substitutes() {
            true => accel.request(target, sent, authority),
            false => Err(Refusal::new(
                Reason::AccelRedirect,
                "a subrequest cannot be redirected",
            )),
        };
        mem::replace(response.body_mut(), ResponseBody::Empty)
            .discard(&context.connection.pipeline.worker.deadlines);
        match next {
            Ok(mut request) => {
                let cookies = context
                    .plan
                    .auth_service_cookies
                    .as_ref()
                    .map_or(&[][..], |cookies| &cookies.lines);
                accel.keep(response, cookies, &mut context.record);
                accel.own_cookies = context.own_cookies.take();
                accel.pass_variables(
                    &mut request,
                    context.scripted.as_ref().map(|it| &it.assigned),
                );
                if context.settings.logs_response {
                    logged::record(None, context);
                }
                let upstream = context.record.as_upstream(response.status());
                if let Some(logged) = context.record.logged_upstreams() {
                    accel.logged = [&logged.earlier[..], &[upstream]].concat();
                }
                return Some((request, accel));
            }
            Err(refusal) => {
                context.record.discard_upstream(Some(response.status()));
                (context.plan.is_from_backend, context.record.guard) = (false, None);
                *response = refuse(*refusal, &Fields::new(), context);
            }
        }
    }
    let is_refusal = !context.plan.is_from_backend && !response.status().is_success();
    accel.complete(response.headers_mut(), is_refusal);
    None
}

/// Replaces a 2xx response, which the client would take for an open WebSocket (RFC 9110, section 9.3.6). It can come
/// from a backend, an error page or a snippet.
#[cold]
fn to_extended_connect(response: &mut Unfinished, context: &mut RequestContext<'_>) {
    let status = response.status();
    if status.is_success() {
        let message = format!(
            "the response to the WebSocket handshake was {} instead of 101",
            status.as_u16()
        );
        context.record.discard_upstream(Some(status));
        context.plan.is_from_backend = false;
        *response = refuse(
            *Refusal::new(Reason::WebSocketNotAccepted, message),
            &Fields::new(),
            context,
        );
    } else if status == StatusCode::MISDIRECTED_REQUEST {
        // The server refuses the stream instead, and an unsent body would be logged as a broken response.
        *response.body_mut() = ResponseBody::Empty;
    }
}

/// The response to a request for which no backend responded.
#[cold]
pub fn fail(error: &UpstreamError, context: &mut RequestContext<'_>) -> Unfinished {
    tracing::debug!(client = %context.connection.peer, %error, "request failed");
    context.record.set_reason(error.name());
    context
        .record
        .discard_upstream(error.is_of_backend().then(|| error.status()));
    responses::failure(
        error.status(),
        &error.to_client(),
        context.recipient.grpc.as_ref(),
    )
    .map(ResponseBody::from)
}

pub fn from_backend(
    response: &mut Unfinished,
    session: Option<Box<(HeaderName, HeaderValue)>>,
    context: &mut RequestContext<'_>,
) {
    context.plan.is_from_backend = true;
    let status = response.status();
    let received = response.version();
    let headers = response.headers_mut();
    strip_response(headers, status);
    if let Some(rules) = &mut context.plan.rules {
        context
            .plan
            .allowance
            .meter(|| rules.apply_to_backend_response(headers, &context.record));
    }
    for name in &context.settings.hidden {
        headers.remove(name);
    }
    if let Some(via) = &context.settings.via {
        via.append_to(headers, received);
    }
    if !context.settings.settings.allow_backend_server_header {
        headers.remove(SERVER);
    }
    match session.map(|field| *field) {
        Some((name, cookie)) if name == SET_COOKIE => headers.append(name, cookie),
        Some((name, token)) => headers.insert(name, token),
        None => {}
    }
    if context.plan.allowance.is_exhausted() {
        context.record.discard_upstream(Some(status));
        context.plan.is_from_backend = false;
        *response = refuse(*Refusal::matching_limit(), &Fields::new(), context);
    }
}

/// Replaces `response` with that of the default backend (`custom-http-errors`). Only `WWW-Authenticate` is kept.
async fn replace(
    page: Box<ErrorPage>,
    mut response: Unfinished,
    context: &mut RequestContext<'_>,
) -> Unfinished {
    let status = response.status();
    let connection = context.connection;
    let is_from_backend = context.plan.is_from_backend;
    // As in nginx, the page takes precedence over a redirect.
    context
        .accel
        .iter_mut()
        .for_each(|accel| accel.target = None);
    if is_from_backend {
        mem::replace(response.body_mut(), ResponseBody::Empty)
            .discard(&connection.pipeline.worker.deadlines);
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
            let upstream = Upstream {
                duration: Some(sent.elapsed()),
                ..context.record.as_upstream(page.status())
            };
            if let Some(rules) = &mut context.plan.rules {
                rules.keep_page(upstream, page.headers());
            }
            if let Some(logged) = context.record.logged_upstreams() {
                logged.page = Some(upstream);
            }
            from_backend(&mut page, None, context);
            page
        }
        // Keep the error text of the gateway.
        None if !is_from_backend => return response,
        None => {
            responses::plain(status, "the backend responded with an error").map(ResponseBody::from)
        }
    };
    if page.status() == StatusCode::UNAUTHORIZED && response.headers().contains(WWW_AUTHENTICATE) {
        page.headers_mut().remove(WWW_AUTHENTICATE);
        for line in response.headers().get_all(WWW_AUTHENTICATE) {
            page.headers_mut().append(WWW_AUTHENTICATE, line);
        }
    }
    if let Some(wait) = response
        .headers()
        .get(RETRY_AFTER)
        .filter(|_| !is_from_backend)
    {
        page.headers_mut().insert(RETRY_AFTER, wait);
    }
    page
}

#[inline]
pub fn finish(mut response: Unfinished, mut context: RequestContext<'_>) -> Response<RecordedBody> {
    if context.recipient.is_extended_connect {
        to_extended_connect(&mut response, &mut context);
    }
    let status = response.status();
    add_fields(status, response.headers_mut(), &context);
    let is_configured = context.plan.rules.is_some()
        || context.plan.cors.is_some()
        || !context.plan.is_from_backend;
    let mut compression = context.settings.compression.as_ref();
    // The rest of the head of a backend has passed its parser and `strip_response`.
    if is_configured || status == StatusCode::UPGRADE_REQUIRED {
        if let Some(rules) = &mut context.plan.rules {
            context
                .plan
                .allowance
                .meter(|| rules.apply(&mut response, &context.record));
            compression = rules.compression.as_ref().or(compression);
        }
        protocol::make_legal(status, response.headers_mut(), context.recipient.version);
    }
    if context.plan.login_role != LoginRole::None {
        protect_login(response.headers_mut(), context.plan.login_role);
    }
    context.record.set_response(status, response.headers());
    let encoder = match compression {
        Some(compression) if !context.record.is_without_body() => {
            let length = response.body().size_hint().exact();
            compression.apply(
                &mut response,
                context.recipient.coding,
                length,
                |size, fallback| {
                    let namespace = context
                        .record
                        .route
                        .as_ref()
                        .map(|route| route.owner.namespace.clone());
                    let budgets = &context.connection.pipeline.worker.budgets;
                    budgets.take_encoder(&namespace.unwrap_or_default(), size, fallback)
                },
            )
        }
        _ => None,
    };
    if context.settings.logs_response {
        let length = response
            .body()
            .size_hint()
            .exact()
            .filter(|_| encoder.is_none());
        logged::record(Some((response.headers(), length)), &mut context);
    }
    if let Some(filtering) = &context.filtering {
        let current = filtering
            .renewed
            .iter()
            .filter(|it| clock::seconds() <= it.until);
        current
            .flat_map(|it| &it.cookies.0)
            .for_each(|line| response.headers_mut().append(SET_COOKIE, line));
    }
    if !context.plan.is_from_backend
        && let Some(SetCookies(lines)) = response.extensions_mut().remove()
    {
        lines
            .into_iter()
            .for_each(|line| response.headers_mut().append(SET_COOKIE, line));
    }
    response.map(|body| RecordedBody::new(body, encoder, context.record))
}

/// Follows all that a backend or the configuration can do to a response.
#[inline(never)]
fn protect_login(headers: &mut Fields, role: LoginRole) {
    own_cookies::remove_planted(headers);
    if role == LoginRole::Responds {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // A CDN prefers its own field.
        let is_for_caches =
            |name: &str| name.ends_with("-cache-control") || name == "surrogate-control";
        headers.remove_if(|name| name == EXPIRES || is_for_caches(name.as_str()));
    }
}

fn add_fields(status: StatusCode, headers: &mut Fields, context: &RequestContext<'_>) {
    let connection = context.connection;
    let settings = context.settings;
    if let Some(cookies) = &context.plan.auth_service_cookies
        && (cookies.for_all_statuses || rules::is_usual(status))
    {
        cookies
            .lines
            .iter()
            .for_each(|line| headers.append(SET_COOKIE, line));
    }
    if let Some(filtering) = &context.filtering {
        let fields = &filtering.for_client;
        let replacing = fields
            .iter()
            .filter(|(name, _, appends)| !appends && name != SET_COOKIE);
        replacing.for_each(|(name, ..)| headers.remove(name));
        fields
            .iter()
            .for_each(|(name, value, _)| headers.append(name, value));
    }
    if let Some(cors) = &context.plan.cors {
        cors.mark(headers);
    }
    // A certificate of the local CA marks a development name, whatever its domain.
    if let Some(hsts) = &settings.hsts
        && connection
            .tls
            .as_ref()
            .is_some_and(|tls| tls.certificate.pair.local_root.is_none())
        && context
            .recipient
            .allows_hsts
            .unwrap_or_else(|| connection.sni().is_some_and(allows_hsts))
    {
        headers.insert(STRICT_TRANSPORT_SECURITY, hsts);
    }
    if let Some(port) = context.recipient.http3_port
        && let Some(alt_svc) = &settings.alt_svc
        && status != StatusCode::MISDIRECTED_REQUEST
    {
        alt_svc.insert_into(headers, port);
    }
    if settings.settings.server_tokens && !headers.contains(SERVER) {
        headers.insert(SERVER, HeaderValue::from_static("portcullis"));
    }
}
