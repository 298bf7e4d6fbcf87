//! Transport policies with certificates of the workload CA.

mod at_gateway;
mod edge;
mod hbone;
mod headers;
mod namespaces;
mod pod_certificate;
mod ready_policies;
mod revocation;
mod services;
pub mod setup;
mod waypoint;
mod waypoint_policies;
mod waypoint_tokens;

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::PemPair;
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::hellos::assert_one_hello;
use portcullis_testing::wire::Wire;
use rustls::ProtocolVersion::{TLSv1_2, TLSv1_3};

use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::{Ingress, secret};
use setup::{Ca, JOB, Mesh, NOTHING, WEB, authorization, authorization_rule, peer_authentication};

#[test]
fn strict_requires_a_client_certificate() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let web = mesh.ca.issue(WEB);
    for client in [mesh.plain(), mesh.anonymous(), mesh.as_(&web)].iter_mut() {
        assert_eq!(client.get("a.example", "/").status, 200);
    }
    mesh.policy(&peer_authentication("STRICT"));
    let refused = mesh.waits_for("STRICT", 403, || mesh.plain());
    let text = String::from_utf8(refused.body).unwrap();
    assert!(text.contains("policy_denied"), "{text}");
    assert!(
        !text.contains("istio_converted"),
        "policies are not named to clients: {text}"
    );
    let seen = backend.requests().len();
    assert_eq!(mesh.anonymous().get("a.example", "/").status, 403);
    assert_eq!(
        backend.requests().len(),
        seen,
        "nothing reaches the workload"
    );
    assert_eq!(mesh.as_(&web).get("a.example", "/").status, 200);
    // Policies are evaluated for each request of a connection.
    let mut kept = mesh.anonymous();
    assert_eq!(kept.get("a.example", "/").status, 403);
    mesh.policy(&peer_authentication("PERMISSIVE"));
    mesh.waits_for("PERMISSIVE", 200, || mesh.anonymous());
    assert_eq!(kept.get("a.example", "/").status, 200);
    // An invalid policy keeps the last valid one, which is PERMISSIVE.
    mesh.policy(&peer_authentication("STRIKT"));
    eventually("the last good policy", || {
        mesh.gateway
            .admin("/api/v1/policies")
            .contains(r#""in_force":"last-good""#)
    });
    assert_eq!(mesh.anonymous().get("a.example", "/").status, 200);
    assert!(
        mesh.status().contains("1 policies, see /api/v1/policies"),
        "{}",
        mesh.status()
    );
}

#[test]
fn common_clients_need_one_hello_on_the_mesh_ports() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    assert_one_hello(mesh.port, "a.example", &[TLSv1_3, TLSv1_2]);
    assert_one_hello(mesh.hbone, "a.example", &[TLSv1_3]);
}

#[test]
fn dry_run_policies_are_only_counted() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let tried = authorization_rule("DENY", "from: [{source: {notPrincipals: [\"*\"]}}]").replace(
        "name: a,",
        "name: tried, annotations: {istio.io/dry-run: \"true\"},",
    );
    mesh.policy(&tried);
    let matched = r#"portcullis_policy_dry_run_total{namespace="default",policy="tried",action="DENY",matched="true"}"#;
    eventually("the count", || {
        assert_eq!(mesh.plain().get("a.example", "/").status, 200);
        mesh.gateway.admin("/metrics").contains(matched)
    });
    let web = mesh.ca.issue(WEB);
    assert_eq!(mesh.as_(&web).get("a.example", "/").status, 200);
    eventually("the other count", || {
        mesh.gateway
            .admin("/metrics")
            .contains(&matched.replace("true", "false"))
    });
    assert!(
        mesh.gateway
            .admin("/api/v1/policies")
            .contains(r#"{"policy":"default/tried","action":"DENY","matched":"#)
    );
    assert!(mesh.status().contains("1 in dry run"), "{}", mesh.status());
}

#[test]
fn the_series_of_a_deleted_policy_are_removed() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let has_series = || mesh.gateway.admin("/metrics").contains(r#"policy="a""#);
    let rule = "from: [{source: {notPrincipals: [\"*\"]}}]";
    mesh.policy(&authorization_rule("DENY", rule));
    mesh.waits_for("the policy", 403, || mesh.plain());
    eventually("its series", has_series);

    mesh.policy(&peer_authentication("PERMISSIVE"));
    eventually("its removal, without a request", || !has_series());
}

#[test]
fn policies_distinguish_identities() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let (web, job) = (mesh.ca.issue(WEB), mesh.ca.issue(JOB));
    mesh.policy(&authorization("ALLOW", "cluster.local/ns/shop/sa/web"));
    mesh.waits_for("the policy", 403, || mesh.as_(&job));
    assert_eq!(mesh.as_(&web).get("a.example", "/").status, 200);
    assert_eq!(mesh.plain().get("a.example", "/").status, 403);
    // Neither a header nor an unrequested certificate is an identity.
    let element = "x-forwarded-client-cert: URI=spiffe://cluster.local/ns/shop/sa/web";
    let forged = format!("GET / HTTP/1.1\r\nHost: a.example\r\n{element}\r\n\r\n");
    assert_eq!(mesh.plain().ask(forged).status, 403);
    let tcp = TcpStream::connect(mesh.gateway.https).unwrap();
    let mut public = Client {
        wire: Wire::mutual(tcp, "a.example", &web.certificates_pem(), &web.key_pem).unwrap(),
    };
    assert_eq!(public.get("a.example", "/").status, 403);
}

#[test]
fn rejects_certificates_of_other_cas() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let other = Ca::new();
    for (identity, what) in [
        (
            mesh.ca.issue("spiffe://partner.example/ns/shop/sa/web"),
            "another trust domain",
        ),
        (other.issue(WEB), "another authority"),
    ] {
        let Ok(mut client) = mesh.try_as(&identity) else {
            continue;
        };
        client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
        assert!(matches!(client.wire.fill(), Err(_) | Ok(0)), "{what}");
    }
    assert!(backend.requests().is_empty());
}

#[test]
fn policies_apply_to_external_names() {
    let backend = Backend::echo();
    let external = format!(
        "---\napiVersion: v1\nkind: Service\nmetadata: {{name: by-name, namespace: default}}\n\
         spec: {{type: ExternalName, externalName: localhost, ports: [{{port: {}}}]}}\n",
        backend.address().port()
    );
    let port = format!("{{number: {}}}", backend.address().port());
    let ingress = Ingress::new("name", "name.example").path_to("Prefix", "/", "by-name", &port);
    let setup = Setup::new().manifest(external).ingress(&ingress);
    let mesh = Mesh::start(setup, Ca::new(), backend.address(), &[]);
    let mut kept = mesh.plain();
    assert_eq!(
        kept.get("name.example", "/").status,
        200,
        "there are no policies"
    );
    // The policy selects the pod at 127.0.0.1, not the external name.
    mesh.policy(&peer_authentication("STRICT"));
    mesh.waits_for("STRICT", 403, || mesh.plain());
    for client in [&mut kept, &mut mesh.plain()] {
        let refused = client.get("name.example", "/refused");
        assert_eq!(refused.status, 403, "{}", refused.text());
        assert!(refused.text().contains("policy_denied"));
    }
    // A request that the policy has ended in flight can reach the backend late, so only these
    // requests count.
    let requests = backend.requests();
    assert!(requests.iter().all(|request| request.target != "/refused"));
    mesh.policy(NOTHING);
    mesh.waits_for("no policy", 200, || mesh.plain());
    assert_eq!(kept.get("name.example", "/").status, 200);
    // Without a pod, the namespace's policies apply.
    mesh.policy(&authorization("ALLOW", "cluster.local/ns/shop/sa/web"));
    eventually("the policy", || {
        mesh.plain().get("name.example", "/").status == 403
    });
}

/// Returns a backend that sends a byte from time to time until the connection closes.
fn endless() -> Backend {
    Backend::on_request(|request, wire| {
        if request.target != "/endless" {
            let _ = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
            return After::KeepAlive;
        }
        let mut sent = wire.send("HTTP/1.1 200 OK\r\nContent-Length: 1000000\r\n\r\n");
        while sent.is_ok() {
            sent = wire.send("x");
            thread::sleep(Duration::from_millis(20));
        }
        After::Close
    })
}

#[test]
fn policy_changes_close_only_denied_requests() {
    let backend = endless();
    let mesh = Mesh::before(backend.address(), &[]);
    let (web, job) = (mesh.ca.issue(WEB), mesh.ca.issue(JOB));
    let open = |identity: &PemPair| {
        let mut client = mesh.as_(identity);
        client.send("GET /endless HTTP/1.1\r\nHost: a.example\r\n\r\n");
        assert!(client.wire.fill().unwrap() > 0);
        client
    };
    let (mut denied, mut twin, mut stays) = (open(&job), open(&job), open(&web));
    mesh.enforce(&authorization("DENY", "cluster.local/ns/nowhere/sa/nobody"));
    // The worker has seen the policy when it answers a later request.
    assert_eq!(mesh.as_(&job).get("a.example", "/").status, 200);
    for client in [&mut denied, &mut twin, &mut stays] {
        client.wire.input.clear();
        assert!(
            client.wire.fill().unwrap() > 0,
            "an unrelated policy closes no connection"
        );
    }
    assert!(
        !mesh
            .gateway
            .log()
            .contains("connection closed due to policy change")
    );
    mesh.policy(&authorization("DENY", "cluster.local/ns/batch/sa/job"));
    denied.wire.take_all();
    twin.wire.take_all();
    stays.wire.input.clear();
    for _ in 0..5 {
        assert!(stays.wire.fill().unwrap() > 0);
    }
    eventually("the log line", || {
        mesh.gateway
            .log()
            .contains("connection closed due to policy change")
    });
}

#[test]
fn fast_policy_changes_leave_no_denied_request_open() {
    let backend = endless();
    let mesh = Mesh::before(backend.address(), &[]);
    let job = mesh.ca.issue(JOB);
    let deny = authorization("DENY", "cluster.local/ns/batch/sa/job");
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut open = Vec::new();
                while !stop.load(Ordering::Relaxed) && open.len() < 150 {
                    let mut client = mesh.as_(&job);
                    client.send("GET /endless HTTP/1.1\r\nHost: a.example\r\n\r\n");
                    open.push(client);
                }
                // Each response is either 403 or aborted.
                for client in &mut open {
                    client.send("GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n");
                    client.wire.take_all();
                }
            });
        }
        eventually("some are admitted", || {
            backend
                .requests()
                .iter()
                .filter(|request| request.target == "/endless")
                .count()
                > 10
        });
        mesh.flip(&deny, &job);
        stop.store(true, Ordering::Relaxed);
    });
}

/// The mesh port accepts only certificates issued by the mesh's roots.
#[test]
fn mesh_port_does_not_serve_hosts_with_client_certificates() {
    let backend = Backend::echo();
    let mesh = Mesh::before(backend.address(), &[]);
    let web = mesh.ca.issue(WEB);
    assert_eq!(mesh.as_(&web).get("a.example", "/").status, 200);
    let ca = secret("edge-ca", &web).replace("tls.crt", "ca.crt");
    let asking = Ingress::new("edge", "a.example")
        .path("Prefix", "/edge", "web")
        .annotation("auth-tls-secret", "edge-ca");
    let mut open = mesh.as_(&web);
    assert_eq!(open.get("a.example", "/").status, 200);
    mesh.gateway.write("edge.yaml", &(ca + &asking.yaml()));
    mesh.waits_for("the host to ask", 421, || mesh.as_(&web));
    assert_eq!(open.get("a.example", "/").status, 421);
    assert_eq!(mesh.anonymous().get("a.example", "/").status, 421);
    assert_eq!(
        mesh.gateway
            .tls_client("a.example")
            .get("a.example", "/")
            .status,
        400
    );
}

#[test]
fn mesh_port_presents_a_supported_key_type() {
    use portcullis_certs::keys::KeyPairAlgorithm;
    use portcullis_testing::certificates::Authority;
    use rustls::CipherSuite;

    use crate::properties::handshakes::{AES_128, tls12_config};

    const HOST: &str = "dual.example";
    let (backend, ca, public) = (Backend::echo(), Ca::new(), Authority::new("public"));
    let pair = |algorithm| public.leaf(&[HOST]).algorithm(algorithm).issue();
    let ingress = Ingress::new("dual", HOST).path("Prefix", "/", "web");
    let second_entry = format!("tls: [{{hosts: [{HOST}], secretName: rsa}}, ");
    let setup = Setup::new()
        .manifest(setup::bundle(&ca.root(), ""))
        .secret("ecdsa", &pair(KeyPairAlgorithm::EcdsaP256))
        .secret("rsa", &pair(KeyPairAlgorithm::Rsa))
        .manifest(ingress.tls("ecdsa").yaml().replace("tls: [", &second_entry));
    let mesh = Mesh::start(setup, ca, backend.address(), &[]);

    for suite in [AES_128, CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256] {
        let tcp = TcpStream::connect(mesh.port).unwrap();
        let wire = Wire::with_config(tcp, Some(HOST), tls12_config(&public, &[suite]));
        assert_eq!(wire.err().map(|it| it.to_string()), None, "{suite:?}");
    }
}
