//! Resolves the names of endpoints. In a cluster, the [address rule](crate::snapshot::address_rule) judges the result
//! for names that a tenant wrote. Connections are only opened to the judged addresses, so DNS rebinding has no effect.

use std::cell::RefCell;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ahash::AHashMap;
use arc_swap::ArcSwap;
use tokio::task::spawn_blocking;

use super::error::{FailureReason, UpstreamError};
use crate::net::deadlines::{Deadlines, Tick};
use crate::net::interfaces;
use crate::snapshot::address_rule::{Reserved, judge};
use crate::snapshot::endpoint_host::EndpointHost;

/// How long a DNS result is cached. The resolver of the operating system does not return its TTL.
const NAME_LIFETIME: Duration = Duration::from_secs(5);
/// When full, the cache is cleared.
const MAX_NAMES: usize = 1024;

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
    names: RefCell<AHashMap<(EndpointHost, u16), Resolved>>,
    /// `None` outside a cluster, where all addresses are allowed.
    pub api_server: Option<Arc<ApiServerAddresses>>,
}

struct Resolved {
    addresses: Result<Rc<[SocketAddr]>, Reserved>,
    at: Tick,
}

impl Resolver {
    pub fn new(deadlines: Deadlines) -> Self {
        Self { deadlines, names: RefCell::default(), api_server: None }
    }

    /// Returns the addresses of `host` that may be used.
    pub async fn resolve(&self, host: &EndpointHost, port: u16) -> Result<Rc<[SocketAddr]>, UpstreamError> {
        let refused = |reserved| FailureReason::AddressRefused(reserved).into();
        let (name, now) = ((host.clone(), port), self.deadlines.now());
        if let Some(known) = self.names.borrow().get(&name)
            && now.since(known.at) < NAME_LIFETIME
        {
            return known.addresses.clone().map_err(refused);
        }
        let (api_server, host) = (self.api_server.clone().filter(|_| host.is_of_tenant()), host.clone());
        let found = spawn_blocking(move || look_up(&host, port, api_server.as_deref())).await;
        let found = found.unwrap_or_else(|error| Err(error.into()));
        let addresses =
            found.map_err(|error| UpstreamError::new(FailureReason::NameNotFound).caused_by(error))?;
        let addresses = addresses.map(Rc::from);
        let mut names = self.names.borrow_mut();
        if names.len() >= MAX_NAMES {
            names.clear();
        }
        names.insert(name, Resolved { addresses: addresses.clone(), at: now });
        addresses.map_err(refused)
    }
}

/// Blocks. With `api_server`, omits the addresses that the rule refuses; the inner error means that none is left.
fn look_up(
    host: &str,
    port: u16,
    api_server: Option<&ApiServerAddresses>,
) -> io::Result<Result<Vec<SocketAddr>, Reserved>> {
    let mut found: Vec<_> = (host, port).to_socket_addrs()?.collect();
    let Some(ApiServerAddresses { configured, listed }) = api_server else { return Ok(Ok(found)) };
    // Other ports cannot match, so their names need no lookup.
    let configured = configured.iter().filter(|(_, of_server)| *of_server == port);
    let mut api_server = Vec::clone(&listed.load());
    api_server.extend(configured.filter_map(|server| server.to_socket_addrs().ok()).flatten());
    let (own, mut refusal) = (interfaces::addresses()?, None);
    found.retain(|address| judge(*address, &own, &api_server).inspect_err(|it| refusal = Some(*it)).is_ok());
    Ok(refusal.filter(|_| found.is_empty()).map_or(Ok(found), Err))
}

#[cfg(test)]
mod tests {
    use super::*;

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
