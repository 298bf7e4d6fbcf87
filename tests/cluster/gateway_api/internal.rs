//! An internal and an external Gateway, as users write them for other implementations.

use super::*;

const HTTP: &str = "{name: http, protocol: HTTP, port: 80}";

/// Returns the first YAML block in the guide.
fn values_of_the_guide() -> &'static str {
    let guide = include_str!("../../../docs/gateway-api.md");
    let (_, rest) = guide.split_once("```yaml\n").unwrap();
    rest.split_once("```").unwrap().0
}

/// Returns a Gateway, and its route for `NAME.example`.
fn site(name: &str, fields: &str) -> String {
    let route = format!(
        "parentRefs: [{{name: {name}}}], hostnames: [{name}.example], \
         rules: [{{backendRefs: [{{name: web, port: 80}}]}}]"
    );
    let gateway = format!("gatewayClassName: portcullis, {fields}");
    object("Gateway", name, &gateway) + &object("HTTPRoute", name, &route)
}

fn apply_sites(plane: &ControlPlane, web: &Backend) {
    let internal = format!(
        "infrastructure: {{labels: {{pool: office}}, annotations: {{cloud.example/scheme: internal}}}}, \
         listeners: [{HTTP}, {{name: admin, protocol: HTTP, port: 8081}}]"
    );
    let external = format!(
        "infrastructure: {{labels: {{pool: public}}}}, listeners: [{HTTP}], \
         addresses: [{{value: 203.0.113.7}}, {{value: '2001:DB8::7'}}]"
    );
    plane.apply(&web.manifest("default", "web"));
    plane.apply(&(site("staff", &internal) + &site("shop", &external)));
}

/// Returns the replica, and its shared HTTP port. Target ports are random, so `address` must be one
/// that no other test has.
fn start(plane: &ControlPlane, address: [u8; 4]) -> (Gateway, SocketAddr) {
    let ports = portcullis_testing::ports::free();
    let shared = SocketAddr::from((address, ports[0]));
    let flags = format!(
        "--source=kubernetes --workers=1 --configmap=portcullis/portcullis --publish-service=portcullis/portcullis \
         --bind-address={} --http-port={} --https-port={} --admin-port={}",
        shared.ip(),
        ports[0],
        ports[1],
        ports[2]
    );
    let flags: Vec<_> = flags.split(' ').collect();
    let replica =
        Gateway::start_with_exact_arguments(&kubeconfig(plane, "portcullis"), &flags, ports);
    replica.wait_until_ready();
    (replica, shared)
}

fn is_served(address: SocketAddr, name: &str) -> bool {
    let host = format!("{name}.example");
    TcpStream::connect(address).is_ok() && Client::plain(address).get(&host, "/").text() == "web"
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn guide_values_separate_internal_and_external_gateways() {
    let plane = plane_with_values(HTTP_KINDS, values_of_the_guide());
    let web = Backend::start("web");
    apply_sites(&plane, &web);
    let (_replica, shared) = start(&plane, [127, 81, 1, 1]);

    let [office, public] = ["office", "public"].map(|pool| format!("?labelSelector=pool={pool}"));
    let expect = |service, path, value| plane.expect("portcullis", "service", service, path, value);
    let field = |service, path: &str| plane.fields("portcullis", "service", service, path);
    expect(&office, "items/*/spec/ports/*/name", "tcp-80 tcp-8081");
    expect(&public, "items/*/spec/loadBalancerIP", "203.0.113.7");
    assert!(field(&office, "items/0/metadata/annotations").contains("cloud.example/scheme"));

    for (service, port, own, other) in [
        (&office, 80, "staff", "shop"),
        (&office, 8081, "staff", "shop"),
        (&public, 80, "shop", "staff"),
    ] {
        let path = format!("items/0/spec/ports/port={port}/targetPort");
        let target = SocketAddr::new(shared.ip(), field(service, &path).parse().unwrap());
        eventually("the Gateway's own host", || is_served(target, own));
        assert!(!is_served(target, other) && !is_served(shared, own));
    }

    plane.patch_status(
        "portcullis",
        "service",
        &field(&public, "items/0/metadata/name"),
        r#"{"status":{"loadBalancer":{"ingress":[{"ip":"203.0.113.7"},{"ip":"2001:db8::7"}]}}}"#,
    );
    plane.expect("default", "gateway", "shop", PROGRAMMED, "Programmed");
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn other_values_expose_neither_gateway() {
    let plane = private_plane(HTTP_KINDS, "");
    let web = Backend::start("web");
    apply_sites(&plane, &web);
    let listener = "listeners: [{name: http, protocol: HTTP, port: 80, hostname: blog.example}]";
    plane.apply(&site("blog", listener));
    let (_replica, shared) = start(&plane, [127, 81, 1, 2]);

    let accepted = "status/listeners/name=http/conditions/type=Accepted/reason";
    plane.expect("default", "gateway", "staff", accepted, "AddressNotUsable");
    plane.expect("default", "gateway", "shop", PROGRAMMED, "AddressNotUsable");
    for name in ["staff", "shop"] {
        let status = plane.fields("default", "gateway", name, "status");
        assert!(status.contains("gateway-addresses: service"), "{status}");
        assert!(!is_served(shared, name));
    }
    assert!(is_served(shared, "blog"));

    let slip = r#"{"data":{"gateway-addresses":"services"}}"#;
    let patch = ["-n=portcullis", "patch", "configmap/portcullis", "-p", slip];
    plane.kubectl_with(&patch, "");
    plane.expect(
        "default",
        "gateway",
        "blog",
        PROGRAMMED,
        "AddressNotAssigned",
    );
    assert!(!is_served(shared, "blog"));
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn own_annotations_never_give_a_gateway_a_public_load_balancer() {
    let plane = plane_with_values(HTTP_KINDS, values_of_the_guide());
    let limit = r#"{"spec":{"loadBalancerSourceRanges":["10.0.0.0/8","192.0.2.0/24"]}}"#;
    let patch = ["-n=portcullis", "patch", "service/portcullis", "-p", limit];
    plane.kubectl_with(&patch, "");
    let (_replica, _) = start(&plane, [127, 81, 1, 3]);

    let service = "?labelSelector=pool=office";
    let expect = |path, value| plane.expect("portcullis", "service", service, path, value);
    let annotate = |annotations: &str| {
        let metadata = format!("staff, annotations: {{{annotations}}}");
        let spec = format!(
            "gatewayClassName: portcullis, infrastructure: {{labels: {{pool: office}}}}, \
             listeners: [{HTTP}]"
        );
        plane.apply(&object("Gateway", &metadata, &spec));
    };
    let (kind, ranges) = (
        "items/0/spec/type",
        "items/0/spec/loadBalancerSourceRanges/*",
    );
    let prefix = "service.beta.kubernetes.io";

    annotate(&format!(
        "{prefix}/aws-load-balancer-scheme: internal, {prefix}/aws-load-balancer-type: external, \
         argocd.argoproj.io/tracking-id: shop"
    ));
    expect(ranges, "10.0.0.0/8 192.0.2.0/24");
    let copied = "items/0/metadata/annotations";
    let copied = plane.fields("portcullis", "service", service, copied);
    assert!(copied.contains("aws-load-balancer-scheme"), "{copied}");
    assert!(copied.contains("aws-load-balancer-type"), "{copied}");
    assert!(!copied.contains("argocd"), "{copied}");

    annotate(&format!(
        "{prefix}/load-balancer-source-ranges: '10.1.0.0/16, 192.0.0.0/16, 203.0.113.0/24'"
    ));
    expect(ranges, "10.1.0.0/16 192.0.2.0/24");
    annotate(&format!(
        "{prefix}/load-balancer-source-ranges: 203.0.113.0/24"
    ));
    expect(kind, "ClusterIP");

    for name in ["LoadBalancer", "NodePort", "ClusterIP"] {
        annotate(&format!("networking.istio.io/service-type: {name}"));
        expect(kind, name);
    }
    plane.expect("default", "gateway", "staff", PROGRAMMED, "Programmed");
}
