//! Recent traffic and errors of the gateway and of each host.

use std::collections::VecDeque;
use std::sync::Arc;

use ahash::HashMap;
use portcullis_base::clock::Timestamp;
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;
use portcullis_telemetry::host_events::{CertificateId, HandshakeCounts};
use portcullis_telemetry::worker_stats::WorkerStats;

use super::errors::RecentErrors;
use super::hosts::ServedHost;
use super::rejections::CertificateTraffic;
use super::series::{PER_MINUTE, SAMPLES, STEP, Totals, TrafficSample, TrafficSeries};

/// The samples behind the charts, and the errors that the workers have reported.
#[derive(Default)]
pub struct TrafficHistory {
    /// Time of the last sample.
    pub end: Timestamp,
    pub gateway: TrafficSeries,
    /// Open client connections, for each sample that was taken.
    pub connections: VecDeque<u64>,
    pub errors: RecentErrors,
    /// Only hosts that have had traffic. The values are boxed, because up to half of the map's
    /// slots are empty.
    hosts: HashMap<HostPattern, Box<HostHistory>>,
    unrouted: Totals,
    handshakes: HandshakeCounts,
}

#[derive(Default)]
struct HostHistory {
    /// The counters at the last sample.
    totals: Totals,
    /// Handshakes since the last sample.
    handshakes: HandshakeCounts,
    /// Freed after 15 minutes without traffic.
    series: Option<TrafficSeries>,
    /// Sorted by certificate.
    certificates: Vec<(CertificateId, CertificateTraffic)>,
    /// Set for each host that is sampled, so that the entries of deleted hosts can be removed.
    is_configured: bool,
}

const _: () = assert!(
    size_of::<(HostPattern, HostHistory)>() + size_of::<[TrafficSample; SAMPLES]>() <= 1300
);

impl TrafficHistory {
    pub fn new(now: Timestamp) -> Self {
        Self {
            end: now,
            ..Self::default()
        }
    }

    /// Returns the host's series, or `None` if it had no traffic in the last 15 minutes.
    pub fn of(&self, host: &HostPattern) -> Option<&TrafficSeries> {
        self.hosts.get(host)?.series.as_ref()
    }

    /// Returns the host's traffic in the step that has not ended yet.
    pub fn since_last_sample(&self, host: &ServedHost) -> TrafficSample {
        let known = self.hosts.get(&host.pattern);
        let mut totals = known.map(|it| it.totals).unwrap_or_default();
        let requests = totals.advance(Totals::of(host.counters()));
        TrafficSample::new(&requests, known.map(|it| it.handshakes).unwrap_or_default())
    }

    pub fn of_certificate(
        &self,
        host: &HostPattern,
        id: CertificateId,
    ) -> Option<&CertificateTraffic> {
        let host = self.hosts.get(host)?;
        host.certificates
            .get(host.position(id).ok()?)
            .map(|(_, traffic)| traffic)
    }

    /// Returns the hosts with errors or a slowdown in the last minute, or with failed handshakes
    /// since the last sample.
    pub(super) fn hosts_with_errors(&self) -> impl Iterator<Item = &HostPattern> {
        let has_errors = |host: &HostHistory| {
            host.handshakes.failed > 0
                || host.series.as_ref().is_some_and(|series| {
                    series.last_minute().errors() > 0 || series.slowdown().is_some()
                })
        };
        self.hosts
            .iter()
            .filter(move |(_, host)| has_errors(host))
            .map(|(pattern, _)| pattern)
    }

    /// Converts a count for the last minute to a rate. Just after startup, less than a minute has
    /// been sampled.
    pub fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.connections.len().clamp(1, PER_MINUTE) as f64 / f64::from(STEP)
    }

    /// Reads the events that the workers have handed over.
    pub fn collect(&mut self, workers: &[Arc<WorkerStats>], now: Timestamp) {
        for events in workers.iter().map(|worker| worker.host_events.take()) {
            self.errors.add(events.errors, now);
            for ((host, certificate), handshakes) in events.handshakes {
                self.hosts
                    .entry(host)
                    .or_default()
                    .add_handshakes(certificate, handshakes);
            }
        }
    }

    /// Ends a step by adding a sample to the gateway's series and to the series of each host with
    /// traffic.
    pub fn sample<'a>(
        &mut self,
        hosts: impl Iterator<Item = &'a ServedHost>,
        workers: &[Arc<WorkerStats>],
        now: Timestamp,
    ) {
        let unrouted = Totals::of(workers.iter().flat_map(|worker| worker.unrouted.counters()));
        let mut requests = self.unrouted.advance(unrouted);
        for host in hosts {
            let totals = Totals::of(host.counters());
            // A host that has never had traffic takes no memory. One that has a history is still
            // sampled, because its counters can return to zero when its routes change.
            if totals != Totals::default() || self.hosts.contains_key(&host.pattern) {
                let history = self.hosts.entry(host.pattern.clone()).or_default();
                requests.add(history.sample(totals));
            }
        }
        // Sampling sets the flag, so this removes the hosts that are no longer configured.
        self.hosts
            .retain(|_, host| std::mem::take(&mut host.is_configured));

        let before = std::mem::replace(&mut self.handshakes, total_handshakes(workers));
        let completed = self.handshakes.completed.wrapping_sub(before.completed);
        let failed = self.handshakes.failed.wrapping_sub(before.failed);
        self.gateway.push(TrafficSample::new(
            &requests,
            HandshakeCounts { completed, failed },
        ));

        if self.connections.len() == SAMPLES {
            self.connections.pop_front();
        }
        self.connections
            .push_back(workers.iter().map(|worker| worker.connections.get()).sum());
        self.end = now;
    }
}

impl HostHistory {
    fn position(&self, id: CertificateId) -> Result<usize, usize> {
        self.certificates.binary_search_by_key(&id, |(id, _)| *id)
    }

    fn add_handshakes(&mut self, certificate: Option<CertificateId>, handshakes: HandshakeCounts) {
        self.handshakes.add(handshakes);
        let Some(id) = certificate else { return };
        let position = self.position(id).unwrap_or_else(|position| {
            // Most hosts have one certificate.
            self.certificates.reserve_exact(1);
            self.certificates
                .insert(position, (id, CertificateTraffic::default()));
            position
        });
        if let Some((_, traffic)) = self.certificates.get_mut(position) {
            traffic.add(handshakes);
        }
    }

    /// Adds a sample, and returns the requests since the previous one.
    fn sample(&mut self, totals: Totals) -> Totals {
        let requests = self.totals.advance(totals);
        let sample = TrafficSample::new(&requests, std::mem::take(&mut self.handshakes));
        if sample != TrafficSample::default() || self.series.is_some() {
            self.series.get_or_insert_default().push(sample);
            self.series.take_if(|series| series.is_idle());
        }
        self.certificates
            .retain_mut(|(_, traffic)| traffic.end_step());
        self.is_configured = true;
        requests
    }
}

/// Sums the workers' handshakes. Leaves out connections that close before a ClientHello, such as
/// load balancer health checks.
fn total_handshakes(workers: &[Arc<WorkerStats>]) -> HandshakeCounts {
    let completed = workers
        .iter()
        .map(|worker| worker.handshakes_full.get() + worker.handshakes_resumed.get());
    let failures = workers
        .iter()
        .flat_map(|worker| worker.handshakes_failed.iter());
    let failed = failures
        .filter(|(cause, _)| *cause != HandshakeCause::Closed)
        .map(|(_, count)| count);
    HandshakeCounts {
        completed: completed.sum::<u64>() as u32,
        failed: failed.sum::<u64>() as u32,
    }
}
