//! Rate and connection limits per client address and Ingress. All workers share one table, because the kernel
//! distributes the connections of a client over the workers.
//!
//! The rate limit is the generic cell rate algorithm (GCRA). The table has a fixed size and is set-associative: a new
//! client replaces the one in its set that is closest to being idle. Each set has its own lock. Requests to routes
//! without limits do not use the table.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use http::StatusCode;
use portcullis_base::names::object::ObjectName;
use portcullis_net::subscriber::network_of;
use portcullis_snapshot::limits::{Limits, Rate};
use portcullis_telemetry::reasons::Reason;
use serde::{Deserialize, Serialize};

/// With [`WAYS`], room for about 500,000 clients in 9 MiB. Allocated on first use.
const SETS: usize = 1 << 16;
const WAYS: usize = 8;
const SHARDS: usize = 256;
/// Maximum number of clients that are handed over to the next process.
const MAX_SAVED_CLIENTS: usize = 10_000;
/// Clients that are closer to idle than this are not handed over.
const MIN_SAVED_DELAY: Duration = Duration::from_secs(1);

pub struct Limiter {
    started: Instant,
    seeds: [u64; 4],
    /// Hash function with these seeds.
    keys: ahash::RandomState,
    rates: Box<[RateShard]>,
    /// In-flight requests per client.
    running: OnceLock<Box<[Shard]>>,
}

/// Clients above their rate, for the next process.
#[derive(Serialize, Deserialize)]
pub struct SavedLimits {
    /// If the seeds or the hash function differ, the keys match no client.
    seeds: [u64; 4],
    /// Key, and milliseconds until the client is idle.
    clients: Vec<(u64, u64)>,
}

/// Allocated on first use, so that a handover reads only the parts of the table that have clients.
type RateShard = OnceLock<Box<[Mutex<Set>]>>;

/// In-flight requests by client key.
type Shard = Mutex<HashMap<u64, u32>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceededLimit {
    Requests,
    Connections,
}

#[derive(Clone, Copy, Hash)]
enum LimitKind {
    PerSecond,
    PerMinute,
    Connections,
}

#[derive(Default)]
struct Set([Client; WAYS]);

#[derive(Clone, Copy, Default)]
struct Client {
    key: u64,
    /// Theoretical arrival time of the next request, in nanoseconds since the start. In the past if the client is
    /// idle.
    arrival: u64,
}

/// Counts an in-flight request until dropped.
pub struct Slot {
    limiter: Arc<Limiter>,
    key: u64,
}

impl Default for Limiter {
    fn default() -> Self {
        // Random, so that clients cannot choose addresses with colliding keys.
        let random = RandomState::new();
        Self::with_seeds([0, 1, 2, 3].map(|number| random.hash_one(number)))
    }
}

impl Limiter {
    fn with_seeds(seeds: [u64; 4]) -> Self {
        let [first, second, third, fourth] = seeds;
        Self {
            started: Instant::now(),
            seeds,
            keys: ahash::RandomState::with_seeds(first, second, third, fourth),
            rates: (0..SHARDS).map(|_| OnceLock::new()).collect(),
            running: OnceLock::new(),
        }
    }

    /// Restores the result of [`Self::save_state`], which is `age` old.
    pub fn restore_state(known: &SavedLimits, age: Duration) -> Self {
        let limiter = Self::with_seeds(known.seeds);
        for (key, ahead) in &known.clients {
            let ahead = nanoseconds(Duration::from_millis(*ahead).saturating_sub(age));
            if let Some(set) = limiter.set_for(*key)
                && let Some(client) = locked(set).client(*key)
            {
                client.arrival = ahead;
            }
        }
        limiter
    }

    /// Returns the state for the next process, so that a restart does not reset the limits.
    pub fn save_state(&self, now: Instant) -> Option<SavedLimits> {
        let now = self.since_start(now);
        let ahead = |client: &Client| {
            let ahead = Duration::from_nanos(client.arrival.saturating_sub(now));
            (ahead >= MIN_SAVED_DELAY)
                .then(|| (client.key, u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX)))
        };
        let mut clients = Vec::new();
        for set in self.rates.iter().filter_map(OnceLock::get).flatten() {
            clients.extend(locked(set).0.iter().filter_map(ahead));
        }
        clients.sort_unstable_by_key(|(_, ahead)| std::cmp::Reverse(*ahead));
        clients.truncate(MAX_SAVED_CLIENTS);
        (!clients.is_empty()).then_some(SavedLimits { seeds: self.seeds, clients })
    }

    /// Counts a request from `client` to `ingress`, or returns the exceeded limit.
    pub fn admit(
        self: &Arc<Self>,
        limits: &Limits,
        ingress: &ObjectName,
        client: IpAddr,
        now: Instant,
    ) -> Result<Option<Slot>, ExceededLimit> {
        if limits.exempt.contains(client) {
            return Ok(None);
        }
        let client = network_of(client);
        let key = |kind: LimitKind| self.keys.hash_one((ingress, client, kind));
        let slot = match limits.connections {
            Some(most) => {
                Some(self.enter(key(LimitKind::Connections), most.get()).ok_or(ExceededLimit::Connections)?)
            }
            None => None,
        };
        let now = self.since_start(now);
        for (rate, kind) in
            [(limits.per_second, LimitKind::PerSecond), (limits.per_minute, LimitKind::PerMinute)]
        {
            if let Some(rate) = rate
                && !self.charge(key(kind), rate, now)
            {
                return Err(ExceededLimit::Requests);
            }
        }
        Ok(slot)
    }

    fn charge(&self, key: u64, rate: Rate, now: u64) -> bool {
        // `None` is impossible, because the table is not empty.
        self.set_for(key).is_none_or(|set| locked(set).charge(key, rate, now))
    }

    fn set_for(&self, key: u64) -> Option<&Mutex<Set>> {
        let allocate = || (0..SETS / SHARDS).map(|_| Mutex::default()).collect();
        shard_for(shard_for(&self.rates, key)?.get_or_init(allocate), key / SHARDS as u64)
    }

    fn since_start(&self, now: Instant) -> u64 {
        nanoseconds(now.saturating_duration_since(self.started))
    }

    fn enter(self: &Arc<Self>, key: u64, most: u32) -> Option<Slot> {
        let mut running = locked(self.running(key)?);
        let count = running.entry(key).or_default();
        if *count >= most {
            return None;
        }
        *count += 1;
        Some(Slot { limiter: self.clone(), key })
    }

    fn running(&self, key: u64) -> Option<&Shard> {
        shard_for(self.running.get_or_init(|| (0..SHARDS).map(|_| Mutex::default()).collect()), key)
    }
}

impl Set {
    /// Returns `false` if the request exceeds the burst.
    fn charge(&mut self, key: u64, rate: Rate, now: u64) -> bool {
        let Some(client) = self.client(key) else { return true };
        let start = client.arrival.max(now);
        if start - now > rate.burst {
            return false;
        }
        client.arrival = start.saturating_add(rate.interval);
        true
    }

    /// Returns the entry of a client. A new client replaces the one that is closest to idle.
    fn client(&mut self, key: u64) -> Option<&mut Client> {
        match self.0.iter().position(|client| client.key == key) {
            Some(at) => self.0.get_mut(at),
            None => {
                let client = self.0.iter_mut().min_by_key(|client| client.arrival)?;
                *client = Client { key, arrival: 0 };
                Some(client)
            }
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let Some(running) = self.limiter.running(self.key) else { return };
        let mut running = locked(running);
        if let Some(count) = running.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                running.remove(&self.key);
            }
        }
    }
}

impl ExceededLimit {
    pub fn reason(self) -> Reason {
        match self {
            Self::Requests => Reason::RateLimited,
            Self::Connections => Reason::ConnectionsLimited,
        }
    }

    /// Settings allow only valid codes.
    pub fn status(code: u16) -> StatusCode {
        StatusCode::from_u16(code).unwrap_or(StatusCode::SERVICE_UNAVAILABLE)
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

fn shard_for<T>(shards: &[T], key: u64) -> Option<&T> {
    let number = usize::try_from(key >> 32).unwrap_or_default();
    shards.get(number.checked_rem(shards.len())?)
}

/// A panic cannot leave the counters inconsistent, so a poisoned lock can still be used.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use portcullis_snapshot::limits::StatedLimits;

    use super::*;

    fn limits(per_second: u32, burst_multiplier: u32) -> Arc<Limits> {
        Limits::new(&StatedLimits { per_second, burst_multiplier, ..StatedLimits::default() }).unwrap()
    }

    struct Fixture {
        limiter: Arc<Limiter>,
        now: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            Self { limiter: Arc::default(), now: Instant::now() }
        }

        /// Sends `wanted` requests at once and returns how many are allowed.
        fn admitted(&self, limits: &Limits, ingress: &str, client: &str, wanted: usize) -> usize {
            let ingress = ObjectName::new("shop", ingress);
            let client = client.parse().unwrap();
            let admit = |_: &usize| self.limiter.admit(limits, &ingress, client, self.now).is_ok();
            (0..wanted).filter(admit).count()
        }
    }

    #[test]
    fn allows_rate_and_burst() {
        let mut fixture = Fixture::new();
        let limits = limits(10, 2);
        // One request is due, and the burst allows 20 more.
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 21);
        fixture.now += Duration::from_millis(350);
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 3);
        fixture.now += Duration::from_secs(3600);
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 21);
        let strict = self::limits(10, 0);
        assert_eq!(fixture.admitted(&strict, "strict", "192.0.2.1", 100), 1);
    }

    #[test]
    fn keeps_limits_after_a_restart() {
        let mut fixture = Fixture::new();
        // One request per minute.
        let limits = Limits::new(&StatedLimits { per_minute: 1, ..StatedLimits::default() }).unwrap();
        assert!(fixture.limiter.save_state(fixture.now).is_none());
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 6);
        let known = serde_json::to_string(&fixture.limiter.save_state(fixture.now).unwrap()).unwrap();
        let known = serde_json::from_str(&known).unwrap();

        let after = |seconds| Arc::new(Limiter::restore_state(&known, Duration::from_secs(seconds)));
        (fixture.limiter, fixture.now) = (after(0), Instant::now());
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 0);
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.2", 100), 6);
        (fixture.limiter, fixture.now) = (after(121), Instant::now());
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 2);
    }

    #[test]
    fn counts_per_ingress_and_per_ipv6_network() {
        let fixture = Fixture::new();
        let limits = limits(1, 1);
        for (ingress, client, admitted) in [
            ("a", "192.0.2.1", 2),
            ("a", "::ffff:192.0.2.1", 0),
            ("a", "192.0.2.2", 2),
            ("b", "192.0.2.1", 2),
            ("a", "2001:db8::1", 2),
            ("a", "2001:db8::2:1", 0),
            ("a", "2001:db8:0:1::1", 2),
        ] {
            assert_eq!(fixture.admitted(&limits, ingress, client, 5), admitted, "{ingress} {client}");
        }
    }

    #[test]
    fn applies_both_rates_and_skips_exempt_clients() {
        let limits = StatedLimits {
            per_second: 100,
            per_minute: 2,
            burst_multiplier: 1,
            exempt: vec!["10.0.0.0/8".parse().unwrap()],
            ..StatedLimits::default()
        };
        let limits = Limits::new(&limits).unwrap();
        let fixture = Fixture::new();
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 50), 3);
        assert_eq!(fixture.admitted(&limits, "a", "10.1.2.3", 50), 50);
    }

    #[test]
    fn releases_a_connection_slot_after_the_request() {
        let limits = Limits::new(&StatedLimits { connections: 2, ..StatedLimits::default() }).unwrap();
        let fixture = Fixture::new();
        let ingress = ObjectName::new("shop", "a");
        let admit = |client: &str| {
            fixture.limiter.admit(&limits, &ingress, client.parse().unwrap(), fixture.now).map(Option::unwrap)
        };
        let (first, _second) = (admit("192.0.2.1").unwrap(), admit("192.0.2.1").unwrap());
        assert_eq!(admit("192.0.2.1").err(), Some(ExceededLimit::Connections));
        let other = admit("192.0.2.2").unwrap();
        drop(first);
        let third = admit("192.0.2.1").unwrap();
        assert!(admit("192.0.2.1").is_err());
        drop((third, _second, other));
        let left = |shards: &[Shard]| shards.iter().map(|s| locked(s).len()).sum::<usize>();
        assert_eq!(fixture.limiter.running.get().map(|shards| left(shards)), Some(0));
    }

    #[test]
    fn new_clients_do_not_evict_the_most_active_one() {
        let mut set = Set::default();
        let rate = Rate { interval: 1_000, burst: 10_000 };
        let greedy = |set: &mut Set| (0..100).filter(|_| set.charge(1, rate, 0)).count();
        assert_eq!(greedy(&mut set), 11);
        for stranger in 2..10_000 {
            assert!(set.charge(stranger, rate, 0));
        }
        assert_eq!(greedy(&mut set), 0);
    }
}
