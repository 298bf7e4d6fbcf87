//! Rate limits that replicas cannot share.

use portcullis_base::diagnostics::Reason;
use portcullis_proxy::limit_sharing::Health;

use super::Checks;
use crate::monitor::hosts::ServedRoute;
use crate::monitor::problem::{Problem, State};

impl Checks<'_> {
    pub fn limit_server(&self, served: &ServedRoute) -> Option<Problem> {
        served.policies().find(|policy| {
            policy
                .limits
                .as_ref()
                .is_some_and(|it| it.has_shared_rate())
        })?;
        let health = self
            .configuration
            .limit_sharing
            .as_ref()?
            .health
            .borrow()
            .clone();
        let Health::Down { message, since } = health else {
            return None;
        };
        let text = "Check that the server runs and the gateway can reach it, or correct rate-limit-server and its \
                    Secret";
        Some(Problem {
            state: State::Degraded,
            reason: Reason::LimitServerUnavailable,
            symptom: "Limit not shared",
            object: None,
            message,
            repair: self.repairs.in_settings(text, "rate-limit-server"),
            since,
        })
    }
}
