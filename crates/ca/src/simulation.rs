//! Years of a mesh with two replicas of the CA, an [`operator`] who follows the manual between
//! accidents, and [`workloads`] that read their files late. Any two workloads must verify each
//! other at every moment, unless one is revoked.
//!
//! In [`clock_jumps`], the clock of the CA is wrong for a while.
//!
//! `CA_SEEDS=100` runs more years.

mod clock_jumps;
mod operator;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;
use tokio::sync::watch;

use self::operator::Operator;
use self::workloads::Workloads;
use crate::accounts::AccountOptions;
use crate::authority::Authority;
use crate::controller::{Controller, ControllerOptions};
use crate::distribution::RootConfigMaps;
use crate::fixtures::{NOW, account, namespace};
use crate::metrics::Metrics;
use crate::roots::RootOptions;
use crate::signing_ca::CaSource;
use crate::store::StoreError;
use crate::store::memory::MemoryStore;

const DAY: Duration = Duration::from_secs(24 * 3600);
const STEP: Duration = DAY.saturating_mul(3);
const STEPS: u32 = 4 * 365 / 3;

fn options() -> ControllerOptions {
    ControllerOptions {
        root: RootOptions {
            lifetime: 500 * DAY,
            ..RootOptions::default()
        },
        accounts: Some(AccountOptions::default()),
        hosts: None,
        maps: RootConfigMaps::default(),
    }
}

struct World {
    rng: fastrand::Rng,
    now: OffsetDateTime,
    store: MemoryStore,
    replicas: [Option<Controller<MemoryStore>>; 2],
    events: Vec<String>,
}

impl World {
    fn note(&mut self, event: impl std::fmt::Display) {
        self.events
            .push(format!("day {}: {event}", (self.now - NOW).whole_days()));
    }

    /// One that cannot start tries again in the next step. The follower can run before the leader.
    async fn run_replicas(&mut self) {
        let (leader, first, now) = (self.rng.usize(..2), self.rng.usize(..2), self.now);
        for at in [first, 1 - first] {
            if self.replicas[at].is_none() || self.rng.u8(..25) == 0 {
                let start = Controller::start(
                    self.store.clone(),
                    options(),
                    &CaSource::Store,
                    Metrics::default(),
                    || now,
                );
                self.replicas[at] = start.await.ok();
            }
            if let Some(replica) = &mut self.replicas[at] {
                replica.set_leadership(watch::channel(at == leader).1);
                let is_full = self.rng.u8(..40) == 0;
                self.store.contents().fail_writes =
                    is_full.then(|| StoreError::Unavailable("full".into()));
                replica.reconcile(now).await;
                self.store.contents().fail_writes = None;
            }
        }
    }

    /// Of the replica that a request reaches.
    fn authority(&mut self) -> Option<Arc<Authority>> {
        let running = self.replicas.iter().flatten().collect::<Vec<_>>();
        Some(self.rng.choice(running)?.authority().load_full())
    }
}

/// Returns the events.
async fn simulate(seed: u64) -> Result<Vec<String>, String> {
    let store = MemoryStore::default();
    store.contents().namespaces = vec![namespace("istio-system", &[]), namespace("shop", &[])];
    store.contents().accounts = workloads::ACCOUNTS.map(|name| account("shop", name)).into();
    let rng = fastrand::Rng::with_seed(seed);
    let mut world = World {
        rng,
        now: NOW,
        store,
        replicas: [None, None],
        events: Vec::new(),
    };
    let (mut operator, mut workloads) = (
        Operator::new(&mut world, seed.is_multiple_of(2)),
        Workloads::default(),
    );
    for _ in 0..STEPS {
        world.run_replicas().await;
        workloads.refresh(&mut world);
        if let Err(failure) = workloads.check(&operator.revoked, world.now) {
            world.note(failure);
            return Err(format!(
                "seed {seed}:\n{}",
                world.events[world.events.len().saturating_sub(8)..].join("\n")
            ));
        }
        operator.act(&mut world).await;
        world.now += STEP;
    }
    Ok(world.events)
}

#[tokio::test(start_paused = true)]
async fn any_two_workloads_verify_each_other_at_every_moment() {
    let seeds = std::env::var("CA_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    let (mut events, mut failures) = (Vec::new(), Vec::new());
    for seed in 0..seeds {
        match simulate(seed).await {
            Ok(more) => events.extend(more),
            Err(failure) => failures.push(failure),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    for kind in operator::KINDS {
        assert!(
            events.iter().any(|event| event.contains(kind)),
            "never happened: {kind}"
        );
    }
}
