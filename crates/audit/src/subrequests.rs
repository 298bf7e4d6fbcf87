//! Reports subrequests to this gateway's own hosts that do not go where their author expects.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;

use http::{Method, Uri};
use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Severity, Short,
};
use portcullis_base::fields::Fields;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_base::work::{self, Allowance};
use portcullis_compile::routing::gateways::GatewayState;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::conditions::RoutingHead;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RouteAction};
use portcullis_snapshot::routing::redirects::RequestedUrl;
use portcullis_snapshot::routing::subrequests::server::SubrequestHost;
use portcullis_snapshot::routing::subrequests::{
    MAX_DEPTH, ReceiverReason, ResolutionError, SubrequestPurpose, SubrequestResolution,
    SubrequestTarget,
};
use portcullis_store::routes::RouteSet;
use portcullis_store::{Store, annotations};

/// Longer URLs, in bytes, are not checked, because the check runs for each route.
const MAX_CHECKED_URL: usize = 1024;

/// Checks the subrequests (`auth-url` and mirrors) of a host, and adds the names in their URLs to
/// `targets`.
pub fn check(
    store: &Store,
    gateways: &GatewayState,
    snapshot: &Snapshot,
    pattern: &HostPattern,
    targets: &mut BTreeSet<String>,
) -> Vec<Diagnostic> {
    let mut check = SubrequestCheck {
        store,
        snapshot,
        targets,
        found: BTreeSet::new(),
        work_left: MAX_WORK,
    };
    if let Some(host) = snapshot.ingresses.hosts.get(pattern) {
        check.check_host(SiteKey::Https, host);
    }

    // The same host can have both Ingress rules and Gateway routes.
    if gateways.has_host(pattern) {
        check.check_listeners(pattern);
    }
    check.found.into_iter().collect()
}

/// A hypothetical GET request, and the route that serves it.
struct ExampleRequest {
    site: SiteKey,
    host: String,
    path: String,
    route: Arc<Route>,
}

/// The state of the subrequest check for one host.
struct SubrequestCheck<'a> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    targets: &'a mut BTreeSet<String>,
    /// A host can be on several listeners, each of which produces the same diagnostics.
    found: BTreeSet<Diagnostic>,
    work_left: u64,
}

/// The work limit for all routes of one host. Further routes are not checked.
const MAX_WORK: u64 = 8 * work::LIMIT;

impl SubrequestCheck<'_> {
    fn check_listeners(&mut self, pattern: &HostPattern) {
        let name = pattern.example_name();
        for site in self.snapshot.gateways.0.keys() {
            let Some(listener) = self.snapshot.gateway_listener(*site, Some(&name)) else {
                continue;
            };
            let mut hosts = listener.hosts.covering(Some(&name));
            if let Some(host) = hosts.find(|host| host.pattern == *pattern) {
                self.check_host(*site, host);
            }
        }
    }

    /// Checks the authentication and mirror subrequests of each route that forwards or has a fixed
    /// response.
    fn check_host(&mut self, site: SiteKey, host: &HostConfig) {
        let routes = host.routes.iter().flat_map(Route::with_alternatives);
        for route in routes {
            if !matches!(
                route.action,
                RouteAction::Forward(_) | RouteAction::Split(_) | RouteAction::Respond(_)
            ) {
                continue;
            }

            // Most routes send no subrequest.
            if route.policy.authentication.service().is_none() && route.policy.mirror.is_none() {
                continue;
            }

            let request = ExampleRequest {
                site,
                host: route.host.example_name(),
                path: route.path.to_string(),
                route: route.clone(),
            };
            if let Some(auth) = route.policy.authentication.service() {
                let purpose = SubrequestPurpose::Login(&auth.url);
                self.check_subrequest(&request, purpose, &auth.server, &auth.method);
            }
            if let Some(mirrors) = &route.policy.mirror
                && let Some(mirror) = &mirrors.target
            {
                let purpose = SubrequestPurpose::Mirror(&mirror.url);
                self.check_subrequest(&request, purpose, &mirror.server, &Method::GET);
            }
        }
    }

    /// Resolves one subrequest within a request's work allowance, and reports any problem with it.
    fn check_subrequest(
        &mut self,
        request: &ExampleRequest,
        purpose: SubrequestPurpose<'_>,
        server: &SubrequestHost,
        method: &Method,
    ) {
        // The host has used up its work limit.
        if self.work_left == 0 {
            return;
        }

        let mut allowance = Allowance::default();
        let resolution = allowance.meter(|| {
            let (mut resolution, next) = self.resolve(request, purpose, server, method)?;

            // `next` is the subrequest as a request to the route that it reaches, which may cause
            // subrequests in turn.
            let application = next
                .as_ref()
                .and_then(|next| report_self_authentication(request, next, purpose));
            if next.is_some_and(|next| self.is_endless(next)) {
                resolution.target = Err(ResolutionError::Loop);
            }
            Some((resolution, application))
        });
        self.work_left = self
            .work_left
            .saturating_sub(work::LIMIT - allowance.left());

        // A search that ran out of work proves nothing.
        if allowance.is_exhausted() {
            return;
        }

        // Without a resolution, the URL leads elsewhere and cannot be checked. A routing problem
        // takes precedence over the warning that the URL reaches the application itself.
        if let Some((resolution, application)) = resolution
            && let Some(mut finding) = diagnose(&resolution, purpose, server).or(application)
        {
            let (object, field) = self.origin(&request.route, purpose);

            // A failed authentication subrequest fails the request, but a failed mirror does not.
            if finding.severity == Severity::Error {
                match purpose {
                    SubrequestPurpose::Login(_) => finding.effect = Effect::SERVER_ERROR,
                    SubrequestPurpose::Mirror(_) => {
                        finding.effect = Effect::Ignored;
                        finding.detail.add_sentence("No copies are sent.");
                    }
                }
            }
            self.found.insert(finding.located(object, field));
        }
    }

    /// Returns whether the chain of authentication subrequests exceeds the depth limit, as it does
    /// if two routes call each other.
    fn is_endless(&mut self, mut request: ExampleRequest) -> bool {
        for _ in 0..MAX_DEPTH {
            let Some(auth) = request.route.policy.authentication.service() else {
                return false;
            };
            let purpose = SubrequestPurpose::Login(&auth.url);
            match self.resolve(&request, purpose, &auth.server, &auth.method) {
                Some((_, Some(next))) => request = next,
                _ => return false,
            }
        }
        true
    }

    /// Resolves the subrequest that `request` causes, or returns `None` if it cannot be checked.
    /// Also returns the resulting request if it reaches one of this gateway's routes without DNS.
    fn resolve(
        &mut self,
        request: &ExampleRequest,
        purpose: SubrequestPurpose<'_>,
        server: &SubrequestHost,
        method: &Method,
    ) -> Option<(SubrequestResolution, Option<ExampleRequest>)> {
        // A URL that names a Service goes straight to its endpoints, not through a route.
        if matches!(server, SubrequestHost::Service(..)) {
            return None;
        }

        // A route's path can be a regular expression, which may not be valid in a URL.
        let url = &example_url(purpose, &request.host, &request.route.path)
            .or_else(|| example_url(purpose, &request.host, "/"))?;
        let target = HostName::new(url.host()?).ok()?;
        self.targets.insert(target.as_str().to_owned());

        let head = RoutingHead {
            method,
            query: url.query(),
            headers: &Fields::new(),
        };

        // `is_named` means that the URL's host is literal. A host from a variable is chosen by the
        // client, so it is resolved by other rules.
        let is_named = *server != SubrequestHost::Variable;
        let question = SubrequestTarget {
            from: &request.route,
            site: request.site,
            host: Some(&request.host),
            purpose,
            url,
            is_named,
            head,
        };
        let resolution = self.snapshot.resolve(&question)?;

        // The chain can be followed only if the subrequest certainly reaches a route. A failed one
        // reaches none, and DNS may lead to another server.
        let reached = match &resolution.target {
            Ok(reached) if resolution.reach != ReceiverReason::Dns => reached,
            _ => return Some((resolution, None)),
        };
        // A `location` in the host's snippet responds instead of the route.
        if let Some(host) = &reached.host
            && host
                .location_for(url.path(), Some(&reached.route))
                .is_some()
        {
            return Some((resolution, None));
        }

        let next = ExampleRequest {
            site: reached.site,
            host: target.as_str().to_owned(),
            path: url.path().to_owned(),
            route: reached.route.clone(),
        };
        Some((resolution, Some(next)))
    }

    /// Returns the object and field that configure the URL. A setting has no object.
    fn origin(&self, route: &Route, purpose: SubrequestPurpose<'_>) -> (Option<ObjectRef>, String) {
        let set: Option<&Arc<RouteSet>> = match route.kind {
            Kind::Ingress => self.store.routes_of(&route.owner),
            kind => self
                .store
                .gateways()
                .route(&(kind, route.owner.clone()))
                .and_then(|route| route.annotated.as_ref()),
        };

        let annotation = match (purpose, set) {
            (SubrequestPurpose::Mirror(_), _) => "mirror-target",
            (SubrequestPurpose::Login(_), Some(set)) if set.effects.login.is_some() => "auth-url",
            (SubrequestPurpose::Login(_), _) => return (None, "global-auth-url".to_owned()),
        };
        let own = set.map_or(&[][..], |set| &set.own_annotations);
        let field =
            annotations::field_of(annotation, own, &self.snapshot.settings.annotations_prefix);
        (Some(ObjectRef::new(route.kind, &route.owner)), field)
    }
}

/// Returns the URL of the subrequest that a request for `host` and `path` causes.
fn example_url(purpose: SubrequestPurpose<'_>, host: &str, path: &str) -> Option<Uri> {
    let (SubrequestPurpose::Login(location) | SubrequestPurpose::Mirror(location)) = purpose;
    let requested = RequestedUrl {
        https: true,
        host: Some(host),
        port: None,
        path,
        canonical: path,
        query: None,
    };

    let url = location.fill(&requested)?;
    if url.len() > MAX_CHECKED_URL || !path.starts_with('/') {
        return None;
    }
    url.parse().ok()
}

/// Explains why a subrequest fails, or goes to another route than its URL suggests.
fn diagnose(
    resolution: &SubrequestResolution,
    purpose: SubrequestPurpose<'_>,
    server: &SubrequestHost,
) -> Option<Finding> {
    let loop_repair = match purpose {
        SubrequestPurpose::Login(_) => {
            "Give the path of the URL a route without authentication; with global-auth-url, set \
             enable-global-auth to \"false\" on it."
        }
        SubrequestPurpose::Mirror(_) => "Give the path of the URL a route without mirror-target.",
    };

    let route = resolution.route.as_deref();

    // The URL matches a route, but the subrequest goes to DNS because that route is in another
    // namespace.
    if resolution.reach == ReceiverReason::Dns
        && let Some(route) = route
    {
        return diagnose_other_namespace(resolution, route, server);
    }

    match (&resolution.target, route, resolution.ignored.as_deref()) {
        (Err(ResolutionError::Loop), Some(route), _) => {
            let message = format!(
                "The URL points to {}, which needs the same subrequest or a chain of more than \
                 {MAX_DEPTH}. {loop_repair}",
                describe(route)
            );
            Some(Finding::error(Reason::SubrequestLoop, message))
        }
        // An ordinary client would reach `ignored`. The subrequest avoids it, so that a newer
        // tenant cannot capture it with a more specific path.
        (target, Some(route), Some(ignored)) => {
            let (severity, effect) = match target {
                Ok(_) => (
                    Severity::Warning,
                    format!("The request goes to {}.", describe(route)),
                ),
                Err(_) => (Severity::Error, "The subrequest fails.".to_owned()),
            };
            let message = format!(
                "The URL matches {}, which is in another namespace and newer than {}. {effect} If \
                 you trust it, {}.",
                describe(ignored),
                route.owner,
                how_to_trust(ignored)
            );
            Some(Finding::new(
                severity,
                Reason::SubrequestRouteIgnored,
                message,
            ))
        }
        (Err(_), ..) => {
            let message = "No route serves the URL. Add a rule for its path.";
            Some(Finding::error(Reason::SubrequestWithoutRoute, message))
        }

        // Any 2xx status from `auth-url` allows the request. A mirror's response is ignored, so it
        // may be fixed.
        (Ok(_), Some(route), _)
            if matches!(purpose, SubrequestPurpose::Login(_)) && has_fixed_success(route) =>
        {
            let message = format!(
                "The URL points to {}, whose fixed response would allow every client. Point the \
                 URL to the authentication service.",
                describe(route)
            );
            Some(Finding::error(Reason::SubrequestToFixedResponse, message))
        }
        (Ok(_), ..) => None,
    }
}

/// Explains a subrequest that is left to DNS although `route` matches its URL.
fn diagnose_other_namespace(
    resolution: &SubrequestResolution,
    route: &Route,
    server: &SubrequestHost,
) -> Option<Finding> {
    // `Displaced` means that the subrequest must avoid the newer route (`ignored`), and that the
    // older one for `/` knows nothing about the authentication service, so neither may respond.
    if let (Err(ResolutionError::Displaced), Some(ignored)) =
        (&resolution.target, &resolution.ignored)
    {
        let message = format!(
            "The URL matches {}, which is in another namespace and newer than {}. If the name \
             resolves to this gateway, the subrequest fails. If you trust that route, {}.",
            describe(ignored),
            route.owner,
            how_to_trust(ignored)
        );
        return Some(Finding::warning(Reason::SubrequestRouteIgnored, message));
    }

    let (severity, effect) = match (server, &route.host) {
        // A host that comes from a variable is never looked up in DNS.
        (SubrequestHost::Variable, _) => (Severity::Error, "The subrequest fails."),
        (_, HostPattern::Exact(_)) => (
            Severity::Warning,
            "The request goes where DNS says, so the name needs a record.",
        ),
        // A wildcard or catch-all route also matches the names of external servers.
        _ => return None,
    };
    let message = format!(
        "The URL points to {} in another namespace. {effect} If you trust that route, {}.",
        describe(route),
        how_to_trust(route)
    );
    Some(Finding::new(
        severity,
        Reason::SubrequestToOtherNamespace,
        message,
    ))
}

fn describe(route: &Route) -> String {
    let path = Short(&route.path);
    format!("the path {path} of {} {}", route.kind, route.owner)
}

fn how_to_trust(route: &Route) -> String {
    let namespace = &route.owner.namespace;
    format!("add {namespace} to the subrequest-namespaces setting")
}

/// Reports an `auth-url` that reaches a public route of the protected application itself, because
/// no rule names its path.
fn report_self_authentication(
    request: &ExampleRequest,
    next: &ExampleRequest,
    purpose: SubrequestPurpose<'_>,
) -> Option<Finding> {
    let route = &next.route;
    let is_named = route.path.trim_end_matches(['/', '$']) == next.path.trim_end_matches('/');
    let decides = |guard: Guard<'_>| guard.requires_identity() && !request.route.has_guard(guard);

    // A mirror's response decides nothing, so only `auth-url` matters. The target is intended if a
    // rule names its path, or if it has its own authentication. A guard that the protected route
    // has too is not its own.
    if !matches!(purpose, SubrequestPurpose::Login(_)) || is_named || route.guards().any(decides) {
        return None;
    }

    // The route serves the application if it shares one of its backends, or is the catch-all for
    // its host.
    let is_catch_all = matches!(&*route.path, "/" | "/.*" | "/(.*)" | "/?(.*)");
    let protected = request.route.backends();
    let answering = route.backends();
    let is_protected = |backend: &&ClusterKey| {
        // A port name and a port number can be the same port. If they are not, the other port would
        // have its own path.
        let may_be_same = |port| is_catch_all && discriminant(port) != discriminant(&backend.port);
        protected.iter().any(|own| {
            own.service == backend.service && (own.port == backend.port || may_be_same(&own.port))
        })
    };

    // A catch-all route for the same host is probably the application's front end, even with
    // another Service. Without backends, it is no application.
    let is_front_end = is_catch_all && next.host == request.host && !answering.is_empty();
    if !is_front_end && !answering.iter().any(is_protected) {
        return None;
    }

    let message = format!(
        "The URL points to the public path {} of {} {}, which serves the application. If the \
         application answers unknown paths with 200, every client is allowed. Add a rule for the \
         path {} to the authentication service.",
        Short(&route.path),
        route.kind,
        route.owner,
        Short(&next.path)
    );
    Some(Finding::warning(Reason::SubrequestToApplication, message))
}

fn has_fixed_success(route: &Route) -> bool {
    matches!(&route.action, RouteAction::Respond(response) if response.status.is_success())
}
