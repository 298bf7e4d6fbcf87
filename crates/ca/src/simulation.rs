//! Years of a mesh with two replicas of the CA, an [`operator`] who follows the manual between
//! [`accidents`], and [`workloads`] that read their files late. At every moment:
//!
//! - any two workloads verify each other, unless one is revoked;
//! - they trust exactly the roots that the operator has asked for, so no accident changes trust and
//!   no retired root returns;
//! - a restart changes nothing, so no running replica has the only copy of a key;
//! - a machine without a token can renew its certificate, and a partner cannot exchange theirs.
//!
//! In [`clock_jumps`], the clock of the CA is wrong for a while.
//!
//! `CA_SEEDS=100` runs more years.

mod accidents;
mod clock_jumps;
mod operator;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use portcullis_base::names::object::ObjectName;
use time::OffsetDateTime;
use tokio::sync::watch;

use self::accidents::Accidents;
use self::operator::SimulatedOperator;
use self::workloads::SimulatedWorkloads;
use crate::accounts::AccountOptions;
use crate::authority::Authority;
use crate::bundle::RootBundle;
use crate::controller::{CaController, ControllerOptions};
use crate::distribution::{self, ROOT_MAP, RootConfigMaps};
use crate::fixtures::{HOUR, NOW, account, namespace};
use crate::metrics::CaMetrics;
use crate::roots::RootOptions;
use crate::signing_ca::CaSource;
use crate::store::StoreError;
use crate::store::memory::MemoryStore;

const DAY: Duration = Duration::from_secs(24 * 3600);
const STEP: Duration = DAY.saturating_mul(6);
const STEPS: u32 = 4 * 365 / 6;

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

struct CaSimulation {
    rng: fastrand::Rng,
    now: OffsetDateTime,
    store: MemoryStore,
    replicas: [Option<CaController<MemoryStore>>; 2],
    /// Whether no replica restarts in this step.
    keeps_replicas: bool,
    events: Vec<String>,
    /// The number of events and the roots, as of the last check for changes.
    last_seen: (usize, String),
}

impl CaSimulation {
    fn note(&mut self, event: impl std::fmt::Display) {
        self.events
            .push(format!("day {}: {event}", (self.now - NOW).whole_days()));
    }

    async fn start_replica(&self, store: MemoryStore) -> Result<CaController<MemoryStore>, String> {
        let now = self.now;
        let start = CaController::start(
            store,
            options(),
            &CaSource::Store,
            CaMetrics::default(),
            || now,
        );
        start
            .await
            .map_err(|error| format!("a replica cannot start: {error}"))
    }

    /// Runs both replicas once. Some restart first, some find the disk full, and the follower can
    /// run before the leader. Returns the leader's authority once it has written everything.
    async fn run_replicas(&mut self) -> Result<Arc<Authority>, String> {
        let (leader, first) = (self.rng.usize(..2), self.rng.usize(..2));
        for at in [first, 1 - first] {
            if self.replicas[at].is_none() || (!self.keeps_replicas && self.rng.u8(..25) == 0) {
                self.replicas[at] = Some(self.start_replica(self.store.clone()).await?);
            }
            let replica = self.replicas[at].as_mut().unwrap();
            replica.set_leadership(watch::channel(at == leader).1);

            if self.rng.u8(..40) == 0 {
                self.store.contents().fail_writes = Some(StoreError::Unavailable("full".into()));
                // By the next attempt, the CA has stopped backing off.
                replica.reconcile(self.now - HOUR).await;
                self.store.contents().fail_writes = None;
            }
            replica.reconcile(self.now).await;
        }
        Ok(self.replicas[leader]
            .as_ref()
            .unwrap()
            .authority()
            .load_full())
    }

    /// Returns whether an event or the passage of time has changed anything since the last call.
    fn has_changed(&mut self, authority: &Authority) -> bool {
        let news = (self.events.len(), authority.roots().to_pem());
        std::mem::replace(&mut self.last_seen, news.clone()) != news
    }

    /// A replica that starts on a copy of the store must sign and publish like `running`.
    async fn check_restart(&self, running: &Authority) -> Result<(), String> {
        let fork = MemoryStore::default();
        let (secrets, config_maps) = {
            let contents = self.store.contents();
            (contents.secrets.clone(), contents.config_maps.clone())
        };
        fork.contents().secrets = secrets;
        fork.contents().config_maps = config_maps;

        let restarted = self.start_replica(fork).await?.authority().load_full();
        let is_same = restarted.signer() == running.signer()
            && restarted.roots().same_as(running.roots())
            && restarted.revocations() == running.revocations();
        if !is_same {
            return Err(format!("a restart changes {running:?} to {restarted:?}"));
        }
        Ok(())
    }

    fn published_roots(&self) -> RootBundle {
        let contents = self.store.contents();
        distribution::parse_bundle(&contents.config_maps[&ObjectName::new("shop", ROOT_MAP)])
            .unwrap()
    }

    /// Returns the authority of a random running replica, as a request would reach it.
    fn authority(&mut self) -> Option<Arc<Authority>> {
        let running = self.replicas.iter().flatten().collect::<Vec<_>>();
        Some(self.rng.choice(running)?.authority().load_full())
    }
}

/// Runs the simulation for one seed, and returns its events.
async fn simulate(seed: u64) -> Result<Vec<String>, String> {
    let store = MemoryStore::default();
    store.contents().namespaces = vec![namespace("istio-system", &[]), namespace("shop", &[])];
    store.contents().accounts = workloads::ACCOUNTS.map(|name| account("shop", name)).into();
    let rng = fastrand::Rng::with_seed(seed);
    let mut world = CaSimulation {
        rng,
        now: NOW,
        store,
        replicas: [None, None],
        keeps_replicas: false,
        events: Vec::new(),
        last_seen: Default::default(),
    };
    let mut operator = SimulatedOperator::new(&mut world, seed.is_multiple_of(2));
    let mut accidents = Accidents::default();
    let mut workloads = SimulatedWorkloads::default();

    for _ in 0..STEPS {
        if let Err(failure) = step(&mut world, &mut operator, &mut accidents, &mut workloads).await
        {
            world.note(failure);
            return Err(format!(
                "seed {seed}:\n{}",
                world.events[world.events.len().saturating_sub(8)..].join("\n")
            ));
        }
        world.now += STEP;
    }
    Ok(world.events)
}

async fn step(
    world: &mut CaSimulation,
    operator: &mut SimulatedOperator,
    accidents: &mut Accidents,
    workloads: &mut SimulatedWorkloads,
) -> Result<(), String> {
    let authority = world.run_replicas().await?;
    if world.has_changed(&authority) {
        world.check_restart(&authority).await?;
    }
    operator.check(world, &authority)?;
    workloads.refresh(world);
    workloads.check(&operator.revoked, world.now)?;

    if accidents.repair(world)? {
        operator.apply(world);
    } else if world.rng.u8(..4) == 0 {
        accidents.cause_one(world).await;
    } else {
        accidents.back_up(world);
        operator.act(world).await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
#[ignore = "requires minutes: cargo xtask test ca"]
async fn invariants_hold_at_every_step() {
    let seeds = std::env::var("CA_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    let (mut events, mut failures) = (Vec::new(), Vec::new());
    for seed in 0..seeds {
        match simulate(seed).await {
            Ok(more) => events.extend(more),
            Err(failure) => failures.push(failure),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    for kind in operator::KINDS.into_iter().chain(accidents::KINDS) {
        assert!(
            events.iter().any(|event| event.contains(kind)),
            "never happened: {kind}"
        );
    }
}
