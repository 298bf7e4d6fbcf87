//! Pod certificates with the chart's permissions. The test creates the requests as a kubelet would,
//! and the API server validates each response.

use std::fs;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use portcullis_ca::authority::verify;
use portcullis_ca::bundle::RootBundle;
use portcullis_ca::certificate::ParsedCertificate;
use portcullis_testing::{curl, eventually, ports};
use portcullis_tls::path::PeerRole;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::installing::{deployment, expect_certificates, install_chart, start_ca, stop};
use super::{ControlPlane, Gateway, Service, command};
use crate::chart::helm;
use crate::control_plane::objects::select;
use crate::rights::expect_denied;

const SIGNER: &str = "portcullis.dev/workload";
const BUNDLE: &str = "portcullis.dev:workload:roots";
const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const DAY: i64 = 24 * 3600;

/// Requests a certificate for the `web` account. `key` has the arguments for `openssl req -newkey`.
fn request(plane: &ControlPlane, namespace: &str, name: &str, key: &str, changes: Value) {
    let stub = Command::new("openssl")
        .args("req -new -nodes -subj / -keyout /dev/null -outform DER -newkey".split(' '))
        .args(key.split(' '))
        .output()
        .unwrap();
    assert!(
        stub.status.success(),
        "{}",
        String::from_utf8_lossy(&stub.stderr)
    );
    let mut spec = json!({
        "signerName": SIGNER, "podName": name, "podUID": name, "serviceAccountName": "web",
        "serviceAccountUID": "1", "nodeName": "node", "nodeUID": "2",
        "stubPKCS10Request": BASE64_STANDARD.encode(stub.stdout),
    });
    spec.as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    let object = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "PodCertificateRequest",
        "metadata": { "namespace": namespace, "name": name }, "spec": spec,
    });
    plane.create(&object);
}

fn status(plane: &ControlPlane, namespace: &str, name: &str) -> Value {
    plane.get(namespace, "podcertificaterequest", name).unwrap()["status"].take()
}

fn answer(plane: &ControlPlane, namespace: &str, name: &str) -> Value {
    eventually(&format!("no answer for {name}"), || {
        Some(status(plane, namespace, name)).filter(|it| it["conditions"].is_array())
    })
}

fn leaf(plane: &ControlPlane, name: &str) -> ParsedCertificate {
    let status = answer(plane, "shop", name);
    let chain = status["certificateChain"]
        .as_str()
        .unwrap_or_else(|| panic!("{status}"));
    let leaf = ParsedCertificate::first_from_pem(chain.as_bytes()).unwrap();
    assert_eq!(leaf.uris, ["spiffe://cluster.local/ns/shop/sa/web"]);
    leaf
}

/// Waits until the ClusterTrustBundle has `count` roots.
fn roots(plane: &ControlPlane, count: usize) -> RootBundle {
    eventually("other roots", || {
        let pem = select(
            &plane.get("", "clustertrustbundle", BUNDLE)?,
            "spec/trustBundle",
        );
        Some(RootBundle::from_pem(pem.as_bytes()).unwrap())
            .filter(|roots| roots.len() == count)
            .ok_or(pem)
    })
}

fn trusts(roots: &RootBundle, leaf: &ParsedCertificate) -> bool {
    verify(
        leaf.der(),
        &[],
        roots,
        PeerRole::Client,
        OffsetDateTime::now_utc(),
    )
    .is_ok()
}

/// Advances the key replacement, and returns what the new phase waits for.
fn rotate_key(plane: &ControlPlane, more: &[&str]) -> String {
    let output = command(
        &plane.kubeconfig(),
        &[&["rotate-key", "--settle=0s"], more].concat(),
    )
    .output();
    super::json(&output.unwrap())["rollover"]["waiting_for"][0]
        .as_str()
        .unwrap_or_default()
        .to_owned()
}

fn expect_text(expected: &str, text: impl Fn() -> String) {
    eventually(expected, || {
        Some(text())
            .filter(|text| text.contains(expected))
            .ok_or_else(&text)
    });
}

#[test]
#[ignore = "requires the newest Kubernetes and Helm: cargo xtask test newest"]
fn pods_get_certificates_through_a_key_replacement() {
    let (helm, mut plane) = (helm(), ControlPlane::start_private());
    let install = |plane: &ControlPlane, values: &str| {
        install_chart(
            &helm,
            plane,
            &format!("ca.enabled=true,ca.podCertificates.enabled=true,{values}"),
        );
    };
    plane.namespace("shop");
    plane.apply(
        "apiVersion: v1\nkind: Namespace\nmetadata: { name: out, labels: { ca.istio.io/env: other } }",
    );
    plane.apply(
        "apiVersion: v1\nkind: ServiceAccount\nmetadata:\n  namespace: shop\n  name: web\n  \
         annotations: { ca.portcullis.dev/services: web }",
    );
    install(&plane, "ca.extraArgs.server-only=true");
    let first = start_ca(&plane);
    let old_roots = roots(&plane, 1);

    request(
        &plane,
        "shop",
        "foreign",
        P256,
        json!({ "signerName": "example.com/other" }),
    );
    // Each case has a key, a requested lifetime and the resulting lifetime. The kubelet signs with
    // a hash that matches the curve.
    let kinds = [
        ("rsa:3072", 3600, 3600),
        ("rsa:4096", DAY, DAY),
        (P256, 91 * DAY, 90 * DAY),
        ("ec -pkeyopt ec_paramgen_curve:P-384 -sha384", DAY, DAY),
        ("ec -pkeyopt ec_paramgen_curve:P-521 -sha512", DAY, DAY),
        ("ed25519", DAY, DAY),
    ];
    let mut last_expiry = OffsetDateTime::UNIX_EPOCH;
    for (number, (key, requested, lifetime)) in kinds.into_iter().enumerate() {
        let name = format!("key-{number}");
        request(
            &plane,
            "shop",
            &name,
            key,
            json!({ "maxExpirationSeconds": requested }),
        );
        let leaf = leaf(&plane, &name);
        assert!(trusts(&old_roots, &leaf), "{key}");
        assert_eq!(
            leaf.dns_names,
            ["web.shop.svc", "web.shop.svc.cluster.local"]
        );
        assert_eq!(
            (leaf.not_after - leaf.not_before).whole_seconds(),
            lifetime,
            "{key}"
        );
        last_expiry = last_expiry.max(leaf.not_after);
    }
    for (namespace, changes, reason) in [
        ("out", json!({}), "NamespaceNotEnabled"),
        (
            "shop",
            json!({ "unverifiedUserAnnotations": { "a.b/c": "d" } }),
            "InvalidUnverifiedUserAnnotations",
        ),
    ] {
        request(&plane, namespace, "denied", P256, changes);
        let condition = answer(&plane, namespace, "denied")["conditions"][0].take();
        assert_eq!(
            [&condition["type"], &condition["reason"]],
            ["Denied", reason]
        );
    }
    assert!(status(&plane, "shop", "foreign")["conditions"].is_null());
    stop(&plane, first);

    // Another installation uses the same signer name, for a namespace that gets no ConfigMap.
    request(&plane, "kube-public", "contested", P256, json!({}));
    let signer = format!("--pod-certificate-signer={SIGNER}");
    let flags = [
        "--storage-namespace=default",
        "--listened-namespaces=kube-public",
        "--server-only",
        &signer,
    ];
    let other = Service::start(&plane, &plane.kubeconfig(), &flags);
    expect_text("belongs to another installation", || {
        fs::read_to_string(&other.log).unwrap()
    });
    eventually("the other installation has no leader", || {
        plane.get("default", "configmap", "istio-security")
    });
    assert!(roots(&plane, 1).same_as(&old_roots));
    assert!(status(&plane, "kube-public", "contested")["conditions"].is_null());
    drop(other);

    // There is no leader now, and Kubernetes has deleted the earlier requests.
    plane.kubectl(&[
        "delete",
        "podcertificaterequests",
        "-A",
        "--all",
        "--wait=false",
    ]);
    request(&plane, "shop", "waiting", P256, json!({}));
    let waits = rotate_key(&plane, &[]);
    assert!(waits.contains(BUNDLE), "{waits}");
    install(
        &plane,
        "ca.extraArgs.server-only=true,ca.listenedNamespaces={shop}",
    );
    let second = start_ca(&plane);
    let of_old_key = leaf(&plane, "waiting");
    assert!(trusts(&old_roots, &of_old_key));
    let both = roots(&plane, 2);

    let waits = rotate_key(&plane, &[]);
    let until = waits
        .strip_prefix("pod certificates of the old key may be valid until ")
        .expect(&waits);
    assert!(OffsetDateTime::parse(until, &Rfc3339).unwrap() >= last_expiry);
    let mut names = (0..).map(|number| format!("rotated-{number}"));
    let of_new_key = eventually("the old key still signs", || {
        let name = names.next().unwrap();
        request(&plane, "shop", &name, P256, json!({}));
        Some(leaf(&plane, &name))
            .filter(|leaf| !trusts(&old_roots, leaf))
            .ok_or(name)
    });
    assert!(trusts(&both, &of_old_key) && trusts(&both, &of_new_key));
    rotate_key(&plane, &["--force"]);
    let new_roots = roots(&plane, 1);
    assert!(!trusts(&new_roots, &of_old_key) && trusts(&new_roots, &of_new_key));
    stop(&plane, second);

    install(&plane, "ca.mode=Gateway");
    let (container, kubeconfig) = deployment(&plane, "portcullis", "portcullis");
    let shipped = container["env"].as_array().unwrap().iter();
    let mut variables: Vec<_> = shipped
        .filter_map(|it| it["name"].as_str().zip(it["value"].as_str()))
        .collect();
    let [port, bundle_port] = ports::free().map(|port| port.to_string());
    variables.extend([
        ("POD_NAMESPACE", "portcullis"),
        ("POD_NAME", "gateway-0"),
        ("PORTCULLIS_CA_BIND_ADDRESS", "127.0.0.1"),
        ("PORTCULLIS_CA_PORT", &port),
        ("PORTCULLIS_CA_BUNDLE_PORT", &bundle_port),
    ]);
    let gateway = Gateway::start_with_variables(&kubeconfig, &variables, &[]);
    request(&plane, "shop", "inside", P256, json!({}));
    assert!(trusts(&new_roots, &leaf(&plane, "inside")));
    let metrics = || gateway.admin("/metrics").unwrap().body;
    expect_text(
        "portcullis_ca_pod_certificate_answers_total{reason=\"Issued\"} 1\n",
        metrics,
    );
    let ca_file = plane.path().join("roots.pem");
    fs::write(&ca_file, new_roots.to_pem()).unwrap();
    let url = format!("https://localhost:{bundle_port}/");
    let served = curl::command()
        .args(["-s", &url, "--cacert"])
        .arg(ca_file)
        .output();
    assert_eq!(super::json(&served.unwrap())["keys"][0]["use"], "x509-svid");

    // A missing permission is reported, and the request waits for it.
    let diagnostics = || format!("{:?}", gateway.general_diagnostics());
    let mut binding = plane
        .get("", "clusterrolebinding", "portcullis-ca-signer")
        .unwrap();
    plane.delete("", "clusterrolebinding", "portcullis-ca-signer");
    let create = json!({ "verb": "create", "group": "certificates.k8s.io", "resource": "clustertrustbundles" });
    expect_denied(&plane, "portcullis", create);
    request(&plane, "shop", "forbidden", P256, json!({}));
    expect_text("is not permitted to", diagnostics);
    expect_text(
        "portcullis_ca_pod_certificate_requests_waiting 1\n",
        metrics,
    );
    binding["metadata"] = json!({ "name": "portcullis-ca-signer" });
    plane.apply(&binding.to_string());
    leaf(&plane, "forbidden");

    // The API server now behaves as it did before Kubernetes 1.37.
    let script = plane.path().join("kube-apiserver.sh");
    let without =
        "--runtime-config=certificates.k8s.io/v1/podcertificaterequests=false --profiling";
    plane.kill_api_server();
    fs::write(
        &script,
        fs::read_to_string(&script)
            .unwrap()
            .replace("--profiling", without),
    )
    .unwrap();
    plane.start_api_server();
    expect_text("upgrade to Kubernetes 1.37", diagnostics);
    expect_text("portcullis_ca_pod_certificate_problem 1\n", metrics);
    expect_certificates(&plane, &format!("localhost:{port}"), "older");
}
