//! Failed TLS handshakes by cause and host.

use std::fmt;

use ahash::HashMap;
use parking_lot::Mutex;
use portcullis_base::counter::Counter;
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;

/// The most pairs of configured host and cause, in each worker and in the metric.
pub const MAX_SERIES: usize = 2000;

/// The `host` label of a failed handshake. It never contains a name that a client sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailedHost {
    /// The server name was not read, or matches no host.
    Unknown,
    /// Stands for the hosts beyond [`MAX_SERIES`].
    Other,
    Configured(HostPattern),
}

impl FailedHost {
    pub fn of(host: Option<&HostPattern>) -> Self {
        host.cloned().map_or(Self::Unknown, Self::Configured)
    }
}

/// Formats the host as it appears in metrics and in the log.
impl fmt::Display for FailedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("_unknown"),
            Self::Other => f.write_str("_other"),
            Self::Configured(HostPattern::Any) => f.write_str("_"),
            Self::Configured(host) => write!(f, "{host}"),
        }
    }
}

/// The labels of one series of failed handshakes.
pub type FailureKey = (FailedHost, HandshakeCause);

/// Returns the entry for `key`, or the entry for [`FailedHost::Other`] if `map` is full.
pub fn bounded_entry<V: Default>(map: &mut HashMap<FailureKey, V>, mut key: FailureKey) -> &mut V {
    if map.len() >= MAX_SERIES && key.0 != FailedHost::Unknown && !map.contains_key(&key) {
        key.0 = FailedHost::Other;
    }
    map.entry(key).or_default()
}

/// One worker's failed handshakes.
#[derive(Debug, Default)]
pub struct HandshakeFailures {
    totals: [Counter; HandshakeCause::ALL.len()],
    /// Failures since the last scrape. A scrape holds the lock only to swap the map.
    unread: Mutex<HashMap<FailureKey, u64>>,
}

impl HandshakeFailures {
    pub fn count(&self, cause: HandshakeCause, host: Option<&HostPattern>) {
        if let Some(total) = self.totals.get(cause as usize) {
            total.add_one();
        }
        let key = (FailedHost::of(host), cause);
        let mut unread = self.unread.lock();
        *bounded_entry(&mut unread, key) += 1;
    }

    pub fn iter(&self) -> impl Iterator<Item = (HandshakeCause, u64)> {
        HandshakeCause::ALL
            .iter()
            .copied()
            .zip(self.totals.iter().map(Counter::get))
    }

    pub fn take_unread(&self) -> HashMap<FailureKey, u64> {
        std::mem::take(&mut self.unread.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unscraped_worker_keeps_bounded_number_of_hosts() {
        let failures = HandshakeFailures::default();
        for host in 0..MAX_SERIES + 50 {
            failures.count(
                HandshakeCause::Alpn,
                Some(&HostPattern::parse(&format!("{host}.example")).unwrap()),
            );
        }
        let unread = failures.take_unread();
        assert_eq!(
            (
                unread.len(),
                unread[&(FailedHost::Other, HandshakeCause::Alpn)]
            ),
            (MAX_SERIES + 1, 50)
        );
    }
}
