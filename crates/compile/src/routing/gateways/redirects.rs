//! Compiles `RequestRedirect` filters.

use std::sync::Arc;

use portcullis_snapshot::routing::redirects::{Location, Redirect, RedirectPort};
use portcullis_store::routes::gateway::{Filters, RuleMatch};

use super::listeners::CheckedListener;
use super::protocol::Protocol;

/// The port is that of the filter, of its scheme, or of the listener. If a proxy in front changes
/// the scheme, the port of the listener is not the one of the client, so that of the request stays.
pub(super) fn compile(
    filters: &Filters,
    matched: &RuleMatch,
    listener: &CheckedListener,
) -> Option<Arc<Redirect>> {
    let filter = filters.redirect.as_ref()?;
    let host = filter.host.as_deref();
    let path = filter.path.as_ref().map(|path| path.for_match(matched));

    let location = match filter.is_https {
        Some(is_https) => Location::with_scheme(is_https, host, filter.port, path),
        None => {
            let port = |protocol| match filter.port {
                None if listener.protocol == Some(protocol) => Some(listener.spec.port),
                stated => stated,
            };
            let port = RedirectPort {
                http: port(Protocol::Http),
                https: port(Protocol::Https),
            };
            Location::keeping_scheme(host, port, path)
        }
    };

    Some(Arc::new(Redirect {
        status: filter.status,
        location,
        is_guard: true,
    }))
}
