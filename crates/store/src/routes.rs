//! Route model: the routes that an object defines, as plain data.
//!
//! The store translates an object once, when it is read, and keeps the [`RouteSet`]. `compile`
//! assigns route sets to hosts and merges them. Nothing after the translation depends on the kind
//! of the object.

pub mod backend_host;
pub mod effects;
pub mod gateway;
pub mod guards;
mod index;
pub mod oidc;
pub mod path_patterns;
pub mod references;
mod solvers;
pub mod streams;
mod tls;
pub mod tokens;

use std::collections::BTreeSet;
use std::sync::Arc;

use effects::{Effects, HostEffects};
use guards::NamedGuard;
pub use index::{RuleIndex, is_challenge, only_challenges};
use path_patterns::PathPatterns;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::canary::CanaryRules;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::{Route, RouteAction, RoutePolicy};
use portcullis_snapshot::routing::paths::patterns::PathPattern;
pub use references::Reference;
use references::ReferenceUse;
use smallvec::SmallVec;
pub use solvers::SolverRules;
pub use tls::{TlsBinding, TlsBindings, TlsSecret};

/// All routes of one object.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteSet {
    pub owner: RouteOwner,
    pub class: Class,
    pub role: CanaryRole,
    /// Sorted by host pattern, without duplicates.
    pub hosts: SmallVec<HostRules, 1>,
    /// Serves hosts that no rule of any object matches.
    pub default: Option<Box<PathRule>>,
    /// An index of `hosts` and `default`.
    pub index: RuleIndex,
    /// The paths that lead to cert-manager's solvers. All other fields ignore these paths.
    pub solvers: Option<Box<SolverRules>>,
    /// Options that apply to all rules of the object.
    pub effects: Arc<Effects>,
    pub host_effects: Arc<HostEffects>,
    /// The guards among the object's annotations.
    pub guards: Box<[NamedGuard]>,
    pub tls: TlsBindings,
    /// Objects that this one refers to, except the Services of its rules. Sorted.
    pub references: SmallVec<Reference, 1>,
    /// Problems that are visible in the object itself. Reported only if the gateway serves its
    /// class.
    pub diagnostics: Box<[Diagnostic]>,
    /// The supported annotations that use the Portcullis prefix.
    pub own_annotations: Box<[&'static str]>,
    /// Empty until the store checks the budget.
    pub patterns: PathPatterns,
}

/// The object that defines a route set. The oldest owner wins a conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteOwner {
    pub kind: Kind,
    pub name: ObjectName,
    pub created: Option<Timestamp>,
}

/// How an Ingress names its class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Class {
    /// `spec.ingressClassName`.
    Named(Arc<str>),
    /// The `kubernetes.io/ingress.class` annotation.
    Annotated(Arc<str>),
    None,
}

/// Whether an Ingress is a canary.
#[derive(Clone, Debug, PartialEq)]
pub enum CanaryRole {
    Main,
    /// The rules receive a share of the requests for the same rules of another object. They do not
    /// define a host.
    Canary(Arc<CanaryRules>),
    /// The value of `canary` is invalid: requests get 503, and rules of other objects for the same
    /// paths win.
    Unreadable,
}

/// The rules of one object for one host.
#[derive(Clone, Debug, PartialEq)]
pub struct HostRules {
    pub host: HostPattern,
    /// Index of the host's first rule in `spec.rules`.
    pub written_at: usize,
    pub rules: SmallVec<PathRule, 1>,
}

/// One path with its backend.
#[derive(Clone, Debug, PartialEq)]
pub struct PathRule {
    pub field: RuleField,
    /// As written; `/` if empty.
    pub path: Arc<str>,
    pub path_type: PathType,
    pub answer: RuleAction,
    /// Shared by all rules with the same options.
    pub effects: Arc<Effects>,
}

/// The `pathType` of an Ingress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PathType {
    Exact,
    Prefix,
    ImplementationSpecific,
}

/// Position of a rule in its object. Formatted only when it is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleField {
    Path { rule: usize, path: usize },
    DefaultBackend,
}

/// How a rule handles its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleAction {
    Forward(ServiceBackend),
    /// No backend, or a `resource`: 404, unless an annotation responds.
    NotFound,
    /// The rule is invalid. It needs a route that rejects its requests: otherwise a shorter path
    /// would serve them.
    Refuse,
}

/// A port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceBackend {
    pub service: ObjectName,
    pub port: ServicePortRef,
}

impl RouteSet {
    pub fn name(&self) -> &ObjectName {
        &self.owner.name
    }

    pub fn object(&self) -> ObjectRef {
        self.owner.object()
    }

    pub fn warning(
        &self,
        field: impl Into<String>,
        reason: Reason,
        message: impl Into<String>,
    ) -> Diagnostic {
        Diagnostic::new(Severity::Warning, self.object(), field, reason, message)
    }

    /// Returns whether a rule has exactly this host pattern, with or without paths.
    pub fn has_host(&self, host: &HostPattern) -> bool {
        self.hosts
            .binary_search_by(|rules| rules.host.cmp(host))
            .is_ok()
    }

    /// Returns whether `host` is listed in a `tls` entry without `secretName`. If no entry lists
    /// it, the host that `from-to-www-redirect` sends it to is checked instead.
    pub fn requests_certificate(&self, host: &HostPattern) -> bool {
        let requests = |name| {
            self.tls
                .naming(name)
                .any(|entry| entry.secret == TlsSecret::Default)
        };
        match host {
            HostPattern::Exact(name)
                if self.tls.naming(host).next().is_none()
                    && self.host_effects.redirected.contains(host) =>
            {
                name.with_or_without_www()
                    .map(HostPattern::Exact)
                    .as_ref()
                    .is_some_and(requests)
            }
            _ => requests(host),
        }
    }

    /// Returns the rules for exactly this host pattern.
    pub fn rules_of(&self, host: &HostPattern) -> &[PathRule] {
        find_rules(&self.hosts, host)
    }

    pub fn rules(&self) -> impl Iterator<Item = &PathRule> {
        self.hosts
            .iter()
            .flat_map(|host| &host.rules)
            .chain(self.default.as_deref())
    }

    pub fn solver_rules(&self) -> impl Iterator<Item = &PathRule> {
        self.solvers.iter().flat_map(|solvers| solvers.all())
    }

    /// Returns the paths that need an automaton if they are treated as regular expressions.
    pub(crate) fn automaton_paths(&self) -> BTreeSet<&str> {
        self.rules()
            .map(|rule| &*rule.path)
            .filter(|path| PathPattern::needs_automaton(path))
            .collect()
    }

    /// Returns all hosts except the catch-all, in the order of `spec.rules`.
    pub fn named_hosts(&self) -> impl Iterator<Item = &HostPattern> {
        self.index
            .as_written(&self.hosts)
            .map(|rules| &rules.host)
            .filter(|host| **host != HostPattern::Any)
    }

    /// Returns the first rule that forwards to `backend`.
    pub fn first_rule_to(&self, backend: &ServiceBackend) -> Option<&PathRule> {
        let forwards_there =
            |rule: &&PathRule| matches!(&rule.answer, RuleAction::Forward(to) if to == backend);
        self.index
            .first_to(&self.hosts, backend)
            .or(self.default.as_deref().filter(forwards_there))
            .or_else(|| self.solvers.as_ref()?.first_to(backend))
    }

    /// Returns whether a `spec.tls` entry names `secret`.
    pub fn has_certificate_in(&self, secret: &ObjectName) -> bool {
        let reference = Reference {
            kind: Kind::Secret,
            name: secret.clone(),
            used_for: ReferenceUse::Certificates,
        };
        self.references.binary_search(&reference).is_ok()
    }

    /// Returns whether this is the fail-closed replacement for a refused object.
    pub fn is_refused(&self) -> bool {
        self.effects.refusal == Some(FailClosedCause::Object)
    }

    /// Returns whether the set has a redirect, or a snippet that can contain one.
    pub fn may_redirect(&self) -> bool {
        let mut snippets = self
            .effects
            .snippet
            .iter()
            .chain(&self.host_effects.snippet);
        self.effects.redirect.is_some()
            || self.effects.rewriting.redirect.is_some()
            || self.host_effects.app_root.is_some()
            || snippets.any(|snippet| !snippet.is_passive())
    }

    /// Returns whether this is a canary. Canaries define neither hosts nor certificates.
    pub fn is_canary(&self) -> bool {
        matches!(self.role, CanaryRole::Canary(_))
    }

    /// Returns the backends of all rules, including solver rules.
    pub fn backends(&self) -> impl Iterator<Item = &ServiceBackend> {
        let rules = self.rules().chain(self.solver_rules());
        rules.filter_map(|rule| match &rule.answer {
            RuleAction::Forward(backend) => Some(backend),
            RuleAction::NotFound | RuleAction::Refuse => None,
        })
    }
}

/// Looks up the rules for `host`. `hosts` must be sorted.
fn find_rules<'a>(hosts: &'a [HostRules], host: &HostPattern) -> &'a [PathRule] {
    let found = hosts.binary_search_by(|rules| rules.host.cmp(host)).ok();
    found
        .and_then(|at| hosts.get(at))
        .map_or(&[], |rules| &rules.rules)
}

impl RouteOwner {
    /// Creates a route that belongs to this object and matches `/` on any host.
    pub fn catch_all(&self, action: RouteAction, policy: Arc<RoutePolicy>) -> Route {
        Route {
            created: self.created,
            ..Route::catch_all(self.kind, self.name.clone(), action, policy)
        }
    }

    pub fn object(&self) -> ObjectRef {
        ObjectRef::new(self.kind, &self.name)
    }

    /// Returns whether both owners are in the same namespace.
    pub fn shares_namespace_with(&self, other: &Self) -> bool {
        self.name.namespace == other.name.namespace
    }

    /// Returns the sort key for conflicts: oldest first, then by namespace and name. Objects
    /// without a creation time come last.
    pub fn age_order(&self) -> (Timestamp, &ObjectName) {
        (self.created.unwrap_or(Timestamp::MAX), &self.name)
    }
}

impl ServiceBackend {
    pub fn cluster(&self) -> ClusterKey {
        ClusterKey {
            service: self.service.clone(),
            port: self.port.clone(),
            by_service: false,
        }
    }
}

impl RuleField {
    /// Returns the name of the field that determines the path.
    pub fn of_path(self) -> String {
        match self {
            Self::Path { .. } => format!("{self}.path"),
            Self::DefaultBackend => self.to_string(),
        }
    }
}

impl std::fmt::Display for RuleField {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Path { rule, path } => write!(f, "spec.rules[{rule}].http.paths[{path}]"),
            Self::DefaultBackend => f.write_str("spec.defaultBackend"),
        }
    }
}

impl TlsSecret {
    /// Returns the Secret's name, or `None` if the entry has no valid one.
    pub fn name(&self) -> Option<&ObjectName> {
        match self {
            Self::Named(name) => Some(name),
            Self::Default | Self::Invalid => None,
        }
    }
}
