//! Reports subrequests to hosts of this gateway that do not go where their author expects.
//!
//! The result for a host depends on the hosts that its URLs name, so an index leads from those back to it.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::Arc;

use http::{Method, Uri};
use imbl::{OrdMap, OrdSet};
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, Short};
use portcullis_base::fields::Fields;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_base::work::{self, Allowance};
use portcullis_settings::Settings;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::routing::conditions::Head;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{Host, Route, RouteAction};
use portcullis_snapshot::routing::redirects::RequestedUrl;
use portcullis_snapshot::routing::subrequests::server::Server;
use portcullis_snapshot::routing::subrequests::{
    Fault, MAX_DEPTH, Purpose, Question, Reach, Resolution,
};
use portcullis_store::routes::RouteSet;
use portcullis_store::{Store, annotations};

use crate::Compiled;
use crate::report::Subject;

/// In bytes. Longer URLs are not checked, because that is done for each route.
const MAX_CHECKED_URL: usize = 1024;

#[derive(Clone, Default)]
pub(crate) struct SubrequestIndex {
    /// The hosts in the URLs of the routes of a host.
    targets: OrdMap<HostPattern, Arc<[HostName]>>,
    /// The reverse.
    senders: OrdMap<HostName, OrdSet<HostPattern>>,
}

impl SubrequestIndex {
    /// The hosts whose subrequests a change of `host` can affect.
    fn affected_by<'a>(&'a self, host: &'a HostPattern) -> Vec<&'a HostPattern> {
        let senders: Vec<_> = match host {
            HostPattern::Exact(name) => self.senders.get(name).into_iter().collect(),
            _ => self.senders.values().collect(),
        };
        senders.into_iter().flatten().chain([host]).collect()
    }

    fn set(&mut self, host: &HostPattern, targets: BTreeSet<HostName>) {
        for target in self
            .targets
            .remove(host)
            .iter()
            .flat_map(|targets| targets.iter())
        {
            if self
                .senders
                .get_mut(target)
                .is_some_and(|senders| senders.remove(host).is_some() && senders.is_empty())
            {
                self.senders.remove(target);
            }
        }
        for target in &targets {
            self.senders
                .entry(target.clone())
                .or_default()
                .insert(host.clone());
        }
        if !targets.is_empty() {
            self.targets
                .insert(host.clone(), targets.into_iter().collect());
        }
    }
}

impl Compiled {
    /// Must be called after the hosts of Ingresses and Gateways are compiled. `changed` are those that were.
    pub(crate) fn check_subrequests<'a>(
        &mut self,
        store: &Store,
        changed: impl Iterator<Item = &'a HostPattern>,
    ) {
        let affected = changed.flat_map(|host| {
            self.subrequests
                .affected_by(host)
                .into_iter()
                .cloned()
                .collect::<Vec<_>>()
        });
        for pattern in affected.collect::<BTreeSet<_>>() {
            let mut check = Check {
                store,
                snapshot: &self.snapshot,
                targets: BTreeSet::new(),
                found: Vec::new(),
                work_left: MAX_WORK,
            };
            let of_ingresses = self
                .snapshot
                .hosts
                .get(&pattern)
                .map(|host| (SiteKey::Https, host));
            let on_listeners = self
                .snapshot
                .gateways
                .0
                .keys()
                .filter(|_| self.gateways.has_host(&pattern));
            let on_listeners = on_listeners.filter_map(|site| {
                let name = example_name(&pattern);
                let mut hosts = self
                    .snapshot
                    .listener(*site, Some(&name))?
                    .hosts
                    .covering(Some(&name));
                Some((*site, hosts.find(|host| host.pattern == pattern)?))
            });
            of_ingresses
                .into_iter()
                .chain(on_listeners)
                .for_each(|(site, host)| check.host(site, host));
            let Check {
                targets, mut found, ..
            } = check;
            found.sort();
            found.dedup();
            self.subrequests.set(&pattern, targets);
            self.report.set(Subject::Subrequests(pattern), found);
        }
    }
}

/// A name that the pattern matches, and no other is likely to.
pub(crate) fn example_name(pattern: &HostPattern) -> String {
    match pattern {
        HostPattern::Exact(name) => name.as_str().to_owned(),
        HostPattern::Wildcard(parent) => format!("any-host.{}", parent.as_str()),
        HostPattern::Any => "any-host.invalid".to_owned(),
    }
}

/// A GET that a route serves.
struct Visit {
    site: SiteKey,
    host: String,
    path: String,
    route: Arc<Route>,
}

struct Check<'a> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    targets: BTreeSet<HostName>,
    found: Vec<Diagnostic>,
    work_left: u64,
}

/// Work units for the routes of one host. Further routes are not checked.
const MAX_WORK: u64 = 8 * work::LIMIT;

impl Check<'_> {
    fn host(&mut self, site: SiteKey, host: &Host) {
        let routes = host.routes.iter().flat_map(Route::with_alternatives);
        for route in routes.filter(|route| {
            matches!(
                route.action,
                RouteAction::Forward(_) | RouteAction::Split(_) | RouteAction::Respond(_)
            )
        }) {
            let visit = Visit {
                site,
                host: example_name(&route.host),
                path: route.path.to_string(),
                route: route.clone(),
            };
            if let Some(auth) = route.policy.authentication.service() {
                self.subrequest(
                    &visit,
                    Purpose::Login(&auth.url),
                    &auth.server,
                    &auth.method,
                );
            }
            if let Some(mirror) = route
                .policy
                .mirror
                .as_ref()
                .and_then(|mirrors| mirrors.target.as_ref())
            {
                self.subrequest(
                    &visit,
                    Purpose::Mirror(&mirror.url),
                    &mirror.server,
                    &Method::GET,
                );
            }
        }
    }

    fn subrequest(
        &mut self,
        visit: &Visit,
        purpose: Purpose<'_>,
        server: &Server,
        method: &Method,
    ) {
        if self.work_left == 0 {
            return;
        }
        let mut allowance = Allowance::default();
        let resolution = allowance.meter(|| {
            let (mut resolution, next) = self.resolve(visit, purpose, server, method)?;
            let application = next
                .as_ref()
                .and_then(|next| about_application(visit, next, purpose));
            if next.is_some_and(|next| self.is_endless(next)) {
                resolution.target = Err(Fault::Loop);
            }
            Some((resolution, application))
        });
        self.work_left = self
            .work_left
            .saturating_sub(work::LIMIT - allowance.left());
        let Some((resolution, application)) = resolution.filter(|_| !allowance.is_exhausted())
        else {
            return;
        };
        let found = finding(&resolution, purpose, *server != Server::Variable).or(application);
        if let Some((severity, reason, message)) = found {
            let (object, field) = self.origin(&visit.route, purpose);
            self.found.push(Diagnostic {
                severity,
                file: None,
                object,
                field,
                reason,
                message,
            });
        }
    }

    /// Whether the logins that follow a first subrequest exceed the limit, as those of two routes that ask each other do.
    fn is_endless(&mut self, first: Visit) -> bool {
        let next = |visit: Visit, _| {
            let auth = visit.route.policy.authentication.service()?;
            self.resolve(
                &visit,
                Purpose::Login(&auth.url),
                &auth.server,
                &auth.method,
            )?
            .1
        };
        (0..MAX_DEPTH).try_fold(first, next).is_some()
    }

    /// Resolves the subrequest of a visit. Also returns the visit that it causes, if it reaches a route without DNS.
    fn resolve(
        &mut self,
        Visit {
            site,
            host,
            route: from,
            ..
        }: &Visit,
        purpose: Purpose<'_>,
        server: &Server,
        method: &Method,
    ) -> Option<(Resolution, Option<Visit>)> {
        if matches!(server, Server::Service(..)) {
            return None;
        }
        let (Purpose::Login(location) | Purpose::Mirror(location)) = purpose;
        let fill = |path: &str| {
            let url = RequestedUrl {
                https: true,
                host: Some(host),
                port: None,
                path,
                canonical: path,
                query: None,
            };
            location
                .fill(&url)
                .filter(|url| url.len() <= MAX_CHECKED_URL)?
                .parse::<Uri>()
                .ok()
                .filter(|_| path.starts_with('/'))
        };
        let url = &fill(&from.path).or_else(|| fill("/"))?;
        let target = HostName::new(url.host()?).ok()?;
        self.targets.insert(target.clone());
        let head = Head {
            method,
            query: url.query(),
            headers: &Fields::new(),
        };
        let is_named = *server != Server::Variable;
        let question = Question {
            from,
            site: *site,
            host: Some(host),
            purpose,
            url,
            is_named,
            head,
        };
        let resolution = self.snapshot.resolve(&question)?;
        let reached = resolution
            .target
            .as_ref()
            .ok()
            .filter(|_| resolution.reach != Reach::Dns);
        // A `location` of the host's snippet responds in place of the route.
        let reached = reached.filter(|it| {
            it.host
                .as_ref()
                .is_none_or(|host| host.location_for(url.path(), Some(&it.route)).is_none())
        });
        let next = reached.map(|it| Visit {
            site: it.site,
            host: target.as_str().to_owned(),
            path: url.path().to_owned(),
            route: it.route.clone(),
        });
        Some((resolution, next))
    }

    /// The object and field with the URL.
    fn origin(&self, route: &Route, purpose: Purpose<'_>) -> (Option<ObjectRef>, String) {
        let set: Option<&Arc<RouteSet>> = match route.kind {
            Kind::Ingress => self.store.routes_of(&route.owner),
            kind => self
                .store
                .gateways()
                .route(&(kind, route.owner.clone()))
                .and_then(|it| it.annotated.as_ref()),
        };
        let annotation = match (purpose, set) {
            (Purpose::Mirror(_), _) => "mirror-target",
            (Purpose::Login(_), Some(set)) if set.effects.login.is_some() => "auth-url",
            (Purpose::Login(_), _) => return (None, "global-auth-url".to_owned()),
        };
        let own = set.map_or(&[][..], |set| &set.own_annotations);
        let field =
            annotations::field_of(annotation, own, &self.snapshot.settings.annotations_prefix);
        (Some(ObjectRef::new(route.kind, &route.owner)), field)
    }
}

fn finding(
    resolution: &Resolution,
    purpose: Purpose<'_>,
    is_named: bool,
) -> Option<(Severity, Reason, String)> {
    let Resolution {
        reach,
        route,
        target,
        ignored,
    } = resolution;
    let (consequence, loop_repair) = match purpose {
        Purpose::Login(_) => (
            "Requests get 500.",
            "Give the path of the URL a route without authentication; with global-auth-url, set enable-global-auth to \
             \"false\" on it.",
        ),
        Purpose::Mirror(_) => (
            "No copies are sent.",
            "Give the path of the URL a route without mirror-target.",
        ),
    };
    let describe = |route: &Route| {
        format!(
            "the path {} of {} {}",
            Short(&route.path),
            route.kind,
            route.owner
        )
    };
    let trust = |route: &Route| {
        format!(
            "add {} to the setting subrequest-namespaces",
            route.owner.namespace
        )
    };
    Some(
        match (reach, target, route.as_deref(), ignored.as_deref()) {
            (Reach::Dns, Err(Fault::Displaced), Some(route), Some(ignored)) => {
                let message = format!(
                    "The URL matches {}, which is in another namespace and younger than {}. If the name resolves to this \
                 gateway, the subrequest fails. If you trust that route, {}.",
                    describe(ignored),
                    route.owner,
                    trust(ignored)
                );
                (Severity::Warning, Reason::SubrequestRouteIgnored, message)
            }
            (Reach::Dns, _, Some(route), _)
                if is_named && !matches!(route.host, HostPattern::Exact(_)) =>
            {
                return None;
            }
            (Reach::Dns, _, Some(route), _) => {
                let effect = if is_named {
                    "The request goes where DNS says, so the name needs a record."
                } else {
                    consequence
                };
                let message = format!(
                    "The URL leads to {} in another namespace. {effect} If you trust that route, {}.",
                    describe(route),
                    trust(route)
                );
                (
                    if is_named {
                        Severity::Warning
                    } else {
                        Severity::Error
                    },
                    Reason::SubrequestToOtherNamespace,
                    message,
                )
            }
            (_, Err(Fault::Loop), Some(route), _) => {
                let message = format!(
                    "The URL leads to {}, which needs the same subrequest or a chain of more than {MAX_DEPTH}. \
                 {consequence} {loop_repair}",
                    describe(route)
                );
                (Severity::Error, Reason::SubrequestLoop, message)
            }
            (_, _, Some(route), Some(ignored)) => {
                let effect = match target {
                    Ok(_) => format!("The request goes to {}.", describe(route)),
                    Err(_) => consequence.to_owned(),
                };
                let message = format!(
                    "The URL matches {}, which is in another namespace and younger than {}. {effect} If you trust it, {}.",
                    describe(ignored),
                    route.owner,
                    trust(ignored)
                );
                (
                    if target.is_ok() {
                        Severity::Warning
                    } else {
                        Severity::Error
                    },
                    Reason::SubrequestRouteIgnored,
                    message,
                )
            }
            (_, Err(_), ..) => {
                let message =
                    format!("No route serves the URL. {consequence} Add a rule for its path.");
                (Severity::Error, Reason::SubrequestWithoutRoute, message)
            }
            (_, Ok(_), Some(route), _)
                if matches!(purpose, Purpose::Login(_)) && has_fixed_success(route) =>
            {
                let message = format!(
                    "The URL leads to {}, whose fixed response would allow every client. {consequence} Point the URL \
                 to the authentication service.",
                    describe(route)
                );
                (Severity::Error, Reason::SubrequestToFixedResponse, message)
            }
            (_, Ok(_), ..) => return None,
        },
    )
}

/// Reports an `auth-url` that a public route of the protected application answers, although no rule names its path.
fn about_application(
    visit: &Visit,
    next: &Visit,
    purpose: Purpose<'_>,
) -> Option<(Severity, Reason, String)> {
    let route = &next.route;
    let is_named = route.path.trim_end_matches(['/', '$']) == next.path.trim_end_matches('/');
    let decides = |guard: Guard<'_>| guard.requires_identity() && !visit.route.has_guard(guard);
    if !matches!(purpose, Purpose::Login(_)) || is_named || route.guards().any(decides) {
        return None;
    }
    let is_catch_all = matches!(&*route.path, "/" | "/.*" | "/(.*)" | "/?(.*)");
    let protected = visit.route.backends();
    let answering = route.backends();
    let is_protected = |backend: &&ClusterKey| {
        // A name and a number can be the same port. If they are not, the other one has a path of its own.
        let may_be_same = |port| is_catch_all && discriminant(port) != discriminant(&backend.port);
        protected.iter().any(|it| {
            it.service == backend.service && (it.port == backend.port || may_be_same(&it.port))
        })
    };
    let is_front_end = is_catch_all && next.host == visit.host && !answering.is_empty();
    (is_front_end || answering.iter().any(is_protected)).then(|| {
        let message = format!(
            "The URL leads to the public path {} of {} {}, which serves the application. If that answers unknown paths \
             with 200, every client is allowed. Add a rule for the path {} to the service that authenticates.",
            Short(&route.path),
            route.kind,
            route.owner,
            Short(&next.path)
        );
        (Severity::Warning, Reason::SubrequestToApplication, message)
    })
}

fn has_fixed_success(route: &Route) -> bool {
    matches!(&route.action, RouteAction::Respond(response) if response.status.is_success())
}

/// The addresses of `publish-status-address` and of `publish-service`.
pub(crate) fn published_addresses(store: &Store, settings: &Settings) -> Arc<[IpAddr]> {
    let stated = settings
        .publish_status_address
        .iter()
        .flat_map(|list| list.split(','));
    let service = settings
        .publish_service
        .as_ref()
        .and_then(|name| store.service(name));
    let of_service = service
        .into_iter()
        .flat_map(|service| service.addresses.iter().chain(&service.external));
    stated
        .filter_map(|text| text.trim().parse().ok())
        .chain(of_service.copied())
        .collect()
}
