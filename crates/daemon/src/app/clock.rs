//! Follows jumps of the wall clock. A compile only schedules rechecks for later times, so nothing
//! else would undo what it has concluded from a wrong one.

use portcullis_base::clock::{Timestamp, now};
use portcullis_certs::keys::KeyPair;
use portcullis_certs::lifetime::warning_time;

use super::Control;

/// In seconds. Smaller corrections are routine, and not worth a compile of everything.
const TOLERANCE: i64 = 5;

impl Control {
    pub(super) fn follow_clock(&mut self) {
        // Before the first compile, the store lacks Secrets that exist.
        if !self.handover.ready_sent {
            return;
        }
        let now = now();

        let has_jumped_back = now + TOLERANCE < self.config.latest_compile;
        if has_jumped_back {
            tracing::warn!("the clock was set back: checking all certificates again");
        }
        let has_new_default = self.renew_generated_certificate(now);
        if has_jumped_back || has_new_default {
            self.config.compile_all_next();
        }

        let config = &mut self.config;
        let state = &mut self.handover.successor_state;
        let has_resumed = state.resume_holds(&mut config.compiled, &config.store, now);

        if has_jumped_back || has_new_default || has_resumed {
            self.publish();
            self.handover.send_successor_state(&self.settings);
        }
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
