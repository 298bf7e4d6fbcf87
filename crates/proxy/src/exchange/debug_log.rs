//! The fields that requests and relayed connections share in the debug log.
//!
//! `worker`, `pipeline` and `layer4` each write their lines in a `debug_log` module. Callers check
//! [`is_debug`](portcullis_telemetry::logging::is_debug) first, so that other levels do not even
//! compute the arguments. Every line has a `peer` field, which identifies the connection.

use std::net::{IpAddr, SocketAddr};

use portcullis_base::diagnostics::ObjectRef;
use portcullis_settings::Settings;
use portcullis_snapshot::access::authentication::AuthRule;
use portcullis_snapshot::routing::fail_closed::FailClosed;
use portcullis_snapshot::routing::hosts::{Route, RoutePolicy};
use portcullis_telemetry::reasons::Reason;

use super::guards::AuthorizationRecord;

/// Returns `peer` with an IPv4-mapped address as IPv4. A dual-stack socket reports IPv4 clients as
/// IPv6, but all lines need the same spelling.
pub fn canonical(peer: SocketAddr) -> SocketAddr {
    SocketAddr::new(peer.ip().to_canonical(), peer.port())
}

pub fn object(route: &Route) -> String {
    ObjectRef::new(route.kind, &route.owner).to_string()
}

/// Describes a rule by its host, path and conditions. Expected values can be secret, so conditions
/// appear only by name.
pub fn rule(route: &Route) -> String {
    let mut parts = vec![format!("{}{}", route.host, route.path)];
    if let Some(conditions) = route.conditions() {
        let headers = conditions.headers.iter();
        let query = conditions.query.iter();
        parts.extend(conditions.method.as_ref().map(ToString::to_string));
        parts.extend(headers.map(|(name, _)| format!("header {name}")));
        parts.extend(query.map(|(name, _)| format!("query {name}")));
    }
    parts.join(", ")
}

pub fn endpoint(attempt: &AuthorizationRecord) -> Option<String> {
    match &attempt.named {
        Some(named) => Some(named.to_string()),
        None => attempt.endpoint.map(|address| address.to_string()),
    }
}

/// Returns the mesh policy that allowed or denied the attempt.
pub fn policy(attempt: &AuthorizationRecord) -> Option<String> {
    attempt.policy.as_ref().map(ToString::to_string)
}

/// Returns the annotation or setting that makes a route fail closed.
pub fn closed_by(closure: Option<&FailClosed>, settings: &Settings) -> Option<String> {
    match closure {
        Some(FailClosed { cause, object }) => Some(format!("{} of {object}", cause.name())),
        None => settings
            .unenforced_restrictions
            .first()
            .map(ToString::to_string),
    }
}

/// Returns the annotations in `policy` that can deny `client` for a `reason` that several guards
/// share.
pub fn annotations(reason: Reason, policy: &RoutePolicy, client: IpAddr) -> Option<String> {
    let names: Vec<_> = match reason {
        Reason::SourceDenied => address_list(policy, client).into_iter().collect(),
        Reason::RateLimited | Reason::ConnectionsLimited => limits(reason, policy),
        _ => {
            let rules = policy.authentication.rules().iter();
            rules
                .filter_map(|rule| authentication(reason, rule))
                .collect()
        }
    };
    (!names.is_empty()).then(|| names.join(" or "))
}

fn address_list(policy: &RoutePolicy, client: IpAddr) -> Option<&'static str> {
    let sources = policy.sources.as_ref()?;
    if sources.denied().contains(client) {
        return Some("denylist-source-range");
    }
    (!sources.admit(client)).then_some("allowlist-source-range")
}

fn limits(reason: Reason, policy: &RoutePolicy) -> Vec<&'static str> {
    let Some(limits) = &policy.limits else {
        return Vec::new();
    };
    if reason == Reason::ConnectionsLimited {
        return Vec::from_iter(limits.connections.map(|_| "limit-connections"));
    }

    let rates = [
        limits.per_second.map(|_| "limit-rps"),
        limits.per_minute.map(|_| "limit-rpm"),
        limits.global.as_ref().map(|_| "global-rate-limit"),
    ];
    rates.into_iter().flatten().collect()
}

fn authentication(reason: Reason, rule: &AuthRule) -> Option<&'static str> {
    use Reason::{ProviderUnavailable, SignIn, TokenInvalid, TokenMissing, Unauthorized};

    match (rule, reason) {
        (AuthRule::MeshToken(_), TokenInvalid | ProviderUnavailable) => {
            Some("RequestAuthentication")
        }
        (AuthRule::Token(_), TokenInvalid | TokenMissing | ProviderUnavailable)
        | (AuthRule::Password(_), Unauthorized | Reason::PasswordInvalid)
        | (AuthRule::Service(_), Unauthorized | SignIn)
        | (AuthRule::Oidc(_), Unauthorized | SignIn | ProviderUnavailable) => {
            Some(rule.annotation())
        }
        _ => None,
    }
}
