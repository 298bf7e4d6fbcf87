//! HBONE tunnels to Services without a waypoint, and the setup for tests with one.

use std::cell::Cell;
use std::net::SocketAddr;

use portcullis_testing::certificates::PemPair;
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::hbone::{ConnectResponse, NodeProxy};
use portcullis_testing::tcp::TcpBackend;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::setup::{JOB, Mesh, WEB, authorization, authorization_rule};
use crate::fixtures::manifests::{Ingress, endpoint_slice};
use crate::input::invalid_edits::is_refused;

pub const API: &str = "10.0.0.2:80";

/// A gateway in front of the Service `default/api`, and a node proxy for clients with the
/// identities `web` and `job`.
pub struct Services {
    pub mesh: Mesh,
    pub web: PemPair,
    pub job: PemPair,
    /// The runtime, which has its own thread because the HTTP/1 client blocks.
    pub runtime: Handle,
    _stop: oneshot::Sender<()>,
    backend: SocketAddr,
    marker: Cell<usize>,
}

impl Services {
    pub fn before(backend: SocketAddr, settings: &[&str]) -> Self {
        Self::of(Mesh::before(backend, settings), backend)
    }

    fn of(mesh: Mesh, backend: SocketAddr) -> Self {
        let (web, job) = (mesh.ca.issue(WEB), mesh.ca.issue(JOB));
        let owner = Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = owner.handle().clone();
        let (_stop, stopped) = oneshot::channel();
        std::thread::spawn(move || owner.block_on(stopped));
        Self {
            mesh,
            web,
            job,
            runtime,
            _stop,
            backend,
            marker: Cell::new(0),
        }
    }

    pub fn api(&self, labels: &str, protocol: &str) -> String {
        format!(
            "---\napiVersion: v1\nkind: Service\nmetadata: {{name: api, namespace: default, labels: {{{labels}}}}}\n\
             spec: {{clusterIP: 10.0.0.2, ports: [{{name: http, port: 80, appProtocol: {protocol}}}]}}\n{}",
            endpoint_slice("api", 0, self.backend, "{ready: true}")
        )
    }

    /// Replaces the objects from the last call, and waits until the new ones are in effect.
    pub fn apply(&self, objects: &[&str]) {
        let host = format!(
            "marker-{}.example",
            self.marker.replace(self.marker.get() + 1)
        );
        let marker = Ingress::new("marker", &host).path("Prefix", "/", "missing");
        self.mesh
            .gateway
            .write("services.yaml", &(objects.concat() + &marker.yaml()));
        eventually("the new objects", || {
            self.mesh.plain().get(&host, "/").status != 404
        });
    }

    /// Replaces the objects with invalid ones, and waits until they are refused with `text`.
    pub fn apply_invalid(&self, objects: &[&str], text: &str) {
        let gateway = &self.mesh.gateway;
        gateway.write("services.yaml", &objects.concat());
        eventually(text, || {
            is_refused(gateway) && gateway.admin("/api/v1/diagnostics").contains(text)
        });
    }

    pub fn open(&self, pair: Option<&PemPair>, authority: &str) -> ConnectResponse {
        let open = async {
            NodeProxy::connect(self.mesh.hbone, pair)
                .await
                .unwrap()
                .open(authority)
                .await
        };
        self.runtime.block_on(open).unwrap()
    }

    /// Returns an HTTP/1 client in a tunnel to the Service.
    pub fn client(&self, pair: Option<&PemPair>) -> Client {
        Client::plain(self.runtime.block_on(self.open(pair, API).into_port()))
    }
}

#[test]
fn a_service_is_reached_by_address_and_by_name() {
    let backend = TcpBackend::echo();
    let it = Services::before(backend.address, &[]);
    it.apply(&[&it.api("", "http")]);
    for authority in [
        API,
        "api.default.svc.cluster.local:80",
        "API.default.svc:80",
    ] {
        let mut tunnel = it.open(Some(&it.web), authority);
        assert_eq!(tunnel.status, 200, "{authority}");
        it.runtime
            .block_on(tunnel.echo("no HTTP without a waypoint"))
            .unwrap();
        tunnel.finish();
        assert_eq!(it.runtime.block_on(tunnel.rest()).unwrap(), b"bye");
    }
    for authority in [
        "10.0.0.2:81",
        "other.default.svc:80",
        "api.default:80",
        "api.default.svc",
    ] {
        assert_eq!(it.open(Some(&it.web), authority).status, 400, "{authority}");
    }
    it.apply(&[]);
    assert_eq!(it.open(Some(&it.web), API).status, 400);
    assert_eq!(backend.accepted(), 3);
}

#[test]
fn policies_of_the_pod_apply_to_the_client() {
    let backend = TcpBackend::echo();
    let it = Services::before(backend.address, &[]);
    it.apply(&[&it.api("", "tcp")]);
    let [mut kept, mut closed] = [&it.web, &it.job].map(|pair| it.open(Some(pair), API));
    it.apply(&[
        &it.api("", "tcp"),
        &authorization("ALLOW", "cluster.local/ns/shop/sa/web"),
    ]);
    assert!(it.runtime.block_on(closed.rest()).is_err());
    it.runtime.block_on(kept.echo("still open")).unwrap();
    assert_eq!(it.open(Some(&it.job), API).status, 401);
    assert_eq!(it.open(Some(&it.web), API).status, 200);
}

#[test]
fn a_service_leads_only_to_known_pods() {
    let backend = TcpBackend::echo();
    let it = Services::of(
        Mesh::before_pod("# no pod\n", backend.address, &[]),
        backend.address,
    );
    it.apply(&[&it.api("", "tcp")]);
    assert_ne!(it.open(Some(&it.web), API).status, 200);
    assert_eq!(backend.accepted(), 0);
}

#[test]
fn tunnels_are_balanced_over_the_endpoints() {
    let (first, second) = (TcpBackend::echo(), TcpBackend::echo());
    let it = Services::before(first.address, &[]);
    it.apply(&[
        &it.api("", "tcp"),
        &endpoint_slice("api", 1, second.address, "{ready: true}"),
    ]);
    eventually("a tunnel to each endpoint", || {
        it.runtime
            .block_on(it.open(Some(&it.web), API).echo("balanced"))
            .unwrap();
        first.accepted() > 0 && second.accepted() > 0
    });
}

#[test]
fn a_tunnel_cannot_avoid_a_deny_rule_with_http_attributes() {
    let backend = TcpBackend::echo();
    let it = Services::before(backend.address, &[]);
    for (rule, status) in [
        ("to: [{operation: {methods: [DELETE]}}]", 401),
        (
            "to: [{operation: {methods: [DELETE]}}], from: [{source: {namespaces: [batch]}}]",
            200,
        ),
        ("to: [{operation: {methods: [DELETE], ports: ['1']}}]", 200),
    ] {
        it.apply(&[&it.api("", "http"), &authorization_rule("DENY", rule)]);
        assert_eq!(it.open(Some(&it.web), API).status, status, "{rule}");
    }
}
