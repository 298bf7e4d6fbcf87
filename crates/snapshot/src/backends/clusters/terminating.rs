//! Terminating endpoints that still serve. They keep their sessions, and get no other requests.
//!
//! Each function takes `home`, which finds a session's endpoint in a version of the backend.

use std::sync::Arc;

use super::Cluster;

impl Cluster {
    /// Returns the version of the backend for a session whose endpoint is terminating but healthy.
    /// All other sessions use the ready endpoints.
    pub fn for_terminating_session(
        &self,
        home: impl FnOnce(&Self) -> Option<usize>,
    ) -> Option<&Arc<Self>> {
        let all = self.with_terminating.as_ref()?;
        let at = all.active(self.terminating_home(home)?);
        all.health(at)?.is_healthy().then_some(all)
    }

    /// Whether a session belongs to a terminating endpoint.
    pub fn is_terminating_session(&self, home: impl FnOnce(&Self) -> Option<usize>) -> bool {
        self.terminating_home(home).is_some()
    }

    fn terminating_home(&self, home: impl FnOnce(&Self) -> Option<usize>) -> Option<usize> {
        let all = self.with_terminating.as_ref()?;
        let at = home(all)?;
        let is_ready = self.endpoints.binary_search(all.endpoints.get(at)?).is_ok();
        (!is_ready).then_some(at)
    }
}
