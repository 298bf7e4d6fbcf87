//! Records the outcomes of attempts, and limits how many endpoints of a backend are ejected.

use parking_lot::Mutex;
use portcullis_base::clock;

use super::Cluster;
use crate::backends::endpoint_ejection::{AttemptRole, Ejection, EjectionOutcome};
use crate::backends::moment::Moment;

/// Makes checking the limit and ejecting atomic. Only a failed request that ends a comparison takes
/// this lock.
static EJECTING: Mutex<()> = Mutex::new(());

/// The start or the end of an ejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    Ejected,
    Returned,
}

impl Cluster {
    /// Records an attempt at the endpoint at index `at`, and returns whether that starts or ends
    /// its ejection. `client` returns a hash of the client address.
    ///
    /// An endpoint that keeps failing becomes a suspect. It is ejected only after a comparison in
    /// which it fails randomly assigned requests while its peers succeed.
    pub fn record(
        &self,
        at: usize,
        role: AttemptRole,
        outcome: EjectionOutcome,
        client: impl FnOnce() -> u64,
        now: Moment,
    ) -> Option<Transition> {
        // Ejection is turned off, or the backend has a single server.
        if self.max_ejected() == 0 {
            return None;
        }
        let ejection = &self.health(at)?.ejection;

        // A request that was diverted from a suspect to this peer is also evidence about the
        // suspect.
        if let AttemptRole::Control { suspect } = role {
            self.health(suspect as usize)?
                .ejection
                .record_control(outcome, now);
        }

        match outcome {
            EjectionOutcome::Success => ejection
                .succeeded(role, now)
                .then_some(Transition::Returned),
            EjectionOutcome::Failure => {
                // Either the full comparison shows the fault, or the short one does and no recent
                // result in this backend contradicts it.
                let is_at_fault =
                    ejection.failed(role, client(), now) || self.has_lost_unopposed(ejection, now);
                // The ejection is refused if too few endpoints would be left.
                if is_at_fault && self.try_eject(ejection, now) {
                    return Some(Transition::Ejected);
                }
                None
            }
            // A status such as 500 never counts against the endpoint that sent it.
            EjectionOutcome::ServerError => None,
        }
    }

    /// Returns whether `suspect` has lost the short comparison, which suffices as long as no
    /// endpoint of the backend has had a contrary result.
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
        let _step = EJECTING.lock();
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

    /// Returns whether the endpoint at this index is a suspect that only the ejection limit keeps
    /// in service.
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
