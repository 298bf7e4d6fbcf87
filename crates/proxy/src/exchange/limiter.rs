//! Rate and connection limits per client and Ingress. All workers share one table, because the
//! kernel distributes a client's connections over the workers.
//!
//! Rate limits use the generic cell rate algorithm (GCRA). The table has a fixed size and is
//! set-associative: a new client replaces another one in its set. Each set has its own lock.
//! Requests to routes without limits do not use the table. The table also enforces limits that
//! replicas share, for which `limit_sharing` only moves its arrival times forward.

pub mod pending;
mod set;

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use http::StatusCode;
use parking_lot::Mutex;
use portcullis_base::fair_queue::in_turns;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_net::subscriber::network_of;
use portcullis_settings::Settings;
use portcullis_snapshot::access::limits::{LimitKey, LimitKind, Limits, Rate, RateLimit};
use portcullis_snapshot::routing::hosts::Route;
use portcullis_telemetry::reasons::Reason;
use serde::{Deserialize, Serialize};

use self::pending::{ClientDigest, PendingUsage};
use self::set::{NamespaceHash, RateSet};

/// Room for about 500,000 clients in 10 MiB. Allocated on first use.
const SETS: usize = 1 << 16;
const SHARDS: usize = 256;
/// The most requests that `limit_req` delays at a time. Each holds a connection or a stream.
const MAX_WAITING: u32 = 10_000;
/// Maximum number of clients that are handed over to the next process.
const MAX_SAVED_CLIENTS: usize = 10_000;
/// Clients that will be idle within this time are not handed over.
const MIN_SAVED_DELAY: Duration = Duration::from_secs(1);

/// The counters of all rate and connection limits in the process.
pub struct Limiter {
    started: Instant,
    seeds: [u64; 4],
    /// Hash function with these seeds.
    keys: ahash::RandomState,
    rates: Box<[RateShard]>,
    /// In-flight requests per client.
    running: OnceLock<Box<[InFlightShard]>>,
    pub pending: PendingUsage,
}

/// The clients that are above their rate, exported for the next process.
#[derive(Serialize, Deserialize)]
pub struct SavedLimits {
    /// If the seeds or the hash function differ, the keys match no client.
    seeds: [u64; 4],
    /// Each client's key, and the milliseconds until it is idle.
    clients: Vec<(u64, u64)>,
}

/// One part of the rate table. It is allocated on first use, so that a handover reads only the
/// parts that have clients.
type RateShard = OnceLock<Box<[Mutex<RateSet>]>>;

/// In-flight requests by client key.
type InFlightShard = Mutex<HashMap<u64, u32>>;

/// The kind of limit that rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExceededLimit {
    Requests,
    Connections,
    /// A global rate limit, with the time until the next request is allowed.
    Global(Duration),
}

/// The Ingress, route or Gateway whose annotations set a limit.
#[derive(Clone, Copy, Hash)]
pub struct LimitedObject<'a> {
    kind: Kind,
    name: &'a ObjectName,
}

impl<'a> LimitedObject<'a> {
    pub fn of(route: &'a Route) -> Self {
        Self {
            kind: route.kind,
            name: &route.owner,
        }
    }

    pub fn gateway(name: &'a ObjectName) -> Self {
        Self {
            kind: Kind::Gateway,
            name,
        }
    }
}

/// The counter that a request is charged to for one rate limit.
struct RateCounter<'a> {
    limit: RateLimit<'a>,
    key: u64,
    digest: Option<ClientDigest>,
}

/// Counts an in-flight request until dropped.
pub struct InFlightSlot {
    limiter: Arc<Limiter>,
    key: u64,
    /// The slot in the Gateway's limit, which is released together with this one.
    outer: Option<Box<Self>>,
}

impl InFlightSlot {
    /// Adds `new` to `held`, so that both slots are released together.
    pub fn add(held: &mut Option<Self>, new: Option<Self>) {
        if let Some(mut new) = new {
            new.outer = held.take().map(Box::new);
            *held = Some(new);
        }
    }
}

impl Default for Limiter {
    fn default() -> Self {
        // The seeds are random, so that clients cannot choose addresses with colliding keys.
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
            pending: PendingUsage::default(),
        }
    }

    /// Restores the result of [`Self::save_state`], which is `age` old.
    pub fn restore_state(known: &SavedLimits, age: Duration) -> Self {
        let limiter = Self::with_seeds(known.seeds);
        for (key, ahead) in &known.clients {
            let ahead = nanoseconds(Duration::from_millis(*ahead).saturating_sub(age));
            if let Some(set) = limiter.set_for(*key) {
                // The client's next request sets the owner.
                set.lock().advance(*key, NamespaceHash::default(), ahead, 0);
            }
        }
        limiter
    }

    /// Returns the state for the next process, so that a restart does not reset the limits.
    pub fn save_state(&self, now: Instant) -> Option<SavedLimits> {
        let now = self.since_start(now);
        let mut clients = Vec::new();
        for set in self.rates.iter().filter_map(OnceLock::get).flatten() {
            clients.extend(
                set.lock()
                    .clients(now)
                    .filter(|(.., ahead)| *ahead >= MIN_SAVED_DELAY),
            );
        }

        // Namespaces take turns, so that none crowds out the others. Within each, the clients that
        // are furthest above their rate come first.
        clients.sort_unstable_by_key(|(.., ahead)| std::cmp::Reverse(*ahead));
        let clients: Vec<_> = in_turns(clients, |(_, owner, _)| *owner)
            .take(MAX_SAVED_CLIENTS)
            .map(|(key, _, ahead)| (key, u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX)))
            .collect();
        (!clients.is_empty()).then_some(SavedLimits {
            seeds: self.seeds,
            clients,
        })
    }

    /// Counts a connection of which only the `client` address is known, or returns the exceeded
    /// limit.
    pub fn admit(
        self: &Arc<Self>,
        limits: &Limits,
        object: LimitedObject<'_>,
        client: IpAddr,
        now: Instant,
    ) -> Result<Option<InFlightSlot>, ExceededLimit> {
        let slot = self.open(limits, object, client)?;
        self.charge(limits, object, client, |_| Some(Cow::default()), now)?;
        Ok(slot)
    }

    /// Returns a slot if concurrent requests are limited.
    pub fn open(
        self: &Arc<Self>,
        limits: &Limits,
        object: LimitedObject<'_>,
        client: IpAddr,
    ) -> Result<Option<InFlightSlot>, ExceededLimit> {
        let Some(most) = limits.connections else {
            return Ok(None);
        };
        if limits.exempt.contains(client) {
            return Ok(None);
        }

        let key = self
            .keys
            .hash_one((object, network_of(client), LimitKind::Connections));
        self.enter(key, most.get())
            .map(Some)
            .ok_or(ExceededLimit::Connections)
    }

    /// Charges a request to each rate whose key has a value, or to none if one of them rejects it.
    /// If the value is empty, the request is counted by client address.
    pub fn charge<'v>(
        &self,
        limits: &Limits,
        object: LimitedObject<'_>,
        client: IpAddr,
        key_value: impl Fn(&LimitKey) -> Option<Cow<'v, [u8]>>,
        now: Instant,
    ) -> Result<(), ExceededLimit> {
        let rates = limits
            .rates()
            .filter(|limit| !limit.exempt.contains(client));
        // A rate whose key has no value is charged by another call: those that count by a
        // credential are charged after authentication, and the others before it.
        let mut rates = rates
            .filter_map(|limit| Some(self.counter(limit, object, client, &key_value(limit.key)?)));
        let counts: [_; Limits::MAX_RATES] = std::array::from_fn(|_| rates.next());
        let owner = self.owner(&object.name.namespace);
        let time = self.since_start(now);

        // The sets are locked one at a time. A set is always found, because the table is not empty.
        let sets = || {
            counts
                .iter()
                .flatten()
                .filter_map(|count| Some((count, self.set_for(count.key)?.lock())))
        };

        // All rates are checked first, so that a rejected request does not consume any of the
        // others. A single rate needs no separate check.
        let has_several = matches!(counts, [_, Some(_), ..]);
        if has_several {
            for (RateCounter { limit, key, .. }, mut set) in sets() {
                set.check(*key, owner, limit.rate, time)
                    .map_err(|wait| ExceededLimit::of(limit.kind, wait))?;
            }
        }

        for (RateCounter { limit, key, digest }, mut set) in sets() {
            set.charge(*key, owner, limit.rate, time)
                .map_err(|wait| ExceededLimit::of(limit.kind, wait))?;
            // A shared limit is also counted at the rate limit server, for all replicas together.
            // It always has a digest, which is its ID there.
            if limit.is_shared
                && let Some(digest) = *digest
            {
                // This happens under the set's lock, so that `merge` sees the request in both
                // places or in neither.
                self.pending
                    .add(&object.name.namespace, digest, limit.rate, now);
            }
        }
        Ok(())
    }

    /// Counts a request in a `limit_req` zone. Returns how early it is, or `None` if that exceeds
    /// the burst.
    pub fn charge_zone(
        &self,
        zone: &str,
        key: &[u8],
        rate: Rate,
        now: Instant,
    ) -> Option<Duration> {
        let owner = self.keys.hash_one(("zone", zone)) as NamespaceHash;
        let key = self.keys.hash_one((zone, key));
        let now = self.since_start(now);

        let mut set = self.set_for(key)?.lock();
        let arrival = set.check(key, owner, rate, now).ok()?;
        let early = *arrival - now;
        *arrival = arrival.saturating_add(rate.interval);
        Some(Duration::from_nanos(early))
    }

    /// Takes a slot among the requests that are delayed in any zone. Returns `None` if all are
    /// taken.
    pub fn wait(self: &Arc<Self>) -> Option<InFlightSlot> {
        self.enter(self.keys.hash_one("waiting"), MAX_WAITING)
    }

    fn counter<'a>(
        &self,
        limit: RateLimit<'a>,
        object: LimitedObject<'_>,
        client: IpAddr,
        value: &[u8],
    ) -> RateCounter<'a> {
        let client = network_of(client);
        let digest = (limit.is_shared || !value.is_empty())
            .then(|| ClientDigest::new(limit, object, client, value));
        let key = match digest {
            Some(digest) => self.keys.hash_one(digest),
            None => self.keys.hash_one((object, client, limit.kind)),
        };
        RateCounter { limit, key, digest }
    }

    /// Applies the count from all replicas: not including the requests that are still pending here,
    /// the client is idle after `ahead`.
    pub fn merge(&self, namespace: &str, digest: ClientDigest, ahead: Duration, now: Instant) {
        let key = self.keys.hash_one(digest);
        let now = self.since_start(now);
        let Some(mut set) = self.set_for(key).map(Mutex::lock) else {
            return;
        };

        let ahead = ahead.saturating_add(self.pending.cost(namespace, digest));
        let arrival = now.saturating_add(nanoseconds(ahead));
        set.advance(key, self.owner(namespace), arrival, now);
    }

    fn owner(&self, namespace: &str) -> NamespaceHash {
        self.keys.hash_one(namespace) as NamespaceHash
    }

    fn set_for(&self, key: u64) -> Option<&Mutex<RateSet>> {
        let allocate = || (0..SETS / SHARDS).map(|_| Mutex::default()).collect();
        let sets = shard_for(&self.rates, key)?.get_or_init(allocate);
        shard_for(sets, key / SHARDS as u64)
    }

    fn since_start(&self, now: Instant) -> u64 {
        nanoseconds(now.saturating_duration_since(self.started))
    }

    fn enter(self: &Arc<Self>, key: u64, most: u32) -> Option<InFlightSlot> {
        let mut running = self.running(key)?.lock();
        let count = running.entry(key).or_default();
        if *count >= most {
            return None;
        }
        *count += 1;
        Some(InFlightSlot {
            limiter: self.clone(),
            key,
            outer: None,
        })
    }

    fn running(&self, key: u64) -> Option<&InFlightShard> {
        let allocate = || (0..SHARDS).map(|_| Mutex::default()).collect();
        shard_for(self.running.get_or_init(allocate), key)
    }
}

impl Drop for InFlightSlot {
    fn drop(&mut self) {
        let Some(running) = self.limiter.running(self.key) else {
            return;
        };
        let mut running = running.lock();
        if let Some(count) = running.get_mut(&self.key) {
            *count -= 1;
            if *count == 0 {
                running.remove(&self.key);
            }
        }
    }
}

impl ExceededLimit {
    fn of(kind: LimitKind, wait: Duration) -> Self {
        if kind == LimitKind::Global {
            Self::Global(wait)
        } else {
            Self::Requests
        }
    }

    pub fn reason(self) -> Reason {
        match self {
            Self::Requests | Self::Global(_) => Reason::RateLimited,
            Self::Connections => Reason::ConnectionsLimited,
        }
    }

    pub fn status(self, settings: &Settings) -> StatusCode {
        let code = match self {
            Self::Requests => settings.limit_req_status_code,
            Self::Connections => settings.limit_conn_status_code,
            Self::Global(_) => settings.global_rate_limit_status_code,
        };
        // Settings allow only valid codes.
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

#[cfg(test)]
mod tests {
    use portcullis_snapshot::access::limits::{StatedGlobalLimit, StatedLimits};

    use super::*;

    fn limits(per_second: u32, burst_multiplier: u32) -> Arc<Limits> {
        Limits::new(&StatedLimits {
            per_second,
            burst_multiplier,
            ..StatedLimits::default()
        })
        .unwrap()
    }

    fn of_ingress(name: &ObjectName) -> LimitedObject<'_> {
        LimitedObject {
            kind: Kind::Ingress,
            name,
        }
    }

    #[test]
    fn delayed_requests_are_limited() {
        let limiter = Arc::<Limiter>::default();
        let mut places: Vec<_> = (0..=MAX_WAITING).map_while(|_| limiter.wait()).collect();
        assert_eq!(places.len(), 10_000);
        places.pop();
        assert!(limiter.wait().is_some());
    }

    struct Fixture {
        limiter: Arc<Limiter>,
        now: Instant,
    }

    impl Fixture {
        fn new() -> Self {
            Self {
                limiter: Arc::default(),
                now: Instant::now(),
            }
        }

        /// Sends `wanted` requests at once and returns how many are allowed.
        fn admitted(&self, limits: &Limits, ingress: &str, client: &str, wanted: usize) -> usize {
            let ingress = ObjectName::new("shop", ingress);
            let client = client.parse().unwrap();
            let admit = |_: &usize| {
                self.limiter
                    .admit(limits, of_ingress(&ingress), client, self.now)
                    .is_ok()
            };
            (0..wanted).filter(admit).count()
        }
    }

    #[test]
    fn a_request_that_one_rate_refuses_uses_up_no_other() {
        let mut fixture = Fixture::new();
        let global = StatedGlobalLimit {
            requests: Some(2),
            window: Some(Duration::from_secs(2)),
            ..Default::default()
        };
        let stated = StatedLimits {
            per_minute: 5,
            burst_multiplier: 1,
            global,
            ..StatedLimits::default()
        };
        let limits = Limits::new(&stated).unwrap();
        for expected in [2, 2, 2, 0] {
            assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), expected);
            fixture.now += Duration::from_secs(2);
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
        let limits = Limits::new(&StatedLimits {
            per_minute: 1,
            ..StatedLimits::default()
        })
        .unwrap();
        assert!(fixture.limiter.save_state(fixture.now).is_none());
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 100), 6);
        let known =
            serde_json::to_string(&fixture.limiter.save_state(fixture.now).unwrap()).unwrap();
        let known = serde_json::from_str(&known).unwrap();

        let after =
            |seconds| Arc::new(Limiter::restore_state(&known, Duration::from_secs(seconds)));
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
            assert_eq!(
                fixture.admitted(&limits, ingress, client, 5),
                admitted,
                "{ingress} {client}"
            );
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
        let limits = Limits::new(&StatedLimits {
            connections: 2,
            ..StatedLimits::default()
        })
        .unwrap();
        let fixture = Fixture::new();
        let ingress = ObjectName::new("shop", "a");
        let admit = |client: &str| {
            fixture
                .limiter
                .admit(
                    &limits,
                    of_ingress(&ingress),
                    client.parse().unwrap(),
                    fixture.now,
                )
                .map(Option::unwrap)
        };
        let (first, _second) = (admit("192.0.2.1").unwrap(), admit("192.0.2.1").unwrap());
        assert_eq!(admit("192.0.2.1").err(), Some(ExceededLimit::Connections));
        let other = admit("192.0.2.2").unwrap();
        drop(first);
        let third = admit("192.0.2.1").unwrap();
        assert!(admit("192.0.2.1").is_err());
        drop((third, _second, other));
        let left = |shards: &[InFlightShard]| shards.iter().map(|s| s.lock().len()).sum::<usize>();
        assert_eq!(
            fixture.limiter.running.get().map(|shards| left(shards)),
            Some(0)
        );
    }

    fn global(requests: u32, seconds: u64) -> Arc<Limits> {
        let window = Some(Duration::from_secs(seconds));
        let global = StatedGlobalLimit {
            requests: Some(requests),
            window,
            ..StatedGlobalLimit::default()
        };
        Limits::new(&StatedLimits {
            global,
            ..StatedLimits::default()
        })
        .unwrap()
    }

    #[test]
    fn global_limit_allows_burst_and_forgets_old_rate() {
        let fixture = Fixture::new();
        let (limits, ingress) = (global(4, 60), ObjectName::new("shop", "a"));
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 10), 4);
        let refusal = fixture
            .limiter
            .admit(
                &limits,
                of_ingress(&ingress),
                "192.0.2.1".parse().unwrap(),
                fixture.now,
            )
            .err();
        assert_eq!(
            refusal,
            Some(ExceededLimit::Global(Duration::from_secs(15)))
        );
        assert_eq!(fixture.admitted(&global(5, 1), "a", "192.0.2.1", 10), 5);
    }

    #[test]
    fn merge_adds_pending_requests_to_shared_excess() {
        let (mut fixture, limits) = (Fixture::new(), global(10, 10));
        fixture.limiter.pending.set_enabled(true);
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 1), 1);
        let batch = fixture.limiter.pending.take();
        let (digest, _) = batch.namespaces["shop"][0];
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 2), 2);
        // Three replicas have each allowed a burst. A lower time, as from a restarted server,
        // changes nothing.
        for ahead in [30, 0] {
            fixture
                .limiter
                .merge("shop", digest, Duration::from_secs(ahead), fixture.now);
        }
        fixture.now += Duration::from_secs(22);
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 10), 0);
        fixture.now += Duration::from_secs(1);
        assert_eq!(fixture.admitted(&limits, "a", "192.0.2.1", 10), 1);
    }

    #[test]
    fn busy_namespace_leaves_room_in_saved_state() {
        let (limiter, now) = (Arc::new(Limiter::with_seeds([1, 2, 3, 4])), Instant::now());
        let (daily, greedy) = (global(1, 86_400), ObjectName::new("greedy", "a"));
        for client in (0..)
            .take(MAX_SAVED_CLIENTS + 100)
            .map(std::net::Ipv4Addr::from_bits)
        {
            assert!(
                limiter
                    .admit(&daily, of_ingress(&greedy), client.into(), now)
                    .is_ok()
            );
        }
        let mut fixture = Fixture { limiter, now };
        assert_eq!(fixture.admitted(&global(1, 3600), "a", "192.0.2.1", 2), 1);
        let saved = fixture.limiter.save_state(now).unwrap();
        assert_eq!(saved.clients.len(), MAX_SAVED_CLIENTS);
        fixture.limiter = Arc::new(Limiter::restore_state(&saved, Duration::ZERO));
        assert_eq!(fixture.admitted(&global(1, 3600), "a", "192.0.2.1", 2), 0);
    }
}
