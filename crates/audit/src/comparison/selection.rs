//! Selects the examples for one name that an edit can have affected, so that a comparison costs
//! what has changed.

use std::collections::HashMap;
use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_snapshot::routing::gateways::Listener;
use portcullis_snapshot::routing::hosts::{HostConfig, Passthrough, Route};
use portcullis_snapshot::routing::paths::PathMatch;

use crate::examples::{Example, Examples, locations, locations_in, rules};
use crate::probe::{Port, Prober, object_of};

/// An example, and the path and object of the rule or location that it was made for.
pub struct SelectedExample {
    pub example: Example,
    pub path: Arc<str>,
    pub object: ObjectRef,
}

/// What serves a name on one port.
pub struct Scene<'a> {
    listener: Option<&'a Arc<Listener>>,
    relay: Option<&'a Arc<Passthrough>>,
    hosts: Vec<&'a Arc<HostConfig>>,
}

impl<'a> Scene<'a> {
    /// Returns `None` if nothing serves the name.
    pub fn of(prober: &'a Prober, port: Port, name: &str) -> Option<Self> {
        let relay = prober.relay(port, name);
        let (listener, hosts) = match port {
            Port::Tcp(site) => (
                prober.snapshot.listener(site, Some(name)),
                Vec::from_iter(prober.snapshot.hosts_for(site, Some(name))),
            ),
            Port::Udp(_) => (None, Vec::new()),
        };
        (relay.is_some() || !hosts.is_empty()).then_some(Self {
            listener,
            relay,
            hosts,
        })
    }

    pub fn has_guards(&self) -> bool {
        let relayed = self.relay.map(|relay| &relay.route);
        relayed.is_some_and(|it| it.restricts_access() || it.policy.gateway_guards().is_some())
            || (self.listener).is_some_and(|it| it.guards.is_some() || it.filters.is_some())
            || (self.hosts.iter()).any(|host| host.guard_index.has_guards || host.tls.is_some())
    }

    /// Whether only single rules can differ.
    pub fn has_same_frame(&self, other: &Self) -> bool {
        let guards = |it: &Self| {
            it.listener
                .map(|it| (it.guards.clone(), it.filters.clone()))
        };
        let has_same_listener = guards(self).zip(guards(other)).is_some_and(|(own, other)| {
            own.1 == other.1 && are_alike(own.0.iter(), other.0.iter())
        });
        let mut hosts = self.hosts.iter().zip(&other.hosts);

        has_same_listener
            && self.relay == other.relay
            && self.hosts.len() == other.hosts.len()
            && hosts.all(|(own, other)| Arc::ptr_eq(own, other) || has_same_options(own, other))
    }
}

fn has_same_options(old: &HostConfig, new: &HostConfig) -> bool {
    let suites = |host: &HostConfig| host.tls.as_ref().map(|policy| policy.suites());
    (&old.pattern, &old.owner, old.has_tls) == (&new.pattern, &new.owner, new.has_tls)
        && (&old.snippet, &old.client_auth) == (&new.snippet, &new.client_auth)
        && suites(old) == suites(new)
        && are_alike(old.location_route.iter(), new.location_route.iter())
        && are_alike(
            old.guest_location_routes.iter(),
            new.guest_location_routes.iter(),
        )
}

/// Whether these routes take the same requests through the same guards to the same backends.
fn are_alike<'r>(
    mut old: impl Iterator<Item = &'r Arc<Route>>,
    mut new: impl Iterator<Item = &'r Arc<Route>>,
) -> bool {
    let is_alike = |old: &Route, new: &Route| {
        let [own, other] = [&old.policy, &new.policy];
        (old.kind, old.conditions(), &old.rewrite) == (new.kind, new.conditions(), &new.rewrite)
            && old.guards().eq(new.guards())
            && old.backends() == new.backends()
            && (own.redirect, own.variants) == (other.redirect, other.variants)
            && own.client_rules == other.client_rules
            && own.location_guards == other.location_guards
    };
    old.all(|old| {
        new.next()
            .is_some_and(|new| Arc::ptr_eq(old, new) || is_alike(old, new))
    }) && new.next().is_none()
}

type HostRule<'a> = (&'a HostConfig, PathMatch, &'a Arc<Route>);

/// Returns the rules of `host` for the paths where `other` has different ones.
fn differing_rules<'a>(host: &'a HostConfig, other: &HostConfig) -> Vec<HostRule<'a>> {
    let entries = other.routes.entries();
    let known: HashMap<_, _> = entries
        .map(|(kind, path, first)| ((kind, path), first))
        .collect();

    let mut differing = Vec::new();
    for (kind, path, first) in host.routes.entries() {
        let own = Route::with_alternatives(first);
        let others = known
            .get(&(kind, path))
            .into_iter()
            .flat_map(|it| Route::with_alternatives(it));
        if !are_alike(own, others) {
            differing.extend(Route::with_alternatives(first).map(|rule| (host, kind, rule)));
        }
    }
    differing
}

/// Returns the examples for `scenes`, each of which is a port before and after the edit. They are
/// made as they are needed, because the work allowance may end early. Some can be equal.
pub fn examples<'a>(
    scenes: &'a [[Scene<'a>; 2]],
    takes_all: bool,
) -> impl Iterator<Item = SelectedExample> {
    // Ingresses have the same host on both of their ports.
    let mut hosts = Vec::from_iter(
        scenes
            .iter()
            .flatten()
            .flat_map(|it| it.hosts.iter().copied()),
    );
    hosts.sort_by_key(|host| Arc::as_ptr(host));
    hosts.dedup_by_key(|host| Arc::as_ptr(host));

    let mut selected = Vec::new();
    let pairs = scenes
        .iter()
        .flat_map(|[old, new]| old.hosts.iter().zip(&new.hosts));
    for (old, new) in pairs.filter(|(old, new)| !takes_all && !Arc::ptr_eq(old, new)) {
        selected.extend(differing_rules(old, new));
        selected.extend(differing_rules(new, old));
    }

    // A regular expression can take some requests from any rule or location.
    let takes_all = takes_all
        || selected
            .iter()
            .any(|(_, kind, _)| *kind == PathMatch::Pattern);
    let mut ready = Vec::new();
    let maker = Examples::new(hosts.iter().copied());
    if takes_all {
        for host in &hosts {
            selected.extend(rules(host).map(|(kind, rule)| (&***host, kind, rule)));
        }
        for relay in scenes.iter().flatten().filter_map(|scene| scene.relay) {
            ready.push(select(Example::get("/"), "/", &relay.route));
        }
    }
    for (host, _, rule) in &selected {
        let own = rule
            .policy
            .snippet
            .as_deref()
            .map_or_else(Vec::new, locations_in);
        let of_guest = rule
            .guest_server()
            .map_or_else(Vec::new, |it| locations_in(it));
        let is_first = host
            .routes
            .iter()
            .last()
            .is_some_and(|it| Arc::ptr_eq(it, rule));
        let of_host = if takes_all && is_first {
            locations(host)
        } else {
            Vec::new()
        };
        for location in own.into_iter().chain(of_guest).chain(of_host) {
            let examples = maker.for_location(location).into_iter();
            ready.extend(examples.map(|it| select(it, location.path.as_str(), rule)));
        }
    }

    let for_rules = selected.into_iter().flat_map(move |(host, kind, rule)| {
        let mut all = Vec::new();
        for (example, _) in maker.for_rule(host, kind, rule) {
            // The path may have been guarded, or be public now, only for some methods or headers.
            let rivals = hosts
                .iter()
                .flat_map(|host| host.routes.find_all(&example.path));
            let rivals = rivals.flat_map(Route::with_alternatives);
            for rival in rivals.filter(|rival| rival.conditional.is_some()) {
                all.extend(example.clone().meeting(rival));
            }
            all.push(example);
        }
        all.into_iter()
            .map(|example| select(example, &rule.path, rule))
    });
    ready.into_iter().chain(for_rules)
}

fn select(example: Example, path: &str, rule: &Route) -> SelectedExample {
    SelectedExample {
        example,
        path: path.into(),
        object: object_of(rule),
    }
}
