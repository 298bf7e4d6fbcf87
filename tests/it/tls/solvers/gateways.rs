//! Solvers on Gateway listeners.

use std::net::{SocketAddr, TcpStream};

use portcullis_testing::client::Client;
use portcullis_testing::ports;

use super::*;
use crate::fixtures::manifests::endpoint_slice;

const HTTP: &str = "name: http, protocol: HTTP, port: 80";
const HTTPS: &str = "name: https, protocol: HTTPS, port: 443";
const FROM_ALL: &str = "allowedRoutes: {namespaces: {from: All}}";
const TO_WEB: &str = "backendRefs: [{name: web, port: 80}]";
const TO_HTTPS: &str = "filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]";

fn object(kind: &str, metadata: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\n\
         metadata: {{namespace: default, name: {metadata}}}\nspec: {{{spec}}}\n"
    )
}

/// Returns Gateway `edge` with its class.
fn edge(annotations: &str, listeners: &str) -> String {
    let controller = "controllerName: portcullis.dev/gateway-controller";
    let class = object("GatewayClass", "portcullis", controller);
    let metadata = format!("edge, annotations: {{{annotations}}}");
    let spec = format!("gatewayClassName: portcullis, listeners: [{listeners}]");
    class + &object("Gateway", &metadata, &spec)
}

/// Returns an HTTPRoute on one of `edge`'s listeners. [`of_tenant`] does not change its parent.
fn route(metadata: &str, listener: &str, hosts: &str, rule: &str) -> String {
    let parent = format!("{{name: edge, namespace: 'default', sectionName: {listener}}}");
    let spec = format!("parentRefs: [{parent}], hostnames: [{hosts}], rules: [{{{rule}}}]");
    object("HTTPRoute", metadata, &spec)
}

/// Returns the HTTPRoute that cert-manager creates for a challenge.
fn solver_route(name: &str, listener: &str, host: &str) -> String {
    let backend = "{group: '', kind: Service, name: solver, port: 80, weight: 1}";
    let rule =
        format!("matches: [{{path: {{type: Exact, value: {PATH}}}}}], backendRefs: [{backend}]");
    route(&format!("{name}, {LABELS}"), listener, host, &rule)
}

#[test]
fn a_challenge_passes_the_guards_of_gateway_and_listener() {
    let switch = "portcullis.dev/apply-to-routes: 'true'";
    let filter = "filters: {requests: [{type: ExternalAuth, externalAuth: \
                  {protocol: HTTP, backendRef: {name: empty, port: 80}}}]}";
    let cases = [
        (
            format!("{switch}, portcullis.dev/auth-secret: users"),
            "",
            "401",
        ),
        (
            format!("{switch}, portcullis.dev/allowlist-source-range: 192.0.2.0/24"),
            "",
            "403",
        ),
        (String::new(), filter, "500"),
    ];

    for (annotations, filter, denial) in cases {
        let pods = Pods::new();
        let gateway = pods
            .setup()
            .service("empty", &[])
            .manifest(edge(
                &annotations,
                &format!("{{{HTTP}, {FROM_ALL}, {filter}}}"),
            ))
            .manifest(route("site", "http", "", TO_WEB))
            .manifest(of_tenant(&solver_route("route", "http", HOST)))
            .manifest(of_tenant(&solver("ingress", "b.example")))
            .start();

        for host in [HOST, "b.example"] {
            assert_eq!(get(&gateway, host, PATH), KEY, "{host}");
            assert_eq!(get(&gateway, host, "/"), denial, "{host}");
            assert_eq!(get(&gateway, host, &format!("{PATH}?a")), denial, "{host}");
        }
        assert_eq!(pods.solver.requests().len(), 2);
    }
}

#[test]
fn a_solver_route_takes_no_host_from_routes_or_ingresses() {
    let pods = Pods::new();
    let snippet = "wild, annotations: {portcullis.dev/server-snippet: 'deny all;'}";
    let gateway = pods
        .setup()
        .manifest(edge("", &format!("{{{HTTP}}}")))
        .manifest(route(snippet, "http", "'*.routes.test'", TO_WEB))
        .ingress(&site("exact", HOST))
        .ingress(&site("wild", "*.ingress.test"))
        .ingress(&Ingress::hostless("any").path("Prefix", "/", "web"))
        .start();
    let before = problems(&gateway);

    let hosts = [
        (HOST, "web"),
        ("b.ingress.test", "web"),
        ("c.example", "web"),
        ("d.routes.test", "403"),
    ];
    let solvers = hosts.map(|(host, _)| solver_route(host, "http", host));
    gateway.write("solvers.yaml", &solvers.concat());
    wait_for_challenge(&gateway, HOST, true);
    for (host, other) in hosts {
        assert_eq!(get(&gateway, host, PATH), KEY, "{host}");
        assert_eq!(get(&gateway, host, "/cart"), other, "{host}");
    }
    assert_eq!(problems(&gateway), before);

    std::fs::remove_file(gateway.path("manifests/solvers.yaml")).unwrap();
    wait_for_challenge(&gateway, HOST, false);
}

#[test]
fn a_solver_route_is_reported_until_its_pod_is_ready() {
    let pods = Pods::new();
    let gateway = Setup::new()
        .manifest(edge("", &format!("{{{HTTP}}}")))
        .manifest(solver_route("route", "http", HOST))
        .service("solver", &[])
        .start();
    assert_problem(&gateway, "route ChallengeBlocked", "no ready endpoint");

    let slice = endpoint_slice("solver", 0, pods.solver.address(), "{ready: true}");
    gateway.write("slice.yaml", &slice);
    wait_for_challenge(&gateway, HOST, true);
    eventually("the warning ends", || problems(&gateway).is_empty());
}

#[test]
fn a_labelled_route_with_a_filter_passes_no_guard() {
    let pods = Pods::new();
    let rewrite = "filters: [{type: URLRewrite, urlRewrite: \
                   {path: {type: ReplaceFullPath, replaceFullPath: /admin}}}], backendRefs";
    let guard = "portcullis.dev/apply-to-routes: 'true', portcullis.dev/auth-secret: users";
    let gateway = pods
        .setup()
        .manifest(edge(guard, &format!("{{{HTTP}}}")))
        .manifest(solver_route("route", "http", HOST).replace("backendRefs", rewrite))
        .start();

    assert_eq!(get(&gateway, HOST, PATH), "401");
    assert_problem(&gateway, "route ChallengeBlocked", "no filters");
}

#[test]
fn a_listener_decides_which_solvers_its_hosts_get() {
    let pods = Pods::new();
    let listeners = format!(
        "{{{HTTP}, {FROM_ALL}}}, {{{HTTPS}}}, {{name: own, protocol: HTTP, port: 80, hostname: {HOST}}}"
    );
    let gateway = pods
        .setup()
        .named("edge.yaml", &edge("", &listeners))
        .manifest(route("site", "own", HOST, TO_WEB))
        .manifest(of_tenant(&solver_route("route", "http", HOST)))
        .manifest(of_tenant(&solver("ingress", HOST)))
        .manifest(solver_route("secure", "https", "b.example"))
        .start();

    assert_eq!(get(&gateway, HOST, PATH), "web");
    assert_problem(
        &gateway,
        "route ChallengeBlocked",
        "Gateway default/edge/own gets",
    );
    assert_problem(&gateway, "ingress ChallengeBlocked", "allowedRoutes");
    assert_problem(&gateway, "secure ChallengeBlocked", "no HTTP listener");

    let opened = listeners.replace("name: own,", &format!("name: own, {FROM_ALL},"));
    gateway.write("edge.yaml", &edge("", &opened));
    wait_for_challenge(&gateway, HOST, true);
}

#[test]
fn exclusive_hosts_allow_the_solver_for_a_port_443_route() {
    let pods = Pods::new();
    let listeners = format!("{{{HTTP}, {FROM_ALL}}}, {{{HTTPS}, {FROM_ALL}}}");
    let solvers = [HOST, "b.example", "c.example"].map(|host| solver_route(host, "http", host));
    let gateway = pods
        .setup()
        .setting(EXCLUSIVE)
        .manifest(edge("", &listeners))
        .manifest(route("redirect", "http", "", TO_HTTPS))
        .manifest(route("other", "http", "b.example", TO_WEB))
        .manifest(of_tenant(&route(
            "site",
            "https",
            "a.example, b.example",
            TO_WEB,
        )))
        .manifest(of_tenant(&solvers.concat()))
        .start();

    assert_eq!(get(&gateway, HOST, PATH), KEY);
    assert_eq!(get(&gateway, HOST, "/"), "302");
    for (host, other) in [("b.example", "web"), ("c.example", "302")] {
        assert_eq!(get(&gateway, host, PATH), other);
        assert_problem(
            &gateway,
            &format!("{host} HostNotOwned"),
            "namespace default",
        );
    }
}

#[test]
fn gateway_with_own_address_serves_only_its_solver_routes() {
    let pods = Pods::new();
    let [port] = ports::free();
    let gateway = pods
        .setup()
        .setting("gateway-addresses: 127.80.7.0/30")
        .manifest(edge(
            "",
            &format!("{{name: http, protocol: HTTP, port: {port}}}"),
        ))
        .manifest(route("site", "http", "a.example, b.example", TO_WEB))
        .manifest(solver_route("route", "http", HOST))
        .manifest(solver("ingress", "b.example"))
        .start();
    let address = SocketAddr::from(([127, 80, 7, 1], port));
    eventually("the port is open", || TcpStream::connect(address).is_ok());

    let mut client = Client::plain(address);
    assert_eq!(outcome(&client.get(HOST, PATH)), KEY);
    assert_eq!(gateway.client().get(HOST, PATH).status, 404);
    assert_eq!(outcome(&client.get("b.example", PATH)), "web");
    assert_problem(&gateway, "ingress ChallengeBlocked", "gatewayHTTPRoute");
}
