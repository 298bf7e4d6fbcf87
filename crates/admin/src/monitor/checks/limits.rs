//! Reports rate limits that replicas cannot share.

use portcullis_base::diagnostics::Reason;
use portcullis_proxy::limit_sharing::LimitServerHealth;

use super::HostChecks;
use crate::monitor::hosts::ServedRoute;
use crate::monitor::problem::{ServingProblem, ServingState};

impl HostChecks<'_> {
    /// Reports an outage of the rate limit server, if the route has a shared limit.
    pub fn check_limit_server(&self, served: &ServedRoute) -> Option<ServingProblem> {
        let mut limits = served
            .policies()
            .filter_map(|policy| policy.limits.as_ref());
        if !limits.any(|limits| limits.has_shared_rate()) {
            return None;
        }

        let sharing = self.configuration.limit_sharing.as_ref()?;
        let health = sharing.health.borrow().clone();
        let LimitServerHealth::Down { message, since } = health else {
            return None;
        };

        let text = "Check that the server is running and the gateway can reach it, or correct \
                    rate-limit-server and its Secret";
        Some(ServingProblem {
            state: ServingState::Degraded,
            reason: Reason::LimitServerUnavailable,
            symptom: "Limit not shared",
            object: None,
            message,
            repair: self.repairs.in_settings(text, "rate-limit-server"),
            since,
            port: None,
        })
    }
}
