//! `--target-ca`, `--target-name` and `--preserve-host`.

use std::fs;

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::{eventually, ports};

use super::{Home, curl};

#[test]
fn only_trusted_targets_get_requests_and_fixes_name_flags() {
    let (home, authority) = (Home::new(), Authority::new("targets"));
    let own = authority.leaf(&["127.0.0.1"]).self_signed();
    fs::write(home.path("own.crt"), &own.leaf_pem).unwrap();
    fs::write(home.path("ca.crt"), authority.pem()).unwrap();
    let targets = [
        ("own.test", own, "200"),
        ("issued.test", authority.leaf(&["127.0.0.1"]).issue(), "200"),
        ("name.test", authority.leaf(&["name.test"]).issue(), "502"),
        (
            "other.test",
            Authority::new("other").leaf(&["127.0.0.1"]).issue(),
            "502",
        ),
    ]
    .map(|(host, pair, status)| (host, Backend::secured_echo(&pair), status));

    let mut line = "proxy --target-ca own.crt --target-ca ca.crt".to_owned();
    for (host, backend, _) in &targets {
        line += &format!(" {host} https://{}", backend.address());
    }
    let [http, https, admin] = ports::free();
    line += &format!(" --http-port={http} --https-port={https} --admin-port={admin}");
    let _proxy = home.spawn(&line, "log");
    eventually("the start", || {
        curl(&home.root(), "own.test", https) == "200"
    });

    for (host, _, status) in &targets {
        assert_eq!(curl(&home.root(), host, https), *status, "{host}");
    }
    eventually("the repairs", || {
        let output = home.run(&format!("problems --admin 127.0.0.1:{admin}"), "");
        let text = String::from_utf8(output.stdout).unwrap();
        text.contains("update the file") && text.contains("--target-name")
    });
    eventually("the names in the log", || {
        fs::read_to_string(home.path("log"))
            .unwrap()
            .contains("names=\"name.test\"")
    });
}

#[test]
fn saved_manifests_have_the_certificate_without_its_key() {
    let home = Home::new();
    let own = Authority::new("unused").leaf(&["nas.test"]).self_signed();
    let backend = Backend::secured_echo(&own);
    fs::write(home.path("nas.pem"), own.certificates_pem() + &own.key_pem).unwrap();
    let flags = "--target-ca nas.pem --target-name nas.test --save site/a.yaml";
    home.run(
        &format!("proxy a.test https://{} {flags}", backend.address()),
        "",
    );

    let saved = fs::read_to_string(home.path("site/a.yaml")).unwrap();
    assert!(saved.contains("proxy-ssl-verify: \"on\"") && !saved.contains("PRIVATE KEY"));
    let gateway = home.start("serve site --local-ca");
    assert_eq!(curl(&home.root(), "a.test", gateway.https), "200");
}

#[test]
fn unusable_flags_are_wrong_usage() {
    let home = Home::new();
    fs::write(home.path("empty"), "").unwrap();
    for (words, expected) in [
        ("3000 --target-ca empty", "require a target with https://"),
        (
            "https://b.test --target-ca empty",
            "expected valid certificates",
        ),
        ("https://b.test --target-ca absent", "cannot read it"),
        ("https://b.test --target-name b:1", "without a port"),
        ("https://b.test --target-name *.b.test", "replace * with"),
    ] {
        let output = home.run(&format!("proxy a.test {words} --save a.yaml"), "");
        assert_eq!(output.status.code(), Some(2));
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(expected),
            "{output:?}"
        );
    }
}

#[test]
fn remote_target_is_verified_by_name_with_either_host() {
    let saved = |words: &str| {
        let home = Home::new();
        home.run(&format!("proxy a.test {words} --save a.yaml"), "");
        let text = fs::read_to_string(home.path("a.yaml")).unwrap();
        text.replace('"', "")
    };

    assert!(saved("https://b.test").contains("upstream-vhost: b.test\n"));
    assert!(saved("https://b.test:5001").contains("upstream-vhost: b.test:5001\n"));

    let preserving = saved("https://b.test:5001 --preserve-host");
    assert!(!preserving.contains("upstream-vhost"));
    assert!(preserving.contains("proxy-ssl-verify: on\n"));
    assert!(preserving.contains("proxy-ssl-name: b.test\n"));
}

#[test]
fn a_certificate_is_verified_for_an_ipv6_address() {
    let (home, authority) = (Home::new(), Authority::new("targets"));
    fs::write(home.path("ca.crt"), authority.pem()).unwrap();
    let [right, wrong] = ["2001:db8::1", "b.test"]
        .map(|name| Backend::secured_echo(&authority.leaf(&[name]).issue()));

    let sites = format!(
        "a.test https://{} b.test https://{}",
        right.address(),
        wrong.address()
    );
    let gateway = home.start(&format!(
        "proxy {sites} --target-ca ca.crt --target-name [2001:db8::1]"
    ));
    eventually("the start", || {
        curl(&home.root(), "a.test", gateway.https) == "200"
    });
    assert_eq!(curl(&home.root(), "b.test", gateway.https), "502");
}
