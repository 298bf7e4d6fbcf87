//! Selection and ejection with simulated endpoints, a virtual clock and seeded randomness.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use http::HeaderValue;
use http::header::COOKIE;
use portcullis_base::clock::Timestamp;
use portcullis_base::fields::Fields;
use portcullis_settings::choices::LoadBalance;
use portcullis_snapshot::backends::affinity::Affinity;
use portcullis_snapshot::backends::clusters::ClusterMap;
use portcullis_snapshot::backends::clusters::balancing::{Balancing, ZoneHints};
use portcullis_snapshot::backends::endpoint_ejection::EjectionOutcome;

use super::*;
use crate::pipeline::prepare::affinity::AffinitySession;
use crate::pipeline::prepare::balancing::LoadPreference;
use crate::upstream::tests::cluster;

/// The outcome of an attempt, and its duration in milliseconds.
type Reply = (EjectionOutcome, u64);

const WORKS: Reply = (EjectionOutcome::Success, 5);
const HANGS: Reply = (EjectionOutcome::Failure, 1100);
const FAILS: Reply = (EjectionOutcome::Failure, 1);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mode {
    RoundRobin,
    ByLoad(LoadBalance),
    NewSessions,
    /// Requests with cookies, from this many client addresses.
    Pinned(u64),
}

const UNPINNED: [Mode; 4] = [
    Mode::RoundRobin,
    Mode::ByLoad(LoadBalance::Ewma),
    Mode::ByLoad(LoadBalance::LeastConnections),
    Mode::NewSessions,
];

#[derive(Clone, Copy, Debug)]
enum Load {
    PerSecond(u64),
    /// This many clients, each of which waits for its response and then for 50 ms.
    Clients(usize),
}

struct Simulation {
    load: Load,
    cluster: Cluster,
    mode: Mode,
    now: u64,
    requests: u64,
    /// Keyed by reply time and request number. A preference counts its request as in flight.
    open: BTreeMap<(u64, u64), Open>,
}

struct Open {
    at: usize,
    role: AttemptRole,
    outcome: EjectionOutcome,
    _preference: Option<Box<dyn Preference>>,
}

#[derive(Debug, Default)]
struct Counts {
    /// Indexed by endpoint position.
    served: [u32; 8],
    failed: u32,
}

fn address(at: usize) -> SocketAddr {
    ([192, 0, 2, at as u8], 80).into()
}

fn endpoints(count: usize) -> Vec<Endpoint> {
    (0..count).map(address).map(Endpoint::Address).collect()
}

fn map_of(cluster: Cluster) -> ClusterMap {
    let mut map = ClusterMap::default();
    map.0.insert(cluster.key.clone(), Arc::new(cluster));
    map
}

fn ejecting() -> Balancing {
    Balancing {
        ejects: true,
        ..Balancing::default()
    }
}

fn in_zone(local: &[usize]) -> Balancing {
    Balancing {
        hints: Some(ZoneHints::Followed {
            zone: "a".into(),
            local: local.into(),
        }),
        ..ejecting()
    }
}

fn session(cookie: Option<&str>) -> AffinitySession {
    let cookie = cookie.map(|cookie| (COOKIE, HeaderValue::from_str(cookie).unwrap()));
    AffinitySession::new(
        &Fields::from_iter(cookie),
        &Affinity::default(),
        false,
        false,
    )
}

/// All endpoints work, except the first `count`.
fn first(count: usize, reply: Reply) -> impl Fn(usize, u64) -> Reply {
    move |at, _| if at < count { reply } else { WORKS }
}

impl Simulation {
    fn new(count: usize, balancing: Balancing, mode: Mode, seed: u64) -> Self {
        fastrand::seed(seed);
        let cluster =
            cluster(&(0..count).map(address).collect::<Vec<_>>()).with_balancing(balancing);
        Self {
            load: Load::PerSecond(50),
            cluster,
            mode,
            now: 0,
            requests: 0,
            open: BTreeMap::new(),
        }
    }

    /// `reply` gets the position of the endpoint and the number of the request.
    fn run(&mut self, seconds: u64, reply: impl Fn(usize, u64) -> Reply) -> Counts {
        let mut counts = Counts::default();
        let end = self.now + seconds * 1000;
        while self.now < end {
            self.now = match self.load {
                Load::PerSecond(rate) => self.now + 1000 / rate,
                Load::Clients(count) if self.open.len() < count => self.now,
                Load::Clients(_) => self.open.keys().next().unwrap().0,
            };
            self.requests += 1;
            self.deliver_replies();
            let preference: Option<Box<dyn Preference>> = match self.mode {
                Mode::RoundRobin => None,
                Mode::ByLoad(algorithm) => Some(LoadPreference::new(algorithm).unwrap()),
                Mode::NewSessions => Some(Box::new(session(None))),
                Mode::Pinned(_) => Some(Box::new(session(Some(&self.cookie())))),
            };
            let choice = AttemptHistory::default().next_by(
                &|| Moment(self.now),
                &self.cluster,
                preference.as_deref(),
            );
            let EndpointChoice { at, role, .. } = choice.unwrap();
            let (outcome, duration) = reply(at, self.requests);
            counts.served[at] += 1;
            counts.failed += u32::from(outcome != EjectionOutcome::Success);
            let open = Open {
                at,
                role,
                outcome,
                _preference: preference,
            };
            let pause = if matches!(self.load, Load::Clients(_)) {
                50
            } else {
                0
            };
            self.open
                .insert((self.now + duration + pause, self.requests), open);
        }
        counts
    }

    fn deliver_replies(&mut self) {
        while let Some(entry) = self
            .open
            .first_entry()
            .filter(|entry| entry.key().0 <= self.now)
        {
            let (
                (time, request),
                Open {
                    at, role, outcome, ..
                },
            ) = entry.remove_entry();
            let client = || {
                if let Mode::Pinned(clients) = self.mode {
                    request % clients
                } else {
                    0
                }
            };
            self.cluster.record(at, role, outcome, client, Moment(time));
        }
    }

    /// The sessions of successive requests belong to successive endpoints.
    fn cookie(&self) -> String {
        let home = self.requests as usize % self.cluster.endpoints.len();
        let key = (0..)
            .find(|key| self.cluster.first_for(*key, |_| true) == Some(home))
            .unwrap();
        format!("INGRESSCOOKIE={key:016x}00000000")
    }

    fn ejected(&self) -> Vec<usize> {
        let is_ejected = |at: &usize| self.cluster.health(*at).unwrap().ejection.is_ejected();
        (0..self.cluster.endpoints.len())
            .filter(is_ejected)
            .collect()
    }
}

#[test]
fn one_broken_endpoint_causes_few_failures_after_ten_seconds() {
    for mode in UNPINNED.into_iter().chain([Mode::Pinned(31)]) {
        for (seed, reply) in (0..6).zip([HANGS, FAILS].into_iter().cycle()) {
            let mut simulation = Simulation::new(4, ejecting(), mode, seed);
            simulation.run(9, first(1, reply));
            let Counts { failed, .. } = simulation.run(30, first(1, reply));
            assert!(
                failed * 100 < 30 * 50,
                "{mode:?} {reply:?} {seed}: {failed}"
            );
        }
    }
}

/// The table in ADR 63. Each row has the mean of 40 runs.
#[test]
fn a_light_load_delays_the_verdict() {
    let least = Mode::ByLoad(LoadBalance::LeastConnections);
    let rows = [
        (Load::PerSecond(20), Mode::RoundRobin),
        (Load::PerSecond(20), least),
        (Load::PerSecond(10), Mode::RoundRobin),
        (Load::Clients(2), Mode::RoundRobin),
        (Load::Clients(1), Mode::RoundRobin),
        (Load::PerSecond(8), Mode::RoundRobin),
        (Load::PerSecond(5), Mode::RoundRobin),
        (Load::PerSecond(2), Mode::RoundRobin),
    ];
    let measured = rows.map(|(load, mode)| {
        let (mut seconds, mut failed, mut sent) = (0_u64, 0_u32, 0_u32);
        for seed in 0..40 {
            let mut simulation = Simulation {
                load,
                ..Simulation::new(4, ejecting(), mode, seed)
            };
            let mut verdict = None;
            while simulation.now < 70_000 {
                let is_counted = simulation.now >= 10_000;
                let counts = simulation.run(1, first(1, HANGS));
                if is_counted {
                    failed += counts.failed;
                    sent += counts.served.iter().sum::<u32>();
                }
                verdict = verdict.or((simulation.ejected() == [0]).then_some(simulation.now));
            }
            seconds += verdict.unwrap_or(simulation.now) / 1000;
        }
        (seconds.div_ceil(40), (failed * 1000).div_ceil(sent))
    });
    // Seconds to the verdict, and failures per thousand requests in the minute after the tenth
    // second.
    let stated = [
        (7, 3),
        (16, 5),
        (9, 5),
        (9, 3),
        (17, 6),
        (11, 8),
        (16, 17),
        (35, 70),
    ];
    let holds = measured
        .iter()
        .zip(stated)
        .all(|(is, stated)| is.0 <= stated.0 && is.1 <= stated.1);
    assert!(holds, "{measured:?}");
}

#[test]
fn contrary_result_blocks_short_comparison_for_ten_minutes() {
    for (later, expected) in [(599_000, false), (600_000, true)] {
        let cluster = Simulation::new(4, ejecting(), Mode::RoundRobin, 0).cluster;
        let record = |count, at, role, outcome, now| {
            (0..count).any(|_| {
                cluster
                    .record(at, role, outcome, || 0, Moment(now))
                    .is_some()
            })
        };
        record(3, 1, AttemptRole::Ordinary, EjectionOutcome::Failure, 0);
        record(
            1,
            2,
            AttemptRole::Control { suspect: 1 },
            EjectionOutcome::Failure,
            0,
        );
        record(3, 0, AttemptRole::Ordinary, EjectionOutcome::Failure, later);
        record(
            4,
            3,
            AttemptRole::Control { suspect: 0 },
            EjectionOutcome::Success,
            later,
        );
        assert!(!record(
            4,
            0,
            AttemptRole::Sample,
            EjectionOutcome::Failure,
            later
        ));
        assert_eq!(
            record(1, 0, AttemptRole::Sample, EjectionOutcome::Failure, later),
            expected
        );
    }
}

#[test]
fn unejectable_suspect_loses_zone_preference() {
    for mode in [
        Mode::RoundRobin,
        Mode::ByLoad(LoadBalance::LeastConnections),
        Mode::NewSessions,
    ] {
        for (all, local, reply) in [(5, 3, HANGS), (5, 3, FAILS), (3, 2, HANGS)] {
            let local = &[0, 1, 2][..local];
            let mut simulation = Simulation::new(all, in_zone(local), mode, 0);
            simulation.run(20, first(local.len(), reply));
            let Counts { failed, .. } = simulation.run(20, first(local.len(), reply));
            assert!(
                failed as usize <= 1000 / all + 50,
                "{mode:?} {all} {reply:?}: {failed}"
            );
            assert!(
                simulation.cluster.has_lost_zone(),
                "{mode:?} {all} {reply:?}"
            );
            simulation.run(90, |_, _| WORKS);
            assert_eq!(
                simulation.run(2, |_, _| WORKS).served[local.len()..all]
                    .iter()
                    .sum::<u32>(),
                0
            );
        }
    }
}

#[test]
fn recovered_endpoint_returns_when_its_last_peer_fails() {
    for mode in [
        Mode::RoundRobin,
        Mode::ByLoad(LoadBalance::LeastConnections),
        Mode::NewSessions,
        Mode::Pinned(31),
    ] {
        for balancing in [ejecting(), in_zone(&[0]), in_zone(&[1])] {
            let mut simulation = Simulation::new(2, ejecting(), mode, 0);
            simulation.run(38, first(1, FAILS));
            assert_eq!(simulation.ejected(), [0], "{mode:?}");
            simulation.cluster.balancing = balancing;
            let Counts { failed, .. } =
                simulation.run(10, |at, _| if at == 1 { FAILS } else { WORKS });
            assert!(
                failed < 250 && !simulation.ejected().contains(&0),
                "{mode:?}: {failed}"
            );
        }
    }
}

#[test]
fn unejectable_suspect_gets_no_diverted_requests() {
    let mut simulation = Simulation::new(4, ejecting(), Mode::RoundRobin, 0);
    simulation.run(38, first(2, FAILS));
    let Counts { failed, .. } = simulation.run(10, |at, _| if at == 2 { FAILS } else { WORKS });
    assert!(failed <= 500 / 4 + 3, "{failed}");
}

#[test]
fn an_ejected_endpoint_gets_single_requests_until_it_works() {
    let mut simulation = Simulation::new(4, ejecting(), Mode::RoundRobin, 0);
    simulation.run(9, first(1, HANGS));
    assert_eq!(
        simulation.run(80, first(1, HANGS)).served[0],
        3,
        "after 10, 20 and 40 s"
    );
    assert_eq!(
        (simulation.ejected(), simulation.cluster.failures.get()),
        (vec![0], 1)
    );
    simulation.run(80, |_, _| WORKS);
    assert_eq!(simulation.run(2, |_, _| WORKS).served[..4], [25; 4]);
}

#[test]
fn an_endpoint_that_fails_half_of_its_requests_is_ejected() {
    let mut simulation = Simulation::new(4, ejecting(), Mode::RoundRobin, 0);
    simulation.run(60, |at, _| {
        if at == 0 && fastrand::bool() {
            FAILS
        } else {
            WORKS
        }
    });
    assert!(simulation.cluster.failures.get() > 0);
}

#[test]
fn a_service_whose_endpoints_all_fail_loses_none() {
    for mode in UNPINNED.into_iter().chain([Mode::Pinned(31)]) {
        for others in [
            FAILS,
            HANGS,
            (EjectionOutcome::Failure, 60_000),
            (EjectionOutcome::ServerError, 1),
        ] {
            let mut simulation = Simulation::new(4, ejecting(), mode, 0);
            simulation.run(30, |at, _| if at == 0 { FAILS } else { others });
            assert_eq!(simulation.cluster.failures.get(), 0, "{mode:?} {others:?}");
        }
    }
}

#[test]
fn at_most_half_of_the_endpoints_are_ejected() {
    let mut simulation = Simulation::new(5, ejecting(), Mode::RoundRobin, 0);
    simulation.run(60, first(4, FAILS));
    assert_eq!(
        (
            simulation.ejected().len(),
            simulation.cluster.failures.get()
        ),
        (2, 2)
    );

    let mut simulation = Simulation::new(4, ejecting(), Mode::RoundRobin, 0);
    simulation
        .cluster
        .health(3)
        .unwrap()
        .check_failed(Timestamp::EPOCH);
    simulation.run(60, first(2, FAILS));
    assert_eq!(simulation.ejected().len(), 1, "unhealthy endpoints count");
}

#[test]
fn ejections_outlast_changes_and_restarts_within_the_limit() {
    let mut simulation = Simulation::new(4, ejecting(), Mode::RoundRobin, 0);
    simulation.run(30, first(2, FAILS));
    let saved = map_of(simulation.cluster.with_endpoints(endpoints(4), None)).save_state();
    for (count, balancing, expected) in [
        (5, ejecting(), 2),
        (3, ejecting(), 1),
        (1, ejecting(), 0),
        (4, Balancing::default(), 0),
    ] {
        let changed = simulation
            .cluster
            .with_endpoints(endpoints(count), None)
            .with_balancing(balancing.clone());
        assert_eq!(changed.failing().count(), expected, "{count}");
        let restarted = map_of(Simulation::new(count, balancing, Mode::RoundRobin, 0).cluster);
        restarted.restore_state(&saved, Duration::ZERO, |_, _| None);
        assert_eq!(
            restarted.get(&changed.key).unwrap().failing().count(),
            expected,
            "{count}"
        );
    }
}

/// With round robin, each fourth request reaches the same endpoint.
#[test]
fn requests_that_fail_everywhere_eject_no_endpoint() {
    for mode in UNPINNED.into_iter().chain([Mode::Pinned(31)]) {
        for (period, reply) in [(2, HANGS), (4, HANGS), (4, FAILS)] {
            let mut simulation = Simulation::new(4, ejecting(), mode, period);
            simulation.run(
                60,
                |_, request| if request % period == 0 { reply } else { WORKS },
            );
            assert_eq!(
                simulation.cluster.failures.get(),
                0,
                "{mode:?} {period} {reply:?}"
            );
        }
    }
}

/// A request can fail because of its session, which only one endpoint has.
#[test]
fn a_few_clients_with_cookies_move_no_session() {
    let mut simulation = Simulation::new(4, ejecting(), Mode::Pinned(3), 0);
    assert_eq!(simulation.run(60, first(1, HANGS)).served[..4], [750; 4]);
}

#[test]
fn relayed_connections_are_not_probes() {
    let mut simulation = Simulation::new(2, ejecting(), Mode::RoundRobin, 0);
    simulation.run(5, first(1, FAILS));
    let next = |mut attempts: AttemptHistory, seconds: u64| {
        let choice = attempts
            .next_by(&|| Moment(seconds * 1000), &simulation.cluster, None)
            .unwrap();
        (choice.at, choice.role)
    };
    assert_eq!(
        [(); 2].map(|()| next(AttemptHistory::relayed(), 6)),
        [(1, AttemptRole::Ordinary); 2]
    );
    assert!(
        [(); 2]
            .map(|()| next(AttemptHistory::relayed(), 20))
            .contains(&(0, AttemptRole::Ordinary))
    );
    assert!(
        [(); 2]
            .map(|()| next(AttemptHistory::default(), 20))
            .contains(&(0, AttemptRole::Probe))
    );
}

#[test]
fn a_new_endpoint_starts_slowly() {
    let balancing = Balancing {
        slow_start: Some(Duration::from_secs(60)),
        ..ejecting()
    };
    for mode in UNPINNED.into_iter().chain([Mode::Pinned(1)]) {
        let mut simulation = Simulation::new(1, balancing.clone(), mode, 0);
        simulation.cluster = simulation
            .cluster
            .with_endpoints(endpoints(2), None)
            .with_balancing(balancing.clone());
        // A full share is 500 requests. In the middle of these periods it is at 25 %, 55 %, 85 %
        // and 100 %.
        let expected = if mode == Mode::Pinned(1) {
            [500; 4]
        } else {
            [125, 275, 425, 500]
        };
        for expected in expected {
            let served = simulation.run(20, |_, _| WORKS).served[1];
            assert!(
                served.abs_diff(expected) < 60,
                "{mode:?}: {served} instead of {expected}"
            );
        }
        assert!(simulation.cluster.health(1).unwrap().is_ordinary());
    }
}

#[test]
fn requests_stay_in_a_zone_with_a_healthy_endpoint() {
    for mode in UNPINNED {
        let mut simulation = Simulation::new(6, in_zone(&[0, 1]), mode, 0);
        let run = |simulation: &mut Simulation, broken| {
            simulation.run(90, first(broken, FAILS));
            let served = simulation.run(4, first(broken, FAILS)).served;
            (0..6).filter(|at| served[*at] > 3).collect::<Vec<_>>()
        };
        assert_eq!(run(&mut simulation, 0), [0, 1], "{mode:?}");
        assert_eq!(run(&mut simulation, 1), [1], "{mode:?}");
        assert_eq!(simulation.cluster.cross_zone.get(), 0, "{mode:?}");
        assert_eq!(run(&mut simulation, 3), [3, 4, 5], "{mode:?}");
        assert!(simulation.cluster.cross_zone.get() > 4000, "{mode:?}");
        assert_eq!(run(&mut simulation, 0), [0, 1], "{mode:?}");
        assert!(simulation.ejected().is_empty(), "{mode:?}");
    }
}

#[test]
fn a_retry_is_not_spent_on_another_unreachable_endpoint() {
    for balancing in [ejecting(), in_zone(&[0, 1, 2])] {
        let cluster = Simulation::new(6, balancing, Mode::RoundRobin, 0).cluster;
        (0..3).for_each(|at| {
            assert!(cluster.health(at).unwrap().connect_failed(
                ConnectPermit::HEALTHY,
                Moment(0),
                Timestamp::EPOCH
            ))
        });
        let mut tried = AttemptHistory {
            last: Some(0),
            ..AttemptHistory::default()
        };
        let after_pause = || Moment(60_000);
        assert!(tried.next_by(&after_pause, &cluster, None).unwrap().at >= 3);
    }
}

#[test]
fn a_recovered_endpoint_starts_slowly() {
    let balancing = Balancing {
        slow_start: Some(Duration::from_secs(60)),
        ..ejecting()
    };
    let cluster = Simulation::new(3, balancing, Mode::RoundRobin, 0).cluster;
    let [checked, reached] = [0, 1].map(|at| cluster.health(at).unwrap());
    assert!(checked.check_failed(Timestamp::EPOCH) && checked.check_passed());
    assert!(
        reached.connect_failed(ConnectPermit::HEALTHY, Moment(0), Timestamp::EPOCH)
            && reached.connected()
    );
    assert_eq!(cluster.starting().collect::<Vec<_>>(), [0, 1]);
}

#[test]
fn retries_leave_the_zone_last() {
    let simulation = Simulation::new(4, in_zone(&[1, 3]), Mode::RoundRobin, 0);
    let mut tried = AttemptHistory::default();
    let order = [(); 4].map(|()| tried.next(&simulation.cluster, None).unwrap().at);
    assert!(matches!(order, [1, 3, 0, 2] | [1, 3, 2, 0]), "{order:?}");
}

#[test]
fn session_keeps_its_first_zone_across_replicas() {
    let [here, there] =
        [0, 1].map(|at| Simulation::new(40, in_zone(&[at]), Mode::NewSessions, 0).cluster);
    for _ in 0..20 {
        let new = session(None);
        assert_eq!(
            AttemptHistory::default()
                .next(&here, Some(&new))
                .unwrap()
                .at,
            0
        );
        let cookie = new.field_value(&here, &Affinity::default(), "/").unwrap();
        let known = session(cookie.to_str().unwrap().split(';').next());
        assert_eq!(
            AttemptHistory::default()
                .next(&there, Some(&known))
                .unwrap()
                .at,
            0
        );
    }
}
