//! The CSR calls of Istio's agents, as recorded in `e2e/mesh`.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_ca::authority::verify;
use portcullis_ca::bundle::RootBundle;
use portcullis_ca::certificate::ParsedCertificate;
use portcullis_ca::client::connect;
use portcullis_ca::csr::CertifiableKey;
use portcullis_ca::proto::{IstioCertificateRequest, IstioCertificateResponse};
use portcullis_testing::eventually;
use portcullis_testing::recording::{Recording, StreamData};
use portcullis_tls::path::PeerRole;
use prost::Message;

use super::cluster;

/// The size of a gRPC message's compression flag and length.
const GRPC_PREFIX: usize = 5;

/// Checks the response as agents do, and returns the identities in the certificate.
fn issued(call: &StreamData, roots: &RootBundle) -> Vec<String> {
    let request = IstioCertificateRequest::decode(&call.sent[GRPC_PREFIX..]).unwrap();
    let chain = IstioCertificateResponse::decode(&call.received[GRPC_PREFIX..])
        .unwrap()
        .cert_chain;
    let [leaf, .., returned_roots] = chain.as_slice() else {
        panic!("agents require two elements")
    };
    let leaf = ParsedCertificate::first_from_pem(leaf.as_bytes()).unwrap();
    assert!(
        RootBundle::from_pem(returned_roots.as_bytes())
            .unwrap()
            .same_as(roots)
    );
    assert_eq!(
        leaf.public_key_info,
        CertifiableKey::from_csr(request.csr.as_bytes())
            .unwrap()
            .info()
    );
    verify(
        leaf.der(),
        &[],
        roots,
        PeerRole::Client,
        time::OffsetDateTime::now_utc(),
    )
    .unwrap();
    leaf.uris
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn recorded_calls_of_old_and_new_agents_get_certificates() {
    let cluster = cluster();
    cluster.plane.namespace("mesh");
    let [ztunnel, frontend, ..] = ["ztunnel", "frontend", "web", "other"].map(|account| {
        cluster.plane.account("mesh", account);
        cluster.plane.apply(&format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{ namespace: mesh, name: {account} }}\n\
             spec: {{ serviceAccountName: {account}, nodeName: n3, containers: [{{ name: c, image: i }}] }}\n"
        ));
        let bound = ["--audience=istio-ca", "--bound-object-kind=Pod", "--bound-object-name", account];
        fs::read_to_string(cluster.token("mesh", account, &bound)).unwrap()
    });
    let read = |namespace, map, key: &str| {
        cluster.expect(namespace, "configmap", map, |it| {
            it["data"][key].is_string()
        })["data"][key]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let old_roots = BASE64_STANDARD
        .decode(read("istio-system", "istio-security", "caTLSRootCert"))
        .unwrap();
    let roots = read("mesh", "istio-ca-root-cert", "root-cert.pem").into_bytes();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    for (name, roots, token, accounts) in [
        ("node-agent-csr", &old_roots, &frontend, &["frontend"][..]),
        ("istio-agent-csr", &roots, &frontend, &["frontend"]),
        (
            "ztunnel-csr",
            &roots,
            &ztunnel,
            &["frontend", "web", "other"],
        ),
    ] {
        let roots = RootBundle::from_pem(roots).unwrap();
        let recording = Recording::load(name, &[("$TOKEN", token.trim())]);
        // The replay does not verify the server's certificate.
        let (server_name, anchors) = (
            recording.server_name.as_deref(),
            roots.iter().map(ParsedCertificate::der),
        );
        runtime
            .block_on(connect(&cluster.address, server_name, anchors, None))
            .unwrap();

        let calls = eventually(name, || recording.replay(&cluster.address, None));
        let identities: Vec<_> = calls.iter().flat_map(|call| issued(call, &roots)).collect();
        let expected: Vec<_> = accounts
            .iter()
            .map(|it| format!("spiffe://cluster.local/ns/mesh/sa/{it}"))
            .collect();
        assert_eq!(identities, expected, "{name}");
    }

    let from_a_workload = Recording::load("ztunnel-csr", &[("$TOKEN", frontend.trim())]);
    let error = from_a_workload
        .replay(&cluster.address, None)
        .err()
        .unwrap();
    assert!(error.contains("impersonation"), "{error}");
}
