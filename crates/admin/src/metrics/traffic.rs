//! Metrics of requests by route.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_snapshot::Snapshot;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_telemetry::histogram::Histogram;
use portcullis_telemetry::route_stats::RouteCounters;
use portcullis_telemetry::route_stats::nginx::{NginxMeasure, NginxSeries};
use portcullis_telemetry::worker_stats::WorkerStats;

use super::exposition::{Distribution, Exposition};
use super::families::{self as family, Family};
use super::host_label;
use crate::sum_by_key;

/// The labels of the request metrics. Routes with equal labels, such as an exact path and a prefix,
/// are summed, because a series must not occur twice.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RequestLabels<'a> {
    host: String,
    path: &'a str,
    namespace: &'a str,
    ingress: &'a str,
    service: &'a str,
    /// A canary's backend, in ingress-nginx's format. Empty for the main backend.
    canary: String,
}

impl<'a> RequestLabels<'a> {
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

    fn for_canary(route: &'a Route) -> Self {
        let canary = match &route.action {
            RouteAction::Forward(cluster) => cluster.upstream_name(),
            _ => String::new(),
        };
        Self {
            canary,
            ..Self::of(route)
        }
    }

    /// Returns the labels for requests that match no route.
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

    /// Returns the values in the order of the family's labels.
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

type CountersByLabels<'a> = BTreeMap<RequestLabels<'a>, Vec<&'a RouteCounters>>;

/// Selects one histogram of a route.
type Pick = fn(&RouteCounters) -> &Histogram;

/// Groups the counters of all routes that have had requests by their labels.
fn collect_traffic<'a>(
    snapshot: &'a Snapshot,
    workers: &'a [Arc<WorkerStats>],
) -> CountersByLabels<'a> {
    let mut traffic = CountersByLabels::new();
    let settings = &snapshot.settings;
    let as_nginx = settings.has_nginx_metrics();

    let mut add = |route: &'a Route, mut labels: RequestLabels<'a>| {
        // Counters are created by a route's first request, so an unused route adds no series.
        if route.request_stats().counters().next().is_none() {
            return;
        }

        // `metrics-per-host` is an ingress-nginx option, so it only applies with `nginx-metrics`.
        // Without it, all hosts share their series.
        if as_nginx && !settings.metrics_per_host {
            labels.host.clear();
        }
        // Routes can share their counters, which must not be counted twice.
        let same = traffic.entry(labels).or_default();
        for counters in route.request_stats().counters() {
            if !same.iter().any(|known| std::ptr::eq(*known, counters)) {
                same.push(counters);
            }
        }
    };

    // A host can have an extra route, with its own counters, for requests that match none of its
    // paths.
    let unmatched = snapshot
        .hosts()
        .filter_map(|host| host.unmatched.as_deref());
    for route in crate::routes(snapshot).chain(unmatched) {
        add(route, RequestLabels::of(route));

        // Each backend of a weighted split, and each canary, counts its requests in a route of its
        // own.
        if let RouteAction::Split(split) = &route.action {
            for backend in split.routes() {
                add(backend, RequestLabels::of(backend));
            }
        }
        if let Some(canary) = &route.canary {
            let mut labels = RequestLabels::for_canary(&canary.route);
            // ingress-nginx labels a canary with the Service of the main route.
            if as_nginx {
                labels.service = RequestLabels::of(route).service;
            }
            add(&canary.route, labels);
        }
    }

    let unrouted: Vec<_> = workers
        .iter()
        .flat_map(|worker| worker.unrouted.counters())
        .collect();
    // ingress-nginx counts requests for unknown hosts only with `metrics-per-undefined-host`.
    if !unrouted.is_empty() && (!as_nginx || settings.metrics_per_undefined_host) {
        traffic.insert(RequestLabels::unrouted(), unrouted);
    }
    traffic
}

/// Writes the families about requests, except those in `exclude-socket-metrics`.
pub(super) fn write_requests(
    out: &mut Exposition,
    snapshot: &Snapshot,
    workers: &[Arc<WorkerStats>],
) {
    let traffic = collect_traffic(snapshot, workers);
    let settings = &snapshot.settings;
    let as_nginx = settings.has_nginx_metrics();
    let excluded = &settings.exclude_socket_metrics;

    // The setting accepts names with or without the prefix.
    let is_wanted = |family: &Family| {
        let short = family.name.strip_prefix("nginx_ingress_controller_");
        !excluded
            .iter()
            .any(|name| name == family.name || Some(name.as_str()) == short)
    };

    // `report-status-classes` replaces each status code with its class, such as `2xx`. It is an
    // ingress-nginx option, so it only applies with `nginx-metrics`.
    let by_class = as_nginx && settings.report_status_classes;
    if is_wanted(&family::REQUESTS) {
        write_counts(out, &traffic, by_class);
    }
    if is_wanted(&family::ABANDONED) {
        write_rare(out, &traffic, &family::ABANDONED, RouteCounters::abandoned);
    }
    if is_wanted(&family::LIMITED) {
        write_rare(out, &traffic, &family::LIMITED, RouteCounters::limited);
    }
    if is_wanted(&family::RETRIES) {
        write_rare(out, &traffic, &family::RETRIES, RouteCounters::retries);
    }
    if is_wanted(&family::GRPC_CALLS) {
        write_calls(out, &traffic);
    }
    if is_wanted(&family::CONNECT_DURATION) {
        write_connect_durations(out, &traffic);
    }

    if as_nginx {
        // With `nginx-metrics`, the histograms also have `status` and `method` labels.
        let wanted = NGINX_HISTOGRAMS
            .into_iter()
            .filter(|(family, ..)| is_wanted(family));
        for histogram in wanted {
            write_nginx_histograms(out, histogram, &traffic, by_class);
        }
        return;
    }

    let all: [(&Family, f64, Pick); 5] = [
        (&family::REQUEST_DURATION, MICROSECONDS, |c| {
            &c.request_duration
        }),
        (&family::RESPONSE_DURATION, MICROSECONDS, |c| {
            &c.response_duration
        }),
        // Both durations end with the response head, so they share one histogram.
        (&family::HEADER_DURATION, MICROSECONDS, |c| {
            &c.response_duration
        }),
        (&family::REQUEST_SIZE, BYTES, |c| &c.request_size),
        (&family::RESPONSE_SIZE, BYTES, |c| &c.response_size),
    ];
    for (family, divisor, pick) in all.into_iter().filter(|(family, ..)| is_wanted(family)) {
        write_histograms(out, family, &traffic, divisor, pick);
    }
}

/// A family, the divisor that converts to its unit, and the measure that provides its values.
type NginxHistogram = (&'static Family, f64, NginxMeasure);

static NGINX_HISTOGRAMS: [NginxHistogram; 6] = [
    (
        &family::REQUEST_DURATION,
        MICROSECONDS,
        NginxMeasure::RequestDuration,
    ),
    (
        &family::RESPONSE_DURATION,
        MICROSECONDS,
        NginxMeasure::ResponseDuration,
    ),
    (
        &family::HEADER_DURATION,
        MICROSECONDS,
        NginxMeasure::HeaderDuration,
    ),
    (&family::REQUEST_SIZE, BYTES, NginxMeasure::RequestSize),
    (&family::RESPONSE_SIZE, BYTES, NginxMeasure::ResponseSize),
    (&family::BYTES_SENT, BYTES, NginxMeasure::BytesSent),
];

fn write_nginx_histograms(
    out: &mut Exposition,
    (family, divisor, measure): NginxHistogram,
    traffic: &CountersByLabels<'_>,
    by_class: bool,
) {
    let mut family = out.family(family);
    for (labels, counters) in traffic {
        let mut all: BTreeMap<_, Vec<&NginxSeries>> = BTreeMap::new();
        for (method, status, series) in counters.iter().flat_map(|counters| counters.series()) {
            all.entry((method, status_label(status, by_class)))
                .or_default()
                .push(series);
        }
        for ((method, status), series) in all {
            let distribution = total(series.iter().map(|series| series.read(measure)), divisor);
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

/// Writes a counter for a rare event. Only routes where it has happened get a series.
fn write_rare(
    out: &mut Exposition,
    traffic: &CountersByLabels<'_>,
    family: &'static family::Family,
    count: fn(&RouteCounters) -> u64,
) {
    let mut family = out.family(family);
    for (labels, counters) in traffic {
        let count: u64 = counters.iter().map(|counters| count(counters)).sum();
        if count > 0 {
            family.add(&labels.values(), count);
        }
    }
}

fn write_counts(out: &mut Exposition, traffic: &CountersByLabels<'_>, by_class: bool) {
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

fn write_calls(out: &mut Exposition, traffic: &CountersByLabels<'_>) {
    let mut family = out.family(&family::GRPC_CALLS);
    for (labels, counters) in traffic {
        let [path, namespace, ingress, service, canary, host] = labels.values();
        for (code, count) in sum_by_key(counters.iter().flat_map(|counters| counters.calls())) {
            let code = code.to_string();
            family.add(
                &[&code, path, namespace, ingress, service, canary, host],
                count,
            );
        }
    }
}

/// Writes a series for each Service, even an idle one, because an autoscaler does not act on a
/// missing value.
pub(super) fn write_in_flight(
    out: &mut Exposition,
    snapshot: &Snapshot,
    workers: &[Arc<WorkerStats>],
) {
    let clusters = snapshot.clusters.0.values();
    let idle = clusters.map(|cluster| (cluster.key.service.clone(), 0));
    let busy = workers.iter().flat_map(|worker| worker.service_requests());

    let mut family = out.family(&family::SERVICE_REQUESTS);
    for (service, count) in sum_by_key(idle.chain(busy)) {
        family.add(&[&service.namespace, &service.name], count);
    }
}

/// Writes the connect durations. As in nginx, requests on a reused connection count with a time of
/// 0.
fn write_connect_durations(out: &mut Exposition, traffic: &CountersByLabels<'_>) {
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
        for (_, count) in &mut distribution.buckets {
            *count += reused;
        }
        family.distribution(&labels.values(), &distribution);
    }
}

/// Divisors that convert a histogram's unit to its metric family's unit.
pub(super) const MICROSECONDS: f64 = 1e6;
const BYTES: f64 = 1.0;

fn write_histograms(
    out: &mut Exposition,
    family: &'static Family,
    traffic: &CountersByLabels<'_>,
    divisor: f64,
    pick: Pick,
) {
    let mut family = out.family(family);
    for (labels, counters) in traffic {
        let distribution = add_up(counters.iter().map(|counters| pick(counters)), divisor);
        family.distribution(&labels.values(), &distribution);
    }
}

pub(super) fn add_up<'a>(
    histograms: impl Iterator<Item = &'a Histogram>,
    divisor: f64,
) -> Distribution {
    total(
        histograms.map(|histogram| (histogram.sum(), histogram.cumulative())),
        divisor,
    )
}

/// Sums histograms that have the same bounds. Each is given as its sum and its cumulative counts.
#[allow(
    clippy::cast_precision_loss,
    reason = "rounding above 2^53 does not matter for metrics"
)]
fn total(
    histograms: impl Iterator<Item = (u64, impl Iterator<Item = (Option<u64>, u64)>)>,
    divisor: f64,
) -> Distribution {
    let mut total = Distribution::default();
    for (sum, counts) in histograms {
        let buckets = counts.map(|(bound, count)| {
            let bound = bound.map_or(f64::INFINITY, |bound| bound as f64 / divisor);
            (bound, count)
        });
        if total.buckets.is_empty() {
            total.buckets = buckets.collect()
        } else {
            for ((_, so_far), (_, count)) in total.buckets.iter_mut().zip(buckets) {
                *so_far += count;
            }
        }
        total.sum += sum as f64 / divisor;
    }
    total
}
