//! TLS passthrough to the backend of `/` (`ssl-passthrough`).

use std::sync::Arc;

use super::Hosts;
use crate::annotations;
use crate::diagnostics::{Diagnostic, Severity};
use crate::names::HostPattern;
use crate::routes::RouteSet;
use crate::settings::Settings;
use crate::snapshot::hosts::{Host, Passthrough, Route, RouteAction};
use crate::snapshot::paths::{PathMap, PathMatch};

const SSL_PASSTHROUGH: &str = "ssl-passthrough";

/// Reports the annotation if passthrough is disabled.
pub(in crate::compile) fn diagnose(set: &RouteSet, settings: &Settings) -> Option<Diagnostic> {
    set.host_effects.passthrough.filter(|_| !settings.enable_ssl_passthrough)?;
    let message = "It has no effect without the flag --enable-ssl-passthrough (setting enable-ssl-passthrough): the \
                   gateway terminates TLS.";
    Some(about(set, settings, Severity::Warning, "PassthroughDisabled", message.into()))
}

impl Hosts<'_> {
    /// The passthrough backend of `host`, if the Ingress that serves `/` enables it. `sets` serve the host.
    pub(super) fn passthrough(
        &self,
        host: &Host,
        sets: &[&Arc<RouteSet>],
        found: &mut Vec<Diagnostic>,
    ) -> Option<Arc<Passthrough>> {
        if !self.settings.enable_ssl_passthrough {
            return None;
        }
        let mut result = None;
        for set in sets {
            let Some(stated) = set.host_effects.passthrough else { continue };
            let route = root(&host.routes).filter(|route| route.ingress == *set.name());
            let is_named = host.pattern != HostPattern::Any;
            let Some(route) = route.filter(|_| is_named) else {
                let why = if is_named {
                    "the Ingress has no path / with a Service for this host"
                } else {
                    "passthrough selects the backend by SNI, so the rule needs a host"
                };
                let message =
                    format!("TLS connections for host {} are not passed through: {why}.", host.pattern);
                found.push(about(set, self.settings, Severity::Warning, "PassthroughWithoutRoot", message));
                continue;
            };
            let closed_by = closed_by(host, route);
            if let Some(annotation) = closed_by {
                let message = format!(
                    "TLS connections for host {} are closed: {annotation} restricts access, and cannot be enforced for \
                     connections that are passed through. Remove one of the two.",
                    host.pattern
                );
                found.push(about(set, self.settings, Severity::Error, "PassthroughRefused", message));
            }
            let (route, proxy_header) = (route.clone(), stated.proxy_header);
            result = Some(Arc::new(Passthrough { route, proxy_header, closed_by }));
        }
        result
    }
}

/// The route of `/` that forwards or is closed, ignoring the redirect of `app-root`.
fn root(routes: &PathMap<Arc<Route>>) -> Option<&Arc<Route>> {
    let is_served =
        |route: &&Arc<Route>| matches!(route.action, RouteAction::Forward(_) | RouteAction::Refuse(_));
    let of_root = |wanted| {
        let mut entries = routes.entries();
        entries.find(|(kind, path, _)| *kind == wanted && *path == "/").map(|(.., route)| route)
    };
    of_root(PathMatch::Prefix).filter(is_served).or_else(|| of_root(PathMatch::Exact).filter(is_served))
}

/// An annotation that restricts access to `route` by more than the client address.
fn closed_by(host: &Host, route: &Route) -> Option<&'static str> {
    if let RouteAction::Refuse(annotation) = route.action {
        return Some(annotation);
    }
    let restrictions = [
        (host.client_auth.is_some(), "auth-tls-secret"),
        (route.policy.auth.is_some(), "auth-secret"),
        (route.policy.external_auth.is_some(), "auth-url"),
        (host.snippet.as_ref().is_some_and(|snippet| !snippet.is_passive()), "server-snippet"),
        (route.policy.snippet.is_some(), "configuration-snippet"),
    ];
    restrictions.into_iter().find(|(is_set, _)| *is_set).map(|(_, annotation)| annotation)
}

fn about(
    set: &RouteSet,
    settings: &Settings,
    severity: Severity,
    reason: &'static str,
    message: String,
) -> Diagnostic {
    let field = annotations::field_of(SSL_PASSTHROUGH, &set.own_annotations, &settings.annotations_prefix);
    Diagnostic::new(severity, set.object(), field, reason, message)
}
