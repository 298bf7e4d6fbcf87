//! Finds the requests that reach a backend in one snapshot without a check that they had to pass in
//! an earlier one.

mod selection;

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::work;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::gateways::ListenerMode;
use portcullis_snapshot::routing::route_policy::VariantScope;
use portcullis_snapshot::routing::solvers::Http01Token;

use self::selection::{Scene, SelectedExample};
use crate::checks::Checks;
use crate::examples::Example;
use crate::probe::{Fate, Port, Prober, Visit, object_of};

/// The settings that refuse requests before any route is known.
const BLOCKLISTS: [&str; 3] = ["block-cidrs", "block-user-agents", "block-referers"];

/// A check that the requests for a path no longer have to pass.
pub struct Loss {
    pub host: HostPattern,
    pub port: Port,
    /// The path of the rule or location, as it is configured. `None` for a TCP or UDP port.
    pub path: Option<Arc<str>>,
    /// The object with that rule.
    pub object: ObjectRef,
    /// The kind of check.
    pub guard: String,
    /// The check is gone. Otherwise it has another value, or was only meant for a while.
    pub is_removed: bool,
    /// A backend gets the requests. Otherwise their route fails closed for now.
    pub(crate) is_open: bool,
    /// The check was the closure of a route whose guard could not be enforced.
    pub(crate) was_closed: bool,
    pub(crate) example: Example,
    /// How many checks of this kind the example met.
    pub(crate) count: usize,
    pub(crate) guarded_by: ObjectRef,
    pub(crate) served_by: Option<ObjectRef>,
}

/// Returns the paths and ports of all hosts that are easier to reach `after` an edit.
pub fn opened(before: &Snapshot, after: &Snapshot) -> Vec<Loss> {
    let [before, after] = [before, after].map(|it| Prober::new(Arc::new(it.clone())));
    let mut comparison = Comparison::new(&before, &after);
    comparison.blocklists = weakened_blocklists(&before.snapshot, &after.snapshot);

    let mut all = Vec::new();
    for host in patterns(&before.snapshot).union(&patterns(&after.snapshot)) {
        all.extend(comparison.of_host(host).into_iter().filter(|it| it.is_open));
    }
    all
}

pub(crate) struct Comparison<'a> {
    before: &'a Prober,
    after: &'a Prober,
    ports: Vec<Port>,
    /// The blocklists that have lost an entry, and whether they are empty now.
    blocklists: Vec<(&'static str, bool)>,
}

impl<'a> Comparison<'a> {
    pub fn new(before: &'a Prober, after: &'a Prober) -> Self {
        let snapshot = &after.snapshot;
        let tcp = snapshot.sites().map(Port::Tcp);
        let udp = snapshot.udp_listeners.0.keys().copied().map(Port::Udp);
        Self {
            before,
            after,
            ports: tcp.chain(udp).collect(),
            blocklists: Vec::new(),
        }
    }

    /// Returns one loss for each path and kind of check. The search ends early if the caller's work
    /// allowance is used up.
    pub fn of_host(&self, host: &HostPattern) -> Vec<Loss> {
        let name = host.example_name();
        let mut ports = Vec::new();
        let mut scenes = Vec::new();
        for port in &self.ports {
            // A port without names belongs to the routes without a hostname.
            if let Some(old) = Scene::of(self.before, *port, &name)
                && let Some(new) = Scene::of(self.after, *port, &name)
                && (*host == HostPattern::Any || self.has_names(*port))
            {
                ports.push(*port);
                scenes.push([old, new]);
            }
        }

        let has_weaker_lists = !self.blocklists.is_empty();
        if !has_weaker_lists && !scenes.iter().any(|[old, _]| old.has_guards()) {
            return Vec::new();
        }
        let takes_all =
            has_weaker_lists || scenes.iter().any(|[old, new]| !old.has_same_frame(new));

        let mut losses = Vec::new();
        let mut sent = BTreeSet::new();
        let mut known = BTreeSet::new();
        for selected in selection::examples(&scenes, takes_all) {
            if work::is_exhausted() {
                break;
            }
            if !sent.insert((selected.example.clone(), selected.path.clone())) {
                continue;
            }

            for loss in (ports.iter()).flat_map(|port| self.compare(host, &name, *port, &selected))
            {
                // A path counts once for all ports, and a port without paths once for itself.
                let place = loss.path.clone().ok_or(loss.port);
                if known.insert((place, loss.guard.clone(), loss.is_removed, loss.is_open)) {
                    losses.push(loss);
                }
            }
        }
        losses
    }

    fn has_names(&self, port: Port) -> bool {
        let Port::Tcp(site) = port else { return false };
        let listener = self.after.snapshot.gateways.listener(site, None);
        listener.is_none_or(|listener| listener.mode != ListenerMode::Tcp)
    }

    fn compare(
        &self,
        host: &HostPattern,
        name: &str,
        port: Port,
        selected: &SelectedExample,
    ) -> Vec<Loss> {
        // The path of an ACME challenge is meant to be public.
        let example = &selected.example;
        if Http01Token::of_path(&example.path).is_some() {
            return Vec::new();
        }

        let new = self.after.visit(port, name, example);
        let Some(new) = new.filter(|it| it.is_forwarded() || it.fate == Fate::Closed) else {
            return Vec::new();
        };
        let Some(old) = self.earlier_visit(port, name, example) else {
            return Vec::new();
        };

        // The connections that are relayed have one route, whatever the example was made for.
        let served_by = new.route().map(|route| object_of(route));
        let (path, object) = match &served_by {
            Some(object) if old.host.is_none() => ("/".into(), object),
            _ => (selected.path.clone(), &selected.object),
        };
        let path = self.has_names(port).then_some(path);
        let loss = |guard: String, is_removed, guarded_by: &ObjectRef, count| Loss {
            host: host.clone(),
            port,
            path: path.clone(),
            object: object.clone(),
            guard,
            is_removed,
            is_open: new.is_forwarded(),
            was_closed: old.fate == Fate::Closed,
            example: example.clone(),
            count,
            guarded_by: guarded_by.clone(),
            served_by: served_by.clone(),
        };

        let (had, has) = (Checks::of_visit(&old), Checks::of_visit(&new));
        let missing = Vec::from_iter(had.0.iter().filter(|check| !has.imply(check)));
        let has_new_guard = || has.0.iter().any(|check| !had.imply(check));

        let mut losses = Vec::new();
        for check in missing {
            // The mistake that had closed the route is corrected, and its guard applies now.
            if check.is_closure() && has_new_guard() {
                continue;
            }

            // A 404 for all other paths or hosts is there to be replaced by new rules.
            let is_catch_all = old.route().is_some_and(|route| &*route.path == "/");
            let is_temporary = check.is_temporary() || is_catch_all && check.answers_not_found();

            let guard = check.name();
            let count = had.count(&guard);
            let is_removed = has.count(&guard) < count && !is_temporary;
            losses.push(loss(guard, is_removed, &check.object, count));
        }

        // The examples have one spelling, so the guards for the others are compared by their option.
        let covers_variants = |visit: &Visit| {
            visit
                .route()
                .is_some_and(|it| it.policy.variants != VariantScope::None)
        };
        if losses.is_empty() && !had.0.is_empty() && covers_variants(&old) && !covers_variants(&new)
        {
            losses.push(loss("guard-path-variants".into(), false, object, 1));
        }
        if old.is_forwarded() {
            for (setting, is_empty) in &self.blocklists {
                losses.push(loss((*setting).into(), *is_empty, object, 1));
            }
        }

        // Without work left, address rules deny everyone, so no result is reliable.
        if work::is_exhausted() {
            losses.clear();
        }
        losses
    }

    /// Follows a redirect to HTTPS, because the guards there have kept plain HTTP out as well.
    fn earlier_visit(&self, port: Port, name: &str, example: &Example) -> Option<Visit> {
        let visit = self.before.visit(port, name, example)?;
        if let (Fate::Upgraded(url), Port::Tcp(site)) = (&visit.fate, port)
            && !visit.is_tls
        {
            let gateways = &self.before.snapshot.gateways;
            let secure = gateways.site_beside(site, true, url.port_u16().unwrap_or(443))?;
            return self.before.visit(Port::Tcp(secure), name, example);
        }
        Some(visit)
    }
}

/// Returns the hosts of all routes, including those that relay connections.
fn patterns(snapshot: &Snapshot) -> BTreeSet<HostPattern> {
    let listeners = snapshot.gateways.listeners();
    let relays = listeners.flat_map(|listener| listener.backends.values());
    let relayed = relays.map(|relay| relay.route.host.clone());
    let hosts = snapshot.hosts().map(|host| host.pattern.clone());
    hosts.chain(relayed).chain([HostPattern::Any]).collect()
}

fn weakened_blocklists(before: &Snapshot, after: &Snapshot) -> Vec<(&'static str, bool)> {
    let mut weakened = Vec::new();
    for change in before.settings.diff(&after.settings) {
        if BLOCKLISTS.contains(&change.key)
            && let (Some(old), Some(new)) = (change.old.as_array(), change.new.as_array())
            && old.iter().any(|entry| !new.contains(entry))
        {
            weakened.push((change.key, new.is_empty()));
        }
    }
    weakened
}
