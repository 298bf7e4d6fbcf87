//! Follows jumps of the wall clock. A compile only schedules rechecks for later times, so nothing
//! else would undo what it has concluded from a wrong one.

use portcullis_base::clock::{self, Timestamp};
use portcullis_base::names::object::ObjectName;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::lifetime::warning_time;

use super::Control;
use super::wall_clock::{Reading, WrongClock};

/// In seconds. Smaller corrections are routine, and not worth a compile of everything.
const TOLERANCE: i64 = 5;

impl Control {
    pub(super) fn read_clock(&mut self) {
        let api = self.cluster.as_ref().map(|cluster| &cluster.api);
        self.config.clock.observe(Reading::now(api));
        clock::set_known_time(self.config.clock.known_time());
    }

    pub(super) fn follow_clock(&mut self) {
        self.read_clock();
        if self.certificates_confirm_clock() {
            self.config.clock.trust();
        }

        // Before the first compile, the store lacks Secrets that exist.
        if !self.handover.ready_sent {
            return;
        }
        let now = self.config.clock.now();

        // A jump may be a correction, after which rejected revocation lists are valid.
        let has_jumped = self.config.clock.take_jump();
        if has_jumped {
            self.certificates.revocation.refresh();
        }

        let has_jumped_back = now + TOLERANCE < self.config.latest_compile;
        if has_jumped_back {
            tracing::warn!("the clock was set back: checking all certificates again");
        }
        let has_new_default = self.renew_generated_certificate(now);
        let is_outdated = has_jumped || has_jumped_back || has_new_default;
        if is_outdated {
            self.config.compile_all_next();
        }

        let config = &mut self.config;
        let state = &mut self.handover.successor_state;
        let has_resumed = state.resume_holds(&mut config.compiled, &config.store, now);

        let has_news = config.clock.problem() != self.reporting.wrong_clock;
        if is_outdated || has_resumed || has_news {
            self.publish();
            self.handover.send_successor_state(&self.settings);
        }
    }

    /// Whether a clock that seems wrong is right, because the gateway has run with a wrong one
    /// before, or was off for years. The certificates show that, as other clocks have dated them.
    fn certificates_confirm_clock(&self) -> bool {
        let clock = &self.config.clock;
        let Some(WrongClock::Before(earlier) | WrongClock::LongAfter(earlier)) = clock.problem()
        else {
            return false;
        };
        // The renewals of suspended holds may be served only because of the clock.
        if self.handover.successor_state.gate().has_suspended_holds() {
            return false;
        }

        // A step back by hours usually corrects a time zone, so it needs no witness.
        let mut is_confirmed = clock.now() < earlier && clock.known_time().is_none();
        for certificate in self.config.compiled.certificates_in_use() {
            // The local CA has the same clock.
            if self.settings.local_ca
                && certificate
                    .secret
                    .as_ref()
                    .is_some_and(ObjectName::is_issued)
            {
                continue;
            }

            let pair = &certificate.pair;
            match (
                pair.is_accepted_at(earlier),
                pair.is_accepted_at(clock.now()),
            ) {
                (true, false) => return false,
                (false, true) => is_confirmed = true,
                _ => {}
            }
        }
        is_confirmed
    }

    /// Returns whether the generated default certificate was replaced.
    fn renew_generated_certificate(&mut self, now: Timestamp) -> bool {
        let current = self.config.compiled.generated_certificate();
        if (current.not_before - TOLERANCE..warning_time(current)).contains(&now) {
            return false;
        }

        match KeyPair::generate_default() {
            Ok(pair) => {
                self.config.compiled.set_generated_certificate(pair);
                true
            }
            Err(error) => {
                tracing::warn!(%error, "cannot renew the generated default certificate");
                false
            }
        }
    }
}
