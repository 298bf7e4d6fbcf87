//! The series behind the alerts for failing hosts. The tests read only `/metrics`, because a
//! request to the admin API would trigger a health report.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::thread;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, secret, service};
use crate::properties::objects::{gateway_class, yaml};

/// Returns the host `NAME.example`, with a certificate from `issuer`.
fn site(name: &str, issuer: &Authority) -> String {
    let host = format!("{name}.example");
    let ingress = Ingress::new(name, &host).path("Prefix", "/app", "web");
    secret(name, &issuer.leaf(&[&host]).issue()) + &ingress.tls(name).yaml()
}

/// Returns the status that a new client gets, or `None` if its handshake fails.
fn visit(gateway: &Gateway, host: &str, trusted: &Authority) -> Option<u16> {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(trusted.pem().as_bytes()).unwrap())
        .unwrap();
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    let tls = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();

    let stream = TcpStream::connect(gateway.https).unwrap();
    let wire = Wire::with_config(stream, Some(host), tls).ok()?;
    Some(Client { wire }.get(host, "/app").status)
}

fn outages(gateway: &Gateway) -> Vec<String> {
    let metrics = gateway.admin("/metrics");
    let series = metrics.lines().filter_map(|line| {
        line.strip_prefix("portcullis_host_failing")
            .or_else(|| line.strip_prefix("portcullis_port_failing"))
    });
    series.map(str::to_owned).collect()
}

/// Lets clients reject `host` until it fails, and returns all outages at that time.
fn reject_until_failing(
    gateway: &Gateway,
    host: &str,
    trusted: &Authority,
    other_traffic: impl Fn(),
) -> Vec<String> {
    eventually("the outage", || {
        other_traffic();
        assert_eq!(visit(gateway, host, trusted), None);
        Some(outages(gateway)).filter(|all| all.iter().any(|series| series.contains(host)))
    })
}

#[test]
fn rejected_host_is_an_outage_in_old_and_new_processes() {
    let backend = Backend::echo();
    let trusted = Authority::new("trusted");
    let bad_site = site("shop", &Authority::new("untrusted"));
    let start = |site: &str| {
        let setup = Setup::new().service("web", &[backend.address()]);
        setup.named("shop.yaml", site).start()
    };

    // The series of a broken host shows that the monitor has seen the first certificate.
    let broken = Ingress::new("broken", "broken.example").path("Prefix", "/", "missing");
    let old = start(&(site("shop", &trusted) + &broken.yaml()));
    eventually("the first survey", || !outages(&old).is_empty());
    assert_eq!(visit(&old, "shop.example", &trusted), Some(200));
    old.until_applied(|| old.write("shop.yaml", &bad_site));
    assert_eq!(
        reject_until_failing(&old, "shop.example", &trusted, || ()),
        [r#"{host="shop.example",reason="CertificateRejected"} 1"#]
    );

    let new = start(&bad_site);
    assert_eq!(
        reject_until_failing(&new, "shop.example", &trusted, || ()),
        [r#"{host="shop.example",reason="HandshakesFail"} 1"#]
    );

    for gateway in [old, new] {
        gateway.write("shop.yaml", &site("shop", &trusted));
        eventually("the end of the outage", || {
            visit(&gateway, "shop.example", &trusted) == Some(200) && outages(&gateway).is_empty()
        });
    }
}

#[test]
fn scanners_outnumbering_clients_are_not_an_outage() {
    let backend = Backend::echo();
    let trusted = Authority::new("trusted");
    let other = Authority::new("other");
    let catch_all = Ingress::hostless("any").path("Prefix", "/app", "web");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(site("shop", &trusted))
        .manifest(site("control", &other))
        .ingress(&Ingress::new("plain", "plain.example").path("Prefix", "/", "web"))
        .manifest(catch_all.yaml() + "  tls: [{secretName: shop}]\n")
        .start();
    let work = || assert_eq!(visit(&gateway, "shop.example", &trusted), Some(200));

    for _ in 0..3 {
        work();
        let old_tls = Command::new("openssl")
            .args(["s_client", "-tls1", "-cipher", "ALL:@SECLEVEL=0"])
            .args(["-servername", "shop.example", "-connect"])
            .arg(gateway.https.to_string())
            .stdin(Stdio::null())
            .output();
        assert!(!old_tls.unwrap().status.success());
    }
    let scan = || {
        work();
        for host in ["plain.example", "unknown.example"]
            .into_iter()
            .chain(["shop.example"; 20])
        {
            assert_eq!(visit(&gateway, host, &other), None);
        }
        let mut client = gateway.tls_client("shop.example");
        for path in ["/.env", "/.git/config", "/wp-login.php"] {
            assert_eq!(client.get("shop.example", path).status, 404);
        }
    };

    // The health report that finds the control host has also seen the scans.
    assert_eq!(
        reject_until_failing(&gateway, "control.example", &trusted, scan),
        [r#"{host="control.example",reason="HandshakesFail"} 1"#]
    );
}

#[test]
fn host_and_port_fail_until_they_have_an_endpoint() {
    let backend = Backend::echo();
    let [address] = ports::free_addresses();
    let port = address.port();
    let gateway = Setup::new()
        .setting("tcp-services-configmap: default/tcp")
        .manifest(format!(
            "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: tcp}}, \
             data: {{'{port}': 'default/web:80'}}}}"
        ))
        .named("web.yaml", &service("web", &[]))
        .ingress(&Ingress::new("shop", "shop.example").path("Prefix", "/", "web"))
        .start();

    assert_eq!(gateway.client().get("shop.example", "/").status, 503);
    let expected = [
        r#"{host="shop.example",reason="NoEndpoints"} 1"#.to_owned(),
        format!(r#"{{port="{port}",transport="TCP",reason="NoEndpoints"}} 1"#),
    ];
    eventually("the outages", || outages(&gateway) == expected);

    gateway.write("web.yaml", &service("web", &[backend.address()]));
    eventually("their end", || outages(&gateway).is_empty());
    assert_eq!(gateway.client().get("shop.example", "/").status, 200);
    assert_eq!(Client::plain(address).get("shop.example", "/").status, 200);
}

#[test]
fn rate_limited_scanner_is_not_an_outage() {
    let backend = Backend::echo();
    let trusted = Authority::new("trusted");
    let limited = Ingress::new("shop", "shop.example")
        .annotation("limit-rpm", "1")
        .path("Prefix", "/", "web");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(limited.yaml())
        .manifest(site("control", &Authority::new("untrusted")))
        .start();

    let mut scanner = gateway.client();
    let refused = (0..300)
        .filter(|_| scanner.get("shop.example", "/").status == 503)
        .count();
    assert!(refused > 280, "{refused}");

    // The other outage shows that the monitor has evaluated this traffic.
    assert_eq!(
        reject_until_failing(&gateway, "control.example", &trusted, || ()),
        [r#"{host="control.example",reason="HandshakesFail"} 1"#]
    );
    let metrics = gateway.admin("/metrics");
    let counted = metrics
        .lines()
        .find(|line| line.starts_with("portcullis_requests_limited_total{"));
    assert!(counted.unwrap().ends_with(&format!(" {refused}")));
}

#[test]
fn a_host_that_a_typo_detaches_is_an_outage() {
    let backend = Backend::echo();
    let shop = Ingress::new("shop", "shop.example")
        .path("Prefix", "/", "web")
        .yaml();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .named("shop.yaml", &shop)
        .start();

    gateway.write(
        "shop.yaml",
        &shop.replace("spec:\n", "spec:\n  ingressClassName: portculis\n"),
    );
    eventually("the outage", || {
        outages(&gateway) == [r#"{host="shop.example",reason="IngressClassNotFound"} 1"#]
    });
    assert_eq!(gateway.client().get("shop.example", "/").status, 404);

    gateway.write("shop.yaml", &shop);
    eventually("its end", || outages(&gateway).is_empty());
}

#[test]
fn clients_of_plain_http_do_not_hide_failing_handshakes() {
    let backend = Backend::echo();
    let gateway = Setup::new()
        .setting("ssl-redirect: false")
        .service("web", &[backend.address()])
        .manifest(site("shop", &Authority::new("untrusted")))
        .start();
    let plain = || assert_eq!(gateway.client().get("shop.example", "/app").status, 200);
    assert_eq!(
        reject_until_failing(&gateway, "shop.example", &Authority::new("trusted"), plain),
        [r#"{host="shop.example",reason="HandshakesFail"} 1"#]
    );
}

#[test]
fn a_route_that_expects_tls_of_a_plain_backend_fails_alone() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let wrong = Ingress::new("wrong", "wrong.example")
        .annotation("backend-protocol", "HTTPS")
        .annotation("proxy-connect-timeout", "2");
    let gateway = Setup::new()
        .service("web", &[silent.local_addr().unwrap()])
        .ingress(&wrong.path("Prefix", "/", "web"))
        .ingress(&Ingress::new("plain", "plain.example").path("Prefix", "/", "web"))
        .start();
    assert_eq!(gateway.client().get("wrong.example", "/").status, 504);
    assert_eq!(
        eventually("the outage", || Some(outages(&gateway))
            .filter(|all| !all.is_empty())),
        [r#"{host="wrong.example",reason="EndpointUnhealthy"} 1"#]
    );
}

/// Sets up a Gateway with the listener `tcp` at `address`, and a route that names `section`.
fn tcp_route(address: SocketAddr, section: &str) -> Setup {
    let port = address.port();
    Setup::new()
        .setting(&format!("gateway-ports: '{port}'"))
        .manifest(yaml([&gateway_class()]))
        .manifest(format!(
            "apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: edge}}
spec: {{gatewayClassName: portcullis, listeners: [{{name: tcp, protocol: TCP, port: {port}}}]}}
---
apiVersion: gateway.networking.k8s.io/v1alpha2
kind: TCPRoute
metadata: {{name: db}}
spec:
  parentRefs: [{{name: edge, sectionName: {section}}}]
  rules: [{{backendRefs: [{{name: web, port: 80}}]}}]
"
        ))
}

fn port_outage(address: SocketAddr, reason: &str) -> String {
    format!(
        r#"{{port="{}",transport="TCP",reason="{reason}"}} 1"#,
        address.port()
    )
}

#[test]
fn a_port_whose_route_a_typo_detaches_is_an_outage() {
    let backend = Backend::echo();
    let [address] = ports::free_addresses();
    let gateway = tcp_route(address, "tpc")
        .service("web", &[backend.address()])
        .start();
    eventually("the outage", || {
        outages(&gateway) == [port_outage(address, "NoMatchingParent")]
    });
}

#[test]
fn backend_closing_each_relayed_connection_is_an_outage() {
    let closing = TcpListener::bind("127.0.0.1:0").unwrap();
    let [address] = ports::free_addresses();
    let passed = Ingress::new("shop", "shop.example").annotation("ssl-passthrough", "true");
    let gateway = tcp_route(address, "tcp")
        .setting("enable-ssl-passthrough: true")
        .service("web", &[closing.local_addr().unwrap()])
        .ingress(&passed.path("Prefix", "/", "web"))
        .start();
    // It answers only a client whose first byte is `!`.
    thread::spawn(move || {
        for mut stream in closing.incoming().flatten() {
            let mut first = [0];
            if stream.read_exact(&mut first).is_ok() && first == *b"!" {
                stream.write_all(b"!").unwrap();
            }
        }
    });
    let is_answered = |request: &[u8]| {
        let mut stream = eventually("the port", || TcpStream::connect(address).ok());
        stream.write_all(request).unwrap();
        stream.read_exact(&mut [0]).is_ok()
    };

    let expected = [
        r#"{host="shop.example",reason="EndpointUnhealthy"} 1"#.into(),
        port_outage(address, "EndpointUnhealthy"),
    ];
    eventually("the outages", || {
        !is_answered(b"hello") && outages(&gateway) == expected
    });
    assert!(is_answered(b"!"));
    eventually("their end", || {
        !is_answered(b"hello") && outages(&gateway).is_empty()
    });
}

#[test]
fn a_listener_on_a_port_that_is_not_allowed_is_an_outage() {
    let [address, allowed] = ports::free_addresses();
    let gateway = tcp_route(address, "tcp")
        .setting(&format!("gateway-ports: '{}'", allowed.port()))
        .start();
    eventually("the outage", || {
        outages(&gateway) == [port_outage(address, "PortUnavailable")]
    });
}

#[test]
fn redirects_to_failing_requests_do_not_hide_the_outage() {
    let backend = Backend::answering(
        "HTTP/1.1 500 Error\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
        After::Close,
    );
    let trusted = Authority::new("trusted");
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .manifest(site("shop", &trusted))
        .start();
    eventually("the outage", || {
        assert_eq!(gateway.client().get("shop.example", "/app").status, 308);
        assert_eq!(visit(&gateway, "shop.example", &trusted), Some(500));
        outages(&gateway) == [r#"{host="shop.example",reason="ServerErrors"} 1"#]
    });
}
