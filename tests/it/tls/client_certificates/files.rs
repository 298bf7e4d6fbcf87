//! A CA file in the folder instead of a Secret.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use super::setup::{A, Edge, ca, client, web};
use crate::fixtures::launcher::portcullis;
use crate::tls::certificate_files::check;

const GATEWAY: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: portcullis}
spec: {controllerName: portcullis.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec:
  gatewayClassName: portcullis
  tls: {frontend: {default: {validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: firm.crt}]}}}}
  listeners: [{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: edge}]}}]
";

#[test]
fn a_file_verifies_clients_until_it_is_broken_or_deleted() {
    let backend = Backend::echo();
    let [first, second] = ["first", "second"].map(Authority::new);
    let clients = [&first, &second].map(|authority| client(authority, "client"));
    let edge = Edge::before(&backend)
        .host(A, &[("secret", "clients.crt")])
        .start();
    let gateway = &edge.gateway;
    let remove = |name: &str| fs::remove_file(gateway.folder.path("manifests").join(name)).unwrap();
    let expect = |what: &str, statuses: [u16; 2]| {
        eventually(what, || {
            clients
                .each_ref()
                .map(|pair| edge.connect_as(A, pair).get(A, "/").status)
                == statuses
        });
    };

    let truncated = first.pem() + &second.pem()[..200];
    let with_list = first.pem() + &first.revocation_list(&[]);
    for (good, broken) in [(&first.pem(), ""), (&with_list, &truncated)] {
        gateway.write("clients.crt", good);
        expect("the file", [200, 400]);
        gateway.write("clients.crt", broken);
        expect("the broken file", [403, 403]);
    }

    gateway.write("clients.crt", &first.pem());
    expect("the repair", [200, 400]);
    gateway.write("clients.crt", &second.pem());
    expect("the other CA", [400, 200]);

    remove("clients.crt");
    expect("the deletion", [403, 403]);

    gateway.write("clients.crt", &second.pem());
    expect("the new file", [400, 200]);
    gateway.write("secret.yaml", &ca("clients.crt", &first.pem(), None));
    expect("the conflict", [403, 403]);
    remove("secret.yaml");
    expect("the end of the conflict", [400, 200]);
}

#[test]
fn a_file_does_not_replace_a_missing_or_deleted_secret() {
    let backend = Backend::echo();
    let [of_secret, of_file] = ["secret", "file"].map(Authority::new);
    let clients = [&of_secret, &of_file].map(|authority| client(authority, "client"));
    let edge = Edge::before(&backend)
        .host(A, &[("secret", "clients")])
        .start();
    let gateway = &edge.gateway;
    let statuses = || {
        clients
            .each_ref()
            .map(|pair| edge.connect_as(A, pair).get(A, "/").status)
    };

    gateway.write("clients.crt", &of_file.pem());
    eventually("the advice", || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("instead, write clients.crt")
    });
    assert_eq!(statuses(), [403, 403]);

    gateway.write("secret.yaml", &ca("clients", &of_secret.pem(), None));
    eventually("the Secret", || statuses() == [200, 400]);
    fs::remove_file(gateway.folder.path("manifests").join("secret.yaml")).unwrap();
    eventually("the deletion", || statuses() == [403, 403]);
}

#[test]
fn check_can_allow_the_missing_ca_of_a_gateway() {
    let gateway = GATEWAY.replace("ConfigMap", "Secret");
    let text = check(
        &[("a.yaml", &gateway)],
        &[".", "--allow-missing", "secrets"],
    );
    let line = text.lines().find(|line| line.contains("as firm.crt"));
    assert!(line.unwrap().starts_with("  info"), "{text}");
}

#[test]
fn check_says_why_a_file_is_not_a_ca() {
    let authority = Authority::new("clients");
    let (pem, pair) = (authority.pem(), authority.leaf(&[A]).issue());
    let both = pair.certificates_pem() + &pair.key_pem;
    let output = |name: &str, files: &[(&str, &str)]| {
        let ingress = web("a", A)
            .path("Prefix", "/", "web")
            .annotation("auth-tls-secret", name)
            .yaml();
        check(&[files, &[("a.yaml", &ingress)]].concat(), &["."])
    };

    for name in ["ca.crt", "clients.pem"] {
        let text = output(name, &[(name, &pem)]);
        assert!(!text.contains(&format!("Secret default/{name}")), "{text}");
    }
    let firm = ("firm.crt", pem.as_str());
    let beside = |manifest: &str| output("firm.crt", &[firm, ("b.yaml", manifest)]);

    for (text, expected) in [
        (output("firm", &[]), "save the CA certificate as firm.crt"),
        (
            output("firm.pem", &[]),
            "save the CA certificate as firm.pem",
        ),
        (output("firm", &[firm]), "instead, write firm.crt."),
        (output("firm.pem", &[firm]), "instead, write firm.crt."),
        (output("frim.crt", &[firm]), "(did you mean firm.crt?)"),
        (output("partners", &[firm]), "CA files include firm.crt"),
        (
            output("firm.crt", &[("firm.crt", "x")]),
            "is empty or damaged",
        ),
        (
            output("a-b.crt", &[("a-b.crt", &pem), ("a b.crt", &pem)]),
            "keep only one of",
        ),
        (
            output("firm.crt", &[("ca/firm.crt", &pem)]),
            "ca/firm.crt, which is in a subfolder",
        ),
        (beside(&ca("firm.crt", &pem, None)), "rename one of them"),
        (output("./firm.crt", &[firm]), "write only the name"),
        (output("/etc/ca/firm.crt", &[]), "write only the name"),
        (output("Firm.crt", &[firm]), "(did you mean firm.crt?)"),
        (
            beside(&GATEWAY.replace("ConfigMap, name: ", "Secret, name: ./")),
            "write only the name",
        ),
        (beside(GATEWAY), "write kind: Secret"),
        (
            output("chain.pem", &[("chain.pem", &pem)]),
            "write chain-ca.crt",
        ),
        (output("x", &[("x.crt", &both)]), "keep its key outside"),
    ] {
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn a_file_verifies_clients_once_its_key_is_removed() {
    let (backend, authority) = (Backend::echo(), Authority::new("firm"));
    let pair = client(&authority, "client");
    let edge = Edge::before(&backend)
        .host(A, &[("secret", "firm.crt")])
        .start();
    let gateway = &edge.gateway;
    let prints = |command: &str, text: &str| {
        let arguments = [command, "--admin", &gateway.admin.to_string()];
        let output = portcullis().args(arguments).output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains(text)
    };

    gateway.write("firm.key", &authority.key().serialize_pem());
    gateway.write("firm.crt", &authority.pem());
    // Without the extension, the name refers to the key pair.
    gateway.write(
        "z.yaml",
        &web("z", "z.example")
            .path("Prefix", "/", "web")
            .annotation("auth-tls-secret", "firm")
            .yaml(),
    );
    eventually("the advice", || {
        prints("problems", "firm.crt has a private key")
    });
    assert!(prints("problems", "without its key"));
    assert_eq!(edge.connect_as(A, &pair).get(A, "/").status, 403);

    fs::remove_file(gateway.folder.path("manifests").join("firm.key")).unwrap();
    eventually("the CA", || {
        edge.connect_as(A, &pair).get(A, "/").status == 200
    });
    eventually("the file in the lists", || {
        prints("certs", "firm.crt") && prints("problems", "firm.crt, KeyMissing")
    });
}

#[test]
fn a_file_is_named_as_it_is_spelled() {
    let (backend, authority) = (Backend::echo(), Authority::new("firm"));
    let pair = client(&authority, "client");

    for name in ["rootCA.pem", "CA.crt", "my_ca.crt", "FIRM.CRT"] {
        let edge = Edge::before(&backend).host(A, &[("secret", name)]).start();
        edge.gateway.write(name, &authority.pem());
        eventually(name, || edge.connect_as(A, &pair).get(A, "/").status == 200);
    }
}

#[test]
fn a_revocation_list_without_effect_is_reported() {
    let authority = Authority::new("firm");
    let (pem, list) = (authority.pem(), authority.revocation_list(&[]));
    let ingress = web("a", A)
        .path("Prefix", "/", "web")
        .annotation("auth-tls-secret", "firm")
        .yaml();
    let is_reported = |name: &str, text: &str| {
        check(&[("a.yaml", &ingress), (name, text)], &["."]).contains("MisplacedCrl")
    };

    assert!(is_reported("firm.crl", &list));
    assert!(is_reported("crl.pem", &list));
    assert!(!is_reported(
        "b.yaml",
        &ca("firm", &format!("{list}{pem}"), None)
    ));
    assert!(!is_reported("b.yaml", &ca("firm", &pem, Some(&list))));
}
