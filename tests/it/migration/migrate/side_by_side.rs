//! `--write-values` takes neither traffic nor pods from ingress-nginx.

use serde_json::{Value, json};

use super::{NO_OBJECTS, migrate_installation};

fn written(controller: Value) -> (Vec<String>, Value) {
    let (code, settings, values) =
        migrate_installation(NO_OBJECTS, &json!({"controller": controller}).to_string());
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
    let service = &controller["service"];
    assert_eq!(
        [&service["annotations"], &service["internal"]["annotations"]],
        [&kept; 2]
    );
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
        (
            json!({"matchExpressions": [{"key": name, "operator": "In", "values": ["ingress-nginx"]}]}),
            true,
        ),
        (
            json!({"matchLabels": {"app.kubernetes.io/component": "controller"}}),
            true,
        ),
        (
            json!({"matchLabels": {name: r#"{{ include "ingress-nginx.name" . }}"#}}),
            false,
        ),
        (json!({"matchLabels": {name: "database"}}), false),
    ] {
        let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": selector}]});
        let affinity = json!({"podAntiAffinity": rules});
        let (settings, controller) = written(json!({"affinity": affinity}));
        assert_eq!(
            settings == ["controller.affinity"],
            is_replaced,
            "{selector}"
        );
        assert_eq!(
            controller["affinity"] != affinity,
            is_replaced,
            "{selector}"
        );
    }
    let spread =
        json!([{"labelSelector": {"matchLabels": {"app.kubernetes.io/instance": "edge"}}}]);
    let (_, controller) = written(json!({"topologySpreadConstraints": spread}));
    let labels = &controller["topologySpreadConstraints"][0]["labelSelector"]["matchLabels"];
    assert_eq!(labels["app.kubernetes.io/instance"], "{{ .Release.Name }}");
}

#[test]
fn hooks_that_need_a_shell_beyond_sleep_are_reported() {
    for (command, is_named) in [
        (json!(["/wait-shutdown"]), false),
        (json!(["/bin/sh", "-c", "sleep 30; /wait-shutdown"]), false),
        (json!(["/tools/deregister"]), false),
        (json!(["/bin/sh", "-c", "sleep 5; nginx -s quit"]), true),
    ] {
        let (settings, _) =
            written(json!({"lifecycle": {"preStop": {"exec": {"command": command}}}}));
        assert_eq!(
            settings == ["controller.lifecycle.preStop"],
            is_named,
            "{command}"
        );
    }
}

#[test]
fn addresses_of_the_node_are_left_out_and_the_user_is_kept() {
    let (settings, controller) = written(json!({
        "hostNetwork": true, "healthCheckHost": "127.0.0.1", "livenessProbe": {"httpGet": {"host": "127.0.0.1"}},
        "service": {"healthCheckNodePort": 30000}, "metrics": {"service": {"nodePort": 30001}},
        "image": {"runAsUser": null},
    }));
    assert_eq!(settings.len(), 5, "{settings:?}");
    assert!(
        !["127.0.0.1", "3000"]
            .iter()
            .any(|it| controller.to_string().contains(it)),
        "{controller}"
    );
    assert_eq!(controller["image"], json!({"runAsUser": null}));
}

#[test]
fn ingress_nginx_defaults_are_written_unless_overridden() {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/config/helm/portcullis/ingress-nginx.yaml"
    );
    let mut defaults: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    defaults["controller"]["admissionWebhooks"]
        .as_object_mut()
        .unwrap()
        .remove("failurePolicy");
    let (_, _, values) = migrate_installation(NO_OBJECTS, "{}");
    assert_eq!(values["ingressNginxDefaults"], true);
    assert_eq!(
        values["controller"]["config"]["ingress-nginx-behavior"],
        "true"
    );
    for (key, default) in defaults["controller"].as_object().unwrap() {
        assert!(
            ["config", "ingressClassResource"].contains(&&**key)
                || values["controller"][key] == *default,
            "{key}: {values}"
        );
    }
    let (_, controller) =
        written(json!({"service": {"externalTrafficPolicy": "Local"}, "resources": null}));
    assert_eq!(controller["service"]["externalTrafficPolicy"], "Local");
    assert_eq!(controller.get("resources"), Some(&Value::Null));
}

#[test]
fn tls_terminating_load_balancer_layout_is_kept() {
    let layout = json!({
        "containerPort": {"http": 80, "https": 80, "redirect": 2080},
        "config": {"http-snippet": "server { listen 2080; return 308 https://$host$request_uri; }"},
        "service": {"targetPorts": {"http": "redirect", "https": "http"}},
    });
    let (settings, controller) = written(layout.clone());
    assert_eq!(settings, [""; 0]);
    for path in [
        "/containerPort",
        "/config/http-snippet",
        "/service/targetPorts",
    ] {
        assert_eq!(controller.pointer(path), layout.pointer(path));
    }
    assert_eq!(
        controller["config"]["log-format-upstream"],
        portcullis_settings::log_line::NGINX_DEFAULT
    );
}
