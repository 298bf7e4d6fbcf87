//! External authentication (`auth-url`): a service receives the header of the request and allows or denies it.

use std::rc::Rc;

use http::header::{
    CONTENT_LENGTH, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
    SET_COOKIE, WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};

use super::login_cache::{CacheKey, LoginResponse};
use super::verdict::{Challenge, Identity, Verdict};
use crate::proxy::client::body::RequestBody;
use crate::proxy::exchange::headers::joined;
use crate::proxy::pipeline::context::{LoginCookies, RequestContext};
use crate::proxy::pipeline::fields::{OutgoingFields, filled};
use crate::proxy::pipeline::receive::request::ClientRequest;
use crate::proxy::pipeline::refusal::Refusal;
use crate::proxy::pipeline::route::Matched;
use crate::proxy::pipeline::scripted;
use crate::proxy::pipeline::subrequest::{self, Outgoing, Receiver};
use crate::snapshot::external_auth::ExternalAuth;
use crate::snapshot::subrequests::{Fault, Purpose, is_same_resource};
use crate::telemetry::reasons::Reason;

const X_SENT_FROM: HeaderName = HeaderName::from_static("x-sent-from");
/// The value of ingress-nginx, by which services such as Authelia recognize its fields.
const SENDER: &str = "nginx-ingress-controller";

/// Without these, a cached response is complete and holds for every request.
const CONDITIONS: [HeaderName; 6] =
    [IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE];

pub async fn check(
    request: &ClientRequest<'_>,
    matched: &Matched,
    auth: &ExternalAuth,
    context: &mut RequestContext<'_>,
) -> Verdict {
    let response = response_for(request, matched, auth).await;
    if let Some(id) = request.subrequest_id() {
        context.record.set_request_id(id);
    }
    let LoginResponse { status, headers } = &*match response {
        Ok(response) => response,
        Err(refusal) => return Verdict::Unavailable(refusal),
    };
    let lines =
        |name: &HeaderName| headers.get_all(name).iter().filter(|it| !it.is_empty()).cloned().collect();
    if headers.contains_key(SET_COOKIE) {
        let cookies = LoginCookies { lines: lines(&SET_COOKIE), for_all_statuses: auth.always_set_cookie };
        context.login_cookies = Some(Box::new(cookies));
    }
    assign_variables(headers, matched, context);
    match *status {
        status if status.is_success() => {
            let named = |name: &HeaderName| {
                lines(name).into_iter().map(|line| (name.clone(), line)).collect::<Vec<_>>()
            };
            Verdict::Allow(Identity(auth.response_fields.iter().flat_map(named).collect()))
        }
        StatusCode::UNAUTHORIZED => Verdict::Challenge(Challenge {
            lines: lines(&WWW_AUTHENTICATE),
            sign_in: auth.sign_in.as_ref().and_then(|page| filled(page, &request.values())),
        }),
        StatusCode::FORBIDDEN => {
            Verdict::Deny(Refusal::new(Reason::Forbidden, "access denied by the authentication service"))
        }
        _ => Verdict::Unavailable(unavailable()),
    }
}

/// From the cache, or else from the service.
async fn response_for(
    request: &ClientRequest<'_>,
    matched: &Matched,
    auth: &ExternalAuth,
) -> Result<Rc<LoginResponse>, Box<Refusal>> {
    let connection = request.visitor().connection;
    let (cache, deadlines) = (&connection.pipeline.login_cache, &connection.pipeline.worker.deadlines);
    let url = url_for(request, auth)?;
    let key =
        auth.cache.as_ref().and_then(|cache| CacheKey::new(cache, &matched.route, &url, &request.values()));
    if let Some(known) = key.as_ref().and_then(|key| cache.get(key, request.headers(), deadlines.now())) {
        return Ok(known);
    }
    // Through a load balancer, a subrequest comes back as the request of a visitor.
    let is_returned = request.headers().get(X_SENT_FROM).is_some_and(|sender| sender == SENDER);
    if is_returned && is_same_resource(&url, &request.url()) {
        return Err(misconfigured(Fault::Loop));
    }
    let (receiver, outgoing) = subrequest_for(request, matched, auth, &url)?;
    let head = receiver.send(outgoing, request.visitor().settings.retries).await.map_err(|error| {
        // The query can contain credentials of the client.
        let (host, path) = (url.host().unwrap_or_default(), url.path());
        tracing::debug!(client = %connection.peer, host, path, %error, "authentication service failed");
        unavailable()
    })?;
    let response = Rc::new(LoginResponse { status: head.status, headers: head.headers });
    if let Some((key, rules)) = key.zip(auth.cache.as_ref()) {
        cache.put(key, rules, &response, request.headers(), deadlines.now());
    }
    Ok(response)
}

/// Fails if the configuration gives the subrequest no receiver. Sends nothing.
pub fn check_login_route(request: &ClientRequest<'_>, matched: &Matched) -> Result<(), Box<Refusal>> {
    let Some(auth) = &matched.route.policy.external_auth else { return Ok(()) };
    subrequest_for(request, matched, auth, &url_for(request, auth)?).map(drop)
}

fn url_for(request: &ClientRequest<'_>, auth: &ExternalAuth) -> Result<Uri, Box<Refusal>> {
    auth.url.fill(&request.url()).and_then(|url| url.parse().ok()).ok_or_else(unavailable)
}

fn subrequest_for(
    request: &ClientRequest<'_>,
    matched: &Matched,
    auth: &ExternalAuth,
    url: &Uri,
) -> Result<(Receiver, Outgoing), Box<Refusal>> {
    let (target, fields) = (subrequest::target_of(url), fields_for(request, matched, auth, url));
    let outgoing = Outgoing { method: auth.method.clone(), target, fields, body: RequestBody::Empty };
    let receiver =
        Receiver::find(request, &matched.route, Purpose::Login(&auth.url), &auth.server, url, &outgoing);
    Ok((receiver.map_err(misconfigured)?, outgoing))
}

/// The fields that ingress-nginx sends. Each replaces that of the client, also if it has no value.
fn fields_for(
    request: &ClientRequest<'_>,
    matched: &Matched,
    auth: &ExternalAuth,
    url: &Uri,
) -> OutgoingFields {
    let (mut fields, values) = (request.copy_fields(), request.values());
    if let Some(certificate) = &matched.certificate {
        certificate.insert_into(&mut fields.headers);
    }
    fields.headers.remove(CONTENT_LENGTH);
    if auth.cache.is_some() {
        CONDITIONS.iter().for_each(|name| _ = fields.headers.remove(name));
    }
    let text = |text: &str| HeaderValue::from_str(text).ok();
    let scheme = if values.https { "https" } else { "http" };
    let return_to = auth.request_redirect.as_ref().and_then(|to| filled(to, &values));
    let mut writer = fields.writer();
    for (name, value) in [
        ("host", subrequest::host_field(url, &request.visitor().settings.settings)),
        ("x-original-url", text(&format!("{scheme}://{}{}", values.http_host, values.target))),
        ("x-original-uri", text(values.target)),
        ("x-original-method", text(values.method.as_str())),
        ("x-auth-request-redirect", return_to.or_else(|| text(values.target))),
        ("x-sent-from", text(SENDER)),
        // Services that also work behind other gateways decide by these.
        ("x-forwarded-uri", None),
        ("x-forwarded-method", None),
    ] {
        writer.set(&HeaderName::from_static(name), value);
    }
    for (name, value) in &auth.request_fields {
        writer.set(name, filled(value, &values));
    }
    fields
}

/// `auth_request_set`.
fn assign_variables(headers: &HeaderMap, matched: &Matched, context: &mut RequestContext<'_>) {
    let rules = scripted::header_rules(context.scripted.as_deref(), matched.route.policy.headers.as_deref());
    let variables = rules.flat_map(|rules| &rules.login_variables);
    let values: Vec<_> =
        variables.map(|(name, field)| (name.clone(), joined(headers, field, b", "))).collect();
    for (name, value) in values {
        let value = value.map(|value| value.as_bytes().to_vec()).unwrap_or_default();
        context.scripted.get_or_insert_default().assigned.set(&name, value);
    }
}

/// Denies the request if the service does not respond or its status is unexpected.
fn unavailable() -> Box<Refusal> {
    Refusal::new(
        Reason::AuthUnavailable,
        "the authentication service is unavailable or sent an unexpected response",
    )
}

fn misconfigured(fault: Fault) -> Box<Refusal> {
    match fault {
        Fault::Loop => {
            Refusal::new(Reason::SubrequestLoop, "the route of auth-url requires the same authentication")
        }
        Fault::NoRoute | Fault::Displaced => {
            Refusal::new(Reason::SubrequestUnrouted, "no route may receive the request for auth-url")
        }
    }
}
