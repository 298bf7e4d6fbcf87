//! The last addresses that DNS names resolved to, for use while DNS fails. They outlive their
//! backends and the generation.

use std::net::SocketAddr;
use std::sync::Arc;

use ahash::AHashMap;
use parking_lot::{Mutex, MutexGuard};
use portcullis_base::clock::Timestamp;
use portcullis_snapshot::backends::endpoint_host::EndpointHost;
use serde::{Deserialize, Serialize};

/// The table is cleared when it reaches this size. Names in use are added again by their next
/// lookup.
const MAX_NAMES: usize = 4096;
/// The most addresses that are kept for one name.
const MAX_ADDRESSES: usize = 16;
/// How many seconds a failed lookup counts as an outage. Requests repeat the lookup, so an older
/// failure means that the name is not in use.
const OUTAGE_LIFE: i64 = 60;

/// The last DNS results, shared by all workers. Only lookups and the monitor take the lock.
#[derive(Default)]
pub struct LastAddresses(Mutex<AHashMap<LookupKey, LastLookup>>);

struct LastLookup {
    addresses: Vec<SocketAddr>,
    outage: Option<DnsOutage>,
}

impl LastLookup {
    fn new(addresses: Vec<SocketAddr>) -> Self {
        Self {
            addresses,
            outage: None,
        }
    }
}

/// A series of consecutive failed lookups for one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsOutage {
    pub error: Arc<str>,
    pub since: Timestamp,
    until: Timestamp,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct LookupKey {
    host: String,
    port: u16,
    /// The name comes from a tenant, so its addresses were checked against the address rule.
    is_of_tenant: bool,
}

/// The table in the form in which the next generation receives it.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedAddresses(Vec<(LookupKey, Vec<SocketAddr>)>);

impl LookupKey {
    fn new(host: &EndpointHost, port: u16) -> Self {
        Self {
            host: host.for_lookup().to_owned(),
            port,
            is_of_tenant: host.is_of_tenant(),
        }
    }
}

impl LastAddresses {
    pub fn save_state(&self) -> SavedAddresses {
        SavedAddresses(
            self.table()
                .iter()
                .map(|(name, entry)| (name.clone(), entry.addresses.clone()))
                .collect(),
        )
    }

    pub fn restore_state(&self, SavedAddresses(saved): SavedAddresses) {
        let mut table = self.table();
        for (name, addresses) in saved {
            table.insert(name, LastLookup::new(addresses));
        }
    }

    pub fn get(&self, host: &EndpointHost, port: u16) -> Option<Vec<SocketAddr>> {
        Some(
            self.table()
                .get(&LookupKey::new(host, port))?
                .addresses
                .clone(),
        )
    }

    pub fn outage(&self, host: &EndpointHost, port: u16, now: Timestamp) -> Option<DnsOutage> {
        self.table()
            .get(&LookupKey::new(host, port))?
            .outage
            .clone()
            .filter(|outage| now < outage.until)
    }

    pub fn has_outage(&self, now: Timestamp) -> bool {
        self.table()
            .values()
            .flat_map(|entry| &entry.outage)
            .any(|outage| now < outage.until)
    }

    /// Records a failed lookup, until the next [`set`](Self::set).
    pub fn fail(&self, host: &EndpointHost, port: u16, error: &str, now: Timestamp) {
        if let Some(LastLookup { outage, .. }) = self.table().get_mut(&LookupKey::new(host, port)) {
            let since = outage
                .take()
                .filter(|outage| now < outage.until)
                .map_or(now, |outage| outage.since);
            *outage = Some(DnsOutage {
                error: error.into(),
                since,
                until: now + OUTAGE_LIFE,
            });
        }
    }

    pub fn set(&self, host: &EndpointHost, port: u16, addresses: &[SocketAddr]) {
        let name = LookupKey::new(host, port);
        let mut table = self.table();
        table.remove(&name);
        if table.len() >= MAX_NAMES {
            table.clear();
        }

        if !addresses.is_empty() {
            let addresses = addresses.iter().take(MAX_ADDRESSES).copied().collect();
            table.insert(name, LastLookup::new(addresses));
        }
    }

    fn table(&self) -> MutexGuard<'_, AHashMap<LookupKey, LastLookup>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_does_not_get_operator_addresses() {
        let (last, host) = (LastAddresses::default(), EndpointHost::from("store"));
        last.set(
            &host.clone().of_operator(),
            80,
            &[([127, 0, 0, 1], 80).into()],
        );
        assert!(last.get(&host, 80).is_none() && last.get(&host.of_operator(), 80).is_some());
    }

    #[test]
    fn outage_ends_on_answer_or_when_lookups_stop() {
        let (last, host) = (LastAddresses::default(), EndpointHost::from("store"));
        let since = |now| {
            last.outage(&host, 80, Timestamp::from_unix(now))
                .map(|it| it.since.unix())
        };
        let answer = || last.set(&host, 80, &[([192, 0, 2, 1], 80).into()]);
        answer();
        [100, 150]
            .into_iter()
            .for_each(|now| last.fail(&host, 80, "no response", Timestamp::from_unix(now)));
        assert_eq!([since(200), since(210)], [Some(100), None]);
        answer();
        assert_eq!(since(200), None);
    }

    #[test]
    fn the_table_is_bounded() {
        let (last, host) = (LastAddresses::default(), EndpointHost::from("store"));
        let set = |port: usize| last.set(&host, port as u16, &[([192, 0, 2, 1], 80).into(); 100]);
        (0..MAX_NAMES).chain(0..MAX_NAMES).for_each(set);
        assert_eq!(
            last.table().values().flat_map(|it| &it.addresses).count(),
            MAX_NAMES * MAX_ADDRESSES
        );
        set(MAX_NAMES);
        assert_eq!(last.table().len(), 1);
    }
}
