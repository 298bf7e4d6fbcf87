//! Derives changes from two health reports: one change for each object, however many hosts it
//! affects.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{ObjectRef, Short};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::ServedCertificate;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, ClusterMap};
use portcullis_snapshot::routing::hosts::{RouteAction, RoutePolicy};

use super::changes::{ChangeKind, RecentChange};
use super::health_report::{HealthReport, HostVerdict};
use super::hosts::{ServedRoute, describe_backend, positions, secret_of};
use super::problem::{ServingState, date, plural};
use super::relays::RelayedPort;
use super::rotations::similarity;

/// The maximum number of changes of one kind that one report lists. Further ones are only counted.
const MAX_AT_ONCE: usize = 50;
const NAMED_HOSTS: usize = 5;

/// Hosts with the same kind of change, text and object share one entry.
type ChangeKey = (ChangeKind, &'static str, Option<ObjectRef>);

/// Caches comparisons by pointer, because many routes share a policy that is costly to compare.
type EqualPolicies = BTreeMap<[*const RoutePolicy; 2], bool>;

struct Differences<'a> {
    before: &'a HealthReport,
    after: &'a HealthReport,
    /// Each change with the hosts that it affects. Its detail comes from the first host.
    found: BTreeMap<ChangeKey, (RecentChange, BTreeSet<&'a HostPattern>)>,
    endpoints: BTreeMap<&'a ClusterKey, Option<(&'static str, String)>>,
    equal_policies: EqualPolicies,
}

/// Returns the entries for the list of recent changes, with causes before their effects. The first
/// configuration that a gateway process serves does not count as a change.
pub fn between(before: &HealthReport, after: &HealthReport) -> Vec<RecentChange> {
    if !before.configuration.is_served {
        return Vec::new();
    }

    let mut differences = Differences {
        before,
        after,
        found: BTreeMap::new(),
        endpoints: BTreeMap::new(),
        equal_policies: BTreeMap::new(),
    };
    let is_reconfigured = !Arc::ptr_eq(
        &before.configuration.snapshot,
        &after.configuration.snapshot,
    );

    let mut earlier = before.in_order();
    let mut later = after.in_order();
    for new in &after.verdicts {
        let host = &new.host.pattern;
        let old = earlier(&new.host.pattern);
        differences.diff_state(old, new);

        // A host's state can change at any time, but the rest only changes with the configuration.
        if is_reconfigured {
            differences.diff_routes(
                host,
                old.map_or(&[], |old| &old.host.routes),
                &new.host.routes,
            );
            differences.diff_endpoints(new);

            // A new host is listed by its added routes, and has no earlier certificates to compare.
            if let Some(old) = old {
                differences.diff_certificates(old, new);
            }
        }
    }

    for old in &before.verdicts {
        let is_removed = later(&old.host.pattern).is_none();
        if is_removed {
            differences.diff_routes(&old.host.pattern, &old.host.routes, &[]);
        }
    }

    let mut changes = differences.into_changes();
    changes.extend(
        after
            .relays
            .iter()
            .filter_map(|new| relay_change(before, new, after.at))
            .take(MAX_AT_ONCE),
    );
    changes
}

/// Returns the change in a port's state, if there is one.
fn relay_change(before: &HealthReport, new: &RelayedPort, at: Timestamp) -> Option<RecentChange> {
    let position = before
        .relays
        .binary_search_by_key(&new.port, |old| old.port)
        .ok();
    let old = position.and_then(|position| before.relays.get(position));
    let text = match new.state() {
        // A new port counts as having worked before, so it is only listed if it has a problem.
        state if state == old.map_or(ServingState::Works, RelayedPort::state) => return None,
        ServingState::Fails => "Port fails",
        ServingState::Degraded => "Port degraded",
        ServingState::Works => "Port works again",
    };

    Some(RecentChange {
        at,
        kind: ChangeKind::State,
        text: text.into(),
        object: new.port.to_string(),
        detail: new
            .problems
            .first()
            .map_or("", |problem| problem.symptom)
            .into(),
        effect: Some(new.state()),
        ..RecentChange::default()
    })
}

impl<'a> Differences<'a> {
    /// Adds `host` to the change with this `key`, and creates the change if it is new.
    fn add(&mut self, key: ChangeKey, host: &'a HostPattern, detail: String) -> &mut RecentChange {
        let (change, hosts) = self
            .found
            .entry(key)
            .or_insert_with_key(|(kind, text, object)| {
                let at = self.after.at;

                // A removed certificate's file is only known to the earlier report.
                let file = [self.after, self.before].iter().find_map(|survey| {
                    let files = &survey.configuration.inventory.files;
                    files.path_of_object(object.as_ref()?)
                });
                let object = object.as_ref().map(ToString::to_string).unwrap_or_default();
                (
                    RecentChange {
                        at,
                        kind: *kind,
                        text: (*text).into(),
                        object,
                        file,
                        detail,
                        ..RecentChange::default()
                    },
                    BTreeSet::new(),
                )
            });
        hosts.insert(host);
        change
    }

    fn diff_state(&mut self, old: Option<&HostVerdict>, new: &'a HostVerdict) {
        let old_problem = old.and_then(|old| old.problems.first());
        let (text, problem, detail) = match (old_problem, new.problems.first()) {
            (None, None) => return,
            (Some(a), Some(b))
                if (a.state, a.reason, &a.object) == (b.state, b.reason, &b.object) =>
            {
                return;
            }
            (Some(old), None) => ("Host works again", old, ""),
            (_, Some(new)) if new.state == ServingState::Fails => ("Host fails", new, new.symptom),
            (_, Some(new)) => ("Host degraded", new, new.symptom),
        };
        let key = (ChangeKind::State, text, problem.object.clone());
        self.add(key, &new.host.pattern, detail.into()).effect = Some(new.state());
    }

    /// Records the certificates of a host that were added, replaced or removed.
    fn diff_certificates(&mut self, old: &HostVerdict, new: &'a HostVerdict) {
        let mut record = |text, certificate: &ServedCertificate, detail| {
            let key = (ChangeKind::Certificate, text, secret_of(certificate));
            self.add(key, &new.host.pattern, detail);
        };

        let mut removed = certificates_only_in(old, new);
        let mut added = certificates_only_in(new, old);
        while let Some((successor, replaced)) = take_best_match(&mut added, &mut removed) {
            let until = date(successor.pair.accepted_until);
            let was = date(replaced.pair.accepted_until);
            record(
                "Certificate replaced",
                successor,
                format!("valid until {until}, was {was}"),
            );
        }

        for certificate in added {
            let key_type = certificate.pair.algorithm.name();
            let until = date(certificate.pair.accepted_until);
            record(
                "Certificate added",
                certificate,
                format!("{key_type}, valid until {until}"),
            );
        }
        for certificate in removed {
            record(
                "Certificate removed",
                certificate,
                certificate.pair.algorithm.name().into(),
            );
        }
    }

    /// Records the routes of `host` that were added, changed or removed.
    fn diff_routes(&mut self, host: &'a HostPattern, old: &[ServedRoute], new: &[ServedRoute]) {
        let identity = |served: &ServedRoute| (Arc::as_ptr(&served.route), served.weight);

        // Unchanged routes keep their addresses, so this avoids comparing their content.
        if old.iter().map(identity).eq(new.iter().map(identity)) {
            return;
        }

        // A changed default alters the options of all routes, but is only listed once, as a
        // setting.
        let [before, after] = [self.before, self.after].map(|it| &it.configuration.snapshot);
        let has_same_defaults = Arc::ptr_eq(&before.settings, &after.settings);
        // The cache is moved out while `add` borrows `self`.
        let mut equal = std::mem::take(&mut self.equal_policies);

        let mut add = |text, route: &ServedRoute, destination: String| {
            let detail = format!("{} to {destination}", Short(&route.route.path));
            let change = self.add((ChangeKind::Route, text, Some(route.owner())), host, detail);

            // Several routes can share one entry, which names the first backend among them. A
            // redirect has none.
            if change.backend.is_none()
                && let Some(key) = route.backend()
            {
                change.backend = Some(ObjectRef::new(Kind::Service, &key.service).to_string());
            }
        };
        for (route, position) in new.iter().zip(positions(new, old)) {
            let to = destination(route, &after.clusters);
            let Some(old) = position.and_then(|position| old.get(position)) else {
                add("Route added", route, to);
                continue;
            };

            let was = destination(old, &before.clusters);
            if was != to {
                add("Route changed", route, format!("{to}, was {was}"));
            } else if old.weight != route.weight && share(old) != share(route) {
                // Weights that change but keep their proportion are not listed.
                let detail = format!("{to} gets {}, was {}", share(route), share(old));
                add("Route changed", route, detail);
            } else if has_same_defaults && !has_same_options(old, route, &mut equal) {
                add("Route changed", route, format!("{to} has new options"));
            }
        }

        for (route, position) in old.iter().zip(positions(old, new)) {
            if position.is_none() {
                add("Route removed", route, destination(route, &before.clusters));
            }
        }
        self.equal_policies = equal;
    }

    /// Records the backends of a host that have gained or lost endpoints.
    fn diff_endpoints(&mut self, verdict: &'a HostVerdict) {
        let [before, after] =
            [self.before, self.after].map(|survey| &survey.configuration.snapshot.clusters);
        for key in verdict.host.backends() {
            // A backend that was added or removed is listed with its route.
            let (Some(old), Some(new)) = (before.get(key), after.get(key)) else {
                continue;
            };
            if Arc::ptr_eq(old, new) {
                continue;
            }

            // A backend is compared once, however many hosts share it.
            let difference = self
                .endpoints
                .entry(key)
                .or_insert_with(|| compare_endpoints(old, new));
            if let Some((text, detail)) = difference.clone() {
                let service = ObjectRef::new(Kind::Service, &key.service);
                self.add(
                    (ChangeKind::Endpoint, text, Some(service)),
                    &verdict.host.pattern,
                    detail,
                );
            }
        }
    }

    /// Returns the changes with their first hosts. Above the limit for each kind, one entry counts
    /// the rest.
    fn into_changes(self) -> Vec<RecentChange> {
        let all: Vec<_> = self.found.into_values().collect();
        let mut changes = Vec::new();
        for same_kind in all.chunk_by(|(a, _), (b, _)| a.kind == b.kind) {
            if let Some((RecentChange { at, kind, .. }, _)) = same_kind.get(MAX_AT_ONCE) {
                let text = plural(same_kind.len() - MAX_AT_ONCE, "more change");
                changes.push(RecentChange {
                    at: *at,
                    kind: *kind,
                    text,
                    ..RecentChange::default()
                });
            }

            changes.extend(same_kind.iter().take(MAX_AT_ONCE).map(|(change, hosts)| {
                RecentChange {
                    hosts: hosts
                        .iter()
                        .take(NAMED_HOSTS)
                        .map(ToString::to_string)
                        .collect(),
                    more_hosts: hosts.len().saturating_sub(NAMED_HOSTS),
                    ..change.clone()
                }
            }));
        }
        changes
    }
}

/// Returns the certificates that `verdict` has and `other` lacks, ignoring the generated default
/// certificate.
fn certificates_only_in<'a>(
    verdict: &'a HostVerdict,
    other: &HostVerdict,
) -> Vec<&'a ServedCertificate> {
    let is_in_other = |certificate: &ServedCertificate| {
        let mut others = other.certificates();
        others.any(|known| known.pair.digest == certificate.pair.digest)
    };
    let all = verdict.certificates().map(Arc::as_ref);
    all.filter(|certificate| certificate.secret.is_some() && !is_in_other(certificate))
        .collect()
}

/// Takes out the pair of an added and a removed certificate that is most likely a replacement.
fn take_best_match<'a>(
    added: &mut Vec<&'a ServedCertificate>,
    removed: &mut Vec<&'a ServedCertificate>,
) -> Option<(&'a ServedCertificate, &'a ServedCertificate)> {
    let pairs = (0..added.len()).flat_map(|new| (0..removed.len()).map(move |old| (new, old)));
    let (new, old) = pairs.max_by_key(|&(new, old)| similarity(added[new], removed[old]))?;
    Some((added.remove(new), removed.remove(old)))
}

fn share(route: &ServedRoute) -> String {
    route
        .weight
        .map_or("100%".into(), |weight| weight.to_string())
}

fn destination(route: &ServedRoute, clusters: &ClusterMap) -> String {
    match &route.route.action {
        RouteAction::Forward(key) => describe_backend(key, clusters),
        RouteAction::Redirect(_) => "a redirect".into(),
        RouteAction::Respond(_) => "a fixed response".into(),
        _ => "no backend".into(),
    }
}

fn has_same_options(old: &ServedRoute, new: &ServedRoute, equal: &mut EqualPolicies) -> bool {
    let canary = |route: &ServedRoute| {
        route
            .rule
            .canary
            .as_ref()
            .map(|canary| canary.rules.clone())
    };
    let a = &old.route;
    let b = &new.route;
    let addresses = [&a.policy, &b.policy].map(Arc::as_ptr);
    let has_same_policy = *equal
        .entry(addresses)
        .or_insert_with(|| a.policy == b.policy);
    // A canary that is added or removed is listed as a separate route.
    let has_same_canary = canary(old)
        .zip(canary(new))
        .is_none_or(|(old, new)| old == new);
    has_same_policy && (&a.action, &a.rewrite) == (&b.action, &b.rewrite) && has_same_canary
}

/// Returns the text and detail of a change, or `None` if the endpoints are the same.
fn compare_endpoints(old: &Cluster, new: &Cluster) -> Option<(&'static str, String)> {
    let first_missing = |from: &Cluster, other: &Cluster| {
        let others: HashSet<_> = other.endpoints.iter().collect();
        from.endpoints
            .iter()
            .find(|endpoint| !others.contains(endpoint))
            .cloned()
    };
    let (text, endpoint) = match (first_missing(old, new), first_missing(new, old)) {
        (Some(lost), None) => ("Endpoint lost", lost),
        (Some(lost), Some(_)) => ("Endpoint replaced", lost),
        (None, added) => ("Endpoint added", added?),
    };
    Some((
        text,
        format!(
            "{endpoint}; {} ready, was {}",
            new.endpoints.len(),
            old.endpoints.len()
        ),
    ))
}
