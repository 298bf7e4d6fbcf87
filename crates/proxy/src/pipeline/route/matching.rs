//! The rules for the host of a request, and the one that matches it.

use std::mem::discriminant;
use std::sync::Arc;

use memchr::memchr;
use portcullis_settings::snippets::variables::decoded_path;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::gateways::{Listener, ListenerMode, SiteKey};
use portcullis_snapshot::hosts::{Host, Route};
use portcullis_snapshot::paths::canonical_path;
use portcullis_telemetry::reasons::Reason;
use portcullis_tls::accept::{ServedIdentity, TlsPort};

use super::view::RouteView;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::refusal::Refusal;

#[inline]
pub fn find<'a>(
    request: &'a ClientRequest<'a>,
    snapshot: &'a Snapshot,
) -> (RouteView<'a>, Option<&'a Arc<Route>>) {
    let (connection, host, path) = (request.visitor().connection, request.host(), request.path());
    let view = |rules, listener| RouteView { request, snapshot, rules, listener };
    if let Some(subrequest) = &connection.subrequest {
        return (view(Some(&subrequest.rules), subrequest.listener.as_ref()), Some(&subrequest.route));
    }
    if !snapshot.gateways.0.is_empty() {
        if let Some(listener) = snapshot.listener(connection.site, host) {
            let found = listener.find(host, path, request.head());
            return (
                view(found.map(|found| found.host), Some(listener)),
                found.and_then(|found| found.route),
            );
        }
        if matches!(connection.site, SiteKey::Own(_)) {
            return (view(None, None), None);
        }
    }
    let rules = host.map_or(snapshot.hosts.any.as_ref(), |host| snapshot.hosts.find(host));
    (view(rules, None), rules.and_then(|host| host.routes.find(path)))
}

/// Rejects a path in which an escape hides a route with access rules, as `/admin%2Fusers` hides `/admin`: many
/// backends decode before they route.
#[inline]
pub fn check_escapes(view: &RouteView<'_>, route: Option<&Arc<Route>>) -> Result<(), Box<Refusal>> {
    let (request, path) = (view.request, view.request.path());
    if memchr(b'%', path.as_bytes()).is_none() {
        return Ok(());
    }
    let decoded = decoded_path(path);
    let decoded = canonical_path(&decoded).unwrap_or_default();
    let hidden = match view.listener {
        Some(listener) => {
            listener.find(request.host(), &decoded, request.head()).and_then(|found| found.route)
        }
        None => view.rules.and_then(|host| host.routes.find(&decoded)),
    };
    let is_alike = |hidden: &Route| {
        route.is_some_and(|route| {
            route.policy == hidden.policy && discriminant(&route.action) == discriminant(&hidden.action)
        })
    };
    match hidden {
        Some(hidden) if hidden.restricts_access() && !is_alike(hidden) => {
            Err(Refusal::new(Reason::AmbiguousPath, "an escape such as %2F hides a path with access rules"))
        }
        _ => Ok(()),
    }
}

/// The route for a path that a snippet wrote. A subrequest stays in the namespace that received it.
pub fn rewritten<'a>(view: &RouteView<'_>, host: &'a Host, path: &str) -> Option<&'a Arc<Route>> {
    let Some(subrequest) = &view.connection().subrequest else {
        return host.route_for(path, view.request.head());
    };
    let mut routes = host.all_routes_for(path, view.request.head().into()).into_iter();
    routes.find(|route| route.ingress.namespace == subrequest.route.ingress.namespace)
}

/// The route of an Ingress for the paths of `host` without a rule.
pub fn covering<'a>(view: &RouteView<'_>, host: &'a Host) -> Option<&'a Arc<Route>> {
    host.unmatched.as_ref().filter(|_| view.connection().subrequest.is_none())
}

/// The default backend, for requests that no rule of an Ingress matches.
pub fn unmatched<'a>(view: &RouteView<'a>) -> Option<(&'a Arc<Host>, &'a Arc<Route>)> {
    if !is_for_ingresses(view) || view.connection().subrequest.is_some() {
        return None;
    }
    view.snapshot.hosts.find_unmatched(view.rules)
}

/// Whether no Gateway is responsible for the request.
pub fn is_for_ingresses(view: &RouteView<'_>) -> bool {
    view.listener.is_none() && !matches!(view.connection().site, SiteKey::Own(_))
}

/// Whether the server name of a connection selects `listener`, or did in the handshake. Open connections therefore
/// follow their host from an Ingress to a listener, and between listeners.
pub fn is_on_listener(view: &RouteView<'_>, identity: &ServedIdentity, listener: &Listener) -> bool {
    let current = || view.snapshot.listener(view.connection().site, view.connection().sni());
    let has_moved = || identity.port == TlsPort::Https && current().is_some_and(|it| it.id == listener.id);
    listener.mode == ListenerMode::Http && (identity.listener.as_ref() == Some(&listener.id) || has_moved())
}
