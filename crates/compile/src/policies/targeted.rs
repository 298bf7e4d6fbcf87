//! Compilation of AuthorizationPolicies with a target, which a waypoint enforces.
//!
//! Each policy is compiled twice: for HTTP requests and for other connections. An attribute that cannot be evaluated
//! counts against the client: an ALLOW policy loses the rule, and in a DENY policy the attribute matches.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Severity};
use portcullis_snapshot::paths::canonical_path;
use portcullis_snapshot::policies::{
    Action, Authorization, Condition, Group, Lines, Match, PathTemplate, RequestMatch, Rule, Scope,
    StringMatch, Values, canonical_network,
};
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::objects::{
    AuthorizationPolicy, Clause, ClauseValues, HttpValues, Kind, ObjectName, PolicyAction, PolicyRule, Term,
};
use portcullis_store::routes::gateway::GROUP;

use super::Mesh;
use super::authorization::{condition, string_match};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Service(ObjectName),
    Gateway(ObjectName),
    GatewayClass(Arc<str>),
}

#[derive(Debug)]
pub struct TargetedPolicy {
    pub http: Arc<Authorization>,
    pub tcp: Arc<Authorization>,
    /// To report if a waypoint of this gateway uses the policy.
    pub diagnostics: Vec<Diagnostic>,
}

impl Target {
    /// `None` for other kinds, and for targets that a policy in `namespace` must not affect.
    pub(crate) fn of(root_namespace: &str, namespace: &str, target: &Referent) -> Option<Self> {
        match (&*target.group, &*target.kind) {
            _ if *target.name.namespace != *namespace => None,
            ("" | "core", "Service") => Some(Self::Service(target.name.clone())),
            (GROUP, "Gateway") => Some(Self::Gateway(target.name.clone())),
            (GROUP, "GatewayClass") if namespace == root_namespace => {
                Some(Self::GatewayClass(target.name.name.clone()))
            }
            _ => None,
        }
    }
}

impl TargetedPolicy {
    pub(super) fn new(mesh: &Mesh, policy: &AuthorizationPolicy) -> Self {
        let action = if policy.action == PolicyAction::Allow { Action::Allow } else { Action::Deny };
        let [http, tcp] = [true, false].map(|is_http| {
            let compiler = Compiler { mesh, action, is_http };
            let groups = match policy.action {
                PolicyAction::Audit => Box::default(),
                PolicyAction::Deny | PolicyAction::Custom if policy.refused => [Group::default()].into(),
                _ => policy.rules.iter().filter_map(|rule| compiler.group(rule)).collect(),
            };
            let (name, dry_run) = (policy.metadata.name.clone(), policy.dry_run);
            Arc::new(Authorization { name, scope: Scope::WorkloadSelector, action, groups, dry_run })
        });
        Self { http, tcp, diagnostics: diagnose(policy) }
    }
}

struct Compiler<'a> {
    mesh: &'a Mesh,
    action: Action,
    is_http: bool,
}

impl Compiler<'_> {
    fn group(&self, rule: &PolicyRule) -> Option<Group> {
        if self.action == Action::Allow && clauses(rule).any(|clause| self.condition(clause).is_none()) {
            return None;
        }
        let parts = [rule.to.as_slice(), &rule.from].into_iter().chain(rule.when.chunks(1));
        Some(Group { rules: parts.filter_map(|terms| self.rule(terms)).collect() })
    }

    /// `None` if the alternatives always match.
    fn rule(&self, alternatives: &[Term]) -> Option<Rule> {
        let match_of = |term: &Term| {
            let conditions: Box<[_]> = term.iter().filter_map(|clause| self.condition(clause)).collect();
            (!conditions.is_empty()).then_some(Match { conditions })
        };
        let matches: Box<[_]> = alternatives.iter().map(match_of).collect::<Option<_>>()?;
        (!matches.is_empty()).then_some(Rule { matches })
    }

    /// `None` if the attribute cannot be evaluated.
    fn condition(&self, clause: &Clause) -> Option<Condition> {
        let ClauseValues::Http(_, values) = &clause.values else { return condition(self.mesh, clause) };
        let lines = if (self.action == Action::Deny) == clause.negated { Lines::All } else { Lines::Any };
        let values = match values {
            HttpValues::RemoteIps(networks) => {
                Values::SourceIps(networks.iter().copied().map(canonical_network).collect())
            }
            HttpValues::Unsupported => return None,
            _ if !self.is_http => return None,
            HttpValues::Hosts(texts) => {
                each(texts, |text| RequestMatch::Host(string_match(&text.to_ascii_lowercase())))
            }
            HttpValues::Methods(texts) => each(texts, |text| RequestMatch::Method(string_match(text))),
            HttpValues::Paths(texts) => each(texts, path_match),
            HttpValues::Header(name, texts) => each(texts, |text| RequestMatch::Header {
                name: name.clone(),
                value: string_match(text),
                lines,
            }),
            HttpValues::TokenPrincipals(texts) => {
                each(texts, |text| RequestMatch::TokenPrincipal(string_match(text)))
            }
            HttpValues::Claim(path, texts) => {
                let path: Arc<[_]> = path.as_slice().into();
                each(texts, |text| RequestMatch::Claim(path.clone(), string_match(text)))
            }
        };
        Some(Condition { negated: clause.negated, values })
    }
}

fn each(texts: &[String], compile: impl Fn(&str) -> RequestMatch) -> Values {
    Values::Request(texts.iter().map(|text| compile(text)).collect())
}

/// Requests are compared in canonical form, so a pattern such as `/caf%c3%a9*` must have it too.
fn path_match(text: &str) -> RequestMatch {
    if let Some(template) = PathTemplate::parse(text) {
        return RequestMatch::PathTemplate(template);
    }
    // `before` and `after` take the place of the wildcard.
    let canonical = |before: &str, part: Box<str>, after: &str| {
        let whole = format!("{before}{part}{after}");
        let path = canonical_path(&whole).unwrap_or_default();
        let inner = path.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
        inner.filter(|inner| !inner.is_empty()).map_or(part, Box::from)
    };
    RequestMatch::Path(match string_match(text) {
        StringMatch::Exact(path) => StringMatch::Exact(canonical("", path, "")),
        StringMatch::Prefix(start) => StringMatch::Prefix(canonical("", start, "x")),
        StringMatch::Suffix(end) => StringMatch::Suffix(canonical("/x", end, "")),
        StringMatch::Presence => StringMatch::Presence,
    })
}

fn clauses(rule: &PolicyRule) -> impl Iterator<Item = &Clause> {
    rule.from.iter().chain(&rule.to).chain(&rule.when).flatten()
}

fn diagnose(policy: &AuthorizationPolicy) -> Vec<Diagnostic> {
    let warning = |field, message: &str| {
        let object = ObjectRef::new(Kind::AuthorizationPolicy, &policy.metadata.name);
        Diagnostic::new(Severity::Warning, object, field, "UnsupportedValue", message)
    };
    let consequence = match policy.action {
        PolicyAction::Allow => "rules with it allow nothing",
        PolicyAction::Deny => "rules with it deny regardless of its value",
        PolicyAction::Audit => {
            return vec![warning("spec.action", "the waypoint ignores AUDIT: use its access log")];
        }
        PolicyAction::Custom => {
            return vec![warning(
                "spec.action",
                "the waypoint calls no provider and denies the matching requests",
            )];
        }
    };
    let unsupported = policy.rules.iter().flat_map(clauses).filter_map(|clause| match &clause.values {
        ClauseValues::Http(name, HttpValues::Unsupported) => Some(name),
        _ => None,
    });
    let about = |name| {
        warning(
            "spec.rules",
            &format!("the waypoint cannot evaluate {name} or one of its values: {consequence}"),
        )
    };
    unsupported.collect::<BTreeSet<_>>().into_iter().map(about).collect()
}
