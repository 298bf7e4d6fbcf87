//! Renewal times, from the lifetime of a certificate or the renewal information of its CA (ARI, RFC 9773). Times are in
//! seconds since the Unix epoch.

use std::ops::Range;
use std::time::Duration;

use portcullis_certs::keys::KeyPair;

/// Also the minimum age at which ARI renews a new certificate, so that a wrong window cannot cause a loop of orders.
const CHECK_INTERVAL: i64 = 3600;

/// After two thirds of the lifetime.
pub fn default_renewal(pair: &KeyPair) -> i64 {
    pair.not_after - (pair.not_after - pair.not_before) / 3
}

pub struct Suggestion {
    pub window: Range<i64>,
    pub retry_after: Duration,
}

#[derive(Clone, Copy)]
pub struct Renewal {
    pub at: i64,
    /// When to request renewal information.
    pub check_at: i64,
}

impl Renewal {
    pub fn of_restored(pair: &KeyPair) -> Self {
        Self { at: default_renewal(pair), check_at: 0 }
    }

    pub fn of_new(pair: &KeyPair, now: i64) -> Self {
        Self { at: default_renewal(pair), check_at: now + CHECK_INTERVAL }
    }

    /// Without a valid suggestion, the time of the renewal stays.
    pub fn update(&mut self, pair: &KeyPair, suggestion: Option<Suggestion>, now: i64) {
        self.check_at = now + CHECK_INTERVAL;
        let Some(Suggestion { window, retry_after }) = suggestion.filter(|it| !it.window.is_empty()) else {
            return;
        };
        // Uniform over certificates, but equal on all replicas and in each check.
        let [a, b, c, d, ..] = pair.fingerprint;
        let offset = i64::from(u32::from_be_bytes([a, b, c, d])) % (window.end - window.start);
        let latest = pair.not_after - (pair.not_after - pair.not_before) / 10;
        self.at = (window.start + offset).min(latest);
        self.check_at = now + retry_after.as_secs().clamp(60, 24 * 3600).cast_signed();
    }
}

#[cfg(test)]
mod tests {
    use portcullis_certs::testing::certificates::Authority;

    use super::*;

    #[test]
    fn suggestions_apply_within_limits() {
        let pair = Authority::new("ca").leaf(&["a.example"]).valid(0, 9000).issue().parse();
        let after = |start, end, retry_after| {
            let mut renewal = Renewal::of_restored(&pair);
            renewal.update(&pair, Some(Suggestion { window: start..end, retry_after }), 0);
            (renewal.at, renewal.check_at)
        };
        assert!(matches!(after(100, 200, Duration::from_secs(21_600)), (100..200, 21_600)));
        assert!(matches!(after(7000, 7100, Duration::ZERO), (7000..7100, 60)));
        assert_eq!(after(10_000, 20_000, Duration::MAX), (8100, 86_400), "before the expiry");
        assert_eq!(after(200, 200, Duration::ZERO), (6000, 3600), "an empty window");
    }
}
