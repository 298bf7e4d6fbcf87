//! State that all requests of a worker share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use portcullis_telemetry::untrusted_peers::UntrustedPeers;

use super::access::auth_service_cache::AuthServiceCache;
use super::access::oidc::cache::SessionCache;
use super::access::password_checks::Passwords;
use super::access::token_cache::TokenCaches;
use super::settings::RequestSettings;
use crate::exchange::budgets::shares::NamespacePool;
use crate::exchange::limiter::Limiter;
use crate::exchange::password_cache::PasswordCache;
use crate::exchange::providers::IdentityProviders;
use crate::exchange::spool::Spool;
use crate::exchange::worker_state::WorkerState;
use crate::files::Folders;
use crate::upstream::Upstream;
use crate::upstream::pool::PoolLimits;

/// The backend connections, caches and limits that the requests of one worker use.
pub struct Pipeline {
    pub worker: Rc<WorkerState>,
    pub upstream: Upstream,
    pub limiter: Arc<Limiter>,
    pub untrusted_peers: Arc<UntrustedPeers>,
    pub passwords: Passwords,
    pub auth_service_cache: AuthServiceCache,
    pub providers: Arc<IdentityProviders>,
    pub tokens: TokenCaches,
    pub sessions: SessionCache,
    /// Login callbacks that are waiting for their identity provider.
    pub callbacks: NamespacePool,
    /// Session renewals that are waiting for their identity provider.
    pub renewing: NamespacePool,
    pub spool: Arc<Spool>,
    pub folders: Folders,
    /// The worker has a socket for HTTP/3.
    pub serves_http3: Cell<bool>,
    settings: RefCell<Rc<RequestSettings>>,
    /// Derived from `settings` on first use.
    waypoint_settings: RefCell<Option<Rc<RequestSettings>>>,
}

impl Pipeline {
    pub fn new(
        worker: Rc<WorkerState>,
        upstream: Upstream,
        limiter: Arc<Limiter>,
        password_cache: Arc<PasswordCache>,
        providers: Arc<IdentityProviders>,
        untrusted_peers: Arc<UntrustedPeers>,
        spool: Arc<Spool>,
    ) -> Rc<Self> {
        let settings = RefCell::new(Rc::new(RequestSettings::new(&worker.settings())));
        Rc::new(Self {
            worker,
            upstream,
            limiter,
            untrusted_peers,
            passwords: Passwords::new(password_cache),
            auth_service_cache: AuthServiceCache::default(),
            providers,
            tokens: TokenCaches::default(),
            sessions: SessionCache::default(),
            callbacks: NamespacePool::default(),
            renewing: NamespacePool::default(),
            spool,
            folders: Folders::default(),
            serves_http3: Cell::default(),
            settings,
            waypoint_settings: RefCell::default(),
        })
    }

    pub fn settings(&self) -> Rc<RequestSettings> {
        self.refresh();
        self.settings.borrow().clone()
    }

    /// Returns the settings for requests that arrive in a tunnel to a Service.
    pub fn waypoint_settings(&self) -> Rc<RequestSettings> {
        let edge = self.settings();
        let derive = || Rc::new(RequestSettings::new(&edge.settings.for_waypoint().into()));
        self.waypoint_settings
            .borrow_mut()
            .get_or_insert_with(derive)
            .clone()
    }

    /// Switches to the current snapshot, which releases the previous one.
    pub fn refresh(&self) {
        self.worker.with_snapshot(|snapshot| {
            if !Arc::ptr_eq(&snapshot.settings, &self.settings.borrow().settings) {
                self.upstream
                    .set_limits(PoolLimits::new(&snapshot.settings));
                self.worker.journal.apply(&snapshot.settings);
                *self.settings.borrow_mut() = Rc::new(RequestSettings::new(&snapshot.settings));
                self.waypoint_settings.take();
            }
        });
    }
}
