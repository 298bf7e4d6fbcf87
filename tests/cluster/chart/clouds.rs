//! The values for EKS, GKE and AKS in `docs/clouds.md`, and the notes on AWS load balancers.

use std::fs;

use serde_json::{Value, json};

use super::{Objects, ROOT, helm, load_settings, notes, run, succeeded};
use crate::shipping::shared_plane;

const AWS: &str = "service.beta.kubernetes.io/aws-load-balancer-";

const WEBHOOK_AND_HTTP3: &str =
    "controller: {admissionWebhooks: {enabled: true}, config: {use-http3: true}}";

fn values_file(name: &str) -> String {
    format!("{ROOT}/config/helm/portcullis/{name}.yaml")
}

/// Returns the first YAML block after a heading of the page.
fn example(heading: &str) -> String {
    let page = fs::read_to_string(format!("{ROOT}/docs/clouds.md")).unwrap();
    let (_, section) = page.split_once(&format!("# {heading}\n")).unwrap();
    let (_, block) = section.split_once("```yaml\n").unwrap();
    block.split_once("```").unwrap().0.to_owned()
}

/// Renders the chart with some of its values files, and checks that Helm, the gateway and the API
/// server report no problem.
fn accepted(files: &[&str], values: &str) -> Objects {
    let files: Vec<_> = files.iter().copied().map(values_file).collect();
    let command = [
        "install",
        "--dry-run=client",
        "-o=json",
        "-f",
        &files.join(","),
    ];
    let output = succeeded(run(&helm(), &command, false, values), values);
    let release: Value = serde_json::from_str(&output).unwrap();

    let notes = release["info"]["notes"].as_str().unwrap();
    assert!(!notes.contains("\n- "), "{notes}");

    let manifests = release["manifest"].as_str().unwrap();
    let notices = load_settings(manifests).notices;
    assert!(notices.is_empty(), "{notices:?}");

    shared_plane()
        .kubectl_apply_with(&["--dry-run=server"], manifests)
        .unwrap();
    Objects::parse(manifests)
}

fn aws_annotation<'a>(objects: &'a Objects, name: &str) -> &'a Value {
    &objects.at("Service/portcullis/metadata/annotations")[format!("{AWS}{name}")]
}

/// Returns the values for a Service with AWS annotations, given as space-separated `NAME=VALUE`
/// pairs.
fn aws_service(annotations: &str) -> Value {
    let annotations: Value = annotations
        .split_whitespace()
        .map(|annotation| annotation.split_once('=').unwrap())
        .map(|(name, value)| (format!("{AWS}{name}"), value))
        .collect();
    json!({"enabled": true, "annotations": annotations})
}

fn with_proxy_protocol(service: &Value) -> Value {
    let config = json!({"use-proxy-protocol": true, "proxy-real-ip-cidr": "192.0.2.0/24"});
    json!({"config": config, "service": service})
}

#[track_caller]
fn assert_notes(controller: &Value, expected: &[&str]) {
    let values = json!({"controller": controller}).to_string();
    let found = notes(&helm(), false, &values);
    assert_eq!(found.len(), expected.len(), "{values}: {found:?}");
    for (note, text) in found.iter().zip(expected) {
        assert!(note.contains(text), "{values}: {note}");
    }
}

#[test]
fn the_page_shows_the_values_files() {
    for (heading, name) in [
        ("Amazon EKS", "eks"),
        ("Google GKE", "gke"),
        ("Azure AKS", "aks"),
    ] {
        let file = fs::read_to_string(values_file(name)).unwrap();
        let (_title, values) = file.split_once('\n').unwrap();
        assert_eq!(example(heading), values);
    }
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn no_values_file_makes_the_gateway_trust_a_header() {
    let defaults = Objects::parse(&super::rendered(&helm(), "{}"));
    for cloud in ["eks", "gke", "aks"] {
        let objects = accepted(&[cloud], "{}");
        for settings in [
            "ConfigMap/portcullis/data",
            "container/args",
            "container/env",
        ] {
            assert_eq!(objects.at(settings), defaults.at(settings), "{cloud}");
        }
    }
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn eks_requests_a_public_nlb_with_ip_targets() {
    let objects = accepted(&["eks"], WEBHOOK_AND_HTTP3);
    assert_eq!(
        objects.at("Service/portcullis/spec/loadBalancerClass"),
        "service.k8s.aws/nlb"
    );
    for (name, expected) in [
        ("scheme", "internet-facing"),
        ("nlb-target-type", "ip"),
        ("target-group-attributes", "preserve_client_ip.enabled=true"),
        ("enable-tcp-udp-listener", "true"),
    ] {
        assert_eq!(aws_annotation(&objects, name), expected);
    }

    let objects = accepted(&["eks"], &example("The PROXY protocol"));
    assert_eq!(aws_annotation(&objects, "proxy-protocol"), "*");
    assert!(
        objects
            .at("ConfigMap/portcullis/data/proxy-real-ip-cidr")
            .is_string()
    );
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn gke_and_aks_override_the_defaults_of_ingress_nginx() {
    let gke = accepted(&["ingress-nginx", "gke"], WEBHOOK_AND_HTTP3);
    let aks = accepted(&["ingress-nginx", "aks"], WEBHOOK_AND_HTTP3);
    for objects in [&gke, &aks] {
        assert_eq!(
            objects.at("Service/portcullis/spec/externalTrafficPolicy"),
            "Local"
        );
    }

    let ports = gke.at("container/ports").as_array().unwrap();
    let webhook = ports.iter().find(|port| port["name"] == "webhook").unwrap();
    assert_eq!(webhook["containerPort"], 10250);

    let labels = aks.at("ValidatingWebhookConfiguration/portcullis/metadata/labels");
    assert_eq!(labels["admissions.enforcer/disabled"], "true");
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn health_checks_that_the_proxy_protocol_breaks_get_a_note() {
    for annotations in [
        "proxy-protocol=*",
        "proxy-protocol-per-target-group=80,443 nlb-target-type=instance",
        "target-group-attributes=proxy_protocol_v2.enabled=true",
        "target-group-attributes.443=proxy_protocol_v2.enabled=true",
    ] {
        let controller = with_proxy_protocol(&aws_service(annotations));
        assert_notes(&controller, &["service.externalTrafficPolicy is Local"]);
    }

    let service = json!({"internal": aws_service("proxy-protocol=*")});
    assert_notes(
        &with_proxy_protocol(&service),
        &["service.internal.externalTrafficPolicy is Local"],
    );

    let service = aws_service(
        "proxy-protocol=* nlb-target-type=ip healthcheck-port=10254 healthcheck-protocol=HTTP",
    );
    assert_notes(&with_proxy_protocol(&service), &["the admin port"]);
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn other_health_checks_get_no_note() {
    for annotations in [
        "",
        "proxy-protocol=* type=nlb-ip",
        "proxy-protocol=* healthcheck-port=traffic-port",
        "proxy-protocol=* healthcheck-protocol=TCP",
    ] {
        assert_notes(&with_proxy_protocol(&aws_service(annotations)), &[]);
    }

    let mut service = aws_service("proxy-protocol=*");
    service["externalTrafficPolicy"] = json!("Cluster");
    assert_notes(&with_proxy_protocol(&service), &[]);
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn the_proxy_protocol_on_only_one_side_gets_a_note() {
    let sending = aws_service("nlb-target-type=ip proxy-protocol=*");
    assert_notes(&json!({"service": sending}), &["does not expect it"]);

    // AWS accepts only `*`.
    for annotation in ["", "proxy-protocol=true"] {
        let plain = aws_service(&format!("nlb-target-type=ip {annotation}"));
        assert_notes(&with_proxy_protocol(&plain), &["their own PROXY header"]);
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn the_proxy_protocol_from_any_peer_gets_a_note() {
    let service = aws_service("nlb-target-type=ip proxy-protocol=*");
    let controller = json!({"config": {"use-proxy-protocol": true}, "service": service});
    assert_notes(&controller, &["without proxy-real-ip-cidr"]);
}
