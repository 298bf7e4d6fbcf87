//! The edge identity, which represents clients on the public ports to STRICT pods.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::hbone::NodeProxy;
use portcullis_testing::wire::{Wire, mutual_server_config};
use portcullis_testing::{eventually, ports};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::setup::{GATEWAY, WEB, authorization, authorization_rule, bundle, pod};
use super::waypoint::{LABEL, WAYPOINT};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret, service};

const EDGE: &str = "spiffe://cluster.local/ns/ingress/sa/edge";
const WITH_EDGE: &str = "mesh-edge-certificate: default/edge";
const STRICT: &str = "---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: istio-system}
spec: {mtls: {mode: STRICT}}
";

/// A pod that accepts only mTLS, both in tunnels and directly on its application's port. It answers
/// each request with its peer's identity.
struct StrictPod {
    address: SocketAddr,
    /// The request lines, each followed by that identity.
    requests: Requests,
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

type Requests = Arc<Mutex<Vec<String>>>;

impl StrictPod {
    fn start(authority: &Authority) -> Self {
        let owner = Builder::new_current_thread().enable_all().build().unwrap();
        // A node proxy's port is fixed, so each pod needs its own address.
        let ip = Ipv4Addr::new(127, 78, fastrand::u8(..), fastrand::u8(1..255));
        let [node_proxy, application] =
            [15008, 0].map(|port| owner.block_on(TcpListener::bind((ip, port))).unwrap());
        let address = application.local_addr().unwrap();

        let pair = authority
            .workload("spiffe://cluster.local/ns/default/sa/web")
            .issue();
        let tls = TlsAcceptor::from(mutual_server_config(authority, &pair, &["h2", "http/1.1"]));
        let requests = Requests::default();
        for listener in [node_proxy, application] {
            let (tls, requests) = (tls.clone(), requests.clone());
            owner.spawn(async move {
                while let Ok((tcp, _)) = listener.accept().await {
                    tokio::spawn(serve(tls.accept(tcp), requests.clone()));
                }
            });
        }

        let runtime = owner.handle().clone();
        let (_stop, stopped) = oneshot::channel();
        std::thread::spawn(move || owner.block_on(stopped));
        Self {
            address,
            requests,
            runtime,
            _stop,
        }
    }

    fn waits_for(&self, path: &str, identity: &str) {
        let expected = format!("GET {path} HTTP/1.1 {identity}");
        eventually(&expected, || {
            self.requests.lock().unwrap().contains(&expected)
        });
    }
}

async fn serve(
    accepting: tokio_rustls::Accept<tokio::net::TcpStream>,
    requests: Requests,
) -> anyhow::Result<()> {
    let mut stream = accepting.await?;
    let identity = peer_of(&stream);
    let answer = move |request: &[u8]| {
        let request = String::from_utf8_lossy(request);
        let line = request.lines().next().unwrap_or_default();
        requests.lock().unwrap().push(format!("{line} {identity}"));
        let length = identity.len();
        Bytes::from(format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{identity}"
        ))
    };

    if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
        let mut request = [0; 4096];
        while let length @ 1.. = stream.read(&mut request).await? {
            stream.write_all(&answer(&request[..length])).await?;
        }
        return Ok(());
    }

    let mut connection = h2::server::handshake(stream).await?;
    while let Some(Ok((connect, mut respond))) = connection.accept().await {
        let mut output = respond.send_response(http::Response::new(()), false)?;
        let answer = answer.clone();
        tokio::spawn(async move {
            let mut input = connect.into_body();
            while let Some(Ok(request)) = input.data().await {
                let _ = output.send_data(answer(&request), false);
            }
        });
    }
    Ok(())
}

fn peer_of(stream: &TlsStream<tokio::net::TcpStream>) -> &'static str {
    let leaf = &stream.get_ref().1.peer_certificates().unwrap()[0];
    let text = String::from_utf8_lossy(leaf);
    [EDGE, GATEWAY]
        .into_iter()
        .find(|id| text.contains(id))
        .unwrap()
}

/// A gateway in front of an ambient pod in a STRICT mesh, with the host `a.example`.
struct Site {
    gateway: Gateway,
    pod: StrictPod,
    authority: Authority,
    mesh_port: SocketAddr,
    hbone_port: SocketAddr,
    tcp_port: SocketAddr,
}

impl Site {
    fn start(settings: &str) -> Self {
        let authority = Authority::new("mesh");
        let pod = StrictPod::start(&authority);
        let [mesh_port, hbone_port, tcp_port] = ports::free_addresses();
        let tcp_services = format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: tcp}}, \
             data: {{'{}': 'default/web:80'}}}}",
            tcp_port.port()
        );

        let gateway = Setup::new()
            .workers(1)
            .manifest(bundle(&authority.pem(), "") + STRICT)
            .manifest(secret("mesh", &authority.workload(GATEWAY).issue()))
            .manifest(secret("edge", &authority.workload(EDGE).issue()))
            .manifest(tcp_services)
            .named("pod.yaml", &ambient_pod(pod.address))
            .named("service.yaml", &service("web", &[pod.address]))
            .named("ingress.yaml", &ingress().yaml())
            .setting(&format!("mesh-port: {}", mesh_port.port()))
            .setting(&format!("hbone-port: {}", hbone_port.port()))
            .setting("hbone-certificate: default/mesh")
            .setting("tcp-services-configmap: default/tcp")
            .setting(settings)
            .start();
        Self {
            gateway,
            pod,
            authority,
            mesh_port,
            hbone_port,
            tcp_port,
        }
    }

    fn apply(&self, file: &str, yaml: &str) {
        self.gateway
            .until_applied(|| self.gateway.write(file, yaml));
    }

    fn browse(&self) -> Result<String, u16> {
        identity_at_pod(&mut self.gateway.client())
    }

    fn reports(&self, reason: &str) -> bool {
        self.gateway.reasons().iter().any(|found| found == reason)
    }

    fn command(&self, arguments: &[&str]) -> String {
        let admin = ["--admin", &self.gateway.admin.to_string()];
        let output = portcullis().args(arguments).args(admin).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    /// Checks that a browser and all reports agree.
    #[track_caller]
    fn assert_strict_closes(&self, is_closed: bool) {
        let expected = if is_closed { Err(403) } else { Ok(EDGE.into()) };
        assert_eq!(self.browse(), expected);
        assert_eq!(self.reports("PublicHostsClosed"), is_closed);
        for arguments in [&["explain", "http://a.example/"][..], &["problems"]] {
            eventually(&format!("{arguments:?}"), || {
                let text = self.command(arguments);
                if text.contains("STRICT mode blocks") == is_closed {
                    Ok(())
                } else {
                    Err(text)
                }
            });
        }
    }
}

fn ingress() -> Ingress {
    Ingress::new("a", "a.example").path("Prefix", "/", "web")
}

fn ambient_pod(address: SocketAddr) -> String {
    pod("web", &address.ip().to_string()).replace(
        "labels:",
        "annotations: {ambient.istio.io/redirection: enabled}, labels:",
    )
}

fn identity_at_pod(client: &mut Client) -> Result<String, u16> {
    let response = client.get("a.example", "/");
    match response.status {
        200 => Ok(response.text().to_string()),
        status => Err(status),
    }
}

fn principal(id: &str) -> &str {
    id.trim_start_matches("spiffe://")
}

#[test]
fn the_setting_opens_a_strict_pod_and_the_reports_name_it() {
    let site = Site::start("");
    site.assert_strict_closes(true);
    assert!(site.gateway.log().contains("set mesh-edge-certificate"));
    let problems = site.command(&["problems"]);
    assert!(
        problems.contains("with the mesh-edge-certificate setting"),
        "{problems}"
    );

    site.gateway.apply(WITH_EDGE);
    site.assert_strict_closes(false);
}

#[test]
fn policies_see_the_edge_identity_and_client_address() {
    let site = Site::start(WITH_EDGE);
    let from_loopback = "from: [{source: {ipBlocks: [127.0.0.1/32]}}]";
    for (policy, expected) in [
        (authorization("ALLOW", principal(EDGE)), Ok(EDGE.into())),
        (authorization("ALLOW", principal(GATEWAY)), Err(403)),
        (authorization("DENY", principal(EDGE)), Err(403)),
        (authorization_rule("DENY", from_loopback), Err(403)),
    ] {
        site.apply("policy.yaml", &policy);
        assert_eq!(site.browse(), expected, "{policy}");
    }
}

#[test]
fn only_mtls_to_a_same_namespace_pod_has_the_identity() {
    let site = Site::start(WITH_EDGE);
    let with_https = ingress().annotation("backend-protocol", "HTTPS");
    site.apply("ingress.yaml", &with_https.yaml());
    site.assert_strict_closes(true);
    site.apply("ingress.yaml", &ingress().yaml());
    site.assert_strict_closes(false);

    let foreign = ambient_pod(site.pod.address).replace("namespace: default", "namespace: other");
    site.apply("pod.yaml", &foreign);
    site.assert_strict_closes(true);

    site.apply("pod.yaml", &pod("web", &site.pod.address.ip().to_string()));
    site.assert_strict_closes(true);
    let with_mtls = ingress().own_annotation("backend-mtls", "true");
    site.apply("ingress.yaml", &with_mtls.yaml());
    assert_eq!(site.browse(), Ok(EDGE.into()));
    assert!(!site.reports("PublicHostsClosed"));
}

#[test]
fn mesh_clients_share_neither_identity_nor_connections() {
    let site = Site::start(WITH_EDGE);
    let web = site.authority.workload(WEB).issue();
    let at_mesh_port = || {
        let tcp = TcpStream::connect(site.mesh_port).unwrap();
        let wire = Wire::mutual(tcp, "a.example", &web.certificates_pem(), &web.key_pem).unwrap();
        identity_at_pod(&mut Client { wire })
    };
    let labels = format!("metadata: {{labels: {{{LABEL}}}, ");
    let labelled = service("web", &[site.pod.address]).replacen("metadata: {", &labels, 1);
    site.apply("service.yaml", &(labelled + WAYPOINT));
    let at_waypoint = || {
        let port = site.pod.runtime.block_on(async {
            let mut proxy = NodeProxy::connect(site.hbone_port, Some(&web))
                .await
                .unwrap();
            proxy.open("10.0.0.1:80").await.unwrap().into_port().await
        });
        identity_at_pod(&mut Client::plain(port))
    };

    for mtls in ["false", "true"] {
        let ingress = ingress().own_annotation("backend-mtls", mtls);
        site.apply("ingress.yaml", &ingress.yaml());
        for _ in 0..2 {
            assert_eq!(site.browse(), Ok(EDGE.into()));
            assert_eq!(at_mesh_port(), Ok(GATEWAY.into()));
            assert_eq!(at_waypoint(), Ok(GATEWAY.into()));
        }
        let mut anonymous = Client::tls(site.mesh_port, Some("a.example"));
        assert_eq!(identity_at_pod(&mut anonymous), Err(403));
    }
}

#[test]
fn mesh_and_edge_share_a_certificate_only_without_waypoint() {
    let site = Site::start("mesh-edge-certificate: default/mesh");
    assert_eq!(site.browse(), Ok(GATEWAY.into()));

    site.apply("waypoint.yaml", WAYPOINT);
    site.assert_strict_closes(true);
    assert!(site.reports("EdgeIdentityShared"));

    site.apply("waypoint.yaml", "# no waypoint\n");
    assert_eq!(site.browse(), Ok(GATEWAY.into()));
    assert!(!site.reports("EdgeIdentityShared") && !site.reports("PublicHostsClosed"));
}

#[test]
fn a_relayed_connection_closes_when_its_identity_is_replaced() {
    let site = Site::start(WITH_EDGE);
    let mut client = Client::plain(site.tcp_port);
    assert_eq!(identity_at_pod(&mut client), Ok(EDGE.into()));

    let replace = || site.gateway.set("mesh-edge-certificate: default/mesh");
    site.gateway.until_applied(replace);
    eventually("the closed connection", || {
        site.gateway
            .log()
            .contains("connection closed due to policy change")
    });
    assert!(!client.wire.fill().is_ok_and(|length| length > 0));
    assert_eq!(
        identity_at_pod(&mut Client::plain(site.tcp_port)),
        Ok(GATEWAY.into())
    );
}

#[test]
fn subrequests_and_health_checks_have_the_identity() {
    let site = Site::start(WITH_EDGE);
    let ingress = ingress()
        .annotation("auth-url", "http://web.default.svc.cluster.local/auth")
        .annotation("mirror-target", "http://web.default.svc.cluster.local/copy");
    let annotations = "metadata: {annotations: {portcullis.dev/health-check-path: /health}, ";
    let checked = service("web", &[site.pod.address]).replacen("metadata: {", annotations, 1);
    site.apply("service.yaml", &checked);
    site.apply("ingress.yaml", &ingress.yaml());

    assert_eq!(site.browse(), Ok(EDGE.into()));
    for path in ["/auth", "/copy", "/health"] {
        site.pod.waits_for(path, EDGE);
    }
}

#[test]
fn a_route_of_another_namespace_needs_subrequest_namespaces() {
    let site = Site::start(&format!("{WITH_EDGE}\nallow-snippet-annotations: true"));
    let to_pod = "http://web.default.svc.cluster.local";
    let passing = Ingress::new("pass", "pass.example")
        .path("Prefix", "/", "own")
        .annotation(
            "server-snippet",
            &format!("location /in {{ proxy_pass {to_pod}; }}"),
        );
    let asking = Ingress::new("ask", "ask.example")
        .path("Prefix", "/", "own")
        .annotation("auth-url", &format!("{to_pod}/auth"));
    let objects = passing.yaml() + &asking.yaml() + &service("own", &[site.pod.address]);
    site.apply(
        "other.yaml",
        &objects.replace("namespace: default", "namespace: other"),
    );
    let status = |host| site.gateway.client().get(host, "/in").status;

    assert_eq!(status("pass.example"), 403);
    assert_ne!(status("ask.example"), 200);
    assert!(site.pod.requests.lock().unwrap().is_empty());

    site.gateway.apply("subrequest-namespaces: default");
    assert_eq!(status("pass.example"), 200);
    status("ask.example");
    site.pod.waits_for("/auth", EDGE);
}
