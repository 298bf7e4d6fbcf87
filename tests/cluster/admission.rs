//! The admission webhook, with the permissions in `config/kubernetes/rbac.yaml`.

use std::net::TcpStream;

use portcullis_testing::client::Client;
use portcullis_testing::hellos::assert_one_hello;
use portcullis_testing::wire::Wire;
use portcullis_testing::{eventually, ports};
use rustls::ProtocolVersion::{TLSv1_2, TLSv1_3};
use serde_json::{Value, json};

use super::backend::Backend;
use super::certificates::Authority;
use super::chart;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::policies::apply_crds;
use super::rights::{RBAC, kubeconfig, rbac_in};
use super::secrets::ingress;

/// Returns the provided webhook configuration with another address and failure policy, because
/// there is neither kube-proxy nor DNS.
fn configuration(port: u16) -> String {
    let shipped = include_str!("../../config/kubernetes/admission.yaml");
    let (_, shipped) = shipped.split_once("---\n").unwrap();
    let (start, _) = shipped.split_once("    service:").unwrap();
    let start = start.replace("failurePolicy: Ignore", "failurePolicy: Fail");
    format!("{start}    url: https://127.0.0.1:{port}/networking/v1/ingresses\n")
}

/// Returns the chart's webhooks for `values`, pointed at a local port.
fn chart_configuration(values: &str, port: u16) -> String {
    let chart = chart::rendered(&chart::helm(), values);
    let webhooks = chart
        .split("\n---\n")
        .find(|it| it.contains("\nkind: ValidatingWebhookConfiguration"))
        .unwrap();
    let mut webhooks: Value = serde_saphyr::from_str(webhooks).unwrap();
    webhooks["metadata"]["name"] = json!("portcullis");
    for webhook in webhooks["webhooks"].as_array_mut().unwrap() {
        let path = webhook["clientConfig"]["service"]["path"].as_str().unwrap();
        webhook["clientConfig"] = json!({ "url": format!("https://127.0.0.1:{port}{path}") });
    }
    webhooks.to_string()
}

fn start(plane: &ControlPlane, port: u16) -> Gateway {
    let webhook = format!("--validating-webhook=127.0.0.1:{port}");
    Gateway::start(&kubeconfig(plane, "portcullis"), &[&webhook])
}

fn expect_applied(plane: &ControlPlane, manifest: &str) -> String {
    eventually("the webhook does not answer", || plane.dry_run(manifest));
    plane.kubectl_apply(manifest).unwrap()
}

/// Submits `manifest` as a dry run, and returns the warnings.
fn dry_run(plane: &ControlPlane, manifest: &str) -> Result<String, String> {
    plane.kubectl_apply_with(&["--dry-run=server"], manifest)
}

fn plain(name: &str, host: &str) -> String {
    let tls = format!("  tls: [{{ hosts: [{host}], secretName: none }}]\n");
    ingress("admission", name, host, "none").replace(&tls, "")
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn rejects_conflicts_and_returns_warnings() {
    let plane = ControlPlane::start_private();
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.namespace("admission");
    plane.apply(&Backend::start("admission").manifest("admission", "web"));
    let [port, other] = ports::free();
    plane.apply(&configuration(port));
    let mut gateway = start(&plane, port);
    let warnings = expect_applied(&plane, &plain("web", "a.example.com"));
    assert!(!warnings.contains("Warning"), "{warnings}");
    gateway.expect_http("a.example.com", 200);

    let webhook = ([127, 0, 0, 1], port).into();
    assert_one_hello(webhook, "localhost", &[TLSv1_3, TLSv1_2]);

    // With equal creation times, the first one by name is older.
    let conflict = plain("young", "a.example.com");
    let refused = plane.kubectl_apply(&conflict).unwrap_err();
    assert!(
        refused.contains("admission webhook \"ingresses.portcullis.dev\" denied the request"),
        "{refused}"
    );
    assert!(
        refused.contains("belongs to the older Ingress admission/web"),
        "{refused}"
    );
    let found = plane.kubectl(&["-n", "admission", "get", "ingress", "-o", "name"]);
    assert_eq!(
        found.trim(),
        "ingress.networking.k8s.io/web",
        "nothing was written"
    );

    let annotation = "name: odd, annotations: { portcullis.dev/proxy-body-size: huge }";
    let odd = plain("odd", "odd.example.com").replacen("name: odd", annotation, 1);
    let refused = plane.kubectl_apply(&odd).unwrap_err();
    assert!(refused.contains("proxy-body-size must be"), "{refused}");

    let early = ingress("admission", "early", "early.example.com", "late");
    let warnings = plane.kubectl_apply(&early).unwrap();
    assert!(
        warnings
            .contains("Warning: spec.tls[0].secretName: the Secret admission/late does not exist"),
        "{warnings}"
    );
    let foreign = conflict.replace("ingressClassName: portcullis", "ingressClassName: other");
    plane.kubectl_apply(&foreign).unwrap();

    // Another replica uses the same root.
    plane.apply(&configuration(other));
    let _second = start(&plane, other);
    gateway.end();
    expect_applied(&plane, &plain("second", "second.example.com"));
    let refused = plane
        .kubectl_apply(&plain("third", "a.example.com"))
        .unwrap_err();
    assert!(
        refused.contains("belongs to the older Ingress admission/web"),
        "{refused}"
    );
    let secrets = plane.kubectl(&["-n", "portcullis", "get", "secrets", "-o", "name"]);
    assert_eq!(secrets.trim(), "secret/portcullis-admission");

    // A replica with another root, as after a change of `election-id`, does not lock the others
    // out.
    let flags = [
        &format!("--validating-webhook=127.0.0.1:{port}"),
        "--election-id=other",
    ];
    let _third = Gateway::start(&plane.kubeconfig(), &flags);
    let roots = || {
        let path = "jsonpath={.webhooks[0].clientConfig.caBundle}";
        let bundle = plane.kubectl(&[
            "get",
            "validatingwebhookconfiguration",
            "portcullis",
            "-o",
            path,
        ]);
        portcullis_base::pem::certificates(
            &data_encoding::BASE64.decode(bundle.as_bytes()).unwrap(),
        )
    };
    eventually("the second root", || {
        roots().is_ok_and(|roots| roots.len() == 2)
    });
    plane
        .kubectl_apply(&plain("fourth", "fourth.example.com"))
        .unwrap();
    plane.apply(&configuration(port));
    expect_applied(&plane, &plain("fifth", "fifth.example.com"));
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn open_connections_are_answered_after_restart_and_sigterm() {
    let plane = ControlPlane::shared();
    plane.namespace("admission");
    plane.apply(
        &rbac_in("admission").replace("resourceNames: [portcullis]", "resourceNames: [admission]"),
    );
    let [address] = ports::free_addresses();
    let selector =
        "  namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: admission } }\n";
    plane.apply(
        &(configuration(address.port()).replace("name: portcullis", "name: admission") + selector),
    );
    let flags = [
        &format!("--validating-webhook={address}"),
        "--validating-webhook-configuration=admission",
    ];
    let mut gateway = Gateway::start_in(&kubeconfig(plane, "admission"), "admission", &flags);
    let ingress: Value = serde_saphyr::from_str(&plain("web", "a.example.com")).unwrap();
    let review = json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "1", "operation": "CREATE", "namespace": "admission", "name": "web", "object": ingress,
            "kind": { "group": "networking.k8s.io", "version": "v1", "kind": "Ingress" },
        },
    })
    .to_string();
    let length = review.len();
    let request = format!(
        "POST /networking/v1/ingresses HTTP/1.1\r\nHost: a\r\nContent-Length: {length}\r\n\r\n{review}"
    );
    for (drains, signal) in [
        (1, Gateway::hang_up as fn(&Gateway)),
        (2, Gateway::terminate),
    ] {
        let before_handshake = TcpStream::connect(address).unwrap();
        let clients = [0, 10, request.len() - 10].map(|sent| {
            let mut client = Client::tls(address, None);
            assert_eq!(client.ask(&request).status, 200);
            client.send(&request[..sent]);
            (client, &request[sent..])
        });
        signal(&gateway);
        eventually("the generation does not drain", || {
            gateway.log().matches("draining connections").count() == drains
        });
        let late = Client {
            wire: Wire::client(before_handshake, None, &[]).unwrap(),
        };
        for (mut client, rest) in clients.into_iter().chain([(late, &*request)]) {
            let response = client.ask(rest);
            assert!(
                response.text().contains(r#""allowed":true"#),
                "{}",
                response.text()
            );
        }
    }
    gateway.wait();
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn secrets_get_gate_warnings_but_are_never_rejected() {
    let plane = ControlPlane::start_private();
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.namespace("admission");
    plane.apply(&Backend::start("admission").manifest("admission", "web"));
    plane.apply(&ingress("admission", "web", "a.example.com", "tls"));
    let [port] = ports::free();
    let values = "controller: {admissionWebhooks: {enabled: true, secrets: true}}";
    plane.apply(&chart_configuration(values, port));
    let authority = Authority::new();
    let (good, other_name) = (
        authority.issue("a.example.com"),
        authority.issue("b.example.com"),
    );
    let bad = other_name.manifest("admission", "tls");
    plane
        .kubectl_apply(&good.manifest("admission", "tls"))
        .unwrap();
    let mut gateway = start(&plane, port);
    gateway.expect_https(&authority, "a.example.com", &good.certificate);

    let held = "does not cover a.example.com: it covers b.example.com; the previous certificate stays in use";
    eventually("the warning", || {
        dry_run(&plane, &bad).is_ok_and(|output| output.contains(held))
    });
    assert_eq!(
        gateway.reasons("admission", "web"),
        [""; 0],
        "a review changes nothing"
    );
    assert!(!gateway.log().contains("b.example.com"));
    let output = dry_run(
        &plane,
        &authority
            .issue("a.example.com")
            .manifest("admission", "tls"),
    )
    .unwrap();
    assert!(!output.contains("Warning"), "{output}");

    assert!(plane.kubectl_apply(&bad).unwrap().contains(held));
    eventually("the hold", || {
        gateway.reasons("admission", "web") == ["HostMismatch"]
    });
    gateway.expect_https(&authority, "a.example.com", &good.certificate);
    let accept = format!("portcullis.dev/accept-certificate={}", other_name.serial());
    plane.kubectl(&["-n", "admission", "annotate", "secret", "tls", &accept]);
    eventually("the acceptance", || {
        gateway.served(Some("a.example.com")) != good.certificate
    });

    gateway.end();
    let output = plane
        .kubectl_apply(
            &authority
                .issue("c.example.com")
                .manifest("admission", "tls"),
        )
        .unwrap();
    assert!(!output.contains("does not cover"), "{output}");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn rejects_invalid_policies_and_warns_about_valid_ones() {
    let policy = |kind: &str, name: &str, spec: &str| {
        format!(
            "apiVersion: security.istio.io/v1\nkind: {kind}\n\
             metadata: {{ namespace: admission, name: {name} }}\nspec: {spec}\n"
        )
    };
    let deny = |name: &str, rule: &str| {
        let spec = format!("{{ action: DENY, rules: [{rule}] }}");
        policy("AuthorizationPolicy", name, &spec)
    };
    let named_port = "{ to: [{ operation: { ports: [http] } }] }";

    let plane = ControlPlane::start_private();
    plane.namespace("portcullis");
    plane.apply(RBAC);
    plane.namespace("admission");
    apply_crds(&plane);
    plane.apply(&deny("old", named_port));

    let [port] = ports::free();
    let values = "controller: {admissionWebhooks: {enabled: true}}\n\
                  ca: {enabled: true}\nmesh: {enabled: true, ztunnel: {enabled: true}}";
    plane.apply(&chart_configuration(values, port));
    let _gateway = start(&plane, port);

    // The API server trusts the webhook only after the gateway has set its `caBundle`.
    let invalid = deny("new", named_port);
    eventually("the denial", || dry_run(&plane, &invalid).is_err());
    let refused = plane.kubectl_apply(&invalid).unwrap_err();
    for expected in [
        "admission webhook \"policies.portcullis.dev\" denied the request",
        "spec.rules[0].to[0].operation.ports[0]: \"http\" is not a port number",
    ] {
        assert!(refused.contains(expected), "{refused}");
    }

    let lax = policy("PeerAuthentication", "lax", "{ mtls: { mode: LAX } }");
    let refused = plane.kubectl_apply(&lax).unwrap_err();
    assert!(refused.contains("spec.mtls.mode: \"LAX\""), "{refused}");

    let scheme = "{ from: [{ source: { principals: ['spiffe://td/ns/a/sa/b'] } }] }";
    let warnings = plane.kubectl_apply(&deny("new", scheme)).unwrap();
    assert!(
        warnings.contains("Warning: spec.rules[0].from[0].source.principals[0]: a principal with"),
        "{warnings}"
    );

    // A policy that was stored before the webhook existed can be updated despite its old mistake.
    plane
        .kubectl_apply(&deny("old", &format!("{named_port}, {scheme}")))
        .unwrap();
    plane.kubectl_apply(&deny("new", named_port)).unwrap_err();
}
