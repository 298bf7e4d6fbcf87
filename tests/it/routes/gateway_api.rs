//! Gateway API objects in a folder of manifests, alongside Ingresses.

mod annotations;
mod external_auth;
mod filters;
mod for_routes;
mod incremental;
mod internal;
mod issued;
mod listeners;
mod migration;
mod problems;
mod protocols;
mod rules;
mod sessions;

use std::net::{SocketAddr, TcpStream};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;

pub const GATEWAY: &str = "\
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge, namespace: default}
spec:
  gatewayClassName: portcullis
  listeners:
  - {name: http, protocol: HTTP, port: 80}
  - {name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: edge-tls}]}}
";

/// Returns an HTTPRoute for Gateway `edge` that sends all requests for `host` to Service `service`.
fn route(name: &str, host: &str, created: &str, service: &str) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\n\
         metadata: {{name: {name}, namespace: default, creationTimestamp: \"{created}\"}}\n\
         spec:\n  hostnames: [{host}]\n  parentRefs: [{{name: edge}}]\n  \
         rules: [{{backendRefs: [{{name: {service}, port: 80}}]}}]\n"
    )
}

/// Returns a Gateway API object in the `default` namespace. `metadata` starts with its name;
/// `metadata` and `spec` are the contents of flow mappings.
pub fn object(kind: &str, metadata: &str, spec: &str) -> String {
    let spec = spec.replace('\n', " ");
    format!(
        "---\napiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec: {{{spec}}}\n"
    )
}

/// Returns Gateway `edge` with its class.
pub fn edge(spec: &str) -> String {
    object(
        "GatewayClass",
        "portcullis",
        "controllerName: portcullis.dev/gateway-controller",
    ) + &object(
        "Gateway",
        "edge",
        &format!("gatewayClassName: portcullis, {spec}"),
    )
}

/// Returns an HTTPRoute for Gateway `edge` that matches all hosts.
fn http_route(metadata: &str, rules: &str) -> String {
    object(
        "HTTPRoute",
        metadata,
        &format!("parentRefs: [{{name: edge}}], rules: [{rules}]"),
    )
}

const TO_WEB: &str = "backendRefs: [{name: web, port: 80}]";

/// The `users` Secret, with the user from [`CREDENTIALS`].
const USERS: &str = "---\n{apiVersion: v1, kind: Secret, metadata: {name: users}, \
                     stringData: {auth: 'ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}\n";
const CREDENTIALS: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";

/// Sets up [`GATEWAY`] with its certificate, and Service `web`.
fn setup(web: &Backend) -> Setup {
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    Setup::new()
        .service("web", &[web.address()])
        .secret("edge-tls", &pair)
        .named("gateway.yaml", GATEWAY)
}

fn backend(name: &str) -> Backend {
    Backend::answering(
        format!(
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}",
            name.len()
        ),
        After::KeepAlive,
    )
}

fn get(client: &mut Client, host: &str, path: &str) -> String {
    let response = client.ask(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n"));
    format!("{} {}", response.status, response.text().trim())
}

/// Returns the reason and message of each diagnostic about an object.
fn diagnostics(gateway: &Gateway, object: &str) -> Vec<String> {
    let found = gateway.api("diagnostics");
    let found = found["diagnostics"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["object"]["name"] == object);
    found
        .map(|it| {
            format!(
                "{}: {}",
                it["reason"].as_str().unwrap(),
                it["message"].as_str().unwrap()
            )
        })
        .collect()
}

#[test]
fn gateways_share_the_ports_of_ingresses() {
    let (old, new) = (backend("old"), backend("new"));
    let pair = Authority::new("test").leaf(&["new.example"]).issue();
    let gateway = Setup::new()
        .service("old", &[old.address()])
        .service("new", &[new.address()])
        .secret("edge-tls", &pair)
        .ingress(&Ingress::new("old", "old.example").path("Prefix", "/", "old"))
        .manifest(GATEWAY)
        .manifest(route("new", "new.example", "2026-01-01T00:00:00Z", "new"))
        .start();
    let mut client = gateway.client();
    assert_eq!(get(&mut client, "old.example", "/"), "200 old");
    assert_eq!(get(&mut client, "new.example", "/"), "200 new");
    assert!(get(&mut client, "other.example", "/").starts_with("404"));
    let mut client = gateway.tls_client("new.example");
    assert_eq!(
        client.wire.certificate(),
        CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap()
    );
    assert_eq!(get(&mut client, "new.example", "/"), "200 new");
    assert_eq!(diagnostics(&gateway, "edge"), [""; 0]);
}

#[test]
fn the_older_object_keeps_a_host_until_it_is_deleted() {
    let (old, new) = (backend("old"), backend("new"));
    let pair = Authority::new("test").leaf(&["a.example"]).issue();
    let ingress = Ingress::new("old", "a.example")
        .path("Prefix", "/", "old")
        .created("2025-01-01T00:00:00Z");
    let gateway = Setup::new()
        .service("old", &[old.address()])
        .service("new", &[new.address()])
        .secret("edge-tls", &pair)
        .named("ingress.yaml", &ingress.yaml())
        .manifest(GATEWAY)
        .manifest(route("new", "a.example", "2026-01-01T00:00:00Z", "new"))
        .start();
    let mut client = gateway.client();
    assert_eq!(get(&mut client, "a.example", "/"), "200 old");
    let kept = "HostOfIngress: Ingress default/old keeps host a.example until it is deleted or has \
                portcullis.dev/prefer-gateway-api.";
    assert_eq!(diagnostics(&gateway, "new"), [kept]);

    // A newer Ingress gets only the challenge path.
    let path = "/.well-known/acme-challenge/token";
    let solver = Ingress::new("solver", "a.example").path("ImplementationSpecific", path, "old");
    let solver = solver
        .path("Prefix", "/other", "old")
        .created("2026-02-01T00:00:00Z");
    gateway.write("ingress.yaml", &solver.yaml());
    eventually("the route has the host", || {
        get(&mut client, "a.example", "/") == "200 new"
    });
    assert_eq!(get(&mut client, "a.example", "/other"), "200 new");
    assert_eq!(get(&mut client, "a.example", path), "200 old");
    assert_eq!(
        get(
            &mut client,
            "a.example",
            "/.well-known/acme-challenge/other"
        ),
        "200 new"
    );
    assert_eq!(diagnostics(&gateway, "new"), [""; 0]);
}

#[test]
fn a_gateway_with_its_own_address_has_any_port() {
    let new = backend("new");
    let [port, moved] = ports::free();
    let listening_at = |port: u16| {
        let listener = format!("  - {{name: http, protocol: HTTP, port: {port}}}\n");
        GATEWAY.split("  - {name: http").next().unwrap().to_owned() + &listener
    };
    let gateway = Setup::new()
        .setting("gateway-addresses: 127.80.0.0/30")
        .service("new", &[new.address()])
        .named("gateway.yaml", &listening_at(port))
        .manifest(route("new", "a.example", "2026-01-01T00:00:00Z", "new"))
        .start();
    let answers = |port: u16| {
        eventually("the port is open", || {
            let address = SocketAddr::from(([127, 80, 0, 1], port));
            TcpStream::connect(address).is_ok()
                && get(&mut Client::plain(address), "a.example", "/") == "200 new"
        });
    };
    answers(port);
    assert!(get(&mut gateway.client(), "a.example", "/").starts_with("404"));
    gateway.write("gateway.yaml", &listening_at(moved));
    answers(moved);
}

#[test]
fn an_annotation_moves_a_host_and_back_on_open_connections() {
    let (old, new) = (backend("old"), backend("new"));
    let ingress = Ingress::new("old", "a.example")
        .path("Prefix", "/", "old")
        .tls("edge-tls");
    let gateway = setup(&new)
        .service("old", &[old.address()])
        .named("ingress.yaml", &ingress.yaml())
        .manifest(object(
            "HTTPRoute",
            "new",
            &format!("hostnames: [a.example], parentRefs: [{{name: edge}}], rules: [{{{TO_WEB}}}]"),
        ))
        .start();
    let mut client = gateway.tls_client("a.example");
    assert_eq!(get(&mut client, "a.example", "/"), "200 old");
    for (prefers, expected) in [("true", "200 new"), ("false", "200 old")] {
        gateway.write(
            "ingress.yaml",
            &ingress
                .clone()
                .own_annotation("prefer-gateway-api", prefers)
                .yaml(),
        );
        eventually("the host moves", || {
            let response = get(&mut client, "a.example", "/");
            assert!(response.starts_with("200"), "{response}");
            response == expected
        });
    }
}

#[test]
fn explain_distinguishes_ingress_and_route_of_one_name() {
    let backend = Backend::echo();
    let ingress = Ingress::new("site", "a.example").path("Prefix", "/", "web");
    let spec =
        format!("hostnames: [a.example], parentRefs: [{{name: edge}}], rules: [{{{TO_WEB}}}]");
    let gateway = setup(&backend)
        .manifest(ingress.own_annotation("prefer-gateway-api", "true").yaml())
        .manifest(object("HTTPRoute", "site", &spec))
        .start();
    let steps = gateway.admin("/api/v1/explain?url=http://a.example/");
    assert!(
        steps.contains("HTTPRoute") && !steps.contains("Ingress"),
        "{steps}"
    );
}

#[test]
fn solver_takes_only_its_challenge_from_a_catch_all_route() {
    let (web, acme) = (backend("web"), backend("acme"));
    let path = "/.well-known/acme-challenge/token";
    let solver = |host| {
        Ingress::new("solver", host)
            .path("Exact", path, "acme")
            .yaml()
    };
    let gateway = setup(&web)
        .service("acme", &[acme.address()])
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
        .named("solver.yaml", &solver("a.example"))
        .manifest(solver("b.example").replace("namespace: default", "namespace: tenant"))
        .start();
    let mut client = gateway.client();
    assert_eq!(get(&mut client, "a.example", path), "200 acme");
    assert_eq!(get(&mut client, "a.example", "/"), "200 web");
    assert_eq!(
        get(&mut gateway.tls_client("a.example"), "a.example", "/"),
        "200 web"
    );
    assert_eq!(
        get(&mut client, "b.example", path),
        "200 web",
        "the listener does not allow the namespace"
    );
    gateway.write("solver.yaml", &solver("c.example"));
    eventually("the challenge is removed", || {
        get(&mut client, "a.example", path) == "200 web"
    });
}

#[test]
fn the_documentation_lists_the_supported_features() {
    use portcullis_compile::routing::gateways::features::SUPPORTED;
    const MARKER: &str = "<!-- Generated: cargo xtask generate pages -->\n\n";
    assert!(
        SUPPORTED.is_sorted() && SUPPORTED.len() <= 64,
        "the API requires both"
    );
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/rules/gateway-api.md");
    let written = std::fs::read_to_string(path).unwrap();
    let mut expected = written.split_inclusive(MARKER).next().unwrap().to_owned();
    for feature in SUPPORTED {
        let is_full = expected.rsplit('\n').next().unwrap().len() + feature.len() > 115;
        expected += &format!("{}`{feature}`, ", if is_full { "\n" } else { "" });
    }
    let expected = expected.trim_end_matches(", ").replace(" \n", "\n") + ".\n";
    if std::env::var_os("PORTCULLIS_UPDATE_DOCS").is_some() {
        return std::fs::write(path, expected).unwrap();
    }
    assert!(written == expected, "{MARKER}");
}

#[test]
fn a_wildcard_passthrough_does_not_take_the_host_of_a_route() {
    let web = backend("web");
    let wildcard = Ingress::new("all", "*.shop.example").path("Prefix", "/", "web");
    let gateway = setup(&web)
        .setting("enable-ssl-passthrough: true")
        .ingress(&wildcard.annotation("ssl-passthrough", "true"))
        .manifest(route(
            "pay",
            "pay.shop.example",
            "2024-01-01T00:00:00Z",
            "web",
        ))
        .start();
    assert_eq!(
        get(
            &mut gateway.tls_client("pay.shop.example"),
            "pay.shop.example",
            "/"
        ),
        "200 web"
    );
}

#[test]
fn a_url_as_rewrite_target_redirects_with_several_backends() {
    let web = backend("web");
    let metadata = "old, annotations: {portcullis.dev/rewrite-target: 'https://new.example/'}";
    let rule = "{backendRefs: [{name: web, port: 80}, {name: web, port: 80}]}";
    let gateway = setup(&web).manifest(http_route(metadata, rule)).start();
    assert_eq!(
        gateway.client().get("a.example", "/").field("location"),
        Some("https://new.example/")
    );
}

#[test]
fn address_rules_of_a_global_snippet_close_tls_routes() {
    let web = Backend::secured_echo(&Authority::new("test").leaf(&["a.example"]).issue());
    let spec =
        format!("parentRefs: [{{name: edge}}], hostnames: [a.example], rules: [{{{TO_WEB}}}]");
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .manifest(edge(
            "listeners: [{name: tls, protocol: TLS, port: 443, tls: {mode: Passthrough}}]",
        ))
        .manifest(object("TLSRoute", "a", &spec))
        .start();
    let connects = || {
        Wire::client(
            TcpStream::connect(gateway.https).unwrap(),
            Some("a.example"),
            &[],
        )
        .is_ok()
    };
    assert!(connects());
    gateway.set("server-snippet: deny all;");
    eventually("the closed route", || !connects());
}

#[test]
fn a_capture_group_in_a_new_path_is_reported() {
    let rewriting = |name, path| {
        let spec = format!(
            "parentRefs: [{{name: edge}}], hostnames: [{name}.example], rules: [{{{TO_WEB}, filters: \
             [{{type: URLRewrite, urlRewrite: {{path: {{type: ReplaceFullPath, replaceFullPath: {path}}}}}}}]}}]"
        );
        object("HTTPRoute", name, &spec)
    };
    let web = backend("web");
    let gateway = setup(&web)
        .manifest(rewriting("group", "/api/$1"))
        .manifest(rewriting("odata", "/api/$metadata"))
        .start();

    let found = diagnostics(&gateway, "group").join("\n");
    assert!(found.contains("IneffectiveFilter"), "{found}");
    assert_eq!(diagnostics(&gateway, "odata"), [""; 0]);
}

#[test]
fn the_list_of_routes_names_their_gateway() {
    let new = backend("new");
    let gateway = setup(&new)
        .manifest(route("new", "a.example", "2026-01-01T00:00:00Z", "web"))
        .start();

    let (_, table, _) = crate::cli::explain::run_against(&gateway, &["hosts", "--routes"]);
    assert!(
        table.contains("HTTPRoute default/new on Gateway default/edge"),
        "{table}"
    );
}
