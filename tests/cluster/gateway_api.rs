//! The Gateway API with the standard channel's CRDs and the Helm chart's permissions. The
//! conformance suite in `e2e/gatewayapi` covers routing and conditions.

mod internal;

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::LazyLock;

use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use super::backend::Backend;
use super::certificates::Authority;
use super::chart::{helm, rendered};
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::rights::kubeconfig;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const PROGRAMMED: &str = "status/conditions/type=Programmed/reason";
const ALL_KINDS: &[&str] = &[""];
pub const HTTP_KINDS: &[&str] = &["gatewayclasses", "gateways", "httproutes"];

/// Creates the CRDs whose names start with one of `kinds`. The API server would take seconds to
/// compile the rules for all of them.
pub fn apply_crds(plane: &ControlPlane, kinds: &[&str]) {
    static CRDS: LazyLock<String> = LazyLock::new(|| {
        let crds = Command::new(format!("{ROOT}/e2e/gatewayapi/crds.sh"))
            .arg("standard")
            .output()
            .unwrap();
        assert!(
            crds.status.success(),
            "{}",
            String::from_utf8_lossy(&crds.stderr)
        );
        String::from_utf8(crds.stdout).unwrap()
    });
    let is_selected = |crd: &&str| {
        kinds
            .iter()
            .any(|kind| crd.contains(&format!("\n  name: {kind}")))
    };
    let crds = CRDS
        .split("\n---\n")
        .filter(is_selected)
        .collect::<Vec<_>>()
        .join("\n---\n");
    let created = plane.kubectl_with(&["create", "--validate=false", "-o=name", "-f", "-"], &crds);
    for name in created
        .lines()
        .filter_map(|line| line.strip_prefix("customresourcedefinition.apiextensions.k8s.io/"))
    {
        plane.expect_kind(name, "v1");
    }
}

/// Installs the CRDs, the chart with these settings, and the GatewayClass.
pub fn private_plane(kinds: &[&str], settings: &str) -> ControlPlane {
    let values = format!(
        "controller: {{config: {{{settings}}}, networkPolicy: {{enabled: true}}, admissionWebhooks: {{enabled: false}}}}"
    );
    plane_with_values(kinds, &values)
}

fn plane_with_values(kinds: &[&str], values: &str) -> ControlPlane {
    let (helm, plane) = (helm(), ControlPlane::start_private());
    apply_crds(&plane, kinds);
    plane.namespace("portcullis");
    plane.apply(&rendered(&helm, values));
    let class = object(
        "GatewayClass",
        "portcullis",
        "controllerName: portcullis.dev/gateway-controller",
    );
    plane.apply(&class);
    plane
}

/// Returns a manifest. `metadata` starts with the name; `metadata` and `spec` are the contents of
/// flow mappings.
pub fn object(kind: &str, metadata: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec: {{{spec}}}\n"
    )
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn each_gateway_gets_a_service_whose_ports_all_replicas_use() {
    let plane = private_plane(HTTP_KINDS, "gateway-addresses: service");
    let backends = ["one", "two"].map(|name| (name, Backend::start(name)));
    let http = "{name: http, protocol: HTTP, port: 80}";
    let gateway = |name, listeners: &str| {
        let spec = format!(
            "gatewayClassName: portcullis, infrastructure: {{labels: {{of: {name}}}}}, listeners: [{listeners}]"
        );
        object("Gateway", name, &spec)
    };
    for (name, backend) in &backends {
        let route = format!(
            "parentRefs: [{{name: {name}}}], rules: [{{backendRefs: [{{name: {name}, port: 80}}]}}]"
        );
        plane.apply(&backend.manifest("default", name));
        plane.apply(&(gateway(name, http) + &object("HTTPRoute", name, &route)));
    }
    // Target ports are random, so the replicas use addresses that no other test has.
    let start = |address| {
        let ports = portcullis_testing::ports::free();
        let flags = format!(
            "--source=kubernetes --workers=1 --configmap=portcullis/portcullis --publish-service=portcullis/portcullis \
             --bind-address={address} --http-port={} --https-port={} --admin-port={}",
            ports[0], ports[1], ports[2]
        );
        let replica = Gateway::start_with_exact_arguments(
            &kubeconfig(&plane, "portcullis"),
            &flags.split(' ').collect::<Vec<_>>(),
            ports,
        );
        replica.wait_until_ready();
        replica
    };
    let mut leader = start("127.81.0.1");
    plane.expect(
        "default",
        "gateway",
        "one",
        PROGRAMMED,
        "AddressNotAssigned",
    );
    let _follower = start("127.81.0.2");

    let service = |name| format!("?labelSelector=of={name}");
    let target = "items/0/spec/ports/port=80/targetPort";
    for (name, replica) in [("one", 1), ("one", 2), ("two", 1), ("two", 2)] {
        plane.expect(
            "portcullis",
            "service",
            &service(name),
            "items/*/spec/ports/*/name",
            "tcp-80",
        );
        let address = SocketAddr::from((
            [127, 81, 0, replica],
            plane
                .fields("portcullis", "service", &service(name), target)
                .parse()
                .unwrap(),
        ));
        eventually("the target port", || {
            TcpStream::connect(address).map_err(|error| error.to_string())
        });
        assert_eq!(Client::plain(address).get("a.example", "/").text(), name);
    }
    let selector = plane.fields("portcullis", "service", "portcullis", "spec/selector");
    plane.expect(
        "portcullis",
        "service",
        &service("one"),
        "items/0/spec/selector",
        &selector,
    );

    let (name, port) = (
        plane.fields(
            "portcullis",
            "service",
            &service("one"),
            "items/0/metadata/name",
        ),
        plane.fields("portcullis", "service", &service("one"), target),
    );
    plane.patch_status(
        "portcullis",
        "service",
        &name,
        r#"{"status":{"loadBalancer":{"ingress":[{"ip":"203.0.113.7"}]}}}"#,
    );
    leader.end();
    plane.apply(&gateway(
        "one",
        &format!("{http}, {{name: dns, protocol: UDP, port: 53}}"),
    ));
    plane.delete("default", "gateway", "two");
    plane.expect(
        "default",
        "gateway",
        "one",
        &format!("{PROGRAMMED} status/addresses/*/value"),
        "Programmed 203.0.113.7",
    );
    plane.expect(
        "portcullis",
        "service",
        &service("one"),
        "items/0/spec/ports/*/name",
        "tcp-80 udp-53",
    );
    assert_eq!(
        plane.fields("portcullis", "service", &service("one"), target),
        port,
        "the next leader keeps the port"
    );
    plane.expect(
        "portcullis",
        "service",
        &service("two"),
        "items/*/metadata/name",
        "",
    );
}

/// The test acts as cert-manager: it creates a solver's HTTPRoute, then the Secret.
#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn listeners_get_their_certificates_through_http01_challenges() {
    let plane = private_plane(ALL_KINDS, "gateway-ports: '5432, 53:5353/udp'");
    plane.expect(
        "portcullis",
        "service",
        "portcullis",
        "spec/ports/*/targetPort",
        "http https 5432 5353",
    );
    let (web, solver, authority) = (
        Backend::start("web"),
        Backend::start("solver"),
        Authority::new(),
    );
    plane.apply(&web.manifest("default", "web"));
    plane.apply(&solver.manifest("default", "solver"));
    let annotated = |name| format!("{name}, annotations: {{cert-manager.io/cluster-issuer: acme}}");
    let https = |name| {
        format!(
            "{{name: https, protocol: HTTPS, port: 443, hostname: {name}.example, tls: {{certificateRefs: [{{name: {name}}}]}}}}"
        )
    };
    let edge = format!(
        "gatewayClassName: portcullis, allowedListeners: {{namespaces: {{from: Same}}}},
         listeners: [{{name: http, protocol: HTTP, port: 80}}, {}]",
        https("edge")
    );
    let team = format!("parentRef: {{name: edge}}, listeners: [{}]", https("team"));
    let site = "parentRefs: [{name: edge}, {kind: ListenerSet, name: team}], rules: [{backendRefs: [{name: web, port: 80}]}]";
    plane.apply(
        &(object("Gateway", &annotated("edge"), &edge)
            + &object("ListenerSet", &annotated("team"), &team)),
    );
    plane.apply(&object(
        "HTTPRoute",
        "web, annotations: {portcullis.dev/ssl-redirect: 'true'}",
        site,
    ));
    let gateway = Gateway::start(
        &kubeconfig(&plane, "portcullis"),
        &["--publish-status-address=lb.example"],
    );

    let listener = "status/listeners/name=https/conditions/type=Programmed/status";
    for (kind, name) in [("gateway", "edge"), ("listenerset", "team")] {
        let (host, path) = (
            format!("{name}.example"),
            "/.well-known/acme-challenge/token",
        );
        plane.expect("default", kind, name, listener, "False");
        let challenge = format!(
            "parentRefs: [{{name: edge}}], hostnames: [{host}],
             rules: [{{matches: [{{path: {{type: Exact, value: {path}}}}}], backendRefs: [{{name: solver, port: 80}}]}}]"
        );
        plane.apply(&object("HTTPRoute", name, &challenge));
        plane.expect(
            "default",
            "httproute",
            name,
            "status/parents/0/conditions/*/status",
            "True True",
        );
        assert_eq!(gateway.http_path(&host, path).unwrap().body, "solver");
        gateway.expect_http(&host, 308);
        let pair = authority.issue(&host);
        plane.apply(&pair.manifest("default", name));
        gateway.expect_https(&authority, &host, &pair.certificate);
        plane.expect("default", kind, name, listener, "True");
    }
    plane.expect(
        "default",
        "gateway",
        "edge",
        "status/attachedListenerSets status/addresses/*/value",
        "1 lb.example",
    );
    plane.expect(
        "",
        "gatewayclass",
        "portcullis",
        "status/supportedFeatures/0/name",
        "BackendTLSPolicy",
    );

    let astray = "astray, namespace: portcullis";
    plane.apply(&object("HTTPRoute", astray, "parentRefs: [{name: edge}]"));
    eventually("a warning about the omitted namespace", || {
        gateway.reasons("portcullis", "astray") == ["ParentNotServed"]
    });

    let route = "hostnames: [typo.example], parentRefs: [{name: egde}]";
    plane.apply(&object("HTTPRoute", "typo, namespace: default", route));
    eventually("a warning about the misspelled Gateway", || {
        gateway.reasons("default", "typo") == ["ParentNotServed"]
    });

    let listeners = "listeners: [{name: http, port: 80, protocol: HTTP}]";
    let classless = format!("gatewayClassName: portculis, {listeners}");
    plane.apply(&object("Gateway", "side, namespace: default", &classless));
    let route = "parentRefs: [{name: side}]";
    plane.apply(&object("HTTPRoute", "side, namespace: default", route));
    eventually("a warning about the misspelled class", || {
        gateway.reasons("default", "side") == ["ParentNotServed"]
    });

    plane.expect("default", "listenerset", "team", PROGRAMMED, "Programmed");
    plane.delete("default", "gateway", "edge");
    plane.expect("default", "listenerset", "team", PROGRAMMED, "Pending");
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn the_api_server_accepts_converted_ingresses() {
    let plane = ControlPlane::start_private();
    apply_crds(&plane, ALL_KINDS);
    let mut command = Command::new(env!("CARGO_BIN_EXE_portcullis"));
    command.args([
        "migrate",
        "--to",
        "gateway-api",
        &format!("{ROOT}/tests/ingress-nginx/ingresses.yaml"),
    ]);
    let converted = String::from_utf8(command.output().unwrap().stdout).unwrap();
    let objects: Vec<Value> = serde_saphyr::from_multiple(&converted).unwrap();
    assert!(objects.len() > 30, "{converted}");
    let namespaces = objects.iter().map(|object| {
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": object["metadata"]["namespace"] } }).to_string()
    });
    namespaces.for_each(|namespace| plane.apply(&namespace));
    plane.kubectl_with(&["create", "--validate=strict", "-f", "-"], &converted);
}
