//! Certificate and key files that are paired by their content.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

fn pair(name: &str) -> PemPair {
    Authority::new("root")
        .intermediate("issuer")
        .leaf(&[name])
        .issue()
}

fn serves(gateway: &Gateway, host: &str, pair: &PemPair) -> bool {
    *gateway.tls_client(host).wire.certificate() == *pair.parse().leaf()
}

fn reports(gateway: &Gateway, text: &str) -> bool {
    gateway.admin("/api/v1/diagnostics").contains(text)
}

/// Returns the output of `portcullis check` for `paths` in a folder with `files`.
pub fn check(files: &[(&str, &str)], paths: &[&str]) -> String {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    let mut command = portcullis();
    String::from_utf8(
        command
            .arg("check")
            .args(paths)
            .current_dir(&folder)
            .output()
            .unwrap()
            .stdout,
    )
    .unwrap()
}

#[test]
fn clients_without_sni_get_the_local_address_certificate() {
    let backend = Backend::echo();
    let [own, other, of_ingress] = ["127.0.0.1", "10.0.0.1", "10.0.0.0"].map(pair);
    let pem = |pair: &PemPair| pair.certificates_pem() + &pair.key_pem;
    let gateway = Setup::new()
        .named("other.pem", &pem(&other))
        .secret("tenant", &of_ingress)
        .ingress(
            &Ingress::new("tenant", "10.0.0.0")
                .path("Prefix", "/", "web")
                .tls("tenant"),
        )
        .ingress(&Ingress::hostless("all").path("Prefix", "/", "web"))
        .service("web", &[backend.address()])
        .start();
    let presents = |pair: &PemPair| {
        *Client::tls(gateway.https, None).wire.certificate() == *pair.parse().leaf()
    };
    assert!(presents(&other), "as behind NAT");
    assert!(!serves(&gateway, "unknown.example", &other));
    gateway.write("own.pem", &pem(&own));
    eventually("the file", || presents(&own));
    assert_eq!(
        Client::tls(gateway.https, None)
            .get("127.0.0.1", "/")
            .status,
        200
    );
}

#[test]
fn files_are_paired_whatever_their_names() {
    let names = [
        ("a.example", "certificate.crt", "private.key"),
        ("b.example", "server.pem", "server.key"),
        ("c.example", "site.crt", "site.pem"),
        ("d.example", "Download (1).CER", "privkey.pem"),
    ];
    let pairs = names.map(|(host, ..)| pair(host));
    let add = |setup: Setup, ((_, certificate, key), pair): (&(&str, &str, &str), &PemPair)| {
        setup
            .named(certificate, &pair.certificates_pem())
            .named(key, &pair.key_pem)
    };
    let gateway = names.iter().zip(&pairs).fold(Setup::new(), add).start();
    for ((host, ..), pair) in names.iter().zip(&pairs) {
        assert!(serves(&gateway, host, pair), "{host}");
    }
    assert!(
        !reports(&gateway, "severity"),
        "{}",
        gateway.admin("/api/v1/diagnostics")
    );
}

#[test]
fn a_pair_is_rotated_in_either_order() {
    let [first, second, third] = ["a.example"; 3].map(pair);
    let gateway = Setup::new()
        .named("a.cer", &first.certificates_pem())
        .named("z.key", &first.key_pem)
        .start();
    gateway.write("a.cer", &second.certificates_pem());
    eventually("the missing key", || reports(&gateway, "KeyMissing"));
    assert!(serves(&gateway, "a.example", &first));
    gateway.write("z.key", &second.key_pem);
    eventually("the second pair", || {
        serves(&gateway, "a.example", &second) && !reports(&gateway, "Missing")
    });

    gateway.write("z.key", &third.key_pem);
    eventually("the missing certificate", || {
        reports(&gateway, "CertificateMissing")
    });
    assert!(serves(&gateway, "a.example", &second));
    gateway.write("a.cer", &third.certificates_pem());
    eventually("the third pair", || {
        serves(&gateway, "a.example", &third) && !reports(&gateway, "Missing")
    });

    fs::remove_file(gateway.path("manifests/a.cer")).unwrap();
    eventually("the unused key", || reports(&gateway, "CertificateMissing"));
}

#[test]
fn the_longest_chain_is_used_and_unused_files_are_listed() {
    let (a, b) = (pair("a.example"), pair("b.example"));
    let chain = a.certificates_pem();
    let files = [
        ("a.cer", &*a.leaf_pem),
        ("a.key", &a.key_pem),
        ("fullchain.cer", &chain),
        ("b.pem", &b.leaf_pem),
    ];
    let output = check(&files, &["."]);
    assert!(
        output.contains("not used: ./fullchain.cer has the same certificate"),
        "{output}"
    );
    assert!(output.contains("it has no private key"), "{output}");
    assert!(output.contains("1 object"), "{output}");
}

#[test]
fn swapped_certificate_and_key_are_reported() {
    let pair = pair("a.example");
    let output = check(
        &[("a.crt", &pair.key_pem), ("a.key", &pair.leaf_pem)],
        &["."],
    );
    assert!(output.contains("are swapped"), "{output}");
}

#[test]
fn certificate_and_key_arguments_form_one_pair() {
    let pair = pair("a.example");
    let output = check(
        &[("a.crt", &pair.leaf_pem), ("a.key", &pair.key_pem)],
        &["a.crt", "a.key"],
    );
    assert!(
        output.contains("1 object") && !output.contains("Duplicate"),
        "{output}"
    );
}

#[test]
fn host_keeps_certificate_if_its_file_gets_another_name() {
    let combined = |pair: &PemPair| pair.certificates_pem() + &pair.key_pem;
    for name in ["www.a.example", "*.a.example"] {
        let (backend, old, other, new) =
            (Backend::echo(), pair(name), pair("b.example"), pair(name));
        let ingress = Ingress::new("a", "www.a.example").path("Prefix", "/", "web");
        let setup = Setup::new()
            .service("web", &[backend.address()])
            .ingress(&ingress);
        let gateway = setup.named("site.pem", &combined(&old)).start();
        gateway.write("site.pem", &combined(&other));
        eventually("the warning", || {
            reports(&gateway, &format!("does not cover {name}"))
        });
        gateway.restart();
        assert!(serves(&gateway, "www.a.example", &old) && serves(&gateway, "b.example", &other));
        gateway.write("new.pem", &combined(&new));
        eventually("the new file", || {
            serves(&gateway, "www.a.example", &new) && !reports(&gateway, "HostMismatch")
        });
    }
}

#[test]
fn messages_and_fixes_refer_to_the_certificate_file() {
    let backend = Backend::echo();
    let pem = |pair: PemPair| pair.certificates_pem() + &pair.key_pem;
    let gateway = Setup::new()
        .named("shop.pem", &pem(pair("a.example")))
        .ingress(
            &Ingress::new("a", "a.example")
                .path("Prefix", "/", "web")
                .tls("shop"),
        )
        .service("web", &[backend.address()])
        .start();

    let expect_file = |arguments: &[&str], file: &str| {
        eventually(&format!("{file} in {arguments:?}"), || {
            let admin = ["--admin", &gateway.admin.to_string()];
            let output = portcullis().args(arguments).args(admin).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            text.contains(file) && !text.contains("default/shop")
        });
    };
    expect_file(&["explain", "https://a.example/"], "shop.pem");
    assert!(
        gateway
            .admin("/api/v1/certificates")
            .contains(r#""default/shop""#)
    );

    let staging = Authority::new("(STAGING) root")
        .leaf(&["a.example"])
        .issue();
    gateway.write("shop.pem", &pem(staging));
    let repair = || gateway.api("problems")["problems"][0]["repair"].clone();
    eventually("the hold", || !repair().is_null());
    assert_eq!(
        repair()["text"],
        "Replace the certificate and key files; no restart is needed. To check the names, issuer \
         and dates"
    );
    let code = repair()["code"].to_string();
    assert!(
        code.contains("shop.pem -noout -ext subjectAltName"),
        "{code}"
    );
    for command in ["problems", "changes"] {
        expect_file(&[command], "shop.pem");
    }
    expect_file(&["explain", "https://a.example/"], "shop.pem");
    eventually("the log", || {
        gateway.log().contains("shop.pem is from a staging CA")
    });

    let folder = gateway.folder.path("manifests");
    fs::rename(folder.join("shop.pem"), folder.join("shop.crt")).unwrap();
    expect_file(&["explain", "https://a.example/"], "shop.crt");

    gateway.write("shop.crt", &pem(pair("a.example")));
    eventually("the renewal in the log", || {
        gateway
            .log()
            .lines()
            .any(|line| line.contains("certificate replaced") && line.contains("shop.crt"))
    });
}
