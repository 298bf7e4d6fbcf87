//! External authentication (`auth-url`): a service receives the request header and allows or denies
//! the request.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use http::header::{
    CONTENT_LENGTH, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
    LOCATION, RANGE, SET_COOKIE, WWW_AUTHENTICATE,
};
use http::{HeaderName, HeaderValue, StatusCode, Uri};
use portcullis_base::fields::{FieldValue, Fields};
use portcullis_base::work;
use portcullis_snapshot::access::external_auth::ExternalAuth;
use portcullis_snapshot::access::oidc::USER_FIELDS;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::subrequests::{
    ResolutionError, SubrequestPurpose, is_same_resource,
};
use portcullis_snippets::facts::{ResponseValues, UpstreamResponse};
use portcullis_snippets::request_text::RequestValues;
use portcullis_snippets::script::{Run, ScriptEffects, ScriptOutcome};
use portcullis_snippets::variables::choices::{Choices, ReadingForm};
use portcullis_telemetry::reasons::Reason;

use super::auth_service_cache::{AuthServiceResponse, CacheKey};
use super::outcome::{AuthChallenge, IdentityFields, RuleOutcome};
use super::token;
use crate::client::body::RequestBody;
use crate::pipeline::context::RequestContext;
use crate::pipeline::fields::{OutgoingFields, RULE_COST, charge_rules, filled};
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::receive::target::with_query;
use crate::pipeline::refusal::Refusal;
use crate::pipeline::respond::plan::{AuthServiceCookies, ResponsePlan};
use crate::pipeline::route::MatchedRoute;
use crate::pipeline::scripted::{self, SnippetState};
use crate::pipeline::subrequest::{self, OutgoingSubrequest, SubrequestError, SubrequestReceiver};
use crate::upstream::error::{FailureReason, UpstreamError};

const X_SENT_FROM: HeaderName = HeaderName::from_static("x-sent-from");
/// The value that ingress-nginx sends, by which services such as Authelia recognize its fields.
const SENDER: &str = "nginx-ingress-controller";

/// The conditional and range fields. Without them, a cached response is complete and valid for
/// every request.
const CONDITIONS: [HeaderName; 6] = [
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
];

/// The identity fields that earlier rules have verified.
type VerifiedFields = [(HeaderName, HeaderValue)];

/// Gets the service's decision, and keeps its cookies and the variables that its response sets.
pub async fn check(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    auth: &ExternalAuth,
    known: &VerifiedFields,
    context: &mut RequestContext<'_>,
) -> RuleOutcome {
    let snippet_status = run_snippet(request, &matched.route, auth, &mut context.scripted);

    // A `return` in `auth-snippet` replaces the call, unless the snippet ran out of work allowance,
    // the request's CPU budget. Its result may then be wrong.
    let response = match snippet_status {
        Some(status) => Refusal::check_work().map(|()| {
            Rc::new(AuthServiceResponse {
                status,
                headers: Fields::new(),
            })
        }),
        None => response_for(request, matched, auth, known, context.scripted.as_deref()).await,
    };
    if let Some(id) = request.subrequest_id() {
        context.record.set_request_id(id);
    }
    let response = match response {
        Ok(response) => response,
        Err(refusal) => return RuleOutcome::Unavailable(refusal),
    };
    let AuthServiceResponse { status, headers } = &*response;

    if headers.contains(SET_COOKIE) {
        keep_cookies(headers, auth, &mut context.plan);
    }

    // nginx evaluates the variables in the subrequest, so they describe the service's response. If
    // a `return` has replaced the call, there was no upstream.
    let service = snippet_status.is_none().then_some(UpstreamResponse {
        is_retried: false,
        status: *status,
        address: None,
        duration: None,
    });
    let response_values = ResponseValues {
        status: Some(*status),
        sent: Some(headers),
        upstreams: service.as_slice(),
        upstream_fields: Some(headers),
        ..ResponseValues::default()
    };
    assign_variables(
        request,
        &matched.route,
        auth,
        &response_values,
        &mut context.scripted,
    );

    let values = scripted::values(context.scripted.as_deref(), request, Some(&matched.route));
    let is_nginx = request.visitor().settings.settings.is_nginx();
    to_outcome(&response, auth, &values, is_nginx)
}

/// Plans the service's `Set-Cookie` lines for the response, after any from the Gateway's service.
fn keep_cookies(headers: &Fields, auth: &ExternalAuth, plan: &mut ResponsePlan) {
    let earlier = plan.auth_service_cookies.take();
    let mut all = earlier.map(|cookies| cookies.lines).unwrap_or_default();
    all.extend(lines(headers, &SET_COOKIE));
    plan.auth_service_cookies = Some(Box::new(AuthServiceCookies {
        lines: all,
        for_all_statuses: auth.always_set_cookie,
    }));
}

/// Returns the non-empty values of a field.
#[inline]
fn lines(headers: &Fields, name: &HeaderName) -> impl Iterator<Item = HeaderValue> {
    headers
        .get_all(name)
        .filter(|line| !line.is_empty())
        .map(FieldValue::owned)
}

/// Converts the service's response to an outcome. As with nginx's `auth_request`, only 2xx, 401 and
/// 403 are decisions. Unless `is_nginx`, a redirect leads the visitor to a login.
#[inline]
fn to_outcome(
    AuthServiceResponse { status, headers }: &AuthServiceResponse,
    auth: &ExternalAuth,
    values: &RequestValues<'_>,
    is_nginx: bool,
) -> RuleOutcome {
    match *status {
        status if status.is_redirection() && !is_nginx && headers.contains(LOCATION) => {
            RuleOutcome::Challenge(AuthChallenge {
                sign_in: lines(headers, &LOCATION).next(),
                sign_in_status: Some(status),
                ..AuthChallenge::default()
            })
        }
        status if status.is_success() => {
            let names = auth.response_fields.iter();
            let fields =
                names.flat_map(|name| lines(headers, name).map(|line| (name.clone(), line)));
            RuleOutcome::Allow(IdentityFields(fields.collect()))
        }
        StatusCode::UNAUTHORIZED => RuleOutcome::Challenge(AuthChallenge {
            lines: lines(headers, &WWW_AUTHENTICATE).collect(),
            sign_in: auth.sign_in.as_ref().and_then(|page| filled(page, values)),
            ..AuthChallenge::default()
        }),
        StatusCode::FORBIDDEN => RuleOutcome::Deny(Refusal::new(
            Reason::Forbidden,
            "access denied by the authentication service",
        )),
        _ => RuleOutcome::Unavailable(unavailable()),
    }
}

/// Runs the statements of `auth-snippet`. Returns the status of a `return`, which replaces the
/// service.
fn run_snippet(
    request: &ClientRequest<'_>,
    route: &Route,
    auth: &ExternalAuth,
    scripted: &mut Option<Box<SnippetState>>,
) -> Option<StatusCode> {
    let statements = &auth.snippet.as_ref()?.statements;
    if statements.is_empty() {
        return None;
    }
    let SnippetState {
        assigned,
        handover_target: handed_over,
        ..
    } = &mut **scripted.get_or_insert_default();

    // In nginx, `$uri` and `$args` belong to the subrequest. A condition that is never true there
    // must not allow anything here.
    let target = assigned.target.replace("/_external-auth".into());
    let values = scripted::values(None, request, Some(route));
    let choices = Choices::default();
    let values = RequestValues {
        // A guest is an object outside the namespace that owns the host. After its rewrite into
        // another namespace, `$request_uri` is the rewritten target.
        target: handed_over.as_deref().unwrap_or(values.target),
        reading: Some((&choices, ReadingForm::Decoded)),
        ..values
    };
    let run = |assigned: &mut _| {
        let mut run = Run {
            request: values,
            path: request.path(),
            assigned,
            fields: &mut Vec::new(),
            effects: &mut ScriptEffects::default(),
        };
        match run.run(statements) {
            ScriptOutcome::Reply { status, .. } => Some(status),
            ScriptOutcome::Continue { .. } => None,
        }
    };
    let initial = assigned.clone();
    let mut status = run(&mut *assigned);
    assigned.target = target;

    // Conditions are run again for each way that a backend could read the request. The strictest
    // result wins: a denial, then a call to the service (`None`), then an approval (2xx). Nothing
    // is stricter than a denial, so that ends the loop.
    while status.is_none_or(|status| status.is_success()) && choices.advance() {
        let other = run(&mut initial.clone());
        if other.is_none_or(|other| !other.is_success()) {
            status = other;
        }
    }
    status
}

/// Gets the response from the cache, or else from the service. If the service does not respond, the
/// status is 502 or 504.
async fn response_for(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    auth: &ExternalAuth,
    known: &VerifiedFields,
    scripted: Option<&SnippetState>,
) -> Result<Rc<AuthServiceResponse>, Box<Refusal>> {
    let connection = request.visitor().connection;
    let cache = &connection.pipeline.auth_service_cache;
    let deadlines = &connection.pipeline.worker.deadlines;
    let headers = headers_for_service(request, &matched.route, auth, scripted);
    let values = RequestValues {
        headers: &headers,
        ..scripted::values(scripted, request, Some(&matched.route))
    };
    let url = url_for(request, auth, scripted, &values)?;

    // A snippet can derive a route that exists for one request only, so the key uses the route in
    // the snapshot.
    let route = scripted
        .and_then(|scripted| scripted.base.as_ref())
        .unwrap_or(&matched.route);
    // The service may decide by the verified identity, whose credentials have been removed from the
    // request, so the identity is always part of the key. There is no key for a request without
    // credentials, because all anonymous clients would share it.
    let key = auth.cache.as_ref().and_then(|rules| {
        let [key_name, token] = key_name_and_token(request, route);
        let user = [token, &logged_in_users(request, known)].join(&b'\n');
        CacheKey::new(rules, route, &url, [key_name, &user], &values)
    });

    // If the request's CPU allowance ran out, the URL or the key may be incomplete.
    Refusal::check_work()?;
    if let Some(key) = &key
        && let Some(cached) = cache.get(key, &headers, deadlines.now())
    {
        return Ok(cached);
    }

    // This is the gateway's own subrequest, which has come back through a load balancer. Calling
    // the same URL again would loop, but it may need approval from another one.
    if is_looped_back(request) && is_same_resource(&url, &request.url()) {
        return Err(misconfigured(ResolutionError::Loop));
    }
    let (receiver, outgoing) = subrequest_for(request, matched, auth, known, &url, &values)?;
    let head = match receiver
        .send(outgoing, request.visitor().settings.retries)
        .await
    {
        Ok(head) => head,
        Err(error) => {
            // The query can contain credentials of the client.
            let host = url.host().unwrap_or_default();
            let path = url.path();
            tracing::debug!(client = %connection.peer, host, path, %error, "authentication service failed");
            return Ok(Rc::new(AuthServiceResponse {
                status: status_for(&error)?,
                headers: Fields::new(),
            }));
        }
    };

    Refusal::check_work()?;
    let response = Rc::new(AuthServiceResponse {
        status: head.status,
        headers: head.headers,
    });
    if let (Some(key), Some(rules)) = (key, &auth.cache) {
        cache.put(key, rules, &response, &headers, deadlines.now());
    }
    Ok(response)
}

/// Returns the request header with the client's copies of the fields that the service fills. The
/// service may verify such a value, for example a tenant, before it returns it.
fn headers_for_service<'a>(
    request: &'a ClientRequest<'_>,
    route: &Route,
    auth: &ExternalAuth,
    scripted: Option<&SnippetState>,
) -> Cow<'a, Fields> {
    let mut headers = Cow::Borrowed(request.headers());
    if request.withheld().next().is_none() {
        return headers;
    }

    // After an `auth_request_set`, any variable that is not built in may come from the service.
    let mut filled = Vec::from_iter(&auth.response_fields);
    let rules = scripted::header_rules(scripted, route.policy.headers.as_deref());
    let mut all_rules = rules
        .clone()
        .chain(auth.snippet.iter().map(|it| &it.headers));
    if all_rules.any(|rules| !rules.login_variables.is_empty()) {
        for (name, value) in rules.flat_map(|rules| &rules.request) {
            if value.has_own_variables() {
                filled.push(name);
            }
        }
    }

    // A value that is in the request by now is the gateway's, and takes precedence.
    for (name, value) in request.withheld() {
        if work::spend(RULE_COST + filled.len())
            && filled.contains(&name)
            && !request.headers().contains(name)
        {
            headers.to_mut().append(name, value);
        }
    }
    headers
}

/// Whether this is a subrequest that has come back through a load balancer and now looks like a
/// client's request.
fn is_looped_back(request: &ClientRequest<'_>) -> bool {
    request
        .headers()
        .get(X_SENT_FROM)
        .is_some_and(|sender| sender == SENDER)
}

/// Whether `request` is a subrequest, for which a 2xx status could allow another request.
pub fn may_seek_approval(request: &ClientRequest<'_>) -> bool {
    !request.sender().accepts_local_response() || is_looped_back(request)
}

/// Returns the API key's name and the token, for the cache key. The service may decide by them,
/// even though the headers that `auth-cache-key` names are empty by now.
fn key_name_and_token<'a>(request: &'a ClientRequest<'_>, route: &'a Route) -> [&'a [u8]; 2] {
    let policy = &route.policy;
    let headers = request.headers();
    let name = policy
        .authentication
        .api_key()
        .and_then(|auth| headers.get(&auth.name_field));
    let token = policy
        .authentication
        .token()
        .and_then(|auth| token::find(headers, &auth.source).ok()?);
    [name.map(FieldValue::as_bytes), token].map(Option::unwrap_or_default)
}

/// Returns the logged-in users, for the same reason as [`key_name_and_token`]: the login cookie is withheld.
/// The user from a Gateway's login is already in the request.
fn logged_in_users(request: &ClientRequest<'_>, known: &VerifiedFields) -> Vec<u8> {
    let from_gateway = USER_FIELDS.iter().map(|name| {
        request
            .headers()
            .get(name)
            .map_or(&[][..], FieldValue::as_bytes)
    });
    Vec::from_iter(from_gateway.chain(known.iter().map(|(_, value)| value.as_bytes()))).join(&b'\n')
}

/// Returns the status that stands for a missing response. None of these statuses allows, challenges
/// or denies.
fn status_for(error: &SubrequestError) -> Result<StatusCode, Box<Refusal>> {
    match error {
        SubrequestError::Upstream(UpstreamError {
            reason: FailureReason::Exhausted(budget),
            ..
        }) => Err(Refusal::new(
            budget.reason(),
            "too many requests wait for the authentication service",
        )),
        SubrequestError::Upstream(error) if error.status() == StatusCode::GATEWAY_TIMEOUT => {
            Ok(error.status())
        }
        SubrequestError::Upstream(_) | SubrequestError::Fault(_) => Ok(StatusCode::BAD_GATEWAY),
    }
}

/// Checks that the configuration gives the subrequest a receiver, without sending anything.
pub fn check_receiver(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    auth: &ExternalAuth,
    scripted: Option<&SnippetState>,
) -> Result<(), Box<Refusal>> {
    let values = scripted::values(scripted, request, Some(&matched.route));
    let url = url_for(request, auth, scripted, &values)?;
    subrequest_for(request, matched, auth, &[], &url, &values)?;
    Ok(())
}

/// Fills in the variables of `auth-url`.
fn url_for(
    request: &ClientRequest<'_>,
    auth: &ExternalAuth,
    scripted: Option<&SnippetState>,
    values: &RequestValues<'_>,
) -> Result<Uri, Box<Refusal>> {
    let mut url = request.url();
    if request.sent_path() != request.path() {
        url.path = url.canonical;
    }

    // After a guest's rewrite into another namespace, the service must judge the rewritten target,
    // not the guest's path.
    if let Some(target) = scripted.and_then(|scripted| scripted.handover_target.as_deref()) {
        let (path, query) = target
            .split_once('?')
            .map_or((target, None), |(path, query)| (path, Some(query)));
        url.path = path;
        url.canonical = path;
        url.query = query;
    }

    auth.url
        .fill_with(&url, Some(values))
        .and_then(|url| url.parse().ok())
        .ok_or_else(unavailable)
}

/// Builds the request for the service at `url`, and finds the server or route that receives it.
fn subrequest_for(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    auth: &ExternalAuth,
    known: &VerifiedFields,
    url: &Uri,
    values: &RequestValues<'_>,
) -> Result<(SubrequestReceiver, OutgoingSubrequest), Box<Refusal>> {
    let target = subrequest::request_target(url);
    let fields = fields_for(request, matched, auth, known, url, values);
    let outgoing = OutgoingSubrequest {
        method: auth.method.clone(),
        target,
        fields,
        body: RequestBody::Empty,
    };

    let receiver = SubrequestReceiver::find(
        request,
        &matched.route,
        SubrequestPurpose::Login(&auth.url),
        &auth.server,
        url,
        &outgoing,
    );
    Refusal::check_work()?;
    Ok((receiver.map_err(misconfigured)?, outgoing))
}

/// Builds the fields that ingress-nginx sends. Each replaces the client's field of that name, even
/// if it has no value.
fn fields_for(
    request: &ClientRequest<'_>,
    matched: &MatchedRoute,
    auth: &ExternalAuth,
    known: &VerifiedFields,
    url: &Uri,
    values: &RequestValues<'_>,
) -> OutgoingFields {
    let mut fields = request.fields_for_subrequest(values.headers.clone());
    if let Some(certificate) = &matched.certificate {
        certificate.insert_into(&mut fields.headers);
    }

    // The subrequest has no body.
    fields.headers.remove(CONTENT_LENGTH);

    // A cached response must be complete and valid for every request, so conditional and range
    // fields are not sent.
    if auth.cache.is_some() {
        for name in &CONDITIONS {
            fields.headers.remove(name);
        }
    }

    let text = |text: &str| HeaderValue::from_bytes(text.as_bytes()).ok();
    // A cached decision for one path would also admit the client to all others.
    let names_request = auth.cache.is_none() && !request.visitor().settings.settings.is_nginx();
    let if_named = |value: &str| text(value).filter(|_| names_request);
    let scheme = if values.https { "https" } else { "http" };
    let return_to = auth
        .request_redirect
        .as_ref()
        .and_then(|to| filled(to, values));
    let host = subrequest::host_field(url, &request.visitor().settings.settings);
    let original_url = format!("{scheme}://{}{}", values.http_host, values.target);
    let mut writer = fields.writer();
    for (name, value) in [
        ("host", host),
        ("x-original-url", text(&original_url)),
        ("x-original-uri", text(values.target)),
        ("x-original-method", text(values.method.as_str())),
        (
            "x-auth-request-redirect",
            return_to.or_else(|| text(values.target)),
        ),
        ("x-sent-from", text(SENDER)),
        // Services that were written for Caddy and Traefik decide by these fields, so the client
        // must never supply them. The path is canonical, so `/public/../admin` is not public.
        (
            "x-forwarded-uri",
            if_named(&with_query(request.path(), request.uri().query())),
        ),
        ("x-forwarded-method", if_named(values.method.as_str())),
    ] {
        writer.set(&HeaderName::from_static(name), value);
    }

    // The service could mistake the client's values for the claims of a verified token. The `route`
    // stage has not removed the fields that can also carry credentials.
    if let Some(token) = matched.route.policy.authentication.token() {
        for (name, _) in &token.fields {
            writer.set(name, None);
        }
    }
    writer.set_all(known);

    // The rules are skipped if they exceed the request's CPU allowance, which fails the request.
    if charge_rules(auth.request_fields.len(), writer.headers.len()) {
        for (name, value) in &auth.request_fields {
            writer.set(name, filled(value, values));
        }
    }
    fields
}

/// Runs each `auth_request_set`, which assigns a variable from the service's response.
fn assign_variables(
    request: &ClientRequest<'_>,
    route: &Arc<Route>,
    auth: &ExternalAuth,
    response: &ResponseValues<'_>,
    scripted: &mut Option<Box<SnippetState>>,
) {
    // In `auth-snippet`, nginx only declares the variables, so they are not assigned in nginx mode.
    let is_nginx = request.visitor().settings.settings.is_nginx();
    let auth_rules = match &auth.snippet {
        Some(snippet) if !is_nginx => Some(&snippet.headers),
        _ => None,
    };
    let route_rules = scripted::header_rules(scripted.as_deref(), route.policy.headers.as_deref());
    let rules = auth_rules.into_iter().chain(route_rules);

    // The assignments are copied, because the rules are borrowed from the state that they change.
    let variables = rules.flat_map(|rules| {
        let is_owner_rule = scripted
            .as_ref()
            .is_some_and(|scripted| scripted.owner_variables_for(rules).is_some());
        rules
            .login_variables
            .iter()
            .map(move |variable| (variable.clone(), is_owner_rule))
    });
    let variables: Vec<_> = variables.take_while(|_| work::spend(RULE_COST)).collect();

    for ((name, text), is_owner_rule) in variables {
        let scripted = scripted.get_or_insert_default();

        // A guest is an object outside the namespace that owns the host. On its route, the rules of
        // the host's owner read and write the owner's variables, not the guest's.
        let owner_variables = match &scripted.owner_results {
            Some((variables, _)) if is_owner_rule => Some(variables),
            _ => None,
        };
        let values =
            scripted::values(Some(scripted), request, Some(route)).for_host(owner_variables);
        let value = text.fill_bytes(&RequestValues {
            response: Some(response),
            ..values
        });

        if is_owner_rule {
            scripted.assign_for_owner(&name, value);
        } else {
            scripted.assigned.set(&name, value);
        }
    }
}

/// Denies the request if the service does not respond or its status is unexpected.
fn unavailable() -> Box<Refusal> {
    Refusal::new(
        Reason::AuthUnavailable,
        "the authentication service is unavailable or sent an unexpected response",
    )
}

fn misconfigured(fault: ResolutionError) -> Box<Refusal> {
    match fault {
        ResolutionError::Loop => Refusal::new(
            Reason::SubrequestLoop,
            "the route of auth-url requires the same authentication",
        ),
        ResolutionError::NoRoute | ResolutionError::Displaced => Refusal::new(
            Reason::SubrequestUnrouted,
            "no route may receive the request for auth-url",
        ),
    }
}
