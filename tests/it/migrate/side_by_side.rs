//! `--write-values` takes neither traffic nor pods from ingress-nginx.

use serde_json::{Value, json};

use super::migrate_installation;

fn written(controller: Value) -> (Vec<String>, Value) {
    let (code, settings, values) = migrate_installation("", &json!({"controller": controller}).to_string());
    assert_eq!(code, Some(0));
    (settings, values["controller"].clone())
}

#[test]
fn names_and_addresses_are_left_out_and_named() {
    let annotations = json!({
        "external-dns.alpha.kubernetes.io/hostname": "edge.example", "lbipam.cilium.io/ips": "192.0.2.1",
        "service.beta.kubernetes.io/azure-load-balancer-internal": "true",
    });
    let (settings, controller) = written(json!({
        "service": {"annotations": annotations, "internal": {"annotations": annotations}},
        "podLabels": {"app": "ingress-nginx", "team": "edge"},
    }));
    let kept = json!({"service.beta.kubernetes.io/azure-load-balancer-internal": "true"});
    assert_eq!(controller["service"], json!({"annotations": kept, "internal": {"annotations": kept}}));
    assert_eq!(controller["podLabels"], json!({"team": "edge"}));
    assert_eq!(
        settings,
        [
            r#"controller.service.annotations["external-dns.alpha.kubernetes.io/hostname"]"#,
            r#"controller.service.annotations["lbipam.cilium.io/ips"]"#,
            r#"controller.service.internal.annotations["external-dns.alpha.kubernetes.io/hostname"]"#,
            r#"controller.service.internal.annotations["lbipam.cilium.io/ips"]"#,
            r#"controller.podLabels["app"]"#,
        ]
    );
}

#[test]
fn selectors_for_the_old_pods_select_the_new_ones() {
    let name = "app.kubernetes.io/name";
    for (selector, is_replaced) in [
        (json!({"matchLabels": {name: "ingress-nginx"}}), true),
        (json!({"matchExpressions": [{"key": name, "operator": "In", "values": ["ingress-nginx"]}]}), true),
        (json!({"matchLabels": {"app.kubernetes.io/component": "controller"}}), true),
        (json!({"matchLabels": {name: r#"{{ include "ingress-nginx.name" . }}"#}}), false),
        (json!({"matchLabels": {name: "database"}}), false),
    ] {
        let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": selector}]});
        let affinity = json!({"podAntiAffinity": rules});
        let (settings, controller) = written(json!({"affinity": affinity}));
        assert_eq!(settings == ["controller.affinity"], is_replaced, "{selector}");
        assert_eq!(controller["affinity"] != affinity, is_replaced, "{selector}");
    }
    let spread = json!([{"labelSelector": {"matchLabels": {"app.kubernetes.io/instance": "edge"}}}]);
    let (_, controller) = written(json!({"topologySpreadConstraints": spread}));
    let labels = &controller["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"];
    assert_eq!(labels["app.kubernetes.io/instance"], "{{ .Release.Name }}");
}

#[test]
fn hooks_are_named_if_they_need_a_shell_for_more_than_waiting() {
    for (command, is_named) in [
        (json!(["/wait-shutdown"]), false),
        (json!(["/bin/sh", "-c", "sleep 30; /wait-shutdown"]), false),
        (json!(["/tools/deregister"]), false),
        (json!(["/bin/sh", "-c", "sleep 5; nginx -s quit"]), true),
    ] {
        let (settings, _) = written(json!({"lifecycle": {"preStop": {"exec": {"command": command}}}}));
        assert_eq!(settings == ["controller.lifecycle.preStop"], is_named, "{command}");
    }
}
