//! Computes the request target and host for the backend.

use std::sync::Arc;

use http::header::HOST;
use http::{HeaderValue, StatusCode, Uri};
use portcullis_base::message::Request;
use portcullis_snapshot::backends::clusters::Cluster;
use portcullis_snapshot::routing::hosts::Route;
use portcullis_snapshot::routing::rewrites::{RewriteError, Spelling};
use portcullis_telemetry::reasons::Reason;

use crate::client::body::RequestBody;
use crate::exchange::headers::X_FORWARDED_PREFIX;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::receive::target::{self, set_target};
use crate::pipeline::refusal::Refusal;
use crate::pipeline::route::readings;
use crate::pipeline::scripted::{self, SnippetState};

/// The parts of a request that snippets and the route replace.
#[derive(Default)]
pub struct Rewritten {
    pub target: Option<Uri>,
    prefix: Option<HeaderValue>,
    host: Option<HeaderValue>,
}

/// Computes the rewrite, and refuses it if the client could reach a guarded path through it.
///
/// Returns `None` if nothing changes. Afterwards, `$uri` and `$args` describe the new target, as in
/// nginx.
#[inline]
pub fn plan(
    request: &ClientRequest<'_>,
    route: &Route,
    cluster: &Cluster,
    standby: &mut Option<Arc<Cluster>>,
    scripted: &mut Option<Box<SnippetState>>,
) -> Result<Option<Box<Rewritten>>, Box<Refusal>> {
    if route.rewrite.is_none() && scripted.is_none() {
        return Ok(None);
    }

    let mut rewritten = Rewritten::new(request, route, scripted.as_deref())?;

    // Only header rules and snippets can read `$uri` and `$args`, so other routes need not store
    // the target.
    let has_variables = route.policy.headers.is_some() || scripted.is_some();
    if has_variables && let Some(target) = &rewritten.target {
        scripted.get_or_insert_default().assigned.target = Some(target.to_string());
    }

    // The target of a `proxy_pass` takes precedence, but variables do not see it. `written` is the
    // part of the path that the configuration fixes, and that the client cannot steer.
    let mut written = None;
    if let Some(scripted) = scripted
        && let Some((target, constant_part)) = scripted.passed_target.take()
    {
        rewritten.target = Some(target);
        written = Some(constant_part);
    }

    if let Some(target) = &mut rewritten.target {
        let written = || {
            written
                .clone()
                .or_else(|| written_path(route, scripted.as_deref()))
        };
        let snapshot = request.snapshot();

        // A backend could read the first segment after `//` as an authority, and the rest as a
        // guarded path. On a host without guards (access restrictions), that bypasses nothing, so
        // the path stays as written.
        if target.path().starts_with("//") && readings::has_guards(request, snapshot) {
            *target = format!("/{}", target.to_string().trim_start_matches('/'))
                .parse()
                .unwrap_or_default();
        }

        let check = |cluster: &Cluster| {
            let service = &cluster.key.service;
            readings::check_rewritten(request, snapshot, route, service, target.path(), written)
        };
        check(cluster)?;
        // The same path may be guarded at the standby, which then must not get this request.
        standby.take_if(|standby| check(standby).is_err());
    }
    Ok(Some(Box::new(rewritten)))
}

/// Returns the path that the route or a snippet writes, without the parts from the request, or
/// `None` if only the query changes.
fn written_path(route: &Route, scripted: Option<&SnippetState>) -> Option<String> {
    let is_final = scripted.is_some_and(|scripted| scripted.is_final);
    let rewrite = route
        .rewrite
        .as_ref()
        .filter(|rewrite| rewrite.path.is_some() || !is_final);
    rewrite
        .and_then(|rewrite| rewrite.written())
        .or_else(|| scripted?.effects.written.clone())
}

impl Rewritten {
    /// Starts from the target that snippets have left, and applies the route's rewrite to it.
    pub fn new(
        request: &ClientRequest<'_>,
        route: &Route,
        scripted: Option<&SnippetState>,
    ) -> Result<Self, Box<Refusal>> {
        // A snippet that has changed the target has set both: `path` is its canonical path, and
        // `target` is its spelling with the query.
        let by_snippet = scripted.and_then(|scripted| {
            Some((
                scripted.path.as_deref()?,
                scripted.assigned.target.as_deref()?,
            ))
        });
        let (path, query) = match by_snippet {
            Some((path, target)) => (path, target.split_once('?').map(|(_, query)| query)),
            None => (request.path(), request.uri().query()),
        };
        let with_query = |path: &str| target::with_query(path, query);
        let too_long = || refusal(RewriteError::TooLong);
        let mut rewritten = Self::default();

        // ingress-nginx re-encodes a rewritten path, except after `rewrite ^ $request_uri`, which
        // is written to keep the client's escapes.
        let is_undecoded = scripted.is_some_and(|scripted| scripted.effects.is_undecoded);
        let spelling = Spelling::of(route.policy.is_nginx && !is_undecoded);
        if let Some((_, target)) = by_snippet {
            let written = spelling.apply(target.split('?').next().unwrap_or(path));
            let written = written.map_err(|error| refusal(error.into()))?;
            let target = Uri::try_from(with_query(&written));
            rewritten.target =
                Some(target.map_err(|_| Refusal::bad_request("the rewritten path is malformed"))?);
        }

        let Some(rewrite) = &route.rewrite else {
            return Ok(rewritten);
        };
        let values = || scripted::values(scripted, request, Some(route));
        let captures = rewrite.captures(path);
        let is_final = scripted.is_some_and(|scripted| scripted.is_final);
        let target = match (&rewrite.path, &rewrite.target) {
            // The `URLRewrite` filter keeps the client's spelling of the rest of the path.
            (Some(change), _) => {
                let as_sent = if by_snippet.is_some() {
                    path
                } else {
                    request.uri().path()
                };
                Some(with_query(&change.apply(as_sent)))
            }
            // `rewrite-target` does not apply after a `rewrite … break`, which sets `is_final` and
            // in nginx ends all rewriting.
            (None, Some(target)) if !is_final => {
                let target = target.for_request(|| values().in_rewrite_phase());
                let filled = target.fill_as(spelling, &captures, query);
                Some(filled.map_err(refusal)?)
            }
            (None, _) => None,
        };
        if let Some(target) = target {
            rewritten.target = Some(Uri::try_from(target).map_err(|_| too_long())?);
        }

        // This is `x-forwarded-prefix`, which tells the backend what the rewrite has removed.
        if let Some(prefix) = &rewrite.prefix {
            let filled = prefix
                .for_request(values)
                .fill(&captures)
                .and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
            rewritten.prefix = Some(filled.ok_or_else(too_long)?);
        }
        Ok(Self {
            host: rewrite.host.clone(),
            ..rewritten
        })
    }

    pub fn apply(self, head: &mut Request<RequestBody>) {
        if let Some(target) = self.target {
            set_target(head, target);
        }
        if let Some(prefix) = self.prefix {
            head.headers_mut().insert(&X_FORWARDED_PREFIX, prefix);
        }
        if let Some(host) = self.host {
            head.headers_mut().insert(&HOST, host);
        }
    }
}

fn refusal(error: RewriteError) -> Box<Refusal> {
    let status = match error {
        RewriteError::Path(_) => StatusCode::BAD_REQUEST,
        RewriteError::TooLong => StatusCode::URI_TOO_LONG,
    };
    Refusal::with_status(
        status,
        Reason::Rewrite,
        format!("cannot rewrite the request path: {error}"),
    )
}
