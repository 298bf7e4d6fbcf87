//! Divides the open file limit, so that traffic cannot use up the control plane's file descriptors.

use rustix::process::{Resource, getrlimit};

/// File descriptors for the admin port and the webhook.
const CONTROL_PORTS: usize = 128;
/// Descriptors that a worker has without traffic: its runtime, its pipe and the usual listeners.
const PER_IDLE_WORKER: usize = 8;
/// The fewest descriptors with which a worker can serve requests.
const MIN_FOR_TRAFFIC: usize = 8;

/// The number of files that the process may open.
#[derive(Clone, Copy, Debug)]
pub struct FileLimit(pub usize);

/// One worker's share of the [`FileLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerFiles {
    /// The descriptors for client connections, and one for each request in flight.
    pub active: usize,
    /// The descriptors for idle connections to backends.
    pub idle: usize,
}

impl FileLimit {
    pub fn of_process() -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        Self(
            limit
                .and_then(|limit| limit.try_into().ok())
                .unwrap_or(usize::MAX)
                .min(1 << 30),
        )
    }

    /// Returns the most workers that this limit leaves enough descriptors for.
    pub fn max_workers(self) -> usize {
        (self.0 / (PER_IDLE_WORKER + MIN_FOR_TRAFFIC)).max(1)
    }

    /// Returns one worker's share, after a reserve for listeners, watches, files and the CA's
    /// connections.
    pub fn of_worker(self, workers: usize) -> WorkerFiles {
        let for_extra_workers = workers.saturating_sub(1) * PER_IDLE_WORKER;
        let reserve = (self.0 / 8 + CONTROL_PORTS + for_extra_workers).min(self.0 / 2);
        let all = ((self.0 - reserve) / workers.max(1)).max(MIN_FOR_TRAFFIC);
        WorkerFiles {
            active: all - all / 8,
            idle: all / 8,
        }
    }

    /// Returns the limit on connections to a CA that runs in the gateway.
    pub fn of_ca(self) -> usize {
        self.0 / 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_leave_a_reserve() {
        for (limit, workers) in [(1024, 1), (1024, 16), (4096, 8), (65_536, 64), (1 << 20, 3)] {
            let WorkerFiles { active, idle } = FileLimit(limit).of_worker(workers);
            let used = workers * (active + idle) + FileLimit(limit).of_ca() + CONTROL_PORTS;
            assert!(
                used + limit / 16 <= limit && active > idle && idle > 0,
                "{limit} {workers}"
            );
        }
    }

    #[test]
    fn the_reserve_covers_the_listeners_of_many_workers() {
        let limit = FileLimit(16_384);
        let WorkerFiles { active, idle } = limit.of_worker(256);
        assert!(256 * (active + idle + PER_IDLE_WORKER) + limit.of_ca() + CONTROL_PORTS < limit.0);
    }

    /// The hard limits of systemd and containerd.
    #[test]
    fn usual_limits_fit_max_connections_with_one_request_each() {
        assert!(FileLimit(524_288).of_worker(8).active > 2 * 16_384);
        assert!(FileLimit(1 << 20).of_worker(16).active > 2 * 16_384);
    }
}
