//! Requests that shared limits have allowed, but that the shared server has not counted yet.

use std::mem;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use aws_lc_rs::digest::{Context, SHA256};
use parking_lot::{Mutex, MutexGuard};
use portcullis_snapshot::access::limits::{Rate, RateLimit};

use super::LimitedObject;

const SHARDS: usize = 16;
/// This and the next two limits count the clients in one shard.
const MAX_PER_NAMESPACE: usize = 256;
const MAX_CLIENTS: usize = 2048;
/// A namespace has room for this many clients even if others have reached [`MAX_CLIENTS`].
const RESERVED_PER_NAMESPACE: usize = 16;

/// Identifies one limit's client on all replicas. A key's value can be long or secret, so it is not
/// stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClientDigest(pub [u8; 16]);

/// One client's requests since the last batch.
#[derive(Clone, Copy)]
pub struct ClientUsage {
    pub requests: u64,
    /// How far they advance the arrival time.
    pub cost: Duration,
    pub first: Instant,
}

/// Collects the usage from all workers until it is taken as a [`UsageBatch`].
#[derive(Default)]
pub struct PendingUsage {
    /// Set while a task takes batches.
    is_enabled: AtomicBool,
    shards: [Mutex<UsageShard>; SHARDS],
}

#[derive(Default)]
struct UsageShard {
    namespaces: AHashMap<Arc<str>, AHashMap<ClientDigest, ClientUsage>>,
    clients: usize,
    overflow: u64,
}

/// The usage that is sent to the server in one round.
#[derive(Default)]
pub struct UsageBatch {
    pub namespaces: AHashMap<Arc<str>, Vec<(ClientDigest, ClientUsage)>>,
    /// The number of requests from clients for which there was no room.
    pub overflow: u64,
}

impl ClientDigest {
    /// Computes the ID of one client's counter for one limit at the shared server.
    ///
    /// Replicas of different releases must get the same result. The rate is part of the ID, because
    /// the arrival time from a slow rate would block clients long after the rate was raised.
    pub fn new(
        limit: RateLimit<'_>,
        object: LimitedObject<'_>,
        client: IpAddr,
        value: &[u8],
    ) -> Self {
        // If the key has a value, requests are counted by that value, whichever address sends it.
        let address = match client {
            _ if !value.is_empty() => [0; 16],
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        };

        let mut context = Context::new(&SHA256);
        let rate = [limit.kind as u64, limit.rate.interval, limit.rate.burst];
        context.update(rate.map(u64::to_be_bytes).as_flattened());
        context.update(&address);
        for text in [
            object.kind.as_str(),
            &object.name.namespace,
            &object.name.name,
        ] {
            // The length prefix keeps different names from producing the same input.
            context.update(&(text.len() as u64).to_be_bytes());
            context.update(text.as_bytes());
        }
        context.update(value);

        let digest = context.finish();
        Self(digest.as_ref().first_chunk().copied().unwrap_or_default())
    }
}

impl PendingUsage {
    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Adds an allowed request to the next batch for the server. If there is no room for another
    /// client, the request is only counted as overflow.
    pub(super) fn add(&self, namespace: &Arc<str>, digest: ClientDigest, rate: Rate, now: Instant) {
        // Without a task that takes batches, the entries would never be removed.
        if !self.is_enabled.load(Ordering::Relaxed) {
            return;
        }

        let shard = &mut *self.shard(digest);
        let cost = Duration::from_nanos(rate.interval);
        let clients = match shard.namespaces.get_mut(namespace) {
            Some(clients) => clients,
            None => shard.namespaces.entry(namespace.clone()).or_default(),
        };
        // Even in a full shard, each namespace has some room, so that none crowds out the others.
        let room = if shard.clients < MAX_CLIENTS {
            MAX_PER_NAMESPACE
        } else {
            RESERVED_PER_NAMESPACE
        };

        if let Some(usage) = clients.get_mut(&digest) {
            usage.requests += 1;
            usage.cost = usage.cost.saturating_add(cost);
        } else if clients.len() < room {
            let usage = ClientUsage {
                requests: 1,
                cost,
                first: now,
            };
            clients.insert(digest, usage);
            shard.clients += 1;
        } else {
            shard.overflow += 1;
        }
    }

    pub(super) fn cost(&self, namespace: &str, digest: ClientDigest) -> Duration {
        let shard = self.shard(digest);
        let usage = shard
            .namespaces
            .get(namespace)
            .and_then(|clients| clients.get(&digest));
        usage.map_or(Duration::ZERO, |usage| usage.cost)
    }

    pub fn take(&self) -> UsageBatch {
        let mut batch = UsageBatch::default();
        for shard in &self.shards {
            let shard = mem::take(&mut *shard.lock());
            batch.overflow += shard.overflow;
            for (namespace, clients) in shard.namespaces {
                batch
                    .namespaces
                    .entry(namespace)
                    .or_default()
                    .extend(clients);
            }
        }
        batch
    }

    fn shard(&self, ClientDigest([first, ..]): ClientDigest) -> MutexGuard<'_, UsageShard> {
        self.shards[usize::from(first) % SHARDS].lock()
    }
}

impl UsageBatch {
    pub fn requests(&self) -> u64 {
        self.namespaces
            .values()
            .flatten()
            .map(|(_, usage)| usage.requests)
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use portcullis_base::names::kind::Kind;
    use portcullis_base::names::object::ObjectName;
    use portcullis_snapshot::access::limits::{Limits, StatedLimits};

    use super::*;

    fn digest(namespace: &str, name: &str, client: &str, value: &str) -> ClientDigest {
        digest_of(
            Kind::Ingress,
            &ObjectName::new(namespace, name),
            client,
            value,
        )
    }

    fn digest_of(kind: Kind, name: &ObjectName, client: &str, value: &str) -> ClientDigest {
        let limits = Limits::new(&StatedLimits {
            per_second: 1,
            ..StatedLimits::default()
        })
        .unwrap();
        let limit = limits.rates().next().unwrap();
        ClientDigest::new(
            limit,
            LimitedObject { kind, name },
            client.parse().unwrap(),
            value.as_bytes(),
        )
    }

    #[test]
    fn key_value_cannot_collide_with_other_counters() {
        let all = [
            digest("a", "bc", "::", "d"),
            digest_of(Kind::HttpRoute, &ObjectName::new("a", "bc"), "::", "d"),
            digest("ab", "c", "::", "d"),
            digest("a", "b", "::", "cd"),
            digest("a", "b", "::", ""),
            digest("a", "b", "192.0.2.1", ""),
            digest("a", "b", "192.0.2.1", "192.0.2.1"),
        ];
        assert_eq!(HashSet::from(all).len(), all.len());
        assert_eq!(digest("a", "bc", "192.0.2.1", "d"), all[0]);
        // A different digest would split the counts during a rolling update.
        assert_eq!(
            u128::from_be_bytes(all[0].0),
            0x2402_18ad_a3e9_0142_0c86_76c9_ff49_b9b8
        );
    }

    #[test]
    fn batch_has_room_for_all_namespaces_during_a_flood() {
        let (pending, now) = (PendingUsage::default(), Instant::now());
        let add = |namespace: &str, clients: u128| {
            let (namespace, rate) = (
                Arc::<str>::from(namespace),
                Rate {
                    interval: 1,
                    burst: 0,
                },
            );
            (0..clients).for_each(|client| {
                pending.add(&namespace, ClientDigest(client.to_le_bytes()), rate, now)
            });
        };
        add("without-server", 1);
        pending.set_enabled(true);
        // 30,000 different clients in a second.
        add("shop", 3000);
        let batch = pending.take();
        assert_eq!((batch.requests(), batch.overflow), (3000, 0));

        (0..10).for_each(|number| add(&number.to_string(), 5000));
        add("shop", 200);
        let batch = pending.take();
        let clients = |namespace: &str| batch.namespaces[namespace].len();
        assert_eq!(["0", "7", "8", "shop"].map(clients), [4096, 4096, 256, 200]);
        assert_eq!(batch.requests() + batch.overflow, 50_200);
    }
}
