//! The health of all hosts at one point in time.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault};
use std::mem;
use std::sync::Arc;

use ahash::{AHasher, HashMap, HashSet};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_certs::map::ServedCertificate;
use portcullis_snapshot::backends::clusters::ClusterKey;
use portcullis_snapshot::backends::endpoint_health::Moment;
use portcullis_telemetry::host_events::CertificateId;
use smallvec::SmallVec;

use super::affected::Affected;
use super::checks::certificates::TlsState;
use super::checks::lost_successes::{PreviousCheck, RiskyChange, servers_of};
use super::checks::{HostChecks, NO_RESPONSE};
use super::configuration::Configuration;
use super::history::TrafficHistory;
use super::hosts::{HostSelection, ServedHost, ServedRoute, intended_hosts, secret_of};
use super::problem::{ServingProblem, ServingState};
use super::relays::{RelayedPort, relays};
use super::rotations::{Rotations, id};
use super::series::TrafficSample;
use super::series::{STEP, TrafficSeries};

/// When each current cause was first seen with its current effect.
pub type Onsets = BTreeMap<String, Timestamp>;

/// Seconds until errors from before a fix have dropped out of the last minute of traffic.
const SETTLING_SECONDS: i64 = 60 + 2 * STEP as i64;

/// The verdicts on all hosts and relayed ports.
pub struct HealthReport {
    pub at: Timestamp,
    pub configuration: Arc<Configuration>,
    /// Sorted by host.
    pub verdicts: Vec<HostVerdict>,
    /// Sorted by port.
    pub relays: Vec<RelayedPort>,
    /// The last check covered only the changes of the configuration, and not those of time, traffic
    /// and endpoints.
    pub(super) is_partial: bool,
}

/// The state of one host, as its clients experience it.
#[derive(Clone)]
pub struct HostVerdict {
    pub host: ServedHost,
    pub tls: TlsState,
    pub certificate: Option<Arc<ServedCertificate>>,
    /// The certificates for other key types or listeners. `certificate` is the one in the worst
    /// state.
    other_certificates: Box<[Arc<ServedCertificate>]>,
    /// The certificates whose rotations are watched. For a wildcard host, this includes the
    /// certificates of the names that it covers.
    pub presented: SmallVec<Arc<ServedCertificate>, 1>,
    /// One problem per cause, worst first. Equal problems are shared between hosts.
    pub problems: Box<[Arc<ServingProblem>]>,
    pub(super) change: Option<Arc<RiskyChange>>,
    /// Changes with the endpoints of the host's backends.
    pub(super) servers: u64,
    /// Until this time, traffic errors are attributed to a known problem.
    explained_until: Timestamp,
    /// Until this time, only a new configuration, a failing endpoint, a DNS outage or traffic
    /// errors can change the verdict.
    steady_until: Timestamp,
    /// The objects whose change can affect the host.
    dependencies: SmallVec<ObjectHash, 4>,
}

/// Stands for an object in a small space. A collision only causes a needless check.
type ObjectHash = u32;

fn hash_of(object: &ObjectRef) -> ObjectHash {
    BuildHasherDefault::<AHasher>::default().hash_one(object) as ObjectHash
}

impl HealthReport {
    pub fn empty(configuration: Arc<Configuration>) -> Self {
        Self {
            at: Timestamp::EPOCH,
            configuration,
            verdicts: Vec::new(),
            relays: Vec::new(),
            is_partial: false,
        }
    }

    pub(super) fn is_complete_for(&self, configuration: &Arc<Configuration>) -> bool {
        !self.is_partial && Arc::ptr_eq(&self.configuration, configuration)
    }

    /// Returns the hosts whose verdict a new configuration may have changed.
    pub(super) fn hosts_among(&self, affected: Affected) -> HostSelection {
        let Affected::Some { mut hosts, objects } = affected else {
            return HostSelection::All;
        };

        // A redirect for many names works if one of them is served.
        let wider: Vec<_> = hosts.iter().flat_map(HostPattern::wider).collect();
        hosts.extend(wider.into_iter().filter(|host| self.find(host).is_some()));

        if !objects.is_empty() {
            let mut changed: Vec<_> = objects.iter().map(hash_of).collect();
            changed.sort_unstable();
            let is_changed = |object| changed.binary_search(object).is_ok();
            for verdict in &self.verdicts {
                if verdict.dependencies.iter().any(is_changed) {
                    hosts.insert(verdict.host.pattern.clone());
                }
            }
        }
        HostSelection::Hosts(hosts)
    }

    /// Returns the hosts whose verdict time, traffic or an endpoint may have changed by `now`.
    pub(super) fn hosts_to_recheck(
        &self,
        configuration: &Configuration,
        history: &TrafficHistory,
        now: Timestamp,
    ) -> HostSelection {
        let moment = Moment::now();
        let clusters = configuration.snapshot.clusters.0.iter();
        let failing = clusters.filter(|(_, cluster)| {
            let live = cluster.live();
            live.failing().next().is_some()
                || live.unresponsive_endpoints().next().is_some()
                || live.dropping_endpoints(moment).next().is_some()
        });
        let failing: HashSet<&ClusterKey> = failing.map(|(key, _)| &**key).collect();

        // A verdict is only steady while the host is healthy and its certificate is valid. A
        // failing endpoint can change it before then. Usually none fails, and the host's backends
        // need not be searched.
        let is_unsteady = |verdict: &&HostVerdict| {
            let mut backends = verdict.host.routes.iter().filter_map(ServedRoute::backend);
            now > verdict.steady_until
                || !failing.is_empty() && backends.any(|key| failing.contains(&**key))
        };
        let hosts = self
            .verdicts
            .iter()
            .filter(is_unsteady)
            .map(|verdict| &verdict.host.pattern);
        let hosts: Vec<_> = hosts.chain(history.hosts_with_errors()).collect();

        // A DNS outage is recorded by name, so it is not known which hosts it affects.
        let has_dns_outage = configuration
            .last_addresses
            .as_ref()
            .is_some_and(|addresses| addresses.has_outage(now));
        // After the clock is set back, any certificate may be not yet valid. From half of the
        // hosts on, checking only those saves little.
        let is_clock_set_back = now < self.at;
        let affects_most = 2 * hosts.len() >= self.verdicts.len();
        if is_clock_set_back || has_dns_outage || affects_most {
            return HostSelection::All;
        }
        HostSelection::Hosts(hosts.into_iter().cloned().collect())
    }

    /// Extracts a report with only the verdicts for `hosts`. The caller must [`merge`](Self::merge)
    /// afterwards.
    pub(super) fn take(&mut self, hosts: &HostSelection) -> Self {
        let verdicts = match hosts {
            HostSelection::All => mem::take(&mut self.verdicts),
            // The verdicts are cloned, because removing them would shift all later ones.
            HostSelection::Hosts(hosts) => hosts
                .iter()
                .filter_map(|host| self.find(host))
                .cloned()
                .collect(),
        };
        Self {
            verdicts,
            relays: mem::take(&mut self.relays),
            configuration: self.configuration.clone(),
            ..*self
        }
    }

    /// Replaces the verdicts of `hosts` with those in `newer`.
    pub(super) fn merge(&mut self, newer: Self, hosts: &HostSelection) {
        let HostSelection::Hosts(hosts) = hosts else {
            *self = newer;
            return;
        };

        self.at = newer.at;
        self.configuration = newer.configuration;
        self.relays = newer.relays;
        let mut newer = newer.verdicts.into_iter().peekable();
        for host in hosts {
            let verdict = newer.next_if(|verdict| verdict.host.pattern == *host);
            match (self.position(host), verdict) {
                (Ok(position), Some(verdict)) => self.verdicts[position] = verdict,
                (Ok(position), None) => drop(self.verdicts.remove(position)),
                (Err(position), Some(verdict)) => self.verdicts.insert(position, verdict),
                (Err(_), None) => {}
            }
        }
    }

    /// Gives all hosts the current versions of their listeners. Each change of a route replaces its
    /// listener, and the other hosts would keep all those versions in memory.
    pub(super) fn follow_listeners(&mut self) {
        let listeners = self.configuration.snapshot.gateways.listeners();
        let current = listeners.map(|it| (&*it.id, it)).collect();
        for verdict in &mut self.verdicts {
            verdict.host.follow_listeners(&current);
        }
    }

    /// Checks `hosts` and all relayed ports, and returns a report with only those.
    #[must_use]
    pub(super) fn check_hosts(
        &self,
        configuration: Arc<Configuration>,
        hosts: &HostSelection,
        history: &TrafficHistory,
        onsets: &Onsets,
        rotations: &Rotations,
        now: Timestamp,
    ) -> Self {
        let mut checks = HostChecks::new(&configuration, now);
        let mut pool = ProblemPool {
            onsets,
            known: HashMap::default(),
        };

        let mut relays = relays(&configuration.snapshot);
        for relay in &mut relays {
            let mut problems = checks.check_relay(relay);
            checks.blame_clock(&mut problems);
            checks.add_causes(None, &mut problems, |problem| pool.onset(problem));
            relay.problems = pool.intern(problems);
        }

        // With the same configuration, the hosts need not be collected from the snapshot again. An
        // empty report has none to reuse, as before the first check.
        let is_unchanged = Arc::ptr_eq(&self.configuration, &configuration);
        let hosts = if !self.verdicts.is_empty() && is_unchanged {
            self.verdicts
                .iter()
                .map(|verdict| verdict.host.clone())
                .collect()
        } else {
            intended_hosts(&configuration, hosts)
        };

        let mut earlier = self.in_order();
        let verdicts = hosts.into_iter().map(|host| {
            let previous = earlier(&host.pattern);
            evaluate_host(
                host,
                previous,
                &mut checks,
                &mut pool,
                history,
                rotations,
                now,
            )
        });

        Self {
            at: now,
            verdicts: verdicts.collect(),
            relays,
            configuration: configuration.clone(),
            is_partial: false,
        }
    }

    /// Records the rotations since `before`, and the hosts whose clients reject a new certificate.
    /// `rotations` is only cloned if it changes.
    pub(super) fn update_rotations(
        &self,
        before: &Self,
        history: &TrafficHistory,
        rotations: &mut Arc<Rotations>,
    ) {
        let mut earlier = before.in_order();
        for HostVerdict {
            host,
            presented,
            problems,
            ..
        } in &self.verdicts
        {
            let old = earlier(&host.pattern).map(|old| &*old.presented);

            // A new host has no earlier certificates, so nothing has been rotated.
            if let Some(old) = old
                && ids(old).ne(ids(presented))
            {
                Arc::make_mut(rotations).record(&host.pattern, [old, presented], history, self.at);
            }

            // The time is recorded so that the rejections still explain failed handshakes for a
            // while after they end.
            if problems
                .iter()
                .any(|problem| problem.reason == Reason::CertificateRejected)
            {
                Arc::make_mut(rotations).set_rejected(&host.pattern, self.at);
            }
        }

        if rotations.needs_pruning(self.at) {
            Arc::make_mut(rotations).prune(self.at);
        }
    }

    pub fn find(&self, host: &HostPattern) -> Option<&HostVerdict> {
        self.verdicts.get(self.position(host).ok()?)
    }

    fn position(&self, host: &HostPattern) -> Result<usize, usize> {
        self.verdicts
            .binary_search_by(|verdict| verdict.host.pattern.cmp(host))
    }

    pub(super) fn has_problems(&self) -> bool {
        self.verdicts.iter().any(|it| !it.problems.is_empty())
            || self.relays.iter().any(|it| !it.problems.is_empty())
    }

    /// Returns a lookup that is faster than [`find`](Self::find), but must be called with hosts in
    /// ascending order.
    pub fn in_order<'a>(&'a self) -> impl FnMut(&HostPattern) -> Option<&'a HostVerdict> {
        let mut rest = self.verdicts.iter().peekable();
        move |host| {
            while rest
                .next_if(|verdict| verdict.host.pattern < *host)
                .is_some()
            {}
            rest.next_if(|verdict| verdict.host.pattern == *host)
        }
    }

    pub fn onsets(&self) -> Onsets {
        let problems = self.verdicts.iter().flat_map(|verdict| &verdict.problems);
        let problems = problems.chain(self.relays.iter().flat_map(|relay| &relay.problems));
        let mut seen = HashSet::default();
        let distinct = problems.filter(|problem| seen.insert(Arc::as_ptr(problem)));
        distinct
            .map(|problem| (onset_key(problem), problem.since))
            .collect()
    }
}

fn ids(certificates: &[Arc<ServedCertificate>]) -> impl Iterator<Item = CertificateId> {
    certificates.iter().map(|certificate| id(certificate))
}

/// Evaluates one host: first its certificates, then its routes, and finally its traffic.
fn evaluate_host(
    host: ServedHost,
    previous: Option<&HostVerdict>,
    checks: &mut HostChecks,
    pool: &mut ProblemPool,
    history: &TrafficHistory,
    rotations: &Rotations,
    now: Timestamp,
) -> HostVerdict {
    let tls = checks.check_tls(&host);
    let presented = checks.presented(&host);

    // Rejections by real clients are listed before a mere warning from the gateway's own
    // certificate checks.
    let rejections = presented.iter().filter_map(|certificate| {
        checks.check_rejections(&host, tls.state, certificate, history, rotations)
    });
    let mut problems: Vec<_> = rejections.chain(tls.problem).collect();
    problems.extend(checks.check_removed(&host));
    problems.extend(checks.check_reach(&host));
    problems.extend(checks.check_requests(&host));
    checks.blame_clock(&mut problems);

    // A host without traffic has no successes to lose.
    let servers = servers_of(&host, &checks.configuration.snapshot);
    let previous_check = previous.map(|verdict| PreviousCheck {
        host: &verdict.host,
        presented: &verdict.presented,
        servers: verdict.servers,
        change: verdict.change.as_ref(),
        problems: &verdict.problems,
    });
    let change = previous_check
        .as_ref()
        .and_then(|it| RiskyChange::last(it, &host, &presented, servers, now));
    let change = change.filter(|_| {
        history.of(&host.pattern).is_some()
            || history.since_last_sample(&host) != TrafficSample::default()
    });
    let is_explained = |it: &ServingProblem| {
        it.state == ServingState::Fails || it.reason == Reason::CertificateRejected
    };
    if let (Some(change), Some(previous)) = (&change, &previous_check)
        && !problems.iter().any(is_explained)
        && let Some(lost) = checks.check_lost_successes(&host, change, previous, history)
    {
        problems.insert(0, lost);
    }

    // Traffic errors are a separate problem only if no known failure explains them. The explanation
    // outlasts the failure, because its errors stay in the recent traffic for a while.
    let mut explained_until = previous.map_or(Timestamp::EPOCH, |verdict| verdict.explained_until);
    // A later deadline can only come from a clock that was ahead.
    explained_until = explained_until.min(now + SETTLING_SECONDS);
    if problems
        .iter()
        .any(|problem| problem.state == ServingState::Fails)
    {
        explained_until = now + SETTLING_SECONDS;
    } else if now >= explained_until {
        let found = traffic_problem(checks, &host, tls.state, &problems, history, rotations, now);

        // Failures that ended before they were reported are dropped, so that a host does not become
        // degraded after it has been fixed.
        problems.extend(found.filter(|problem| !ended_unreported(problem, previous, history)));
    }
    checks.add_causes(Some(&host), &mut problems, |problem| pool.onset(problem));

    // Later checks can skip a healthy host until its certificate expires, unless it depends on a
    // server that can fail at any time.
    let is_steady = problems.is_empty()
        && change.is_none()
        && !host.routes.iter().any(ServedRoute::needs_external_server);
    let steady_until = if is_steady {
        tls.valid_until
    } else {
        Timestamp::MIN
    };

    let mut verdict = HostVerdict {
        host,
        tls: tls.state,
        certificate: tls.certificate,
        other_certificates: tls.other_certificates.into(),
        presented,
        problems: pool.intern(problems),
        change,
        servers,
        explained_until,
        steady_until,
        dependencies: SmallVec::new(),
    };
    verdict.dependencies = verdict.find_dependencies(checks.configuration);
    verdict
}

/// Returns whether the failures behind `problem` ended before they were reported. A host must not
/// become degraded after it has been fixed.
fn ended_unreported(
    problem: &ServingProblem,
    previous: Option<&HostVerdict>,
    history: &TrafficHistory,
) -> bool {
    let Some(previous) = previous else {
        return false;
    };
    matches!(
        problem.reason,
        Reason::ServerErrors | Reason::RequestsAbandoned
    ) && previous
        .problems
        .iter()
        .all(|known| known.reason != problem.reason)
        && history
            .of(&previous.host.pattern)
            .is_some_and(TrafficSeries::has_recovered)
}

/// Returns the worst of: server errors, abandoned requests, a slowdown, and failed handshakes that
/// no rejected certificate explains. On a tie, the first one wins.
fn traffic_problem(
    checks: &HostChecks,
    host: &ServedHost,
    tls: TlsState,
    known: &[ServingProblem],
    history: &TrafficHistory,
    rotations: &Rotations,
    now: Timestamp,
) -> Option<ServingProblem> {
    // A hung endpoint already explains why clients abandon their requests.
    let has_hung_endpoint = known.iter().any(|problem| problem.symptom == NO_RESPONSE);

    // Failed handshakes stay in the last minute of traffic for a while after the rejections end.
    let has_rejected_certificate = || {
        known
            .iter()
            .any(|problem| problem.reason == Reason::CertificateRejected)
            || rotations
                .of(&host.pattern)
                .is_some_and(|watched| now < watched.rejected_at + SETTLING_SECONDS)
    };

    let found = [
        checks.check_server_errors(host, history),
        checks
            .check_abandoned(host, history)
            .filter(|_| !has_hung_endpoint),
        checks.check_latency(host, history),
        checks
            .check_handshakes(host, tls, history)
            .filter(|_| !has_rejected_certificate()),
    ];
    found
        .into_iter()
        .flatten()
        .min_by_key(|problem| problem.state)
}

/// Lets the hosts in one report share equal problems, and backdates each problem to its onset.
struct ProblemPool<'a> {
    onsets: &'a Onsets,
    known: HashMap<ServingProblem, Arc<ServingProblem>>,
}

impl ProblemPool<'_> {
    fn onset(&self, problem: &ServingProblem) -> Timestamp {
        let known = self.onsets.get(&onset_key(problem));
        known.copied().unwrap_or(problem.since)
    }

    fn intern(&mut self, problems: Vec<ServingProblem>) -> Box<[Arc<ServingProblem>]> {
        by_cause(problems)
            .map(|problem| self.intern_one(problem))
            .collect()
    }

    fn intern_one(&mut self, problem: ServingProblem) -> Arc<ServingProblem> {
        let shared = self.known.entry(problem).or_insert_with_key(|problem| {
            let onset = self.onsets.get(&onset_key(problem));
            Arc::new(ServingProblem {
                since: onset.copied().unwrap_or(problem.since),
                ..problem.clone()
            })
        });
        shared.clone()
    }
}

/// Returns one problem per cause, worst first.
fn by_cause(mut problems: Vec<ServingProblem>) -> impl Iterator<Item = ServingProblem> {
    problems.sort_by_key(ServingProblem::rank);
    let mut causes = BTreeSet::new();
    problems.retain(|problem| causes.insert(problem.cause()));
    problems.into_iter()
}

fn onset_key(problem: &ServingProblem) -> String {
    format!(
        "{} {}",
        u8::from(problem.state == ServingState::Fails),
        problem.cause()
    )
}

impl HostVerdict {
    pub fn state(&self) -> ServingState {
        self.problems
            .first()
            .map_or(ServingState::Works, |problem| problem.state)
    }

    /// Returns all certificates that the host presents to clients, worst first.
    pub fn certificates(&self) -> impl Iterator<Item = &Arc<ServedCertificate>> {
        self.certificate.iter().chain(&self.other_certificates)
    }

    /// Returns the objects that the host depends on.
    pub fn objects(&self, configuration: &Configuration) -> BTreeSet<ObjectRef> {
        let routes = self.host.routes.iter();
        let backends = routes.clone().filter_map(ServedRoute::backend);
        let listeners = self
            .host
            .tls_listeners
            .iter()
            .filter_map(|listener| configuration.inventory.listener(&listener.id));
        routes
            .map(ServedRoute::owner)
            .chain(backends.map(|key| ObjectRef::new(Kind::Service, &key.service)))
            .chain(listeners.map(|listener| listener.owner.clone()))
            .chain(
                self.problems
                    .iter()
                    .filter_map(|problem| problem.object.clone()),
            )
            .chain(
                self.certificates()
                    .filter_map(|certificate| secret_of(certificate)),
            )
            .collect()
    }

    /// Returns the host's own objects, and the Services that authenticate for its routes or stand by
    /// for them, because their endpoints also decide whether the host works.
    fn find_dependencies(&self, configuration: &Configuration) -> SmallVec<ObjectHash, 4> {
        let mut objects = self.objects(configuration);
        for served in &self.host.routes {
            let filters = served.route.policy.auth_filters.as_deref();
            let keys = filters.into_iter().flatten().map(|it| &it.cluster);
            let keys = keys.chain(&served.route.fallback);
            objects.extend(keys.map(|key| ObjectRef::new(Kind::Service, &key.service)));
        }
        objects.iter().map(hash_of).collect()
    }

    /// Returns the errors and warnings about the host's objects that are not already among its
    /// problems.
    pub fn other_diagnostics<'a>(
        &'a self,
        configuration: &'a Configuration,
    ) -> impl Iterator<Item = &'a Diagnostic> {
        let all = self
            .objects(configuration)
            .into_iter()
            .flat_map(|object| configuration.about(&object));
        all.filter(|diagnostic| {
            diagnostic.severity > Severity::Info
                && self
                    .problems
                    .iter()
                    .all(|problem| problem.reason != diagnostic.reason)
        })
    }
}
