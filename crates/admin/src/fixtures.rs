//! Test data for the admin port: a snapshot, counters and a view, without a data plane.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};
use portcullis_base::clock::Timestamp;
use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_certs::map::{CertificateBinding, HostCertificates, ServedCertificate, Stapling};
use portcullis_certs::ocsp::{OcspReport, OcspState};
use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_compile::Compiled;
use portcullis_settings::{ChangeCounts, Settings};
use portcullis_snapshot::Snapshot;
use portcullis_snapshot::backends::clusters::{Cluster, ClusterKey, Endpoint};
use portcullis_snapshot::routing::fail_closed::FailClosedCause;
use portcullis_snapshot::routing::hosts::{HostConfig, Route, RouteAction, RoutePolicy};
use portcullis_snapshot::routing::paths::{PathMap, PathMatch};
use portcullis_snapshot::shared::SharedSnapshot;
use portcullis_store::objects::{Kind, ObjectName, ServicePortRef};
use portcullis_telemetry::histogram::{APPLY_BOUNDS, Histogram};
use portcullis_telemetry::route_stats::{Observation, RouteStats};
use portcullis_telemetry::worker_stats::WorkerStats;
use portcullis_tls::tickets::Tickets;
use tokio::sync::watch;

use super::AdminState;
use super::view::{PendingRestart, SettingsStatus, SourceStatus, View};
use crate::Rfc3339Time;
use crate::monitor::Monitor;
use crate::monitor::configuration::Configuration;

pub struct GatewayFixture {
    pub snapshot: Snapshot,
    pub workers: Vec<Arc<WorkerStats>>,
    pub view: View,
    authority: Authority,
    /// All certificates with their private keys.
    pub pairs: Vec<PemPair>,
}

impl GatewayFixture {
    pub fn new(settings: Settings) -> Self {
        let settings = Arc::new(settings);
        let tickets = Tickets::new(Duration::from_secs(60)).unwrap();
        let mut snapshot = Compiled::empty(&settings, &tickets, now())
            .unwrap()
            .snapshot;
        snapshot.revision = 7;
        Self {
            snapshot,
            workers: vec![Arc::default(), Arc::default()],
            view: View {
                ready: true,
                ..View::default()
            },
            authority: Authority::new("Example \"Issuing\" CA"),
            pairs: Vec::new(),
        }
    }

    /// Returns a gateway with at least one item of each kind.
    pub fn sample() -> Self {
        let mut gateway = Self::new(Settings::default());
        gateway.certificate(
            "shop/tls",
            &["shop.example.com", "*.shop.example.com"],
            KeyPairAlgorithm::EcdsaP256,
        );
        gateway.staple("shop.example.com", Timestamp::from_unix(1_700_000_000));
        gateway.certificate("blog/tls", &["blog.example.com"], KeyPairAlgorithm::Rsa);
        let shop = gateway.route("shop.example.com", "/", "shop/web");
        gateway.route("shop.example.com", "/cart", "shop/cart");
        gateway.route("blog.example.com", "/", "blog/web");
        gateway.orphan("gone.example.com", "/", "blog/gone");
        observe(&shop, &Method::GET, 200);
        observe(&shop, &Method::POST, 502);
        observe(&gateway.workers[0].unrouted, &Method::GET, 404);
        gateway.workers[1].connections.enter();
        gateway.workers[1].accepted.add_one();
        gateway.workers[0]
            .handshakes_failed
            .count(HandshakeCause::NotTls, None);
        gateway.view.started = Timestamp::from_unix(1_700_000_000);
        gateway.view.diagnostics = [
            (Severity::Error, Reason::SecretNotFound),
            (Severity::Warning, Reason::UnknownAnnotation),
        ]
        .map(|(severity, reason)| {
            let object = ObjectRef::new(Kind::Ingress, &ObjectName::new("blog", "<img src=x>"));
            Diagnostic::new(
                severity,
                object,
                "spec.tls[0].secretName",
                reason,
                "a \"message\"",
            )
        })
        .into_iter()
        .collect();
        gateway.view.pending_restart = vec![PendingRestart {
            key: "http-port".into(),
            reason: "listeners are opened before workers start".into(),
        }];
        gateway.view.settings = SettingsStatus {
            loaded: Rfc3339Time(Timestamp::from_unix(1_700_000_000)),
            error: None,
        };
        gateway.view.sources = vec![SourceStatus {
            name: "directory".into(),
            synced: true,
            absent: false,
            since: Rfc3339Time(Timestamp::EPOCH),
            last_error: None,
            stale_since: None,
            refused: None,
        }];
        gateway.view.changes = ChangeCounts {
            dynamic: 5,
            restart: 1,
            rejected: 2,
        };
        gateway
    }

    pub fn certificate(&mut self, secret: &str, names: &[&str], algorithm: KeyPairAlgorithm) {
        let leaf = self
            .authority
            .leaf(names)
            .algorithm(algorithm)
            .ocsp_responder("http://ocsp.example.com");
        let pem = leaf.issue();
        let (pair, secret) = (Arc::new(pem.parse()), Some(object(secret)));
        let certificate = Arc::new(ServedCertificate {
            pair,
            secret,
            handshakes: Arc::default(),
            secret_created: None,
        });
        self.pairs.push(pem);
        for name in names {
            let binding = CertificateBinding::new(certificate.clone(), None);
            let of_host = Arc::new(HostCertificates::new(binding, []));
            let certificates = &mut self.snapshot.certificates;
            match HostPattern::parse(name).unwrap() {
                HostPattern::Exact(name) => certificates.exact.insert(name, of_host),
                HostPattern::Wildcard(name) => certificates.wildcard.insert(name, of_host),
                HostPattern::Any => panic!("a certificate has names"),
            };
        }
    }

    /// Adds an OCSP response that is valid for an hour from `this_update`.
    fn staple(&mut self, host: &str, this_update: Timestamp) {
        let certificates = &mut self.snapshot.certificates;
        let pair = certificates
            .find(host)
            .unwrap()
            .iter()
            .next()
            .unwrap()
            .certificate
            .pair
            .clone();
        let status = OcspReport {
            state: OcspState::Good,
            this_update: Some(this_update),
            next_update: Some(this_update + 3600),
            next_fetch: Some(this_update + 1800),
            last_error: Some("timeout".into()),
            ..OcspReport::pending(pair.fingerprint)
        };
        let stapling = Stapling {
            status: Arc::new(status),
            stapled: None,
        };
        certificates.staples.insert(pair.digest, Arc::new(stapling));
    }

    /// Adds a route to a backend with one endpoint and returns its counters.
    pub fn route(&mut self, host: &str, path: &str, ingress: &str) -> Arc<RouteStats> {
        self.add_route(
            host,
            (PathMatch::Prefix, path),
            ingress,
            &[Endpoint::Address(([192, 0, 2, 1], 80).into())],
        )
    }

    pub fn orphan(&mut self, host: &str, path: &str, ingress: &str) -> Arc<RouteStats> {
        self.add_route(host, (PathMatch::Prefix, path), ingress, &[])
    }

    pub fn add_route(
        &mut self,
        host: &str,
        (kind, path): (PathMatch, &str),
        ingress: &str,
        endpoints: &[Endpoint],
    ) -> Arc<RouteStats> {
        let pattern = HostPattern::parse(host).unwrap();
        let ingress = object(ingress);
        let service = ObjectName::new(
            ingress.namespace.clone(),
            format!("{}-service", ingress.name),
        );
        let key = Arc::new(ClusterKey {
            service,
            port: ServicePortRef::Number(80),
            by_service: false,
        });
        let endpoints: Vec<_> = endpoints.iter().cloned().map(Arc::new).collect();
        let cluster = Cluster::new(key.clone(), endpoints, None);
        self.snapshot
            .clusters
            .0
            .insert(key.clone(), Arc::new(cluster));

        let route = Arc::new(Route {
            host: pattern.clone(),
            path: path.into(),
            owner: ingress,
            action: RouteAction::Forward(key),
            fallback: None,
            rewrite: None,
            policy: Arc::new(policy()),
            canary: None,
            conditional: None,
            created: None,
            kind: Kind::Ingress,
            withheld: Box::default(),
            stats: Arc::default(),
            service_stats: None,
        });
        let stats = route.stats.clone();
        let known = self.snapshot.ingresses.hosts.find_named(host).cloned();
        let mut routes: Vec<_> = known
            .iter()
            .flat_map(|host| host.routes.entries())
            .map(owned)
            .collect();
        routes.push((kind, path.into(), route));
        let host = HostConfig {
            tls: None,
            pattern: pattern.clone(),
            routes: PathMap::new(routes),
            guard_index: Default::default(),
            unmatched: None,
            has_tls: true,
            client_auth: None,
            client_request: None,
            passthrough: None,
            snippet: None,
            location_route: None,
            guest_location_routes: Box::default(),
            owner: None,
            ownership: None,
        };
        Arc::make_mut(&mut self.snapshot.ingresses).set_host(&pattern, Some(Arc::new(host)));
        stats
    }

    /// Makes all routes of a host fail closed because of an annotation.
    pub fn close(&mut self, host: &str, annotation: &'static str) {
        let known = self
            .snapshot
            .ingresses
            .hosts
            .find_named(host)
            .unwrap()
            .clone();
        let routes = known.routes.entries().map(|(kind, path, route)| {
            let closed = Route {
                action: FailClosedCause::Annotation(annotation)
                    .of(ObjectRef::new(route.kind, &route.owner))
                    .into(),
                ..Route::clone(route)
            };
            (kind, path.into(), Arc::new(closed))
        });
        let host = HostConfig {
            tls: None,
            pattern: known.pattern.clone(),
            routes: PathMap::new(routes),
            guard_index: Default::default(),
            unmatched: None,
            has_tls: known.has_tls,
            client_auth: None,
            client_request: None,
            passthrough: None,
            snippet: None,
            location_route: None,
            guest_location_routes: Box::default(),
            owner: None,
            ownership: None,
        };
        Arc::make_mut(&mut self.snapshot.ingresses).set_host(&known.pattern, Some(Arc::new(host)));
    }

    pub fn state(self) -> (AdminState, watch::Sender<Arc<View>>) {
        let (sender, view) = watch::channel(Arc::new(self.view));
        let shared = SharedSnapshot::new(Arc::new(self.snapshot));
        let applied = Arc::new(Histogram::new(&APPLY_BOUNDS));
        let workers = self.workers;
        let diagnostics = view.borrow().diagnostics.clone();
        let configuration = Configuration::new(
            shared.load(),
            Default::default(),
            Default::default(),
            diagnostics,
        );
        let monitor = Monitor::new(configuration, workers.clone());
        (
            AdminState {
                monitor,
                shared,
                workers,
                access_logs: None,
                applied,
                registry: None,
                view,
            },
            sender,
        )
    }
}

fn owned((kind, path, route): (PathMatch, &str, &Arc<Route>)) -> (PathMatch, Arc<str>, Arc<Route>) {
    (kind, path.into(), route.clone())
}

fn policy() -> RoutePolicy {
    RoutePolicy {
        max_body: None,
        connect_timeout: Duration::from_secs(60),
        ..RoutePolicy::new(&Settings::default())
    }
}

pub fn now() -> Timestamp {
    portcullis_base::clock::now()
}

pub fn object(name: &str) -> ObjectName {
    let (namespace, name) = name.split_once('/').unwrap();
    ObjectName::new(namespace, name)
}

pub fn observe(stats: &RouteStats, method: &Method, status: u16) {
    stats.observe(&Observation {
        is_tls: true,
        method,
        status: StatusCode::from_u16(status).unwrap(),
        duration: Duration::from_millis(30),
        upstream: Some(Duration::from_millis(20)),
        received: 10,
        sent: 2000,
    });
}
