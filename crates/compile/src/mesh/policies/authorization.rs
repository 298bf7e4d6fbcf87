//! Compilation of AuthorizationPolicies.
//!
//! HTTP attributes cannot be evaluated for connections. An ALLOW policy loses each rule that uses one, a DENY policy
//! only the attribute. A DENY rule never matches if its `from`, `to` or a `when` has no other attribute.

use std::collections::BTreeSet;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_snapshot::mesh::policies::{
    Action, Authorization, Condition, Group, Match, Rule, Scope, ServiceAccount, StringMatch,
    Values, canonical_network,
};
use portcullis_store::objects::{
    AuthorizationPolicy, Clause, ClauseValues, Kind, ObjectName, PolicyAction, PolicyRule, Term,
};

use super::Mesh;

/// Istio uses this name for the trust domain of the mesh, whatever that is.
const OWN_TRUST_DOMAIN: &str = "cluster.local";

/// `None` if the action is not supported for connections. An invalid policy denies: as ALLOW without rules, or as DENY
/// of all connections.
pub(super) fn compile(mesh: &Mesh, policy: &AuthorizationPolicy) -> Option<Authorization> {
    let action = match policy.action {
        PolicyAction::Allow => Action::Allow,
        PolicyAction::Deny => Action::Deny,
        PolicyAction::Audit | PolicyAction::Custom => return None,
    };
    let groups = match (policy.refused, action) {
        (true, Action::Deny) => [Group::default()].into(),
        _ => groups(mesh, policy),
    };
    let name = policy.metadata.name.clone();
    let scope = match (
        policy.selector.is_empty(),
        *name.namespace == *mesh.root_namespace,
    ) {
        (false, _) => Scope::WorkloadSelector,
        (true, true) => Scope::Global,
        (true, false) => Scope::Namespace,
    };
    Some(Authorization {
        name,
        scope,
        action,
        groups,
        dry_run: policy.dry_run,
    })
}

fn groups(mesh: &Mesh, policy: &AuthorizationPolicy) -> Box<[Group]> {
    let kept = |rule: &&PolicyRule| {
        policy.action == PolicyAction::Deny || http_attributes(rule).next().is_none()
    };
    policy
        .rules
        .iter()
        .filter(kept)
        .map(|rule| group(mesh, rule))
        .collect()
}

/// One rule each for `to`, `from` and each `when`, in the order of istiod.
fn group(mesh: &Mesh, rule: &PolicyRule) -> Group {
    let rule_of = |terms: &[Term]| Rule {
        matches: terms.iter().map(|term| match_of(mesh, term)).collect(),
    };
    let alternatives = [&rule.to, &rule.from]
        .into_iter()
        .filter(|terms| !terms.is_empty());
    let when = rule
        .when
        .iter()
        .map(|term| rule_of(std::slice::from_ref(term)));
    Group {
        rules: alternatives
            .map(|terms| rule_of(terms))
            .chain(when)
            .collect(),
    }
}

fn match_of(mesh: &Mesh, term: &Term) -> Match {
    Match {
        conditions: term
            .iter()
            .filter_map(|clause| condition(mesh, clause))
            .collect(),
    }
}

/// `None` for HTTP attributes.
pub(super) fn condition(mesh: &Mesh, clause: &Clause) -> Option<Condition> {
    let values = match &clause.values {
        ClauseValues::SourceIps(networks) => {
            Values::SourceIps(networks.iter().copied().map(canonical_network).collect())
        }
        ClauseValues::DestinationIps(networks) => {
            Values::DestinationIps(networks.iter().copied().map(canonical_network).collect())
        }
        ClauseValues::DestinationPorts(ports) => Values::DestinationPorts(ports.as_slice().into()),
        ClauseValues::Namespaces(texts) => {
            Values::Namespaces(texts.iter().map(|t| string_match(t)).collect())
        }
        ClauseValues::Principals(texts) => {
            let expanded = texts.iter().flat_map(|text| mesh.principals(text));
            Values::Principals(expanded.map(|text| string_match(&text)).collect())
        }
        ClauseValues::ServiceAccounts(accounts) => Values::ServiceAccounts(
            accounts
                .iter()
                .map(|(namespace, name)| ServiceAccount {
                    namespace: namespace.as_str().into(),
                    name: name.as_str().into(),
                })
                .collect(),
        ),
        ClauseValues::TrustDomains(texts) => {
            let expanded = texts.iter().flat_map(|text| mesh.trust_domains(text));
            Values::TrustDomains(expanded.map(string_match).collect())
        }
        ClauseValues::Http(..) => return None,
    };
    Some(Condition {
        negated: clause.negated,
        values,
    })
}

pub(super) fn string_match(text: &str) -> StringMatch {
    match (text.strip_prefix('*'), text.strip_suffix('*')) {
        (Some(""), _) => StringMatch::Presence,
        (Some(suffix), _) => StringMatch::Suffix(suffix.into()),
        (None, Some(prefix)) => StringMatch::Prefix(prefix.into()),
        (None, None) => StringMatch::Exact(text.into()),
    }
}

impl Mesh {
    /// Expands a principal of the own trust domain to all aliases. Only complete principals
    /// (`TRUST-DOMAIN/ns/NAMESPACE/sa/NAME`) and prefixes such as `TRUST-DOMAIN/ns/NAMESPACE/*` are expanded. In a
    /// complete one, as in Istio, the trust domain can be a pattern for one of the names.
    fn principals(&self, principal: &str) -> Vec<String> {
        let Some((trust_domain, rest)) = principal.split_once('/') else {
            return vec![principal.into()];
        };
        let is_complete = rest.split('/').count() == 4;
        let with_rest = |name: &str| format!("{name}/{rest}");
        let ours = || self.trust_domains(OWN_TRUST_DOMAIN);
        match string_match(trust_domain) {
            StringMatch::Exact(_) if is_complete || rest.ends_with('*') => {
                self.trust_domains(trust_domain).map(with_rest).collect()
            }
            StringMatch::Prefix(start)
                if is_complete && ours().any(|name| name.starts_with(&*start)) =>
            {
                ours().map(with_rest).collect()
            }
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

    /// All names of the own trust domain if `name` is one of them, otherwise only `name`. Without duplicates.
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

/// The condition `ZtunnelAccepted` in the status of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acceptance {
    /// `status`: whether the policy is enforced, at least partly.
    pub accepted: bool,
    /// `None` if nothing is wrong.
    pub reason: Option<Reason>,
    /// Same texts as istiod, because tools search for them.
    pub message: String,
    /// For diagnostics.
    field: &'static str,
}

impl Acceptance {
    pub(super) fn of(policy: &AuthorizationPolicy) -> Self {
        let action = match policy.action {
            PolicyAction::Audit => Some("AUDIT"),
            PolicyAction::Custom => Some("CUSTOM"),
            PolicyAction::Allow | PolicyAction::Deny => None,
        };
        let http: BTreeSet<&str> = policy.rules.iter().flat_map(http_attributes).collect();
        let found = || http.iter().copied().collect::<Vec<_>>().join(", ");
        let (accepted, reason, message, field) = match (policy.refused, action) {
            (_, Some(action)) => {
                let message = format!("ztunnel does not support the {action} action");
                (
                    false,
                    Some(Reason::UnsupportedValue),
                    message,
                    "spec.action",
                )
            }
            (true, None) => {
                let message = "the policy is invalid: all connections to its workloads are denied until it is fixed";
                (false, Some(Reason::Invalid), message.into(), "spec")
            }
            (false, None) if http.is_empty() => (true, None, "attached to ztunnel".into(), ""),
            (false, None) => {
                let message = format!(
                    "ztunnel does not support HTTP attributes (found: {}). In ambient mode you must use a \
                     waypoint proxy to enforce HTTP rules. {}",
                    found(),
                    consequence(policy)
                );
                (true, Some(Reason::UnsupportedValue), message, "spec.rules")
            }
        };
        Self {
            accepted,
            reason,
            message,
            field,
        }
    }

    pub(super) fn diagnostic(&self, policy: &ObjectName) -> Option<Diagnostic> {
        let severity = match self.reason? {
            Reason::Invalid => Severity::Error,
            _ => Severity::Warning,
        };
        let object = ObjectRef::new(Kind::AuthorizationPolicy, policy);
        Some(Diagnostic::new(
            severity,
            object,
            self.field,
            self.reason?,
            self.message.clone(),
        ))
    }
}

/// Effect of ignoring HTTP attributes.
fn consequence(policy: &AuthorizationPolicy) -> &'static str {
    let is_http = |clause: &Clause| matches!(clause.values, ClauseValues::Http(..));
    let says_something = |term: &Term| !term.iter().all(is_http);
    // A rule can match if each of its parts can.
    let effective = |rule: &PolicyRule| {
        let alternatives = [&rule.from, &rule.to].into_iter();
        alternatives
            .filter(|terms| !terms.is_empty())
            .all(|terms| terms.iter().any(says_something))
            && rule.when.iter().all(says_something)
    };
    match policy.action {
        PolicyAction::Deny if policy.rules.iter().any(effective) => {
            "DENY policy with HTTP attributes is enforced without the HTTP rules. This will be more \
             restrictive than requested."
        }
        PolicyAction::Deny => {
            "After omitting unsupported HTTP attributes, this DENY policy has no enforceable rules at ztunnel \
             and will have no effect. Deploy a waypoint proxy and use a targetRef to enforce this policy."
        }
        _ => {
            "Within an ALLOW policy, rules matching HTTP attributes are omitted. This will be more restrictive \
             than requested."
        }
    }
}

/// HTTP attributes in a rule, as written.
fn http_attributes(rule: &PolicyRule) -> impl Iterator<Item = &str> {
    clauses(rule).filter_map(|clause| match &clause.values {
        ClauseValues::Http(name, _) => Some(name.as_str()),
        _ => None,
    })
}

pub(super) fn clauses(rule: &PolicyRule) -> impl Iterator<Item = &Clause> + Clone {
    rule.from.iter().chain(&rule.to).chain(&rule.when).flatten()
}
