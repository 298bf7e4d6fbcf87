//! Stage `route`: selects the route, and responds where the configuration does so before access control: with
//! redirects, snippets and to preflight requests. Never waits, and keeps only the route from the snapshot.

mod local;
mod matching;
mod misdirected;
pub mod redirects;
mod snippets;
mod trace;
pub mod view;
mod waypoint;

use std::sync::Arc;

use super::access::certificate::{self, CertificateFields};
use super::access::closed;
use super::context::RequestContext;
use super::receive::request::ClientRequest;
use super::refusal::Refusal;
use super::respond::cors::CrossOrigin;
use super::scripted;
use crate::snapshot::Snapshot;
use crate::snapshot::clusters::Cluster;
use crate::snapshot::hosts::Route;

pub struct Matched {
    pub route: Arc<Route>,
    /// Set if the host requests client certificates.
    pub certificate: Option<Box<CertificateFields>>,
    /// At a waypoint: the Service of the tunnel.
    pub service: Option<Arc<Cluster>>,
}

#[inline]
pub fn select(
    request: &mut ClientRequest<'_>,
    context: &mut RequestContext<'_>,
) -> Result<Matched, Box<Refusal>> {
    let worker = &context.connection.pipeline.worker;
    let matched = worker.with_snapshot(|snapshot| find(request, snapshot, context))?;
    let scripted = context.scripted.as_deref();
    for rules in scripted::header_rules(scripted, matched.route.policy.headers.as_deref()) {
        request.apply_input_rules(&rules.input, scripted.map(|scripted| &scripted.assigned));
    }
    Ok(matched)
}

fn find(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    context: &mut RequestContext<'_>,
) -> Result<Matched, Box<Refusal>> {
    let connection = context.connection;
    closed::check_blocklists(request)?;
    // The gateway's own 2xx must not pass for the decision of an authentication service.
    let is_visitor = connection.subrequest.is_none();
    if is_visitor {
        local::limit_forwards(request)?;
    }
    if let Some(tunnel) = &connection.tunnel {
        let (route, cluster) = waypoint::destination(snapshot, tunnel, request.head())?;
        return Ok(Matched { route, certificate: None, service: Some(cluster) });
    }
    let (view, route) = matching::find(request, snapshot);
    let view = &view;
    if is_visitor {
        local::answer_health_check(view)?;
        local::answer_acme_challenge(view)?;
        misdirected::check(view)?;
        matching::check_escapes(view, route)?;
    }

    let (route, answer) = snippets::at_host(view, route, &mut context.scripted);
    let matched = view.rules.zip(route).or_else(|| matching::unmatched(view));
    context.record.route = matched.map(|(_, route)| route.clone());
    if context.settings.settings.otlp_collector_host.is_some() {
        context.record.trace = trace::start(view, route.map(|route| &**route));
    }
    // Nothing that the host configures may be sent to a client that fails this check.
    let certificate = certificate::check(view)?;
    if let Some((_, route)) = matched.filter(|_| is_visitor) {
        context.cors = CrossOrigin::check(request, route)?;
    }
    answer.map_or(Ok(()), Err)?;

    let Some((host, route)) = matched else { return Err(Refusal::no_route()) };
    let route = snippets::at_route(view, host, route, context)?;
    if is_visitor {
        redirects::to_https(view, host, route)?;
    }
    let certificate = certificate.or(certificate::check_unencrypted(view, host, route)?);
    closed::check_settings(context.settings, route)?;
    redirects::follow(request, route)?;
    Ok(Matched { route: route.clone(), certificate, service: None })
}
