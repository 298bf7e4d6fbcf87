//! Concurrency limit per source address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use portcullis_net::subscriber::network_of;

/// Counts the connections or calls of each client address.
///
/// Clones share their counters.
#[derive(Clone, Debug)]
pub struct SourceLimit {
    limit: usize,
    taken: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// One unit of a [`SourceLimit`], which is released on drop.
#[derive(Debug)]
pub struct SourcePermit {
    limit: SourceLimit,
    source: IpAddr,
}

impl SourceLimit {
    /// IPv6 addresses count by their /64 prefix.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            taken: Arc::default(),
        }
    }

    pub fn try_acquire(&self, address: IpAddr) -> Option<SourcePermit> {
        let source = network_of(address);
        let mut taken = self.taken.lock();
        let count = taken.entry(source).or_default();
        if *count >= self.limit {
            return None;
        }
        *count += 1;
        Some(SourcePermit {
            limit: self.clone(),
            source,
        })
    }
}

impl Drop for SourcePermit {
    fn drop(&mut self) {
        let mut taken = self.limit.taken.lock();
        match taken.get_mut(&self.source) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(taken.remove(&self.source)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_applies_to_each_source_separately() {
        let sources = SourceLimit::new(2);
        let try_acquire = |address: &str| sources.try_acquire(address.parse().unwrap());
        let first = [try_acquire("192.0.2.1"), try_acquire("::ffff:192.0.2.1")];
        assert!(first.iter().all(Option::is_some));
        assert!(try_acquire("192.0.2.1").is_none());
        assert!(try_acquire("192.0.2.2").is_some());
        let network = [try_acquire("2001:db8::1"), try_acquire("2001:db8::2")];
        assert!(network.iter().all(Option::is_some) && try_acquire("2001:db8::3").is_none());
        assert!(try_acquire("2001:db8:0:1::1").is_some());
        drop(first);
        assert!(try_acquire("192.0.2.1").is_some());
        drop(network);
        assert!(
            sources.taken.lock().is_empty(),
            "no entries without permits"
        );
    }
}
