//! Finds the guarded rule whose requests something less specific forwards, for each spelling of a path.
//! [`HostConfig::covering_rule`] says which rule that is.

pub mod guard_pass;

use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use portcullis_snapshot::routing::hosts::covering::ForwardedRequest;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::paths::readings::{PathTransform, readings};
use portcullis_snapshot::routing::route_policy::VariantScope;
use portcullis_telemetry::reasons::Reason;

use super::redirects;
use super::view::RouteView;
use crate::client::body::RequestBody;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

/// Returns the rule that covers `path`, or one of its variants, if `route` forwards the request.
pub fn rule_for<'a>(
    request: &ClientRequest<'_>,
    snapshot: &Snapshot,
    host: &'a HostConfig,
    route: &Route,
    path: &str,
) -> Option<&'a Arc<Route>> {
    if !host.guard_index.may_be_outranked {
        return None;
    }
    let rule_at = |path: &str| host.covering_rule(&forwarded(request, snapshot, route, path)?);
    with_variants(host, path, rule_at)
}

/// Ends a request over plain HTTP whose path has a guarded rule only on an HTTPS listener.
/// Credentials are never requested here, because they would travel in clear text.
#[inline]
pub fn require_tls(
    view: &RouteView<'_>,
    host: &HostConfig,
    route: &Route,
) -> Result<(), Box<Refusal>> {
    if view.connection().tls.is_none()
        && let Some(listener) = view.gateway_listener()
        && view.snapshot.gateways.0.len() > 1
    {
        return check_tls_listeners(view, listener, host, route);
    }
    Ok(())
}

#[inline(never)]
fn check_tls_listeners(
    view: &RouteView<'_>,
    listener: &Listener,
    host: &HostConfig,
    route: &Route,
) -> Result<(), Box<Refusal>> {
    let RouteView {
        request, snapshot, ..
    } = *view;
    let Some(name) = request
        .host()
        .filter(|_| !snapshot.is_tls(view.connection().site))
    else {
        return Ok(());
    };

    for (site, secure) in snapshot.guarded_tls_listeners(listener, name) {
        let rule_at = |path: &str| {
            secure.covering_rule(name, host, &forwarded(request, snapshot, route, path)?)
        };
        let mut paths = other_readings(request.path())?;
        paths.push(request.path().to_owned());

        for guarded in secure.serving(Some(name)) {
            if let Some(rule) = paths
                .iter()
                .find_map(|it| with_variants(guarded, it, rule_at))
            {
                return Err(refuse_plain_http(view, site, rule).by_route(rule));
            }
        }
    }
    Ok(())
}

fn refuse_plain_http(view: &RouteView<'_>, site: SiteKey, rule: &Route) -> Box<Refusal> {
    // Behind a load balancer that terminates TLS, the redirect would loop.
    if view.request.sender().accepts_local_response()
        && !view.request.visitor().is_https()
        && let Some(redirect) = redirects::to_site(view, site, rule)
    {
        return redirect;
    }
    let message = "this path is only served on the HTTPS listener";
    Refusal::new(Reason::HttpsRequired, message)
}

/// Returns the rule at `path`, or else the rule at a variant of it that covers its variants.
fn with_variants<'a>(
    host: &HostConfig,
    path: &str,
    rule_at: impl Fn(&str) -> Option<&'a Arc<Route>>,
) -> Option<&'a Arc<Route>> {
    if let Some(rule) = rule_at(path) {
        return Some(rule);
    }
    let variants = host.guard_index.spellings.as_ref()?.variants(path);
    let mut rules = variants.iter().filter_map(|variant| rule_at(variant));
    rules.find(|rule| rule.policy.variants != VariantScope::None)
}

fn forwarded<'a>(
    request: &'a ClientRequest<'_>,
    snapshot: &'a Snapshot,
    route: &'a Route,
    path: &'a str,
) -> Option<ForwardedRequest<'a, RequestBody>> {
    // A CA has no credentials, so no guard covers its challenge.
    (route.action.forwards() && !route.policy.is_challenge).then(|| ForwardedRequest {
        path,
        head: request.head(),
        route,
        clusters: &snapshot.clusters,
    })
}

/// Returns the other readings of `path`, or refuses a path whose readings are unknown.
pub fn other_readings(path: &str) -> Result<Vec<String>, Box<Refusal>> {
    let message = "the path has '.' or '..' next to an escaped ';'";
    readings(path, &PathTransform::ALL).map_err(|_| Refusal::new(Reason::AmbiguousPath, message))
}
