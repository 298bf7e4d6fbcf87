//! Messages must not contain credentials, or Kubernetes terms if the user has no cluster.

use std::collections::BTreeSet;
use std::fs;

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::fixtures::DAY;
use crate::fixtures::launcher::{Gateway, portcullis};
use crate::fixtures::manifests::Ingress;
use crate::tls::gate::sites::{ingress, setup};

const NAMES: [&str; 7] = [
    "unchained",
    "expired",
    "held",
    "renamed",
    "rekeyed",
    "deleted",
    "absent",
];

fn pem(pair: &PemPair) -> String {
    pair.certificates_pem() + &pair.key_pem
}

/// Starts a gateway whose hosts are named after their faults. The local CA cannot issue for the
/// public name.
fn with_faulty_files(settings: &str, reasons: &[&str]) -> (Gateway, Vec<String>) {
    let authority = Authority::new("test");
    let issue = |name: &str| authority.leaf(&[&format!("{name}.test")]).issue();
    let mut hosts = NAMES.map(|name| format!("{name}.test")).to_vec();
    hosts.push("shop.example.org".into());

    let expired = authority
        .leaf(&["expired.test"])
        .valid(now() - 9 * DAY, now() - DAY)
        .issue();
    let mut setup = setup(settings)
        .setting("log-level: info")
        .named("expired.pem", &pem(&expired));
    for host in &hosts {
        setup = setup.manifest(ingress(host, None));
    }
    setup = setup.manifest(ingress("dangling.test", Some("dangling")));
    hosts.push("dangling.test".into());
    for name in ["held", "renamed", "rekeyed", "deleted"] {
        setup = setup.named(&format!("{name}.pem"), &pem(&issue(name)));
    }
    let issuer = authority.intermediate("issuer");
    let chained = issuer.leaf(&["unchained.test"]).issue();
    let gateway = setup.named("unchained.pem", &pem(&chained)).start();

    gateway.until_applied(|| fs::remove_file(gateway.path("manifests/deleted.pem")).unwrap());
    let staging = Authority::new("(STAGING) root")
        .leaf(&["held.test"])
        .issue();
    gateway.write("held.pem", &pem(&staging));
    gateway.write(
        "unchained.pem",
        &pem(&issuer.leaf(&["unchained.test"]).issue().without_chain()),
    );
    gateway.write("renamed.pem", &pem(&issue("other")));
    gateway.write(
        "rekeyed.pem",
        &(issue("rekeyed").certificates_pem() + &staging.key_pem),
    );
    for reason in reasons {
        eventually(reason, || {
            gateway.reasons().iter().any(|found| found == reason)
        });
    }
    (gateway, hosts)
}

fn assert_no_words_of_clusters(mut gateway: Gateway, hosts: &[String]) {
    let admin = gateway.admin;
    let mut commands = vec![
        "check manifests --settings settings.yaml".to_owned(),
        format!("problems --admin {admin}"),
        format!("certs --admin {admin}"),
    ];
    for host in hosts {
        commands.push(format!("explain https://{host}/ --admin {admin}"));
        commands.push(format!("certs {host} --admin {admin}"));
    }

    let mut texts = Vec::new();
    for command in &commands {
        let output = portcullis()
            .args(command.split(' '))
            .current_dir(gateway.path(""))
            .output()
            .unwrap();
        assert!(!output.stdout.is_empty(), "{command}: {output:?}");
        texts.push((
            command.as_str(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        ));
    }
    // The log is complete only after the exit.
    gateway.terminate();
    gateway.wait();
    texts.push(("log", gateway.log()));

    let mut found = BTreeSet::new();
    for (source, text) in &texts {
        for line in text.lines().filter(|line| has_kubernetes_term(line)) {
            found.insert(format!("{source}: {line}"));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Whether `line` has a Kubernetes term. Only whole words count, because reasons such as
/// `SecretNotFound` are part of the interface.
fn has_kubernetes_term(line: &str) -> bool {
    line.split(|c: char| !c.is_alphanumeric())
        .map(|word| word.trim_end_matches('s'))
        .any(|word| {
            matches!(
                word,
                "Secret" | "SECRET" | "replica" | "Replica" | "REPLICA"
            )
        })
}

#[test]
fn pem_file_messages_mention_no_secret_or_replica() {
    let reasons = [
        "CertificateExpired",
        "StagingCertificate",
        "HostMismatch",
        "KeyMismatch",
        "FallbackNotKept",
    ];
    let (gateway, hosts) = with_faulty_files("keep-objects: false", &reasons);
    assert_no_words_of_clusters(gateway, &hosts);
}

#[test]
fn local_ca_messages_mention_no_secret_or_replica() {
    let reasons = ["StagingCertificate", "KeyMismatch"];
    let (gateway, hosts) = with_faulty_files("local-ca: true", &reasons);
    eventually("an issued certificate", || {
        gateway.api("issuance?name=absent.test")["state"] == "issued"
    });
    assert_no_words_of_clusters(gateway, &hosts);
}

#[test]
fn a_mistake_next_to_a_credential_does_not_print_it() {
    let secret =
        "{apiVersion: v1, kind: Secret, metadata: {name: a}, stringData: {password: 8675309}}";
    let mut setup = setup("");
    for (name, url) in [
        ("a", "htp://u:8675309@login/"),
        ("b", "u:8675309@login/"),
        ("c", "htp://login/?key=8675309"),
    ] {
        let ingress = Ingress::new(name, &format!("{name}.test")).annotation("auth-url", url);
        setup = setup.manifest(ingress.path("Prefix", "/", "web").yaml());
    }

    let gateway = setup.start();
    gateway.write("secret.yaml", secret);
    eventually("the refusal", || gateway.log().contains("FolderRefused"));
    assert!(!gateway.log().contains("8675309"));

    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert_eq!(diagnostics.matches("InvalidAnnotation").count(), 3);
    assert!(diagnostics.contains("WrongType"), "{diagnostics}");
    assert!(!diagnostics.contains("8675309"), "{diagnostics}");
}
