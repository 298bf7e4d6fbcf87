//! State that all requests of a worker share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use super::access::login_cache::LoginCache;
use super::access::password_checks::Passwords;
use super::settings::RequestSettings;
use crate::proxy::exchange::limiter::Limiter;
use crate::proxy::exchange::password_cache::PasswordCache;
use crate::proxy::exchange::worker_state::WorkerState;
use crate::proxy::upstream::Upstream;
use crate::proxy::upstream::pool::PoolLimits;
use crate::telemetry::untrusted_peers::UntrustedPeers;

pub struct Pipeline {
    pub worker: Rc<WorkerState>,
    pub upstream: Upstream,
    pub limiter: Arc<Limiter>,
    pub untrusted_peers: Arc<UntrustedPeers>,
    pub passwords: Passwords,
    pub login_cache: LoginCache,
    /// Number of open copies of requests (`mirror-target`).
    pub mirrors: Rc<Cell<usize>>,
    /// The worker has a socket for HTTP/3.
    pub serves_http3: Cell<bool>,
    settings: RefCell<Rc<RequestSettings>>,
}

impl Pipeline {
    pub fn new(
        worker: Rc<WorkerState>,
        upstream: Upstream,
        limiter: Arc<Limiter>,
        password_cache: Arc<PasswordCache>,
        untrusted_peers: Arc<UntrustedPeers>,
    ) -> Rc<Self> {
        let settings = RefCell::new(Rc::new(RequestSettings::new(&worker.settings())));
        Rc::new(Self {
            worker,
            upstream,
            limiter,
            untrusted_peers,
            passwords: Passwords::new(password_cache),
            login_cache: LoginCache::default(),
            mirrors: Rc::default(),
            serves_http3: Cell::default(),
            settings,
        })
    }

    pub fn settings(&self) -> Rc<RequestSettings> {
        self.refresh();
        self.settings.borrow().clone()
    }

    /// Switches to the current snapshot, which releases the previous one.
    pub fn refresh(&self) {
        self.worker.with_snapshot(|snapshot| {
            if !Arc::ptr_eq(&snapshot.settings, &self.settings.borrow().settings) {
                self.upstream.set_limits(PoolLimits::new(&snapshot.settings));
                self.worker.journal.apply(&snapshot.settings);
                *self.settings.borrow_mut() = Rc::new(RequestSettings::new(&snapshot.settings));
            }
        });
    }
}
