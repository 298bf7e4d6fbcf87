//! Connections that were opened for another host, or under an earlier policy.

use std::net::TcpStream;
use std::sync::Arc;

use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::frames::{FrameClient, GOAWAY, HEADERS};
use portcullis_testing::wire::Wire;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{CipherSuite, ClientConfig, RootCertStore};

use super::*;
use crate::istio::mesh::setup::{Ca, Mesh, bundle};
use crate::properties::handshakes::tls12_config;
use crate::protocols::http3::client::{Http3, config};

#[test]
fn strict_host_is_not_reachable_through_another_sni() {
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .manifest(host("lax", &[]) + &host("strict", &[("ssl-ciphers", AES256)]))
        .start();

    for sni in [Some("lax"), Some("unknown"), None] {
        let statuses = probe_through(&gateway, sni, "strict");
        assert_eq!(statuses, served(&[AES256], 421), "{sni:?}");
    }
}

#[test]
fn a_strict_host_is_not_reachable_through_the_mesh_port() {
    let (web, ca) = (Backend::echo(), Ca::new());
    let setup = Setup::new()
        .manifest(bundle(&ca.root(), ""))
        .manifest(host("new", &[("ssl-protocols", "TLSv1.3")]))
        .manifest(host("strict", &[("ssl-ciphers", AES256)]));
    let mesh = Mesh::start(setup, ca, web.address(), &[]);

    for (host, status) in [("new.site.test", 200), ("strict.site.test", 421)] {
        let response = Client::tls(mesh.port, Some(host)).get(host, "/");
        assert_eq!(response.status, status, "{host}");
    }
}

#[test]
fn session_is_not_resumed_with_a_dropped_version_or_suite() {
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .named("a.yaml", &host("a", &[]))
        .start();
    let folder = tempfile::tempdir().unwrap();
    let session = |suite: &str| folder.path().join(suite).to_str().unwrap().to_owned();
    let connect = |suite, option| {
        let file = session(suite);
        let arguments = [&only(suite)[..], &[option, &file]].concat();
        s_client(&gateway, Some("a"), "a", &arguments)
    };

    for suite in [AES128, OLD_AES128] {
        connect(suite, "-sess_out");
        assert!(connect(suite, "-sess_in").contains("Reused, "), "{suite}");
    }
    gateway.write("a.yaml", &host("a", &[("ssl-ciphers", AES256)]));
    for suite in [AES128, OLD_AES128] {
        eventually("the refusal", || {
            status_in(&connect(suite, "-sess_in")) == REFUSED
        });
    }
}

#[tokio::test]
async fn open_connections_get_421_and_close_when_host_tightens() {
    const HOST: &str = "a.site.test";
    let (web, authority) = (Backend::echo(), Authority::new("test"));
    let gateway = setup(&web, &authority)
        .setting("use-http3: true")
        .named("a.yaml", &host("a", &[]))
        .start();

    let suite = CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
    let tcp = TcpStream::connect(gateway.https).unwrap();
    let wire = Wire::with_config(tcp, Some(HOST), tls12_config(&authority, &[suite])).unwrap();
    let mut http1 = Client { wire };
    assert_eq!(http1.get(HOST, "/").status, 200);
    let mut http2 = FrameClient::connect(gateway.https, HOST, &[]);
    let mut http3 = Http3::connect(gateway.https, HOST).await;
    assert_eq!(http3.get(HOST, "/").await.status, 200);

    gateway.write("a.yaml", &host("a", &[("ssl-ciphers", AES256)]));
    eventually("the new policy", || {
        status_in(&s_client(&gateway, Some("a"), "a", &only(AES128))) == REFUSED
    });

    assert_eq!(http1.get(HOST, "/").status, 421);
    http1.assert_closed();

    http2.get(1, HOST, "/");
    let mut statuses = Vec::new();
    let mut has_goaway = false;
    while statuses.is_empty() || !has_goaway {
        let frame = http2.read().expect("a response and GOAWAY");
        has_goaway |= frame.kind == GOAWAY;
        if frame.kind == HEADERS {
            statuses.push(frame.status());
        }
    }
    assert_eq!(statuses, [Some(421)]);

    assert_eq!(http3.get(HOST, "/").await.status, 421);
    http3.goaway(0).await;
    let again = Http3::connect(gateway.https, HOST).await;
    assert_eq!(again.get(HOST, "/").await.status, 200);
}

#[tokio::test]
async fn shared_connections_stay_open_and_http3_needs_tls_13() {
    let web = Backend::echo();
    let gateway = setup(&web, &Authority::new("test"))
        .setting("use-http3: true")
        .manifest(host("lax", &[]) + &host("strict", &[("ssl-ciphers", CHACHA)]))
        .manifest(host("new", &[("ssl-protocols", "TLSv1.3")]))
        .manifest(host("old", &[("ssl-protocols", "TLSv1.2")]))
        .start();

    let mut http2 = gateway.http2("lax.site.test").await;
    let http3 = Http3::connect(gateway.https, "lax.site.test").await;
    for (label, status) in [("strict", 421), ("old", 421), ("new", 200), ("lax", 200)] {
        let host = format!("{label}.site.test");
        assert_eq!(
            http2.get(&host, "/").await.unwrap().status,
            status,
            "{host}"
        );
        assert_eq!(http3.get(&host, "/").await.status, status, "{host}");
    }

    // Only this connection's Initial packets use AES-128.
    let strict = Http3::connect(gateway.https, "strict.site.test").await;
    assert_eq!(strict.get("strict.site.test", "/").await.status, 200);

    let old = Http3::handshake(gateway.https, "old.site.test", config(None)).await;
    assert!(old.is_err());
    for (host, is_advertised) in [("old.site.test", false), ("new.site.test", true)] {
        let response = gateway.tls_client(host).get(host, "/");
        assert_eq!(response.status, 200);
        assert_eq!(response.field("alt-svc").is_some(), is_advertised, "{host}");
    }
}

#[test]
fn further_post_quantum_groups_can_be_enabled() {
    use aws_lc_rs::kx_group::{MLKEM1024, SECP256R1MLKEM768, X25519};

    let (web, authority) = (Backend::echo(), Authority::new("test"));
    let gateway = setup(&web, &authority).start();
    let connects = |group| {
        let provider = CryptoProvider {
            kx_groups: vec![group],
            ..aws_lc_rs::default_provider()
        };
        let mut roots = RootCertStore::empty();
        roots.add(authority.der()).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let tcp = TcpStream::connect(gateway.https).unwrap();
        Wire::with_config(tcp, Some("a.site.test"), config).is_ok()
    };
    let groups = [SECP256R1MLKEM768, MLKEM1024, X25519];

    assert_eq!(groups.map(connects), [false, false, true]);
    gateway.apply("ssl-ecdh-curve: SecP256r1MLKEM768:MLKEM1024");
    assert_eq!(groups.map(connects), [true, true, false]);

    gateway.apply("ssl-ecdh-curve: X25519:P-384");
    let output = s_client(&gateway, Some("a"), "a", &["-groups", "P-384:X25519"]);
    assert!(output.contains("Temp Key: ECDH, secp384r1"), "{output}");
}
