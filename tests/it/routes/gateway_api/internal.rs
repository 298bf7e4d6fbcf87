//! Gateways that request their own load balancer, while the default shared address is in use.

use super::*;

const INTERNAL: &str = "infrastructure: {annotations: {cloud.example/scheme: internal}},";
const AWS_SCHEME: &str = "service.beta.kubernetes.io/aws-load-balancer-scheme";

fn class() -> String {
    let spec = "controllerName: portcullis.dev/gateway-controller";
    object("GatewayClass", "portcullis", spec)
}

/// Returns a Gateway created in `year`, whose listener has no hostname, and its route for
/// `NAME.example`.
fn site(name: &str, year: u16, fields: &str) -> String {
    let metadata = format!("{name}, creationTimestamp: '{year}-01-01T00:00:00Z'");
    let gateway = format!(
        "gatewayClassName: portcullis, {fields} listeners: [{{name: http, protocol: HTTP, port: 80}}]"
    );
    let route = format!(
        "parentRefs: [{{name: {name}}}], hostnames: [{name}.example], \
         rules: [{{backendRefs: [{{name: web, port: 80}}]}}]"
    );
    object("Gateway", &metadata, &gateway) + &object("HTTPRoute", name, &route)
}

/// Returns a [`site`] named `staff` whose Gateway has one annotation of its own.
fn annotated_site(annotation: &str, fields: &str) -> String {
    let metadata = format!("annotations: {{{annotation}}}, creationTimestamp");
    site("staff", 2020, fields).replacen("creationTimestamp", &metadata, 1)
}

fn start(setup: Setup, web: &Backend, sites: &str) -> Gateway {
    setup
        .service("web", &[web.address()])
        .manifest(class())
        .ingress(&Ingress::new("blog", "blog.example").path("Prefix", "/", "web"))
        .named("sites.yaml", sites)
        .start()
}

fn is_served(gateway: &Gateway, name: &str) -> bool {
    get(&mut gateway.client(), &format!("{name}.example"), "/") == "200 web"
}

fn assert_reported(gateway: &Gateway, text: &str) {
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(diagnostics.contains(text), "{diagnostics}");
}

#[test]
fn a_gateway_for_another_load_balancer_is_closed() {
    let web = backend("web");
    for (fields, field) in [
        (INTERNAL, "spec.infrastructure.annotations"),
        (
            "infrastructure: {labels: {pool: office}},",
            "spec.infrastructure.labels",
        ),
    ] {
        let gateway = start(Setup::new(), &web, &site("staff", 2020, fields));
        assert!(!is_served(&gateway, "staff"), "{fields}");
        assert!(is_served(&gateway, "blog"), "{fields}");
        assert_reported(&gateway, field);
        assert_reported(&gateway, "gateway-addresses: service");
    }
}

/// The newer Gateway could be the internal one.
#[test]
fn a_closed_gateway_does_not_yield_its_listener() {
    let web = backend("web");
    let public = "infrastructure: {annotations: {cloud.example/scheme: public}},";
    let sites = site("shop", 2020, public) + &site("staff", 2021, "");
    let gateway = start(Setup::new(), &web, &sites);
    assert!(!is_served(&gateway, "staff"));
    assert_reported(&gateway, "gateway-addresses: service");
}

#[test]
fn descriptive_metadata_is_only_reported() {
    let web = backend("web");
    let fields = "infrastructure: {labels: {app.kubernetes.io/part-of: shop}, annotations: \
                  {owner: ann, external-dns.alpha.kubernetes.io/hostname: shop.example}},";
    let gateway = start(Setup::new(), &web, &site("shop", 2020, fields));
    assert!(is_served(&gateway, "shop"));
    assert_reported(&gateway, "gateway-addresses: service");
}

#[test]
fn gateway_is_served_while_the_shared_service_matches() {
    let web = backend("web");
    let published = |scheme: &str| {
        format!(
            "apiVersion: v1\nkind: Service\n\
             metadata: {{name: edge, annotations: {{cloud.example/scheme: {scheme}}}}}\n\
             spec: {{ports: [{{port: 80}}]}}\n"
        )
    };
    let setup = Setup::new()
        .setting("publish-service: default/edge")
        .named("published.yaml", &published("internal"));
    let gateway = start(setup, &web, &site("staff", 2020, INTERNAL));
    assert!(is_served(&gateway, "staff"));

    gateway.write("published.yaml", &published("public"));
    eventually("the Gateway closes", || !is_served(&gateway, "staff"));
    gateway.write("published.yaml", &published("internal"));
    eventually("the Gateway opens", || is_served(&gateway, "staff"));
}

#[test]
fn unrequested_machine_address_is_reported() {
    let web = backend("web");
    let setup = Setup::new().setting("gateway-addresses: 127.80.9.0/30");
    let [port] = ports::free();
    let sites = site("staff", 2020, INTERNAL).replacen("port: 80", &format!("port: {port}"), 1);
    let gateway = start(setup, &web, &sites);
    assert_reported(&gateway, "name its address in spec.addresses");
}

#[test]
fn own_annotations_close_a_gateway_only_if_they_request_an_internal_load_balancer() {
    let web = backend("web");
    let gateway = start(Setup::new(), &web, &site("staff", 2020, ""));
    for (internal, look_alike) in [
        (
            "service.beta.kubernetes.io/aws-load-balancer-scheme: internal",
            "service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing",
        ),
        (
            "service.beta.kubernetes.io/azure-load-balancer-internal: 'true'",
            "service.beta.kubernetes.io/azure-load-balancer-internal: 'false'",
        ),
        (
            "service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8",
            "service.beta.kubernetes.io/load-balancer-source-ranges: 0.0.0.0/0",
        ),
        (
            "networking.gke.io/load-balancer-type: Internal",
            "cert-manager.io/cluster-issuer: internal, meta.helm.sh/release-name: internal",
        ),
        (
            "networking.istio.io/service-type: ClusterIP",
            "external-dns.alpha.kubernetes.io/access: private, argocd.argoproj.io/sync-wave: '1'",
        ),
        (
            "service.beta.kubernetes.io/oci-load-balancer-internal: 'true'",
            "service.beta.kubernetes.io/aws-load-balancer-type: nlb",
        ),
        (
            "metallb.io/address-pool: office",
            "kubectl.kubernetes.io/last-applied-configuration: 'metallb.io/address-pool: office'",
        ),
    ] {
        gateway.write("sites.yaml", &annotated_site(internal, ""));
        eventually(internal, || !is_served(&gateway, "staff"));
        assert!(is_served(&gateway, "blog"), "{internal}");

        gateway.write("sites.yaml", &annotated_site(look_alike, ""));
        eventually(look_alike, || is_served(&gateway, "staff"));
    }
}

#[test]
fn own_annotation_is_served_while_the_shared_service_has_it() {
    let web = backend("web");
    let published = |scheme: &str| {
        format!(
            "apiVersion: v1\nkind: Service\n\
             metadata: {{name: edge, annotations: {{{AWS_SCHEME}: {scheme}}}}}\n\
             spec: {{ports: [{{port: 80}}]}}\n"
        )
    };
    let setup = Setup::new()
        .setting("publish-service: default/edge")
        .named("published.yaml", &published("internal"));
    let sites = annotated_site(&format!("{AWS_SCHEME}: internal"), "");
    let gateway = start(setup, &web, &sites);
    assert!(is_served(&gateway, "staff"));

    gateway.write("published.yaml", &published("internet-facing"));
    eventually("the Gateway closes", || !is_served(&gateway, "staff"));
    assert_reported(&gateway, "in metadata.annotations");
}

#[test]
fn internal_gateway_needs_a_named_machine_address() {
    let web = backend("web");
    let [port] = ports::free();
    let on_port = |sites: String| sites.replacen("port: 80", &format!("port: {port}"), 1);
    let internal = format!("{AWS_SCHEME}: internal");
    let named = annotated_site(&internal, "addresses: [{value: 127.80.10.1}],");
    let named = on_port(named);

    let setup = Setup::new().setting("gateway-addresses: 127.80.10.1");
    let gateway = start(setup, &web, &named);
    let address = std::net::SocketAddr::from(([127, 80, 10, 1], port));
    let is_served = || {
        std::net::TcpStream::connect(address).is_ok()
            && get(&mut Client::plain(address), "staff.example", "/") == "200 web"
    };
    eventually("the Gateway opens", is_served);

    let infrastructure = format!("infrastructure: {{annotations: {{{internal}}}}},");
    for unnamed in [
        annotated_site(&internal, ""),
        site("staff", 2020, &infrastructure),
    ] {
        gateway.write("sites.yaml", &on_port(unnamed));
        eventually("the Gateway is reported", || {
            gateway
                .admin("/api/v1/diagnostics")
                .contains("which could be public")
        });
        eventually("the Gateway closes", || !is_served());

        gateway.write("sites.yaml", &named);
        eventually("the Gateway opens", is_served);
    }
}
