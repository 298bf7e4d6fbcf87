//! Overlapping restrictions, paths and hostnames from two namespaces.

use std::io::Write;
use std::net::TcpStream;

use portcullis_testing::wire::Wire;

use super::*;
use crate::fixtures::site::{self, Hello};
use crate::input::invalid_edits::is_refused;
use crate::tls::client_certificates::setup::{ca, client};

const CHALLENGE: &str = "/.well-known/acme-challenge/token";
const BACKENDS: &str = "backendRefs: [{name: web, port: 80}]";
const FROM_ALL: &str = "allowedRoutes: {namespaces: {from: All}}";

impl Tenant {
    pub(super) fn gateway(&self, listener: &str) -> String {
        self.object(
            "Gateway",
            &format!("gatewayClassName: portcullis, listeners: [{{{listener}}}]"),
        )
    }

    /// Returns a route on `shop`'s Gateway.
    pub(super) fn route(&self, hostnames: &str, path: &str, annotations: &str) -> String {
        let spec = format!(
            "parentRefs: [{{name: edge, namespace: shop}}], hostnames: [{hostnames}], \
             rules: [{{matches: [{{path: {{value: {path}}}}}], {BACKENDS}}}]"
        );
        let metadata = format!("metadata: {{annotations: {{{annotations}}}, ");
        self.object("HTTPRoute", &spec)
            .replace("metadata: {", &metadata)
    }

    fn ca(&self, authority: &Authority) -> String {
        self.own(&ca("ca", &authority.pem(), None))
    }
}

#[test]
fn the_access_rules_of_owner_and_guest_both_apply() {
    let tenants @ [shop, blog] = &tenants();
    for (of_owner, of_guest, expected) in [
        (
            "deny 192.0.2.1; allow all;",
            "allow 192.0.2.7; deny all;",
            ["shop", "403"],
        ),
        ("deny all;", "allow all;", ["403", "403"]),
        (
            "allow all;",
            "allow 127.0.0.0/8; deny all;",
            ["shop", "blog"],
        ),
    ] {
        let gateway = setup(tenants)
            .manifest(shop.ingress("/", |it| it.annotation("server-snippet", of_owner)))
            .manifest(blog.ingress("/blog", |it| it.annotation("server-snippet", of_guest)))
            .start();
        assert_eq!(
            answers(&gateway, ["/", "/blog"]),
            expected,
            "{of_owner} {of_guest}"
        );
    }
}

#[test]
fn no_spelling_steals_a_path_and_both_sides_are_warned() {
    let tenants @ [shop, blog] = &tenants();
    for (path, is_regex) in [
        ("/%63art", "true"),
        ("/%63art", "false"),
        ("/cart", "false"),
    ] {
        let guest = |it: Ingress| {
            it.path("ImplementationSpecific", path, "web")
                .annotation("use-regex", is_regex)
        };
        let gateway = setup(tenants)
            .manifest(shop.ingress("/cart", |it| it))
            .manifest(blog.ingress("/blog", guest))
            .start();
        assert_eq!(
            answers(&gateway, ["/cart", "/cart/1", "/blog"]),
            ["shop", "shop", "blog"],
            "{path}"
        );
        assert!(
            has_diagnostic(&gateway, "blog", "HostNotOwned"),
            "{path} {is_regex}"
        );
        assert!(
            has_diagnostic(&gateway, "shop", "HostContested"),
            "{path} {is_regex}"
        );
    }
}

#[test]
fn solver_gets_its_challenge_despite_owner_regexes() {
    let tenants @ [shop, blog] = &tenants();
    let owner = |it: Ingress| {
        it.path("ImplementationSpecific", "/(.*)", "web")
            .annotation("use-regex", "true")
    };
    let gateway = setup(tenants)
        .manifest(shop.ingress("/", owner))
        .manifest(blog.ingress(CHALLENGE, |it| it))
        .start();
    assert_eq!(
        answers(&gateway, [CHALLENGE, "/.well-known/other"]),
        ["blog", "shop"]
    );
}

#[test]
fn guest_stricter_on_clients_than_its_host_fails_closed() {
    let tenants @ [shop, blog] = &tenants();
    let authority = Authority::new("clients");
    for (of_owner, (name, value), expected) in [
        ("off", ("auth-tls-verify-client", "on"), "503"),
        ("optional", ("auth-tls-verify-depth", "1"), "503"),
        ("optional", ("auth-tls-verify-client", "optional"), "blog"),
    ] {
        let with_ca = |it: Ingress| it.annotation("auth-tls-secret", "ca");
        let gateway = setup(tenants)
            .manifest(shop.ca(&authority) + &blog.ca(&authority))
            .manifest(shop.ingress("/", |it| {
                with_ca(it).annotation("auth-tls-verify-client", of_owner)
            }))
            .manifest(blog.ingress("/blog", |it| with_ca(it).annotation(name, value)))
            .start();
        let answers = ["/", "/blog"].map(|path| get(&mut gateway.tls_client(HOST), path));
        assert_eq!(answers, ["shop", expected], "{of_owner} {name}");
    }
}

#[test]
fn client_certificates_of_a_guest_do_not_end_passthrough() {
    let tenants @ [shop, blog] = &tenants();
    let gateway = setup(tenants)
        .setting("enable-ssl-passthrough: true")
        .manifest(blog.ca(&Authority::new("clients")))
        .manifest(shop.ingress("/", |it| it.annotation("ssl-passthrough", "true")))
        .manifest(blog.ingress("/blog", |it| it.annotation("auth-tls-secret", "ca")))
        .start();
    assert_eq!(answers(&gateway, ["/blog"]), ["503"]);
    assert!(!has_diagnostic(&gateway, "shop", "PassthroughRefused"));
    let mut tcp = TcpStream::connect(gateway.https).unwrap();
    tcp.write_all(&site::record(&Hello::new().name(HOST).message()))
        .unwrap();
    eventually("the connection is passed through", || {
        shop.backend.connections() == 1
    });
}

#[test]
fn newer_host_does_not_change_a_wildcard_handshake() {
    let tenants @ [shop, blog] = &tenants();
    let authority = Authority::new("clients");
    let pair = client(&authority, "web");
    let start = |of_owner, of_guest| {
        setup(tenants)
            .manifest(shop.ca(&authority) + &shop.gateway(&format!("{HTTPS}, {FROM_ALL}")))
            .manifest(
                shop.route("'*.shop.test'", "/", of_owner) + &blog.route(HOST, "/blog", of_guest),
            )
            .start()
    };
    let gateway = start("portcullis.dev/auth-tls-secret: ca", "");
    let tcp = TcpStream::connect(gateway.https).unwrap();
    let wire = Wire::mutual(tcp, HOST, &pair.certificates_pem(), &pair.key_pem).unwrap();
    assert_eq!(get(&mut Client { wire }, "/"), "shop");
    assert_eq!(
        ["/", "/blog"].map(|path| get(&mut gateway.tls_client(HOST), path)),
        ["400", "blog"]
    );

    // The certificate has no RSA key.
    let gateway = start(
        "",
        "portcullis.dev/ssl-ciphers: ECDHE-RSA-AES128-GCM-SHA256",
    );
    let mut tcp = TcpStream::connect(gateway.https).unwrap();
    tcp.write_all(&site::record(&Hello::new().name(HOST).message()))
        .unwrap();
    assert!(matches!(
        site::Answer::read(tcp),
        site::Answer::Certificate(_)
    ));
}

#[test]
fn setting_keeps_newer_wider_routes_off_the_host() {
    let tenants @ [shop, blog] = &tenants();
    for hostnames in ["", "'*.shop.test'"] {
        let gateway = setup(tenants)
            .manifest(shop.gateway(&format!("{HTTP}, {FROM_ALL}")))
            .manifest(shop.route(HOST, "/cart", "") + &blog.route(hostnames, "/", ""))
            .start();
        assert_eq!(answers(&gateway, ["/cart", "/other"]), ["shop", "blog"]);
        gateway.set("allow-shared-hosts: false");
        eventually("the route is excluded", || {
            answers(&gateway, ["/cart", "/other"]) == ["shop", "404"]
        });
        assert_eq!(gateway.client().get("other.shop.test", "/").text(), "blog");
    }
}

#[test]
fn a_route_keeps_its_host_if_its_gateway_is_created_again() {
    let tenants @ [shop, blog] = &tenants();
    let exact = format!("{HTTP}, hostname: {HOST}");
    let wide = format!("{HTTP}, {FROM_ALL}");
    for (of_owner, of_guest) in [(&wide, &exact), (&exact, &wide)] {
        let gateway = setup(tenants)
            .manifest(
                shop.gateway(of_owner)
                    .replace(shop.created, "2026-06-01T00:00:00Z"),
            )
            .manifest(shop.route(HOST, "/", "") + &blog.site("HTTPRoute", &[of_guest]))
            .start();
        assert_eq!(answers(&gateway, ["/"]), ["shop"], "{of_owner}");
    }
}

#[test]
fn selectors_see_the_name_of_a_namespace_as_a_label() {
    let tenants @ [shop, _] = &tenants();
    for (operator, expected) in [("In", "shop"), ("NotIn", "404")] {
        let expression =
            format!("{{key: kubernetes.io/metadata.name, operator: {operator}, values: [shop]}}");
        let namespaces =
            format!("{{from: Selector, selector: {{matchExpressions: [{expression}]}}}}");
        let gateway = setup(tenants)
            .manifest("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
            .manifest(shop.site(
                "HTTPRoute",
                &[&format!(
                    "{HTTP}, allowedRoutes: {{namespaces: {namespaces}}}"
                )],
            ))
            .start();
        assert_eq!(answers(&gateway, ["/"]), [expected], "{operator}");
    }
}

#[test]
fn mistyped_route_does_not_fall_through_to_a_wider_one() {
    let tenants @ [shop, blog] = &tenants();
    let (parents, hosts) = ("parentRefs: [{name: edge}]", format!("hostnames: [{HOST}]"));
    let valid = shop.object(
        "HTTPRoute",
        &format!("{parents}, {hosts}, rules: [{{{BACKENDS}}}]"),
    );
    let gateway = setup(tenants)
        .manifest(shop.gateway(&format!("{HTTP}, {FROM_ALL}")) + &blog.route("'*.test'", "/", ""))
        .named("route.yaml", &valid)
        .start();
    for spec in [
        format!("{parents}, {hosts}, rules: {{{BACKENDS}}}"),
        format!("{parents}, {hosts}, rule: [{{{BACKENDS}}}]"),
        format!("{parents}, hostnames: {HOST}, rules: [{{{BACKENDS}}}]"),
        format!("parentRefs: {{name: edge}}, {hosts}, rules: [{{{BACKENDS}}}]"),
        format!("{parents}, {hosts}, rules: [{{matches: [{{method: get}}], {BACKENDS}}}]"),
    ] {
        gateway.write("route.yaml", &shop.object("HTTPRoute", &spec));
        eventually(&spec, || is_refused(&gateway));
        assert_eq!(answers(&gateway, ["/"]), ["shop"], "{spec}");

        gateway.write("route.yaml", &valid);
        eventually("the repair", || !is_refused(&gateway));
    }
}

#[test]
fn restrictions_of_other_implementations_are_reported() {
    let tenants @ [shop, _] = &tenants();
    let policy = |gateway| {
        let target =
            format!("{{group: gateway.networking.k8s.io, kind: Gateway, name: {gateway}}}");
        shop.object(
            "AuthorizationPolicy",
            &format!("targetRefs: [{target}], action: DENY, rules: [{{}}]"),
        )
        .replace("gateway.networking.k8s.io/v1", "security.istio.io/v1")
    };
    let gateway = setup(tenants)
        .manifest(shop.gateway(HTTP))
        .named("policy.yaml", &policy("edge"))
        .start();
    assert!(has_diagnostic(&gateway, "shop", "UnenforcedPolicy"));
    gateway.write("policy.yaml", &policy("other"));
    eventually("the warning ends", || {
        !has_diagnostic(&gateway, "shop", "UnenforcedPolicy")
    });

    let ingress = shop.ingress("/", |it| it.annotation("plugins", "key-auth"));
    let ingress = ingress.replace("nginx.ingress.kubernetes.io/plugins", "konghq.com/plugins");
    let (_, output) = run("check", &ingress, &[], "");
    assert!(output.contains("MisplacedAnnotation"), "{output}");
}
