//! Completed TLS handshakes by host and by negotiated parameters (ADR 106).
//!
//! Clients control none of the keys in these tables. Hosts come from the configuration, and names
//! from the algorithms that the gateway supports.

use ahash::HashMap;
use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;

/// The result of one handshake.
#[derive(Clone, Copy, Debug)]
pub struct Negotiated {
    pub version: &'static str,
    pub cipher_suite: &'static str,
    /// `None` if no keys were exchanged.
    pub group: Option<&'static str>,
    /// The key type of the gateway's certificate. `None` for a resumed session, which presents none.
    pub key_type: Option<&'static str>,
    pub is_resumed: bool,
    pub is_http3: bool,
}

/// Returns whether a key exchange group uses ML-KEM, alone or in a hybrid.
pub fn is_post_quantum(group: &str) -> bool {
    group.contains("MLKEM")
}

/// How often clients negotiated one value, such as TLS 1.2.
#[derive(Clone, Copy, Debug)]
pub struct ParameterUsage {
    pub name: &'static str,
    pub count: u64,
    pub last: Timestamp,
}

/// The observed values of one parameter. There are at most nine, so a list is enough.
#[derive(Clone, Debug, Default)]
pub struct Usages(Vec<ParameterUsage>);

impl Usages {
    pub fn iter(&self) -> impl Iterator<Item = &ParameterUsage> {
        self.0.iter()
    }

    fn add(&mut self, added: ParameterUsage) {
        if let Some(known) = self.0.iter_mut().find(|known| known.name == added.name) {
            known.count += added.count;
            known.last = known.last.max(added.last);
        } else {
            // Most hosts see one or two values.
            self.0.reserve_exact(1);
            self.0.push(added);
        }
    }

    fn merge(&mut self, other: &Self) {
        for usage in other.iter() {
            self.add(*usage);
        }
    }
}

/// The handshakes of one host, or of several. Each parameter is counted separately, because their
/// combinations would multiply.
#[derive(Clone, Debug, Default)]
pub struct NegotiationCounts {
    pub handshakes: u64,
    pub resumed: u64,
    pub http3: u64,
    pub versions: Usages,
    pub cipher_suites: Usages,
    pub groups: Usages,
    pub key_types: Usages,
}

impl NegotiationCounts {
    pub fn post_quantum(&self) -> u64 {
        let groups = self.groups.iter();
        groups
            .filter(|group| is_post_quantum(group.name))
            .map(|group| group.count)
            .sum()
    }

    pub fn merge(&mut self, other: &Self) {
        self.handshakes += other.handshakes;
        self.resumed += other.resumed;
        self.http3 += other.http3;
        self.versions.merge(&other.versions);
        self.cipher_suites.merge(&other.cipher_suites);
        self.groups.merge(&other.groups);
        self.key_types.merge(&other.key_types);
    }

    fn count(&mut self, negotiated: &Negotiated, now: Timestamp) {
        self.handshakes += 1;
        self.resumed += u64::from(negotiated.is_resumed);
        self.http3 += u64::from(negotiated.is_http3);

        let once = |name| ParameterUsage {
            name,
            count: 1,
            last: now,
        };
        self.versions.add(once(negotiated.version));
        self.cipher_suites.add(once(negotiated.cipher_suite));
        if let Some(group) = negotiated.group {
            self.groups.add(once(group));
        }
        if let Some(key_type) = negotiated.key_type {
            self.key_types.add(once(key_type));
        }
    }
}

/// The counts of each host that has had a handshake.
#[derive(Debug, Default)]
pub struct CountsByHost {
    pub hosts: HashMap<HostPattern, NegotiationCounts>,
    /// Handshakes whose server name matches no host.
    pub unknown: NegotiationCounts,
}

/// The handshakes of one worker that the monitor has not read yet. The monitor holds the lock only
/// to swap the table.
#[derive(Debug, Default)]
pub struct WorkerNegotiations(Mutex<CountsByHost>);

impl WorkerNegotiations {
    /// Counts a completed handshake. `host` is the configured host that the server name matches.
    pub fn count(&self, host: Option<&HostPattern>, negotiated: &Negotiated, now: Timestamp) {
        let mut unread = self.0.lock();
        let Some(host) = host else {
            unread.unknown.count(negotiated, now);
            return;
        };

        if let Some(counts) = unread.hosts.get_mut(host) {
            counts.count(negotiated, now);
        } else {
            // A clone would update the name's reference count, which all workers share.
            let counts = unread.hosts.entry(host.unshared()).or_default();
            counts.count(negotiated, now);
        }
    }

    pub fn take_unread(&self) -> CountsByHost {
        std::mem::take(&mut self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_group(group: &'static str) -> Negotiated {
        Negotiated {
            version: "TLSv1.3",
            cipher_suite: "TLS_AES_128_GCM_SHA256",
            group: Some(group),
            key_type: Some("RSA"),
            is_resumed: false,
            is_http3: false,
        }
    }

    #[test]
    fn hybrid_and_pure_ml_kem_are_post_quantum() {
        for (group, expected) in [
            ("X25519MLKEM768", 1),
            ("SecP256r1MLKEM768", 1),
            ("MLKEM1024", 1),
            ("X25519", 0),
            ("prime256v1", 0),
            ("secp384r1", 0),
        ] {
            let mut counts = NegotiationCounts::default();
            counts.count(&with_group(group), Timestamp::EPOCH);
            assert_eq!(counts.post_quantum(), expected, "{group}");
        }
    }

    #[test]
    fn a_worker_shares_no_name_with_the_snapshot() {
        let address = |host: &HostPattern| match host {
            HostPattern::Exact(name) | HostPattern::Wildcard(name) => name.as_str().as_ptr(),
            HostPattern::Any => unreachable!(),
        };
        for name in ["a.example", "*.example"] {
            let host = HostPattern::parse(name).unwrap();
            let worker = WorkerNegotiations::default();
            worker.count(Some(&host), &with_group("X25519"), Timestamp::EPOCH);

            let unread = worker.take_unread();
            let (key, _) = unread.hosts.get_key_value(&host).unwrap();
            assert_ne!(address(key), address(&host));
        }
    }
}
