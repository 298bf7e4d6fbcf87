//! Backends that are a DNS name. The resolved addresses form a cluster of their own, which workers
//! refresh and share.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use tokio::sync::Mutex;

use super::balancing::Balancing;
use super::{Cluster, Endpoint};
use crate::backends::address_rule::ForbiddenAddress;
use crate::backends::endpoint_host::EndpointHost;
use crate::backends::moment::Moment;

/// The DNS state of a backend, shared by its versions while its name stays the same.
#[derive(Debug, Default)]
pub struct DnsState {
    /// `None` until the first lookup has ended.
    pub answer: ArcSwapOption<ResolvedAnswer>,
    /// Locked during a lookup that requests wait for.
    pub lookup: Arc<Mutex<()>>,
}

/// The result of one DNS lookup.
#[derive(Clone, Debug)]
pub struct ResolvedAnswer {
    pub addresses: Result<Arc<Cluster>, Unresolved>,
    pub received: Moment,
    pub expires: Moment,
}

/// Why a name has no usable address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unresolved {
    /// The lookup failed with this error.
    NotFound(Arc<str>),
    /// The address rule denies all of the addresses.
    Refused(ForbiddenAddress),
}

/// One address that a DNS name resolved to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResolvedAddress {
    pub address: SocketAddr,
    /// An address in the other IP family, probably for the same server. It is tried if connecting
    /// to `address` fails.
    pub fallback: Option<SocketAddr>,
    pub host: EndpointHost,
    /// This is the name's only endpoint, so the name identifies it.
    pub is_only: bool,
}

impl ResolvedAddress {
    pub fn name(&self) -> Endpoint {
        Endpoint::Name {
            host: self.host.clone(),
            port: self.address.port(),
        }
    }
}

/// A cluster with the endpoints that currently receive its requests.
pub enum LiveCluster<'a> {
    Configured(&'a Cluster),
    Newer(Arc<Cluster>),
}

impl Deref for LiveCluster<'_> {
    type Target = Cluster;

    #[inline]
    fn deref(&self) -> &Cluster {
        match self {
            Self::Configured(cluster) => cluster,
            Self::Newer(cluster) => cluster,
        }
    }
}

impl Cluster {
    /// Returns the backend's DNS name, port and lookup state, or `None` if it has plain addresses.
    #[inline]
    pub fn name(&self) -> Option<(&EndpointHost, u16, &Arc<DnsState>)> {
        let resolution = self.resolution.as_ref()?;
        let Endpoint::Name { host, port } = &**self.endpoints.first()? else {
            return None;
        };
        Some((host, *port, resolution))
    }

    /// Returns the cluster of resolved addresses if there is one, or else this cluster.
    pub fn live(&self) -> LiveCluster<'_> {
        let resolved = self
            .resolution
            .as_ref()
            .and_then(|resolution| resolution.answer.load().as_ref()?.addresses.clone().ok());
        resolved.map_or(LiveCluster::Configured(self), LiveCluster::Newer)
    }

    /// Returns why the backend's name has no address, if its last lookup has failed.
    pub fn lookup_error(&self) -> Option<Arc<str>> {
        match &self.resolution.as_ref()?.answer.load().as_ref()?.addresses {
            Err(Unresolved::NotFound(error)) => Some(error.clone()),
            Ok(_) | Err(Unresolved::Refused(_)) => None,
        }
    }

    /// Stores an answer of the previous generation. It has expired, so its first use starts a lookup.
    pub(super) fn restore_answer(&self, addresses: Result<Arc<Self>, Unresolved>) {
        let now = Moment::now();
        if let Some(resolution) = &self.resolution {
            resolution.answer.store(Some(Arc::new(ResolvedAnswer {
                addresses,
                received: now,
                expires: now,
            })));
        }
    }

    /// Shares the lookup state of `other`, which must have the same DNS name.
    #[must_use]
    pub fn resolved_like(self, other: &Self) -> Self {
        Self {
            resolution: other.resolution.clone(),
            ..self
        }
    }

    /// Returns a copy for a task that outlives the snapshot. The copy shares all state.
    #[must_use]
    pub fn detached(&self) -> Self {
        let copy = self.with_endpoints(
            self.endpoints
                .iter()
                .map(|endpoint| (**endpoint).clone())
                .collect(),
            self.unavailable,
        );
        Self {
            balancing: self.balancing.clone(),
            check: self.check.clone(),
            ..copy
        }
    }

    /// Builds the cluster for a new DNS answer. Addresses that were known keep their health.
    #[must_use]
    pub fn resolved_to(&self, host: &EndpointHost, addresses: &[SocketAddr]) -> Self {
        let endpoints = endpoints_at(host, addresses);
        let unavailable = None;
        let cluster = match self.live() {
            LiveCluster::Newer(previous) => {
                previous.with_endpoints(endpoints.collect(), unavailable)
            }
            // Slow start applies only to addresses that join later.
            LiveCluster::Configured(_) => Self::new(
                self.key.clone(),
                Vec::from_iter(endpoints.map(Arc::new)),
                unavailable,
            ),
        };

        // The resolved cluster inherits the options, except for zone hints, which DNS does not
        // provide.
        let cluster = Self {
            failures: self.failures.clone(),
            outage: self.outage.clone(),
            check: self.check.clone(),
            ..cluster
        };
        cluster.with_balancing(Balancing {
            hints: None,
            ..self.balancing.clone()
        })
    }
}

/// Returns sorted endpoints for the addresses that are in the same IP family as the first one.
///
/// Addresses in the other family probably belong to the same servers, so they do not become
/// endpoints. They are assigned in turn as fallbacks for failed connections.
fn endpoints_at(host: &EndpointHost, addresses: &[SocketAddr]) -> impl Iterator<Item = Endpoint> {
    let is_preferred = |address: &SocketAddr| {
        addresses
            .first()
            .is_some_and(|first| first.is_ipv4() == address.is_ipv4())
    };
    let (mut preferred, mut others): (Vec<_>, Vec<_>) =
        addresses.iter().copied().partition(is_preferred);
    for family in [&mut preferred, &mut others] {
        family.sort();
        family.dedup();
    }

    let mut fallbacks = others.into_iter().cycle();
    let is_only = preferred.len() == 1;
    preferred.into_iter().map(move |address| {
        Endpoint::Resolved(Arc::new(ResolvedAddress {
            address,
            fallback: fallbacks.next(),
            host: host.clone(),
            is_only,
        }))
    })
}
