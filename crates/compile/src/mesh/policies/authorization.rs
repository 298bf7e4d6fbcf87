//! Compiles AuthorizationPolicies for connections.
//!
//! HTTP attributes cannot be evaluated for connections. An ALLOW policy loses each rule that uses
//! one, while a DENY policy only loses the attribute. So a DENY rule without other attributes
//! matches every connection.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_snapshot::mesh::policies::{
    AttributeValues, MeshAction, MeshCondition, MeshMatch, MeshPolicy, MeshPolicyScope, MeshRule,
    MeshRuleGroup, PeerServiceAccount, StringMatch, canonical_network,
};
use portcullis_store::objects::{
    AuthorizationPolicy, ClauseValues, Kind, ObjectName, PolicyAction, PolicyClause, PolicyRule,
    Term,
};

use super::MeshSettings;

/// Istio treats this name as the mesh's own trust domain, whatever that is called.
const OWN_TRUST_DOMAIN: &str = "cluster.local";

/// The number of segments after the trust domain in a principal: `ns/NAMESPACE/sa/NAME`.
const PATH_SEGMENTS: usize = 4;

/// Compiles a policy, or returns `None` if its action is not supported for connections. An invalid
/// policy denies everything: as an ALLOW without rules, or as a DENY of all connections.
pub(super) fn compile(mesh: &MeshSettings, policy: &AuthorizationPolicy) -> Option<MeshPolicy> {
    let action = match policy.action {
        PolicyAction::Allow => MeshAction::Allow,
        PolicyAction::Deny => MeshAction::Deny,
        PolicyAction::Audit | PolicyAction::Custom => return None,
    };

    // `refused` marks an invalid policy. As an ALLOW it needs no special case, because it has no
    // rules.
    let groups = if policy.refused && action == MeshAction::Deny {
        // A group without rules matches every connection.
        [MeshRuleGroup::default()].into()
    } else {
        groups(mesh, policy)
    };

    let name = policy.metadata.name.clone();

    // As in Istio, a policy without a selector applies to its whole namespace, or to the whole mesh
    // if it is in the root namespace.
    let scope = if !policy.selector.is_empty() {
        MeshPolicyScope::WorkloadSelector
    } else if *name.namespace == *mesh.root_namespace {
        MeshPolicyScope::Global
    } else {
        MeshPolicyScope::Namespace
    };

    Some(MeshPolicy {
        name,
        scope,
        action,
        groups,
        dry_run: policy.dry_run,
    })
}

/// Returns one group for each of the policy's rules. The policy matches if any group does.
fn groups(mesh: &MeshSettings, policy: &AuthorizationPolicy) -> Box<[MeshRuleGroup]> {
    // Without its HTTP attributes, an ALLOW rule would allow more than its author intended.
    let is_enforceable = |rule: &&PolicyRule| {
        policy.action == PolicyAction::Deny || http_attributes(rule).next().is_none()
    };
    policy
        .rules
        .iter()
        .filter(is_enforceable)
        .map(|rule| group(mesh, rule))
        .collect()
}

/// Converts a policy rule into a group, with one rule each for `to`, `from` and every `when`, in
/// istiod's order.
fn group(mesh: &MeshSettings, rule: &PolicyRule) -> MeshRuleGroup {
    let rule_of = |terms: &[Term]| MeshRule {
        matches: terms.iter().map(|term| match_of(mesh, term)).collect(),
    };

    // The entries of `to` and of `from` are alternatives, but all entries of `when` must match.
    let mut rules = Vec::new();
    for alternatives in [&rule.to, &rule.from] {
        if !alternatives.is_empty() {
            rules.push(rule_of(alternatives));
        }
    }
    rules.extend(rule.when.chunks(1).map(rule_of));
    MeshRuleGroup {
        rules: rules.into(),
    }
}

fn match_of(mesh: &MeshSettings, term: &Term) -> MeshMatch {
    MeshMatch {
        conditions: term
            .iter()
            .filter_map(|clause| condition(mesh, clause))
            .collect(),
    }
}

/// Compiles one clause. Returns `None` for HTTP attributes.
pub(super) fn condition(mesh: &MeshSettings, clause: &PolicyClause) -> Option<MeshCondition> {
    let values = match &clause.values {
        ClauseValues::SourceIps(networks) => {
            AttributeValues::SourceIps(networks.iter().copied().map(canonical_network).collect())
        }
        ClauseValues::DestinationIps(networks) => AttributeValues::DestinationIps(
            networks.iter().copied().map(canonical_network).collect(),
        ),
        ClauseValues::DestinationPorts(ports) => {
            AttributeValues::DestinationPorts(ports.as_slice().into())
        }
        ClauseValues::Namespaces(texts) => {
            AttributeValues::Namespaces(texts.iter().map(|text| string_match(text)).collect())
        }
        ClauseValues::Principals(texts) => {
            let expanded = texts.iter().flat_map(|text| mesh.principals(text));
            AttributeValues::Principals(expanded.map(|text| string_match(&text)).collect())
        }
        ClauseValues::ServiceAccounts(accounts) => AttributeValues::ServiceAccounts(
            accounts
                .iter()
                .map(|(namespace, name)| PeerServiceAccount {
                    namespace: namespace.as_str().into(),
                    name: name.as_str().into(),
                })
                .collect(),
        ),
        ClauseValues::TrustDomains(texts) => {
            let expanded = texts.iter().flat_map(|text| mesh.trust_domains(text));
            AttributeValues::TrustDomains(expanded.map(string_match).collect())
        }
        ClauseValues::Http(..) => return None,
    };

    Some(MeshCondition {
        negated: clause.negated,
        values,
    })
}

/// Parses Istio's patterns: `*`, `*suffix`, `prefix*` or an exact value.
pub(super) fn string_match(text: &str) -> StringMatch {
    match (text.strip_prefix('*'), text.strip_suffix('*')) {
        (Some(""), _) => StringMatch::Presence,
        (Some(suffix), _) => StringMatch::Suffix(suffix.into()),
        (None, Some(prefix)) => StringMatch::Prefix(prefix.into()),
        (None, None) => StringMatch::Exact(text.into()),
    }
}

impl MeshSettings {
    /// Expands a principal in the mesh's own trust domain to all its aliases. Only complete
    /// principals (`TRUST-DOMAIN/ns/NAMESPACE/sa/NAME`) and prefixes such as
    /// `TRUST-DOMAIN/ns/NAMESPACE/*` are expanded. As in Istio, the trust domain in a complete
    /// principal can be a pattern that matches one of the names.
    fn principals(&self, principal: &str) -> Vec<String> {
        let Some((trust_domain, rest)) = principal.split_once('/') else {
            return vec![principal.into()];
        };
        let is_complete = rest.split('/').count() == PATH_SEGMENTS;
        let with_rest = |name: &str| format!("{name}/{rest}");
        let ours = || self.trust_domains(OWN_TRUST_DOMAIN);

        match string_match(trust_domain) {
            StringMatch::Exact(_) if is_complete || rest.ends_with('*') => {
                self.trust_domains(trust_domain).map(with_rest).collect()
            }
            // A `*` in the middle of a principal is not a wildcard, so the names replace the
            // pattern.
            StringMatch::Prefix(start)
                if is_complete && ours().any(|name| name.starts_with(&*start)) =>
            {
                ours().map(with_rest).collect()
            }
            // A leading `*` still works, so only the names that it misses are added.
            StringMatch::Suffix(end) if is_complete && ours().any(|name| name.ends_with(&*end)) => {
                let others = ours().filter(|name| !name.ends_with(&*end));
                std::iter::once(trust_domain)
                    .chain(others)
                    .map(with_rest)
                    .collect()
            }
            _ => vec![principal.into()],
        }
    }

    /// Returns all names of the mesh's own trust domain if `name` is one of them, and otherwise
    /// only `name`. There are no duplicates.
    fn trust_domains<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let aliases = self.trust_domain_aliases.iter().map(String::as_str);
        let ours: Vec<&str> = std::iter::once(self.trust_domain.as_str())
            .chain(aliases)
            .collect();
        let names = if name == OWN_TRUST_DOMAIN || ours.contains(&name) {
            ours
        } else {
            vec![name]
        };

        let mut seen = BTreeSet::new();
        names.into_iter().filter(move |name| seen.insert(*name))
    }
}

/// The `ZtunnelAccepted` condition in a policy's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acceptance {
    /// `status`: whether the policy is enforced, at least partly.
    pub accepted: bool,
    /// The reason, or `None` if nothing is wrong.
    pub reason: Option<Reason>,
    /// The problem. It starts with istiod's words, because tools search for them.
    pub message: String,
    /// The field that the diagnostic points to.
    field: &'static str,
}

impl Acceptance {
    pub fn of(policy: &AuthorizationPolicy) -> Self {
        match policy.action {
            PolicyAction::Audit => Self::unsupported_action("AUDIT"),
            PolicyAction::Custom => Self::unsupported_action("CUSTOM"),
            PolicyAction::Allow | PolicyAction::Deny if policy.refused => Self::invalid(policy),
            PolicyAction::Allow | PolicyAction::Deny => Self::enforced(policy),
        }
    }

    fn unsupported_action(action: &str) -> Self {
        Self {
            accepted: false,
            reason: Some(Reason::UnsupportedValue),
            message: format!("ztunnel does not support the {action} action"),
            field: "spec.action",
        }
    }

    fn invalid(policy: &AuthorizationPolicy) -> Self {
        let message = if policy.dry_run {
            "the policy is invalid: as a dry run it denies nothing, but its results are wrong"
        } else {
            "the policy is invalid: all connections to its workloads are denied until it is fixed"
        };
        Self {
            accepted: false,
            reason: Some(Reason::Invalid),
            message: message.into(),
            field: "spec",
        }
    }

    fn enforced(policy: &AuthorizationPolicy) -> Self {
        let http: BTreeSet<&str> = policy.rules.iter().flat_map(http_attributes).collect();
        if http.is_empty() {
            return Self {
                accepted: true,
                reason: None,
                message: String::new(),
                field: "",
            };
        }

        let message = format!(
            "ztunnel does not support HTTP attributes (found: {}). In ambient mode you must use a \
             waypoint proxy to enforce HTTP rules. {}",
            Vec::from_iter(http).join(", "),
            consequence(policy)
        );
        Self {
            accepted: true,
            reason: Some(Reason::UnsupportedValue),
            message,
            field: "spec.rules",
        }
    }

    pub(super) fn diagnostic(&self, policy: &ObjectName) -> Option<Diagnostic> {
        let reason = self.reason?;
        let severity = match reason {
            Reason::Invalid => Severity::Error,
            _ => Severity::Warning,
        };
        let object = ObjectRef::new(Kind::AuthorizationPolicy, policy);
        Some(Diagnostic::new(
            severity,
            object,
            self.field,
            reason,
            self.message.clone(),
        ))
    }
}

/// Describes the effect of ignoring HTTP attributes.
fn consequence(policy: &AuthorizationPolicy) -> &'static str {
    if policy.action == PolicyAction::Deny {
        "In a DENY policy they match every connection, so a rule that has only HTTP attributes closes \
         the ambient pods to all clients. To deny only those requests, give the policy targetRefs to a \
         Service with a waypoint, and no selector."
    } else {
        "Within an ALLOW policy, rules matching HTTP attributes are omitted. This will be more \
         restrictive than requested."
    }
}

/// Returns the HTTP attributes in a rule, as written.
fn http_attributes(rule: &PolicyRule) -> impl Iterator<Item = &str> {
    clauses(rule).filter_map(|clause| match &clause.values {
        ClauseValues::Http(name, _) => Some(name.as_str()),
        _ => None,
    })
}

pub(super) fn clauses(rule: &PolicyRule) -> impl Iterator<Item = &PolicyClause> + Clone {
    rule.from.iter().chain(&rule.to).chain(&rule.when).flatten()
}
