//! Rate limits that replicas share.

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_proxy::limit_sharing::Health;

use super::Control;

impl Control {
    /// Must not be called before the limiter of the previous generation is restored.
    pub(super) fn share_limits(&mut self) {
        if let Err(error) = self
            .limit_sharing
            .configure(&self.workers.limiter, &self.compiled.limit_server)
        {
            tracing::error!(%error, "cannot start the thread for shared rate limits: this replica counts alone");
        }
    }

    pub(super) fn limit_server_outage(&self) -> Option<Diagnostic> {
        let health = self.limit_sharing.status.health.borrow().clone();
        let Health::Down { message, .. } = health else {
            return None;
        };
        Some(Diagnostic::general(
            Severity::Warning,
            "rate-limit-server",
            Reason::LimitServerUnavailable,
            message,
        ))
    }
}
