//! Reports the guards of a host that its requests can bypass, because something else forwards them.
//!
//! Rules that never reach the snapshot are reported by `compile`, where they lose.

mod fall_through;
mod rewrites;

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, Finding, Reason, quoted};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::work::{self, Allowance};
use portcullis_compile::access::guarded::{GuardedHost, SAME_RULES, has_guards, warning};
use portcullis_compile::routing::gateways::GatewayState;
use portcullis_proxy::dry_run::AppliedRules;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::hosts::{HostConfig, Route};
use portcullis_store::Store;

use crate::checks::{Check, Checks};
use crate::examples::{Example, Examples, Extent, locations, rules};
use crate::probe::{Port, Prober, Visit, is_same_rule, object_of};

/// The maximum number of diagnostics for one host.
const MAX_REPORTED: usize = 50;

/// On a Gateway's own address, only ports below this one count as another way to reach the same
/// application.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// Files that a backend runs. Others may well be public below a guarded path.
const SCRIPTS: [&str; 4] = [".php", ".jsp", ".aspx", ".cgi"];

/// Checks the guards that Ingresses and Gateway API routes have for `pattern`. Adds its name to
/// `names` if a change of a wider host can change the result.
pub fn check(
    store: &Store,
    gateways: &GatewayState,
    prober: &Prober,
    pattern: &HostPattern,
    names: &mut BTreeSet<String>,
) -> Vec<Diagnostic> {
    let of_ingresses = guarded_by_ingresses(prober, gateways, pattern);
    let of_gateways = gateways.guarded(pattern);
    let sites = gateways.attached_sites(pattern);

    // The host has no guard to bypass, and is on no Gateway listener (`sites`), where its requests
    // could fall through to a wider hostname.
    if of_ingresses.is_none() && of_gateways.is_empty() && sites.is_empty() {
        return Vec::new();
    }

    let name = pattern.example_name();
    let mut search = BypassSearch {
        store,
        gateways,
        prober,
        pattern,
        name: &name,
        found: BTreeSet::new(),
        is_displaced: false,
    };

    // The work is bounded, so a very large host may only be checked in part.
    let mut allowance = Allowance::default();
    allowance.meter(|| {
        for guarded in of_ingresses.iter().chain(of_gateways) {
            for site in &guarded.sites {
                search.check_site(*site, guarded);
            }
            search.check_rewrites(guarded);
        }

        // A Gateway API route can be attached to only some of a Gateway's ports, which leaves its
        // paths to other routes on the rest. An Ingress is always on both of its ports.
        for guarded in of_gateways {
            search.check_other_ports(guarded);
        }
        for site in &sites {
            search.check_fall_through(*site);
        }
    });

    // Without a warning, the silence would mean that no guard is bypassed.
    let mut all = (of_ingresses.iter().chain(of_gateways)).flat_map(|it| rules(&it.host));
    if allowance.is_exhausted()
        && let Some((_, rule)) = all.find(|(_, rule)| rule.restricts_access())
    {
        let message = format!(
            "Host {pattern} has too many paths to search them all for bypassed guards: check its \
             rewrites yourself, or spread the paths over several hosts."
        );
        let finding = Finding::warning(Reason::GuardsNotChecked, message);
        search.found.insert(finding.at(object_of(rule), "spec"));
    }

    names.extend(search.is_displaced.then(|| name.clone()));
    search.found.into_iter().collect()
}

fn guarded_by_ingresses(
    prober: &Prober,
    gateways: &GatewayState,
    pattern: &HostPattern,
) -> Option<GuardedHost> {
    let hosts = &prober.snapshot.ingresses.hosts;
    let host = hosts.get(pattern).filter(|host| has_guards(host))?;

    // Without listeners or passthrough, both ports route the same way, so checking one is enough.
    let mut sites = vec![SiteKey::Https];
    if gateways.has_host(pattern) || host.passthrough.is_some() {
        sites.push(SiteKey::Http);
    }
    Some(GuardedHost {
        host: host.clone(),
        sites,
        hidden: Vec::new(),
    })
}

/// The state of the search for one host.
struct BypassSearch<'a> {
    store: &'a Store,
    gateways: &'a GatewayState,
    prober: &'a Prober,
    pattern: &'a HostPattern,
    /// A name that `pattern` matches.
    name: &'a str,
    found: BTreeSet<Diagnostic>,
    /// A route for a wider host can serve requests for the name.
    is_displaced: bool,
}

/// A guarded rule, and one of its requests.
#[derive(Clone, Copy)]
struct Trial<'t> {
    host: &'t Arc<HostConfig>,
    rule: &'t Arc<Route>,
    example: &'t Example,
    extent: Extent,
}

impl BypassSearch<'_> {
    fn is_done(&self) -> bool {
        work::is_exhausted() || self.found.len() >= MAX_REPORTED
    }

    /// Sends examples to `site`, and reports each rule whose guards they bypass. `hidden` are the
    /// matches that `host` lacks because an earlier match takes all their requests.
    fn check_site(&mut self, site: SiteKey, GuardedHost { host, hidden, .. }: &GuardedHost) {
        // The host is displaced if another listener gets the requests for its name on this site.
        let serving = Vec::from_iter(self.prober.snapshot.hosts_for(site, Some(self.name)));
        let is_displaced = !serving.iter().any(|other| Arc::ptr_eq(other, host));
        self.is_displaced |= is_displaced;
        let examples = Examples::new([host]);

        // First, try the requests that each guarded rule is meant to get. One warning per rule is
        // enough.
        let mut reported = BTreeSet::new();
        let hidden = hidden.iter().map(|(kind, rule)| (*kind, rule));
        let is_guarded = |rule: &Route| rule.restricts_access() || host.guards().next().is_some();
        for (kind, rule) in hidden
            .chain(rules(host))
            .filter(|(_, rule)| is_guarded(rule))
        {
            if self.is_done() {
                return;
            }
            for (example, extent) in &examples.for_rule(host, kind, rule) {
                let trial = Trial {
                    host,
                    rule,
                    example,
                    extent: *extent,
                };
                if self.report(site, trial) {
                    reported.insert(Arc::as_ptr(rule));
                    break;
                }
            }
        }

        // A location or a rule on the displacing listener may take only part of a guarded path,
        // which those examples miss. Unlike a longer path on the host itself, that is not a
        // deliberate exception, so their requests are tried too.
        let forwarding = locations(host)
            .into_iter()
            .filter(|it| it.snippet.pass.is_some());
        let of_locations = forwarding.flat_map(|location| examples.for_location(location));
        let rivals = serving.into_iter().filter(|_| is_displaced);
        let of_rivals = rivals.flat_map(examples_of);
        for example in &mut of_locations.chain(of_rivals) {
            if self.is_done() {
                return;
            }

            // Without a rule of the host itself for this request, no guard is lost.
            let head = example.request(self.name).map(Into::into);
            let Some(rule) = head.and_then(|head| host.route_for(&example.path, &head)) else {
                continue;
            };
            let trial = Trial {
                host,
                rule,
                example: &example,
                extent: Extent::All,
            };
            if !reported.contains(&Arc::as_ptr(rule)) && self.report(site, trial) {
                reported.insert(Arc::as_ptr(rule));
            }
        }
    }

    /// Reports what becomes of the guards of the trial's rule, if something else takes its request.
    /// Returns whether there is anything to report.
    fn report(&mut self, site: SiteKey, trial: Trial<'_>) -> bool {
        let Trial {
            host,
            rule,
            example,
            extent,
        } = trial;
        if self.goes_straight_to(site, rule, example) {
            return false;
        }
        let Some(visit) = self.prober.visit(Port::Tcp(site), self.name, example) else {
            return false;
        };

        // A rule that forwards nothing takes a covered request itself.
        if visit.is_covered_by(rule) || visit.is_served_by(rule) && !rule.action.forwards() {
            let (winner, _) = self.describe(&visit, trial);
            let message = format!(
                "The guards of {} also cover the requests for it that {} takes. They are not \
                 forwarded by this rule, so its backend, rewrite and headers do not apply. To make \
                 such requests public, give them a longer path of their own.",
                self.requests(rule),
                if visit.is_served_by(rule) {
                    "a shorter rule"
                } else {
                    &winner
                }
            );
            let finding = Finding::warning(Reason::GuardExtended, message);
            self.found
                .insert(finding.at(object_of(rule), self.field(rule)));
            return true;
        }

        let Some(winner) = visit.route().filter(|_| visit.is_forwarded()) else {
            return false;
        };

        // A longer path on the same host is a deliberate exception, such as a public page below a
        // protected prefix. So is an expression for files that a backend does not run.
        let is_on_host = visit.host.as_ref().is_some_and(|it| Arc::ptr_eq(it, host));
        let [taken, guarded] = [winner, rule].map(|it| host.routes.stem(&it.path).len());
        let is_longer = taken > guarded || taken == guarded && extent == Extent::Start;
        let is_script = SCRIPTS.iter().any(|it| example.path.ends_with(it));
        if visit.is_served_by(rule)
            || is_on_host && !visit.is_in_location && is_longer
            || extent == Extent::Files && !is_script
        {
            return false;
        }

        let Some(guard) = lost_guard(host, rule, &visit, |_| true) else {
            return false;
        };
        let (winner, advice) = self.describe(&visit, trial);
        let place = (object_of(rule), self.field(rule));
        self.found
            .insert(warning(place, &guard, self.requests(rule), winner, advice));
        true
    }

    /// Whether the listener's lookup finds `rule`, and nothing can take the request from it after
    /// that. Most examples need no dry run.
    fn goes_straight_to(&self, site: SiteKey, rule: &Route, example: &Example) -> bool {
        let name = Some(self.name);
        let Some(head) = example.request(self.name).map(Into::into) else {
            return false;
        };
        let listener = self.prober.snapshot.listener(site, name);
        let Some(found) = listener.and_then(|it| it.find(name, &example.path, &head)) else {
            return false;
        };

        found.route.is_some_and(|it| is_same_rule(it, rule))
            && found
                .host
                .location_for(&example.path, found.route)
                .is_none()
            && found.host.guest_location_for(&example.path, rule).is_none()
            && self.prober.relay(Port::Tcp(site), self.name).is_none()
    }

    /// Checks the Gateway's other ports. A guard that is only attached to the HTTPS listener leaves
    /// its path to the HTTP routes, and vice versa.
    fn check_other_ports(&mut self, GuardedHost { host, sites, .. }: &GuardedHost) {
        let snapshot = &self.prober.snapshot;
        let examples = Examples::new([host]);
        for other in snapshot.gateways.0.keys().filter(|it| !sites.contains(it)) {
            if snapshot.host_pattern(*other, Some(self.name)).is_none() {
                continue;
            }
            let is_neighbour = sites.iter().any(|own| is_neighbour(own, other));

            for (kind, rule) in rules(host).filter(|(_, rule)| rule.restricts_access()) {
                if self.is_done() {
                    return;
                }
                let first = examples.for_rule(host, kind, rule).into_iter().next();
                let visit =
                    first.and_then(|(it, _)| self.prober.visit(Port::Tcp(*other), self.name, &it));
                let found = match visit {
                    Some(visit) if visit.is_covered_by(rule) && !visit.is_forwarded() => {
                        Some(self.redirected(rule))
                    }
                    Some(visit) if is_neighbour => self.bypass_on_other_port(host, rule, &visit),
                    _ => None,
                };
                self.found.extend(found);
            }
        }
    }

    fn redirected(&self, rule: &Route) -> Diagnostic {
        let message = format!(
            "Plain HTTP requests for {} are redirected to HTTPS, because its guards are only \
             attached there. To serve them, attach this route to the HTTP listener too.",
            self.requests(rule)
        );
        Finding::info(Reason::GuardExtended, message).at(object_of(rule), self.field(rule))
    }

    /// Returns a warning if another rule reaches the Service of `rule` without identifying clients.
    fn bypass_on_other_port(
        &self,
        host: &HostConfig,
        rule: &Arc<Route>,
        visit: &Visit,
    ) -> Option<Diagnostic> {
        let winner = visit
            .route()
            .filter(|_| visit.is_forwarded() && !visit.is_served_by(rule))?;
        if !(rule.backends().iter()).any(|key| winner.is_in_front_of(&key.service)) {
            return None;
        }

        let guard = lost_guard(host, rule, visit, |check| check.identifies())?;
        let winner = format!("on another listener, {}", self.rule(winner));
        let advice = "Attach this route to that listener too, or redirect it to HTTPS";
        let place = (object_of(rule), self.field(rule));
        Some(warning(place, &guard, self.requests(rule), winner, advice))
    }

    fn requests(&self, rule: &Route) -> String {
        format!("path {} of host {}", quoted(&rule.path), self.pattern)
    }

    fn rule(&self, rule: &Route) -> String {
        let path = quoted(&rule.path);
        format!("path {path} of {} ({})", object_of(rule), self.field(rule))
    }

    /// Returns a description of what serves the trial's request, and advice for the rule's author.
    fn describe(&self, visit: &Visit, trial: Trial<'_>) -> (String, &'static str) {
        let winner = visit.route().unwrap_or(trial.rule);
        let object = object_of(winner);
        match &visit.host {
            None => {
                // An Ingress relays connections through `ssl-passthrough`, and a Gateway API route
                // through its backend.
                let is_ingress = winner.kind == Kind::Ingress;
                let way = if is_ingress { "passthrough" } else { "backend" };
                let advice = "The gateway reads no requests of these connections: stop passing \
                              them through, or use another host";
                (format!("the TLS {way} of {object}"), advice)
            }
            Some(_) if visit.is_in_location => (
                format!("a location in the server-snippet of {object}"),
                "Annotations do not apply there: move it to configuration-snippet, or replace it \
                 with a rule",
            ),
            Some(host) if Arc::ptr_eq(host, trial.host) => (self.rule(winner), SAME_RULES),
            Some(_) => (
                self.rule(winner),
                "That route takes the host: give it the same access rules, or use another host",
            ),
        }
    }

    /// Returns the path of the manifest field that defines `route`.
    fn field(&self, route: &Route) -> String {
        let field = if route.kind == Kind::Ingress {
            let set = self.store.routes_of(&route.owner);
            let mut rules = set.iter().flat_map(|set| set.rules_of(&route.host));
            let rule = rules.find(|rule| rule.path == route.path);
            rule.map(|rule| rule.field.of_path())
        } else {
            let index = self.gateways.rule_index(route);
            index.map(|index| format!("spec.rules[{index}]"))
        };
        field.unwrap_or_else(|| "spec".to_owned())
    }
}

/// Returns the name of a `relevant` check of `rule` that the visit does not meet. A closed rule has
/// an error of its own.
fn lost_guard(
    host: &HostConfig,
    rule: &Arc<Route>,
    visit: &Visit,
    relevant: impl Fn(&Check<'_>) -> bool,
) -> Option<String> {
    let applied = AppliedRules::of_rule(host, rule);
    let (wanted, met) = (Checks::of_rule(host, &applied), Checks::of_visit(visit));
    let mut lost = wanted.0.iter().filter(|check| !met.imply(check));
    let lost = lost.find(|check| !check.is_closure() && relevant(check))?;

    // Without work left, address rules deny everyone, so the comparison is not reliable.
    (!work::is_exhausted()).then(|| lost.name())
}

/// Returns the examples for all rules of `host`, as long as there is work left.
fn examples_of(host: &Arc<HostConfig>) -> impl Iterator<Item = Example> {
    let examples = Examples::new([host]);
    let all = rules(host).take_while(|_| !work::is_exhausted());
    let all = all.flat_map(move |(kind, rule)| examples.for_rule(host, kind, rule));
    all.map(|(example, _)| example)
}

/// Returns whether both are shared ports, or `other` is a well-known port on the same address as
/// `own`.
fn is_neighbour(own: &SiteKey, other: &SiteKey) -> bool {
    match (own, other) {
        (SiteKey::Own(own), SiteKey::Own(other)) => {
            own.ip() == other.ip() && other.port() < FIRST_UNPRIVILEGED_PORT
        }
        (SiteKey::Own(_), _) | (_, SiteKey::Own(_)) => false,
        _ => true,
    }
}
