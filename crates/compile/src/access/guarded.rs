//! Hosts with guards, and the warning about a bypassed guard.

use std::fmt::Display;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_snapshot::routing::paths::PathMatch;

pub const SAME_RULES: &str = "Add the same access rules there, or change one of the two";

/// An Ingress host or a listener's host, with the ports on which its guards are meant to apply.
pub struct GuardedHost {
    pub host: Arc<HostConfig>,
    pub sites: Vec<SiteKey>,
    /// Matches that are missing from `host` because an earlier match takes all their requests.
    pub hidden: Vec<(PathMatch, Arc<Route>)>,
}

/// Whether the host or one of its routes has a guard. Fail-closed rules are skipped, because they
/// have their own error.
pub fn has_guards(host: &HostConfig) -> bool {
    let routes = host.routes.iter().flat_map(Route::with_alternatives);
    let mut guards = routes.flat_map(|route| route.guards().chain(host.guards_before(route)));
    host.guard_index.has_guards && guards.any(|guard| !matches!(guard, Guard::Closed(_)))
}

/// Builds the warning that `winner` shadows `guard`. `requests` describes the requests that the
/// guard is meant for.
pub fn warning(
    (object, field): (ObjectRef, String),
    guard: &str,
    requests: impl Display,
    winner: impl Display,
    advice: &str,
) -> Diagnostic {
    let message =
        format!("The {guard} for {requests} is bypassed: {winner} takes precedence. {advice}.");
    Diagnostic::new(
        Severity::Warning,
        object,
        field,
        Reason::GuardOutranked,
        message,
    )
    .with_effect(Effect::Unguarded)
}
