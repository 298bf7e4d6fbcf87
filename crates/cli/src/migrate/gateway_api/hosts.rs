//! Converts one host: its listener, and routes for the paths of each Ingress.

mod listeners;
mod owners;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_compile::is_served;
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::{
    HostConfig, HttpsRedirect, Passthrough, Route, RouteAction,
};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_store::Store;
use portcullis_store::annotations::{self, OWN_PREFIX};
use portcullis_store::routes::RouteSet;
use portcullis_store::routes::gateway::alternative_to;
use serde_json::{Value, json};

use super::backend_tls::{self, PolicyValidation};
use super::rules;
use crate::examine::OfflineGateway;
use crate::migrate::fail_closed::BlockReason;
use crate::migrate::served::IngressRoute;

/// The API's limit for one HTTPRoute.
const MAX_RULES: usize = 16;

/// The limit on an Ingress's number of paths multiplied by the size of its annotations in bytes.
const MAX_REPEATED: usize = 16 << 20;
/// Substrings of the annotation names that apply to a TLSRoute.
const TLS_ROUTE_ANNOTATIONS: [&str; 6] = [
    "-source-range",
    "/limit-",
    "/proxy-protocol",
    "/proxy-connect-timeout",
    "/service-upstream",
    "external-dns.",
];

pub(super) type AnnotationMap = BTreeMap<String, String>;

#[derive(Default)]
pub(super) struct ConvertedHost {
    pub listener: Option<TlsListener>,
    pub routes: Vec<ConvertedRoute>,
    /// The namespace for all routes, if they do not stay in the namespaces of their Ingresses.
    pub common_namespace: Option<Arc<str>>,
    pub tls_policies: BTreeMap<ObjectName, PolicyValidation>,
    pub warnings: BTreeSet<&'static str>,
}

pub(super) struct TlsListener {
    /// Listeners with the same Secret share a ListenerSet, so that cert-manager issues one
    /// certificate for them.
    pub set: ObjectName,
    pub is_passthrough: bool,
    /// The Secrets, which are empty for TLS passthrough and for the default certificate.
    pub secrets: Vec<ObjectName>,
    pub annotations: AnnotationMap,
}

impl TlsListener {
    fn without_secrets(set: ObjectName) -> Self {
        Self {
            set,
            is_passthrough: false,
            secrets: Vec::new(),
            annotations: AnnotationMap::new(),
        }
    }
}

pub(super) struct ConvertedRoute {
    pub kind: Kind,
    pub ingress: ObjectName,
    pub annotations: AnnotationMap,
    pub rules: Vec<Value>,
}

/// Converts hosts, using an index of all Ingress annotations.
pub(super) struct Converter<'a> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    diagnostics: &'a [Diagnostic],
    /// The reason why the report refuses an Ingress, keyed by `namespace/name`.
    refusals: &'a BTreeMap<String, String>,
    /// Each Ingress's annotations that routes support, keyed by name without the prefix.
    supported: HashMap<&'a ObjectName, BTreeMap<&'a str, &'a String>>,
    /// The Ingresses that exceed [`MAX_REPEATED`].
    oversized: HashSet<&'a ObjectName>,
    annotations: HashMap<&'a ObjectName, &'a AnnotationMap>,
    defaults: AnnotationMap,
    tls_policies: BTreeMap<ObjectName, PolicyValidation>,
}

impl<'a> Converter<'a> {
    /// Indexes the annotations of all Ingresses once, because many hosts can share one.
    pub fn new(examined: &'a OfflineGateway, refusals: &'a BTreeMap<String, String>) -> Self {
        let store = &examined.store;
        let snapshot = &examined.compiled.snapshot;
        let annotations: HashMap<_, _> = examined
            .ingresses
            .iter()
            .map(|ingress| (&ingress.metadata.name, &ingress.metadata.annotations))
            .collect();
        let prefix = &snapshot.settings.annotations_prefix;
        let supported = annotations
            .iter()
            .map(|(name, all)| (*name, supported(all, prefix)))
            .collect();

        // Each path can become a route with its own copy of the annotations, so the output could
        // grow quadratically. `server-alias` is not copied, because aliases become hosts of their
        // own.
        let is_oversized = |(name, routes): &(&ObjectName, Vec<IngressRoute<'_>>)| {
            let all = annotations.get(name).copied().into_iter().flatten();
            let copied = all.filter(|(key, _)| !key.ends_with("/server-alias"));
            let bytes: usize = copied.map(|(key, value)| key.len() + value.len()).sum();
            routes.len() * bytes > MAX_REPEATED
        };
        let oversized = IngressRoute::by_ingress(snapshot)
            .into_iter()
            .filter(is_oversized)
            .map(|(name, _)| name)
            .collect();

        Self {
            store,
            snapshot,
            diagnostics: &examined.diagnostics,
            refusals,
            supported,
            oversized,
            annotations,
            defaults: defaults(&snapshot.settings),
            tls_policies: backend_tls::by_service(store, snapshot),
        }
    }

    /// Converts a whole host, or returns the reason why that is not possible.
    pub fn convert(&self, host: &HostConfig) -> Result<ConvertedHost, String> {
        let mut converted = ConvertedHost {
            common_namespace: self.common_namespace(host),
            ..ConvertedHost::default()
        };
        self.check_host_annotations(host, &mut converted)?;
        self.check_error_pages(host)?;
        converted.listener = self.listener(host, &mut converted.warnings)?;

        let siblings = rules::Siblings::of(host);
        for (kind, _, route) in host.routes.entries() {
            // A guest is an Ingress from a namespace that does not own the host. This implicit `/`
            // only brings unmatched paths to a guest's snippet, which a listener does without a
            // rule.
            if route.is_guest_cover(&self.snapshot.settings) {
                continue;
            }
            self.check_route(route)?;
            let rules = rules::convert(self.store, &siblings, kind, route)?;
            self.add_http_route(&mut converted, host, route, rules);
        }
        // `unmatched` is the route for paths without a rule, which the redirect of an Ingress
        // covers too. Its other actions are not converted, so those paths get 404.
        if let Some(route) = &host.unmatched
            && matches!(route.action, RouteAction::Redirect(_))
        {
            let rules = rules::convert(self.store, &siblings, PathMatch::Prefix, route)?;
            self.add_http_route(&mut converted, host, route, rules);
        }
        if let Some(passthrough) = &host.passthrough {
            converted.add(self.tls_route(host, passthrough)?);
        }

        // In the Gateway API, a wildcard stands for several labels, and a request can fall back to
        // the routes of a less specific hostname.
        if !matches!(host.pattern, HostPattern::Exact(_)) {
            converted.warnings.insert(
                "the routes also match deeper subdomains, and unmatched paths of other routes' \
                 hosts",
            );
        }
        Ok(converted)
    }

    /// Rejects a host whose error page also covers unmatched paths, because no HTTPRoute gets those
    /// requests. The example requests would not reveal the loss.
    fn check_error_pages(&self, host: &HostConfig) -> Result<(), String> {
        if let Some(route) = &host.unmatched
            && route.policy.error_pages.is_some()
            && self
                .value(&route.owner, "custom-http-errors")
                .is_some_and(|statuses| statuses.contains("404"))
        {
            return Err(format!(
                "custom-http-errors of Ingress {} also answers the paths without a rule: add the \
                 path / with the Service for those",
                route.owner
            ));
        }
        Ok(())
    }

    fn check_route(&self, route: &Route) -> Result<(), String> {
        if self.oversized.contains(&route.owner) {
            return Err(format!(
                "the paths of Ingress {} would repeat more than {} MiB of annotations: write its \
                 routes by hand",
                route.owner,
                MAX_REPEATED >> 20
            ));
        }
        if let Some(cause) = route.action.cause() {
            return Err(self.describe_refusal(route, cause));
        }
        Ok(())
    }

    /// Adds the `rules` for one path with their annotations, and warns about features that do not
    /// carry over.
    fn add_http_route(
        &self,
        converted: &mut ConvertedHost,
        host: &HostConfig,
        route: &Route,
        rules: Vec<Value>,
    ) {
        if self
            .value(&route.owner, "issue-certificate")
            .is_some_and(|value| value != "false")
        {
            converted
                .warnings
                .insert("issue-certificate renews the Secret only while the Ingress exists");
        }
        if self.snapshot.traces.contains_key(&route.owner) {
            converted
                .warnings
                .insert("tracing annotations have no effect on routes: use the settings");
        }
        let target = route
            .rewrite
            .as_ref()
            .and_then(|rewrite| rewrite.target.as_ref());
        // Only an Ingress in ingress-nginx mode decodes the captured parts of the path.
        if route.policy.is_nginx && target.is_some_and(|target| target.groups() > 0) {
            converted.warnings.insert(
                "rewrite-target keeps escapes such as %2F on a route, and decodes them on an \
                 Ingress: check that the backend accepts them",
            );
        }

        if self.value(&route.owner, "auth-tls-match-cn").is_some() {
            converted.warnings.insert(
                "auth-tls-match-cn must match whole attributes on a route: to allow longer names, \
                 end it with .*",
            );
        }

        // A BackendTLSPolicy takes the place of the `proxy-ssl-*` annotations.
        let mut annotations = self.route_annotations(host, route);
        if let RouteAction::Forward(key) = &route.action
            && let Some(policy) = self.tls_policies.get(&key.service)
        {
            annotations.retain(|key, _| !key.contains("/proxy-ssl-"));
            converted
                .tls_policies
                .insert(key.service.clone(), policy.clone());
            let warning = "the CA of proxy-ssl-secret is copied to a ConfigMap, which must be \
                           renewed separately";
            if policy.authorities.is_some() {
                converted.warnings.insert(warning);
            }
        }

        converted.add(ConvertedRoute {
            kind: Kind::HttpRoute,
            ingress: route.owner.clone(),
            annotations,
            rules,
        });
    }

    fn tls_route(
        &self,
        host: &HostConfig,
        passthrough: &Passthrough,
    ) -> Result<ConvertedRoute, String> {
        if let Some(closure) = &passthrough.closed_by {
            let annotation = closure.cause.name();
            return Err(format!(
                "{annotation} cannot be enforced with ssl-passthrough: remove one of them"
            ));
        }

        let route = &passthrough.route;
        let rules = vec![json!({ "backendRefs": [rules::backend(self.store, route)?] })];
        let mut annotations = self.route_annotations(host, route);
        annotations.retain(|key, _| TLS_ROUTE_ANNOTATIONS.iter().any(|part| key.contains(part)));
        Ok(ConvertedRoute {
            kind: Kind::TlsRoute,
            ingress: route.owner.clone(),
            annotations,
            rules,
        })
    }

    fn describe_refusal(&self, route: &Route, cause: FailClosedCause) -> String {
        let object = Some(ObjectRef::new(Kind::Ingress, &route.owner));
        let name = cause.name();
        let mut own = self
            .diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.object == object);
        let why = own
            .find(|diagnostic| BlockReason::Field(cause).is_explained_by(diagnostic))
            .map(Diagnostic::message);
        let why = why.as_deref().unwrap_or("run without --to for details");
        format!(
            "{name} of Ingress {} closes the path {}: {why}",
            route.owner, route.path
        )
    }

    /// Returns the served Ingresses with a rule, an alias or a redirect for `host`.
    fn ingresses_for(&self, host: &HostPattern) -> Vec<&'a Arc<RouteSet>> {
        let sets = [
            self.store.routes_for(host),
            self.store.routes_with_alias(host),
            self.store.routes_redirecting(host),
        ];
        sets.into_iter()
            .flatten()
            .filter(|set| is_served(self.store, &self.snapshot.settings, set))
            .collect()
    }

    /// Returns the annotations of `ingress` that start with `prefix`, which belong to another
    /// controller.
    fn foreign_annotations(&self, ingress: &ObjectName, prefix: &str) -> AnnotationMap {
        let all = self.annotations.get(ingress).copied().into_iter().flatten();
        all.filter(|(key, _)| key.starts_with(prefix))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    /// Returns the annotations for the HTTPRoute of one path: the Ingress annotations that apply to
    /// it, and the ones derived from the compiled route.
    fn route_annotations(&self, host: &HostConfig, route: &Route) -> AnnotationMap {
        let generated = self.generated_redirect(host, route);
        let applies = |name: &&str| match *name {
            // These two are derived from the compiled route below.
            "app-root" | "ssl-redirect" => false,
            // An annotation that has no effect on the compiled route must not gain one through the
            // conversion. This one either replaces the path or redirects, whereas the other parts
            // of `rewrite` have other sources.
            "rewrite-target" => route
                .rewrite
                .as_ref()
                .is_some_and(|rewrite| rewrite.target.is_some() || rewrite.redirect.is_some()),
            // `host.snippet` is the snippet of the namespace that owns the host. A guest, which is
            // any other namespace, runs its snippet on its own routes even if the owner has none.
            "server-snippet" => host.snippet.is_some() || host.is_guest(route),
            // A generated redirect is written as `permanent-redirect` below, which these would
            // override or alter.
            "temporal-redirect" | "relative-redirects" => generated.is_none(),
            // If the compiled route requires no client certificate, these had no effect.
            name if name.starts_with("auth-tls-") => !host.client_rules(Some(route)).is_empty(),
            // `alternative_to` knows the annotations that apply only to Ingresses, such as
            // `use-regex`. A route cannot have them.
            name => alternative_to(name).is_none(),
        };

        let mut result = self.foreign_annotations(&route.owner, "external-dns.");
        result.extend(self.defaults.clone());
        let supported = self.supported.get(&route.owner).into_iter().flatten();
        result.extend(
            supported
                .filter(|(name, _)| applies(name))
                .map(|(name, value)| (own_key(name), (*value).clone())),
        );

        // With its new prefix, the Secret's CA alone would turn verification on.
        if let Some(set) = self.store.routes_of(&route.owner)
            && let Some(tls) = &set.effects.backend.tls
            && tls.secret.is_some()
            && tls.verify.is_none()
            && !tls.has_own_prefix
        {
            result.insert(own_key("proxy-ssl-verify"), "off".into());
        }

        // `ssl-redirect` is written out, because an HTTPRoute has no `spec.tls` that would imply
        // it.
        let follows_tls = match route.policy.redirect {
            HttpsRedirect::IfTls => host.has_tls,
            // This is the effect of `spec.tls` in the Ingress of a guest, which is a namespace that
            // does not own the host. Otherwise it comes from `force-ssl-redirect`, which is copied.
            HttpsRedirect::Always => host.is_guest(route),
            HttpsRedirect::Never | HttpsRedirect::Exempt => false,
        };
        if follows_tls {
            result.insert(own_key("ssl-redirect"), "true".into());
        }
        if let Some((location, status)) = generated {
            result.extend([
                (own_key("permanent-redirect"), location),
                (own_key("permanent-redirect-code"), status),
            ]);
        }
        result
    }

    fn value(&self, ingress: &ObjectName, name: &str) -> Option<&String> {
        self.supported.get(ingress)?.get(name).copied()
    }

    /// Returns the location and status of a redirect that has no path in the Ingress: for
    /// `app-root`, `www.` or a trailing slash.
    fn generated_redirect(&self, host: &HostConfig, route: &Route) -> Option<(String, String)> {
        let RouteAction::Redirect(redirect) = &route.action else {
            return None;
        };
        let set = self.store.routes_of(&route.owner)?;
        let comes_from = |other: &Option<Arc<_>>| {
            other
                .as_ref()
                .is_some_and(|other| Arc::ptr_eq(other, redirect))
        };

        let location = match &host.pattern {
            // This redirect has its own annotation, which is copied as it is.
            _ if comes_from(&set.effects.redirect) => return None,
            _ if comes_from(&set.host_effects.app_root) => {
                self.value(&route.owner, "app-root")?.clone()
            }

            // This is `from-to-www-redirect`.
            HostPattern::Exact(name)
                if self
                    .store
                    .routes_redirecting(&host.pattern)
                    .iter()
                    .any(|other| Arc::ptr_eq(other, set)) =>
            {
                format!(
                    "$scheme://{}$request_uri",
                    name.with_or_without_www()?.as_str()
                )
            }
            // The only other generated redirect appends a trailing slash.
            _ => format!("{}/$is_args$args", route.path),
        };
        Some((location, redirect.status.as_str().to_owned()))
    }
}

impl ConvertedHost {
    /// Returns one of the listener's Secrets that the input lacks.
    pub fn missing_secret(&self, store: &Store) -> Option<&ObjectName> {
        let secrets = &self.listener.as_ref()?.secrets;
        secrets.iter().find(|name| store.secret(name).is_none())
    }

    /// Adds a route. Paths of an Ingress with the same annotations share a route, up to the rule
    /// limit.
    fn add(&mut self, mut new: ConvertedRoute) {
        let fits = |route: &&mut ConvertedRoute| {
            route.rules.len() + new.rules.len() <= MAX_RULES
                && (route.kind, &route.ingress, &route.annotations)
                    == (new.kind, &new.ingress, &new.annotations)
        };
        match self.routes.iter_mut().find(fits) {
            Some(route) => route.rules.append(&mut new.rules),
            None => self.routes.push(new),
        }
    }
}

/// Returns the known annotations by their bare name. The Portcullis prefix takes precedence over
/// `prefix`.
fn supported<'a>(all: &'a AnnotationMap, prefix: &str) -> BTreeMap<&'a str, &'a String> {
    let under = |prefix| {
        all.iter().filter_map(move |(key, value)| {
            let name = key.strip_prefix(prefix)?.strip_prefix('/')?;
            (!value.is_empty() && annotations::rows().any(|row| row.name == name))
                .then_some((name, value))
        })
    };
    under(prefix).chain(under(OWN_PREFIX)).collect()
}

/// Returns annotations that reproduce the non-default settings that apply only to Ingresses.
fn defaults(settings: &Settings) -> AnnotationMap {
    // Each setting has an annotation of the same name.
    let values = |settings: &Settings| {
        [
            (
                "force-ssl-redirect",
                settings.force_ssl_redirect.to_string(),
            ),
            ("limit-rate", settings.limit_rate.to_string()),
            ("limit-rate-after", settings.limit_rate_after.to_string()),
            (
                "proxy-body-size",
                settings.proxy_body_size.unwrap_or(0).to_string(),
            ),
            ("service-upstream", settings.service_upstream.to_string()),
        ]
    };
    let unchanged = values(&Settings::default());
    let changed = values(settings)
        .into_iter()
        .filter(|value| !unchanged.contains(value));
    changed
        .map(|(name, value)| (own_key(name), value))
        .collect()
}

fn own_key(name: &str) -> String {
    format!("{OWN_PREFIX}/{name}")
}
