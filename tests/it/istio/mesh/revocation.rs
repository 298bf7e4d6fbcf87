//! Revocation lists and other sources of roots.

use std::net::SocketAddr;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::hbone::NodeProxy;
use portcullis_testing::tcp::TcpBackend;

use super::setup::{Ca, GATEWAY, JOB, Mesh, WEB, bundle};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::secret;

/// Starts a gateway with its trust bundle in a separate file.
fn trusting(authority: &Authority, backend: SocketAddr) -> Mesh {
    let setup = Setup::new()
        .manifest(secret("mesh", &authority.workload(GATEWAY).issue()))
        .setting("hbone-certificate: default/mesh");
    let mesh = Mesh::start(setup, Ca::new(), backend, &[]);
    mesh.gateway
        .write("roots.yaml", &bundle(&authority.pem(), ""));
    let client = authority.workload(WEB).issue();
    eventually("the roots", || is_served(&mesh, &client));
    mesh
}

fn is_served(mesh: &Mesh, client: &PemPair) -> bool {
    let Ok(mut connection) = mesh.try_as(client) else {
        return false;
    };
    connection.send("GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n");
    // A rejected client receives an alert, which is a read error.
    while connection.wire.fill().is_ok_and(|length| length > 0) {}
    connection.wire.input.starts_with(b"HTTP/1.1 200")
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap()
}

#[test]
fn revocation_closes_open_connections() {
    let (root, backend) = (Authority::new("mesh"), Backend::echo());
    let mesh = trusting(&root, backend.address());
    let (good, bad) = (
        root.workload(WEB).serial(7).issue(),
        root.workload(JOB).serial(8).issue(),
    );
    let (mut idle_good, mut idle_bad) = (mesh.as_(&good), mesh.as_(&bad));
    for client in [&mut idle_good, &mut idle_bad] {
        assert_eq!(client.get("a.example", "/").status, 200);
    }
    let raw = TcpBackend::echo();
    runtime().block_on(async {
        let mut proxies = Vec::new();
        for pair in [&good, &bad] {
            proxies.push(NodeProxy::connect(mesh.hbone, Some(pair)).await.unwrap());
        }
        let mut of_good = proxies[0].tunnel(raw.address).await;
        let mut of_bad = proxies[1].tunnel(raw.address).await;
        of_bad.echo("open").await.unwrap();
        mesh.gateway.write(
            "roots.yaml",
            &bundle(&root.pem(), &root.revocation_list(&[8])),
        );
        assert!(of_bad.rest().await.is_err(), "its tunnel is closed");
        of_good.echo("others are not touched").await.unwrap();
        assert!(
            proxies[1].open(&raw.address.to_string()).await.is_err(),
            "and its connection"
        );
        assert_eq!(proxies[0].tunnel(raw.address).await.status, 200);
    });
    idle_bad.assert_closed();
    assert_eq!(idle_good.get("a.example", "/").status, 200);
    assert!(!is_served(&mesh, &bad));
    assert!(is_served(&mesh, &good));
    let metrics = mesh.gateway.admin("/metrics");
    assert!(metrics.contains("reason=\"revoked\""), "{metrics}");
}

#[test]
fn rejects_certificates_without_an_identity() {
    let (root, backend) = (Authority::new("mesh"), Backend::echo());
    let mesh = trusting(&root, backend.address());
    let seen = backend.requests().len();
    for (what, leaf) in [
        (
            "a foreign name first",
            root.workload("spiffe://partner.example/ns/a/sa/b").uri(WEB),
        ),
        (
            "our name first",
            root.workload(WEB).uri("https://shop.example"),
        ),
        ("the same name twice", root.workload(WEB).uri(WEB)),
        ("no URI", root.leaf(&["web.shop.example"]).for_clients()),
        (
            "no SPIFFE identity",
            root.leaf(&[])
                .uri("https://cluster.local/ns/shop/sa/web")
                .for_clients(),
        ),
        ("not for clients", root.leaf(&[]).uri(WEB)),
    ] {
        assert!(!is_served(&mesh, &leaf.issue()), "{what}");
    }
    assert_eq!(backend.requests().len(), seen);
    assert!(is_served(&mesh, &root.workload(WEB).issue()));
}

#[test]
fn revoking_an_intermediate_revokes_its_clients() {
    let (root, backend) = (Authority::new("mesh"), Backend::echo());
    let mesh = trusting(&root, backend.address());
    let below = root.intermediate_with_serial("cluster one", 21);
    let beside = root.intermediate_with_serial("cluster two", 22);
    let (bad, good) = (below.workload(WEB).issue(), beside.workload(WEB).issue());
    let mut open = mesh.as_(&bad);
    assert_eq!(open.get("a.example", "/").status, 200);
    mesh.gateway.write(
        "roots.yaml",
        &bundle(&root.pem(), &root.revocation_list(&[21])),
    );
    open.assert_closed();
    assert!(!is_served(&mesh, &bad));
    assert!(is_served(&mesh, &good));
}

#[test]
fn connections_close_when_certificate_or_root_expire() {
    let (root, next, backend) = (
        Authority::new("mesh"),
        Authority::new("next"),
        Backend::echo(),
    );
    let mesh = trusting(&root, backend.address());
    mesh.gateway
        .write("roots.yaml", &bundle(&(root.pem() + &next.pem()), ""));
    let (old, new) = (root.workload(WEB).issue(), next.workload(WEB).issue());
    eventually("both roots", || is_served(&mesh, &new));
    let (mut of_old, mut of_new) = (mesh.as_(&old), mesh.as_(&new));
    for client in [&mut of_old, &mut of_new] {
        assert_eq!(client.get("a.example", "/").status, 200);
    }
    mesh.gateway.write("roots.yaml", &bundle(&next.pem(), ""));
    of_old.assert_closed();
    assert_eq!(of_new.get("a.example", "/").status, 200);
    assert!(!is_served(&mesh, &old));

    let (short, mut of_short) = eventually("a request before the certificate expires", || {
        let now = portcullis_base::clock::now();
        let short = next.workload(WEB).valid(now - 60, now + 3).issue();
        let mut client = mesh.try_as(&short).ok()?;
        client.send("GET / HTTP/1.1\r\nHost: a.example\r\n\r\n");
        client.wire.fill().ok()?;
        (client.next_response()?.status == 200).then_some((short, client))
    });
    of_short.assert_closed();
    eventually("it has ended", || !is_served(&mesh, &short));
    assert_eq!(of_new.get("a.example", "/").status, 200);
}

#[test]
fn an_invalid_bundle_keeps_the_last_good_one() {
    let (root, backend) = (Authority::new("mesh"), Backend::echo());
    let mesh = trusting(&root, backend.address());
    let (good, bad) = (
        root.workload(WEB).issue(),
        root.workload(JOB).serial(8).issue(),
    );
    mesh.gateway.write(
        "roots.yaml",
        &bundle(&root.pem(), &root.revocation_list(&[8])),
    );
    eventually("the list", || !is_served(&mesh, &bad));
    // This CA has the same name and another key.
    let forged = Authority::new("mesh").revocation_list(&[1]);
    let with_url = bundle(&root.pem(), "").replace(
        "namespace:",
        "annotations: {portcullis.dev/crl-urls: 'http://pki.example/1.crl'}, namespace:",
    );
    for broken in [
        bundle(&root.pem(), &forged),
        bundle("nothing", ""),
        bundle(&root.pem(), BROKEN_LIST),
        with_url,
    ] {
        mesh.gateway.write("roots.yaml", &broken);
        let reported = || {
            let diagnostics = mesh.gateway.admin("/api/v1/diagnostics");
            diagnostics.contains("InvalidTrustBundle")
                && diagnostics.contains("the last valid ones stay in use")
        };
        eventually("a diagnostic", reported);
        assert!(is_served(&mesh, &good));
        assert!(!is_served(&mesh, &bad), "the certificate stays revoked");
        mesh.gateway.write(
            "roots.yaml",
            &bundle(&root.pem(), &root.revocation_list(&[8])),
        );
        eventually("the repair", || {
            !mesh
                .gateway
                .admin("/api/v1/diagnostics")
                .contains("InvalidTrustBundle")
        });
    }
    mesh.gateway.write("roots.yaml", &bundle(&root.pem(), ""));
    eventually("the list is gone", || is_served(&mesh, &bad));
}

const BROKEN_LIST: &str = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";

#[test]
fn reads_roots_from_a_secret() {
    let (root, next, backend) = (
        Authority::new("mesh"),
        Authority::new("next"),
        Backend::echo(),
    );
    let roots = |roots: String, lists: &str| {
        let text = |pem: &str| {
            pem.lines()
                .map(|line| format!("    {line}\n"))
                .collect::<String>()
        };
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: roots, namespace: mesh}}\n\
             stringData:\n  ca.crt: |\n{}  ca.crl: |\n{}",
            text(&roots),
            text(lists)
        )
    };
    let setup = Setup::new()
        .manifest("# nothing\n")
        .setting("mesh-trust-bundle: secret:mesh/roots");
    let mesh = Mesh::start(setup, Ca::new(), backend.address(), &[]);
    let (old, new) = (
        root.workload(WEB).serial(5).issue(),
        next.workload(WEB).issue(),
    );
    assert!(
        !is_served(&mesh, &old),
        "no client is accepted without a root"
    );
    mesh.gateway.write("roots.yaml", &roots(root.pem(), ""));
    eventually("the roots", || is_served(&mesh, &old));
    assert!(!is_served(&mesh, &new));
    mesh.gateway
        .write("roots.yaml", &roots(root.pem() + &next.pem(), ""));
    eventually("the second root", || is_served(&mesh, &new));
    assert!(is_served(&mesh, &old));
    mesh.gateway.write(
        "roots.yaml",
        &roots(root.pem() + &next.pem(), &root.revocation_list(&[5])),
    );
    eventually("the list", || !is_served(&mesh, &old));
    assert!(is_served(&mesh, &new));
}

#[test]
fn reloads_roots_from_a_symlinked_file() {
    let (root, next, backend) = (
        Authority::new("mesh"),
        Authority::new("next"),
        Backend::echo(),
    );
    let folder = tempfile::tempdir().unwrap();
    let version = |name: &str, pem: String| {
        let version = folder.path().join(name);
        std::fs::create_dir(&version).unwrap();
        std::fs::write(version.join("root-cert.pem"), pem).unwrap();
        // This replaces the symlink atomically, like the kubelet.
        std::os::unix::fs::symlink(name, folder.path().join("..data_tmp")).unwrap();
        std::fs::rename(
            folder.path().join("..data_tmp"),
            folder.path().join("..data"),
        )
        .unwrap();
    };
    version("..one", root.pem());
    std::os::unix::fs::symlink("..data/root-cert.pem", folder.path().join("root-cert.pem"))
        .unwrap();
    let file = folder.path().join("root-cert.pem");
    let setup = Setup::new().setting(&format!("mesh-trust-bundle: {}", file.display()));
    let mesh = Mesh::start(setup, Ca::new(), backend.address(), &[]);
    let (old, new) = (root.workload(WEB).issue(), next.workload(WEB).issue());
    assert!(is_served(&mesh, &old), "from the first handshake on");
    version("..two", root.pem() + &next.pem());
    eventually("the new root", || is_served(&mesh, &new));
    std::fs::remove_file(folder.path().join("..data")).unwrap();
    eventually("a diagnostic", || {
        mesh.gateway
            .admin("/api/v1/diagnostics")
            .contains("Unreadable")
    });
    assert!(is_served(&mesh, &new), "the last valid ones stay in use");
}
