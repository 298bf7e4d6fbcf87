//! A certificate that is never renewed, with replicas that share its spare.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::pebble::{Pebble, served};
use serde_json::{Value, json};

use super::acme::role_in;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::required;
use super::rights::{kubeconfig, rbac_in};
use super::secrets::ingress;

const HOST: &str = "spare.example";

/// The objects that cert-manager leaves behind while its challenge never completes.
const STUCK_SOLVER: &str = r#"
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  namespace: spare
  name: cm-acme-http-solver-x
  labels: { acme.cert-manager.io/http01-solver: "true" }
spec:
  ingressClassName: portcullis
  rules:
  - host: spare.example
    http:
      paths:
      - path: /.well-known/acme-challenge/stuck
        pathType: Exact
        backend: { service: { name: cm-acme-http-solver-x, port: { number: 8089 } } }
"#;

fn secret(pair: &PemPair) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": { "namespace": "spare", "name": "tls" },
        "stringData": { "tls.crt": pair.certificates_pem(), "tls.key": pair.key_pem },
    })
}

fn assert_verifies(address: SocketAddr, roots: &Path) {
    let arguments = format!(
        "s_client -connect {address} -servername {HOST} -verify_hostname {HOST} \
         -verify_return_error -no-CApath -no-CAstore -CAfile"
    );
    let mut openssl = Command::new("openssl");
    openssl.args(arguments.split(' ')).arg(roots);
    let output = openssl.stdin(Stdio::null()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("Verification: OK") && text.contains("\nNew, TLSv1"),
        "{output:?}"
    );
}

#[test]
#[ignore = "requires a control plane and Pebble: cargo xtask test cluster"]
fn handshakes_verify_across_expiry_and_late_renewal() {
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let plane = ControlPlane::shared();
    plane.namespace("spare");
    plane.apply(&rbac_in("spare"));
    plane.apply(&role_in("spare"));
    plane.apply(&ingress("spare", "shop", HOST, "tls"));
    plane.apply(STUCK_SOLVER);

    let root = Authority::new("public");
    let public = root.intermediate("issuer");
    let roots = plane.path().join("spare-roots.pem");
    fs::write(&roots, root.pem()).unwrap();
    let settings = plane.path().join("spare.yaml");
    fs::write(&settings, pebble.settings()).unwrap();
    let kubeconfig = kubeconfig(plane, "spare");
    let start = || {
        let variables = [
            ("POD_NAMESPACE", "spare"),
            ("SSL_CERT_FILE", roots.to_str().unwrap()),
        ];
        let arguments = [
            "--watch-namespace=spare",
            "--acme-secret=spare/portcullis-acme",
            "--acme-spare",
            "--settings",
            settings.to_str().unwrap(),
        ];
        Gateway::start_with_variables(&kubeconfig, &variables, &arguments)
    };
    let mut replicas = [start(), start()];
    pebble.start(
        replicas[0].http_address(),
        replicas[0].https_address(),
        json!({}),
    );
    // No certificate exists yet, so the replicas have not read the roots.
    fs::write(&roots, root.pem() + &pebble.issuing_root()).unwrap();

    // The spare is due when a quarter of the lifetime is left, which is in three seconds.
    let expiry = now() + 23;
    let old = public
        .leaf(&[HOST])
        .logged()
        .valid(expiry - 80, expiry)
        .issue();
    plane.create(&secret(&old));
    let presents =
        |replica: &Gateway, pair: &PemPair| *replica.served(Some(HOST)) == *pair.parse().leaf();
    for replica in &replicas {
        eventually("the Secret", || {
            presents(replica, &old) || served(replica.https_address(), HOST).is_some()
        });
    }
    let verify = |replicas: &[Gateway]| {
        for replica in replicas {
            assert_verifies(replica.https_address(), &roots);
        }
    };
    while now() < expiry + 2 {
        verify(&replicas);
    }
    plane.expect_event("spare", "ingress", "shop", "RenewalMissed");

    // A rollout replaces both replicas after the expiry.
    for index in 0..replicas.len() {
        replicas[index] = start();
        verify(&replicas);
    }

    let renewed = public.leaf(&[HOST]).logged().issue();
    plane.patch("spare", "secret", "tls", &secret(&renewed).to_string());
    eventually("the renewal", || {
        verify(&replicas);
        replicas.iter().all(|replica| presents(replica, &renewed))
    });
    verify(&replicas);
    assert_eq!(pebble.issued(), 1);
}
