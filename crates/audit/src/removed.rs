//! The warnings about guards that an edit has removed. A typo in a host or path looks like an
//! intended change, so a warning lasts for a day, or until the guard is back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, ObjectRef, Reason, quoted};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_base::work::Allowance;
use portcullis_compile::report::ReportSubject;
use portcullis_store::Store;
use serde::{Deserialize, Serialize};

use crate::Findings;
use crate::checks::Checks;
use crate::comparison::{Comparison, Loss};
use crate::examples::Example;
use crate::probe::{Port, Prober, object_of};

/// How long a warning lasts, in seconds.
const DURATION: i64 = 24 * 3600;

/// The maximum number of removed guards that are remembered per object.
const MAX_REMEMBERED: usize = 16;

/// The removed guards, by the object that gets the warning.
#[derive(Clone, Default)]
pub struct RemovedGuards {
    by_object: OrdMap<ObjectRef, Arc<[RemovedGuard]>>,
    /// They come from another process, and have not been checked or reported here.
    is_restored: bool,
}

/// A request that used to meet a kind of check more often than it does now.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct RemovedGuard {
    /// The host pattern, which is empty for all hosts.
    host: String,
    port: Port,
    example: Example,
    guard: String,
    count: usize,
    /// The route failed closed, so the working guard has another name.
    was_closed: bool,
    description: String,
    /// Otherwise the route fails closed, and the warning waits until it opens without the guard.
    is_open: bool,
    since: Timestamp,
}

/// The removed guards of an object, for the next generation.
#[derive(Serialize, Deserialize)]
pub struct SavedRemovals {
    kind: Kind,
    namespace: String,
    name: String,
    guards: Vec<RemovedGuard>,
}

/// The difference between two runs of the auditor.
pub(crate) struct Edit<'a> {
    pub before: Option<&'a Prober>,
    pub after: &'a Prober,
    pub changed_hosts: &'a BTreeSet<HostPattern>,
    /// The hosts to compare.
    pub edited_hosts: &'a BTreeSet<HostPattern>,
    pub objects: &'a BTreeSet<ObjectRef>,
}

impl RemovedGuards {
    /// Whether a warning has expired, which the next run of the auditor ends.
    pub fn has_expired(&self, now: Timestamp) -> bool {
        let mut all = self.by_object.values().flat_map(|guards| &**guards);
        all.any(|guard| guard.has_expired(now))
    }

    pub fn save(&self) -> Vec<SavedRemovals> {
        let save = |(object, guards): (&ObjectRef, &Arc<[_]>)| SavedRemovals {
            kind: object.kind,
            namespace: object.namespace.to_string(),
            name: object.name.to_string(),
            guards: guards.to_vec(),
        };
        self.by_object.iter().map(save).collect()
    }

    /// Takes over the previous generation's warnings, for the next run of the auditor.
    pub fn restore(&mut self, saved: Vec<SavedRemovals>) {
        for removals in saved {
            let name = ObjectName::new(removals.namespace, removals.name);
            let object = ObjectRef::new(removals.kind, &name);
            self.by_object
                .entry(object)
                .or_insert(removals.guards.into());
            self.is_restored = true;
        }
    }

    /// Starts a warning for each guard that `edit` has removed, and ends the others that are due.
    pub(crate) fn update(&mut self, edit: &Edit<'_>, now: Timestamp, findings: &mut Findings<'_>) {
        let mut added = edit.removed_guards(findings.store, now);
        let objects = BTreeSet::from_iter(self.by_object.keys().chain(added.keys()).cloned());

        for object in objects {
            let known = self.by_object.get(&object).cloned().unwrap_or_default();
            let mut guards = added.remove(&object).unwrap_or_default();
            let mut kept = Vec::new();
            for guard in known.iter().filter(|guard| !guard.has_expired(now)) {
                match guard.after(edit, self.is_restored) {
                    Some(guard) => kept.push(guard),
                    // An edit that restores a guard probably corrects a typo in a host or path. The
                    // misspelled one then loses that guard, which is no loss.
                    None => guards.retain(|new| new.guard != guard.guard),
                }
            }
            guards.extend(kept);
            guards.truncate(if exists(findings.store, &object) {
                MAX_REMEMBERED
            } else {
                0
            });

            if self.is_restored || *guards != *known {
                let warning = Vec::from_iter(warning(&object, &guards));
                findings.set(ReportSubject::RemovedGuards(object.clone()), warning);
                if guards.is_empty() {
                    self.by_object.remove(&object);
                } else {
                    self.by_object.insert(object, guards.into());
                }
            }
        }
        self.is_restored = false;
    }
}

impl RemovedGuard {
    /// A start in the future comes from a clock that was ahead.
    fn has_expired(&self, now: Timestamp) -> bool {
        (now - self.since).abs() >= DURATION
    }

    /// Returns the state after `edit`, or `None` if the guard is back.
    fn after(&self, edit: &Edit<'_>, is_unchecked: bool) -> Option<Self> {
        let host = HostPattern::parse(&self.host).ok()?;
        let is_wide = |host: &HostPattern| !matches!(host, HostPattern::Exact(_));
        let may_differ =
            edit.changed_hosts.contains(&host) || edit.changed_hosts.last().is_some_and(is_wide);
        if !may_differ && !is_unchecked {
            return Some(self.clone());
        }

        let visit = edit
            .after
            .visit(self.port, &host.example_name(), &self.example)?;
        let checks = Checks::of_visit(&visit);
        let is_back = checks.count(&self.guard) >= self.count
            || self.was_closed && checks.0.iter().any(|check| check.identifies());
        (!is_back).then(|| Self {
            is_open: visit.is_forwarded(),
            ..self.clone()
        })
    }
}

impl Edit<'_> {
    fn removed_guards(
        &self,
        store: &Store,
        now: Timestamp,
    ) -> BTreeMap<ObjectRef, Vec<RemovedGuard>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        let Some(before) = self.before.filter(|_| !self.edited_hosts.is_empty()) else {
            return all;
        };

        let comparison = Comparison::new(before, self.after);
        for host in self.edited_hosts {
            // The work is bounded, so a very large edit may only be compared in part.
            let losses = Allowance::default().meter(|| comparison.of_host(host));
            for loss in losses.into_iter().filter(|loss| loss.is_removed) {
                let Some(object) = self.culprit(&loss, store) else {
                    continue;
                };
                let guard = RemovedGuard {
                    host: if *host == HostPattern::Any {
                        String::new()
                    } else {
                        host.to_string()
                    },
                    description: describe(&loss, &object),
                    port: loss.port,
                    example: loss.example,
                    guard: loss.guard,
                    count: loss.count,
                    was_closed: loss.was_closed,
                    is_open: loss.is_open,
                    since: now,
                };
                all.entry(object).or_default().push(guard);
            }
        }
        all
    }

    /// Returns the object that gets the warning: the one whose edit has most likely caused the loss.
    fn culprit(&self, loss: &Loss, store: &Store) -> Option<ObjectRef> {
        if loss.guarded_by.kind == Kind::Gateway && exists(store, &loss.guarded_by) {
            return Some(loss.guarded_by.clone());
        }

        // A guard for the whole host can belong to any of its objects.
        let mut suspects = vec![loss.guarded_by.clone()];
        suspects.extend(loss.served_by.clone());
        if let Port::Tcp(site) = loss.port {
            let name = loss.host.example_name();
            let hosts = self.after.snapshot.hosts_for(site, Some(&name));
            suspects.extend(
                hosts
                    .flat_map(|host| host.routes.iter())
                    .map(|it| object_of(it)),
            );
        }

        let mut present = suspects.into_iter().filter(|object| exists(store, object));
        let edited = present.clone().find(|object| self.objects.contains(object));
        edited.or_else(|| present.next())
    }
}

fn exists(store: &Store, object: &ObjectRef) -> bool {
    match object.kind {
        Kind::Ingress => store.routes_of(&object.id).is_some(),
        Kind::Gateway => store.gateways().gateway(&object.id).is_some(),
        kind => store.gateways().route(&(kind, object.id.clone())).is_some(),
    }
}

fn describe(loss: &Loss, culprit: &ObjectRef) -> String {
    let requests = match (&loss.path, &loss.host) {
        (None, _) => "Its port".to_owned(),
        (Some(path), HostPattern::Any) => format!("Path {}", quoted(path)),
        (Some(path), host) => format!("Path {} of host {host}", quoted(path)),
    };
    let guard = &loss.guard;
    if loss.guarded_by == *culprit {
        format!("{requests} is now served without its {guard}")
    } else {
        format!(
            "{requests} is now served without the {guard} that it had with {}",
            loss.guarded_by
        )
    }
}

fn warning(object: &ObjectRef, guards: &[RemovedGuard]) -> Option<Diagnostic> {
    let open = guards.iter().filter(|guard| guard.is_open);
    let message = format!(
        "{}. If that is not intended, restore it. Otherwise the warning ends after 24 hours.",
        open.clone().next()?.description
    );
    let hosts = BTreeSet::from_iter(open.filter_map(|guard| HostPattern::parse(&guard.host).ok()));
    let finding = Finding::warning(Reason::GuardRemoved, message).with_effect(Effect::Unguarded);
    Some(finding.at(object.clone(), "").with_hosts(&hosts))
}
