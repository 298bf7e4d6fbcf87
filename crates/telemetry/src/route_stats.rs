//! Per-route request counters. They are stored in the route, so its metric series disappear with it
//! and the request path needs no lookup.

pub mod nginx;
mod stall;

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use parking_lot::Mutex;
use portcullis_base::grpc::GrpcStatus;

use self::nginx::{Buckets, Measured, NginxSeries};
use self::stall::BackendStall;
use super::histogram::{DURATION_BOUNDS, Histogram, SIZE_BOUNDS};
use super::writers::Writers;

/// The number of method and status combinations that get their own counter. Further ones are
/// counted by status class, with the method `OTHER`.
const SLOTS: usize = 24;
/// The slots that are allocated at a route's first request.
const FIRST_SLOTS: usize = 3;
const METHODS: &[Method] = &[
    Method::GET,
    Method::HEAD,
    Method::POST,
    Method::PUT,
    Method::PATCH,
    Method::DELETE,
    Method::OPTIONS,
];

/// A route counts as busy after this many requests with the same method and status.
const BUSY: u64 = 1 << 16;
/// Workers beyond this number share counters.
const SHARDS: usize = 256;
/// The shortest long poll. A backend does not delay faster responses on purpose.
const SHORTEST_POLL: Duration = Duration::from_millis(2500);

thread_local! {
    static WORKER: Cell<usize> = const { Cell::new(SHARDS) };
}

/// Selects the counters that this thread updates on busy routes. Each thread needs its own `index`.
pub fn set_worker(index: usize) {
    WORKER.set(index);
}

/// Counters of one route, updated by all workers without a lock. Allocated at the first request.
#[derive(Debug, Default)]
pub struct RouteStats(OnceLock<Box<Shards>>);

/// Cores that write to the same cache lines slow each other down, but a set of counters takes 700
/// bytes. So only busy routes have a set for each worker.
#[derive(Debug, Default)]
struct Shards {
    common: RouteCounters,
    by_worker: OnceLock<Box<[OnceLock<Box<RouteCounters>>]>>,
    /// Only cancelled requests take this lock.
    stall: Mutex<Option<BackendStall>>,
}

impl Shards {
    fn for_this_worker(&self) -> &RouteCounters {
        self.exclusive().unwrap_or(&self.common)
    }

    /// Returns the counters that only this worker writes, if the route is busy.
    #[inline]
    fn exclusive(&self) -> Option<&RouteCounters> {
        let own = self.by_worker.get()?.get(WORKER.get())?;
        Some(own.get_or_init(Box::default))
    }
}

/// One set of a route's counters. A scrape adds up all sets.
#[derive(Debug)]
pub struct RouteCounters {
    first_slots: [CounterSlot; FIRST_SLOTS],
    /// Allocated when the first slots are full, which never happens for most routes.
    later: OnceLock<Box<OverflowCounts>>,
    pub request_duration: Histogram,
    pub response_duration: Histogram,
    /// Records only new backend connections, so that requests on reused ones cost nothing.
    pub connect_duration: Histogram,
    reused: AtomicU64,
    abandoned: AtomicU64,
    limited: AtomicU64,
    configured: AtomicU64,
    retries: AtomicU64,
    /// gRPC calls by status. Allocated at the first one.
    calls: OnceLock<Box<[AtomicU64; GrpcStatus::COUNT]>>,
    tls_successes: AtomicU64,
    /// Responses with a 5xx status that took as long as a long poll.
    slow_failures: AtomicU64,
    pub request_size: Histogram,
    pub response_size: Histogram,
    /// The `nginx-metrics` histograms, indexed by [position](Self::position).
    series: OnceLock<Box<[OnceLock<Box<NginxSeries>>; SLOTS + 5]>>,
}

#[derive(Debug, Default)]
struct OverflowCounts {
    slots: [CounterSlot; SLOTS - FIRST_SLOTS],
    /// Requests that found no free slot, by status class.
    by_class: [AtomicU64; 5],
}

#[derive(Debug, Default)]
struct CounterSlot {
    /// `(index of the method << 16 | status) + 1`, or 0 while the slot is free.
    key: AtomicU64,
    count: AtomicU64,
}

impl CounterSlot {
    /// Returns whether this slot counts `key`, and assigns it to `key` if it is free. Slots are
    /// never released.
    #[inline]
    fn try_assign(&self, key: u64) -> bool {
        match self.key.load(Ordering::Relaxed) {
            0 => match self
                .key
                .compare_exchange(0, key, Ordering::Relaxed, Ordering::Relaxed)
            {
                Ok(_) => true,
                Err(taken) => taken == key,
            },
            taken => taken == key,
        }
    }
}

/// One finished request.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    pub is_tls: bool,
    pub method: &'a Method,
    pub status: StatusCode,
    /// From the request head to the end of the response.
    pub duration: Duration,
    /// Time from sending the request to receiving the backend's response head. `None` if no backend
    /// was contacted.
    pub upstream: Option<Duration>,
    /// Body bytes.
    pub received: u64,
    pub sent: u64,
}

impl RouteStats {
    /// Records a finished request.
    pub fn observe(&self, request: &Observation<'_>) {
        let shards = self.0.get_or_init(Box::default);

        // Only a busy route has counters that this worker alone writes. Otherwise all workers share
        // one set.
        let (counters, writers) = match shards.exclusive() {
            Some(own) => (own, Writers::One),
            None => (&shards.common, Writers::Many),
        };

        // A route that becomes busy gets counters for each worker, so that cores stop contending
        // for cache lines.
        if counters.count(writers, request.method, request.status) == BUSY {
            shards
                .by_worker
                .get_or_init(|| (0..SHARDS).map(|_| OnceLock::new()).collect());
        }

        counters
            .request_duration
            .observe_by(writers, micros(request.duration));
        // There is no backend duration if the gateway has answered the request itself.
        if let Some(upstream) = request.upstream {
            counters
                .response_duration
                .observe_by(writers, micros(upstream));
            // A response that takes longer than `SHORTEST_POLL` may be a long poll. `is_usual_wait`
            // subtracts the failed ones, so that the timeouts of a hung backend do not look like
            // long polls.
            if request.status.is_server_error() && upstream > SHORTEST_POLL {
                counters.slow_failures.fetch_add(1, Ordering::Relaxed);
            }
        }

        // A success over TLS shows the monitor that TLS works, even while clients on open
        // connections make no handshakes.
        if request.is_tls && request.status.as_u16() < 300 {
            writers.add(&counters.tls_successes, 1);
        }
        counters.request_size.observe_by(writers, request.received);
        counters.response_size.observe_by(writers, request.sent);
    }

    /// Records the request in the `nginx-metrics` histograms. Called after [`Self::observe`].
    pub fn observe_as_nginx(
        &self,
        method: &Method,
        status: StatusCode,
        buckets: &Arc<Buckets>,
        measured: &Measured,
    ) {
        let counters = self.0.get_or_init(Box::default).for_this_worker();
        let all = counters.series.get_or_init(Box::default);
        if let Some(series) = all.get(counters.position(method, status).0) {
            series
                .get_or_init(|| Box::new(NginxSeries::new(buckets)))
                .observe(measured);
        }
    }

    pub fn observe_connect(&self, duration: Duration) {
        self.0
            .get_or_init(Box::default)
            .for_this_worker()
            .connect_duration
            .observe(micros(duration));
    }

    /// Counts a request whose client gave up on an overdue response.
    pub fn observe_abandoned(&self) {
        let counters = self.0.get_or_init(Box::default).for_this_worker();
        counters.abandoned.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a request that a per-client limit rejected with a 5xx status.
    pub fn observe_limited(&self) {
        let counters = self.0.get_or_init(Box::default).for_this_worker();
        counters.limited.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a 5xx response that the configuration asks for.
    pub fn observe_configured(&self) {
        let counters = self.0.get_or_init(Box::default).for_this_worker();
        counters.configured.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the attempts of a request after its first.
    pub fn observe_retries(&self, retries: u64) {
        let counters = self.0.get_or_init(Box::default).for_this_worker();
        counters.retries.fetch_add(retries, Ordering::Relaxed);
    }

    /// Counts a gRPC call, in addition to [`Self::observe`].
    pub fn observe_call(&self, status: GrpcStatus) {
        let counters = self.0.get_or_init(Box::default).for_this_worker();
        let calls = counters.calls.get_or_init(Box::default);
        calls[usize::from(status.code())].fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a client disconnected before the response. Returns how long many clients have
    /// been doing so while the backend answered almost nothing, or zero.
    pub fn observe_departure(&self, now: Instant) -> Duration {
        let responses = self
            .counters()
            .filter_map(|counters| counters.response_duration.cumulative().last())
            .map(|(_, count)| count)
            .sum();

        let shards = self.0.get_or_init(Box::default);
        let mut stall = shards.stall.lock();
        stall
            .get_or_insert(BackendStall::new(now))
            .add_disconnect(responses, now)
    }

    /// Returns whether at least one in 20 responses took about as long as `wait` without failing,
    /// as with long polls.
    pub fn is_usual_wait(&self, wait: Duration) -> bool {
        let wait = micros(wait.max(SHORTEST_POLL));

        let mut all = 0;
        let mut faster = 0;
        let mut failed = 0;
        for counters in self.counters() {
            let mut within_wait = 0;
            for (bound, count) in counters.response_duration.cumulative() {
                match bound {
                    Some(bound) if bound <= wait => within_wait = count,
                    Some(_) => {}
                    None => all += count,
                }
            }
            faster += within_wait;
            failed += counters.slow_failures.load(Ordering::Relaxed);
        }

        // The histogram also contains the timeouts of a hung backend, which must not make the wait
        // look normal.
        let slow = all.saturating_sub(faster + failed);
        slow > 0 && slow >= all / 20
    }

    /// Returns the sets of counters to add up. There are none before the first request.
    pub fn counters(&self) -> impl Iterator<Item = &RouteCounters> {
        self.0.get().into_iter().flat_map(|shards| {
            let by_worker = shards
                .by_worker
                .get()
                .into_iter()
                .flatten()
                .filter_map(OnceLock::get);
            by_worker
                .map(|counters| &**counters)
                .chain([&shards.common])
        })
    }
}

impl Default for RouteCounters {
    fn default() -> Self {
        Self {
            first_slots: Default::default(),
            later: OnceLock::new(),
            request_duration: Histogram::new(&DURATION_BOUNDS),
            response_duration: Histogram::new(&DURATION_BOUNDS),
            connect_duration: Histogram::new(&DURATION_BOUNDS),
            reused: AtomicU64::default(),
            abandoned: AtomicU64::default(),
            limited: AtomicU64::default(),
            configured: AtomicU64::default(),
            retries: AtomicU64::default(),
            calls: OnceLock::new(),
            tls_successes: AtomicU64::default(),
            slow_failures: AtomicU64::default(),
            request_size: Histogram::new(&SIZE_BOUNDS),
            response_size: Histogram::new(&SIZE_BOUNDS),
            series: OnceLock::new(),
        }
    }
}

impl RouteCounters {
    /// Returns the request counts by method (`OTHER` for unusual ones) and status. For combinations
    /// without their own counter, the status is a class such as `2xx`.
    pub fn requests(&self) -> impl Iterator<Item = (&'static str, String, u64)> {
        let by_class = self
            .later
            .get()
            .into_iter()
            .flat_map(|later| &later.by_class);
        let counts = self
            .slots()
            .map(|slot| &slot.count)
            .chain(by_class)
            .enumerate();
        let counts = counts
            .map(|(at, count)| (at, count.load(Ordering::Relaxed)))
            .filter(|(_, count)| *count > 0);
        counts.filter_map(|(at, count)| {
            self.labels(at)
                .map(|(method, status)| (method, status, count))
        })
    }

    /// Returns the `nginx-metrics` histograms, with the same labels as [`Self::requests`].
    pub fn series(&self) -> impl Iterator<Item = (&'static str, String, &NginxSeries)> {
        let all = self
            .series
            .get()
            .into_iter()
            .flat_map(|all| all.iter().enumerate());
        let used = all.filter_map(|(at, series)| Some((series.get()?, self.labels(at)?)));
        used.map(|(series, (method, status))| (method, status, &**series))
    }

    fn slots(&self) -> impl Iterator<Item = &CounterSlot> {
        let later = self.later.get().into_iter().flat_map(|later| &later.slots);
        self.first_slots.iter().chain(later)
    }

    /// Returns the method and status labels for a [position](Self::position).
    fn labels(&self, at: usize) -> Option<(&'static str, String)> {
        if let Some(class) = at.checked_sub(SLOTS) {
            return Some(("OTHER", format!("{}xx", class + 1)));
        }
        let slot = self.slots().nth(at)?;
        let key = slot.key.load(Ordering::Relaxed).checked_sub(1)?;
        let method = usize::try_from(key >> 16)
            .ok()
            .and_then(|index| METHODS.get(index))
            .map(Method::as_str);
        Some((method.unwrap_or("OTHER"), (key & 0xffff).to_string()))
    }

    /// Returns the number of forwarded requests that reused a connection. A connection is counted
    /// before its request, so the difference can drop briefly. The maximum is stored because a
    /// counter must never decrease.
    pub fn reused_connections(&self) -> u64 {
        let total =
            |histogram: &Histogram| histogram.cumulative().last().map_or(0, |(_, count)| count);
        let reused = total(&self.response_duration).saturating_sub(total(&self.connect_duration));
        self.reused.fetch_max(reused, Ordering::Relaxed).max(reused)
    }

    /// Returns the number of requests whose client gave up on an overdue response. They are also
    /// counted with status 504.
    pub fn abandoned(&self) -> u64 {
        self.abandoned.load(Ordering::Relaxed)
    }

    /// Returns the number of requests that a per-client limit rejected with a 5xx status. They are
    /// not server errors.
    pub fn limited(&self) -> u64 {
        self.limited.load(Ordering::Relaxed)
    }

    /// Returns the number of 5xx responses that are no failure: those of limits, and configured ones.
    pub fn intended_errors(&self) -> u64 {
        self.limited() + self.configured.load(Ordering::Relaxed)
    }

    pub fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// Returns the number of gRPC calls for each status code that has occurred.
    pub fn calls(&self) -> impl Iterator<Item = (usize, u64)> {
        let calls = self.calls.get().into_iter().flat_map(|calls| calls.iter());
        let counts = calls.map(|count| count.load(Ordering::Relaxed));
        counts.enumerate().filter(|(_, count)| *count > 0)
    }

    /// Returns the number of requests over TLS with a 1xx or 2xx status.
    pub fn tls_successes(&self) -> u64 {
        self.tls_successes.load(Ordering::Relaxed)
    }

    /// Returns the number of requests with a 5xx status, except the abandoned and the intended ones.
    pub fn server_errors(&self) -> u64 {
        self.by_class()[4].saturating_sub(self.abandoned() + self.intended_errors())
    }

    /// Returns the request counts by status class, from 1xx to 5xx.
    pub fn by_class(&self) -> [u64; 5] {
        let mut classes = match self.later.get() {
            Some(later) => later
                .by_class
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed)),
            None => [0; 5],
        };
        for slot in self.slots() {
            // Slots are taken in order, so the first free one is the end.
            let Some(key) = slot.key.load(Ordering::Relaxed).checked_sub(1) else {
                break;
            };
            if let Some(class) = classes.get_mut(usize::from(key as u16 / 100).saturating_sub(1)) {
                *class += slot.count.load(Ordering::Relaxed);
            }
        }
        classes
    }

    /// Counts a request, and returns the previous count for its method and status.
    fn count(&self, writers: Writers, method: &Method, status: StatusCode) -> u64 {
        let (_, count) = self.position(method, status);
        count.map_or(0, |count| writers.add(count, 1))
    }

    /// Returns the index and the counter for a method and status, without a lock. When all slots
    /// are taken, further pairs share one counter per status class. The indexes of those counters
    /// follow the slots.
    #[inline]
    fn position(&self, method: &Method, status: StatusCode) -> (usize, Option<&AtomicU64>) {
        let method = METHODS
            .iter()
            .position(|known| known == method)
            .unwrap_or(METHODS.len());
        // The key 0 marks a free slot.
        let key = ((method as u64) << 16 | u64::from(status.as_u16())) + 1;

        for (at, slot) in self.first_slots.iter().enumerate() {
            if slot.try_assign(key) {
                return (at, Some(&slot.count));
            }
        }

        let later = self.later.get_or_init(Box::default);
        for (at, slot) in later.slots.iter().enumerate() {
            if slot.try_assign(key) {
                return (FIRST_SLOTS + at, Some(&slot.count));
            }
        }

        let class = usize::from(status.as_u16() / 100).saturating_sub(1);
        (SLOTS + class, later.by_class.get(class))
    }
}

pub fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(stats: &RouteStats, method: &Method, status: u16) {
        let status = StatusCode::from_u16(status).unwrap();
        let duration = Duration::from_millis(7);
        stats.observe(&Observation {
            is_tls: true,
            method,
            status,
            duration,
            upstream: None,
            received: 0,
            sent: 1024,
        });
    }

    #[test]
    fn only_slow_successes_make_a_wait_usual() {
        let stats = RouteStats::default();
        let respond = |status, seconds| {
            let duration = Duration::from_secs(seconds);
            stats.observe(&Observation {
                is_tls: true,
                method: &Method::GET,
                status,
                duration,
                upstream: Some(duration),
                received: 0,
                sent: 0,
            });
            stats.is_usual_wait(Duration::from_secs(3))
        };
        assert!(!respond(StatusCode::GATEWAY_TIMEOUT, 60));
        assert!(respond(StatusCode::OK, 30));
        assert!(respond(StatusCode::SERVICE_UNAVAILABLE, 0));
    }

    #[test]
    fn requests_are_counted_by_method_and_status() {
        let stats = RouteStats::default();
        assert!(stats.counters().next().is_none());
        observe(&stats, &Method::GET, 200);
        observe(&stats, &Method::GET, 200);
        observe(&stats, &Method::from_bytes(b"PROPFIND").unwrap(), 207);
        let requests: Vec<_> = stats.counters().flat_map(RouteCounters::requests).collect();
        assert_eq!(
            requests,
            [("GET", "200".into(), 2), ("OTHER", "207".into(), 1)]
        );
    }

    #[test]
    fn only_busy_routes_have_counters_for_each_worker() {
        let stats = RouteStats::default();
        let counts_after = |requests| {
            for worker in 0..3 {
                set_worker(worker);
                (0..requests).for_each(|_| observe(&stats, &Method::GET, 200));
            }
            stats
                .counters()
                .map(|counters| counters.by_class()[1])
                .collect::<Vec<_>>()
        };
        assert_eq!(counts_after(10), [30]);
        assert_eq!(counts_after(BUSY), [29, BUSY, BUSY, BUSY + 1]);
    }

    #[test]
    fn clients_cannot_create_unlimited_series() {
        let stats = RouteStats::default();
        (200..300).for_each(|status| observe(&stats, &Method::GET, status));
        let requests: Vec<_> = stats.counters().flat_map(RouteCounters::requests).collect();
        assert_eq!(requests.len(), SLOTS + 1);
        assert_eq!(requests.iter().map(|(_, _, count)| count).sum::<u64>(), 100);
        assert_eq!(
            requests.last().unwrap(),
            &("OTHER", "2xx".into(), 100 - SLOTS as u64)
        );
    }
}
