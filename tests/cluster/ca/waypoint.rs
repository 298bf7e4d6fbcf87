//! The steps in `docs/waypoint.md`, with the chart's CA and permissions. Neither istiod nor ztunnel
//! runs: the test checks the status that istiod reads, and opens the tunnels itself.

use std::net::Ipv4Addr;

use portcullis_testing::certificates::PemPair;
use portcullis_testing::eventually;
use portcullis_testing::hbone::NodeProxy;

use super::installing::{install_chart, start_ca, start_gateway};
use super::{ControlPlane, identity};
use crate::backend::Backend;
use crate::chart::helm;
use crate::policies::{apply_crds, apply_pod};

const PAGE: &str = include_str!("../../../docs/waypoint.md");
const STATUS: &str = "status/conditions/type=Programmed/reason status/addresses/*/value";

fn expect(expected: &str, actual: impl Fn() -> String) {
    eventually(expected, || match actual() {
        actual if actual == expected => Ok(()),
        actual => Err(actual),
    });
}

/// Returns the start of the response, or the status of a refused tunnel.
pub async fn send(port: u16, pair: &PemPair, service: &str, request: &str) -> Option<String> {
    let mut proxy = NodeProxy::connect((Ipv4Addr::LOCALHOST, port).into(), Some(pair))
        .await
        .ok()?;
    let mut tunnel = proxy.open(service).await.ok()?;
    if tunnel.status != 200 {
        return Some(tunnel.status.to_string());
    }
    tunnel
        .send(format!("{request} HTTP/1.1\r\nHost: web\r\n\r\n").as_bytes())
        .await;
    String::from_utf8(tunnel.receive("HTTP/1.1 200".len()).await.ok()?).ok()
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn a_gateway_and_a_label_make_a_waypoint() {
    let (helm, plane) = (helm(), ControlPlane::start_private());
    apply_crds(&plane);
    crate::gateway_api::apply_crds(&plane, &["gatewayclasses", "gateways"]);
    install_chart(&helm, &plane, "ca.enabled=true,mesh.enabled=true");
    let _ca = start_ca(&plane);
    let (_gateway, _, port) = start_gateway(&plane);
    plane.namespace("mesh");
    let [frontend, web] = ["frontend", "web"].map(|account| {
        plane.account("mesh", account);
        identity(&plane, "mesh", account)
    });
    let backend = Backend::start("web");
    plane.apply(&backend.manifest("mesh", "web"));
    apply_pod(&plane, "mesh", "", backend.address());

    for manifest in PAGE
        .split("```")
        .filter_map(|block| block.strip_prefix("yaml\n"))
    {
        plane.apply(manifest);
    }
    plane.kubectl(&[
        "label",
        "namespace",
        "mesh",
        "istio.io/use-waypoint=waypoint",
    ]);
    let address = plane.fields("portcullis", "service", "portcullis-mesh", "spec/clusterIP");
    plane.expect(
        "mesh",
        "gateway",
        "waypoint",
        STATUS,
        &format!("Programmed {address}"),
    );
    plane.expect(
        "",
        "gatewayclass",
        "portcullis-waypoint",
        "status/conditions/0/status",
        "True",
    );

    let service = plane.fields("mesh", "service", "web", "spec/clusterIP") + ":80";
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let answer = |pair, request| {
        runtime
            .block_on(send(port, pair, &service, request))
            .unwrap_or_default()
    };
    expect("HTTP/1.1 403", || answer(&frontend, "DELETE /items/1"));
    expect("HTTP/1.1 200", || answer(&frontend, "GET /items/1"));
    expect("HTTP/1.1 403", || answer(&web, "GET /items/1"));

    plane.kubectl(&[
        "-n",
        "mesh",
        "label",
        "gateway",
        "waypoint",
        "istio.io/waypoint-for=workload",
    ]);
    plane.expect("mesh", "gateway", "waypoint", STATUS, "Invalid");
    expect("401", || answer(&frontend, "GET /items/1"));
}
