//! Restrictions of a host's owner for the routes of other namespaces. In nginx, the options of a route replace them.

use portcullis_settings::snippets::script::Statement;
use portcullis_snapshot::hosts::{Host, Route};

use super::view::RouteView;
use crate::pipeline::scripted::Scripted;

/// Whether `route` is a guest, and `allow` and `deny` of the host deny the client.
pub fn is_denied(view: &RouteView<'_>, host: &Host, route: &Route) -> bool {
    let snippet = host.snippet.as_ref().filter(|_| host.binds(route));
    snippet.is_some_and(|it| !view.request.visitor().address.all(|address| it.access.admit(address)))
}

/// Whether a rewrite by `route` to a path of the owner would evade the statements of the host, which saw the first path.
pub fn evades_statements(host: &Host, route: &Route) -> bool {
    let snippet = host.snippet.as_ref().filter(|_| host.binds(route));
    snippet.is_some_and(|it| it.statements.iter().any(|statement| !matches!(statement, Statement::Set(..))))
}

/// Notes that the host refused a request for `route`.
#[cold]
pub fn bar(host: &Host, route: &Route, scripted: &mut Option<Box<Scripted>>) {
    if host.is_guest(route) {
        scripted.get_or_insert_default().is_barred = true;
    }
}
