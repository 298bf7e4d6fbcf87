//! Renewal times, from the lifetime of a certificate or the renewal information of its CA (ARI,
//! RFC 9773).

use portcullis_base::clock::Timestamp;
use portcullis_base::digests::Fingerprint;
use portcullis_certs::keys::KeyPair;

use super::certificate::{StoredCertificate, StoredFingerprint};
use super::record::{Brake, DAY, HOUR};
use crate::revocation::RenewalInfo;

/// The time of a renewal without ARI: after two thirds of the lifetime.
pub fn default_renewal(pair: &KeyPair) -> Timestamp {
    pair.not_after - (pair.not_after - pair.not_before) / 3
}

/// The response to a request for renewal information.
pub enum Suggestion {
    Window {
        /// `None` if the window is empty.
        info: Option<RenewalInfo>,
        retry_after: Option<i64>,
    },
    /// The CA has no ARI.
    Unsupported,
}

/// What this process knows about the renewal of one certificate.
pub struct Renewal {
    pub of: StoredFingerprint,
    at: Timestamp,
    /// Suggestions do not move the renewal before this time.
    pub earliest: Timestamp,
    /// When to request renewal information.
    pub check_at: Timestamp,
}

impl Renewal {
    pub fn of_restored(certificate: &StoredCertificate, now: Timestamp) -> Self {
        Self {
            of: certificate.fingerprint,
            at: certificate.start_of_last(3),
            earliest: Timestamp::MIN,
            check_at: now,
        }
    }

    /// An early renewal is delayed, so that a window that is always in the past does not use up the
    /// brake at once.
    pub fn of_new(certificate: &StoredCertificate, now: Timestamp) -> Self {
        Self {
            earliest: now + interval(certificate).min(HOUR),
            ..Self::of_restored(certificate, now)
        }
    }

    /// When the renewal is due. To a clock that is ahead every certificate looks old, so a regular
    /// renewal also waits for the time that has passed since the last one.
    pub fn due(
        &self,
        certificate: &StoredCertificate,
        brake: Option<&Brake>,
        now: Timestamp,
    ) -> Timestamp {
        let regular_from = certificate.not_before + certificate.lifetime() / 3;
        if self.at >= regular_from
            && let Some(brake) = brake
            && let Some(mut held_until) = brake.early_until(now)
        {
            // The wait ends with the last tenth of the lifetime, unless the certificate looked that
            // old when it was issued.
            let latest = certificate.start_of_last(10);
            if brake.last < latest {
                held_until = held_until.min(latest);
            }
            return held_until.max(self.at);
        }
        self.at
    }

    /// Moves the renewal into the window that the CA suggests.
    pub fn follow(
        &mut self,
        certificate: &StoredCertificate,
        suggestion: Suggestion,
        now: Timestamp,
    ) {
        match suggestion {
            Suggestion::Unsupported => self.check_at = Timestamp::MAX,
            Suggestion::Window { info, retry_after } => {
                self.postpone(certificate, retry_after, now);
                let Some(RenewalInfo { window, .. }) = info else {
                    return;
                };

                // The offset is uniform over certificates, but equal on all replicas and in each
                // check.
                let Fingerprint([a, b, c, d, ..]) = certificate.fingerprint.0;
                let offset =
                    i64::from(u32::from_be_bytes([a, b, c, d])) % (window.end - window.start);
                self.at = (window.start + offset)
                    .max(self.earliest)
                    .min(certificate.start_of_last(10));
            }
        }
    }

    /// Sets the next check, within the limits that section 4.3.2 requires.
    pub fn postpone(
        &mut self,
        certificate: &StoredCertificate,
        retry_after: Option<i64>,
        now: Timestamp,
    ) {
        self.check_at = now
            + retry_after.map_or_else(|| interval(certificate), |seconds| seconds.clamp(60, DAY));
    }
}

fn interval(certificate: &StoredCertificate) -> i64 {
    (certificate.lifetime() / 24).clamp(60, 6 * HOUR)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acme::testing::certificate;

    #[test]
    fn suggestions_apply_within_limits() {
        let certificate = certificate(Timestamp::EPOCH, Timestamp::from_unix(9000));
        let after = |start, end, retry_after| {
            let mut renewal = Renewal::of_restored(&certificate, Timestamp::EPOCH);
            let info = (start < end).then_some(RenewalInfo {
                window: Timestamp::from_unix(start)..Timestamp::from_unix(end),
                explanation: None,
            });
            renewal.follow(
                &certificate,
                Suggestion::Window { info, retry_after },
                Timestamp::EPOCH,
            );
            (
                renewal.due(&certificate, None, Timestamp::EPOCH).unix(),
                renewal.check_at.unix(),
            )
        };
        assert!(matches!(after(100, 200, Some(21_600)), (100..200, 21_600)));
        assert!(matches!(after(7000, 7100, Some(0)), (7000..7100, 60)));
        assert_eq!(
            after(10_000, 20_000, Some(i64::MAX)),
            (8100, 86_400),
            "before the expiry"
        );
        assert_eq!(after(200, 200, None), (6000, 375), "an empty window");
    }

    #[test]
    fn a_new_certificate_is_checked_at_once_but_not_renewed_at_once() {
        let certificate = certificate(Timestamp::EPOCH, Timestamp::from_unix(9000));
        let mut renewal = Renewal::of_new(&certificate, Timestamp::from_unix(10));
        assert_eq!(renewal.check_at, Timestamp::from_unix(10));
        let info = Some(RenewalInfo {
            window: Timestamp::EPOCH..Timestamp::from_unix(1),
            explanation: None,
        });
        renewal.follow(
            &certificate,
            Suggestion::Window {
                info,
                retry_after: None,
            },
            Timestamp::from_unix(10),
        );
        assert_eq!(
            renewal.due(&certificate, None, Timestamp::from_unix(10)),
            Timestamp::from_unix(385)
        );
    }

    #[test]
    fn a_clock_that_is_ahead_causes_no_loop_and_no_late_renewal() {
        let certificate = certificate(Timestamp::EPOCH, Timestamp::from_unix(9000));
        let due = |issued, now| {
            let brake = Brake {
                last: Timestamp::from_unix(issued),
                gap: 3000,
                early: Vec::new(),
            };
            Renewal::of_restored(&certificate, Timestamp::EPOCH)
                .due(&certificate, Some(&brake), Timestamp::from_unix(now))
                .unix()
        };
        assert_eq!(due(0, 0), 6000);
        assert_eq!(due(50_000, 50_000), 53_000, "still ahead");
        assert_eq!(due(50_000, 100), 6000, "corrected");
        assert_eq!(
            due(5900, 6000),
            8100,
            "corrected, and the wrong time has come"
        );
    }
}
