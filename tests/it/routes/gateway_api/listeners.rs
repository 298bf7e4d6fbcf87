//! Listeners: certificates, client certificates, ports, and changes under load.

use std::net::UdpSocket;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use portcullis_base::clock::Timestamp;
use portcullis_testing::certificates::PemPair;
use portcullis_testing::wire::Wire;

use super::*;
use crate::fixtures::manifests::{secret, service};

const HTTPS: &str =
    "{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: edge-tls}]}}";
const CA_REFS: &str = "caCertificateRefs: [{kind: ConfigMap, name: ca}]";

fn ca(pem: &str) -> String {
    format!(
        "---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: ca}}, data: {{ca.crt: {pem:?}}}}}\n"
    )
}

fn validating(mode: &str) -> String {
    edge(&format!(
        "listeners: [{HTTPS}], tls: {{frontend: {{default: {{validation: {{mode: {mode}, {CA_REFS}}}}}}}}}"
    ))
}

fn connect(gateway: &Gateway, pair: &PemPair) -> Option<Client> {
    let tcp = TcpStream::connect(gateway.https).unwrap();
    Some(Client {
        wire: Wire::mutual(tcp, "a.example", &pair.certificates_pem(), &pair.key_pem).ok()?,
    })
}

/// Returns the response status, or `None` if the connection closes without a response.
fn status(client: &mut Option<Client>) -> Option<u16> {
    let client = client.as_mut()?;
    client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
    client.wire.fill().ok()?;
    client.next_response().map(|response| response.status)
}

#[test]
fn client_validation_applies_to_handshakes_and_open_connections() {
    let (web, trusted, other) = (
        backend("web"),
        Authority::new("trusted"),
        Authority::new("other"),
    );
    let [good, foreign] =
        [&trusted, &other].map(|ca| ca.leaf(&[]).common_name("client").for_clients().issue());
    let expired = trusted
        .leaf(&[])
        .common_name("client")
        .valid(Timestamp::from_unix(1_000), Timestamp::from_unix(2_000))
        .for_clients()
        .issue();
    let route = http_route("web", &format!("{{{TO_WEB}}}"));
    let gateway = setup(&web)
        .named("ca.yaml", &ca(&trusted.pem()))
        .manifest(route)
        .start();
    let mut anonymous = Some(gateway.tls_client("a.example"));
    assert_eq!(status(&mut anonymous), Some(200));

    gateway.write("gateway.yaml", &validating("AllowInsecureFallback"));
    eventually("the handshake is outdated", || {
        status(&mut anonymous) == Some(421)
    });
    let mut tolerated = connect(&gateway, &expired);
    assert_eq!(status(&mut tolerated), Some(200));
    eventually("the backend gets the result", || {
        web.requests()
            .iter()
            .any(|it| it.field("ssl-client-verify") == Some("FAILED:certificate has expired"))
    });

    gateway.write("gateway.yaml", &validating("AllowValidOnly"));
    eventually("the client is rejected", || {
        status(&mut tolerated) == Some(400)
    });
    assert_eq!(
        status(&mut Client::try_tls(gateway.https, Some("a.example"), &[]).ok()),
        None
    );
    assert_eq!(
        [&foreign, &expired].map(|pair| status(&mut connect(&gateway, pair))),
        [None; 2]
    );
    eventually("the log names the client", || {
        let log = gateway.log();
        let mut lines = log.lines();
        lines.any(|line| line.contains("certificate rejected") && line.contains("=127.0.0.1"))
    });
    let mut valid = connect(&gateway, &good);
    assert_eq!(status(&mut valid), Some(200));

    gateway.write("ca.yaml", &ca("invalid"));
    eventually("the listener is closed", || status(&mut valid) == Some(403));
    assert_eq!(status(&mut connect(&gateway, &good)), None);
}

#[test]
fn route_can_require_client_certificates_unless_listener_does() {
    let (web, trusted) = (backend("web"), Authority::new("trusted"));
    let good = trusted
        .leaf(&[])
        .common_name("client")
        .for_clients()
        .issue();
    let gateway = setup(&web)
        .manifest(ca(&trusted.pem()))
        .manifest(
            ca(&trusted.pem())
                .replace("ConfigMap", "Secret")
                .replace(" data", " stringData"),
        )
        .manifest(http_route(
            "web, annotations: {portcullis.dev/auth-tls-secret: ca}",
            &format!("{{{TO_WEB}}}"),
        ))
        .start();
    assert_eq!(status(&mut connect(&gateway, &good)), Some(200));
    assert_eq!(
        status(&mut Some(gateway.tls_client("a.example"))),
        Some(400)
    );
    assert_eq!(status(&mut Some(gateway.client())), Some(403));
    gateway.write("gateway.yaml", &validating("AllowInsecureFallback"));
    eventually("the route is closed", || {
        status(&mut connect(&gateway, &good)) == Some(503)
    });
}

#[test]
fn last_good_certificate_survives_bad_secret_and_restart() {
    let authority = Authority::new("test");
    let [first, second] =
        [1, 2].map(|serial| authority.leaf(&["a.example"]).serial(serial).issue());
    let gateway = Setup::new()
        .manifest(GATEWAY)
        .named("tls.yaml", &secret("edge-tls", &first))
        .start();
    let serves = |pair: &PemPair| {
        gateway.tls_client("a.example").wire.certificate()
            == CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap()
    };
    gateway.write(
        "tls.yaml",
        &secret(
            "edge-tls",
            &PemPair {
                key_pem: first.key_pem.clone(),
                ..second.clone()
            },
        ),
    );
    eventually("a diagnostic", || {
        diagnostics(&gateway, "edge")
            .concat()
            .contains("last good certificate")
    });
    assert!(serves(&first));
    gateway.restart();
    assert!(serves(&first));
    gateway.write("tls.yaml", &secret("edge-tls", &second));
    eventually("the new certificate", || serves(&second));
}

#[test]
fn a_secret_verifies_clients() {
    let (web, authorities) = (backend("web"), ["first", "second"].map(Authority::new));
    let [first, second] = authorities
        .each_ref()
        .map(|ca| ca.leaf(&[]).common_name("a").for_clients().issue());
    let in_secret = |authority: &Authority| {
        ca(&authority.pem())
            .replace("ConfigMap", "Secret")
            .replace(" data:", " stringData:")
    };
    let gateway = setup(&web)
        .named(
            "gateway.yaml",
            &validating("AllowValidOnly").replace("ConfigMap", "Secret"),
        )
        .named("ca.yaml", &in_secret(&authorities[0]))
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
        .start();

    let statuses = || [&first, &second].map(|pair| status(&mut connect(&gateway, pair)));
    assert_eq!(statuses(), [Some(200), None]);
    gateway.write("ca.yaml", &in_secret(&authorities[1]));
    eventually("the new CA", || statuses() == [None, Some(200)]);
}

#[test]
fn a_cluster_trust_bundle_verifies_clients() {
    let (web, authorities) = (backend("web"), ["first", "second"].map(Authority::new));
    let [first, second] = authorities
        .each_ref()
        .map(|ca| ca.leaf(&[]).common_name("a").for_clients().issue());
    let bundle = |ca: &Authority| {
        format!(
            "{{apiVersion: certificates.k8s.io/v1, kind: ClusterTrustBundle, metadata: {{name: 'a.example:b:c'}}, \
             spec: {{signerName: a.example/b, trustBundle: {:?}}}}}\n",
            ca.pem()
        )
    };
    let reference = "caCertificateRefs: [{group: certificates.k8s.io, kind: ClusterTrustBundle, name: 'a.example:b:c'}]";
    let gateway = setup(&web)
        .named(
            "gateway.yaml",
            &validating("AllowValidOnly").replace(CA_REFS, reference),
        )
        .named("ca.yaml", &bundle(&authorities[0]))
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
        .start();
    let statuses = || [&first, &second].map(|pair| status(&mut connect(&gateway, pair)));
    assert_eq!(statuses(), [Some(200), None]);
    gateway.write("ca.yaml", &bundle(&authorities[1]));
    eventually("the new bundle", || statuses() == [None, Some(200)]);
}

#[test]
fn terminated_tls_route_reencrypts_with_client_certificate() {
    let authority = Authority::new("backends");
    let web = Backend::describing_tls(&authority.leaf(&["web.example"]).issue(), Some(&authority));
    let listener = HTTPS.replace("HTTPS", "TLS");
    let policy = format!(
        "targetRefs: [{{kind: Service, name: web}}], validation: {{hostname: web.example, {CA_REFS}}}"
    );
    let gateway = setup(&web)
        .named(
            "gateway.yaml",
            &edge(&format!(
                "listeners: [{listener}], tls: {{backend: {{clientCertificateRef: {{name: client}}}}}}"
            )),
        )
        .named("client.yaml", &secret("client", &authority.leaf(&["edge.example"]).for_clients().issue()))
        .manifest(ca(&authority.pem()) + &object("BackendTLSPolicy", "web", &policy))
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")).replace("HTTPRoute", "TLSRoute"))
        .start();
    assert!(
        get(&mut gateway.tls_client("a.example"), "a.example", "/").starts_with("200 web.example")
    );

    let is_reported = || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("lacks clientAuth")
    };
    assert!(!is_reported());
    gateway.write(
        "client.yaml",
        &secret("client", &authority.leaf(&["edge.example"]).issue()),
    );
    eventually("a warning about the usage", is_reported);

    // The backend requires the certificate, which a deletion withdraws after the grace period.
    gateway.write(
        "client.yaml",
        &secret(
            "client",
            &authority.leaf(&["edge.example"]).for_clients().issue(),
        ),
    );
    gateway.apply("secret-grace-period: 2s");
    let is_relayed = || {
        let mut client = Some(gateway.tls_client("a.example"));
        status(&mut client) == Some(200)
    };
    eventually("the next certificate", is_relayed);
    std::fs::remove_file(gateway.path("manifests/client.yaml")).unwrap();
    eventually("the key of the deleted Secret stays", || !is_relayed());
}

#[test]
fn secret_provides_backend_policy_ca_and_crl() {
    let authority = Authority::new("backends");
    let web = Backend::describing_tls(&authority.leaf(&["web.example"]).serial(7).issue(), None);
    let policy = "targetRefs: [{kind: Service, name: web}], \
                  validation: {hostname: web.example, caCertificateRefs: [{group: '', kind: Secret, name: ca}]}";
    // cert-manager writes `ca.crt` alongside a key pair.
    let ca_secret = |revoked: &[u64]| {
        let fields = format!(
            "stringData:\n  ca.crt: {:?}\n  ca.crl: {:?}\n",
            authority.pem(),
            authority.revocation_list(revoked)
        );
        secret("ca", &authority.leaf(&["other.example"]).issue()).replacen(
            "stringData:\n",
            &fields,
            1,
        )
    };
    let gateway = setup(&web)
        .named("gateway.yaml", &edge(&format!("listeners: [{HTTPS}]")))
        .named("ca.yaml", &ca_secret(&[]))
        .manifest(object("BackendTLSPolicy", "web", policy))
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
        .start();
    let answer = || get(&mut gateway.tls_client("a.example"), "a.example", "/");

    assert!(answer().starts_with("200 web.example"), "{}", answer());
    gateway.write("ca.yaml", &ca_secret(&[7]));
    eventually("the revocation", || answer().starts_with("502"));
}

/// Returns Service `dns`, whose endpoint responds to each datagram with `reply`.
fn udp_service(reply: u8) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let yaml = service("dns", &[socket.local_addr().unwrap()]);
    thread::spawn(move || {
        while let Ok((_, client)) = socket.recv_from(&mut [0]) {
            let _ = socket.send_to(&[reply], client);
        }
    });
    yaml.replace("TCP", "UDP")
        .replace("targetPort: web", "protocol: UDP")
}

#[test]
fn mapped_ports_serve_tcp_and_udp_on_the_shared_address() {
    let (web, [local]) = (backend("web"), ports::free_addresses());
    let listeners =
        "listeners: [{name: tcp, protocol: TCP, port: 53}, {name: udp, protocol: UDP, port: 53},
                     {name: unmapped, protocol: TCP, port: 54}]";
    let tcp_route = |metadata: &str| {
        http_route(metadata, &format!("{{{TO_WEB}}}")).replace("HTTPRoute", "TCPRoute")
    };
    let gateway = setup(&web)
        .setting(&format!(
            "gateway-ports: '53:{0}, 53:{0}/udp'",
            local.port()
        ))
        .named("gateway.yaml", &edge(listeners))
        .named("dns.yaml", &udp_service(1))
        .named("tcp.yaml", &tcp_route("tcp"))
        .manifest(
            http_route("udp", "{backendRefs: [{name: dns, port: 80}]}")
                .replace("HTTPRoute", "UDPRoute"),
        )
        .start();
    let replies = |expected| {
        let (socket, mut reply) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0]);
        socket
            .set_read_timeout(Some(Duration::from_millis(500)))
            .unwrap();
        socket.send_to(&[0], local).unwrap();
        socket.recv(&mut reply).is_ok() && reply == [expected]
    };
    eventually("a reply", || replies(1));
    gateway.write("dns.yaml", &udp_service(2));
    eventually("a reply of the new endpoint", || replies(2));
    let problems = diagnostics(&gateway, "edge");
    assert!(
        matches!(&problems[..], [only] if only.starts_with("PortUnavailable: Port 54")),
        "{problems:?}"
    );

    assert_eq!(status(&mut Some(Client::plain(local))), Some(200));
    for (annotation, expected) in [
        ("auth-tls-secret: ca", None),
        ("allowlist-source-range: 127.0.0.0/8", Some(200)),
        ("fixed-response-status: '403'", None),
        ("limit-connections: '100'", Some(200)),
    ] {
        gateway.write(
            "tcp.yaml",
            &tcp_route(&format!(
                "tcp, annotations: {{portcullis.dev/{annotation}}}"
            )),
        );
        eventually(annotation, || {
            status(&mut Some(Client::plain(local))) == expected
        });
    }
}

#[test]
fn churn_of_1000_routes_and_listeners_loses_no_request() {
    let (web, [extra]) = (backend("web"), ports::free_addresses());
    let created = "2026-01-01T00:00:00Z";
    let setup = setup(&web)
        .workers(2)
        .setting(&format!("gateway-ports: '81:{}'", extra.port()));
    let gateway = setup
        .setting("keep-alive-requests: 100000000")
        .manifest(route("web", "a.example", created, "web"))
        .start();
    let (http, https) = (gateway.http, gateway.https);
    let clients =
        [(false, false), (false, true), (true, false), (true, true)].map(|(is_tls, reconnects)| {
            let count = Arc::new(AtomicUsize::new(0));
            let counting = Arc::downgrade(&count);
            let connect = move || {
                if is_tls {
                    Client::tls(https, Some("a.example"))
                } else {
                    Client::plain(http)
                }
            };
            let thread = thread::spawn(move || {
                let mut client = connect();
                while let Some(count) = counting.upgrade() {
                    assert_eq!(get(&mut client, "a.example", "/"), "200 web");
                    if count.fetch_add(1, Relaxed) % 10 == 0 && reconnects {
                        client = connect();
                    }
                }
            });
            (count, thread)
        });
    let settle = |host: &str, expected| {
        eventually("the change is served", || {
            gateway.client().get(host, "/").status == expected
        });
        for (count, thread) in &clients {
            let before = count.load(Relaxed);
            eventually("more requests", || {
                count.load(Relaxed) > before + 10 || thread.is_finished()
            });
        }
    };
    // The second listener takes over the open connections' host, and every tenth route is on that
    // host too.
    let specific = HTTPS.replace("name: https", "name: specific, hostname: a.example");
    let more = format!("{GATEWAY}  - {{name: extra, protocol: HTTP, port: 81}}\n  - {specific}\n");
    settle("a.example", 200);
    for batch in 0..10 {
        let routes = (0..100).map(|at| {
            let hosts = format!(
                "r{batch}-{at}.example{}",
                if at % 10 == 0 { ", a.example" } else { "" }
            );
            route(&format!("r{batch}-{at}"), &hosts, created, "web")
        });
        gateway.write(
            &format!("r{batch}.yaml"),
            &routes.collect::<Vec<_>>().join("---\n"),
        );
        settle(&format!("r{batch}-99.example"), 200);
    }
    for (listeners, is_open) in [(&*more, true), (GATEWAY, false)] {
        gateway.write("gateway.yaml", listeners);
        eventually("the port follows its listener", || {
            TcpStream::connect(extra).is_ok() == is_open
        });
        settle("r0-0.example", 200);
    }
    for batch in 0..10 {
        std::fs::remove_file(gateway.path(&format!("manifests/r{batch}.yaml"))).unwrap();
        settle(&format!("r{batch}-99.example"), 404);
    }
    for (count, thread) in clients {
        drop(count);
        thread.join().expect("a request failed");
    }
}

#[test]
fn gateway_client_certificate_is_held_like_a_listener_one() {
    let authority = Authority::new("backends");
    let web = Backend::describing_tls(&authority.leaf(&["web.example"]).issue(), Some(&authority));
    let policy = format!(
        "targetRefs: [{{kind: Service, name: web}}], validation: {{hostname: web.example, {CA_REFS}}}"
    );
    let client = || authority.leaf(&["edge.example"]).for_clients().issue();
    let gateway = setup(&web)
        .setting("state-dir: state")
        .named(
            "gateway.yaml",
            &edge(&format!(
                "listeners: [{HTTPS}], tls: {{backend: {{clientCertificateRef: {{name: client}}}}}}"
            )),
        )
        .named("client.yaml", &secret("client", &client()))
        .manifest(ca(&authority.pem()) + &object("BackendTLSPolicy", "web", &policy))
        .manifest(http_route("web", &format!("{{{TO_WEB}}}")))
        .start();

    let mismatched = PemPair {
        key_pem: client().key_pem,
        ..client()
    };
    gateway.until_applied(|| gateway.write("client.yaml", &secret("client", &mismatched)));
    let gateway = gateway.stop_and_start();
    assert_eq!(
        status(&mut Some(gateway.tls_client("a.example"))),
        Some(200)
    );
}
