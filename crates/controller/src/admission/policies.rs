//! Decides on an AuthorizationPolicy or a PeerAuthentication that is about to be created or
//! updated.
//!
//! A stored policy that is invalid can deny every connection to its workloads. Its validity depends
//! on no other object, so the decision needs only the decoder.

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_compile::mesh::policies::Acceptance;
use portcullis_store::objects::{
    DecodedDocument, Diagnostics, Element, Kind, Object, PolicyAction, Provenance,
};

use super::decision::{distinct, field_and_message};
use super::{AdmissionDecision, Review};

/// Both kinds have the same fields in `v1beta1`.
const API_VERSION: &str = "security.istio.io/v1";

pub(super) fn is_policy(kind: Kind) -> bool {
    matches!(kind, Kind::AuthorizationPolicy | Kind::PeerAuthentication)
}

/// Denies an invalid policy for the errors that its stored version does not have, so that a policy
/// with old errors can still be updated. All other problems are warnings.
pub(super) fn judge(review: &Review<'_>) -> AdmissionDecision {
    let mut decision = AdmissionDecision::default();

    // A deletion has no new object, and is always allowed.
    let Some(candidate) = &review.candidate else {
        return decision;
    };

    let candidate = PolicyProblems::decode(review.kind, candidate);
    let stored = match &review.before {
        Some(before) => PolicyProblems::decode(review.kind, before),
        None => PolicyProblems::default(),
    };

    for problem in distinct(candidate.diagnostics.iter().collect()) {
        let is_error = problem.severity == Severity::Error;
        let closes =
            candidate.is_invalid && is_error || problem.reason == Reason::ImpossiblePrincipal;
        if closes && !stored.contains(problem) {
            decision.refusals.push(field_and_message(problem));
        } else {
            decision.warnings.push(field_and_message(problem));
        }
    }

    decision.warnings.extend(candidate.at_ztunnel);

    // The decoder limits its diagnostics, so the error can be missing from them.
    if candidate.is_invalid && !stored.is_invalid && decision.refusals.is_empty() {
        let message = "The policy is invalid: check it with portcullis policy compile.";
        decision.refusals.push(message.to_owned());
    }
    decision
}

/// The problems that the gateway would report if it read a policy from the API server.
#[derive(Default)]
struct PolicyProblems {
    is_invalid: bool,
    diagnostics: Vec<Diagnostic>,
    /// Why ztunnel would deny more than the policy says.
    at_ztunnel: Option<String>,
}

impl PolicyProblems {
    fn decode(kind: Kind, policy: &Element<'_>) -> Self {
        let mut diagnostics = Diagnostics::new();
        let decoded = Object::decode_from(
            Provenance::ApiServer,
            API_VERSION,
            kind.as_str(),
            policy,
            &mut diagnostics,
        );

        // `LeftOut` is not a separate error. It only describes what happens to a stored policy.
        let mut diagnostics = diagnostics.into_list();
        diagnostics
            .retain(|found| found.severity > Severity::Info && found.reason != Reason::LeftOut);
        let at_ztunnel = match &decoded {
            DecodedDocument::Valid(Object::AuthorizationPolicy(policy))
                if policy.action == PolicyAction::Deny && policy.targets.is_none() =>
            {
                Some(Acceptance::of(policy).message).filter(|message| !message.is_empty())
            }
            _ => None,
        };
        Self {
            at_ztunnel,
            is_invalid: matches!(decoded, DecodedDocument::Unusable(_)),
            diagnostics,
        }
    }

    fn contains(&self, problem: &Diagnostic) -> bool {
        self.diagnostics
            .iter()
            .any(|own| own.is_same_mistake(problem))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const AUTHORIZATION: &str = "AuthorizationPolicy";
    const PEER: &str = "PeerAuthentication";

    /// Returns the decision on `spec`, which must be the same in both API versions. With a `stored`
    /// spec, the operation is an update.
    fn decide(kind: &str, spec: &Value, stored: Option<&Value>) -> AdmissionDecision {
        let object = |spec: &Value| json!({ "metadata": { "namespace": "shop", "name": "p" }, "spec": spec });
        let [v1, v1beta1] = ["v1", "v1beta1"].map(|version| {
            let request = json!({
                "uid": "1",
                "kind": { "group": "security.istio.io", "version": version, "kind": kind },
                "operation": if stored.is_some() { "UPDATE" } else { "CREATE" },
                "object": object(spec),
                "oldObject": stored.map(object),
            });
            let review = json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request });
            judge(&Review::parse(review.to_string().as_bytes()).unwrap())
        });
        assert_eq!(v1, v1beta1);
        v1
    }

    fn deny_ports(ports: &[&str]) -> Value {
        json!({ "action": "DENY", "rules": [{ "to": [{ "operation": { "ports": ports } }] }] })
    }

    #[test]
    fn a_valid_policy_is_allowed_without_warnings() {
        let strict = json!({ "mtls": { "mode": "STRICT" } });
        assert_eq!(decide(PEER, &strict, None), AdmissionDecision::default());
        assert_eq!(
            decide(AUTHORIZATION, &deny_ports(&["80"]), None),
            AdmissionDecision::default()
        );
    }

    #[test]
    fn a_deny_that_would_close_ambient_pods_gets_a_warning() {
        let mut spec = json!({ "action": "DENY", "rules": [{ "to": [{ "operation": { "paths": ["/admin"] } }] }] });
        let decision = decide(AUTHORIZATION, &spec, None);
        assert!(
            decision.refusals.is_empty()
                && decision
                    .warnings
                    .concat()
                    .contains("closes the ambient pods")
        );

        spec["targetRefs"] = json!([{ "group": "", "kind": "Service", "name": "web" }]);
        assert_eq!(
            decide(AUTHORIZATION, &spec, None),
            AdmissionDecision::default()
        );
    }

    #[test]
    fn an_invalid_policy_is_denied_with_its_field_and_reason() {
        for (kind, spec, refusal) in [
            (
                AUTHORIZATION,
                deny_ports(&["http"]),
                "spec.rules[0].to[0].operation.ports[0]: \"http\" is not a port number from 0 to 65535.",
            ),
            (
                AUTHORIZATION,
                json!({ "selector": { "matchLabels": { "app": "*" } } }),
                "spec.selector.matchLabels: labels must have a key, and wildcards are not allowed.",
            ),
            (
                PEER,
                json!({ "portLevelMtls": { "80": { "mode": "STRICT" } } }),
                "spec.portLevelMtls: portLevelMtls requires a selector with at least one label.",
            ),
        ] {
            assert_eq!(decide(kind, &spec, None).refusals, [refusal]);
        }
    }

    #[test]
    fn a_value_that_never_matches_is_a_warning() {
        let source = json!({ "principals": ["spiffe://td/ns/a/sa/b"] });
        let spec = json!({ "rules": [{ "from": [{ "source": source }] }] });
        let decision = decide(AUTHORIZATION, &spec, None);
        assert_eq!(decision.refusals, [""; 0]);
        assert_eq!(
            decision.warnings,
            [
                "spec.rules[0].from[0].source.principals[0]: a principal with spiffe:// never matches: write \"td/ns/a/sa/b\"."
            ]
        );
    }

    #[test]
    fn a_denied_principal_that_no_client_can_have_is_refused() {
        let source = json!({ "principals": ["shop/web"] });
        let spec = json!({ "action": "DENY", "rules": [{ "from": [{ "source": source }] }] });
        let refusals = decide(AUTHORIZATION, &spec, None).refusals;
        assert!(
            refusals.concat().contains("no client can have"),
            "{refusals:?}"
        );
    }

    #[test]
    fn an_update_is_denied_only_for_a_new_mistake() {
        let stored = deny_ports(&["http", "https"]);
        let update = |ports: &[&str]| decide(AUTHORIZATION, &deny_ports(ports), Some(&stored));

        let partly_repaired = update(&["http", "443"]);
        assert_eq!(partly_repaired.refusals, [""; 0]);
        assert_eq!(partly_repaired.warnings.len(), 1);

        let worse = update(&["http", "https", "ssh"]);
        assert_eq!(worse.refusals.len(), 1);
        assert!(worse.refusals[0].contains("ports[2]"), "{worse:?}");
    }
}
