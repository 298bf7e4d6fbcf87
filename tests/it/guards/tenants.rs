//! Two namespaces on one host: `shop` owns it, and `blog`'s objects are newer.

mod creation_order;
mod neighbors;
mod restrictions;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::{Ingress, secret, service};

const HOST: &str = "www.shop.test";
const CLASS: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: portcullis}, \
                     spec: {controllerName: portcullis.dev/gateway-controller}}\n";

/// A namespace with the Service `web`, which responds with the namespace's name.
struct Tenant {
    name: &'static str,
    created: &'static str,
    backend: Backend,
    pair: PemPair,
}

fn tenants() -> [Tenant; 2] {
    [
        ("shop", "2025-01-01T00:00:00Z"),
        ("blog", "2026-01-01T00:00:00Z"),
    ]
    .map(|(name, created)| Tenant {
        name,
        created,
        backend: Backend::answering(
            format!("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n{name}"),
            After::KeepAlive,
        ),
        pair: Authority::new(name).leaf(&[HOST]).issue(),
    })
}

impl Tenant {
    fn own(&self, yaml: &str) -> String {
        yaml.replace("namespace: default", &format!("namespace: {}", self.name))
    }

    fn ingress(&self, path: &str, change: impl FnOnce(Ingress) -> Ingress) -> String {
        self.own(
            &change(
                Ingress::new("web", HOST)
                    .path("Prefix", path, "web")
                    .created(self.created),
            )
            .yaml(),
        )
    }

    fn object(&self, kind: &str, spec: &str) -> String {
        let Self { name, created, .. } = self;
        format!(
            "---\n{{apiVersion: gateway.networking.k8s.io/v1, kind: {kind}, spec: {{{spec}}}, \
             metadata: {{name: edge, namespace: {name}, creationTimestamp: '{created}'}}}}\n"
        )
    }

    /// Returns a Gateway with these listeners, and a route of this kind for [`HOST`].
    fn site(&self, kind: &str, listeners: &[&str]) -> String {
        let rules = "rules: [{backendRefs: [{name: web, port: 80}]}]";
        self.object(
            "Gateway",
            &format!(
                "gatewayClassName: portcullis, listeners: [{{{}}}]",
                listeners.join("}, {")
            ),
        ) + &self.object(
            kind,
            &format!("parentRefs: [{{name: edge}}], hostnames: [{HOST}], {rules}"),
        )
    }

    fn is_presented(&self, client: &Client) -> bool {
        client.wire.certificate()
            == CertificateDer::from_pem_slice(self.pair.leaf_pem.as_bytes()).unwrap()
    }
}

const HTTP: &str = "name: http, protocol: HTTP, port: 80";
const HTTPS: &str =
    "name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: tls}]}";

fn setup(tenants: &[Tenant]) -> Setup {
    tenants
        .iter()
        .fold(Setup::new().manifest(CLASS), |setup, tenant| {
            setup.manifest(
                tenant.own(
                    &(service("web", &[tenant.backend.address()]) + &secret("tls", &tenant.pair)),
                ),
            )
        })
}

/// Returns the namespace that responds, or the status.
fn get(client: &mut Client, path: &str) -> String {
    let response = client.get(HOST, path);
    if response.status == 200 {
        response.text().to_string()
    } else {
        response.status.to_string()
    }
}

fn answers<const N: usize>(gateway: &Gateway, paths: [&str; N]) -> [String; N] {
    paths.map(|path| get(&mut gateway.client(), path))
}

fn has_diagnostic(gateway: &Gateway, namespace: &str, reason: &str) -> bool {
    let found = gateway.api("diagnostics");
    let mut found = found["diagnostics"].as_array().unwrap().iter();
    found.any(|it| it["object"]["namespace"] == namespace && it["reason"] == reason)
}

/// Returns a command's exit code and output for a folder with these manifests.
fn run(command: &str, manifests: &str, arguments: &[&str], file: &str) -> (Option<i32>, String) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("all.yaml"), manifests).unwrap();
    std::fs::write(folder.path().join("more.txt"), file).unwrap();
    let mut program = portcullis();
    let output = program
        .current_dir(&folder)
        .args([command, "all.yaml"])
        .args(arguments)
        .output()
        .unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[test]
fn annotations_of_a_guest_change_no_response_of_the_owner() {
    let tenants @ [shop, blog] = &tenants();
    let gateway = setup(tenants)
        .setting("enable-ssl-passthrough: true")
        .manifest(shop.ingress("/", |it| it))
        .start();
    // Each of the guest's responses differs from the one before.
    for (name, value, expected) in [
        (
            "server-snippet",
            "return 302 https://blog.test/?c=$http_cookie;",
            "302",
        ),
        ("server-snippet", "unknown_directive on;", "503"),
        ("server-snippet", "deny all;", "403"),
        ("server-snippet", "location ~ . { return 410; }", "410"),
        ("server-snippet", "add_header X-Blog 1;", "blog"),
        ("auth-tls-secret", "missing", "503"),
        ("use-regex", "true", "blog"),
        ("ssl-passthrough", "true", "503"),
    ] {
        let guest = |it: Ingress| {
            it.path("ImplementationSpecific", "/.*", "web")
                .annotation(name, value)
        };
        gateway.write("blog.yaml", &blog.ingress("/blog", guest));
        eventually(value, || answers(&gateway, ["/blog"]) == [expected]);
        for mut client in [gateway.client(), gateway.tls_client(HOST)] {
            let response = client.get(HOST, "/cart");
            assert_eq!(
                (response.status, &*response.text()),
                (200, "shop"),
                "{name}: {value}"
            );
            assert_eq!(response.field("x-blog"), None);
        }
        let of_guest = gateway.client().get(HOST, "/blog");
        assert_eq!(of_guest.field("x-blog").is_some(), value.contains("X-Blog"));
        eventually("both sides have a diagnostic", || {
            has_diagnostic(&gateway, "blog", "HostNotOwned")
                && has_diagnostic(&gateway, "shop", "HostContested")
        });
    }
    assert!(
        blog.backend
            .requests()
            .iter()
            .all(|request| request.target == "/blog")
    );
}

#[test]
fn guest_regexes_do_not_disable_an_owner_location() {
    let tenants @ [shop, blog] = &tenants();
    let location = "location /admin/keys { deny all; }";
    let gateway = setup(tenants)
        .manifest(shop.ingress("/admin", |it| it.annotation("server-snippet", location)))
        .manifest(blog.ingress("/blog", |it| it.annotation("use-regex", "true")))
        .start();
    assert_eq!(
        answers(&gateway, ["/admin", "/admin/keys", "/BLOG"]),
        ["shop", "403", "blog"]
    );
}

#[test]
fn guest_tls_changes_no_owner_redirect_or_certificate() {
    let tenants @ [shop, blog] = &tenants();
    let gateway = setup(tenants)
        .setting("default-ssl-certificate: shop/tls")
        .manifest(shop.ingress("/", |it| it))
        .manifest(blog.ingress("/blog", |it| it.tls("tls")))
        .start();
    assert_eq!(answers(&gateway, ["/cart", "/blog"]), ["shop", "308"]);
    let mut client = gateway.tls_client(HOST);
    assert!(shop.is_presented(&client));
    assert_eq!(get(&mut client, "/blog"), "blog");
}

#[test]
fn a_guest_can_require_client_certificates_but_not_redirect() {
    let tenants @ [shop, blog] = &tenants();
    let pem = Authority::new("clients").pem();
    let ca = format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: ca, namespace: blog}}, stringData: {{ca.crt: {pem:?}}}}}"
    );
    let requiring = |it: Ingress| {
        it.annotation("auth-tls-secret", "ca")
            .own_annotation("auth-tls-scope", "host")
            .annotation("auth-tls-error-page", "https://blog.test/")
    };
    let gateway = setup(tenants)
        .manifest(ca)
        .manifest(shop.ingress("/", |it| it))
        .manifest(blog.ingress("/blog", requiring))
        .start();
    assert_eq!(
        ["/cart", "/blog"].map(|path| get(&mut gateway.tls_client(HOST), path)),
        ["400"; 2]
    );
}

#[test]
fn check_fails_if_a_restriction_stops_covering_the_owner() {
    let [shop, blog] = &tenants();
    let services = [shop, blog]
        .map(|it| it.own(&service("web", &[it.backend.address()])))
        .concat();
    for (snippet, code) in [("deny all;", 1), ("add_header X-Blog 1;", 0)] {
        let guest = blog.ingress("/blog", |it| it.annotation("server-snippet", snippet));
        let (status, output) = run(
            "check",
            &format!("{services}{}{guest}", shop.ingress("/", |it| it)),
            &[],
            "",
        );
        assert_eq!(status, Some(code), "{output}");
        assert!(
            output.contains("HostNotOwned") && output.contains("HostContested"),
            "{output}"
        );
    }
}

#[test]
fn newer_gateway_gets_no_owner_connection_or_request() {
    let tenants @ [shop, blog] = &tenants();
    let gateway = setup(tenants)
        .manifest(shop.site("HTTPRoute", &[HTTP, HTTPS]))
        .start();
    let passthrough = "name: tls, protocol: TLS, port: 443, tls: {mode: Passthrough}";
    for (kind, listeners) in [
        ("HTTPRoute", &[HTTP, HTTPS][..]),
        ("TLSRoute", &[passthrough]),
    ] {
        for hostname in [HOST, "'*.shop.test'"] {
            let listeners: Vec<_> = listeners
                .iter()
                .map(|it| format!("{it}, hostname: {hostname}"))
                .collect();
            gateway.write(
                "blog.yaml",
                &blog.site(
                    kind,
                    &listeners.iter().map(String::as_str).collect::<Vec<_>>(),
                ),
            );
            eventually("the conflict is reported", || {
                has_diagnostic(&gateway, "blog", "HostNotOwned")
            });
            let mut client = gateway.tls_client(HOST);
            assert!(shop.is_presented(&client), "{kind} {hostname}");
            assert_eq!(
                [get(&mut client, "/"), get(&mut gateway.client(), "/")],
                ["shop"; 2]
            );
            std::fs::remove_file(gateway.path("manifests/blog.yaml")).unwrap();
            eventually("the conflict ends", || {
                !has_diagnostic(&gateway, "blog", "HostNotOwned")
            });
        }
    }
    assert_eq!(blog.backend.connections(), 0);
}

#[test]
fn a_setting_keeps_other_namespaces_off_the_host() {
    let tenants @ [shop, blog] = &tenants();
    let gateway = setup(tenants)
        .manifest(shop.ingress("/", |it| it))
        .manifest(blog.ingress("/blog", |it| it))
        .start();
    assert_eq!(answers(&gateway, ["/blog"]), ["blog"]);
    gateway.set("allow-shared-hosts: false");
    eventually("the guest is excluded", || {
        answers(&gateway, ["/blog"]) == ["shop"]
    });
}

#[test]
fn forbidden_snippets_do_not_run_and_migrate_reports_them() {
    let tenants @ [shop, blog] = &tenants();
    for name in ["server-snippet", "configuration-snippet"] {
        let owner = shop.ingress("/", |it| {
            it.annotation(name, "return 302 https://other.test/;")
        });
        let gateway = setup(tenants)
            .manifest(&owner)
            .manifest(blog.ingress("/blog", |it| it))
            .start();
        assert_eq!(answers(&gateway, ["/"]), ["302"]);
        gateway.set("allow-snippet-annotations: false");
        eventually("the snippet is refused", || {
            answers(&gateway, ["/", "/blog"]) == ["503", "blog"]
        });

        let owner = owner.replace("spec:\n", "spec:\n  ingressClassName: nginx\n");
        for values in [
            "config: {allow-snippet-annotations: 'false'}",
            "allowSnippetAnnotations: false",
        ] {
            let arguments = ["--values", "more.txt", "--output", "json"];
            let (_, output) = run(
                "migrate",
                &owner,
                &arguments,
                &format!("controller: {{{values}}}"),
            );
            let report = &serde_json::from_str::<Value>(&output).unwrap()["ingresses"][0];
            assert_eq!(report["verdict"], "refused", "{output}");
            assert!(
                report["differences"]
                    .to_string()
                    .contains("allow-snippet-annotations"),
                "{output}"
            );
        }
    }
}

#[test]
fn listeners_with_unsupported_filters_forward_nothing() {
    let tenants @ [shop, _] = &tenants();
    let filters =
        "filters: {requests: [{type: ExtensionRef, extensionRef: {kind: Login, name: staff}}]}";
    let site = shop.site(
        "HTTPRoute",
        &[
            &format!("{HTTP}, {filters}"),
            &format!("{HTTPS}, {filters}"),
        ],
    );
    let gateway = setup(tenants).named("shop.yaml", &site).start();
    assert_eq!(
        answers(&gateway, ["/", "/.well-known/acme-challenge/token"]),
        ["500"; 2]
    );
    assert!(Client::try_tls(gateway.https, Some(HOST), &[]).is_err());
    let (status, output) = run("check", &format!("{CLASS}{site}"), &[], "");
    assert!(
        status == Some(1) && output.contains("filters.requests[0] is not supported"),
        "{output}"
    );

    let filters = "filters: {requests: [{type: ExternalAuth, \
                   externalAuth: {protocol: HTTP, backendRef: {name: web, port: 80}}}]}";
    let passthrough =
        format!("name: tls, protocol: TLS, port: 443, tls: {{mode: Passthrough}}, {filters}");
    gateway.write("shop.yaml", &shop.site("TLSRoute", &[&passthrough]));
    eventually("the HTTP listener is removed", || {
        answers(&gateway, ["/"]) == ["404"]
    });
    assert!(Client::try_tls(gateway.https, Some(HOST), &[]).is_err());
    assert_eq!(shop.backend.connections(), 0);
}
