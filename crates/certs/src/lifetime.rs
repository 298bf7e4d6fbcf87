//! The threshold at which warnings, the admin page and the CLI report that a certificate expires soon. The alert
//! `PortcullisCertificateExpires` repeats it in PromQL.

use crate::keys::KeyPair;

/// In seconds. Without this limit, a certificate for ten years would be reported for years.
const MAX_WARNING: i64 = 10 * 24 * 3600;

/// The last quarter of the lifetime, in seconds. ACME clients renew when a third is left, so the period starts only
/// after a renewal has failed for some time.
pub fn warning_period(not_before: i64, not_after: i64) -> i64 {
    (not_after.saturating_sub(not_before) / 4).clamp(0, MAX_WARNING)
}

/// Start of the warning period, in Unix seconds. An intermediate that expires before the leaf moves it forward.
pub fn warning_time(pair: &KeyPair) -> i64 {
    pair.accepted_until.saturating_sub(warning_period(pair.not_before, pair.not_after))
}

/// `false` after the expiry.
pub fn expires_soon(pair: &KeyPair, now: i64) -> bool {
    (warning_time(pair)..=pair.accepted_until).contains(&now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_period_follows_the_lifetime() {
        let hours =
            [24, 160, 45 * 24, 90 * 24, 3650 * 24].map(|hours| warning_period(0, hours * 3600) / 3600);
        assert_eq!(hours, [6, 40, 240, 240, 240]);
        assert_eq!(warning_period(i64::MAX, i64::MIN), 0);
    }
}
