//! Compilation of AuthorizationPolicies with a target, which a waypoint enforces.
//!
//! Each policy is compiled twice: for HTTP requests and for other connections. An attribute that cannot be evaluated
//! counts against the client: an ALLOW policy loses the rule, and in a DENY policy the attribute matches.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, quoted};
use portcullis_snapshot::mesh::policies::{
    Action, Authorization, Condition, Group, Match, MatchEffect, PathTemplate, Readings,
    RequestMatch, Rule, Scope, Values, canonical_network,
};
use portcullis_snapshot::routing::paths::normalise_escapes;
use portcullis_snapshot::routing::paths::readings::unescape_reserved;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::objects::{
    AuthorizationPolicy, Clause, ClauseValues, HttpValues, Kind, ObjectName, PolicyAction,
    PolicyRule, Term, is_subdomain,
};
use portcullis_store::routes::gateway::GROUP;

use super::Mesh;
use super::authorization::{clauses, condition, string_match};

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

/// Limit for the diagnostics about the targets of a policy, and about its paths.
const MAX_REPORTED: usize = 16;

impl Target {
    /// The valid ones among the `targets` of a policy. Reports the others.
    pub(crate) fn all_of(
        root_namespace: &str,
        (kind, policy): (Kind, &ObjectName),
        targets: &[Referent],
        found: &mut Vec<Diagnostic>,
    ) -> Vec<Self> {
        let parsed = targets
            .iter()
            .map(|target| (target, Self::of(root_namespace, &policy.namespace, target)));
        let invalid = parsed
            .clone()
            .filter_map(|(target, parsed)| Some((target, parsed.err()?)));
        found.extend(invalid.take(MAX_REPORTED).map(|(target, why)| {
            unenforced(
                kind,
                policy,
                &format!(
                    "the target {} has no effect: {why}",
                    quoted(&target.name.name)
                ),
            )
        }));
        parsed.filter_map(|(_, parsed)| parsed.ok()).collect()
    }

    fn of(root_namespace: &str, namespace: &str, target: &Referent) -> Result<Self, &'static str> {
        match (&*target.group, &*target.kind) {
            _ if *target.name.namespace != *namespace => {
                Err("move the policy to the namespace of the target")
            }
            _ if !is_subdomain(&target.name.name) => Err("write the exact name of an object"),
            ("" | "core", "Service") => Ok(Self::Service(target.name.clone())),
            (GROUP, "Gateway") => Ok(Self::Gateway(target.name.clone())),
            (GROUP, "GatewayClass") if namespace == root_namespace => {
                Ok(Self::GatewayClass(target.name.name.clone()))
            }
            (GROUP, "GatewayClass") => {
                Err("move a policy for a GatewayClass to the root namespace of the mesh")
            }
            (_, "Gateway" | "GatewayClass") => Err("set its group to gateway.networking.k8s.io"),
            (_, "Service") => Err("the group of a Service is empty"),
            _ => Err(
                "this gateway enforces policies for the kinds Service, Gateway and GatewayClass",
            ),
        }
    }
}

/// The warning about a policy that does not apply to a target.
pub(crate) fn unenforced(kind: Kind, policy: &ObjectName, message: &str) -> Diagnostic {
    let object = ObjectRef::new(kind, policy);
    Diagnostic::new(
        Severity::Warning,
        object,
        "spec.targetRefs",
        Reason::UnenforcedPolicy,
        message,
    )
}

impl TargetedPolicy {
    pub(super) fn new(mesh: &Mesh, policy: &AuthorizationPolicy) -> Self {
        let action = if policy.action == PolicyAction::Allow {
            Action::Allow
        } else {
            Action::Deny
        };
        let [http, tcp] = [true, false].map(|is_http| {
            let compiler = Compiler {
                mesh,
                action,
                is_http,
            };
            let groups = match policy.action {
                PolicyAction::Audit => Box::default(),
                PolicyAction::Deny | PolicyAction::Custom if policy.refused => {
                    [Group::default()].into()
                }
                _ => policy
                    .rules
                    .iter()
                    .filter_map(|rule| compiler.group(rule))
                    .collect(),
            };
            let name = policy.metadata.name.clone();
            let dry_run = policy.dry_run;
            Arc::new(Authorization {
                name,
                scope: Scope::WorkloadSelector,
                action,
                groups,
                dry_run,
            })
        });
        Self {
            http,
            tcp,
            diagnostics: diagnose(policy),
        }
    }
}

struct Compiler<'a> {
    mesh: &'a Mesh,
    action: Action,
    is_http: bool,
}

impl Compiler<'_> {
    fn group(&self, rule: &PolicyRule) -> Option<Group> {
        if self.action == Action::Allow
            && clauses(rule).any(|clause| self.condition(clause).is_none())
        {
            return None;
        }
        let parts = [rule.to.as_slice(), &rule.from]
            .into_iter()
            .chain(rule.when.chunks(1));
        Some(Group {
            rules: parts.filter_map(|terms| self.rule(terms)).collect(),
        })
    }

    /// `None` if the alternatives always match.
    fn rule(&self, alternatives: &[Term]) -> Option<Rule> {
        let match_of = |term: &Term| {
            let conditions: Box<[_]> = term
                .iter()
                .filter_map(|clause| self.condition(clause))
                .collect();
            (!conditions.is_empty()).then_some(Match { conditions })
        };
        let matches: Box<[_]> = alternatives.iter().map(match_of).collect::<Option<_>>()?;
        (!matches.is_empty()).then_some(Rule { matches })
    }

    /// `None` if the attribute cannot be evaluated.
    fn condition(&self, clause: &Clause) -> Option<Condition> {
        let ClauseValues::Http(_, values) = &clause.values else {
            return condition(self.mesh, clause).filter(|_| unsupported(clause).is_none());
        };
        let allows = (self.action == Action::Deny) == clause.negated;
        let effect = if allows {
            MatchEffect::Allows
        } else {
            MatchEffect::Denies
        };
        let values = match values {
            HttpValues::RemoteIps(networks) => {
                Values::SourceIps(networks.iter().copied().map(canonical_network).collect())
            }
            HttpValues::Unsupported => return None,
            _ if !self.is_http => return None,
            HttpValues::Hosts(texts) => each(texts, |text| {
                RequestMatch::Host(string_match(&text.to_ascii_lowercase()), effect)
            }),
            HttpValues::Methods(texts) => {
                each(texts, |text| RequestMatch::Method(string_match(text)))
            }
            HttpValues::Paths(texts) => Values::Request(
                texts
                    .iter()
                    .flat_map(|text| path_matches(text, effect))
                    .collect(),
            ),
            HttpValues::Header(name, texts) => each(texts, |text| RequestMatch::Header {
                name: name.clone(),
                value: string_match(text),
                effect,
            }),
            HttpValues::TokenPrincipals(texts) => each(texts, |text| {
                RequestMatch::TokenPrincipal(string_match(text), effect)
            }),
            HttpValues::Claim(path, texts) => {
                let path: Arc<[_]> = path.as_slice().into();
                each(texts, |text| {
                    RequestMatch::Claim(path.clone(), string_match(text))
                })
            }
        };
        Some(Condition {
            negated: clause.negated,
            values,
        })
    }
}

fn each(texts: &[String], compile: impl Fn(&str) -> RequestMatch) -> Values {
    Values::Request(texts.iter().map(|text| compile(text)).collect())
}

/// Requests are compared with normalized escapes, so a pattern such as `/caf%c3%a9*` must have them too. Its segments
/// stay: without its empty one, `//*` would match every path.
fn path_matches(text: &str, effect: MatchEffect) -> impl Iterator<Item = RequestMatch> {
    // The operators of a template must stay unescaped.
    let segments = text.split('/').map(|it| match it {
        "{*}" | "{**}" => it.into(),
        _ => normalise_escapes(it).unwrap_or_else(|_| it.into()),
    });
    let text = segments.collect::<Vec<String>>().join("/");
    let readings = Readings::of(&text, effect);
    let unescaped = unescape_reserved(&text).filter(|_| effect == MatchEffect::Denies);
    [text]
        .into_iter()
        .chain(unescaped)
        .map(move |text| match PathTemplate::parse(&text) {
            Some(template) => RequestMatch::PathTemplate(template, readings),
            None => RequestMatch::Path(string_match(&text), readings),
        })
}

/// Why no request has a path that matches the pattern `text`.
fn unmatchable(text: &str) -> Option<&'static str> {
    let text = normalise_escapes(text).unwrap_or_else(|_| text.into());
    if text.contains(['?', '#']) {
        Some("paths are compared without their query")
    } else if text.contains('\\') {
        Some("requests with a backslash are refused; write %5C for an escaped one")
    } else if !text.starts_with(['/', '*']) || text.starts_with("//") {
        Some("paths start with one slash")
    } else if text.split('/').any(|segment| matches!(segment, "." | "..")) {
        Some("paths are compared without dot segments")
    } else {
        None
    }
}

/// The name of the attribute of `clause`, if no waypoint can evaluate it.
fn unsupported(clause: &Clause) -> Option<&str> {
    // Envoy takes every `*` in a namespace for a wildcard, but only one at the start or the end is compiled.
    let is_glob = |text: &String| {
        let literal = text.strip_prefix('*').or_else(|| text.strip_suffix('*'));
        literal.unwrap_or(text).contains('*')
    };
    match &clause.values {
        ClauseValues::Http(name, HttpValues::Unsupported) => Some(name),
        ClauseValues::Namespaces(texts) if texts.iter().any(is_glob) => Some("namespaces"),
        _ => None,
    }
}

fn diagnose(policy: &AuthorizationPolicy) -> Vec<Diagnostic> {
    let warning = |field, message: &str| {
        let object = ObjectRef::new(Kind::AuthorizationPolicy, &policy.metadata.name);
        Diagnostic::new(
            Severity::Warning,
            object,
            field,
            Reason::UnsupportedValue,
            message,
        )
    };
    let consequence = match policy.action {
        PolicyAction::Allow => "rules with it allow nothing",
        PolicyAction::Deny => "rules with it deny regardless of its value",
        PolicyAction::Audit => {
            return vec![warning(
                "spec.action",
                "the waypoint ignores AUDIT: use its access log",
            )];
        }
        PolicyAction::Custom => {
            return vec![warning(
                "spec.action",
                "the waypoint calls no provider and denies the matching requests",
            )];
        }
    };
    let all = policy.rules.iter().flat_map(clauses);
    let about = |name| {
        warning(
            "spec.rules",
            &format!("the waypoint cannot evaluate {name} or one of its values: {consequence}"),
        )
    };
    let paths = all.clone().flat_map(|clause| match &clause.values {
        ClauseValues::Http(_, HttpValues::Paths(texts)) => texts.as_slice(),
        _ => &[],
    });
    let about_path = |text: &String| {
        let why = unmatchable(text)?;
        Some(warning(
            "spec.rules",
            &format!("the path {} matches no request: {why}", quoted(text)),
        ))
    };
    let attributes = all
        .filter_map(unsupported)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .map(about);
    attributes
        .chain(paths.filter_map(about_path).take(MAX_REPORTED))
        .collect()
}
