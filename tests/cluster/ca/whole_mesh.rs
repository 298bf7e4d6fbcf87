//! `docs/waypoint.md` and `docs/mesh.md` in a cluster that already runs Istio, behind a load
//! balancer. The expected answers follow Istio's reference for its policies.
//!
//! The stand-ins for pods, ztunnel and kube-proxy allow everything, so each 403 is the gateway's.

use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener};
use std::process::Command;
use std::{env, thread};

use bytes::Bytes;
use portcullis_testing::certificates::PemPair;
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::wire::server_config;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

use super::installing::{install_chart, start_ca, start_gateway_with};
use super::waypoint::send;
use super::{ControlPlane, Gateway, identity};
use crate::chart::helm;
use crate::policies::{apply_crds, apply_policy};

const GUIDE: &str = include_str!("../../../docs/waypoint.md");
const VALUES: &str = "ca.enabled=true,mesh.enabled=true";
const BEHIND_BALANCER: &[(&str, &str)] = &[
    ("PORTCULLIS_USE_FORWARDED_HEADERS", "true"),
    ("PORTCULLIS_PROXY_REAL_IP_CIDR", "127.0.0.1/32"),
];
/// Every pod answers with a key authorization, as the solver must.
const ANSWER: &str = "HTTP/1.1 200 OK\r\nContent-Length: 49\r\n\r\ntoken.0123456789012345678901234567890123456789012";

const STRANGER: &str = "203.0.113.7";
const OFFICE: &str = "192.168.1.7";

/// The answers that no step may change.
const CONSTANT: [(&str, &str, &str, u16); 10] = [
    (STRANGER, "cart", "GET /", 200),
    (STRANGER, "cart", "DELETE /", 403),
    (STRANGER, "cart", "GET /admin", 403),
    (STRANGER, "wiki", "GET /", 403),
    (OFFICE, "wiki", "GET /", 200),
    (STRANGER, "wiki-by-service", "GET /", 403),
    (OFFICE, "wiki-by-service", "GET /", 200),
    (STRANGER, "blog", "GET /", 200),
    (STRANGER, "blog-by-service", "GET /", 200),
    (
        STRANGER,
        "web",
        "GET /.well-known/acme-challenge/token",
        200,
    ),
];

struct Mesh {
    plane: ControlPlane,
    runtime: Runtime,
    gateway: Gateway,
    hbone_port: u16,
    frontend: PemPair,
}

impl Mesh {
    /// Checks the constant answers, those of `web` to a visitor for `/` and `/admin`, and those to
    /// the frontend for GET and DELETE.
    #[track_caller]
    fn expect(&self, step: &str, to_visitor: [u16; 2], to_frontend: [u16; 2]) {
        let of_web = ["GET /", "GET /admin"].into_iter().zip(to_visitor);
        let of_web = of_web.map(|(request, status)| (STRANGER, "web", request, status));
        let service = self
            .plane
            .fields("mesh", "service", "web", "spec/clusterIP")
            + ":80";

        eventually(step, || {
            for (client, app, request, expected) in of_web.clone().chain(CONSTANT) {
                let head = format!(
                    "{request} HTTP/1.1\r\nHost: {app}.example\r\nX-Forwarded-For: {client}\r\n\r\n"
                );
                let response = Client::plain(self.gateway.http_address()).ask(head);
                if response.status != expected {
                    return Err(format!(
                        "{client}, {app}, {request}: {} {}",
                        response.status,
                        response.text()
                    ));
                }
            }
            for (request, expected) in ["GET /items/1", "DELETE /items/1"]
                .into_iter()
                .zip(to_frontend)
            {
                let answer =
                    self.runtime
                        .block_on(send(self.hbone_port, &self.frontend, &service, request));
                if !answer
                    .as_ref()
                    .is_some_and(|it| it.ends_with(&expected.to_string()))
                {
                    return Err(format!("frontend, {request}: {answer:?}"));
                }
            }
            Ok(())
        });
    }
}

fn serve_http(address: (IpAddr, u16)) {
    let listener = TcpListener::bind(address).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                while stream.read(&mut [0; 4096]).is_ok_and(|length| length > 0) {
                    let _ = stream.write_all(ANSWER.as_bytes());
                }
            });
        }
    });
}

async fn serve_tunnels(address: IpAddr, pair: PemPair) {
    let listener = tokio::net::TcpListener::bind((address, 15008))
        .await
        .unwrap();
    let tls = TlsAcceptor::from(server_config(&pair, &["h2"]));
    while let Ok((tcp, _)) = listener.accept().await {
        let stream = tls.accept(tcp).await.unwrap();
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(stream).await.unwrap();
            while let Some(Ok((connect, mut respond))) = connection.accept().await {
                let mut output = respond
                    .send_response(http::Response::new(()), false)
                    .unwrap();
                tokio::spawn(async move {
                    let mut input = connect.into_body();
                    while input.data().await.is_some_and(|data| data.is_ok()) {
                        let _ = output.send_data(Bytes::from(ANSWER), false);
                    }
                });
            }
        });
    }
}

/// Runs an app whose pod has `mark` where Istio expects it: as a label or as an annotation.
fn deploy(
    plane: &ControlPlane,
    (namespace, app): (&str, &str),
    address: IpAddr,
    mark: (&str, &str),
) {
    let metadata = json!({ "namespace": namespace, "name": app });
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": metadata,
        "spec": { "serviceAccountName": app, "containers": [{ "name": app, "image": app }] },
    });
    pod["metadata"]["labels"] = json!({ "app": app });
    let place = if mark.0 == "istio.io/dataplane-mode" {
        "labels"
    } else {
        "annotations"
    };
    pod["metadata"][place][mark.0] = mark.1.into();
    plane.create(&pod);
    let status = json!({ "status": { "phase": "Running", "podIP": address, "podIPs": [{ "ip": address }] } });
    plane.patch_status(namespace, "pod", app, &status.to_string());

    let service = plane.create(&json!({
        "apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": { "ports": [{ "name": "http", "port": 80, "targetPort": 8080 }] },
    }));
    plane.create(&json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": { "namespace": namespace, "name": app, "labels": { "kubernetes.io/service-name": app } },
        "endpoints": [{ "addresses": [address] }], "ports": [{ "name": "http", "port": 8080 }],
    }));
    serve_http((address, 8080));
    serve_http((
        service["spec"]["clusterIP"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap(),
        80,
    ));

    for (name, by_service) in [
        (app.to_owned(), "false"),
        (format!("{app}-by-service"), "true"),
    ] {
        let backend = json!({ "service": { "name": app, "port": { "number": 80 } } });
        let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
        plane.create(&json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": { "namespace": namespace, "name": name, "annotations": { "portcullis.dev/service-upstream": by_service } },
            "spec": { "ingressClassName": "portcullis", "rules": [{ "host": format!("{name}.example"), "http": { "paths": paths } }] },
        }));
    }
}

/// Each pod needs its own address, so the test runs itself again in a network of its own. Returns
/// whether this is that second run.
fn has_own_network() -> bool {
    const MARK: &str = "IN_OWN_NETWORK";
    if env::var_os(MARK).is_some() {
        return true;
    }

    let script = r#"ip link set lo up && ip route add local 10.0.0.0/8 dev lo && exec "$@""#;
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", script, "sh"])
        .arg(env::current_exe().unwrap())
        .args(["--ignored", "--exact", thread::current().name().unwrap()])
        .env(MARK, "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("ok. 1 passed"), "{text}");
    false
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn each_step_of_the_guides_closes_only_what_it_names() {
    if !has_own_network() {
        return;
    }

    let (helm, plane) = (helm(), ControlPlane::start_private());
    apply_crds(&plane);
    crate::gateway_api::apply_crds(&plane, &["gatewayclasses", "gateways"]);
    plane.namespace("mesh");
    plane.namespace("legacy");
    let sidecar = ("sidecar.istio.io/status", "{}");
    let web = [10, 1, 0, 1].into();
    deploy(
        &plane,
        ("mesh", "web"),
        web,
        ("ambient.istio.io/redirection", "enabled"),
    );
    deploy(
        &plane,
        ("mesh", "blog"),
        [10, 1, 0, 2].into(),
        ("istio.io/dataplane-mode", "none"),
    );
    deploy(
        &plane,
        ("mesh", "solver"),
        [10, 1, 0, 3].into(),
        ("owner", "cert-manager"),
    );
    deploy(&plane, ("legacy", "cart"), [10, 1, 0, 4].into(), sidecar);
    deploy(&plane, ("legacy", "wiki"), [10, 1, 0, 5].into(), sidecar);
    plane.apply(include_str!("whole_mesh.yaml"));

    install_chart(&helm, &plane, VALUES);
    let _ca = start_ca(&plane);
    let [frontend, of_web] = ["frontend", "web"].map(|account| {
        plane.account("mesh", account);
        identity(&plane, "mesh", account)
    });
    let runtime = Runtime::new().unwrap();
    runtime.spawn(serve_tunnels(web, of_web));
    let (gateway, _, hbone_port) = start_gateway_with(&plane, BEHIND_BALANCER);
    let mut mesh = Mesh {
        plane,
        runtime,
        gateway,
        hbone_port,
        frontend,
    };
    mesh.expect("the installation", [200, 200], [200, 200]);

    let mut steps = GUIDE
        .split("```")
        .filter_map(|block| block.strip_prefix("yaml\n"));
    mesh.plane.apply(steps.next().unwrap());
    mesh.plane.apply(steps.next().unwrap());
    let no_admin = "{ targetRefs: [{ group: '', kind: Service, name: web }], action: DENY, \
                    rules: [{ to: [{ operation: { paths: ['/admin*'] } }] }] }";
    apply_policy(
        &mesh.plane,
        "mesh",
        "AuthorizationPolicy",
        "no-admin",
        no_admin,
    );
    mesh.expect("the Gateway and its policies", [200, 403], [200, 200]);

    mesh.plane.kubectl(&[
        "label",
        "namespace",
        "mesh",
        "istio.io/use-waypoint=waypoint",
    ]);
    mesh.expect("the label", [200, 403], [200, 403]);

    apply_policy(
        &mesh.plane,
        "istio-system",
        "PeerAuthentication",
        "default",
        "{ mtls: { mode: STRICT } }",
    );
    mesh.expect("STRICT", [403, 403], [200, 403]);

    install_chart(
        &helm,
        &mesh.plane,
        &format!("{VALUES},mesh.edgeIdentity.enabled=true"),
    );
    (mesh.gateway, _, mesh.hbone_port) = start_gateway_with(&mesh.plane, BEHIND_BALANCER);
    mesh.expect("the edge identity", [200, 403], [200, 403]);

    apply_policy(
        &mesh.plane,
        "istio-system",
        "AuthorizationPolicy",
        "allow-nothing",
        "{}",
    );
    mesh.expect("deny-all", [403, 403], [403, 403]);

    mesh.plane.apply(steps.next().unwrap());
    mesh.expect("only from the waypoint", [403, 403], [200, 403]);
    assert_eq!(steps.next(), None);
}
