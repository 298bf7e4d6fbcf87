//! `certs export` with a user's own credentials, for names that have no route.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use portcullis_certs::keys::KeyPair;
use portcullis_testing::eventually;
use portcullis_testing::pebble::{Pebble, served};
use serde_json::json;

use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, object, private_plane};
use super::required;
use super::rights::{kubeconfig, kubeconfig_of};

const INGRESS: &str = "
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: { name: mail, namespace: default }
spec:
  ingressClassName: portcullis
  tls: [{ hosts: [mail.example] }]
";
const LISTENER: &str = "{name: imap, hostname: imap.example, port: 443, protocol: HTTPS, \
                        tls: {options: {portcullis.dev/default-certificate: 'true'}}}";

fn export(kubeconfig: &Path, host: &str, file: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_portcullis"))
        .args(["certs", "export", host, "--context=test"])
        .args(["--acme-secret=portcullis/portcullis-acme", "--pem"])
        .arg(file)
        .env("KUBECONFIG", kubeconfig)
        .output()
        .unwrap()
}

#[test]
#[ignore = "requires a control plane, Helm and Pebble: cargo xtask test cluster"]
fn user_with_secret_access_exports_names_without_a_route() {
    let mut pebble = Pebble::new(required::tool_folder("pebble"));
    let plane = private_plane(HTTP_KINDS, "acme-secret: portcullis/portcullis-acme");
    let settings = plane.path().join("settings.yaml");
    fs::write(&settings, pebble.settings()).unwrap();
    let arguments = [
        "--acme-secret=portcullis/portcullis-acme",
        "--settings",
        settings.to_str().unwrap(),
    ];
    let gateway = Gateway::start(&kubeconfig(&plane, "portcullis"), &arguments);
    pebble.start(gateway.http_address(), gateway.https_address(), json!({}));

    let refusal = plane.kubectl_apply(INGRESS).unwrap_err();
    assert!(refusal.contains("`rules` must be specified"), "{refusal}");
    plane.apply(&format!("{INGRESS}  rules: [{{ host: mail.example }}]\n"));
    let spec = format!("gatewayClassName: portcullis, listeners: [{LISTENER}]");
    plane.apply(&object("Gateway", "imap", &spec));
    let leaves = ["mail.example", "imap.example"].map(|host| {
        let served = || served(gateway.https_address(), host).ok_or_else(|| gateway.log());
        (host, eventually("a certificate", served))
    });
    drop(gateway);

    let create = |line: &str| {
        let words = format!("-n portcullis create {line}");
        plane.kubectl(&words.split(' ').collect::<Vec<_>>());
    };
    create("serviceaccount mail");
    let user = kubeconfig_of(&plane, "portcullis", "mail");
    let denied = export(&user, "mail.example", &plane.path().join("denied"));
    let error = String::from_utf8_lossy(&denied.stderr);
    assert!(error.contains("cannot get resource"), "{denied:?}");
    assert_eq!(denied.status.code(), Some(1));

    create("role export --verb=get --resource=secrets --resource-name=portcullis-acme");
    create("rolebinding export --role=export --serviceaccount=portcullis:mail");
    for (host, leaf) in leaves {
        let file = plane.path().join(host);
        eventually("the export", || export(&user, host, &file).status.success());
        let pem = fs::read(file).unwrap();
        assert_eq!(KeyPair::parse(&pem, &pem).unwrap().leaf(), leaf);
    }
}
