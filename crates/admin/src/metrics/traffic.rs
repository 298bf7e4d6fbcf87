//! Metrics of requests by route, and of connections and handshakes by worker.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::counter::Counter;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_telemetry::handshake_failures::FailureKey;
use portcullis_telemetry::histogram::Histogram;
use portcullis_telemetry::overload::Shedding;
use portcullis_telemetry::route_stats::Counters;
use portcullis_telemetry::route_stats::nginx::{Measure, Series};
use portcullis_telemetry::worker_stats::{Gauge, Relayed, WorkerStats};

use super::exposition::{Distribution, Exposition};
use super::families::{self as family, Family};
use super::host_label;
use crate::sum_by_key;

/// Labels of the request metrics. Routes with equal labels, such as an exact path and a prefix, are added up, because a
/// series must not occur twice.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RouteLabels<'a> {
    host: String,
    path: &'a str,
    namespace: &'a str,
    ingress: &'a str,
    service: &'a str,
    /// Backend of a canary in the format of ingress-nginx; empty for the main backend.
    canary: String,
}

impl<'a> RouteLabels<'a> {
    fn of(route: &'a Route) -> Self {
        let service = match &route.action {
            RouteAction::Forward(cluster) => &*cluster.service.name,
            _ => "",
        };
        Self {
            host: host_label(&route.host),
            path: &route.path,
            namespace: &route.owner.namespace,
            ingress: &route.owner.name,
            service,
            canary: String::new(),
        }
    }

    fn of_canary(route: &'a Route) -> Self {
        let canary = match &route.action {
            RouteAction::Forward(cluster) => cluster.upstream_name(),
            _ => String::new(),
        };
        Self {
            canary,
            ..Self::of(route)
        }
    }

    /// Requests that match no route.
    fn unrouted() -> Self {
        let host = "_unknown".into();
        Self {
            host,
            path: "",
            namespace: "",
            ingress: "",
            service: "",
            canary: String::new(),
        }
    }

    /// In the order of the family's labels.
    fn values(&self) -> [&str; 6] {
        [
            self.path,
            self.namespace,
            self.ingress,
            self.service,
            &self.canary,
            &self.host,
        ]
    }
}

type Traffic<'a> = BTreeMap<RouteLabels<'a>, Vec<&'a Counters>>;

/// Selects one histogram of a route.
type Pick = fn(&Counters) -> &Histogram;

pub(super) fn requests(out: &mut Exposition, snapshot: &Snapshot, workers: &[Arc<WorkerStats>]) {
    let mut traffic = Traffic::new();
    let settings = &snapshot.settings;
    let as_nginx = settings.has_nginx_metrics();
    let unmatched = crate::hosts(snapshot).filter_map(|host| host.unmatched.as_deref());
    let routes = crate::routes(snapshot).chain(unmatched).flat_map(|route| {
        let canary = route.canary.as_ref().map(|canary| &*canary.route);
        let labels = canary.map(|canary| {
            let service = RouteLabels::of(if as_nginx { route } else { canary }).service;
            (
                canary,
                RouteLabels {
                    service,
                    ..RouteLabels::of_canary(canary)
                },
            )
        });
        std::iter::once((route, RouteLabels::of(route))).chain(labels)
    });
    for (route, mut labels) in routes.filter(|(route, _)| route.stats.counters().next().is_some()) {
        if as_nginx && !settings.metrics_per_host {
            labels.host.clear();
        }
        let same = traffic.entry(labels).or_default();
        for counters in route.stats.counters() {
            if !same.iter().any(|known| std::ptr::eq(*known, counters)) {
                same.push(counters);
            }
        }
    }
    let unrouted: Vec<_> = workers
        .iter()
        .flat_map(|worker| worker.unrouted.counters())
        .collect();
    if !unrouted.is_empty() && (!as_nginx || settings.metrics_per_undefined_host) {
        traffic.insert(RouteLabels::unrouted(), unrouted);
    }

    let excluded = &settings.exclude_socket_metrics;
    let is_wanted = |family: &Family| {
        let short = family.name.strip_prefix("nginx_ingress_controller_");
        !excluded
            .iter()
            .any(|name| name == family.name || Some(name.as_str()) == short)
    };
    let by_class = as_nginx && settings.report_status_classes;
    if is_wanted(&family::REQUESTS) {
        counts(out, &traffic, by_class);
    }
    if is_wanted(&family::CONNECT_DURATION) {
        connect_durations(out, &traffic);
    }
    if as_nginx {
        let wanted = NGINX_HISTOGRAMS
            .into_iter()
            .filter(|(family, ..)| is_wanted(family));
        return wanted.for_each(|histogram| nginx_histograms(out, histogram, &traffic, by_class));
    }
    let all: [(&Family, f64, Pick); 5] = [
        (&family::REQUEST_DURATION, MICROSECONDS, |c| {
            &c.request_duration
        }),
        (&family::RESPONSE_DURATION, MICROSECONDS, |c| {
            &c.response_duration
        }),
        (&family::HEADER_DURATION, MICROSECONDS, |c| {
            &c.response_duration
        }),
        (&family::REQUEST_SIZE, BYTES, |c| &c.request_size),
        (&family::RESPONSE_SIZE, BYTES, |c| &c.response_size),
    ];
    for (family, per, pick) in all.into_iter().filter(|(family, ..)| is_wanted(family)) {
        histograms(out, family, &traffic, per, pick);
    }
}

/// A family, the divisor to its unit, and its values.
type NginxHistogram = (&'static Family, f64, Measure);

static NGINX_HISTOGRAMS: [NginxHistogram; 6] = [
    (
        &family::REQUEST_DURATION,
        MICROSECONDS,
        Measure::RequestDuration,
    ),
    (
        &family::RESPONSE_DURATION,
        MICROSECONDS,
        Measure::ResponseDuration,
    ),
    (
        &family::HEADER_DURATION,
        MICROSECONDS,
        Measure::HeaderDuration,
    ),
    (&family::REQUEST_SIZE, BYTES, Measure::RequestSize),
    (&family::RESPONSE_SIZE, BYTES, Measure::ResponseSize),
    (&family::BYTES_SENT, BYTES, Measure::BytesSent),
];

fn nginx_histograms(
    out: &mut Exposition,
    (family, per, measure): NginxHistogram,
    traffic: &Traffic<'_>,
    by_class: bool,
) {
    let mut family = out.family(family);
    for (labels, counters) in traffic {
        let mut all: BTreeMap<_, Vec<&Series>> = BTreeMap::new();
        for (method, status, series) in counters.iter().flat_map(|counters| counters.series()) {
            all.entry((method, status_label(status, by_class)))
                .or_default()
                .push(series);
        }
        for ((method, status), series) in all {
            let distribution = total(series.iter().map(|series| series.read(measure)), per);
            family.distribution_by(&status, method, &labels.values(), &distribution);
        }
    }
}

fn status_label(mut status: String, by_class: bool) -> String {
    if by_class {
        status.replace_range(1.., "xx");
    }
    status
}

fn counts(out: &mut Exposition, traffic: &Traffic<'_>, by_class: bool) {
    let mut family = out.family(&family::REQUESTS);
    for (labels, counters) in traffic {
        let all = counters.iter().flat_map(|counters| counters.requests());
        let counts = sum_by_key(
            all.map(|(method, status, count)| ((method, status_label(status, by_class)), count)),
        );
        let [path, namespace, ingress, service, canary, host] = labels.values();
        for ((method, status), count) in counts {
            family.add(
                &[
                    &status, method, path, namespace, ingress, service, canary, host,
                ],
                count,
            );
        }
    }
}

/// As in nginx, requests on a reused connection count with a time of 0.
fn connect_durations(out: &mut Exposition, traffic: &Traffic<'_>) {
    let mut family = out.family(&family::CONNECT_DURATION);
    for (labels, counters) in traffic {
        let mut distribution = add_up(
            counters.iter().map(|counters| &counters.connect_duration),
            MICROSECONDS,
        );
        let reused: u64 = counters
            .iter()
            .map(|counters| counters.reused_connections())
            .sum();
        distribution
            .buckets
            .iter_mut()
            .for_each(|(_, count)| *count += reused);
        family.distribution(&labels.values(), &distribution);
    }
}

/// Divisors from the unit of a histogram to that of its metric family.
pub(super) const MICROSECONDS: f64 = 1e6;
const BYTES: f64 = 1.0;

fn histograms(
    out: &mut Exposition,
    family: &'static Family,
    traffic: &Traffic<'_>,
    per: f64,
    pick: Pick,
) {
    let mut family = out.family(family);
    for (labels, counters) in traffic {
        let distribution = add_up(counters.iter().map(|counters| pick(counters)), per);
        family.distribution(&labels.values(), &distribution);
    }
}

pub(super) fn add_up<'a>(
    histograms: impl Iterator<Item = &'a Histogram>,
    per: f64,
) -> Distribution {
    total(
        histograms.map(|histogram| (histogram.sum(), histogram.cumulative())),
        per,
    )
}

/// Adds up histograms with the same bounds, each as its sum and its cumulative counts.
#[allow(
    clippy::cast_precision_loss,
    reason = "rounding above 2^53 does not matter for metrics"
)]
fn total(
    histograms: impl Iterator<Item = (u64, impl Iterator<Item = (Option<u64>, u64)>)>,
    per: f64,
) -> Distribution {
    let mut total = Distribution::default();
    for (sum, counts) in histograms {
        let buckets = counts.map(|(bound, count)| {
            let bound = bound.map_or(f64::INFINITY, |bound| bound as f64 / per);
            (bound, count)
        });
        if total.buckets.is_empty() {
            total.buckets = buckets.collect()
        } else {
            total
                .buckets
                .iter_mut()
                .zip(buckets)
                .for_each(|(sum, (_, count))| sum.1 += count)
        }
        total.sum += sum as f64 / per;
    }
    total
}

pub(super) fn workers(out: &mut Exposition, workers: &[Arc<WorkerStats>]) {
    let counter =
        |pick: fn(&WorkerStats) -> &Counter| workers.iter().map(|w| pick(w).get()).sum::<u64>();
    let gauge =
        |pick: fn(&WorkerStats) -> &Gauge| workers.iter().map(|w| pick(w).get()).sum::<u64>();

    out.family(&family::CONNECTIONS)
        .add(&["active"], gauge(|w| &w.connections));
    out.family(&family::CONNECTIONS_TOTAL)
        .add(&["accepted"], counter(|w| &w.accepted));
    let mut family = out.family(&family::WORKER_CONNECTIONS);
    for (index, worker) in workers.iter().enumerate() {
        family.add(&[&index.to_string()], worker.connections.get());
    }

    out.family(&family::CONNECTIONS_EVICTED)
        .add(&[], counter(|w| &w.evicted));
    overload(out, workers);
    let mut family = out.family(&family::HTTP2_CLOSED);
    family.add(&["http2_flood"], counter(|w| &w.http2_closed.flood));
    family.add(&["http2_resets"], counter(|w| &w.http2_closed.resets));
    family.add(
        &["http2_header_timeout"],
        counter(|w| &w.http2_closed.header_timeout),
    );
    family.add(
        &["http2_protocol_error"],
        counter(|w| &w.http2_closed.protocol_error),
    );

    out.family(&family::HTTP3_CONNECTIONS)
        .add(&[], counter(|w| &w.quic.established));
    let mut family = out.family(&family::HTTP3_CLOSED);
    family.add(&["http3_flood"], counter(|w| &w.quic.closed_for_flood));
    family.add(&["http3_resets"], counter(|w| &w.quic.closed_for_resets));
    family.add(
        &["http3_protocol_error"],
        counter(|w| &w.quic.closed_for_protocol_error),
    );
    out.family(&family::QUIC_RETRIES)
        .add(&[], counter(|w| &w.quic.retries));
    let mut family = out.family(&family::QUIC_DROPPED);
    family.add(&["buffer_full"], counter(|w| &w.quic.dropped));
    family.add(&["misrouted"], counter(|w| &w.quic.misrouted));

    out.family(&family::REQUESTS_TOTAL)
        .add(&[], counter(|w| &w.requests));
    out.family(&family::REQUESTS_IN_FLIGHT)
        .add(&[], gauge(|w| &w.requests_in_flight));

    let failures = workers
        .iter()
        .flat_map(|worker| worker.handshakes_failed.iter());
    let mut family = out.family(&family::HANDSHAKES);
    family.add(&["full"], counter(|w| &w.handshakes_full));
    family.add(&["resumed"], counter(|w| &w.handshakes_resumed));
    family.add(&["failed"], failures.map(|(_, count)| count).sum::<u64>());
    out.family(&family::SNI_NO_MATCH)
        .add(&[], counter(|w| &w.sni_no_match));
    let mut family = out.family(&family::DEFAULT_CERTIFICATE);
    family.add(&["true"], counter(|w| &w.default_for_host));
    family.add(&["false"], counter(|w| &w.default_for_others));
    out.family(&family::HANDSHAKES_STAPLED)
        .add(&[], counter(|w| &w.handshakes_stapled));
    out.family(&family::HANDSHAKES_UNSTAPLED)
        .add(&[], counter(|w| &w.handshakes_unstapled));
    out.family(&family::MUST_STAPLE_UNSTAPLED)
        .add(&[], counter(|w| &w.must_staple_unstapled));
    out.family(&family::HANDSHAKES_IN_FLIGHT)
        .add(&[], gauge(|w| &w.handshakes));
    out.family(&family::TUNNELS_OPEN)
        .add(&[], gauge(|w| &w.tunnels.open));
    let mut family = out.family(&family::TUNNELS);
    family.add(&["opened"], counter(|w| &w.tunnels.opened));
    family.add(&["denied"], counter(|w| &w.tunnels.denied));
    family.add(&["refused"], counter(|w| &w.tunnels.refused));
    family.add(&["unavailable"], counter(|w| &w.tunnels.unavailable));
    type Pick = fn(&WorkerStats) -> &Relayed;
    let relayed: [(_, Pick); 3] = [
        ("tls", |worker| &worker.passed_through),
        ("tcp", |worker| &worker.tcp_services),
        ("udp", |worker| &worker.udp_services),
    ];
    let mut family = out.family(&family::RELAYED_OPEN);
    for (protocol, pick) in relayed {
        family.add(
            &[protocol],
            workers.iter().map(|w| pick(w).open.get()).sum::<u64>(),
        );
    }
    let mut family = out.family(&family::RELAYED);
    for (protocol, pick) in relayed {
        let sum = |result: fn(&Relayed) -> &Counter| {
            workers.iter().map(|w| result(pick(w)).get()).sum::<u64>()
        };
        family.add(&[protocol, "opened"], sum(|relayed| &relayed.opened));
        family.add(&[protocol, "denied"], sum(|relayed| &relayed.denied));
        family.add(
            &[protocol, "unavailable"],
            sum(|relayed| &relayed.unavailable),
        );
    }
    let mut family = out.family(&family::UDP_DROPPED);
    family.add(&["buffer_full"], counter(|w| &w.udp_dropped.buffer_full));
    family.add(&["queue_full"], counter(|w| &w.udp_dropped.queue_full));
    family.add(
        &["connection_limit"],
        counter(|w| &w.udp_dropped.connection_limit),
    );
    family.add(
        &["session_closed"],
        counter(|w| &w.udp_dropped.session_closed),
    );
    family.add(&["send_failed"], counter(|w| &w.udp_dropped.send_failed));
    out.family(&family::UPSTREAM_IDLE)
        .add(&[], gauge(|w| &w.upstream_idle));
    out.family(&family::PROXY_HEADERS_REFUSED)
        .add(&[], counter(|w| &w.proxy_headers_refused));
    out.family(&family::RESPONSES_BROKEN)
        .add(&[], counter(|w| &w.responses_broken));
    out.family(&family::PANICS).add(&[], counter(|w| &w.panics));
    let spans = workers.first().and_then(|worker| worker.spans.get());
    out.family(&family::SPANS_EXPORTED)
        .add(&[], spans.map_or(0, |spans| spans.exported.get()));
    out.family(&family::SPANS_DROPPED)
        .add(&[], spans.map_or(0, |spans| spans.dropped.get()));
}

pub(super) fn handshake_failures(out: &mut Exposition, series: &BTreeMap<FailureKey, u64>) {
    let mut family = out.family(&family::HANDSHAKE_FAILURES);
    for ((host, cause), count) in series {
        family.add(&[cause.reason(), cause.name(), &host.to_string()], count);
    }
}

fn overload(out: &mut Exposition, workers: &[Arc<WorkerStats>]) {
    let mut family = out.family(&family::LOAD_SHED);
    for action in Shedding::ALL {
        family.add(
            &[action.name()],
            workers
                .iter()
                .map(|worker| worker.overload.total(action))
                .sum::<u64>(),
        );
    }
    let memory = workers
        .first()
        .and_then(|worker| worker.overload.memory.get())
        .cloned()
        .unwrap_or_default();
    out.family(&family::MEMORY_LIMIT)
        .add(&[], memory.limit.get());
    let mut family = out.family(&family::MEMORY_USED);
    family.add(&["resident"], memory.resident.get());
    family.add(&["sockets"], memory.sockets.get());
    family.add(&["other_processes"], memory.other_processes.get());
}
