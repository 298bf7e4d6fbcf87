//! Gateway API routes as plain data.

use std::sync::{Arc, LazyLock};

use http::{HeaderValue, StatusCode};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::{Kind, RouteTraffic};
use portcullis_base::names::object::{ObjectName, ServicePortRef};
use portcullis_snapshot::access::auth_filter::{AuthFilter, FieldEdit};
use portcullis_snapshot::backends::affinity::Affinity;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::backends::retries::AttemptRules;
use portcullis_snapshot::routing::conditions::Conditions;
use portcullis_snapshot::routing::cors::Cors;
use portcullis_snapshot::routing::mirror::Fraction;
use portcullis_snapshot::routing::path_change::PathChange;
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snippets::header_rules::HeaderRules;
use serde::Serialize;

use super::effects::Effects;
use super::guards::NamedGuard;
use super::{RouteOwner, RouteSet};

/// The API group of the Gateway API.
pub const GROUP: &str = "gateway.networking.k8s.io";

/// Identifies an object across all kinds.
pub type ObjectKey = (Kind, ObjectName);

/// An HTTPRoute, GRPCRoute, TLSRoute, TCPRoute or UDPRoute.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewayRoute {
    pub owner: RouteOwner,
    /// `metadata.generation`.
    pub generation: i64,
    pub parents: Box<[Arc<ParentRef>]>,
    /// `spec.hostnames` without duplicates; empty for all hosts of a listener.
    pub hosts: Box<[HostPattern]>,
    pub rules: Box<[GatewayRule]>,
    /// The annotations, as a route set without rules.
    pub annotated: Option<Arc<RouteSet>>,
    /// Total size of the regular expressions in `rules`, in bytes. Expressions beyond the object's
    /// budget are not parsed.
    pub pattern_text: usize,
    /// This is the HTTPRoute of a cert-manager solver: each rule has only challenge paths and one
    /// backend. It attaches to listeners, but is not part of their hosts.
    pub is_solver: bool,
}

impl GatewayRoute {
    pub fn key(&self) -> ObjectKey {
        (self.owner.kind, self.owner.name.clone())
    }

    /// Returns the parent's key, or `None` if it is neither a Gateway nor a ListenerSet.
    pub fn parent_key(&self, parent: &ParentRef) -> Option<ObjectKey> {
        let kind = match (parent.group.as_deref(), parent.kind.as_deref()) {
            (None | Some(GROUP), None | Some("Gateway")) => Kind::Gateway,
            (None | Some(GROUP), Some("ListenerSet")) => Kind::ListenerSet,
            _ => return None,
        };
        let own = &self.owner.name;
        let namespace = parent.namespace.as_ref().unwrap_or(&own.namespace);
        Some((kind, ObjectName::shared(namespace, &parent.name)))
    }

    /// Returns the parents that are Services, which make this a mesh route.
    pub fn parent_services(&self) -> impl Iterator<Item = ObjectName> {
        // The group must be empty, but the API server fills in the Gateway API group if the author
        // omits it.
        let services = self.parents.iter().filter(|parent| {
            parent.kind.as_deref() == Some("Service")
                && matches!(parent.group.as_deref(), None | Some("" | "core" | GROUP))
        });
        services.map(|parent| {
            let namespace = parent.namespace.as_deref();
            ObjectName::new(
                namespace.unwrap_or(&self.owner.name.namespace),
                &*parent.name,
            )
        })
    }

    /// Returns `hosts`, or the catch-all pattern if there are none.
    pub fn hostnames(&self) -> &[HostPattern] {
        if self.hosts.is_empty() {
            &[HostPattern::Any]
        } else {
            &self.hosts
        }
    }

    pub(crate) fn add_hostnames(&mut self, more: &[HostPattern]) {
        let mut hosts = [&*self.hosts, more].concat();
        hosts.sort();
        hosts.dedup();
        if hosts.contains(&HostPattern::Any) {
            hosts.clear();
        }
        self.hosts = hosts.into();
    }

    /// Returns the guards among the route's annotations, which cover all rules.
    pub(crate) fn common_guards(&self) -> &[NamedGuard] {
        self.annotated.as_ref().map_or(&[], |set| &set.guards)
    }

    /// Returns whether an annotation or a filter may restrict access.
    pub fn has_guard(&self) -> bool {
        !self.common_guards().is_empty()
            || self.rules.iter().any(|rule| rule.filters.guard.is_some())
    }

    /// Whether some clients must never reach a backend of the route.
    pub fn hides_backend(&self) -> bool {
        let mut guards = self.common_guards().iter();
        guards.any(|guard| guard.class.hides_backend())
            || self.rules.iter().any(|rule| rule.filters.guard.is_some())
    }

    pub fn effects(&self) -> &Arc<Effects> {
        static NONE: LazyLock<Arc<Effects>> = LazyLock::new(Arc::default);
        self.annotated.as_ref().map_or(&NONE, |set| &set.effects)
    }

    pub fn is_http(&self) -> bool {
        self.owner.kind.traffic() == Some(RouteTraffic::Http)
    }

    pub fn requires_client_certificates(&self) -> bool {
        let certificates = self
            .annotated
            .as_ref()
            .map(|set| &set.host_effects.client_certificates);
        certificates.is_some_and(|stated| stated.secret.is_some() || stated.protection().is_some())
    }

    /// Returns whether the route has `auth-tls-secret`.
    pub fn names_client_ca(&self) -> bool {
        let annotated = self.annotated.as_ref();
        annotated.is_some_and(|set| set.host_effects.client_certificates.secret.is_some())
    }

    /// Returns the names of the route's annotations.
    pub fn own_annotations(&self) -> &[&'static str] {
        self.annotated
            .as_ref()
            .map_or(&[], |set| &set.own_annotations)
    }

    pub fn http_restriction(&self) -> Option<&'static str> {
        self.annotated.as_ref()?.http_restriction()
    }

    /// Returns whether an annotation or a filter may restrict HTTP requests.
    pub fn restricts_http(&self) -> bool {
        self.http_restriction().is_some()
            || self.rules.iter().any(|rule| !rule.filters.auth.is_empty())
    }

    /// Returns the backends of all rules, including mirrors and authentication services.
    pub fn backends(&self) -> impl Iterator<Item = &BackendRef> {
        self.rules.iter().flat_map(|rule| {
            let filters = rule
                .backends
                .iter()
                .map(|backend| &backend.filters)
                .chain([&rule.filters]);
            let mirrors = filters
                .flat_map(|filters| &filters.mirrors)
                .map(|mirror| &mirror.backend);
            rule.backends
                .iter()
                .chain(mirrors)
                .chain(rule.filters.auth.iter().map(|auth| &auth.backend))
        })
    }

    /// Returns the backend's cluster key, or `None` if it is not a Service port.
    pub fn cluster(&self, backend: &BackendRef) -> Option<ClusterKey> {
        Some(ClusterKey {
            by_service: self.effects().backend.by_service == Some(true),
            ..backend.cluster()?
        })
    }
}

/// Returns what to use on a route instead of an annotation that applies only to Ingresses.
pub fn alternative_to(annotation: &str) -> Option<&'static str> {
    Some(match annotation {
        "use-regex" => "use path matches of type RegularExpression",
        "server-alias" => "add the names to spec.hostnames",
        "from-to-www-redirect" => "add a route with a RequestRedirect filter",
        "ssl-passthrough" => "use a TLSRoute",
        "issue-certificate" | "prefer-gateway-api" => "set it on an Ingress",
        name if name.contains("opentelemetry") => "use the settings",
        name if name.contains("canary") => "use weights and header matches",
        _ => return None,
    })
}

/// An entry of `spec.parentRefs`. It is kept as written, because the status repeats it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct ParentRef {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<Arc<str>>,
    pub name: Arc<str>,
    #[serde(skip_serializing_if = "Option::is_none", rename = "sectionName")]
    pub section: Option<Arc<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// An entry of `spec.rules`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GatewayRule {
    /// The name that a policy's `sectionName` refers to.
    pub name: Option<Box<str>>,
    /// Never empty.
    pub matches: Box<[RuleMatch]>,
    pub filters: Arc<Filters>,
    pub backends: Box<[BackendRef]>,
    /// `retry` and `timeouts`.
    pub attempts: Option<Arc<AttemptRules>>,
    /// `sessionPersistence`.
    pub sessions: Option<Arc<Affinity>>,
    /// Set if the rule has an unsupported value. All requests then get 500.
    pub unsupported: Option<Box<str>>,
}

/// An entry in a rule's `matches`.
#[derive(Clone, Debug)]
pub struct RuleMatch {
    pub kind: PathMatch,
    /// A canonical path, or the source of `pattern`.
    pub path: Box<str>,
    pub pattern: Option<Arc<PathPattern>>,
    pub conditions: Conditions,
    /// Set if invalid conditions were dropped from `conditions`, because they still count toward
    /// precedence.
    pub written: Option<Specificity>,
}

/// Whether a match has a method, and how many headers and query parameters it has. The greater
/// value takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Specificity(bool, u16, u16);

impl Specificity {
    pub(crate) fn new(has_method: bool, headers: usize, query: usize) -> Self {
        let [headers, query] =
            [headers, query].map(|count| u16::try_from(count).unwrap_or(u16::MAX));
        Self(has_method, headers, query)
    }

    pub(crate) fn of(conditions: &Conditions) -> Self {
        Self::new(
            conditions.method.is_some(),
            conditions.headers.len(),
            conditions.query.len(),
        )
    }
}

impl RuleMatch {
    pub fn new(kind: PathMatch, path: &str) -> Self {
        Self {
            kind,
            path: path.into(),
            pattern: None,
            conditions: Conditions::default(),
            written: None,
        }
    }

    pub fn specificity(&self) -> Specificity {
        self.written
            .unwrap_or_else(|| Specificity::of(&self.conditions))
    }
}

impl PartialEq for RuleMatch {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.path, &self.conditions, self.written)
            == (other.kind, &other.path, &other.conditions, other.written)
    }
}

/// Filters of a rule or of one of its backends.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Filters {
    pub headers: Option<Arc<HeaderRules>>,
    pub redirect: Option<Box<RedirectFilter>>,
    pub host: Option<HeaderValue>,
    pub path: Option<PathFilter>,
    pub cors: Option<Arc<Cors>>,
    pub mirrors: Vec<MirrorFilter>,
    /// The `ExternalAuth` filters, in order. Only rules have them.
    pub auth: Vec<AuthFilterRef>,
    /// Set for a rule with filters that may restrict access, even if they are invalid.
    pub guard: Option<NamedGuard>,
    /// The request edits in `headers` that come after the last `auth` filter.
    pub late_edits: Vec<FieldEdit>,
    /// The size of the filters' text, in bytes.
    pub size: usize,
}

impl Filters {
    /// Wraps the filters in an `Arc`. Most rules and backends have none, and share one empty value.
    pub(crate) fn shared(self) -> Arc<Self> {
        static NONE: LazyLock<Arc<Filters>> = LazyLock::new(Arc::default);
        if self == **NONE {
            NONE.clone()
        } else {
            self.into()
        }
    }
}

/// An `ExternalAuth` filter, before its backend is resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthFilterRef {
    pub backend: BackendRef,
    pub filter: Arc<AuthFilter>,
}

/// A `RequestMirror` filter.
#[derive(Clone, Debug, PartialEq)]
pub struct MirrorFilter {
    pub backend: BackendRef,
    pub fraction: Fraction,
}

/// A `RequestRedirect` filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedirectFilter {
    /// The `scheme` field. `None` keeps the request's scheme.
    pub is_https: Option<bool>,
    pub host: Option<Box<str>>,
    pub port: Option<u16>,
    pub path: Option<PathFilter>,
    pub status: StatusCode,
}

/// The `path` of a redirect or rewrite, before it is applied to a match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathFilter {
    Full(Box<str>),
    /// Replaces the prefix of the match.
    Prefix(Box<str>),
}

impl PathFilter {
    pub fn for_match(&self, rule: &RuleMatch) -> PathChange {
        match self {
            Self::Full(path) => PathChange::Full(path.clone()),
            Self::Prefix(replacement) => PathChange::of_prefix(&rule.path, replacement),
        }
    }
}

/// An entry of `backendRefs`, or the `backendRef` of a filter.
#[derive(Clone, Debug, PartialEq)]
pub struct BackendRef {
    pub group: Box<str>,
    pub kind: Box<str>,
    pub name: ObjectName,
    pub port: Option<u16>,
    pub weight: u32,
    pub filters: Arc<Filters>,
    /// Set if `filters` has an unsupported value. This backend's share of the requests then gets
    /// 500.
    pub unsupported: Option<Box<str>>,
}

impl BackendRef {
    pub fn is_service(&self) -> bool {
        self.group.is_empty() && *self.kind == *"Service"
    }

    /// Returns the cluster key, or `None` if this is not a Service port.
    pub fn cluster(&self) -> Option<ClusterKey> {
        if !self.is_service() {
            return None;
        }

        let port = ServicePortRef::Number(self.port?);
        Some(ClusterKey {
            service: self.name.clone(),
            port,
            by_service: false,
        })
    }
}
