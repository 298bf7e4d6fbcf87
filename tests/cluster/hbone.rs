//! HBONE tunnels with certificates of the workload CA, and pods and policies from the API server.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use portcullis_testing::certificates::PemPair;
use portcullis_testing::hbone::{ConnectResponse, NodeProxy};
use portcullis_testing::tcp::{TcpBackend, echo};
use portcullis_testing::{eventually, ports};
use tokio::runtime::{Builder, Runtime};

use super::backend::Backend;
use super::ca::{identity, shared_plane};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::policies::{apply_crds, apply_pod, apply_policy};
use super::secrets::ingress;

const HOST: &str = "mesh.example.com";
/// The port on which node proxies listen.
const HBONE: u16 = 15008;

/// A gateway and the pod `web-0`. The gateway watches one namespace, because the pods of all tests
/// have one address.
struct Mesh {
    gateway: Gateway,
    plane: &'static ControlPlane,
    namespace: &'static str,
    runtime: Runtime,
    tunnels: SocketAddr,
    /// The Ingress's backend.
    web: Backend,
    /// A second port on the pod.
    echo: TcpBackend,
}

impl Mesh {
    fn start(namespace: &'static str, pod_annotation: &str) -> Self {
        let (plane, of_gateway) = (shared_plane(), format!("{namespace}-ingress"));
        plane.namespace(namespace);
        plane.namespace(&of_gateway);
        apply_crds(plane);
        for (namespace, account) in [
            (&*of_gateway, "gateway"),
            (namespace, "web"),
            (namespace, "client"),
        ] {
            plane.account(namespace, account);
            identity(plane, namespace, account);
        }
        let web = Backend::start("through");
        let echo = TcpBackend::serve(TcpListener::bind((web.address(), 0)).unwrap(), echo);
        plane.apply(&web.manifest(namespace, "web"));
        plane.apply(&ingress(namespace, "web", HOST, "none").replace(
            "  tls: [{ hosts: [mesh.example.com], secretName: none }]\n",
            "",
        ));
        apply_pod(plane, namespace, pod_annotation, web.address());
        let [port] = ports::free();
        let settings = settings(plane, port, &format!("{of_gateway}/istio.gateway"));
        let gateway = Gateway::start_in(&plane.kubeconfig(), namespace, &[&settings]);
        let tunnels = (Ipv4Addr::LOCALHOST, port).into();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Self {
            gateway,
            plane,
            namespace,
            runtime,
            tunnels,
            web,
            echo,
        }
    }

    fn identity(&self, account: &str) -> PemPair {
        identity(self.plane, self.namespace, account)
    }

    fn connect(
        &self,
        pair: Option<&PemPair>,
        authority: &str,
    ) -> Result<(NodeProxy, ConnectResponse), String> {
        self.runtime.block_on(async {
            let mut proxy = NodeProxy::connect(self.tunnels, pair)
                .await
                .map_err(|error| error.to_string())?;
            let answer = proxy
                .open(authority)
                .await
                .map_err(|error| error.to_string())?;
            Ok((proxy, answer))
        })
    }

    #[track_caller]
    fn expect(&self, pair: &PemPair, status: u16) -> (NodeProxy, ConnectResponse) {
        let authority = self.echo.address.to_string();
        eventually(
            &format!("a tunnel is not answered with {status}"),
            || match self.connect(Some(pair), &authority)? {
                (proxy, answer) if answer.status == status => Ok((proxy, answer)),
                (_, answer) => Err(answer.status.to_string()),
            },
        )
    }

    fn echoes(&self, tunnel: &mut ConnectResponse, text: &str) {
        self.runtime.block_on(tunnel.echo(text)).unwrap();
    }

    /// Returns the number of connections at the pod, after a tunnel request with `pair` has been
    /// answered.
    fn accepted(&self, pair: &PemPair) -> usize {
        let (_connection, mut tunnel) = self.expect(pair, 200);
        self.echoes(&mut tunnel, "the last");
        self.echo.accepted()
    }

    fn policy(&self, kind: &str, spec: &str) {
        apply_policy(self.plane, self.namespace, kind, "p", spec);
    }

    fn denies(&self, account: &str) {
        let principal = format!("cluster.local/ns/{}/sa/{account}", self.namespace);
        let from = format!("from: [{{ source: {{ principals: [\"{principal}\"] }} }}]");
        self.policy(
            "AuthorizationPolicy",
            &format!("{{ action: DENY, rules: [{{ {from} }}] }}"),
        );
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn tunnels_follow_policy_changes() {
    let mesh = Mesh::start("tunnels", "");
    let (client, other) = (mesh.identity("client"), mesh.identity("web"));
    let (_connection, mut tunnel) = mesh.expect(&client, 200);
    mesh.echoes(&mut tunnel, "there and back");
    let (_other, mut stays) = mesh.expect(&other, 200);

    // Only the denied tunnel closes.
    mesh.denies("client");
    mesh.expect(&client, 401);
    assert!(
        mesh.runtime.block_on(tunnel.rest()).is_err(),
        "a tunnel that is denied is reset"
    );
    mesh.echoes(&mut stays, "still there");
    let before = mesh.accepted(&other);
    mesh.expect(&client, 401);
    assert_eq!(mesh.echo.accepted(), before, "nothing reaches the pod");
    mesh.plane
        .delete(mesh.namespace, "authorizationpolicy", "p");
    let (_connection, mut tunnel) = mesh.expect(&client, 200);
    mesh.echoes(&mut tunnel, "again");

    let (pod, port) = (mesh.echo.address.ip(), mesh.echo.address.port());
    let elsewhere = SocketAddr::new(Ipv4Addr::new(198, 51, 100, 7).into(), port);
    for target in [
        elsewhere,
        SocketAddr::new(pod, HBONE),
        SocketAddr::new(pod, 15001),
    ] {
        let (_, answer) = mesh.connect(Some(&client), &target.to_string()).unwrap();
        assert_eq!(answer.status, 400, "{target}");
    }

    mesh.policy("PeerAuthentication", "{ mtls: { mode: STRICT } }");
    mesh.gateway.expect_http(HOST, 403);
    mesh.expect(&client, 200);
    let before = mesh.accepted(&other);
    assert!(mesh.connect(None, &mesh.echo.address.to_string()).is_err());
    assert_eq!(mesh.echo.accepted(), before);
    mesh.echoes(&mut tunnel, "all the while");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn connects_to_pods_through_their_node_proxy() {
    let mesh = Mesh::start("ambient", "ambient.istio.io/redirection: enabled");
    // Without a node proxy, the pod is not contacted directly.
    mesh.gateway.expect_http(HOST, 502);
    let client = mesh.identity("client");
    mesh.expect(&client, 503);
    assert_eq!(mesh.echo.accepted(), 0);
    let node = node_proxy(mesh.plane, mesh.namespace, mesh.web.address());
    let answer = eventually("the pod is not reached", || {
        match mesh.gateway.http(HOST)? {
            answer if answer.status == 200 => Ok(answer),
            answer => Err(format!("{answer:?}")),
        }
    });
    assert_eq!(answer.body, "through");
    let opened = |node: &Gateway| {
        let metrics = node.admin("/metrics").unwrap().body;
        metrics.contains("portcullis_hbone_tunnels_total{result=\"opened\"} 1\n")
    };
    assert!(opened(&node), "the request went through one tunnel");
    let (_connection, mut tunnel) = mesh.expect(&client, 200);
    mesh.echoes(&mut tunnel, "through both tunnels");

    // The node proxy verifies the gateway, because the client has no identity. The open tunnel
    // closes, and no new one is allowed.
    let principal = "cluster.local/ns/ambient-ingress/sa/gateway";
    mesh.policy(
        "AuthorizationPolicy",
        &format!("{{ action: DENY, rules: [{{ from: [{{ source: {{ principals: [{principal}] }} }}] }}] }}"),
    );
    eventually("the node proxy lets the gateway in", || {
        match mesh.gateway.http(HOST)? {
            answer if answer.status == 502 && answer.body.contains("upstream_tunnel_refused") => {
                Ok(())
            }
            answer => Err(format!("{answer:?}")),
        }
    });
    let opened =
        |line: &str| line.contains("CONNECT") && line.contains(" 200 ") && line.contains(principal);
    eventually("the tunnel is not in the log", || match node.log() {
        log if log.lines().any(opened) => Ok(()),
        log => Err(log),
    });
    mesh.plane
        .delete(mesh.namespace, "authorizationpolicy", "p");
    mesh.gateway.expect_http(HOST, 200);
}

/// Returns the argument for a settings file with this port and Secret.
fn settings(plane: &ControlPlane, port: u16, certificate: &str) -> String {
    let file = plane.path().join(format!("settings-{port}.yaml"));
    fs::write(
        &file,
        format!("hbone-port: {port}\nhbone-certificate: {certificate}\n"),
    )
    .unwrap();
    format!("--settings={}", file.display())
}

/// Starts another gateway that acts as the node proxy, with its address and identity.
fn node_proxy(plane: &ControlPlane, namespace: &str, pod: IpAddr) -> Gateway {
    let ports: [u16; 3] = ports::free();
    let [http, https, admin] = ports;
    let arguments = [
        "--source=kubernetes".to_owned(),
        "--workers=1".to_owned(),
        format!("--bind-address={pod}"),
        format!("--http-port={http}"),
        format!("--https-port={https}"),
        format!("--admin-port={admin}"),
        settings(plane, HBONE, &format!("{namespace}/istio.web")),
        format!("--watch-namespace={namespace}"),
    ];
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let node = Gateway::start_with_exact_arguments(&plane.kubeconfig(), &arguments, ports);
    node.wait_until_ready();
    node
}
