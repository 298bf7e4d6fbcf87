//! Known facts about other implementations' policy kinds. Any unlisted kind counts as a guard,
//! because ignoring a guard by mistake is worse than reporting one too many.

use super::PolicyPurpose;
use crate::objects::{Element, Kind};

/// A kind that is watched if the cluster has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PolicyKind {
    /// The API versions, including the group, with the preferred one first.
    pub versions: &'static [&'static str],
    pub plural: &'static str,
    pub kind: &'static str,
}

pub const ISTIO_GROUP: &str = "security.istio.io";

const ENVOY: &[&str] = &["gateway.envoyproxy.io/v1alpha1"];
const GKE: &[&str] = &["networking.gke.io/v1"];
const ISTIO: &[&str] = &["security.istio.io/v1", "security.istio.io/v1beta1"];
const KGATEWAY: &[&str] = &["gateway.kgateway.dev/v1alpha1"];
const KUADRANT: &[&str] = &["kuadrant.io/v1"];

const fn row(
    versions: &'static [&'static str],
    plural: &'static str,
    kind: &'static str,
) -> PolicyKind {
    PolicyKind {
        versions,
        plural,
        kind,
    }
}

/// The common kinds that can restrict access. The RBAC rules in `config/` list the same ones.
pub const COMMON: [PolicyKind; 10] = [
    row(ENVOY, "backendtrafficpolicies", "BackendTrafficPolicy"),
    row(ENVOY, "clienttrafficpolicies", "ClientTrafficPolicy"),
    row(ENVOY, "envoyextensionpolicies", "EnvoyExtensionPolicy"),
    row(ENVOY, "securitypolicies", "SecurityPolicy"),
    row(GKE, "gcpbackendpolicies", "GCPBackendPolicy"),
    row(ISTIO, "authorizationpolicies", "AuthorizationPolicy"),
    row(ISTIO, "requestauthentications", "RequestAuthentication"),
    row(KGATEWAY, "trafficpolicies", "TrafficPolicy"),
    row(KUADRANT, "authpolicies", "AuthPolicy"),
    row(KUADRANT, "ratelimitpolicies", "RateLimitPolicy"),
];

/// Kinds that attach to routes like a policy, and restrict nothing.
const HARMLESS: [&str; 11] = [
    "BackendLBPolicy",
    "ClientSettingsPolicy",
    "DNSPolicy",
    "GCPGatewayPolicy",
    "HealthCheckPolicy",
    "ObservabilityPolicy",
    "ProxySettingsPolicy",
    "TLSPolicy",
    "Telemetry",
    "UpstreamSettingsPolicy",
    "XBackendTrafficPolicy",
];

/// Kinds that are mostly for tuning, each with the only fields that restrict access. These fields
/// can be at any depth in `spec`.
const GUARD_FIELDS: [(&str, &[&str]); 4] = [
    ("BackendTrafficPolicy", &[]),
    ("ClientTrafficPolicy", &["clientValidation"]),
    ("GCPBackendPolicy", &["iap", "securityPolicy"]),
    ("RateLimitPolicy", &[]),
];

const RATE_LIMIT: &str = "rateLimit";

/// The `spec` fields that keep no client from the backend, in any other kind.
const TUNING_FIELDS: [&str; 13] = [
    "autoHostRewrite",
    "buffer",
    "compression",
    "cors",
    "headerModifiers",
    "healthCheck",
    "loadBalancer",
    RATE_LIMIT,
    "retry",
    "timeout",
    "timeouts",
    "transformation",
    "urlRewrite",
];

impl PolicyKind {
    pub fn group(&self) -> &'static str {
        super::group_of(self.versions.first().copied().unwrap_or_default())
    }
}

pub(super) fn is_known(group: &str, kind: &str) -> bool {
    COMMON
        .iter()
        .any(|known| known.kind == kind && known.group() == group)
}

pub fn is_harmless(kind: &str) -> bool {
    HARMLESS.contains(&kind)
}

/// Returns the kind if it is one that the gateway enforces at a waypoint. Without a mesh port, the
/// gateway reads these from a cluster only as foreign policies.
pub fn istio_kind(kind: &str) -> Option<Kind> {
    [Kind::AuthorizationPolicy, Kind::RequestAuthentication]
        .into_iter()
        .find(|known| known.as_str() == kind)
}

/// Decides whether a policy may restrict access. If in doubt, it counts as a guard.
pub(super) fn purpose(group: &str, kind: &str, document: &Element<'_>) -> PolicyPurpose {
    // Without a `spec` mapping, the policy has no targets.
    let Some(spec @ Element::Map(entries)) = document.get("spec") else {
        return PolicyPurpose::None;
    };

    // Every kind in Istio's security group controls access, but a dry run or an AUDIT policy never
    // denies a request.
    if group == ISTIO_GROUP {
        let dry_run = document.text_at(["metadata", "annotations", "istio.io/dry-run"]);
        let only_logs = dry_run == Some("true") || spec.get_str("action") == Some("AUDIT");
        return if only_logs {
            PolicyPurpose::None
        } else {
            PolicyPurpose::Guard
        };
    }

    // A kind in `GUARD_FIELDS` is mostly for tuning, and only its listed fields restrict access. In
    // any other kind, every field may, except the targets and known tuning fields such as timeouts.
    let restricts = match GUARD_FIELDS.iter().find(|(known, _)| *known == kind) {
        Some((_, fields)) => has_field(spec, fields),
        None => {
            let keys = entries.iter().map(|(key, _)| &**key);
            let mut own = keys.filter(|key| !key.starts_with("target") && *key != "mergeType");
            // In some APIs, a policy without rules denies all requests.
            own.clone().next().is_none() || own.any(|key| !TUNING_FIELDS.contains(&key))
        }
    };
    if restricts {
        PolicyPurpose::Guard
    } else if kind == "RateLimitPolicy" || has_field(spec, &[RATE_LIMIT]) {
        PolicyPurpose::RateLimit
    } else {
        PolicyPurpose::Tuning
    }
}

/// Returns whether one of `fields` occurs at any depth and is not turned off.
fn has_field(element: &Element<'_>, fields: &[&str]) -> bool {
    let Element::Map(entries) = element else {
        return false;
    };
    entries.iter().any(|(key, value)| {
        if !fields.contains(&&**key) {
            return has_field(value, fields);
        }
        *value != Element::Null && value.get("enabled") != Some(&Element::Bool(false))
    })
}
