//! TLS passthrough to the backend of `/` (`ssl-passthrough`).

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::closure::Cause;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{Host, Passthrough, Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_store::annotations;
use portcullis_store::routes::{RouteSet, RuleAction, ServiceBackend};

use super::Hosts;
use crate::backends::backend_tls::has_tls_backend;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::host_wide::HostWide;
use crate::routing::ownership::CLOSES;

const SSL_PASSTHROUGH: &str = "ssl-passthrough";

/// Reports the annotation if passthrough is disabled.
pub(crate) fn diagnose(set: &RouteSet, settings: &Settings) -> Option<Diagnostic> {
    set.host_effects
        .passthrough
        .filter(|_| !settings.enable_ssl_passthrough)?;
    let mut message =
        "It has no effect without the flag --enable-ssl-passthrough (setting enable-ssl-passthrough): the \
                       gateway terminates TLS."
            .to_owned();
    if has_tls_backend(set, settings) {
        message +=
            " It connects to the backend with TLS; for one without, set backend-protocol to HTTP.";
    }
    Some(about(
        set,
        settings,
        Severity::Warning,
        Reason::PassthroughDisabled,
        message,
    ))
}

/// The backends of a host that terminate TLS, for all rules that name them.
pub(super) fn tls_backends<'a>(
    ingresses: &HostIngresses<'a, '_>,
    settings: &Settings,
) -> BTreeSet<&'a ServiceBackend> {
    let root = |set: &'a Arc<RouteSet>| match &ingresses
        .rules_of(set)
        .iter()
        .chain(set.default.as_deref())
        .find(|rule| *rule.path == *"/")?
        .answer
    {
        RuleAction::Forward(backend) => Some(backend),
        RuleAction::NotFound | RuleAction::Refuse => None,
    };
    ingresses
        .sets
        .iter()
        .copied()
        .filter(|set| has_tls_backend(set, settings))
        .filter_map(root)
        .collect()
}

impl Hosts<'_> {
    /// Passthrough would take all connections from the owner, and without it the gateway would bypass the TLS of the
    /// guest's backend.
    pub(super) fn close_passthrough_of_guests(
        &self,
        ingresses: &HostIngresses<'_, '_>,
        options: &mut HostWide,
        found: &mut Vec<Diagnostic>,
    ) {
        let passes = |set: &&Arc<RouteSet>| set.host_effects.passthrough.is_some();
        for guest in ingresses
            .guests()
            .filter(|set| self.settings.enable_ssl_passthrough && passes(set))
        {
            options.close(Cause::Annotation(SSL_PASSTHROUGH).of(guest.object()));
            let field = annotations::field_in(guest, SSL_PASSTHROUGH, self.settings);
            found.extend(ingresses.report(guest, field, Severity::Error, CLOSES));
        }
    }

    /// The passthrough backend of `host`, if the Ingress of the owner that serves `/` enables it.
    pub(super) fn passthrough(
        &self,
        host: &Host,
        ingresses: &HostIngresses<'_, '_>,
        found: &mut Vec<Diagnostic>,
    ) -> Option<Arc<Passthrough>> {
        if !self.settings.enable_ssl_passthrough {
            return None;
        }
        let mut result = None;
        for set in ingresses.own() {
            let Some(stated) = set.host_effects.passthrough else {
                continue;
            };
            let route = root(&host.routes, &set.name().namespace)
                .filter(|route| route.owner == *set.name());
            let is_named = host.pattern != HostPattern::Any;
            let Some(route) = route.filter(|_| is_named) else {
                let why = if is_named {
                    "the Ingress has no path / with a Service for this host"
                } else {
                    "passthrough selects the backend by SNI, so the rule needs a host"
                };
                let message = format!(
                    "TLS connections for host {} are not passed through: {why}.",
                    host.pattern
                );
                found.push(about(
                    set,
                    self.settings,
                    Severity::Warning,
                    Reason::PassthroughWithoutRoot,
                    message,
                ));
                continue;
            };
            let script = if set.effects.snippet.is_some() {
                "configuration-snippet"
            } else {
                "location-snippet"
            };
            let closed_by = route.action.closure().cloned().or_else(|| {
                Some(Cause::RequiresHttp(http_guard(host, route, script)?).of(set.object()))
            });
            if let Some(annotation) = closed_by.as_ref().map(|it| it.cause.name()) {
                let message = format!(
                    "TLS connections for host {} are closed: {annotation} restricts access, and cannot be enforced for \
                     connections that are passed through. Remove one of the two.",
                    host.pattern
                );
                found.push(about(
                    set,
                    self.settings,
                    Severity::Error,
                    Reason::PassthroughRefused,
                    message,
                ));
            }
            let route = route.clone();
            let proxy_header = stated.proxy_header;
            result = Some(Arc::new(Passthrough {
                route,
                proxy_header,
                closed_by,
            }));
        }
        result
    }
}

/// The route of `/` in a namespace that forwards or is closed, ignoring the redirect of `app-root`.
fn root<'a>(routes: &'a PathMap<Arc<Route>>, namespace: &str) -> Option<&'a Arc<Route>> {
    let is_served = |route: &&Arc<Route>| {
        *route.owner.namespace == *namespace
            && matches!(
                route.action,
                RouteAction::Forward(_) | RouteAction::Refuse(_)
            )
    };
    let of_root = |wanted| {
        let mut entries = routes.entries();
        entries
            .find(|(kind, path, _)| *kind == wanted && *path == "/")
            .map(|(.., route)| route)
    };
    of_root(PathMatch::Prefix)
        .filter(is_served)
        .or_else(|| of_root(PathMatch::Exact).filter(is_served))
}

/// An annotation that restricts access to `route` by more than the client address. `script` names its snippet.
fn http_guard(host: &Host, route: &Route, script: &'static str) -> Option<&'static str> {
    let annotation = |guard, of_script| match guard {
        Guard::Closed(cause) => Some(Cause::name(cause)),
        Guard::ClientCertificate(_) => Some("auth-tls-secret"),
        Guard::Authentication(rule) => Some(rule.annotation()),
        Guard::AnyOf(rules, _) => rules.first().map(AuthRule::annotation),
        Guard::Script(_) => Some(of_script),
        Guard::Filter(_) | Guard::Answer(_) => Some(SSL_PASSTHROUGH),
        Guard::Addresses(_) | Guard::Rate(_) => None,
    };
    let own = route.guards().find_map(|guard| annotation(guard, script));
    own.or_else(|| {
        host.guards()
            .find_map(|guard| annotation(guard, "server-snippet"))
    })
}

fn about(
    set: &RouteSet,
    settings: &Settings,
    severity: Severity,
    reason: Reason,
    message: String,
) -> Diagnostic {
    let field = annotations::field_in(set, SSL_PASSTHROUGH, settings);
    Diagnostic::new(severity, set.object(), field, reason, message)
}
