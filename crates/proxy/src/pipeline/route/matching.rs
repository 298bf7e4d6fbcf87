//! The rules for the host of a request, and the one that matches it.

use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, ListenerMode, SiteKey};
use portcullis_snapshot::routing::hosts::{Host, Route};
use portcullis_tls::accept::{ServedIdentity, TlsPort};

use super::view::RouteView;
use crate::pipeline::receive::request::ClientRequest;
use crate::pipeline::scripted::Scripted;

#[inline]
pub fn find<'a>(
    request: &'a ClientRequest<'a>,
    snapshot: &'a Snapshot,
) -> (RouteView<'a>, Option<&'a Arc<Route>>) {
    match &request.visitor().connection.subrequest {
        Some(subrequest) => {
            let rules = Some(&subrequest.rules);
            let listener = subrequest.listener.as_ref();
            let has_variants = !subrequest.rules.guard_index.with_variants.is_empty();
            (
                RouteView {
                    request,
                    snapshot,
                    rules,
                    listener,
                    has_variants,
                },
                Some(&subrequest.route),
            )
        }
        None => find_path(request, snapshot, request.path()),
    }
}

/// The rule for a visitor who sends `request` with the canonical `path`.
#[inline(always)]
pub fn find_path<'a>(
    request: &'a ClientRequest<'a>,
    snapshot: &'a Snapshot,
    path: &str,
) -> (RouteView<'a>, Option<&'a Arc<Route>>) {
    let site = request.visitor().connection.site;
    let host = request.host();
    let view = |rules, listener, has_variants| RouteView {
        request,
        snapshot,
        rules,
        listener,
        has_variants,
    };
    if !snapshot.gateways.0.is_empty() {
        if let Some(listener) = snapshot.listener(site, host) {
            return match listener.find(host, path, request.head()) {
                Some(found) => (
                    view(Some(found.host), Some(listener), found.has_variants),
                    found.route,
                ),
                None => (view(None, Some(listener), false), None),
            };
        }
        if matches!(site, SiteKey::Own(_)) {
            return (view(None, None, false), None);
        }
    }
    let rules = host.map_or(snapshot.hosts.any.as_ref(), |host| {
        snapshot.hosts.find(host)
    });
    let has_variants = rules.is_some_and(|host| !host.guard_index.with_variants.is_empty());
    (
        view(rules, None, has_variants),
        rules.and_then(|host| host.routes.find(path)),
    )
}

/// Selects the route for the path that a snippet wrote. A subrequest stays in the namespace that received it.
pub fn rewritten<'a>(
    view: &RouteView<'_>,
    host: &'a Host,
    scripted: &mut Scripted,
) -> Option<&'a Arc<Route>> {
    scripted.selected_by = Some(scripted.with_query(view.request, scripted.path(view.request)));
    let path = scripted.path(view.request);
    let Some(subrequest) = &view.connection().subrequest else {
        return host.route_for(path, view.request.head());
    };
    let mut routes = host
        .all_routes_for(path, view.request.head().into())
        .into_iter();
    routes.find(|route| route.owner.namespace == subrequest.route.owner.namespace)
}

/// The route of an Ingress for the paths of `host` without a rule.
pub fn covering<'a>(view: &RouteView<'_>, host: &'a Host) -> Option<&'a Arc<Route>> {
    host.unmatched
        .as_ref()
        .filter(|_| view.request.sender().takes_substitutes())
}

/// The default backend, for requests that no rule of an Ingress matches.
pub fn unmatched<'a>(view: &RouteView<'a>) -> Option<(&'a Arc<Host>, &'a Arc<Route>)> {
    if !is_for_ingresses(view) || !view.request.sender().takes_substitutes() {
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
pub fn is_on_listener(
    view: &RouteView<'_>,
    identity: &ServedIdentity,
    listener: &Listener,
) -> bool {
    let current = || {
        view.snapshot
            .listener(view.connection().site, view.connection().sni())
    };
    let has_moved =
        || identity.port == TlsPort::Https && current().is_some_and(|it| it.id == listener.id);
    listener.mode == ListenerMode::Http
        && (identity.listener.as_ref() == Some(&listener.id) || has_moved())
}
