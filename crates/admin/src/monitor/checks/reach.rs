//! Reports clients that do not reach a host's routes, because another listener answers them or a
//! redirect to HTTPS leads nowhere.

use std::sync::Arc;

use portcullis_audit::examples::Example;
use portcullis_audit::probe::{Fate, Port, Prober};
use portcullis_base::diagnostics::{ObjectRef, Reason};
use portcullis_base::names::HostPattern;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::{Listener, SiteKey};
use portcullis_snapshot::routing::hosts::{Route, RouteAction};

use super::HostChecks;
use crate::monitor::affected::listener_hosts;
use crate::monitor::hosts::{ServedHost, UnreachedRoute, host_rules};
use crate::monitor::problem::{ServingProblem, ServingState};

/// The maximum number of redirecting paths to follow for each host and port. Further paths rarely
/// redirect elsewhere.
const MAX_FOLLOWED: usize = 16;

/// A redirect to HTTPS that keeps the host, and therefore the address.
struct HttpsHop {
    rule: Arc<Route>,
    port: u16,
    path: String,
    /// `None` if the address has no such port.
    target: Option<SiteKey>,
}

impl HostChecks<'_> {
    /// Returns the problems that keep clients from reaching the host's routes.
    pub fn check_reach(&self, host: &ServedHost) -> impl Iterator<Item = ServingProblem> {
        let name = host.pattern.to_string();
        let hops = https_redirects(&self.prober, host, &name);
        let broken_redirect = hops
            .iter()
            .find_map(|hop| self.broken_redirect(&host.pattern, hop));
        let of_listeners = host.unreached.as_ref().map(|route| self.unreached(route));
        of_listeners.into_iter().chain(broken_redirect)
    }

    /// Returns the listeners that the host redirects to. There, it can be served by a wider host,
    /// or by an Ingress that has no certificate.
    pub(super) fn listeners_after_redirects(
        &self,
        host: &ServedHost,
        name: &str,
    ) -> Vec<&Arc<Listener>> {
        // No certificate can cover the names that rules without a host serve.
        if host.pattern == HostPattern::Any {
            return Vec::new();
        }

        let snapshot = &*self.configuration.snapshot;
        let hops = https_redirects(&self.prober, host, name);
        let mut targets: Vec<_> = hops.iter().filter_map(|hop| hop.target).collect();
        targets.dedup();
        targets.retain(|target| snapshot.host_pattern(*target, Some(name)).is_some());
        let listeners = targets
            .into_iter()
            .filter_map(|target| snapshot.listener(target, Some(name)));
        listeners.collect()
    }

    /// Reports a route that a more specific listener shadows. The host is only degraded if a wider
    /// route gets the requests.
    fn unreached(&self, unreached: &UnreachedRoute) -> ServingProblem {
        let route = &unreached.route;
        let object = ObjectRef::new(route.kind, &route.owner);
        let listener = &unreached.listener.id;
        ServingProblem {
            state: if unreached.is_replaced {
                ServingState::Degraded
            } else {
                ServingState::Fails
            },
            reason: Reason::RouteNotReached,
            symptom: "Route not reached",
            message: format!(
                "The most specific listener for the host is {listener}, but {object} is not \
                 attached to it."
            ),
            repair: self
                .repairs
                .edit(&object, "Add that listener to parentRefs"),
            object: Some(object),
            since: self.now,
            port: None,
        }
    }

    /// Reports a redirect whose target does not serve the host, or redirects to itself.
    fn broken_redirect(&self, host: &HostPattern, hop: &HttpsHop) -> Option<ServingProblem> {
        let snapshot = &*self.configuration.snapshot;
        let problem = |rule: &Route, symptom, fault: &str, action| {
            let object = ObjectRef::new(rule.kind, &rule.owner);
            ServingProblem {
                state: ServingState::Fails,
                reason: Reason::BrokenRedirect,
                symptom,
                message: format!("{object} redirects to HTTPS on port {}, {fault}.", hop.port),
                repair: self.repairs.edit(&object, action),
                object: Some(object),
                since: self.now,
                port: None,
            }
        };

        // A site is one listening address and port. `hop.target` is `None` if the address does not
        // listen on the redirect's port.
        let is_served = |target: &SiteKey| serves(snapshot, *target, host, &hop.rule);
        let Some(target) = hop.target.filter(is_served) else {
            return Some(problem(
                &hop.rule,
                "Redirect to nowhere",
                "where no route has the host",
                "Add an HTTPS listener and a route for the host, or remove the redirect",
            ));
        };

        // The redirect is followed once. It loops if the target sends the same redirect again.
        let next = hop_at(&self.prober, target, host, &hop.path)?;
        (next.target == hop.target && next.path == hop.path).then(|| {
            problem(
                &next.rule,
                "Redirect loop",
                "even if the request has arrived there",
                "Select only HTTP listeners with sectionName",
            )
        })
    }
}

/// Whether HTTPS requests can arrive at `site` unencrypted, from a load balancer that terminates
/// TLS. The gateway then cannot tell where its redirects lead.
pub fn is_behind_balancer(snapshot: &Snapshot, site: SiteKey) -> bool {
    let settings = &snapshot.settings;
    (settings.use_forwarded_headers || settings.use_proxy_protocol) && !snapshot.is_tls(site)
}

/// Returns the host's redirects on all ports, except from an Ingress to its own HTTPS.
fn https_redirects(prober: &Prober, host: &ServedHost, name: &str) -> Vec<HttpsHop> {
    let snapshot = &prober.snapshot;
    let has_listeners = host.listeners().next().is_some();
    let mut actions = host.routes.iter().map(|served| &served.rule.action);
    let has_redirect = actions.any(|action| matches!(action, RouteAction::Redirect(_)));
    // Most hosts only upgrade to their own HTTPS, which needs no check.
    if host.has_tls() && !has_listeners && !has_redirect {
        return Vec::new();
    }

    let mut hops = Vec::new();
    for site in (snapshot.sites()).take_while(|site| has_listeners || site.has_ingresses()) {
        if is_behind_balancer(snapshot, site) {
            continue;
        }
        let serving = snapshot.hosts_for(site, Some(name));
        for rules in serving.filter(|rules| rules.pattern == host.pattern) {
            let redirecting = host_rules(rules).filter(|(_, rule)| {
                matches!(rule.action, RouteAction::Redirect(_))
                    || !rules.has_tls && rules.wants_https(rule)
            });
            let followed = redirecting.take(MAX_FOLLOWED);
            hops.extend(
                followed.filter_map(|(_, rule)| hop_at(prober, site, &host.pattern, &rule.path)),
            );
        }
    }
    hops
}

/// Returns the redirect to HTTPS on the same host that a plain request for `path` gets.
fn hop_at(prober: &Prober, site: SiteKey, host: &HostPattern, path: &str) -> Option<HttpsHop> {
    let visit = prober.visit(Port::Tcp(site), &host.example_name(), &Example::get(path))?;
    let Fate::Upgraded(url) = &visit.fate else {
        return None;
    };

    let port = url.port_u16().unwrap_or(443);
    Some(HttpsHop {
        rule: visit.route()?.clone(),
        port,
        path: url.path_and_query()?.to_string(),
        // The target is the TLS listener (`true`) on that port at the same address.
        target: prober.snapshot.gateways.site_beside(site, true, port),
    })
}

/// Whether `site` has a route for the clients that `rule` redirects there.
fn serves(snapshot: &Snapshot, site: SiteKey, host: &HostPattern, rule: &Route) -> bool {
    let name = host.to_string();
    if snapshot.host_pattern(site, Some(&name)).is_some() {
        return true;
    }

    // One redirect for many names is common. It is meant for the names that have their own routes,
    // so one of them is enough.
    let suffix = match (host, &rule.action) {
        (HostPattern::Any, _) | (HostPattern::Wildcard(_), RouteAction::Redirect(_)) => &name[1..],
        _ => return false,
    };
    let is_covered = |other: &HostPattern| other.to_string().ends_with(suffix);
    let gateway_site = snapshot.gateways.site(site).into_iter();
    let listeners = gateway_site.flat_map(|site| site.listeners.values());
    let mut routed_hosts = listeners.flat_map(|listener| listener_hosts(listener));
    routed_hosts.any(is_covered)
        || site.has_ingresses()
            && snapshot
                .ingresses
                .hosts
                .patterns()
                .any(|other| is_covered(&other))
}
