//! Keeps the admin port, which has its own thread, from reporting an older state than the workers
//! serve.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

/// The number of open [`Publication`]s, which can be nested.
#[derive(Default)]
pub struct Publishing(Arc<(Mutex<usize>, Condvar)>);

/// A guard that lasts from a change that clients notice until the admin port has it too.
pub struct Publication(Arc<(Mutex<usize>, Condvar)>);

impl Publishing {
    #[must_use]
    pub fn start(&self) -> Publication {
        *self.0.0.lock() += 1;
        Publication(self.0.clone())
    }

    /// Blocks until no publication is open, so probes must not call it.
    pub fn wait(&self) {
        let (open, ended) = &*self.0;
        ended.wait_while(&mut open.lock(), |open| *open > 0);
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        let (open, ended) = &*self.0;
        *open.lock() -= 1;
        ended.notify_all();
    }
}
