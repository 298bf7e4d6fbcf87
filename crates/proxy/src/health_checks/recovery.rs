//! Notices that a backend without health checks is reachable again, even if no client tries it.
//!
//! A probe repeats a lookup, a connection or a TLS handshake that has failed for a client, so it
//! reaches nothing that a request cannot. It sends no data of the application's protocol, where even
//! a `GET` or an empty datagram can have effects. While all backends work, the task sleeps.

use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use portcullis_base::clock;
use portcullis_net::connect::connect_unix;
use portcullis_snapshot::backends::clusters::resolution::LiveCluster;
use portcullis_snapshot::backends::clusters::{Cluster, Endpoint};
use portcullis_snapshot::backends::connect_history::ConnectFault;
use portcullis_snapshot::backends::endpoint_health::{ConnectPermit, EndpointHealth, Moment};
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_tls::client::{Alpn, ClientTls};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::HealthChecker;
use crate::upstream::tcp::with_fallback;

/// The pause before each round of probes.
const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connection must stay open. A port forwarder accepts connections for a server that is
/// down, and then closes them.
const MIN_OPEN: Duration = Duration::from_millis(500);
/// Maximum number of probes in one round.
const MAX_PROBES: usize = 128;

static FAILURE: Notify = Notify::const_new();

/// Starts the probes. Must be called when an endpoint becomes unreachable or a lookup fails.
pub fn wake() {
    FAILURE.notify_one();
}

/// Something that has failed for a client of a backend.
enum Probe {
    /// The name has no address, or may have moved away from an unreachable one.
    Lookup,
    Connect(Arc<Endpoint>, Arc<EndpointHealth>),
}

pub(super) async fn run(checker: Rc<HealthChecker>) {
    loop {
        sleep(INTERVAL).await;
        let probes = next_round(&checker);
        if probes.is_empty() {
            FAILURE.notified().await;
        }

        let attempts = probes.iter();
        join_all(attempts.map(|(cluster, probe)| probe.attempt(cluster, &checker))).await;
    }
}

/// Selects probes at random. The namespaces take turns, so that one with many dead endpoints cannot
/// starve the others.
fn next_round(checker: &HealthChecker) -> Vec<(Arc<Cluster>, Probe)> {
    let snapshot = checker.shared.load();
    let mut by_namespace = HashMap::<_, Vec<_>>::new();
    for cluster in snapshot.clusters.0.values() {
        for probe in probes_of(cluster, checker) {
            let own = by_namespace.entry(&cluster.key.service.namespace);
            own.or_default().push((cluster.clone(), probe));
        }
    }

    let mut turns = Vec::new();
    for mut probes in by_namespace.into_values() {
        fastrand::shuffle(&mut probes);
        turns.extend(probes.into_iter().enumerate().take(MAX_PROBES));
    }
    turns.sort_by_key(|(turn, _)| *turn);
    let first = turns.into_iter().take(MAX_PROBES);
    first.map(|(_, probe)| probe).collect()
}

fn probes_of(cluster: &Cluster, checker: &HealthChecker) -> Vec<Probe> {
    let mut probes = Vec::new();
    if cluster.check.is_some() {
        return probes;
    }

    let live = cluster.live();
    for (at, endpoint) in live.endpoints.iter().enumerate() {
        let Some(health) = live.health(at).filter(|health| !health.is_reachable()) else {
            continue;
        };

        // A direct connection says nothing about a tunnel.
        let transport = checker.transport(cluster, endpoint, BackendLink::Plain);
        if checker.may_check(endpoint) && transport.tunnel.is_none() {
            probes.push(Probe::Connect(endpoint.clone(), health.clone()));
        }
    }

    let may_have_moved = matches!(live, LiveCluster::Newer(_)) && !probes.is_empty();
    if may_have_moved || cluster.lookup_error().is_some() {
        probes.push(Probe::Lookup);
    }
    probes
}

impl Probe {
    async fn attempt(&self, cluster: &Cluster, checker: &HealthChecker) {
        let Self::Connect(endpoint, health) = self else {
            // The resolver stores its answer in the cluster.
            _ = timeout(TIMEOUT, checker.resolver.resolve(cluster)).await;
            return;
        };

        let outcome = timeout(TIMEOUT, connect(endpoint, health)).await;
        if !matches!(outcome, Ok(Ok(true))) {
            health.connect_failed(ConnectPermit::WITHOUT_CHOICE, Moment::now(), clock::now());
            // A silent handshake postpones nothing, because the endpoint may serve other routes
            // without TLS.
            if health.connects.fault() != Some(ConnectFault::NoHandshake) {
                health.postpone_trial(Moment::now());
            }
            return;
        }

        // The backend's outage continues for waiting requests, because only a response ends it.
        health.connects.connected();
        if health.connected() {
            tracing::info!(backend = %cluster.key, %endpoint, "endpoint is reachable again");
        }
    }
}

/// Connects, and returns whether there is a working server behind the port.
async fn connect(endpoint: &Endpoint, health: &EndpointHealth) -> io::Result<bool> {
    if let Endpoint::Unix(path) = endpoint {
        return Ok(stays_open(connect_unix(path).await?).await);
    }
    let connected = with_fallback(endpoint, TcpStream::connect).await;
    let tcp = connected.ok_or(io::ErrorKind::NotFound)??;
    if health.connects.fault() != Some(ConnectFault::NoHandshake) {
        return Ok(stays_open(tcp).await);
    }

    let address = tcp.peer_addr()?.ip();
    let name = match endpoint {
        Endpoint::Resolved(resolved) => resolved.host.to_string(),
        _ => address.to_string(),
    };
    let tls = ClientTls::unverified();
    Ok(tls.connect(tcp, &name, address, Alpn::None).await.is_ok())
}

/// Returns whether the server waits for the client, or speaks first.
async fn stays_open(mut stream: impl AsyncRead + Unpin) -> bool {
    match timeout(MIN_OPEN, stream.read_u8()).await {
        Ok(greeting) => greeting.is_ok(),
        Err(_still_open) => true,
    }
}
