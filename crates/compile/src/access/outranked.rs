//! Reports guards that never apply, because something else forwards their requests without them.
//!
//! The check routes example requests of each guarded route through the snapshot, so it has no rules of precedence of its
//! own. Claims that never reach the snapshot are reported where they lose, with [`warning`] or as a conflict.

mod detours;
mod examples;
pub(crate) mod guarded;
mod winner;

use std::collections::BTreeSet;
use std::sync::Arc;

use detours::Detour;
use examples::Example;
use guarded::{GuardedHost, SAME_RULES, guards, has_guards, warning};
use imbl::OrdSet;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity, quoted};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::work::{self, Allowance};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::SiteKey;
use portcullis_snapshot::routing::host_tree::HostTree;
use portcullis_snapshot::routing::hosts::{Host, HttpsRedirect, Route};
use portcullis_snapshot::routing::paths::PathMatch;
use portcullis_snippets::Snippet;
use portcullis_store::Store;
use winner::{Via, Winner};

use crate::Compiled;
use crate::report::Subject;
use crate::routing::gateways::GatewayState;
use crate::routing::subrequests::example_name;

/// For one host.
const MAX_REPORTED: usize = 50;

/// Work units to compare the guards of two routes.
const COMPARISON_COST: usize = 2000;

/// The hosts with guards whose requests go to another listener, where routes for wider hosts can serve them.
pub(crate) type Displaced = OrdSet<HostPattern>;

impl Compiled {
    /// Must be called after the hosts of Ingresses and Gateways are compiled. `changed` are those that were.
    pub(crate) fn check_guards<'a>(
        &mut self,
        store: &Store,
        changed: impl Iterator<Item = &'a HostPattern>,
    ) {
        let mut affected: BTreeSet<_> = changed.cloned().collect();
        let wide = affected
            .iter()
            .filter(|host| !matches!(host, HostPattern::Exact(_)));
        let wide: HostTree<()> = wide.map(|host| (host.clone(), ())).collect();
        if !wide.is_empty() {
            let is_covered =
                |host: &&HostPattern| wide.covering(Some(&example_name(host))).next().is_some();
            affected.extend(self.displaced.iter().filter(is_covered).cloned());
        }
        for pattern in affected {
            let (found, is_displaced) = self.outranked(store, &pattern);
            if is_displaced {
                self.displaced.insert(pattern.clone());
            } else if self.displaced.contains(&pattern) {
                self.displaced.remove(&pattern);
            }
            self.report.set(Subject::Guards(pattern), found);
        }
    }

    /// Also returns whether the host is [`Displaced`].
    fn outranked(&self, store: &Store, pattern: &HostPattern) -> (Vec<Diagnostic>, bool) {
        let Self {
            snapshot, gateways, ..
        } = self;
        let of_ingresses = snapshot
            .hosts
            .get(pattern)
            .filter(|host| has_guards(host))
            .map(|host| {
                // Without listeners and passthrough, both ports route alike.
                let differ = gateways.has_host(pattern) || host.passthrough.is_some();
                let sites = [SiteKey::Https]
                    .into_iter()
                    .chain(differ.then_some(SiteKey::Http))
                    .collect();
                GuardedHost {
                    host: host.clone(),
                    sites,
                    hidden: Vec::new(),
                }
            });
        let mut all = of_ingresses
            .iter()
            .chain(gateways.guarded(pattern))
            .peekable();
        if all.peek().is_none() {
            return (Vec::new(), false);
        }
        let name = &example_name(pattern);
        let mut check = Check {
            store,
            snapshot,
            gateways,
            pattern,
            name,
            found: BTreeSet::new(),
            is_displaced: false,
        };
        Allowance::default().meter(|| {
            for guarded in all {
                guarded
                    .sites
                    .iter()
                    .for_each(|site| check.host(*site, guarded));
                check.rewrites(&guarded.host);
            }
            gateways
                .guarded(pattern)
                .iter()
                .for_each(|guarded| check.other_ports(guarded));
        });
        (check.found.into_iter().collect(), check.is_displaced)
    }
}

struct Check<'a> {
    store: &'a Store,
    snapshot: &'a Snapshot,
    gateways: &'a GatewayState,
    pattern: &'a HostPattern,
    /// A name that `pattern` matches.
    name: &'a str,
    found: BTreeSet<Diagnostic>,
    is_displaced: bool,
}

impl Check<'_> {
    fn is_done(&self) -> bool {
        work::is_exhausted() || self.found.len() >= MAX_REPORTED
    }

    fn host(&mut self, site: SiteKey, GuardedHost { host, hidden, .. }: &GuardedHost) {
        let serving = winner::hosts(self.snapshot, site, self.name);
        let is_displaced = !serving.iter().any(|it| Arc::ptr_eq(it, host));
        self.is_displaced |= is_displaced;
        let mut reported = BTreeSet::new();
        let hidden = hidden.iter().map(|(kind, route)| (*kind, route));
        for (kind, route) in hidden
            .chain(matches(host))
            .filter(|(_, it)| guards(host, it).next().is_some())
        {
            if self.is_done() {
                return;
            }
            let mut all = examples::of_route(host, kind, route);
            all.extend(
                all.first()
                    .map(|first| first.scripts(host))
                    .unwrap_or_default(),
            );
            if all.iter().any(|it| self.request(site, host, route, it)) {
                reported.insert(Arc::as_ptr(route));
            }
        }
        // Neither locations nor the routes of another listener are exceptions that the host makes.
        let rivals = serving
            .into_iter()
            .filter(|_| is_displaced)
            .flat_map(|rival| {
                matches(rival).flat_map(|(kind, route)| examples::of_route(rival, kind, route))
            });
        for example in examples::of_locations(host).into_iter().chain(rivals) {
            if self.is_done() {
                return;
            }
            if let Some(route) = host.route_for(&example.path, &example.request)
                && !reported.contains(&Arc::as_ptr(route))
                && self.request(site, host, route, &example)
            {
                reported.insert(Arc::as_ptr(route));
            }
        }
    }

    /// A guard that is only attached to the HTTPS listener leaves its path to the routes for HTTP, and the reverse.
    fn other_ports(&mut self, GuardedHost { host, sites, .. }: &GuardedHost) {
        let is_beside = |other: &SiteKey| {
            sites.iter().any(|own| match (own, other) {
                (SiteKey::Own(own), SiteKey::Own(other)) => {
                    own.ip() == other.ip() && other.port() < 1024
                }
                (own, other) => {
                    !matches!(own, SiteKey::Own(_)) && !matches!(other, SiteKey::Own(_))
                }
            })
        };
        let others = self
            .snapshot
            .gateways
            .0
            .keys()
            .filter(|site| !sites.contains(site) && is_beside(site));
        for (site, (kind, route)) in
            others.flat_map(|site| matches(host).map(move |it| (*site, it)))
        {
            if self.is_done() {
                return;
            }
            let examples = route
                .restricts_access()
                .then(|| examples::of_route(host, kind, route));
            let Some(example) = examples.into_iter().flatten().next() else {
                continue;
            };
            let Some(winner) = Winner::of(self.snapshot, site, self.name, &example) else {
                continue;
            };
            let is_redirected =
                site == SiteKey::Http && winner.route.policy.redirect == HttpsRedirect::Always;
            let shares_service = route
                .backends()
                .iter()
                .any(|key| winner.route.is_in_front_of(&key.service));
            let guard = route
                .guards()
                .find(|guard| guard.requires_identity() && !winner.has_guard(*guard));
            if let Some(guard) =
                guard.filter(|_| shares_service && !is_redirected && !winner.is_rule_of(route))
            {
                let winner = format!("on another listener, {}", self.rule(winner.route));
                let advice = "Attach this route to that listener too, or redirect it to HTTPS";
                self.found.insert(warning(
                    (object(route), self.field(route)),
                    guard,
                    self.requests(route),
                    winner,
                    advice,
                ));
            }
        }
    }

    fn rewrites(&mut self, host: &Host) {
        let Some(rules) = detours::Rules::of(host) else {
            return;
        };
        for (kind, route) in
            matches(host).filter(|(_, it)| it.action.forwards() && it.restricts_access())
        {
            if self.is_done() {
                return;
            }
            // The start of a prefix is one page, which another rule may publish on purpose.
            let example = examples::of_route(host, kind, route).into_iter().next();
            let Some(Detour { guard, via }) = example.and_then(|it| rules.detour(route, &it))
            else {
                continue;
            };
            let message = format!(
                "The {} for {} is bypassed: with the rewrites of the two rules, {} gives the Service the same paths. \
                 Give that the same rule, or rewrite to a prefix that only has public paths.",
                guard.name(),
                self.requests(route),
                self.rule(via)
            );
            let object = object(route);
            let field = self.field(route);
            self.found.insert(Diagnostic::new(
                Severity::Warning,
                object,
                field,
                Reason::GuardOutranked,
                message,
            ));
        }
    }

    /// Reports a guard of `route` that the example does not pass. Returns whether there is one.
    fn request(&mut self, site: SiteKey, host: &Host, route: &Route, example: &Example) -> bool {
        let winner = Winner::of(self.snapshot, site, self.name, example);
        let Some(winner) =
            winner.filter(|it| !it.is_rule_of(route) && work::spend(COMPARISON_COST))
        else {
            return false;
        };
        if matches!(winner.via, Via::Route(other) if std::ptr::eq(other, host))
            && example.is_exception(
                host.routes.stem(&winner.route.path),
                host.routes.stem(&route.path),
            )
        {
            return false;
        }
        let Some(guard) = guards(host, route).find(|guard| !winner.has_guard(*guard)) else {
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

    /// The winner, and the next step for `host`.
    fn describe(&self, Winner { route, via }: &Winner<'_>, host: &Host) -> (String, &'static str) {
        let rule = || self.rule(route);
        match via {
            Via::Route(other) if std::ptr::eq(*other, host) => (rule(), SAME_RULES),
            Via::Route(_) => (
                rule(),
                "That route takes the host: give it the same access rules, or use another host",
            ),
            Via::Location(_, location) => {
                let has_it = |snippet: &Arc<Snippet>| winner::has_location(snippet, location);
                let mut sets = self.store.routes_for(self.pattern).into_iter();
                let author = sets.find(|set| set.host_effects.snippet.as_ref().is_some_and(has_it));
                let author = author.map_or_else(|| object(route), |set| set.object());
                (
                    format!(
                        "location {} in the server-snippet of {author}",
                        quoted(winner::path_of(location))
                    ),
                    "Annotations do not apply there: move it to configuration-snippet, or replace it with a rule",
                )
            }
            Via::Passthrough => (
                format!(
                    "the TLS {} of {}",
                    if route.kind == Kind::Ingress {
                        "passthrough"
                    } else {
                        "backend"
                    },
                    object(route)
                ),
                "The gateway reads no requests of these connections: stop passing them through, or use another host",
            ),
        }
    }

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
                .rule_of(route)
                .map(|index| format!("spec.rules[{index}]"))
        };
        field.unwrap_or_else(|| "spec".to_owned())
    }
}

fn object(route: &Route) -> ObjectRef {
    ObjectRef::new(route.kind, &route.owner)
}

fn matches(host: &Host) -> impl Iterator<Item = (PathMatch, &Arc<Route>)> {
    let entries = host.routes.entries();
    entries.flat_map(|(kind, _, first)| {
        Route::with_alternatives(first).map(move |route| (kind, route))
    })
}
