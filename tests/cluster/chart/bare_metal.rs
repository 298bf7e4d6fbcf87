//! Pods that use their node's ports or network.

use serde_json::json;

use super::{Objects, helm, run};

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn the_admin_api_is_closed_unless_it_is_opened() {
    for (controller, is_closed) in [
        ("hostPort: {enabled: true}", true),
        ("hostNetwork: true", true),
        ("hostNetwork: true, remoteAdmin: true", false),
        ("metrics: {enabled: true}", true),
        ("metrics: {enabled: true, service: {type: NodePort}}", true),
        (
            "metrics: {enabled: true}, networkPolicy: {enabled: true}",
            true,
        ),
    ] {
        let objects = Objects::of(&format!("controller: {{{controller}}}"));
        assert_eq!(
            objects.has_flag("--admin-local-only"),
            is_closed,
            "{controller}"
        );
    }
    for controller in [
        "healthCheckHost: 127.0.0.1",
        "extraArgs: {healthz-host: 127.0.0.1}",
    ] {
        let objects = Objects::of(&format!("controller: {{hostNetwork: true, {controller}}}"));
        assert!(
            objects.has_flag("--admin-bind-address=127.0.0.1"),
            "{controller}"
        );
        for probe in ["livenessProbe", "readinessProbe"] {
            assert_eq!(
                objects.at(&format!("container/{probe}/httpGet/host")),
                "127.0.0.1"
            );
        }
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn a_rollout_needs_no_spare_node() {
    for (kind, strategy) in [("Deployment", "strategy"), ("DaemonSet", "updateStrategy")] {
        for (controller, flag, surge) in [
            ("hostPort: {enabled: true}", "--accept-while-draining", 0),
            ("hostNetwork: true", "--accept-while-draining", 0),
            ("hostNetwork: true, sharePorts: true", "--share-ports", 1),
        ] {
            let objects = Objects::of(&format!("controller: {{kind: {kind}, {controller}}}"));
            let flags = ["--accept-while-draining", "--share-ports"];
            assert_eq!(
                flags.map(|it| objects.has_flag(it)),
                flags.map(|it| it == flag),
                "{controller}"
            );
            let update = objects.at(&format!("{kind}/portcullis/spec/{strategy}/rollingUpdate"));
            assert_eq!(
                *update,
                json!({"maxSurge": surge, "maxUnavailable": 1 - surge}),
                "{controller}"
            );
        }
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn shared_ports_are_neither_declared_nor_referenced() {
    let objects = Objects::of(
        "{tcp: {5432: a/b:1}, mesh: {enabled: true}, ca: {enabled: true, mode: Gateway}, \
          controller: {hostNetwork: true, sharePorts: true, metrics: {enabled: true}, \
          admissionWebhooks: {enabled: true}, networkPolicy: {enabled: true, adminFrom: [{podSelector: {}}]}}}",
    );
    assert!(objects.at("container/ports").is_null());
    let ports = objects
        .0
        .iter()
        .filter_map(|it| it["spec"]["ports"].as_array())
        .flatten();
    assert_eq!(
        ports
            .map(|port| port["targetPort"].is_number())
            .collect::<Vec<_>>(),
        [true; 9]
    );
    assert_eq!(
        objects.at("NetworkPolicy/portcullis/spec/ingress/1/ports/0/port"),
        10254
    );
    assert_eq!(objects.at("container/livenessProbe/httpGet/port"), 10254);
    assert_eq!(
        *objects.at("container/readinessProbe/exec/command"),
        json!(["portcullis", "status", "--ready"])
    );

    for (values, named) in [
        (
            "controller: {sharePorts: true}",
            "requires controller.hostNetwork",
        ),
        (
            "controller: {sharePorts: true, hostNetwork: true, config: {use-http3: true}}",
            "(http3)",
        ),
        (
            "{udp: {53: a/b:53}, controller: {sharePorts: true, hostNetwork: true}}",
            "UDP port 53",
        ),
    ] {
        let error = String::from_utf8(run(&helm(), &["template"], false, values).stderr).unwrap();
        assert!(error.contains(named), "{values}: {error}");
    }
}

#[test]
#[ignore = "requires Helm: cargo xtask test cluster"]
fn without_a_service_the_nodes_are_published() {
    let objects = Objects::of("controller: {service: {enabled: false}, scope: {enabled: true}}");
    assert!(
        !objects
            .at("container/args")
            .to_string()
            .contains("--publish-service")
    );
    assert_eq!(
        objects.at("ClusterRole/portcullis-cluster/rules/0/resources/0"),
        "nodes"
    );
    let objects =
        Objects::of("controller: {service: {enabled: false}, publishService: {pathOverride: a/b}}");
    assert!(objects.has_flag("--publish-service=a/b"));
    let objects = Objects::of(
        "controller: {service: {enabled: false}, config: {gateway-addresses: service}}",
    );
    assert!(objects.has_flag("--publish-service=portcullis/portcullis"));
}
