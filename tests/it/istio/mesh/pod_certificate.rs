//! The gateway's identity in a projected volume, without a key in any Secret.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::hbone::NodeProxy;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually_async, ports};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::setup::{GATEWAY, WEB, peer_authentication, pod};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;

const FILES: [&str; 2] = ["credentialbundle.pem", "root-cert.pem"];

/// Replaces the content of a volume as the kubelet does. Returns the new certificate.
fn project(
    volume: &Path,
    version: &str,
    signer: &Authority,
    roots: &str,
) -> CertificateDer<'static> {
    let pair = signer.workload(GATEWAY).issue();
    fs::create_dir(volume.join(version)).unwrap();
    for (file, text) in FILES.into_iter().zip([
        &format!("{}{}", pair.key_pem, pair.certificates_pem()),
        roots,
    ]) {
        fs::write(volume.join(version).join(file), text).unwrap();
    }
    symlink(version, volume.join("..data_tmp")).unwrap();
    fs::rename(volume.join("..data_tmp"), volume.join("..data")).unwrap();
    CertificateDer::from_pem_slice(pair.leaf_pem.as_bytes()).unwrap()
}

#[tokio::test]
async fn clients_and_backends_use_mutual_tls_under_strict() {
    let (volume, old, new) = (
        tempfile::tempdir().unwrap(),
        Authority::new("old"),
        Authority::new("new"),
    );
    let first = project(volume.path(), "..1", &old, &old.pem());
    FILES
        .into_iter()
        .for_each(|file| symlink(format!("..data/{file}"), volume.path().join(file)).unwrap());
    let of_backend = old
        .workload("spiffe://cluster.local/ns/default/sa/web")
        .issue();
    let backend = Backend::describing_tls(&of_backend, Some(&old));
    let ingress = Ingress::new("a", "a.example")
        .path("Prefix", "/", "web")
        .own_annotation("backend-mtls", "true");
    let [mesh, hbone] = ports::free_addresses();
    let gateway = Setup::new()
        .service("web", &[backend.address()])
        .ingress(&ingress)
        .manifest(pod("web", "127.0.0.1") + &peer_authentication("STRICT"))
        .setting(&format!("mesh-port: {}", mesh.port()))
        .setting(&format!("hbone-port: {}", hbone.port()))
        .setting(&format!("hbone-certificate: {}", volume.path().display()))
        .setting(&format!("mesh-trust-bundle: {}", volume.path().display()))
        .start();
    let status = |pair: &PemPair| {
        let tcp = TcpStream::connect(mesh).unwrap();
        let wire = Wire::mutual(tcp, "a.example", &pair.certificates_pem(), &pair.key_pem).unwrap();
        Client { wire }.get("a.example", "/").status
    };
    let presented = || {
        Client::try_tls(hbone, None, &["h2"])
            .unwrap()
            .wire
            .certificate()
    };
    assert_eq!(presented(), first);
    assert_eq!(status(&old.workload(WEB).issue()), 200);
    assert_eq!(
        Client::plain(gateway.http).get("a.example", "/").status,
        403
    );

    let second = project(volume.path(), "..2", &old, &(old.pem() + &new.pem()));
    eventually_async("the renewed certificate", async || presented() == second).await;
    let client = new.workload(WEB).issue();
    assert_eq!(status(&client), 200);
    let mut proxy = NodeProxy::connect(hbone, Some(&client)).await.unwrap();
    assert_eq!(
        proxy
            .open(&backend.address().to_string())
            .await
            .unwrap()
            .status,
        200
    );
}
