//! One list of everything that expires.

use portcullis::testing::backend::Backend;
use portcullis::testing::certificates::Authority;
use portcullis::testing::eventually;
use portcullis_base::clock::now;
use serde_json::{Value, json};

use crate::gateway::Setup;
use crate::launcher::portcullis;
use crate::manifests::Ingress;

const DAY: i64 = 24 * 3600;

fn object(kind: &str, name: &str, data: Value) -> String {
    let field = if kind == "Secret" {
        "stringData"
    } else {
        "data"
    };
    format!(
        "---\n{}\n",
        json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name }, field: data })
    )
}

#[test]
fn cas_lists_and_credentials_are_listed_and_reported_in_advance() {
    let (root, web) = (Authority::new("root"), Backend::echo());
    let ending = |name| root.intermediate_valid(name, now() - 90 * DAY, now() + DAY);
    let own = root
        .leaf(&["gateway"])
        .for_clients()
        .valid(now() - 9 * DAY, now() - DAY)
        .issue();
    let ingress =
        |name: &str| Ingress::new(name, &format!("{name}.example")).path("Prefix", "/", "web");
    let backend = ingress("backend")
        .annotation("backend-protocol", "HTTPS")
        .annotation("proxy-ssl-verify", "on");
    let api = "---\napiVersion: gateway.networking.k8s.io/v1\nkind:";
    let of_gateway = format!(
        "{api} GatewayClass\nmetadata: {{name: own}}\nspec: {{controllerName: portcullis.dev/gateway-controller}}\n\
         {api} Gateway\nmetadata: {{name: edge}}\nspec:\n  gatewayClassName: own\n  \
         listeners: [{{name: tls, hostname: a.example, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: tls}}]}}}}]\n  \
         tls: {{frontend: {{default: {{validation: {{caCertificateRefs: [{{group: '', kind: ConfigMap, name: frontend}}]}}}}}}}}\n"
    );
    let gateway = Setup::new()
        .setting("mesh-trust-bundle: default/roots")
        .service("web", &[web.address()])
        .secret("tls", &ending("issuing").leaf(&["a.example"]).issue())
        .manifest(object(
            "Secret",
            "clients",
            json!({ "ca.crt": root.pem(), "ca.crl": root.revocation_list(&[]) }),
        ))
        .manifest(object(
            "Secret",
            "backend",
            json!({ "ca.crt": ending("backends").pem(), "tls.crt": own.leaf_pem, "tls.key": own.key_pem }),
        ))
        .manifest(object("Secret", "unused", json!({ "ca.crt": ending("unused").pem() })))
        .manifest(object("ConfigMap", "frontend", json!({ "ca.crt": ending("frontend").pem() })))
        .manifest(object("ConfigMap", "roots", json!({ "root-cert.pem": root.pem() })))
        .ingress(&ingress("clients").annotation("auth-tls-secret", "clients"))
        .named("backend.yaml", &backend.annotation("proxy-ssl-secret", "default/backend").yaml())
        .manifest(of_gateway)
        .start();

    let output = portcullis()
        .args(["certs", "--expiry", "--admin", &gateway.admin.to_string()])
        .output()
        .unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    let kinds = table.lines().skip(1).map(|line| {
        line.split_once(")  ")
            .unwrap()
            .1
            .split_whitespace()
            .next()
            .unwrap()
    });
    let mut kinds = Vec::from_iter(kinds);
    assert_eq!(kinds[0], "backend_credential", "{table}");
    kinds.sort_unstable();
    assert_eq!(
        kinds,
        [
            "backend_ca",
            "backend_credential",
            "client_ca",
            "client_ca",
            "client_crl",
            "mesh_root",
            "server"
        ]
    );
    assert!(
        table
            .lines()
            .any(|it| it.contains("server") && it.contains("issuing") && it.contains("h)")),
        "{table}"
    );
    assert_eq!(
        gateway
            .admin("/metrics")
            .matches("portcullis_expiry_time_seconds{")
            .count(),
        kinds.len()
    );

    let reported = || {
        let all = gateway.api("diagnostics")["diagnostics"]
            .as_array()
            .unwrap()
            .clone();
        let expiring = all
            .iter()
            .filter(|it| it["reason"].as_str().unwrap().contains("Expir"));
        let mut all = Vec::from_iter(
            expiring
                .map(|it| format!("{} {}", it["object"]["name"], it["reason"]).replace('"', "")),
        );
        all.sort();
        all
    };
    assert_eq!(
        reported(),
        [
            "backend CaExpiring",
            "backend CertificateExpired",
            "frontend CaExpiring",
            "tls CertificateExpiring"
        ]
    );
    gateway.write("backend.yaml", &ingress("backend").yaml());
    eventually("what is no longer used is not reported", || {
        reported().len() == 2
    });
}
