//! The last addresses of names, which outlive their backends and the generation. They are used while DNS fails.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ahash::AHashMap;
use portcullis_snapshot::endpoint_host::EndpointHost;
use serde::{Deserialize, Serialize};

/// When full, the table is cleared. Names in use return with their next lookup.
const MAX_NAMES: usize = 4096;
/// For each name.
const MAX_ADDRESSES: usize = 16;

/// Shared by all workers. Only lookups take its lock.
#[derive(Default)]
pub struct LastAddresses(Mutex<AHashMap<Name, Vec<SocketAddr>>>);

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Name {
    host: String,
    port: u16,
    /// The address rule has judged its addresses.
    is_of_tenant: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub struct SavedAddresses(Vec<(Name, Vec<SocketAddr>)>);

impl Name {
    fn new(host: &EndpointHost, port: u16) -> Self {
        Self { host: (**host).to_owned(), port, is_of_tenant: host.is_of_tenant() }
    }
}

impl LastAddresses {
    pub fn save_state(&self) -> SavedAddresses {
        SavedAddresses(self.table().clone().into_iter().collect())
    }

    pub fn restore_state(&self, SavedAddresses(saved): SavedAddresses) {
        self.table().extend(saved);
    }

    pub fn get(&self, host: &EndpointHost, port: u16) -> Option<Vec<SocketAddr>> {
        self.table().get(&Name::new(host, port)).cloned()
    }

    pub fn set(&self, host: &EndpointHost, port: u16, addresses: &[SocketAddr]) {
        let (name, mut table) = (Name::new(host, port), self.table());
        table.remove(&name);
        if table.len() >= MAX_NAMES {
            table.clear();
        }
        if !addresses.is_empty() {
            table.insert(name, addresses.iter().take(MAX_ADDRESSES).copied().collect());
        }
    }

    fn table(&self) -> MutexGuard<'_, AHashMap<Name, Vec<SocketAddr>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_does_not_get_the_addresses_of_an_operator() {
        let (last, host) = (LastAddresses::default(), EndpointHost::from("store"));
        last.set(&host.clone().of_operator(), 80, &[([127, 0, 0, 1], 80).into()]);
        assert!(last.get(&host, 80).is_none() && last.get(&host.of_operator(), 80).is_some());
    }

    #[test]
    fn the_table_is_bounded() {
        let (last, host) = (LastAddresses::default(), EndpointHost::from("store"));
        let set = |port: usize| last.set(&host, port as u16, &[([192, 0, 2, 1], 80).into(); 100]);
        (0..MAX_NAMES).chain(0..MAX_NAMES).for_each(set);
        assert_eq!(last.table().values().flatten().count(), MAX_NAMES * MAX_ADDRESSES);
        set(MAX_NAMES);
        assert_eq!(last.table().len(), 1);
    }
}
