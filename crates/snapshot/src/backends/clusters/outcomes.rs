//! Records the outcomes of attempts, and limits how many endpoints of a backend are ejected.

use std::sync::{Mutex, PoisonError};

use portcullis_base::clock;

use super::Cluster;
use crate::backends::endpoint_ejection::{Outcome, Role};
use crate::backends::moment::Moment;

/// Makes counting and ejecting one step. Only a failed request takes it, at the end of a comparison.
static EJECTING: Mutex<()> = Mutex::new(());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    Ejected,
    Returned,
}

impl Cluster {
    /// Records an attempt at the endpoint at position `at`. `client` returns a hash of the client address.
    pub fn record(
        &self,
        at: usize,
        role: Role,
        outcome: Outcome,
        client: impl FnOnce() -> u64,
        now: Moment,
    ) -> Option<Transition> {
        let ejection = &self.health(at).filter(|_| self.max_ejected() > 0)?.ejection;
        if let Role::Control { suspect } = role {
            self.health(suspect as usize)?
                .ejection
                .controlled(outcome, now);
        }
        let is_unopposed = || {
            ejection.has_lost_short_comparison()
                && !self.health.iter().any(|it| it.ejection.is_opposed(now))
        };
        match outcome {
            Outcome::Success => ejection
                .succeeded(role, now)
                .then_some(Transition::Returned),
            Outcome::Failure
                if (ejection.failed(role, client(), now) || is_unopposed()) && self.may_eject() =>
            {
                let _step = EJECTING.lock().unwrap_or_else(PoisonError::into_inner);
                (self.may_eject() && ejection.eject(now, clock::now())).then(|| {
                    self.failures.add_one();
                    Transition::Ejected
                })
            }
            Outcome::Failure | Outcome::ServerError => None,
        }
    }

    /// Whether half of the endpoints would be left. Those that are unhealthy for other reasons are not.
    pub fn may_eject(&self) -> bool {
        self.health
            .iter()
            .filter(|health| !health.is_healthy())
            .count()
            < self.max_ejected()
    }

    /// Whether the endpoint at this position is a suspect that the limit keeps from being ejected.
    pub fn is_spared(&self, at: usize) -> bool {
        self.health(at)
            .is_some_and(|health| health.is_healthy() && !health.ejection.is_trusted())
            && !self.may_eject()
    }

    pub(super) fn max_ejected(&self) -> usize {
        if self.balancing.ejects {
            self.endpoints.len() / 2
        } else {
            0
        }
    }
}
