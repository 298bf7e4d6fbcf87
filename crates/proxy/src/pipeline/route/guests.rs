//! Restrictions of a host's owner for the routes of other namespaces. In nginx, the options of a route replace them.

use portcullis_snapshot::routing::hosts::{Host, Route};
use portcullis_snippets::script::Statement;

use super::view::RouteView;
use crate::pipeline::access::certificate;
use crate::pipeline::scripted::Scripted;

/// Applies the results of the host's snippet to `route`. Precedes all that the route does.
#[inline(never)]
pub fn enter(view: &RouteView<'_>, host: &Host, route: &Route, scripted: &mut Scripted) {
    if scripted.is_answered_by_host {
        scripted.is_barred = host.binds(route);
        return;
    }
    scripted.is_barred = is_denied(view, host, route);
    if host.is_guest(route) && scripted.host.is_some() && scripted.of_owner.is_none() {
        let settings = view.settings();
        let of_settings = [
            settings.server_snippet.snippet(),
            settings.location_snippet.snippet(),
        ];
        let of_both = host
            .owner
            .as_ref()
            .and_then(|it| it.common_snippets.get(&route.owner.namespace));
        scripted.enter_guest(
            of_settings
                .into_iter()
                .flatten()
                .chain(of_both.into_iter().flatten().cloned())
                .collect(),
        );
    }
}

/// Whether `route` may respond before the stage `access`. A guest may not if the host refuses the request.
pub fn may_answer(
    view: &RouteView<'_>,
    host: &Host,
    route: &Route,
    scripted: Option<&Scripted>,
) -> bool {
    !scripted.is_some_and(|scripted| scripted.is_barred) && !lacks_certificate(view, host, route)
}

/// Whether `route` is a guest, and the request came over plain HTTP to a host that requires client certificates.
pub fn lacks_certificate(view: &RouteView<'_>, host: &Host, route: &Route) -> bool {
    host.is_guest(route) && certificate::requires_tls_instead(view, host, route)
}

/// Whether `route` is a guest, and `allow` and `deny` of the host deny the client.
fn is_denied(view: &RouteView<'_>, host: &Host, route: &Route) -> bool {
    let snippet = host.snippet.as_ref().filter(|_| host.binds(route));
    snippet.is_some_and(|it| {
        !view
            .request
            .visitor()
            .address
            .all(|address| it.access.admit(address))
    })
}

/// Whether a rewrite by `route` to a path of the owner would evade the statements of the host, which saw the first path.
pub fn evades_statements(host: &Host, route: &Route) -> bool {
    let snippet = host.snippet.as_ref().filter(|_| host.binds(route));
    snippet.is_some_and(|it| {
        it.statements
            .iter()
            .any(|statement| !matches!(statement, Statement::Set(..)))
    })
}

/// Notes that the host refused a request for `route`.
#[cold]
pub fn bar(host: &Host, route: &Route, scripted: &mut Option<Box<Scripted>>) {
    if host.is_guest(route) {
        scripted.get_or_insert_default().is_barred = true;
    }
}
