//! Periodic tasks of a worker: writes the access log, releases old snapshots, reauthorizes open
//! exchanges, and closes idle connections to backends.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use portcullis_base::clock;
use portcullis_net::deadlines::Tick;
use tokio::sync::watch;
use tokio::task::spawn_local;

use super::shared::Worker;
use crate::pipeline::access::grants;

/// Interval for closing idle connections to backends, and for checking the credentials of open
/// exchanges.
const SWEEP: Duration = Duration::from_secs(1);

/// The work that a worker does at each tick of its clock.
pub struct Housekeeping {
    worker: Rc<Worker>,
    swept: Cell<Tick>,
}

impl Housekeeping {
    pub fn new(worker: Rc<Worker>) -> Self {
        Self {
            worker,
            swept: Cell::default(),
        }
    }

    /// Runs the tasks that are due. Returns the time until the next call if there are no requests.
    pub fn tick(&self) -> Option<Duration> {
        let state = &self.worker.state;
        let upstream = &self.worker.pipeline.upstream;
        state.journal.flush();
        self.worker.pipeline.refresh();

        let wall_clock = clock::now();
        let revision = state.with_snapshot(|snapshot| {
            state.exchanges.reauthorize(snapshot, wall_clock);
            snapshot.revision
        });
        drop_deleted_series(&self.worker);
        state.exchanges.flush(&self.worker.stats().policies);

        let now = state.deadlines.now();
        if now.since(self.swept.get()) >= SWEEP {
            self.swept.set(now);
            upstream.sweep();
            state.budgets.sweep();
            state.with_snapshot(|snapshot| state.budgets.publish_requests(&snapshot.clusters));

            // A grant records the credentials that admitted an open request. A new snapshot may
            // have revoked them, which ends the request.
            if state.exchanges.has_unchecked_grants(revision) {
                let open = state.exchanges.take_unchecked_grants(revision);
                spawn_local(grants::recheck(self.worker.pipeline.clone(), open));
            }
        }
        self.worker
            .stats()
            .upstream_idle
            .set(upstream.idle() as u64);

        // With nothing to sweep and nothing that expires, an idle worker need not wake. The sweep
        // closes idle backend connections, returns the open files that the budgets have borrowed,
        // and starts the check of grants.
        let needs_sweep = !upstream.is_empty()
            || !state.budgets.is_empty()
            || state.exchanges.has_unchecked_grants(revision);
        let sweep = needs_sweep.then_some(SWEEP);
        sweep
            .into_iter()
            .chain(state.exchanges.time_to_next_expiry(wall_clock))
            .min()
    }
}

/// Releases old snapshots while there are no requests. Open exchanges are reauthorized at the next
/// tick, because snapshots can change more often than that.
pub async fn follow_snapshots(worker: Rc<Worker>, mut published: watch::Receiver<()>) {
    while published.changed().await.is_ok() {
        worker.state.release_handles();
        if worker.state.exchanges.is_empty() {
            worker.pipeline.refresh();
            drop_deleted_series(&worker);
        } else {
            worker.state.deadlines.wake();
        }
    }
}

/// Removes the metric series for policies that are not in the newest snapshot.
fn drop_deleted_series(worker: &Worker) {
    let stats = &worker.stats().policies;
    worker
        .state
        .with_snapshot(|snapshot| stats.set_policies(&snapshot.workloads.policy_names));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use portcullis_base::names::kind::Kind;
    use portcullis_base::names::object::ObjectName;
    use portcullis_net::drain::Drain;
    use portcullis_net::pace::Pace;
    use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey};
    use portcullis_snapshot::routing::hosts::{Route, RouteAction, RoutePolicy};
    use portcullis_snapshot::testing::snapshot;

    use super::*;
    use crate::dry_run::pipeline;

    #[tokio::test]
    async fn idle_worker_releases_handles_on_a_new_snapshot() {
        let snapshot = Arc::new(snapshot());
        let pipeline = pipeline(&snapshot);
        let state = pipeline.worker.clone();
        let worker = Worker {
            pipeline,
            state: state.clone(),
            pace: Pace::default(),
            drain: Drain::default(),
        };

        let name = ObjectName::new("default", "app");
        let cluster = Arc::new(Cluster::new(ClusterKey::default_of(&name).into(), [], None));
        let policy = Arc::new(RoutePolicy::new(&snapshot.settings));
        let route = Arc::new(Route::catch_all(
            Kind::Ingress,
            name,
            RouteAction::NotFound,
            policy,
        ));
        state.routes.of(&route);
        state.clusters.of(&cluster);
        let references = || (Arc::strong_count(&route), Arc::strong_count(&cluster));
        assert_eq!(references(), (2, 2));

        let (publisher, published) = watch::channel(());
        publisher.send_replace(());
        drop(publisher);
        follow_snapshots(Rc::new(worker), published).await;
        assert_eq!(references(), (1, 1));
    }
}
