//! Phase `snippets`: the equivalent of nginx's rewrite phase, for the snippets of the host and the route.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode, Uri};

use super::access;
use super::error_pages::prepared::ErrorPage;
use super::header_rules::FilledRules;
use super::matching::is_for_ingresses;
use super::refusal::Refusal;
use super::responses;
use super::target::{CanonicalPath, set_target};
use super::view::RequestView;
use crate::proxy::client::body::RequestBody;
use crate::snapshot::hosts::{Host, HttpsRedirect, Route};
use crate::snapshot::paths::assembled_path;
use crate::snippets::Snippet;
use crate::snippets::header_rules::{HeaderRules, ResponseRule};
use crate::snippets::locations::{CompetingRoute, find};
use crate::snippets::request_text::{Assigned, RequestValues};
use crate::snippets::script::{Run, ScriptOutcome};

/// Limit for internal redirects by `rewrite … last`.
const MAX_REWRITES: usize = 10;

/// The result of running snippets for a request.
#[derive(Default)]
pub struct Scripted {
    host: Option<Arc<Snippet>>,
    assigned: Assigned,
    fields: Vec<ResponseRule>,
    /// The canonical path after a rewrite.
    path: Option<String>,
    /// The route's own rewrite does not apply to this path.
    is_final: bool,
    answer: Option<Answer>,
}

struct Answer {
    refusal: Box<Refusal>,
    /// Error pages do not replace the response.
    is_complete: bool,
}

/// Per-request state that a snippet's response can change.
pub struct ForResponse<'a> {
    pub error_page: &'a mut Option<Box<ErrorPage>>,
    pub header_rules: &'a mut Option<Box<FilledRules>>,
}

/// Runs the snippet of the host. `None` if it has none. `route` is the one for the path that was requested.
pub fn at_host(view: &RequestView<'_>, route: Option<&Arc<Route>>) -> Option<Box<Scripted>> {
    let unmatched = || view.snapshot.hosts.unmatched.as_ref().filter(|_| is_for_ingresses(view));
    let host = view.rules.or_else(unmatched)?;
    let snippet = host.snippet.as_ref()?;
    if route.is_some_and(|route| route.policy.redirect == HttpsRedirect::Exempt) {
        return None;
    }
    let mut scripted = Box::new(Scripted { host: Some(snippet.clone()), ..Scripted::default() });
    scripted.run(view, snippet);
    if scripted.answer.is_none() {
        let path = scripted.path.as_deref().unwrap_or(view.path);
        let route = match &scripted.path {
            Some(path) => host.route_for(path, view.request),
            None => route,
        };
        let rival = route.map(|route| CompetingRoute {
            path: &route.path,
            is_pattern: host.routes.is_pattern(&route.path),
        });
        if let Some(location) = find(&snippet.locations, path, rival) {
            scripted.enter(view, &location.snippet);
        }
    }
    Some(scripted)
}

impl Scripted {
    /// The route for the path after a rewrite, else `route`.
    pub fn route<'a>(&self, view: &RequestView<'a>, route: Option<&'a Arc<Route>>) -> Option<&'a Arc<Route>> {
        match &self.path {
            Some(path) => view.rules?.route_for(path, view.request),
            None => route,
        }
    }

    /// The response of the host's snippet, with its headers.
    pub fn answer(
        &mut self,
        view: &RequestView<'_>,
        response: &mut ForResponse<'_>,
    ) -> Result<(), Box<Refusal>> {
        self.conclude(view, None, response)
    }

    fn conclude(
        &mut self,
        view: &RequestView<'_>,
        rules: Option<&HeaderRules>,
        response: &mut ForResponse<'_>,
    ) -> Result<(), Box<Refusal>> {
        let Some(answer) = self.answer.take() else { return Ok(()) };
        if answer.is_complete {
            *response.error_page = None;
        }
        *response.header_rules = self.header_rules(view, rules);
        Err(answer.refusal)
    }

    fn run(&mut self, view: &RequestView<'_>, snippet: &Snippet) -> bool {
        let path = self.path.clone();
        let mut run = Run {
            request: view.request_values(),
            path: path.as_deref().unwrap_or(view.path),
            assigned: &mut self.assigned,
            fields: &mut self.fields,
        };
        let stays = match run.run(&snippet.statements) {
            ScriptOutcome::Continue { stays } => stays,
            ScriptOutcome::Reply { status, text } => {
                self.answer = Some(reply(view, status, text, snippet.media_type.as_deref()));
                return true;
            }
        };
        if let Some(target) = &self.assigned.target {
            let path = target.split('?').next().unwrap_or_default();
            match assembled_path(path) {
                Ok(path) => self.path = Some(path.into_owned()),
                Err(error) => {
                    let message = format!("the path of the request cannot be rewritten: {error}");
                    self.answer = Some(Answer { refusal: Refusal::bad_request(message), is_complete: false });
                }
            }
        }
        stays
    }

    /// A `location` of the host's snippet, which has no backend.
    fn enter(&mut self, view: &RequestView<'_>, snippet: &Snippet) {
        self.run(view, snippet);
        self.fields.extend(snippet.headers.response.iter().cloned());
        if self.answer.is_none() {
            let is_allowed = snippet.access.admit(view.client);
            let refusal = if is_allowed { Refusal::no_route() } else { access::denied() };
            self.answer = Some(Answer { refusal, is_complete: false });
        }
    }

    /// The header rules of the host and the route, with variables resolved.
    pub fn header_rules(
        &self,
        view: &RequestView<'_>,
        route: Option<&HeaderRules>,
    ) -> Option<Box<FilledRules>> {
        let mut rules = HeaderRules::default();
        let host = self.host.as_ref().map(|snippet| &snippet.headers);
        host.into_iter().chain(route).for_each(|more| rules.extend(more));
        if self.fields.iter().any(ResponseRule::is_added) {
            rules.response.retain(|rule| !rule.is_added());
        }
        rules.response.extend(self.fields.iter().cloned());
        let values = RequestValues { assigned: Some(&self.assigned), ..view.request_values() };
        (!rules.is_empty()).then(|| FilledRules::new(&rules, &values).into())
    }

    /// Gives the request its new target. Returns whether the route must not rewrite it.
    pub fn rewrite(
        &self,
        request: &mut Request<RequestBody>,
        path: &mut CanonicalPath,
    ) -> Result<bool, Box<Refusal>> {
        if let (Some(canonical), Some(target)) = (&self.path, &self.assigned.target) {
            let query = target.split_once('?').map(|(_, query)| format!("?{query}")).unwrap_or_default();
            let target = Uri::try_from(format!("{canonical}{query}"));
            set_target(request, target.map_err(|_| Refusal::bad_request("the rewritten path is malformed"))?);
            *path = CanonicalPath::normalize(request)?;
        }
        Ok(self.is_final)
    }
}

/// Runs the snippet of `route`, and those of the routes that it sends the request to. Returns the last one.
pub fn at_route<'a>(
    view: &RequestView<'_>,
    host: &'a Host,
    mut route: &'a Arc<Route>,
    scripted: &mut Option<Box<Scripted>>,
    response: &mut ForResponse<'_>,
) -> Result<&'a Arc<Route>, Box<Refusal>> {
    for _ in 0..MAX_REWRITES {
        let Some(snippet) = &route.policy.snippet else { return Ok(route) };
        access::check_enforced(view, route)?;
        let scripted = scripted.get_or_insert_default();
        let before = scripted.assigned.target.clone();
        let stays = scripted.run(view, snippet);
        scripted.conclude(view, route.policy.headers.as_deref(), response)?;
        let path = scripted.path.as_ref().filter(|_| scripted.assigned.target != before);
        match path {
            Some(_) if stays => {
                scripted.is_final = true;
                return Ok(route);
            }
            Some(path) => route = host.route_for(path, view.request).ok_or_else(Refusal::no_route)?,
            None => return Ok(route),
        }
    }
    let message = "rewrite loop";
    Err(Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "rewrite", message))
}

fn reply(
    view: &RequestView<'_>,
    status: StatusCode,
    text: Option<String>,
    media_type: Option<&str>,
) -> Answer {
    const REASON: &str = "snippet";
    let Some(text) = text else {
        let refusal = if status.is_client_error() || status.is_server_error() {
            Refusal::new(status, REASON, "refused by the configuration of the host")
        } else {
            let mut response = responses::ok();
            *response.status_mut() = status;
            Refusal::ready(response, REASON)
        };
        return Answer { refusal, is_complete: false };
    };
    let refusal = if matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) {
        redirect(view, status, text)
    } else {
        // Pages start with a tag; variables cannot turn a plain text into one.
        let usual = if text.starts_with('<') { "text/html" } else { "text/plain" };
        let media_type = HeaderValue::from_str(media_type.unwrap_or(usual));
        let mut response = Response::new(text.into());
        *response.status_mut() = status;
        response.headers_mut().extend(media_type.ok().map(|media_type| (CONTENT_TYPE, media_type)));
        Refusal::ready(response, REASON)
    };
    Answer { refusal, is_complete: true }
}

/// A redirect to a URL, or to a path of the same host.
fn redirect(view: &RequestView<'_>, status: StatusCode, location: String) -> Box<Refusal> {
    let location = if location.starts_with('/') {
        let (host, port) = view.origin();
        let scheme = if view.is_https() { "https" } else { "http" };
        let port = port.map(|port| format!(":{port}")).unwrap_or_default();
        format!("{scheme}://{}{port}{location}", host.unwrap_or_default())
    } else {
        location
    };
    match HeaderValue::try_from(location) {
        Ok(location) => Refusal::ready(responses::redirect(status, location), "redirect"),
        Err(_) => Refusal::bad_request("the redirect location is invalid"),
    }
}
