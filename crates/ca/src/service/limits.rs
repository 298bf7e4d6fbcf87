//! The CSR service's limits: concurrent calls, and calls per second for each caller.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use portcullis_base::fair_queue::{FairPermit, FairSlots};
use portcullis_tls::spiffe::SpiffeId;
use time::OffsetDateTime;

/// Above this number, callers with a full token bucket are removed.
const MAX_CALLERS: usize = 10_000;
/// How many calls sign at the same time. The others wait, and their namespaces take turns.
const MAX_SIGNING_CALLS: usize = 4;

/// The load that the CSR service accepts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SigningLimits {
    /// The limit on calls that are signing or waiting, across all callers.
    pub concurrent: usize,
    /// Sustained rate of one caller.
    pub per_second: f64,
    /// Burst of one caller.
    pub burst: f64,
}

impl Default for SigningLimits {
    fn default() -> Self {
        // At startup, a node agent requests a certificate for every workload on its node.
        Self {
            concurrent: 4096,
            per_second: 50.0,
            burst: 500.0,
        }
    }
}

/// A caller has emptied its token bucket.
#[derive(Debug, PartialEq, Eq)]
pub struct RateExceeded;

/// Enforces [`SigningLimits`], with a token bucket for each caller.
pub struct CallLimiter {
    limits: SigningLimits,
    slots: FairSlots<String>,
    callers: Mutex<BTreeMap<(SpiffeId, Option<String>), CallerBucket>>,
}

struct CallerBucket {
    tokens: f64,
    updated: OffsetDateTime,
}

impl CallerBucket {
    fn fill(&mut self, limits: &SigningLimits, now: OffsetDateTime) {
        let passed = (now - self.updated).as_seconds_f64().max(0.0);
        self.tokens = (self.tokens + passed * limits.per_second).min(limits.burst);
        self.updated = now;
    }
}

impl CallLimiter {
    pub fn new(limits: SigningLimits) -> Self {
        let signing = MAX_SIGNING_CALLS.min(limits.concurrent);
        let slots = FairSlots::new(signing, signing, limits.concurrent - signing);
        Self {
            limits,
            slots,
            callers: Mutex::default(),
        }
    }

    /// Waits until it is the turn of `namespace`. Returns `None` if too many calls are waiting and
    /// this namespace has the most.
    pub async fn acquire(&self, namespace: &str) -> Option<FairPermit<String>> {
        let slot = self.slots.acquire(namespace.to_owned()).await;
        // Signing does not yield. Without this, other calls would wait in the runtime's queue
        // instead of taking turns.
        tokio::task::yield_now().await;
        slot
    }

    /// Counts a call of `caller`. All node agents have the same identity, so each `node` counts
    /// separately.
    pub fn check_rate(
        &self,
        caller: &SpiffeId,
        node: Option<&str>,
        now: OffsetDateTime,
    ) -> Result<(), RateExceeded> {
        let caller = (caller.clone(), node.map(str::to_owned));
        let mut callers = self.callers.lock();
        if callers.len() >= MAX_CALLERS && !callers.contains_key(&caller) {
            // A full bucket is equivalent to no bucket, so removing it loses nothing.
            callers.retain(|_, bucket| {
                bucket.fill(&self.limits, now);
                bucket.tokens < self.limits.burst
            });
        }

        let full = || CallerBucket {
            tokens: self.limits.burst,
            updated: now,
        };
        let bucket = callers.entry(caller).or_insert_with(full);
        bucket.fill(&self.limits, now);
        if bucket.tokens >= 1.0 {
            bucket.tokens -= 1.0;
            Ok(())
        } else {
            Err(RateExceeded)
        }
    }
}
