//! The equivalent of nginx's rewrite phase, for the snippets of the host and the route.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};

use super::matching::{self, is_for_ingresses};
use super::view::RouteView;
use crate::proxy::pipeline::access::closed;
use crate::proxy::pipeline::context::RequestContext;
use crate::proxy::pipeline::receive::request::ClientRequest;
use crate::proxy::pipeline::refusal::Refusal;
use crate::proxy::pipeline::responses;
use crate::proxy::pipeline::scripted::Scripted;
use crate::snapshot::hosts::{Host, HttpsRedirect, Route};
use crate::snapshot::paths::assembled_path;
use crate::snippets::Snippet;
use crate::snippets::script::{Run, ScriptOutcome};
use crate::telemetry::reasons::Reason;

/// Limit for internal redirects by `rewrite … last`.
const MAX_REWRITES: usize = 10;

/// Runs the snippet of the host. `route` is the one for the path that was requested. Returns the route after a rewrite,
/// and the response of the snippet.
#[inline]
pub fn at_host<'a>(
    view: &RouteView<'a>,
    route: Option<&'a Arc<Route>>,
    scripted: &mut Option<Box<Scripted>>,
) -> (Option<&'a Arc<Route>>, Option<Box<Refusal>>) {
    let unmatched = || view.snapshot.hosts.unmatched.as_ref().filter(|_| is_for_ingresses(view));
    let host = view.rules.or_else(unmatched);
    let Some((host, snippet)) = host.and_then(|host| Some((host, host.snippet.as_ref()?))) else {
        return (route, None);
    };
    if route.is_some_and(|route| route.policy.redirect == HttpsRedirect::Exempt) {
        return (route, None);
    }
    let scripted = scripted.insert(Box::new(Scripted { host: Some(snippet.clone()), ..Scripted::default() }));
    let outcome = run(view.request, snippet, scripted);
    let route = scripted.path.as_ref().map_or(route, |path| matching::rewritten(view, host, path));
    let answer = outcome.err().or_else(|| {
        let location = host.location_for(scripted.path.as_deref().unwrap_or(view.request.path()), route)?;
        Some(enter(view.request, &location.snippet, scripted))
    });
    scripted.is_answered_by_host = answer.is_some();
    (view.rules.and(route), answer)
}

/// Runs the snippet of `route`, and those of the routes that it sends the request to. Returns the last one.
#[inline]
pub fn at_route<'a>(
    view: &RouteView<'_>,
    host: &'a Host,
    mut route: &'a Arc<Route>,
    context: &mut RequestContext<'_>,
) -> Result<&'a Arc<Route>, Box<Refusal>> {
    for _ in 0..MAX_REWRITES {
        let Some(snippet) = &route.policy.snippet else { return Ok(route) };
        closed::check_settings(context.settings, route)?;
        let scripted = context.scripted.get_or_insert_default();
        let before = scripted.assigned.target.clone();
        let stays = run(view.request, snippet, scripted)?;
        let Some(path) = scripted.path.as_ref().filter(|_| scripted.assigned.target != before) else {
            return Ok(route);
        };
        if stays {
            scripted.is_final = true;
            return Ok(route);
        }
        route = matching::rewritten(view, host, path).ok_or_else(Refusal::no_route)?;
        context.record.route = Some(route.clone());
    }
    Err(Refusal::with_status(StatusCode::INTERNAL_SERVER_ERROR, Reason::Rewrite, "rewrite loop"))
}

/// Returns whether the request stays with its route, even if its path has changed.
fn run(
    request: &ClientRequest<'_>,
    snippet: &Snippet,
    scripted: &mut Scripted,
) -> Result<bool, Box<Refusal>> {
    let mut run = Run {
        request: request.values(),
        path: scripted.path.as_deref().unwrap_or(request.path()),
        assigned: &mut scripted.assigned,
        fields: &mut scripted.fields,
    };
    let stays = match run.run(&snippet.statements) {
        ScriptOutcome::Continue { stays } => stays,
        ScriptOutcome::Reply { status, text } => {
            scripted.has_own_body = text.is_some();
            return Err(reply(request, status, text, snippet.media_type.as_deref()));
        }
    };
    if let Some(target) = &scripted.assigned.target {
        let path = assembled_path(target.split('?').next().unwrap_or_default());
        let path = path.map_err(|error| format!("the path of the request cannot be rewritten: {error}"));
        scripted.path = Some(path.map_err(Refusal::bad_request)?.into_owned());
    }
    Ok(stays)
}

/// The response of a `location` of the host's snippet, which has no backend.
fn enter(request: &ClientRequest<'_>, snippet: &Snippet, scripted: &mut Scripted) -> Box<Refusal> {
    let outcome = run(request, snippet, scripted);
    scripted.fields.extend(snippet.headers.response.iter().cloned());
    match outcome {
        Err(answer) => answer,
        Ok(_) if request.visitor().address.all(|address| snippet.access.admit(address)) => {
            Refusal::no_route()
        }
        Ok(_) => Refusal::address_denied(),
    }
}

fn reply(
    request: &ClientRequest<'_>,
    status: StatusCode,
    text: Option<String>,
    media_type: Option<&str>,
) -> Box<Refusal> {
    let mut response = match text.filter(|_| !matches!(status.as_u16(), 204 | 304)) {
        None if status.is_client_error() || status.is_server_error() => {
            return Refusal::with_status(status, Reason::Snippet, "refused by the configuration of the host");
        }
        None => responses::ok(),
        Some(location) if matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) => {
            return redirect(request, status, location);
        }
        Some(text) => {
            // Pages start with a tag; variables cannot turn a plain text into one.
            let usual = if text.starts_with('<') { "text/html" } else { "text/plain" };
            let media_type = HeaderValue::from_str(media_type.unwrap_or(usual));
            let mut response = Response::new(text.into());
            response.headers_mut().extend(media_type.ok().map(|media_type| (CONTENT_TYPE, media_type)));
            response
        }
    };
    *response.status_mut() = status;
    Refusal::ready(response, Reason::Snippet)
}

/// A redirect to a URL, or to a path of the same host.
fn redirect(request: &ClientRequest<'_>, status: StatusCode, location: String) -> Box<Refusal> {
    let location = if location.starts_with('/') {
        let (host, port) = request.origin();
        let scheme = if request.visitor().is_https() { "https" } else { "http" };
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        format!("{scheme}://{}{port}{location}", host.unwrap_or_default())
    } else {
        location
    };
    match HeaderValue::try_from(location) {
        Ok(location) => Refusal::ready(responses::redirect(status, location), Reason::Redirect),
        Err(_) => Refusal::bad_request("the redirect location is invalid"),
    }
}
