//! Compiles AuthorizationPolicies as a waypoint enforces them.
//!
//! Each policy is compiled twice: for HTTP requests and for other connections. An attribute that
//! cannot be evaluated counts against the client: an ALLOW policy loses the rule, and in a DENY
//! policy the attribute matches.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, quoted};
use portcullis_settings::value::{SettingScalar, SettingUnit};
use portcullis_snapshot::mesh::policies::{
    AttributeValues, MatchEffect, MeshAction, MeshCondition, MeshMatch, MeshPolicy,
    MeshPolicyScope, MeshRule, MeshRuleGroup, PathTemplate, Readings, RequestMatch,
    canonical_network,
};
use portcullis_snapshot::routing::paths::normalise_escapes;
use portcullis_snapshot::routing::paths::readings::unescape_reserved;
use portcullis_store::objects::reference_grant::Referent;
use portcullis_store::objects::{
    AuthorizationPolicy, ClauseValues, HttpValues, Kind, ObjectName, PolicyAction, PolicyClause,
    PolicyRule, Term, is_subdomain,
};
use portcullis_store::routes::gateway::GROUP;

use super::MeshSettings;
use super::authorization::{clauses, condition, string_match};

/// An object in `targetRefs` for which a waypoint can enforce a policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaypointTarget {
    Service(ObjectName),
    Gateway(ObjectName),
    GatewayClass(Arc<str>),
}

/// An AuthorizationPolicy with `targetRefs`, compiled for HTTP requests and for other connections.
#[derive(Debug)]
pub struct TargetedPolicy {
    pub http: Arc<MeshPolicy>,
    pub tcp: Arc<MeshPolicy>,
    /// The DENY rules that say nothing of the source, which also apply to Ingresses and routes.
    pub for_routes: Option<Box<Self>>,
    /// The policy for the routes of a Service that has no waypoint, where no token is verified.
    pub without_waypoint: Option<Box<Self>>,
    /// Diagnostics that are only reported if one of this gateway's waypoints uses the policy.
    pub diagnostics: Vec<Diagnostic>,
}

/// What a rule does if it is meant to deny a principal that no client can have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ImpossiblePrincipals {
    /// The attribute cannot be evaluated.
    Close,
    MatchNothing,
}

/// The maximum number of diagnostics about a policy's targets, and about its patterns.
const MAX_REPORTED: usize = 16;

impl WaypointTarget {
    /// Returns the valid `targets` of a policy, and reports the others.
    pub(crate) fn parse_all(
        root_namespace: &str,
        (kind, policy): (Kind, &ObjectName),
        targets: &[Referent],
        found: &mut Vec<Diagnostic>,
    ) -> Vec<Self> {
        let mut valid = Vec::new();
        let mut reported = 0;
        for target in targets {
            match Self::parse(root_namespace, &policy.namespace, target) {
                Ok(target) => valid.push(target),
                Err(why) if reported < MAX_REPORTED => {
                    let name = quoted(&target.name.name);
                    let message = format!("the target {name} has no effect: {why}");
                    found.push(unenforced(kind, policy, &message));
                    reported += 1;
                }
                Err(_) => {}
            }
        }
        valid
    }

    /// Validates one entry in `targetRefs`. The error is advice for the user.
    fn parse(
        root_namespace: &str,
        namespace: &str,
        target: &Referent,
    ) -> Result<Self, &'static str> {
        if *target.name.namespace != *namespace {
            return Err("move the policy to the namespace of the target");
        }
        if !is_subdomain(&target.name.name) {
            return Err("write the exact name of an object");
        }

        match (&*target.group, &*target.kind) {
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

/// Builds the warning about a policy that does not apply to a target.
pub(crate) fn unenforced(kind: Kind, policy: &ObjectName, message: &str) -> Diagnostic {
    let object = ObjectRef::new(kind, policy);
    Finding::warning(Reason::UnenforcedPolicy, message)
        .with_effect(Effect::Unguarded)
        .at(object, "spec.targetRefs")
}

impl TargetedPolicy {
    pub(super) fn new(
        mesh: &MeshSettings,
        policy: &AuthorizationPolicy,
        principals: ImpossiblePrincipals,
    ) -> Self {
        // The waypoint calls no external authorizer, so CUSTOM denies whatever it matches.
        let action = if policy.action == PolicyAction::Allow {
            MeshAction::Allow
        } else {
            MeshAction::Deny
        };
        let mut diagnostics = diagnose(policy);
        let guards_variants = guards_variants(policy, &mut diagnostics);
        let compiler = |traffic| Compiler {
            mesh,
            action,
            traffic,
            guards_variants,
            principals,
        };

        Self {
            http: Arc::new(compiler(TrafficKind::Http).compile(policy)),
            tcp: Arc::new(compiler(TrafficKind::Tcp).compile(policy)),
            for_routes: None,
            without_waypoint: None,
            diagnostics,
        }
    }

    /// Compiles a policy with `targetRefs`.
    pub(super) fn for_targets(mesh: &MeshSettings, policy: &AuthorizationPolicy) -> Self {
        // A typo in a policy for a whole class must not close the mesh.
        let mut targets = policy.targets.iter().flatten();
        let principals = if targets.any(|target| &*target.kind == "GatewayClass") {
            ImpossiblePrincipals::MatchNothing
        } else {
            ImpossiblePrincipals::Close
        };

        let for_routes = policy.action.denies_if(false).then(|| {
            let mut part = policy.clone();
            part.rules.retain(PolicyRule::ignores_source);
            Box::new(Self::new(mesh, &part, principals))
        });
        let without_waypoint = (!policy.metadata.is_replaced())
            .then(|| Box::new(Self::new(mesh, &without_tokens(policy), principals)));
        Self {
            for_routes,
            without_waypoint,
            ..Self::new(mesh, policy, principals)
        }
    }
}

/// Marks the attributes of tokens as ones that cannot be evaluated.
fn without_tokens(policy: &AuthorizationPolicy) -> AuthorizationPolicy {
    let mut policy = policy.clone();
    for rule in &mut policy.rules {
        for clause in rule.from.iter_mut().chain(&mut rule.when).flatten() {
            if let ClauseValues::Http(
                _,
                values @ (HttpValues::TokenPrincipals(_) | HttpValues::Claim(..)),
            ) = &mut clause.values
            {
                *values = HttpValues::Unsupported;
            }
        }
    }
    policy
}

/// Reads the `guard-path-variants` annotation. Only a correct `false` turns it off.
fn guards_variants(policy: &AuthorizationPolicy, found: &mut Vec<Diagnostic>) -> bool {
    const KEY: &str = "portcullis.dev/guard-path-variants";

    let Some(value) = policy.metadata.annotations.get(KEY) else {
        return true;
    };
    bool::read(value, SettingUnit::None).unwrap_or_else(|| {
        let message = format!(
            "{KEY}: {} is read as \"true\": write that, or \"false\"",
            quoted(value)
        );
        let object = ObjectRef::new(Kind::AuthorizationPolicy, &policy.metadata.name);
        found.push(
            Finding::warning(Reason::InvalidValue, message).at(object, "metadata.annotations"),
        );
        true
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TrafficKind {
    Http,
    Tcp,
}

/// Compiles one policy for one kind of traffic.
struct Compiler<'a> {
    mesh: &'a MeshSettings,
    action: MeshAction,
    traffic: TrafficKind,
    guards_variants: bool,
    principals: ImpossiblePrincipals,
}

impl Compiler<'_> {
    fn compile(&self, policy: &AuthorizationPolicy) -> MeshPolicy {
        let groups = match policy.action {
            // A DENY without groups matches nothing.
            PolicyAction::Audit => Box::default(),
            // An invalid policy denies everything: a group without rules always matches.
            PolicyAction::Deny | PolicyAction::Custom if policy.refused => {
                [MeshRuleGroup::default()].into()
            }
            _ => policy
                .rules
                .iter()
                .filter_map(|rule| self.group(rule))
                .collect(),
        };

        MeshPolicy {
            name: policy.metadata.name.clone(),
            scope: MeshPolicyScope::WorkloadSelector,
            action: self.action,
            groups,
            dry_run: policy.dry_run,
        }
    }

    /// Returns `None` for an ALLOW rule with an attribute that cannot be evaluated.
    fn group(&self, rule: &PolicyRule) -> Option<MeshRuleGroup> {
        if self.action == MeshAction::Allow
            && clauses(rule).any(|clause| self.condition(clause).is_none())
        {
            return None;
        }

        // The entries of `to` and of `from` are alternatives, but all entries of `when` must match.
        let parts = [rule.to.as_slice(), &rule.from]
            .into_iter()
            .chain(rule.when.chunks(1));
        Some(MeshRuleGroup {
            rules: parts.filter_map(|terms| self.rule(terms)).collect(),
        })
    }

    /// Compiles a list of alternatives. Returns `None` if they always match.
    fn rule(&self, alternatives: &[Term]) -> Option<MeshRule> {
        if alternatives.is_empty() {
            return None;
        }

        let mut matches = Vec::new();
        for term in alternatives {
            let conditions: Box<[_]> = term
                .iter()
                .filter_map(|clause| self.condition(clause))
                .collect();
            // Attributes that cannot be evaluated count as matching, so this alternative always
            // matches.
            if conditions.is_empty() {
                return None;
            }
            matches.push(MeshMatch { conditions });
        }
        Some(MeshRule {
            matches: matches.into(),
        })
    }

    /// Compiles one clause. Returns `None` if the attribute cannot be evaluated.
    fn condition(&self, clause: &PolicyClause) -> Option<MeshCondition> {
        let action = match self.action {
            MeshAction::Allow => PolicyAction::Allow,
            MeshAction::Deny => PolicyAction::Deny,
        };
        let closes = self.principals == ImpossiblePrincipals::Close;
        if unsupported(clause).is_some() || closes && action.lacks_principal_to_deny(clause) {
            return None;
        }
        let ClauseValues::Http(_, values) = &clause.values else {
            return condition(self.mesh, clause);
        };

        // A match favors the client in an ALLOW policy, and a negation reverses that. An ambiguous
        // request, such as one whose path has several readings, is read against the client: any
        // reading may deny it, but all must agree to allow it.
        let effect = match (self.action, clause.negated) {
            (MeshAction::Allow, false) | (MeshAction::Deny, true) => MatchEffect::Allows,
            (MeshAction::Allow, true) | (MeshAction::Deny, false) => MatchEffect::Denies,
        };

        let values = match values {
            HttpValues::RemoteIps(networks) => {
                let networks = networks.iter().copied().map(canonical_network);
                match self.traffic {
                    TrafficKind::Tcp => AttributeValues::SourceIps(networks.collect()),
                    TrafficKind::Http => AttributeValues::Request(
                        [RequestMatch::RemoteIp(networks.collect(), effect)].into(),
                    ),
                }
            }
            HttpValues::Unsupported => return None,
            // All remaining attributes need an HTTP request.
            _ if self.traffic == TrafficKind::Tcp => return None,
            HttpValues::Hosts(texts) => request_values(texts, |text| {
                RequestMatch::Host(string_match(&text.to_ascii_lowercase()), effect)
            }),
            HttpValues::Methods(texts) => {
                let mut texts = texts.to_vec();
                if effect == MatchEffect::Denies {
                    add_methods_to_deny(&mut texts);
                }
                request_values(&texts, |text| RequestMatch::Method(string_match(text)))
            }
            HttpValues::Paths(texts) => AttributeValues::Request(
                texts
                    .iter()
                    .flat_map(|text| path_matches(text, effect, self.guards_variants))
                    .collect(),
            ),
            HttpValues::Header(name, texts) => request_values(texts, |text| RequestMatch::Header {
                name: name.clone(),
                value: string_match(text),
                effect,
            }),
            HttpValues::TokenPrincipals(texts) => request_values(texts, |text| {
                RequestMatch::TokenPrincipal(string_match(text), effect)
            }),
            HttpValues::Claim(path, texts) => {
                let path: Arc<[_]> = path.as_slice().into();
                request_values(texts, |text| {
                    RequestMatch::Claim(path.clone(), string_match(text))
                })
            }
        };

        Some(MeshCondition {
            negated: clause.negated,
            values,
        })
    }
}

fn request_values(texts: &[String], compile: impl Fn(&str) -> RequestMatch) -> AttributeValues {
    AttributeValues::Request(texts.iter().map(|text| compile(text)).collect())
}

/// Adds the methods that a rule must also deny to have its effect.
fn add_methods_to_deny(methods: &mut Vec<String>) {
    // Methods are case-sensitive, so `get` alone would deny nothing that clients send.
    for method in methods.clone() {
        let capitals = method.to_ascii_uppercase();
        if capitals != method {
            methods.push(capitals);
        }
    }

    // Frameworks run the GET handler for HEAD.
    if methods.iter().any(|method| method == "GET") {
        methods.push("HEAD".into());
    }
}

/// Compiles a path pattern. Requests are compared with normalized escapes, so a pattern such as
/// `/caf%c3%a9*` is normalized too. Its segments are left alone: without its empty segment, `//*`
/// would match every path.
fn path_matches(
    text: &str,
    effect: MatchEffect,
    guards_variants: bool,
) -> impl Iterator<Item = RequestMatch> {
    // The operators in a path template must stay unescaped.
    let segments = text.split('/').map(|segment| match segment {
        "{*}" | "{**}" => segment.into(),
        _ => normalise_escapes(segment).unwrap_or_else(|_| segment.into()),
    });
    let mut text = segments.collect::<Vec<String>>().join("/");

    // Every path starts with a slash, so a pattern without one would deny nothing.
    if effect == MatchEffect::Denies && !text.starts_with(['/', '*']) {
        text.insert(0, '/');
    }

    // `guards_variants` is the policy's `guard-path-variants` annotation. Variants of a path, such
    // as another letter case, are only matched to deny, never to allow, because a backend may still
    // tell them apart. `AnyFolded` ignores case and a trailing slash, and expects its pattern in
    // upper case.
    let (readings, text) = if guards_variants && effect == MatchEffect::Denies {
        (Readings::AnyFolded, text.to_ascii_uppercase())
    } else {
        (Readings::of(&text, effect), text)
    };

    // Most backends treat `%40` like `@`, so a pattern that denies also matches the spelling
    // without such escapes. One that allows stays as narrow as it was written.
    let unescaped = if effect == MatchEffect::Denies {
        unescape_reserved(&text)
    } else {
        None
    };
    [text]
        .into_iter()
        .chain(unescaped)
        .map(move |text| match PathTemplate::parse(&text) {
            Some(template) => RequestMatch::PathTemplate(template, readings),
            None => RequestMatch::Path(string_match(&text), readings),
        })
}

/// Returns a message for each pattern in `clause` that no request can match.
fn unmatchable(action: PolicyAction, clause: &PolicyClause) -> impl Iterator<Item = String> {
    type Check = fn(&str) -> Option<&'static str>;

    let (attribute, texts, check): (&str, &[String], Check) = match &clause.values {
        ClauseValues::Http(_, HttpValues::Paths(texts)) => ("path", texts, unmatchable_path),
        ClauseValues::Http(_, HttpValues::Methods(texts)) => ("method", texts, unmatchable_method),
        ClauseValues::Http(_, HttpValues::Hosts(texts)) => ("host", texts, unmatchable_host),
        _ => ("", &[], |_| None),
    };
    let denies = action.denies_if(clause.negated);
    texts.iter().filter_map(move |text| {
        // A rule that denies a method also denies it in upper case.
        let why = if denies {
            check(&text.to_ascii_uppercase())
        } else {
            check(text)
        }?;
        Some(format!(
            "the {attribute} {} matches no request: {why}",
            quoted(text)
        ))
    })
}

fn unmatchable_method(text: &str) -> Option<&'static str> {
    if http::Method::from_bytes(text.as_bytes()).is_err() {
        Some("write one method in each item")
    } else if text.bytes().any(|byte| byte.is_ascii_lowercase()) {
        Some("write it in upper case")
    } else {
        None
    }
}

fn unmatchable_host(text: &str) -> Option<&'static str> {
    if text.contains(['/', '?', '#', ' ']) {
        Some("write one host in each item, without a scheme or a path")
    } else if !text.is_ascii() {
        Some("write an international name in Punycode")
    } else {
        None
    }
}

/// Returns the reason why no request path can match the pattern `text`.
fn unmatchable_path(text: &str) -> Option<&'static str> {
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

/// Returns the name of the clause's attribute if no waypoint can evaluate it.
fn unsupported(clause: &PolicyClause) -> Option<&str> {
    // Envoy treats every `*` in a namespace as a wildcard, but only a leading or trailing one can
    // be compiled here.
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

/// Reports the parts of a policy that a waypoint cannot enforce as written.
fn diagnose(policy: &AuthorizationPolicy) -> Vec<Diagnostic> {
    let warning = |field, message: &str| {
        let object = ObjectRef::new(Kind::AuthorizationPolicy, &policy.metadata.name);
        Finding::warning(Reason::UnsupportedValue, message).at(object, field)
    };

    // A clause that cannot be evaluated must not widen access: it voids an ALLOW rule, and counts
    // as matching in a DENY rule. AUDIT and CUSTOM are unsupported as a whole, so their clauses are
    // not checked.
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

    let mut found = Vec::new();
    let all_clauses = policy.rules.iter().flat_map(clauses);
    let attributes: BTreeSet<_> = all_clauses.clone().filter_map(unsupported).collect();
    for name in attributes {
        let message =
            format!("the waypoint cannot evaluate {name} or one of its values: {consequence}");
        found.push(warning("spec.rules", &message));
    }

    for message in all_clauses
        .flat_map(|it| unmatchable(policy.action, it))
        .take(MAX_REPORTED)
    {
        found.push(warning("spec.rules", &message));
    }
    found
}
