//! Records the outcomes of attempts, and limits how many endpoints of a backend are ejected.

use std::sync::{Mutex, PoisonError};

use portcullis_base::clock;

use super::Cluster;
use crate::backends::endpoint_ejection::{Ejection, Outcome, Role};
use crate::backends::moment::Moment;

/// Makes counting and ejecting one step. Only a failed request takes it, at the end of a
/// comparison.
static EJECTING: Mutex<()> = Mutex::new(());

/// The start or the end of an ejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    Ejected,
    Returned,
}

impl Cluster {
    /// Records an attempt at the endpoint at position `at`, and returns whether that starts or ends
    /// its ejection. `client` returns a hash of the client address.
    pub fn record(
        &self,
        at: usize,
        role: Role,
        outcome: Outcome,
        client: impl FnOnce() -> u64,
        now: Moment,
    ) -> Option<Transition> {
        if self.max_ejected() == 0 {
            return None;
        }
        let ejection = &self.health(at)?.ejection;

        // A diverted request is also evidence about the suspect for which it was meant.
        if let Role::Control { suspect } = role {
            self.health(suspect as usize)?
                .ejection
                .record_control(outcome, now);
        }

        match outcome {
            Outcome::Success => ejection
                .succeeded(role, now)
                .then_some(Transition::Returned),
            Outcome::Failure => {
                // The full comparison shows the fault, or the short one if no recent result in
                // this backend speaks against it.
                let is_at_fault =
                    ejection.failed(role, client(), now) || self.has_lost_unopposed(ejection, now);
                if is_at_fault && self.try_eject(ejection, now) {
                    return Some(Transition::Ejected);
                }
                None
            }
            // A status such as 500 never counts against the endpoint that sent it.
            Outcome::ServerError => None,
        }
    }

    /// The short comparison suffices while no endpoint of the backend had a contrary result.
    fn has_lost_unopposed(&self, suspect: &Ejection, now: Moment) -> bool {
        suspect.has_lost_short_comparison()
            && !self
                .health
                .iter()
                .any(|health| health.ejection.is_opposed(now))
    }

    /// Ejects a suspect, unless too few endpoints would be left.
    fn try_eject(&self, suspect: &Ejection, now: Moment) -> bool {
        if !self.may_eject() {
            return false;
        }

        // Another worker may eject a peer at the same time, so the limit is checked again.
        let _step = EJECTING.lock().unwrap_or_else(PoisonError::into_inner);
        let is_ejected = self.may_eject() && suspect.eject(now, clock::now());
        if is_ejected {
            self.failures.add_one();
        }
        is_ejected
    }

    /// Whether half of the servers would still be healthy after one more ejection.
    pub fn may_eject(&self) -> bool {
        let unhealthy = self
            .health
            .iter()
            .enumerate()
            .filter(|(at, health)| !health.is_healthy() && self.active(*at) == *at);
        unhealthy.count() < self.max_ejected()
    }

    /// Whether the endpoint at this position is a suspect that the limit keeps from being ejected.
    pub fn is_spared(&self, at: usize) -> bool {
        self.health(at)
            .is_some_and(|health| health.is_healthy() && !health.ejection.is_trusted())
            && !self.may_eject()
    }

    pub(super) fn max_ejected(&self) -> usize {
        if self.balancing.ejects {
            self.servers() / 2
        } else {
            0
        }
    }
}
