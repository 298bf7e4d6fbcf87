//! Resolves the names of endpoints. In a cluster, the [address rule](portcullis_snapshot::address_rule) judges the result
//! for names that a tenant wrote. Connections are only opened to the judged addresses, so DNS rebinding has no effect.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use arc_swap::ArcSwap;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, Shared};
use portcullis_base::outgoing::lookup::addresses_blocking;
use portcullis_net::deadlines::{Deadlines, Tick};
use portcullis_net::interfaces;
use portcullis_snapshot::address_rule::{Reserved, judge};
use portcullis_snapshot::endpoint_host::EndpointHost;
use tokio::task::{spawn_blocking, spawn_local};

use super::error::{FailureReason, UpstreamError};
use crate::exchange::budgets::Exhausted;
use crate::exchange::budgets::shares::Shares;

/// How long a DNS result is cached. The resolver of the operating system does not return its TTL.
const NAME_LIFETIME: Duration = Duration::from_secs(5);
/// When full, the cache is cleared.
const MAX_NAMES: usize = 1024;
/// Concurrent lookups, of which a namespace gets 64. Each blocks a thread and cannot be cancelled.
const MAX_LOOKUPS: usize = 80;

type Name = (EndpointHost, u16);
type Found = Result<Result<Rc<[SocketAddr]>, Reserved>, Rc<io::Error>>;

/// The ways to the API server, shared by all workers.
#[derive(Default)]
pub struct ApiServerAddresses {
    /// Hosts and ports from the configuration of the pod.
    pub configured: Vec<(String, u16)>,
    /// The addresses and endpoints of the Service `default/kubernetes`.
    pub listed: ArcSwap<Vec<SocketAddr>>,
}

/// One per worker.
pub struct Resolver {
    deadlines: Deadlines,
    names: Rc<RefCell<AHashMap<Name, Resolved>>>,
    /// Requests for the same name share a lookup.
    lookups: Rc<RefCell<AHashMap<Name, Lookup>>>,
    shares: Shares,
    /// `None` outside a cluster, where all addresses are allowed.
    pub api_server: Option<Arc<ApiServerAddresses>>,
}

type Lookup = Shared<LocalBoxFuture<'static, Found>>;

struct Resolved {
    addresses: Result<Rc<[SocketAddr]>, Reserved>,
    at: Tick,
}

impl Resolver {
    pub fn new(deadlines: Deadlines) -> Self {
        Self {
            deadlines,
            names: Rc::default(),
            lookups: Rc::default(),
            shares: Shares::default(),
            api_server: None,
        }
    }

    /// Returns the addresses of `host` that may be used. A lookup counts for `namespace`.
    pub async fn resolve(
        &self,
        host: &EndpointHost,
        port: u16,
        namespace: &Arc<str>,
    ) -> Result<Rc<[SocketAddr]>, UpstreamError> {
        let refused = |reserved| FailureReason::AddressRefused(reserved).into();
        let (name, now) = ((host.clone(), port), self.deadlines.now());
        if let Some(known) = self.names.borrow().get(&name)
            && now.since(known.at) < NAME_LIFETIME
        {
            return known.addresses.clone().map_err(refused);
        }
        let api_server = self.api_server.clone().filter(|_| host.is_of_tenant());
        let host = host.clone();
        let lookup = self.join(name, namespace, move || look_up(&host, port, api_server.as_deref()))?;
        let copy = |error: Rc<io::Error>| {
            error
                .raw_os_error()
                .map_or_else(|| io::Error::other(error.to_string()), io::Error::from_raw_os_error)
        };
        let found = lookup.await;
        found
            .map_err(|error| UpstreamError::new(FailureReason::NameNotFound).caused_by(copy(error)))?
            .map_err(refused)
    }

    /// Returns the open lookup of `name`, or starts one. It continues without requests, as its thread does.
    fn join(
        &self,
        name: Name,
        namespace: &Arc<str>,
        look_up: impl FnOnce() -> io::Result<Result<Vec<SocketAddr>, Reserved>> + Send + 'static,
    ) -> Result<Lookup, FailureReason> {
        if let Some(open) = self.lookups.borrow().get(&name) {
            return Ok(open.clone());
        }
        let share = self
            .shares
            .take(namespace, 1, MAX_LOOKUPS)
            .ok_or(FailureReason::Exhausted(Exhausted::Backend))?;
        let (names, lookups, key, at) =
            (self.names.clone(), self.lookups.clone(), name.clone(), self.deadlines.now());
        let lookup = async move {
            let found = spawn_blocking(look_up).await.unwrap_or_else(|error| Err(error.into()));
            drop(share);
            lookups.borrow_mut().remove(&key);
            let addresses = found?.map(Rc::from);
            let mut names = names.borrow_mut();
            if names.len() >= MAX_NAMES {
                names.clear();
            }
            names.insert(key, Resolved { addresses: addresses.clone(), at });
            Ok(addresses)
        };
        let lookup = lookup.boxed_local().shared();
        self.lookups.borrow_mut().insert(name, lookup.clone());
        spawn_local(lookup.clone());
        Ok(lookup)
    }
}

/// Blocks. With `api_server`, omits the addresses that the rule refuses; the inner error means that none is left.
fn look_up(
    host: &str,
    port: u16,
    api_server: Option<&ApiServerAddresses>,
) -> io::Result<Result<Vec<SocketAddr>, Reserved>> {
    let mut found = addresses_blocking(host, port)?;
    let Some(ApiServerAddresses { configured, listed }) = api_server else { return Ok(Ok(found)) };
    // Other ports cannot match, so their names need no lookup.
    let configured = configured.iter().filter(|(_, of_server)| *of_server == port);
    let mut api_server = Vec::clone(&listed.load());
    api_server.extend(configured.filter_map(|(server, _)| addresses_blocking(server, port).ok()).flatten());
    let (own, mut refusal) = (interfaces::addresses()?, None);
    found.retain(|address| judge(*address, &own, &api_server).inspect_err(|it| refusal = Some(*it)).is_ok());
    Ok(refusal.filter(|_| found.is_empty()).map_or(Ok(found), Err))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "local")]
    async fn slow_lookups_of_one_namespace_delay_no_other() {
        let (resolver, gate) = (Resolver::new(Deadlines::new()), Arc::new(tokio::sync::RwLock::new(())));
        let closed = gate.write().await;
        let slow = |number: usize| {
            let gate = gate.clone();
            resolver.join((format!("{number}.test").into(), 80), &"slow".into(), move || {
                drop(gate.blocking_read());
                Err(io::ErrorKind::TimedOut.into())
            })
        };
        assert!((0..1000).all(|_| slow(0).is_ok()), "requests for one name share its lookup");
        let open: Vec<_> = (0..1000).map_while(|number| slow(number).ok()).collect();
        assert_eq!(open.len(), 64);
        assert!(resolver.resolve(&"192.0.2.1".into(), 80, &"other".into()).await.is_ok());
        drop(closed);
        for lookup in open {
            assert!(lookup.await.is_err());
        }
        assert!(slow(64).is_ok());
    }

    /// Only looks up addresses in text form, and opens no connection.
    #[test]
    fn knows_the_api_server_from_the_configuration_and_from_its_service() {
        let api_server = ApiServerAddresses {
            configured: vec![("198.51.100.1".into(), 443)],
            listed: Arc::new(vec![([198, 51, 100, 2], 6443).into()]).into(),
        };
        let refusal = |host, port| look_up(host, port, Some(&api_server)).unwrap().err();
        assert_eq!(refusal("198.51.100.1", 443), Some(Reserved::ApiServer));
        assert_eq!(refusal("198.51.100.2", 6443), Some(Reserved::ApiServer));
        assert_eq!(refusal("198.51.100.2", 443), None);
        for own in interfaces::addresses().unwrap() {
            assert!(look_up(&own.to_string(), 80, Some(&api_server)).unwrap().is_err(), "{own}");
        }
    }
}
