//! The values and steps for a running installation. `tests/cluster/company.rs` runs such steps.

use std::fs;

use serde_json::{Value, json};

use crate::fixtures::launcher::portcullis;

mod network_policies;

const INTERNAL: &str = "networking.gke.io/load-balancer-type";

/// The objects of a cluster with one ingress-nginx.
struct Cluster {
    workload: Value,
    service: Value,
    others: Vec<Value>,
}

struct Migration {
    code: Option<i32>,
    errors: String,
    report: Value,
    /// The written values.
    values: Value,
}

fn metadata(name: &str) -> Value {
    json!({"namespace": "edge", "name": name, "labels": {"app.kubernetes.io/instance": "old"}})
}

fn class(name: &str, controller: &str) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass",
        "metadata": {"name": name}, "spec": {"controller": controller},
    })
}

impl Cluster {
    fn new() -> Self {
        let container = json!({
            "args": ["/nginx-ingress-controller", "--publish-service=edge/front"],
            "ports": [{"name": "http", "containerPort": 80}, {"name": "https", "containerPort": 443}],
        });
        Self {
            workload: json!({
                "apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata("old"),
                "spec": {
                    "selector": {"matchLabels": {"app": "old"}},
                    "template": {"metadata": {"labels": {"app": "old"}}, "spec": {"containers": [container]}},
                },
            }),
            service: json!({
                "apiVersion": "v1", "kind": "Service", "metadata": metadata("front"),
                "spec": {
                    "type": "LoadBalancer", "selector": {"app": "old"},
                    "ports": [
                        {"name": "http", "port": 80, "targetPort": "http"},
                        {"name": "https", "port": 443, "targetPort": "https"},
                    ],
                },
            }),
            others: vec![class("nginx", "k8s.io/ingress-nginx")],
        }
    }

    fn pod(&mut self) -> &mut Value {
        &mut self.workload["spec"]["template"]
    }

    fn flag(&mut self, flag: &str) {
        let arguments = &mut self.pod()["spec"]["containers"][0]["args"];
        arguments.as_array_mut().unwrap().push(flag.into());
    }

    fn config_map(&mut self, name: &str, data: Value) -> &mut Value {
        self.others.push_mut(json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata(name), "data": data,
        }))
    }

    fn settings(&mut self, data: Value) {
        self.flag("--configmap=edge/settings");
        self.config_map("settings", data);
    }

    fn migrate(&self, arguments: &[&str]) -> Migration {
        let folder = tempfile::tempdir().unwrap();
        let objects = [&self.workload, &self.service]
            .into_iter()
            .chain(&self.others);
        let text: String = objects.map(|object| format!("---\n{object}\n")).collect();
        fs::write(folder.path().join("all.yaml"), text).unwrap();

        let output = portcullis()
            .current_dir(&folder)
            .args(["migrate", "all.yaml", "--write-values=new", "--output=json"])
            .args(arguments)
            .output()
            .unwrap();
        let values = fs::read_to_string(folder.path().join("new")).unwrap_or("null".into());
        Migration {
            code: output.status.code(),
            errors: String::from_utf8(output.stderr).unwrap(),
            report: serde_json::from_slice(&output.stdout).unwrap_or_default(),
            values: serde_saphyr::from_str(&values).unwrap(),
        }
    }
}

impl Migration {
    /// Returns the commands of all steps, one in each line.
    fn commands(&self) -> String {
        let steps = self.report["steps"].as_array().into_iter().flatten();
        let commands = steps.flat_map(|step| step["commands"].as_array().unwrap());
        commands
            .map(|line| format!("{}\n", line.as_str().unwrap()))
            .collect()
    }

    fn settings(&self) -> Vec<&str> {
        let settings = self.report["settings"].as_array().unwrap().iter();
        settings.map(|it| it["field"].as_str().unwrap()).collect()
    }
}

#[test]
fn the_new_pods_are_like_the_old_ones_but_get_no_traffic() {
    let mut cluster = Cluster::new();
    cluster.workload["spec"]["replicas"] = json!(5);
    cluster.pod()["metadata"] = json!({
        "labels": {"app": "old", "tier": "nginx", "helm.sh/chart": "old-4"},
        "annotations": {"linkerd.io/inject": "enabled", "kubectl.kubernetes.io/restartedAt": "now"},
    });
    cluster.pod()["spec"]["nodeSelector"] = json!({"role/edge": ""});
    let apart = json!([{"labelSelector": {"matchLabels": {"app": "old"}}}]);
    cluster.pod()["spec"]["affinity"] = json!({"podAntiAffinity": {"required": apart}});

    let controller = &cluster.migrate(&[]).values["controller"];
    assert_eq!(controller["service"], json!({"type": "ClusterIP"}));
    assert_eq!(controller["publishService"]["pathOverride"], "edge/front");
    assert_eq!(controller["replicaCount"], 5);
    assert_eq!(controller["podLabels"], json!({"tier": "nginx"}));
    assert_eq!(
        controller["podAnnotations"],
        json!({"linkerd.io/inject": "enabled"})
    );
    assert_eq!(controller["nodeSelector"], json!({"role/edge": ""}));
    assert!(controller["affinity"].to_string().contains(".Release.Name"));
    assert_eq!(controller["affinity"]["podAffinity"], Value::Null);

    cluster.service["spec"]["externalTrafficPolicy"] = json!("Local");
    let near = &cluster.migrate(&[]).values["controller"]["affinity"]["podAffinity"];
    let term = &near["preferredDuringSchedulingIgnoredDuringExecution"][0]["podAffinityTerm"];
    assert_eq!(term["labelSelector"]["matchLabels"], json!({"app": "old"}));
}

#[test]
fn a_sidecar_is_reported() {
    let mut cluster = Cluster::new();
    let containers = cluster.pod()["spec"]["containers"].as_array_mut().unwrap();
    containers.push(json!({"name": "login"}));
    assert_eq!(cluster.migrate(&[]).settings(), ["container login"]);
}

#[test]
fn without_the_old_service_there_is_no_load_balancer() {
    let mut cluster = Cluster::new();
    cluster.service["spec"]["selector"] = json!({"app": "other"});
    let migration = cluster.migrate(&[]);
    assert_eq!(
        migration.values["controller"]["service"]["type"],
        "ClusterIP"
    );
    assert_eq!(migration.commands(), "");

    let migration = cluster.migrate(&["--new-load-balancer"]);
    assert!(migration.errors.contains("no Service of type LoadBalancer"));
    assert_eq!((migration.code, migration.values), (Some(1), Value::Null));
}

#[test]
fn a_new_load_balancer_has_the_restrictions_of_the_old_one() {
    let mut cluster = Cluster::new();
    cluster.service["metadata"]["labels"]["pool"] = json!("office");
    cluster.service["metadata"]["annotations"] = json!({
        INTERNAL: "Internal", "meta.helm.sh/release-name": "old",
        "external-dns.alpha.kubernetes.io/hostname": "edge.example",
    });
    cluster.service["spec"]["loadBalancerClass"] = json!("example.com/private");
    cluster.service["spec"]["loadBalancerIP"] = json!("10.0.0.5");
    cluster.service["spec"]["loadBalancerSourceRanges"] = json!(["10.0.0.0/8"]);
    cluster.service["spec"]["ports"] = json!([{"port": 8443, "name": "https", "targetPort": 443}]);

    assert_eq!(
        cluster.migrate(&["--new-load-balancer"]).values["controller"]["service"],
        json!({
            "type": "LoadBalancer", "annotations": {INTERNAL: "Internal"}, "labels": {"pool": "office"},
            "loadBalancerClass": "example.com/private", "loadBalancerSourceRanges": ["10.0.0.0/8"],
            "enableHttp": false, "enableHttps": true, "ports": {"https": 8443}, "targetPorts": {"https": 443},
        })
    );
}

#[test]
fn a_new_load_balancer_is_refused_if_only_its_address_may_keep_it_private() {
    let (fixed, pool) = ("metallb.io/loadBalancerIPs", "metallb.io/address-pool");
    let id = "service.beta.kubernetes.io/alibaba-cloud-loadbalancer-id";
    let azure = "service.beta.kubernetes.io/azure-load-balancer-internal";
    for (annotations, assigned, is_possible) in [
        (json!({fixed: "192.168.1.5"}), "192.168.1.5", false),
        (json!({fixed: "203.0.113.5, fd00::5"}), "203.0.113.5", false),
        (
            json!({fixed: "10.0.0.5", azure: "false"}),
            "10.0.0.5",
            false,
        ),
        (json!({id: "lb-1"}), "10.0.0.5", false),
        (json!({id: "lb-1"}), "203.0.113.5", true),
        (json!({fixed: "203.0.113.5"}), "203.0.113.5", true),
        (json!({fixed: "10.0.0.5", azure: "true"}), "10.0.0.5", true),
        (json!({fixed: "10.0.0.5", pool: "office"}), "10.0.0.5", true),
        (json!({}), "10.0.0.5", true),
    ] {
        let mut cluster = Cluster::new();
        cluster.service["metadata"]["annotations"] = annotations.clone();
        cluster.service["status"] = json!({"loadBalancer": {"ingress": [{"ip": assigned}]}});
        let migration = cluster.migrate(&["--new-load-balancer"]);
        assert_eq!(migration.values.is_object(), is_possible, "{annotations}");
        assert_eq!(migration.errors.contains("could be public"), !is_possible);
        assert_eq!(cluster.migrate(&[]).code, Some(0), "{annotations}");
    }

    for (address, kind) in [
        ("10.0.0.5", json!("ClusterIP")),
        ("203.0.113.5", Value::Null),
    ] {
        let old = json!({"controller": {"service": {"loadBalancerIP": address}}});
        let (_, _, values) = super::migrate_installation(super::NO_OBJECTS, &old.to_string());
        assert_eq!(values["controller"]["service"]["type"], kind);
    }
}

#[test]
fn a_new_load_balancer_publishes_no_further_tcp_service() {
    let mut cluster = Cluster::new();
    cluster.flag("--tcp-services-configmap=edge/tcp");
    cluster.config_map("tcp", json!({"5432": "shop/database:5432"}));
    let errors = cluster.migrate(&["--new-load-balancer"]).errors;
    assert!(errors.contains("lacks a port of the TCP"), "{errors}");

    let ports = cluster.service["spec"]["ports"].as_array_mut().unwrap();
    ports.push(json!({"name": "database", "port": 5432}));
    assert_eq!(cluster.migrate(&["--new-load-balancer"]).code, Some(0));
}

#[test]
fn every_service_with_traffic_is_switched() {
    let mut cluster = Cluster::new();
    for (name, target) in [("inside", 443), ("metrics", 10254)] {
        let mut other = cluster.service.clone();
        other["metadata"]["name"] = json!(name);
        other["spec"]["ports"] =
            json!([{"port": 1, "targetPort": target}, {"port": 2, "targetPort": 9999}]);
        cluster.others.push(other);
    }

    let migration = cluster.migrate(&[]);
    let commands = migration.commands();
    for name in ["front", "inside"] {
        assert!(
            commands.contains(&format!("set selector service {name} app=old\n")),
            "{commands}"
        );
    }
    assert!(!commands.contains("metrics"), "{commands}");
    assert_eq!(migration.settings(), ["Service inside"]);
}

#[test]
fn a_service_that_would_select_the_new_pods_is_refused() {
    let mut cluster = Cluster::new();
    cluster.pod()["metadata"]["labels"]["app.kubernetes.io/component"] = json!("controller");
    cluster.service["spec"]["selector"] = json!({"app.kubernetes.io/component": "controller"});
    let migration = cluster.migrate(&[]);
    assert_eq!(
        (migration.code, migration.settings()),
        (Some(1), vec!["Service front"])
    );
}

#[test]
fn a_load_balancer_that_terminates_tls_is_compared_over_http() {
    let mut cluster = Cluster::new();
    cluster.settings(json!({
        "use-proxy-protocol": "true",
        "http-snippet": "server { listen 2443; return 308 https://$host$request_uri; }",
    }));
    cluster.pod()["spec"]["containers"][0]["ports"][1] =
        json!({"name": "tohttps", "containerPort": 2443});
    cluster.service["spec"]["ports"][0]["targetPort"] = json!("tohttps");
    cluster.service["spec"]["ports"][1]["targetPort"] = json!("http");

    let commands = cluster.migrate(&[]).commands();
    for expected in [
        "9002:80 &",
        "--new http://localhost:9002 --host HOST --proxy-protocol\n",
        r#""path":"/spec/ports/0/targetPort","value":2443}]'"#,
    ] {
        assert!(commands.contains(expected), "{expected}\n{commands}");
    }
}

#[test]
fn without_helm_only_the_webhook_and_the_workload_are_deleted() {
    let mut cluster = Cluster::new();
    for (name, namespace) in [("own", "edge"), ("other", "elsewhere")] {
        cluster.others.push(json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": name},
            "webhooks": [{"clientConfig": {"service": {"namespace": namespace, "name": "front"}}}],
        }));
    }

    let commands = cluster.migrate(&[]).commands();
    let removal = "app=old\nkubectl -n edge delete validatingwebhookconfiguration own &&\n\
                   kubectl -n edge delete deployment/old\n";
    assert!(commands.ends_with(removal), "{commands}");
}

#[test]
fn the_nodes_ports_and_addresses_are_taken_over_last() {
    let mut cluster = Cluster::new();
    cluster.workload["kind"] = json!("DaemonSet");
    cluster.pod()["spec"]["hostNetwork"] = json!(true);
    cluster.pod()["spec"]["containers"][0]["args"] = json!(["/nginx-ingress-controller"]);
    cluster.service["spec"]["selector"] = json!({"app": "other"});

    let migration = cluster.migrate(&[]);
    let controller = &migration.values["controller"];
    assert_eq!(controller["kind"], "DaemonSet");
    assert_eq!(controller["hostNetwork"], Value::Null);
    assert_eq!(controller["extraArgs"]["update-status"], "false");

    let commands = migration.commands();
    let (_, last) = commands.split_once("delete daemonset/old\n").unwrap();
    for value in ["hostNetwork=true", "extraArgs.update-status=true"] {
        assert!(
            last.contains(&format!("--set controller.{value}")),
            "{commands}"
        );
    }
}

#[test]
fn objects_of_the_old_release_are_copied_or_kept() {
    let mut cluster = Cluster::new();
    let release =
        json!({"meta.helm.sh/release-name": "old", "meta.helm.sh/release-namespace": "edge"});
    cluster.workload["metadata"]["annotations"] = release.clone();
    cluster.settings(json!({"add-headers": "edge/theirs", "proxy-set-headers": "edge/mine"}));
    cluster.config_map("theirs", json!({"X-A": "a"}))["metadata"]["annotations"] = release.clone();
    cluster.config_map("mine", json!({"X-B": "b"}));

    cluster.flag("--default-backend-service=edge/pages");
    let mut pages = cluster.service.clone();
    pages["metadata"]["name"] = json!("pages");
    pages["metadata"]["annotations"] = release;
    pages["spec"]["selector"] = json!({"app": "pages"});
    cluster.others.push(pages);

    let migration = cluster.migrate(&[]);
    let controller = &migration.values["controller"];
    assert_eq!(controller["addHeaders"], json!({"X-A": "a"}));
    assert_eq!(controller["config"]["add-headers"], Value::Null);
    assert_eq!(controller["config"]["proxy-set-headers"], "edge/mine");
    let kept = "app.kubernetes.io/component=default-backend' helm.sh/resource-policy=keep";
    assert!(
        migration.commands().contains(kept),
        "{}",
        migration.commands()
    );
}

#[test]
fn installations_are_told_apart_by_their_ingress_class() {
    let mut cluster = Cluster::new();
    cluster.others.push(cluster.workload.clone());
    cluster.others.push(class("internal", "example.com/inside"));
    cluster.flag("--controller-class=example.com/inside");

    let errors = cluster.migrate(&[]).errors;
    assert!(
        errors.contains(r#"classes "internal" and "nginx""#),
        "{errors}"
    );

    for (class, controller, release) in [
        ("nginx", "k8s.io/ingress-nginx", "portcullis"),
        ("internal", "example.com/inside", "portcullis-internal"),
    ] {
        let values = &cluster.migrate(&["--ingress-class", class]).values["controller"];
        assert_eq!(values["ingressClass"], "nginx");
        assert_eq!(
            values["ingressClassResource"]["controllerValue"],
            controller
        );
        assert_eq!(values["gatewayClassResource"]["name"], release);
        assert_eq!(values["config"]["ingress-nginx-behavior"], "true");
    }
}

#[test]
fn an_ingress_that_only_the_gateway_would_serve_is_refused() {
    let refuses = |is_default: &str, flag: &str| {
        let mut cluster = Cluster::new();
        cluster.flag(flag);
        cluster.others[0]["metadata"]["annotations"] =
            json!({"ingressclass.kubernetes.io/is-default-class": is_default});
        cluster.others.push(json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"namespace": "hr", "name": "payroll", "creationTimestamp": "2020-01-01T00:00:00Z"},
            "spec": {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}},
        }));
        let migration = cluster.migrate(&[]);
        (
            migration.code,
            migration.settings() == ["Ingress hr/payroll"],
        )
    };

    assert_eq!(
        refuses("true", "--watch-ingress-without-class=false"),
        (Some(1), true)
    );
    assert_eq!(
        refuses("true", "--watch-ingress-without-class"),
        (Some(0), false)
    );
    assert_eq!(
        refuses("false", "--watch-ingress-without-class=false"),
        (Some(0), false)
    );
}
