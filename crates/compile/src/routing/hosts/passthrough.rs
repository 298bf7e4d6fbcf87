//! TLS passthrough to the backend of `/` (`ssl-passthrough`).

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason};
use portcullis_base::names::HostPattern;
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::fail_closed::{FailClosed, FailClosedCause};
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Passthrough, Route, RouteAction};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_store::annotations;
use portcullis_store::routes::{RouteSet, RuleAction, ServiceBackend};

use super::IngressHostCompiler;
use crate::backends::backend_tls::has_tls_backend;
use crate::routing::host_ingresses::HostIngresses;
use crate::routing::host_wide::HostWide;
use crate::routing::ownership::GuestOutcome;
use crate::tls::host_policy;

const SSL_PASSTHROUGH: &str = "ssl-passthrough";

/// The diagnostic text for a guest's `ssl-passthrough`.
const NEEDS_HOST: &str = "would take all TLS connections from the owner, and its own namespace's \
                          paths fail closed. Re-create the host's older objects to make it the \
                          owner, or replace it with backend-protocol: HTTPS";

/// Reports the annotation if passthrough is disabled.
pub(crate) fn diagnose(set: &RouteSet, settings: &Settings) -> Option<Diagnostic> {
    if set.host_effects.passthrough.is_none() || settings.enable_ssl_passthrough {
        return None;
    }

    let mut message = "It has no effect without the --enable-ssl-passthrough flag (the \
                       enable-ssl-passthrough setting): the gateway terminates TLS."
        .to_owned();
    if has_tls_backend(set, settings) {
        message +=
            " It connects to the backend with TLS; for one without, set backend-protocol to HTTP.";
    }
    let finding =
        Finding::warning(Reason::PassthroughDisabled, message).with_effect(Effect::Ignored);
    Some(at_annotation(finding, set, settings))
}

/// Returns the host's backends that terminate TLS themselves. That applies to every rule that names
/// them.
pub(super) fn tls_backends<'a>(
    ingresses: &HostIngresses<'a, '_>,
    settings: &Settings,
) -> BTreeSet<&'a ServiceBackend> {
    let mut backends = BTreeSet::new();
    for &set in &ingresses.sets {
        if !has_tls_backend(set, settings) {
            continue;
        }
        let mut rules = ingresses.rules_of(set).iter().chain(set.default.as_deref());
        if let Some(root) = rules.find(|rule| *rule.path == *"/")
            && let RuleAction::Forward(backend) = &root.answer
        {
            backends.insert(backend);
        }
    }
    backends
}

impl IngressHostCompiler<'_> {
    /// Makes the paths of guests with `ssl-passthrough` fail closed. Passthrough would take all
    /// connections from the owner, and without it the gateway would bypass the TLS of the guest's
    /// backend.
    pub(super) fn close_passthrough_of_guests(
        &self,
        ingresses: &HostIngresses<'_, '_>,
        options: &mut HostWide,
        found: &mut Vec<Diagnostic>,
    ) {
        if !self.settings.enable_ssl_passthrough {
            return;
        }

        for guest in ingresses
            .guests()
            .filter(|set| set.host_effects.passthrough.is_some())
        {
            options.close(FailClosedCause::Annotation(SSL_PASSTHROUGH).of(guest.object()));
            let field = annotations::field_in(guest, SSL_PASSTHROUGH, self.settings);
            found.extend(ingresses.report(guest, field, GuestOutcome::Closed, NEEDS_HOST));
        }
    }

    /// Returns the passthrough backend of `host`, if the owner's Ingress that serves `/` enables
    /// it.
    pub(super) fn passthrough(
        &self,
        host: &HostConfig,
        ingresses: &HostIngresses<'_, '_>,
        found: &mut Vec<Diagnostic>,
    ) -> Option<Arc<Passthrough>> {
        if !self.settings.enable_ssl_passthrough {
            return None;
        }

        let mut result = None;

        // Only the namespace that owns the host counts, because passthrough takes all of the host's
        // connections.
        for set in ingresses.own() {
            let Some(stated) = set.host_effects.passthrough else {
                continue;
            };

            // SNI selects only a host, so the connections need its route for `/`, and this Ingress
            // must have that route.
            let route = match passthrough_route(host, set) {
                Ok(route) => route,
                Err(why) => {
                    let message = format!(
                        "TLS connections for host {} are not passed through: {why}.",
                        host.pattern
                    );
                    let finding = Finding::warning(Reason::PassthroughWithoutRoot, message)
                        .with_effect(Effect::Ignored);
                    found.push(at_annotation(finding, set, self.settings));
                    continue;
                }
            };

            // The gateway cannot read relayed connections, so a guard that needs HTTP makes them
            // fail closed.
            let closed_by = fail_closed_reason(host, route, set);
            if let Some(fail_closed) = &closed_by {
                let annotation = fail_closed.cause.name();
                let message = format!(
                    "TLS connections for host {} are closed: {annotation} restricts access, and \
                     cannot be enforced for connections that are passed through. Remove one of \
                     the two.",
                    host.pattern
                );
                let finding = Finding::error(Reason::PassthroughRefused, message)
                    .with_effect(Effect::Disconnected);
                found.push(at_annotation(finding, set, self.settings));
            }

            // The backend does the handshake, so the set's TLS options cannot apply.
            found.extend(host_policy::report_relayed(set, self.settings));

            result = Some(Arc::new(Passthrough {
                // The gateway does not terminate TLS, so it needs no TLS policy.
                tls: None,
                route: route.clone(),
                proxy_header: stated.proxy_header,
                closed_by,
            }));
        }
        result
    }
}

/// Returns the route of `set` that gets the connections, or the reason why there is none.
fn passthrough_route<'h>(
    host: &'h HostConfig,
    set: &RouteSet,
) -> Result<&'h Arc<Route>, &'static str> {
    if host.pattern == HostPattern::Any {
        return Err("passthrough selects the backend by SNI, so the rule needs a host");
    }
    root(&host.routes, &set.name().namespace)
        .filter(|route| route.owner == *set.name())
        .ok_or("its own path / of this host has no backend")
}

/// Returns why relayed connections fail closed: their route does, or one of its guards needs to
/// read requests.
fn fail_closed_reason(host: &HostConfig, route: &Route, set: &RouteSet) -> Option<FailClosed> {
    if let Some(fail_closed) = route.action.closure() {
        return Some(fail_closed.clone());
    }

    let script = if set.effects.snippet.is_some() {
        "configuration-snippet"
    } else {
        "location-snippet"
    };
    Some(FailClosedCause::RequiresHttp(http_guard(host, route, script)?).of(set.object()))
}

/// Returns the namespace's route for `/` if it forwards or fails closed. The `app-root` redirect is
/// ignored.
fn root<'a>(routes: &'a PathMap<Arc<Route>>, namespace: &str) -> Option<&'a Arc<Route>> {
    let is_served = |route: &&Arc<Route>| {
        *route.owner.namespace == *namespace
            && matches!(
                route.action,
                RouteAction::Forward(_) | RouteAction::Refuse(_)
            )
    };

    let root_route = |wanted| {
        let mut entries = routes.entries();
        entries
            .find(|(kind, path, _)| *kind == wanted && *path == "/")
            .map(|(.., route)| route)
    };
    root_route(PathMatch::Prefix)
        .filter(is_served)
        .or_else(|| root_route(PathMatch::Exact).filter(is_served))
}

/// Returns an annotation that restricts access to `route` by more than the client address. `script`
/// is the name to report for the route's snippet.
fn http_guard(host: &HostConfig, route: &Route, script: &'static str) -> Option<&'static str> {
    let annotation = |guard, snippet_name| match guard {
        Guard::Closed(cause) => Some(FailClosedCause::name(cause)),
        Guard::ClientCertificate(_) => Some("auth-tls-secret"),
        Guard::Authentication(rule) => Some(rule.annotation()),
        Guard::AnyOf(rules, _) => rules.first().map(AuthRule::annotation),
        Guard::Script(_) => Some(snippet_name),
        Guard::Filter(_) | Guard::Answer(_) => Some(SSL_PASSTHROUGH),
        Guard::Addresses(_) | Guard::Rate(_) => None,
    };

    let own = route.guards().find_map(|guard| annotation(guard, script));
    own.or_else(|| {
        host.guards()
            .find_map(|guard| annotation(guard, "server-snippet"))
    })
}

fn at_annotation(finding: Finding, set: &RouteSet, settings: &Settings) -> Diagnostic {
    let field = annotations::field_in(set, SSL_PASSTHROUGH, settings);
    finding.at(set.object(), field)
}
