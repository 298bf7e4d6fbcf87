//! One list of everything that expires.

use portcullis_base::clock::now;
use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::{Value, json};

use crate::fixtures::gateway::Setup;
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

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
fn ca_crl_and_credential_expiry_is_reported_in_advance() {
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

#[test]
fn cron_output_lists_only_expiries_within_the_threshold() {
    let (root, web) = (Authority::new("root"), Backend::echo());
    let file = |days: i64| {
        let leaf = root.leaf(&["file.example"]);
        let pair = leaf.valid(now() - 60 * DAY, now() + days * DAY).issue();
        pair.certificates_pem() + &pair.key_pem
    };
    let clients = root.intermediate_valid("clients", now() - DAY, now() + 40 * DAY);
    let ingress = Ingress::new("web", "file.example").path("Prefix", "/", "web");
    let gateway = Setup::new()
        .service("web", &[web.address()])
        .named("file.pem", &file(20))
        .named("clients.crt", &clients.pem())
        .ingress(&ingress.annotation("auth-tls-secret", "clients.crt"))
        .start();
    let run = |line: &str| {
        let mut command = portcullis();
        command.args(line.split(' '));
        let admin = format!("--admin={}", gateway.admin);
        let output = command.arg(admin).output().unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), printed)
    };

    assert_eq!(run("certs --expires-within 19d"), (0, String::new()));
    assert_eq!(run("problems --strict").0, 0);
    for (threshold, expected) in [("21d", [true, false]), ("3650d", [true, true])] {
        let (code, table) = run(&format!("certs --expires-within {threshold}"));
        let listed = ["file.example", "clients.crt"].map(|text| table.contains(text));
        assert_eq!((code, listed), (1, expected), "{table}");
        assert!(!table.contains("ingress.local"), "{table}");
    }
    for threshold in ["14", "3651d", "soon"] {
        assert_eq!(run(&format!("certs --expires-within {threshold}")).0, 2);
    }

    gateway.write("file.pem", &file(1));
    eventually("the warning", || run("problems --strict").0 == 1);
    assert_eq!([run("problems").0, run("certs").0], [0, 0]);

    let expired = root
        .leaf(&["old.example"])
        .valid(now() - 9 * DAY, now() - DAY);
    let expired = expired.issue();
    gateway.write("old.pem", &(expired.certificates_pem() + &expired.key_pem));
    eventually("the expired file", || {
        let (code, table) = run("certs --expires-within 1h");
        code == 1 && table.contains("(expired)")
    });
}
