//! Runs a request through a worker's decisions, up to the choice of the backend, for `explain`,
//! `migrate` and the auditor.
//!
//! The request gets its own pipeline. It opens no connection, consumes no rate limit and appears in
//! no log, metric or trace.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use http::Request;
use portcullis_base::clock;
use portcullis_certs::map::ServedCertificate;
use portcullis_net::deadlines::Deadlines;
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::mesh::edge::BackendLink;
use portcullis_snapshot::routing::gateways::{ListenerMode, SiteKey};
use portcullis_snapshot::routing::hosts::PassthroughHost;
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_telemetry::access_log::{AccessLogs, LoggedProtocol};
use portcullis_telemetry::reasons::Reason;
use portcullis_tls::accept::{HandshakeError, Hello, HelloAction, TlsPort};
use portcullis_tls::client::ClientTls;

use super::exchange::journal::Journal;
use super::exchange::record::RequestRecord;
use super::exchange::worker_state::WorkerState;
use super::layer4::passthrough;
use super::pipeline::connection::ClientConnection;
pub use super::pipeline::dry_run::passage::{AppliedRules, Passage};
pub use super::pipeline::dry_run::{Admission, Forwarding, LocalResponse, RefusedBy, Routing};
use super::pipeline::shared::Pipeline;
use super::upstream::Upstream;
use super::upstream::pool::PoolLimits;

/// The connection on which the request arrives.
#[derive(Clone, Copy)]
pub struct DryRunConnection<'a> {
    pub site: SiteKey,
    /// The canonical server name of the handshake, or `None` for plain HTTP.
    pub server_name: Option<&'a str>,
    pub client: IpAddr,
    /// The connection is to `redirect-port`.
    pub only_redirects: bool,
}

/// What would happen to the connection and its request.
pub enum DryRunOutcome {
    HandshakeRejected(HandshakeError),
    /// The request was routed. There is no certificate if the gateway does not terminate TLS.
    Routed(Option<Arc<ServedCertificate>>, Box<Routing>),
}

/// Simulates the TLS handshake, if there is one, and then the request.
///
/// # Errors
///
/// Fails if the server name is invalid.
pub fn run(
    snapshot: &Arc<Snapshot>,
    arrival: DryRunConnection<'_>,
    request: Request<()>,
) -> io::Result<DryRunOutcome> {
    Simulator::new(snapshot).run(arrival, request)
}

/// Does the work of [`run`] for many requests, which share a pipeline and TLS connections.
pub struct Simulator {
    snapshot: Arc<Snapshot>,
    pipeline: Rc<Pipeline>,
    /// The latest TLS connection, which is kept because a handshake costs more than many requests.
    connection: Option<TlsConnection>,
}

struct TlsConnection {
    /// The fields of its [`DryRunConnection`].
    key: (SiteKey, String, IpAddr, bool),
    certificate: Arc<ServedCertificate>,
    client: ClientConnection,
}

impl TlsConnection {
    fn route(&self, request: Request<()>) -> DryRunOutcome {
        let routing = self.client.dry_run(request.into());
        DryRunOutcome::Routed(Some(self.certificate.clone()), routing.into())
    }
}

impl Simulator {
    pub fn new(snapshot: &Arc<Snapshot>) -> Self {
        Self {
            snapshot: snapshot.clone(),
            pipeline: pipeline(snapshot),
            connection: None,
        }
    }

    /// Follows a request to `site` whose client every guard admits. There is no handshake, so the
    /// result does not depend on the host's certificate.
    pub fn follow(&self, site: SiteKey, request: Request<()>) -> Passage {
        let peer = SocketAddr::from(([192, 0, 2, 1], 0));
        let mut connection = ClientConnection::new(self.pipeline.clone(), peer, None, None);
        connection.set_secure(self.snapshot.is_tls(site));
        with_fixed_seed(|| connection.at_site(site).follow(request.into()))
    }

    /// Simulates one request. The result does not depend on earlier requests.
    ///
    /// # Errors
    ///
    /// Fails if the server name is invalid.
    pub fn run(
        &mut self,
        arrival: DryRunConnection<'_>,
        request: Request<()>,
    ) -> io::Result<DryRunOutcome> {
        let run = self.run_once(arrival, request.clone())?;

        // Earlier requests may have used up the limit, so retry on a new pipeline that has not
        // counted them.
        if let DryRunOutcome::Routed(_, routing) = &run
            && let Err(response) = &routing.outcome
            && response.reason == Reason::RateLimited
        {
            *self = Self::new(&self.snapshot);
            return self.run_once(arrival, request);
        }
        Ok(run)
    }

    fn run_once(
        &mut self,
        arrival: DryRunConnection<'_>,
        request: Request<()>,
    ) -> io::Result<DryRunOutcome> {
        let Self {
            snapshot,
            pipeline,
            connection,
        } = self;
        with_fixed_seed(|| accept(pipeline, snapshot, connection, arrival, request))
    }
}

/// Canaries and weighted backends are chosen at random, but the same request should always get the
/// same result.
fn with_fixed_seed<T>(task: impl FnOnce() -> T) -> T {
    let seed = fastrand::get_seed();
    fastrand::seed(0);
    let result = task();
    fastrand::seed(seed);
    result
}

/// Creates a pipeline that shares nothing with the workers, and whose log is discarded.
pub(crate) fn pipeline(snapshot: &Arc<Snapshot>) -> Rc<Pipeline> {
    let settings = &snapshot.settings;
    let deadlines = Deadlines::new();
    let log = AccessLogs::discarding().for_worker();
    let journal = Journal::new(Arc::default(), log, deadlines.clone(), settings);
    journal.silence();

    let upstream = Upstream::new(
        PoolLimits::new(settings),
        ClientTls::unverified(),
        deadlines.clone(),
    );
    let worker = WorkerState::new(
        SharedSnapshot::new(snapshot.clone()).reader(),
        deadlines,
        journal,
        Default::default(),
    );

    Pipeline::new(
        worker,
        upstream,
        Arc::default(),
        Arc::default(),
        Arc::default(),
        Arc::default(),
        Arc::default(),
    )
}

/// Simulates the connection, with its TLS handshake if there is a server name, and routes `request`
/// on it.
fn accept(
    pipeline: &Rc<Pipeline>,
    snapshot: &Snapshot,
    latest: &mut Option<TlsConnection>,
    DryRunConnection {
        site,
        server_name,
        client,
        only_redirects,
    }: DryRunConnection<'_>,
    request: Request<()>,
) -> io::Result<DryRunOutcome> {
    let peer = SocketAddr::new(client, 0);
    let connect = |tls| {
        let mut connection = ClientConnection::new(pipeline.clone(), peer, None, tls).at_site(site);
        connection.only_redirects = only_redirects;
        connection
    };

    // Without a server name, the connection is plain HTTP and has no handshake.
    let Some(name) = server_name else {
        let routing = connect(None).dry_run(request.into());
        return Ok(DryRunOutcome::Routed(None, routing.into()));
    };

    let key = (site, name.to_owned(), client, only_redirects);

    // Reuse the last connection, because a handshake costs more than many requests.
    if let Some(connection) = latest
        && connection.key == key
    {
        return Ok(connection.route(request));
    }

    let answer = Hello::simulate(name, |hello| match snapshot.passthrough(site, hello)? {
        Some(passed) => Ok(HelloAction::Passthrough(passed)),
        None => snapshot
            .answer_client_hello(TlsPort::Https, site, hello, None, clock::now())
            .map(HelloAction::Handshake),
    });
    let answer =
        answer.ok_or_else(|| io::Error::other("the host is not a valid TLS server name"))?;
    let mut decision = match answer {
        Ok(HelloAction::Handshake(decision)) => decision,
        Ok(HelloAction::Passthrough(passed)) => {
            let routing = relay(pipeline, snapshot, &passed, client);
            return Ok(DryRunOutcome::Routed(None, routing.into()));
        }
        // The closure above never selects an ACME challenge, so this does not occur.
        Ok(HelloAction::Challenge(_)) => {
            return Ok(DryRunOutcome::HandshakeRejected(HandshakeError::NoRoute));
        }
        Err(error) => return Ok(DryRunOutcome::HandshakeRejected(error)),
    };

    decision.identity.simulate_negotiation();

    // A TLS listener terminates the handshake, but relays what follows without reading HTTP.
    let certificate = decision.identity.certificate.clone();
    let relayed = snapshot
        .listener(site, server_name)
        .filter(|listener| listener.mode == ListenerMode::TlsTerminate)
        .and_then(|listener| listener.backend(server_name));
    if let Some(passed) = relayed {
        let routing = relay(pipeline, snapshot, &passed, client);
        return Ok(DryRunOutcome::Routed(Some(certificate), routing.into()));
    }

    let connection = latest.insert(TlsConnection {
        key,
        certificate,
        client: connect(Some(decision.identity)),
    });
    Ok(connection.route(request))
}

/// Returns the routing result for a connection that is relayed as bytes.
fn relay(
    pipeline: &Pipeline,
    snapshot: &Snapshot,
    passed: &PassthroughHost,
    client: IpAddr,
) -> Routing {
    let mut record = RequestRecord::relayed(&pipeline.worker.journal, LoggedProtocol::Tls, client);
    let clusters = &snapshot.clusters;
    let outcome = passthrough::admit(pipeline, &passed.passthrough, clusters, client, &mut record)
        .map(|(cluster, route)| Forwarding {
            cluster,
            link: BackendLink::of_relayed(route),
            target: None,
        })
        .map_err(|(status, reason)| LocalResponse::new(status, reason));

    let route = Some(passed.passthrough.route.clone());
    let admission = outcome.is_ok().then(Admission::default);
    Routing {
        is_relayed: true,
        is_for_solver: false,
        addresses: vec![client],
        of_gateway: None,
        covering: None,
        listener_filters: None,
        route,
        admission,
        outcome,
    }
}
