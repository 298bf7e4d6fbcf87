//! Policies of other implementations of the Gateway API, such as the SecurityPolicy of Envoy
//! Gateway. The gateway does not enforce them, so their targets are served without the restriction.

use portcullis_base::diagnostics::{Diagnostic, Effect, Reason, Severity, quoted};
use portcullis_base::document::Element;

/// Kinds that attach to routes like a policy, and restrict nothing.
const HARMLESS: [&str; 8] = [
    "BackendLBPolicy",
    "DNSPolicy",
    "HealthCheckPolicy",
    "ObservabilityPolicy",
    "TLSPolicy",
    "Telemetry",
    "UpstreamSettingsPolicy",
    "XBackendTrafficPolicy",
];

/// Limit for the targets in a message.
const MAX_NAMED: usize = 5;

/// Returns a warning if `object`, of a kind that the gateway does not read, attaches to something
/// that it could serve. Policies are recognized by their references (GEP-713), because each
/// implementation has its own kinds.
pub fn unenforced(api_version: &str, kind: &str, object: &Element<'_>) -> Option<Diagnostic> {
    let listed = ["targetRefs", "targetSelectors"].map(|key| object.items_at(["spec", key]));
    let references = object
        .at(["spec", "targetRef"])
        .into_iter()
        .chain(listed.into_iter().flatten());

    let describe = |reference: &Element<'_>| {
        let target = reference
            .get_str("kind")
            .filter(|target| kind.ends_with("Policy") || has_routes(target))?;
        Some(match reference.get_str("name") {
            Some(name) => quoted(&format!("{target} {name}")),
            None => format!("each {} that it selects", quoted(target)),
        })
    };
    let targets: Vec<_> = references.filter_map(describe).take(MAX_NAMED).collect();
    if targets.is_empty() || HARMLESS.contains(&kind) {
        return None;
    }

    let [namespace, name] = ["namespace", "name"].map(|key| object.text_at(["metadata", key]));
    let policy = format!(
        "{kind} {}/{}",
        namespace.unwrap_or("default"),
        name.unwrap_or_default()
    );
    let message = format!(
        "{} ({}) belongs to another implementation and is not enforced: Portcullis serves {} \
         without it. If it restricts access, set annotations that do the same \
         (docs/gateway-api.md).",
        quoted(&policy),
        quoted(api_version),
        targets.join(", "),
    );
    Some(
        Diagnostic::general(Severity::Warning, "", Reason::UnenforcedPolicy, message)
            .with_effect(Effect::Unguarded),
    )
}

fn has_routes(kind: &str) -> bool {
    kind == "Ingress"
        || ["Route", "Gateway", "GatewayClass", "ListenerSet"]
            .iter()
            .any(|end| kind.ends_with(end))
}
