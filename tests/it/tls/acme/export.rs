//! Exporting certificates for names without a route to another server.

use std::fs;
use std::process::{Command, Output};

use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;
use serde_json::json;

use super::names::renew;
use super::{certificate, pebble, reported, setup};
use crate::fixtures::gateway::Gateway;
use crate::fixtures::launcher::portcullis;
use crate::tls::export::request;

const LISTENER: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: { name: own }
spec: { controllerName: portcullis.dev/gateway-controller }
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: { name: imap }
spec:
  gatewayClassName: own
  listeners:
  - name: imap
    hostname: imap.example
    port: 443
    protocol: HTTPS
    tls: { options: { portcullis.dev/default-certificate: 'true' } }
";

fn export(gateway: &Gateway, host: &str) -> Output {
    let mut command = portcullis();
    command.args(["certs", "export", host, "--state-dir", "state"]);
    command.args(["--cert", &format!("{host}.crt")]);
    command.args(["--key", &format!("{host}.key")]);
    command.current_dir(gateway.path("")).output().unwrap()
}

fn openssl(gateway: &Gateway, line: &str) -> Vec<u8> {
    let mut command = Command::new("openssl");
    command.args(line.split(' ')).current_dir(gateway.path(""));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    output.stdout
}

/// Exports `host`, has OpenSSL verify its chain and key, and returns its leaf.
fn exported(gateway: &Gateway, host: &str) -> Vec<u8> {
    let output = export(gateway, host);
    assert!(output.status.success(), "{output:?}");

    let verify = format!("verify -CAfile root -verify_hostname {host} -untrusted {host}.crt");
    openssl(gateway, &format!("{verify} {host}.crt"));
    assert_eq!(
        openssl(gateway, &format!("x509 -in {host}.crt -noout -pubkey")),
        openssl(gateway, &format!("pkey -in {host}.key -pubout"))
    );
    openssl(gateway, &format!("x509 -in {host}.crt -outform DER"))
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn names_without_a_route_are_ordered_exported_and_renewed() {
    let mut pebble = pebble();
    let accounts = json!([{
        "domains": ["mail.example"], "key-type": "rsa-2048",
        "email": "ops@example.com", "directory": pebble.directory(), "roots": pebble.roots(),
    }]);
    let gateway = setup(&pebble)
        .named("accounts.txt", &accounts.to_string())
        .setting("acme-accounts: manifests/accounts.txt")
        .start();
    let blocked = json!({ "domainBlocklist": ["blocked.example"] });
    pebble.start(gateway.http, gateway.https, blocked);
    fs::write(gateway.path("root"), pebble.issuing_root()).unwrap();
    gateway.write("mail.yaml", &request("post", "mail", "mail.example", 2026));
    gateway.write("imap.yaml", LISTENER);

    for (host, key) in [("mail.example", "rsaEncryption"), ("imap.example", "P-384")] {
        let served = certificate(&gateway, host);
        assert_eq!(exported(&gateway, host), served);
        let text = openssl(&gateway, &format!("x509 -in {host}.crt -noout -text"));
        assert!(String::from_utf8(text).unwrap().contains(key), "{host}");
    }
    eventually("the end of all problems", || {
        let mut problems = portcullis();
        problems.args(["problems", "--admin", &gateway.admin.to_string()]);
        problems.output().unwrap().stdout == b"No problems.\n"
    });

    let first = exported(&gateway, "imap.example");
    assert!(renew(&gateway, "imap.example").status.success());
    assert_ne!(exported(&gateway, "imap.example"), first);

    gateway.write("b.yaml", &request("post", "b", "blocked.example", 2026));
    reported(&gateway, "rejectedIdentifier); next attempt at ");
    let output = export(&gateway, "blocked.example");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("rejectedIdentifier"), "{output:?}");
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn forced_renewal_orders_covered_and_on_demand_names() {
    let mut pebble = pebble();
    let wildcard = Authority::new("own").leaf(&["*.own.example"]).issue();
    let gateway = setup(&pebble)
        .setting("acme-on-demand: true")
        .named(
            "own.pem",
            &(wildcard.certificates_pem() + &wildcard.key_pem),
        )
        .manifest(request("post", "a", "mail.own.example", 2026))
        .manifest(request("post", "b", "mail.example", 2026))
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));
    fs::write(gateway.path("root"), pebble.issuing_root()).unwrap();

    for host in ["mail.own.example", "mail.example"] {
        assert_eq!(export(&gateway, host).status.code(), Some(1));
        let renewed = renew(&gateway, &format!("{host} --timeout 30"));
        assert!(renewed.status.success(), "{renewed:?}");
        exported(&gateway, host);
    }
}
