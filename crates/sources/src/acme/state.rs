//! The JSON document that replicas and generations share. Times are in seconds since the Unix epoch.

use std::collections::BTreeMap;

use portcullis_base::text::SecretText;
use serde::{Deserialize, Serialize};

/// Seconds after consecutive failures. Let's Encrypt allows five failed validations per host and hour.
const RETRY_DELAYS: [i64; 7] = [5, 60, 600, 1800, 3600, 3 * 3600, 6 * 3600];
/// A restart often follows a correction, so it shortens the delay to this.
const RETRY_AFTER_RESTART: i64 = 60;
const FAILURE_RETENTION: i64 = 24 * 3600;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeState {
    /// Serialized credentials by account ID.
    pub accounts: BTreeMap<String, SecretText>,
    pub hosts: BTreeMap<String, HostState>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostState {
    /// Increases when an order starts or ends.
    #[serde(rename = "revision")]
    pub sequence: u64,
    pub certificate: Option<StoredCertificate>,
    pub lease: Option<Lease>,
    pub failure: Option<OrderFailure>,
    /// Selects the challenge type. It advances with each failure, so renewals use the type that worked.
    pub challenge_turn: usize,
}

#[derive(Serialize, Deserialize)]
pub struct StoredCertificate {
    /// Chain and private key.
    pub pem: SecretText,
    pub directory: String,
    pub not_after: i64,
}

/// The exclusive right of one process to order for a host.
#[derive(Serialize, Deserialize)]
pub struct Lease {
    pub holder: String,
    pub until: i64,
    /// Response to the pending challenge (RFC 8555, section 8.1). It is public.
    pub key_authorization: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct OrderFailure {
    pub count: usize,
    pub at: i64,
    pub message: String,
}

impl OrderFailure {
    /// `started` is the start of this process.
    pub fn retry_at(&self, started: i64) -> i64 {
        let delay = RETRY_DELAYS[self.count.clamp(1, RETRY_DELAYS.len()) - 1];
        self.at.saturating_add(if self.at < started { delay.min(RETRY_AFTER_RESTART) } else { delay })
    }
}

impl HostState {
    pub fn is_leased(&self, now: i64) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.until > now)
    }

    /// Fails if an order started or ended since the caller read `sequence`.
    pub fn acquire(&mut self, sequence: u64, holder: &str, until: i64) -> bool {
        let is_current = self.sequence == sequence;
        if is_current {
            self.sequence = sequence.wrapping_add(1);
            self.lease = Some(Lease { holder: holder.to_owned(), until, key_authorization: None });
        }
        is_current
    }

    /// Returns whether `holder` had the lease.
    pub fn release(&mut self, holder: &str) -> bool {
        self.lease.take_if(|lease| lease.holder == holder).is_some()
    }

    pub fn finish(&mut self, holder: &str, outcome: Result<StoredCertificate, String>, now: i64) {
        self.release(holder);
        self.sequence = self.sequence.wrapping_add(1);
        let count = self.failure.take().map_or(0, |failure| failure.count).saturating_add(1);
        match outcome {
            Ok(certificate) => self.certificate = Some(certificate),
            Err(message) => {
                self.failure = Some(OrderFailure { count, at: now, message });
                self.challenge_turn = self.challenge_turn.wrapping_add(1);
            }
        }
    }
}

impl AcmeState {
    /// Certificates of removed hosts stay until they expire, because CAs limit repeated orders.
    pub fn prune(&mut self, now: i64) {
        self.hosts.retain(|_, host| {
            host.is_leased(now)
                || host.certificate.as_ref().is_some_and(|certificate| certificate.not_after > now)
                || host.failure.as_ref().is_some_and(|failure| failure.at > now - FAILURE_RETENTION)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(not_after: i64) -> StoredCertificate {
        StoredCertificate { pem: SecretText::default(), directory: String::new(), not_after }
    }

    #[test]
    fn only_one_reader_of_a_sequence_number_gets_the_lease() {
        let mut host = HostState::default();
        assert!(host.acquire(0, "a", 100) && !host.acquire(0, "b", 100));
        assert!(!host.release("b"));
        assert!(host.is_leased(99) && !host.is_leased(100));
        let seen = host.sequence;
        host.finish("a", Ok(certificate(500)), 101);
        assert!(!host.acquire(seen, "b", 200), "the order ended meanwhile");
    }

    #[test]
    fn failures_keep_the_certificate_and_stay_within_five_per_hour() {
        let mut host = HostState { certificate: Some(certificate(500)), ..HostState::default() };
        let (mut now, mut attempts) = (0, 0);
        while now < 3600 {
            host.finish("a", Err("refused".into()), now);
            (now, attempts) = (host.failure.as_ref().unwrap().retry_at(0), attempts + 1);
        }
        assert_eq!(attempts, 5);
        assert!(host.certificate.is_some());
        let failure = host.failure.unwrap();
        assert_eq!(failure.retry_at(failure.at + 1), failure.at + 60, "after a restart");
    }

    #[test]
    fn expired_entries_are_pruned() {
        let mut state: AcmeState = serde_json::from_str(
            r#"{"hosts": {
                "valid": {"certificate": {"pem": "", "directory": "", "not_after": 100001}},
                "expired": {"certificate": {"pem": "", "directory": "", "not_after": 99999}},
                "leased": {"lease": {"holder": "a", "until": 100001}},
                "failing": {"failure": {"count": 1, "at": 99999, "message": ""}},
                "abandoned": {"failure": {"count": 1, "at": 1, "message": ""}}}}"#,
        )
        .unwrap();
        state.prune(100_000);
        assert_eq!(state.hosts.keys().collect::<Vec<_>>(), ["failing", "leased", "valid"]);
    }
}
