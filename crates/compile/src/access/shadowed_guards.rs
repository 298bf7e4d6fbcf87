//! Reports shadowed guards, which never apply because something else forwards their requests
//! without them.
//!
//! The check sends example requests for each guarded route through the snapshot, so it needs no
//! precedence rules of its own. Path rules that never reach the snapshot are reported where they
//! lose, with [`warning`] or as a conflict.

mod examples;
mod fall_through;
pub(crate) mod guarded;
mod rewrite_bypass;
mod winner;

use std::collections::BTreeSet;
use std::sync::Arc;

use examples::ProbeExample;
use guarded::{GuardedHost, SAME_RULES, guards, has_guards, warning};
use imbl::OrdSet;
use portcullis_base::diagnostics::{
    Diagnostic, Effect, Finding, ObjectRef, Reason, Severity, quoted,
};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::work::{self, Allowance};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::host_tree::HostTree;
use portcullis_snapshot::routing::hosts::guards::Guard;
use portcullis_snapshot::routing::hosts::{HostConfig, HttpsRedirect, Route};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snippets::Snippet;
use portcullis_store::Store;
use rewrite_bypass::RewriteBypass;
use winner::{Via, Winner};

use crate::phase::PhaseOutput;
use crate::report::ReportSubject;
use crate::routing::gateways::GatewayState;
use crate::routing::subrequests::example_name;

/// The maximum number of diagnostics for one host.
const MAX_REPORTED: usize = 50;

/// The cost of comparing the guards of two routes, in work units.
const COMPARISON_COST: usize = 2000;

/// On a Gateway's own address, only ports below this one count as another way to reach the same
/// application.
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;

/// The hosts whose requests can be served by routes for wider hosts. These are guarded hosts whose
/// requests go to another listener, and listener hosts that lack a route for some paths.
#[derive(Clone, Default)]
pub(crate) struct DisplacedHosts(OrdSet<HostPattern>);

impl DisplacedHosts {
    /// Checks the guards of the `changed` hosts, and of the displaced hosts that they cover.
    ///
    /// `self` holds the displaced hosts: those whose requests a route for a wider host can serve. A
    /// change to a wildcard can therefore bypass their guards.
    pub fn check_guards<'a>(
        &mut self,
        store: &Store,
        gateways: &GatewayState,
        changed: impl Iterator<Item = &'a HostPattern>,
        out: &mut PhaseOutput<'_>,
    ) {
        let mut affected: BTreeSet<_> = changed.cloned().collect();

        // Only a wildcard or the catch-all can get the requests for other hosts.
        let wide = affected
            .iter()
            .filter(|host| !matches!(host, HostPattern::Exact(_)));
        let wide: HostTree<()> = wide.map(|host| (host.clone(), ())).collect();
        if !wide.is_empty() {
            let is_covered =
                |host: &&HostPattern| wide.covering(Some(&example_name(host))).next().is_some();
            affected.extend(self.0.iter().filter(is_covered).cloned());
        }

        for pattern in affected {
            let outcome = check_pattern(store, out.snapshot, gateways, &pattern);
            if outcome.is_displaced {
                self.0.insert(pattern.clone());
            } else if self.0.contains(&pattern) {
                self.0.remove(&pattern);
            }
            out.report
                .set(ReportSubject::Guards(pattern), outcome.found);
        }
    }
}

#[derive(Default)]
struct HostFindings {
    found: Vec<Diagnostic>,
    /// Whether the host belongs in [`DisplacedHosts`].
    is_displaced: bool,
}

/// Checks the guards that Ingresses and Gateway API routes have for `pattern`.
fn check_pattern(
    store: &Store,
    snapshot: &Snapshot,
    gateways: &GatewayState,
    pattern: &HostPattern,
) -> HostFindings {
    let of_ingresses = guarded_by_ingresses(snapshot, gateways, pattern);
    let of_gateways = gateways.guarded(pattern);
    let sites = gateways.attached_sites(pattern);

    // The host has no guard to bypass, and is on no Gateway listener (`sites`), where its requests
    // could fall through to a wider hostname.
    if of_ingresses.is_none() && of_gateways.is_empty() && sites.is_empty() {
        return HostFindings::default();
    }

    let name = &example_name(pattern);
    let mut check = ShadowCheck {
        store,
        snapshot,
        gateways,
        pattern,
        name,
        found: BTreeSet::new(),
        is_displaced: false,
    };

    // The work is bounded, so a very large host may only be checked in part.
    let mut allowance = Allowance::default();
    allowance.meter(|| {
        for guarded in of_ingresses.iter().chain(of_gateways) {
            for site in &guarded.sites {
                check.check_site(*site, guarded);
            }
            check.check_rewrites(&guarded.host);
        }

        // A Gateway API route can be attached to only some of a Gateway's ports, which leaves its
        // paths to other routes on the rest. An Ingress is always on both of its ports.
        for guarded in of_gateways {
            check.check_other_ports(guarded);
        }
        for site in &sites {
            check.check_fall_through(*site);
        }
    });

    // Without a warning, the silence would mean that no guard is bypassed.
    let mut routes = of_ingresses
        .iter()
        .chain(of_gateways)
        .flat_map(|it| matches(&it.host));
    if allowance.is_exhausted()
        && let Some((_, route)) = routes.find(|(_, route)| route.restricts_access())
    {
        let message = format!(
            "Host {pattern} has too many paths to search them all for bypassed guards: check its \
             rewrites yourself, or spread the paths over several hosts."
        );
        let finding = Finding::warning(Reason::GuardsNotChecked, message);
        check.found.insert(finding.at(object(route), "spec"));
    }

    HostFindings {
        found: check.found.into_iter().collect(),
        is_displaced: check.is_displaced,
    }
}

fn guarded_by_ingresses(
    snapshot: &Snapshot,
    gateways: &GatewayState,
    pattern: &HostPattern,
) -> Option<GuardedHost> {
    let host = snapshot
        .ingresses
        .hosts
        .get(pattern)
        .filter(|host| has_guards(host))?;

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

/// The state of the check for one host.
struct ShadowCheck<'a> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    gateways: &'a GatewayState,
    pattern: &'a HostPattern,
    /// A name that `pattern` matches.
    name: &'a str,
    found: BTreeSet<Diagnostic>,
    is_displaced: bool,
}

impl ShadowCheck<'_> {
    fn is_done(&self) -> bool {
        work::is_exhausted() || self.found.len() >= MAX_REPORTED
    }

    /// Sends example requests to `site`, a local port, and reports each route whose guards they
    /// bypass. `hidden` are the matches that `host` lacks because an earlier match takes all their
    /// requests.
    fn check_site(&mut self, site: SiteKey, GuardedHost { host, hidden, .. }: &GuardedHost) {
        // The host is displaced if another listener gets the requests for its name on this site.
        let serving = Vec::from_iter(self.snapshot.hosts_for(site, Some(self.name)));
        let is_displaced = !serving.iter().any(|other| Arc::ptr_eq(other, host));
        self.is_displaced |= is_displaced;

        // First, try the requests that each guarded route is meant to get. One warning per route is
        // enough.
        let mut reported = BTreeSet::new();
        let hidden = hidden.iter().map(|(kind, route)| (*kind, route));
        for (kind, route) in hidden
            .chain(matches(host))
            .filter(|(_, route)| guards(host, route).next().is_some())
        {
            // `is_done` means that the work allowance is used up, or that the host has the maximum
            // number of warnings.
            if self.is_done() {
                return;
            }
            let mut all = examples::for_route(host, kind, route);

            // A regular expression can capture scripts below a guarded prefix by their extension,
            // such as `.php`, so these are tried too.
            if let Some(first) = all.first() {
                all.extend(first.scripts(host));
            }
            for example in &all {
                if self.report_bypass(site, host, route, example) {
                    reported.insert(Arc::as_ptr(route));
                    break;
                }
            }
        }

        // A snippet location or a route on the displacing listener may take only part of a guarded
        // path, which those examples miss. Unlike a longer path on the host itself, that is not a
        // deliberate exception, so their requests are tried too.
        let rivals = if is_displaced { serving } else { Vec::new() };
        let rivals = rivals.into_iter().flat_map(|rival| {
            matches(rival).flat_map(|(kind, route)| examples::for_route(rival, kind, route))
        });
        for example in examples::for_locations(host).into_iter().chain(rivals) {
            if self.is_done() {
                return;
            }

            // `route` is the rule that the host itself has for this request, and whose guards
            // should apply. Without one, no guard is lost.
            if let Some(route) = host.route_for(&example.path, &example.request)
                && !reported.contains(&Arc::as_ptr(route))
                && self.report_bypass(site, host, route, &example)
            {
                reported.insert(Arc::as_ptr(route));
            }
        }
    }

    /// Checks the Gateway's other ports. A guard that is only attached to the HTTPS listener leaves
    /// its path to the HTTP routes, and vice versa.
    fn check_other_ports(&mut self, GuardedHost { host, sites, .. }: &GuardedHost) {
        for other in self.snapshot.gateways.0.keys() {
            if sites.contains(other) || !sites.iter().any(|own| is_neighbour(own, other)) {
                continue;
            }
            for (kind, route) in matches(host) {
                if self.is_done() {
                    return;
                }
                self.found.extend(self.bypass_on(*other, host, kind, route));
            }
        }
    }

    /// Returns a warning if another rule on `site` reaches the Service of `route` without
    /// authentication.
    fn bypass_on(
        &self,
        site: SiteKey,
        host: &HostConfig,
        kind: PathMatch,
        route: &Route,
    ) -> Option<Diagnostic> {
        if !route.restricts_access() {
            return None;
        }
        let example = examples::for_route(host, kind, route).into_iter().next()?;
        let winner = Winner::of(self.snapshot, site, self.name, &example)?;

        // Only a guard that identifies the client by a credential or an address counts as
        // authentication. A rate limit, for example, does not.
        let guard = route
            .guards()
            .find(|guard| guard.requires_identity() && !winner.has_guard(*guard))?;

        let is_redirected =
            site == SiteKey::Http && winner.route.policy.redirect == HttpsRedirect::Always;
        let shares_service = route
            .backends()
            .iter()
            .any(|key| winner.route.is_in_front_of(&key.service));
        // The other rule is harmless if it serves another Service, only redirects to HTTPS, or is
        // the same rule.
        if !shares_service || is_redirected || winner.is_rule_of(route) {
            return None;
        }

        let winner = format!("on another listener, {}", self.rule(winner.route));
        let advice = "Attach this route to that listener too, or redirect it to HTTPS";
        let place = (object(route), self.field(route));
        Some(warning(place, guard, self.requests(route), winner, advice))
    }

    /// Reports guarded paths that another rule's rewrite also leads to.
    fn check_rewrites(&mut self, host: &HostConfig) {
        // Without any rewrite, each path on a backend is reached through only one rule.
        let Some(rules) = rewrite_bypass::ForwardingRules::of(host) else {
            return;
        };
        // Only a rule that forwards has a backend to reach, and only one with access rules has
        // something to bypass.
        for (kind, route) in
            matches(host).filter(|(_, route)| route.action.forwards() && route.restricts_access())
        {
            // `is_done` means that the work allowance is used up, or that the host has the maximum
            // number of warnings.
            if self.is_done() {
                return;
            }
            // Only the first example, below the prefix, is tried. The prefix itself is a single
            // page, which another rule may publish on purpose.
            let example = examples::for_route(host, kind, route).into_iter().next();
            let Some(RewriteBypass { guard, via }) =
                example.and_then(|example| rules.find_bypass(route, &example))
            else {
                continue;
            };

            let message = format!(
                "The {} for {} is bypassed: with the rewrites of the two rules, {} gives the \
                 Service the same paths. Give that the same rule, or rewrite to a prefix that \
                 only has public paths.",
                guard.name(),
                self.requests(route),
                self.rule(via)
            );
            let object = object(route);
            let field = self.field(route);
            self.found.insert(
                Diagnostic::new(
                    Severity::Warning,
                    object,
                    field,
                    Reason::GuardOutranked,
                    message,
                )
                .with_effect(Effect::Unguarded),
            );
        }
    }

    /// Reports a guard of `route` that the example request bypasses. Returns whether there is one.
    fn report_bypass(
        &mut self,
        site: SiteKey,
        host: &HostConfig,
        route: &Route,
        example: &ProbeExample,
    ) -> bool {
        // A request that reaches no backend bypasses nothing.
        let Some(winner) = Winner::of(self.snapshot, site, self.name, example) else {
            return false;
        };

        // The request reaches the guarded rule itself, so it bypasses nothing. Once the work
        // allowance is used up, the remaining examples go unchecked.
        if winner.is_rule_of(route) || !work::spend(COMPARISON_COST) {
            return false;
        }

        // A longer path on the same host is a deliberate exception, such as a public page below a
        // protected prefix. `stem` is the literal start of a path.
        if matches!(winner.via, Via::Route(other) if std::ptr::eq(other, host))
            && example.is_exception(
                host.routes.stem(&winner.route.path),
                host.routes.stem(&route.path),
            )
        {
            return false;
        }

        // A guard is also lost if the winner's own `allow` and `deny` rules override (lift) the
        // ones in the host's snippet.
        let is_lost = |guard: &Guard<'_>| !winner.has_guard(*guard) || winner.lifts(*guard, route);
        let Some(guard) = guards(host, route).find(is_lost) else {
            return false;
        };
        let requests = self.requests(route);
        let (name, advice) = self.describe(&winner, host);
        self.found.insert(warning(
            (object(route), self.field(route)),
            guard,
            requests,
            name,
            advice,
        ));
        true
    }

    fn requests(&self, route: &Route) -> String {
        format!("path {} of host {}", quoted(&route.path), self.pattern)
    }

    fn rule(&self, route: &Route) -> String {
        format!(
            "path {} of {} ({})",
            quoted(&route.path),
            object(route),
            self.field(route)
        )
    }

    /// Returns a description of the winner, and advice for the author of `host`.
    fn describe(
        &self,
        Winner { route, via }: &Winner<'_>,
        host: &HostConfig,
    ) -> (String, &'static str) {
        let rule = || self.rule(route);

        match via {
            Via::Route(other) if std::ptr::eq(*other, host) => (rule(), SAME_RULES),
            Via::Route(_) => (
                rule(),
                "That route takes the host: give it the same access rules, or use another host",
            ),
            Via::Location(_, location) => {
                // All Ingresses of a host share its snippet, so the location's author has to be
                // looked up.
                let has_it = |snippet: &Arc<Snippet>| winner::has_location(snippet, location);
                let mut sets = self.store.routes_for(self.pattern).into_iter();
                let author = sets.find(|set| set.host_effects.snippet.as_ref().is_some_and(has_it));
                let author = author.map_or_else(|| object(route), |set| set.object());
                (
                    format!(
                        "location {} in the server-snippet of {author}",
                        quoted(winner::path_of(location))
                    ),
                    "Annotations do not apply there: move it to configuration-snippet, or replace \
                     it with a rule",
                )
            }
            Via::Passthrough => (
                format!(
                    "the TLS {} of {}",
                    // An Ingress relays connections through `ssl-passthrough`, and a Gateway API
                    // route through its backend.
                    if route.kind == Kind::Ingress {
                        "passthrough"
                    } else {
                        "backend"
                    },
                    object(route)
                ),
                "The gateway reads no requests of these connections: stop passing them through, \
                 or use another host",
            ),
        }
    }

    /// Returns the path of the manifest field that defines `route`.
    fn field(&self, route: &Route) -> String {
        let field = if route.kind == Kind::Ingress {
            let rules = self
                .store
                .routes_of(&route.owner)
                .map_or(&[][..], |set| set.rules_of(&route.host));
            rules
                .iter()
                .find(|rule| rule.path == route.path)
                .map(|rule| rule.field.of_path())
        } else {
            self.gateways
                .rule_index(route)
                .map(|index| format!("spec.rules[{index}]"))
        };
        field.unwrap_or_else(|| "spec".to_owned())
    }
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

fn object(route: &Route) -> ObjectRef {
    ObjectRef::new(route.kind, &route.owner)
}

/// Returns all routes of a host, including the alternatives for other headers or methods.
fn matches(host: &HostConfig) -> impl Iterator<Item = (PathMatch, &Arc<Route>)> {
    let entries = host.routes.entries();
    entries.flat_map(|(kind, _, first)| {
        Route::with_alternatives(first).map(move |route| (kind, route))
    })
}
