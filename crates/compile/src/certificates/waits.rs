//! Delay of certificate rotations until there is an OCSP staple.
//!
//! Clients reject a must-staple certificate (RFC 7633) without a staple, so its rotation waits up to the configured
//! deadline. Other certificates wait only as long as a responder usually needs, so that the first client gets a staple
//! too. There is no delay without a previous certificate or if no staple is possible.

use portcullis_certs::keys::KeyPair;
use portcullis_certs::ocsp::{OcspState, OcspStatus};
use portcullis_settings::Settings;

/// Delay in seconds for certificates without must-staple. A failed request ends it early.
const FIRST_ANSWER: i64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StapleWaits {
    /// In seconds; `None` if stapling is disabled.
    must_staple: Option<i64>,
}

impl StapleWaits {
    pub fn of(settings: &Settings) -> Self {
        let deadline = i64::try_from(settings.ocsp_must_staple_deadline.as_secs()).unwrap_or(i64::MAX);
        Self { must_staple: settings.enable_ocsp.then_some(deadline) }
    }

    /// Total delay of a rotation to `pair` in seconds; `None` if it need not wait.
    pub(super) fn wait_of(self, pair: &KeyPair, known: Option<&OcspStatus>) -> Option<i64> {
        let must_staple = self.must_staple?;
        if pair.ocsp_responder.is_none() || pair.issuer().is_none() {
            return None;
        }
        let state = match known {
            Some(status) if status.staple.is_some() => return None,
            Some(status) => status.state,
            None => OcspState::Pending,
        };
        if pair.must_staple {
            state.may_become_good().then_some(must_staple)
        } else {
            (state == OcspState::Pending).then_some(FIRST_ANSWER)
        }
    }
}
