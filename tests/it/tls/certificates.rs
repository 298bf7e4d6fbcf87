//! Certificate selection and updates.

mod pem;
mod selection;

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use rustix::process::{Pid, Signal, kill_process};

use crate::fixtures::site::{Answer, Hello, Plan, Site, bound, ingress, pair, secret};

#[test]
fn certificates_follow_ingresses_and_secrets() {
    let site = Plan::new()
        .setting("secret-grace-period: 1s")
        .file("a.yaml", ingress("a", "a.test", &[]))
        .start();
    assert_eq!(site.served("a.test"), None);
    assert_eq!(site.get("a.test", "/"), (200, "ok".into()));

    // The Secret is missing, but the host has a TLS section: plain HTTP is redirected.
    site.write("a.yaml", bound("a", "a.test"));
    site.until_reason("SecretNotFound");
    assert_eq!(site.served("a.test"), None);
    eventually("a redirect", || site.get("a.test", "/").0 == 308);

    write_as(&site, "a-secret.yaml", "a", &pair(0x11, &["a.test"]));
    site.until_served("a.test", 0x11);

    write_as(&site, "a-secret.yaml", "a", &pair(0x12, &["a.test"]));
    site.until_served("a.test", 0x12);

    // The certificate remains for the grace period.
    site.remove("a-secret.yaml");
    site.until_reason("SecretNotFound");
    eventually("the default certificate", || {
        site.served("a.test").is_none()
    });
    write_as(&site, "a-secret.yaml", "a", &pair(0x13, &["a.test"]));
    site.until_served("a.test", 0x13);

    // The certificate does not cover the new host.
    site.write(
        "a.yaml",
        ingress("a", "b.test", &["{hosts: [a.test], secretName: a}"]),
    );
    eventually("the new host", || site.get("b.test", "/").0 == 308);
    assert_eq!(site.served("b.test"), None);
    assert_eq!(
        site.served("a.test"),
        None,
        "a removed host has no certificate"
    );

    site.write("a.yaml", ingress("a", "b.test", &[]));
    eventually("plain HTTP without a redirect", || {
        site.get("b.test", "/").0 == 200
    });
}

#[test]
fn last_good_certificates_survive_a_restart() {
    let site = Plan::new()
        .setting("secret-grace-period: 1h")
        .setting("default-ssl-certificate: default/default")
        .file("a.yaml", bound("a", "a.test"))
        .secret("a", &pair(0x21, &["a.test"]))
        .file("gone.yaml", bound("gone", "gone.test"))
        .secret("gone", &pair(0x22, &["gone.test"]))
        .secret("default", &pair(0x24, &["default.test"]))
        .start();
    let broken = |names: &[&str]| PemPair {
        key_pem: pair(1, names).key_pem,
        ..pair(2, names)
    };
    site.write_secret("a", &broken(&["a.test"]));
    site.until_reason("KeyMismatch");
    site.remove("gone.secret.yaml");
    site.remove("default.secret.yaml");
    eventually("two Secrets are gone", || {
        site.reasons()
            .iter()
            .filter(|reason| *reason == "SecretNotFound")
            .count()
            == 2
    });

    let supervisor = site.api("status")["supervisor"].as_u64().unwrap();
    let replaced = |signal: Signal, process: Option<u64>| {
        let before = site.generation_pid().expect("a generation serves");
        let process = process.unwrap_or(before).try_into().unwrap();
        kill_process(Pid::from_raw(process).unwrap(), signal).unwrap();
        eventually("another generation", || {
            site.generation_pid().is_some_and(|pid| pid != before)
        });
    };
    for (signal, process) in [
        (Signal::KILL, None),
        (Signal::HUP, Some(supervisor)),
        (Signal::KILL, None),
    ] {
        replaced(signal, process);
        for (name, serial) in [
            ("a.test", 0x21),
            ("gone.test", 0x22),
            ("unknown.test", 0x24),
        ] {
            assert_eq!(
                site.served(name),
                Some(serial),
                "{name} after {signal:?}\n{}",
                site.log()
            );
        }
        assert!(site.reasons().iter().any(|reason| reason == "KeyMismatch"));
    }

    // The new generation accepts a corrected Secret.
    site.write_secret("a", &pair(0x23, &["a.test"]));
    site.until_served("a.test", 0x23);
    replaced(Signal::KILL, None);
    assert_eq!(site.served("a.test"), Some(0x23));
    assert_eq!(site.served("gone.test"), Some(0x22));
    assert!(!site.log().contains("PRIVATE KEY"));
}

fn write_as(site: &Site, file: &str, name: &str, pair: &PemPair) {
    site.write(file, secret(name, &pair.certificates_pem(), &pair.key_pem));
}

#[test]
fn an_invalid_update_keeps_the_last_good_certificate() {
    let now = portcullis_base::clock::now();
    let valid = |serial, from, to| {
        // The steps before the last certificate can take longer than its delay.
        let now = portcullis_base::clock::now();
        Authority::new("test")
            .leaf(&["a.test"])
            .serial(serial)
            .valid(now + from, now + to)
            .issue()
    };
    let expired = Authority::new("test")
        .leaf(&["old.test"])
        .serial(0x40)
        .valid(now - 200, now - 100)
        .issue();
    let site = Plan::new()
        .file(
            "ingresses.yaml",
            bound("a", "a.test") + &bound("old", "old.test"),
        )
        .secret("a", &pair(0x41, &["a.test"]))
        .secret("old", &expired)
        .start();
    assert_eq!(
        site.served("old.test"),
        Some(0x40),
        "an expired certificate is preferred to none"
    );
    site.until_reason("CertificateExpired");

    for (reason, text) in [
        ("KeyMismatch", {
            let (one, other) = (pair(0x42, &["a.test"]), pair(0x42, &["a.test"]));
            secret("a", &one.certificates_pem(), &other.key_pem)
        }),
        (
            "CertificateMissing",
            secret("a", "nothing\n", &pair(0x42, &["a.test"]).key_pem),
        ),
        ("HostMismatch", {
            let other = pair(0x42, &["b.test"]);
            secret("a", &other.certificates_pem(), &other.key_pem)
        }),
        ("CandidateExpired", {
            let expired = valid(0x42, -200, -100);
            secret("a", &expired.certificates_pem(), &expired.key_pem)
        }),
    ] {
        site.write("a.secret.yaml", text);
        site.until_reason(reason);
        assert_eq!(site.served("a.test"), Some(0x41), "{reason}");
    }

    // A certificate that is not valid yet is used as soon as it is.
    site.write_secret("a", &valid(0x43, 4, 3600));
    site.until_reason("CandidateNotYetValid");
    assert_eq!(site.served("a.test"), Some(0x41));
    site.until_served("a.test", 0x43);

    // An Ingress that refers to a missing Secret keeps its certificate. An existing Secret is used
    // immediately.
    site.write_secret("other", &pair(0x44, &["a.test"]));
    site.write(
        "ingresses.yaml",
        ingress("a", "a.test", &["{hosts: [a.test], secretName: later}"]),
    );
    site.until_reason("SecretNotFound");
    assert_eq!(site.served("a.test"), Some(0x43));
    site.write(
        "ingresses.yaml",
        ingress("a", "a.test", &["{hosts: [a.test], secretName: other}"]),
    );
    site.until_served("a.test", 0x44);
}

#[test]
fn removed_hosts_leave_nothing_behind() {
    let site = Plan::new().setting("secret-grace-period: 1s").start();
    let count = |what: &str| site.api(what)[what].as_array().unwrap().len();
    let others = count("certificates");
    let names: Vec<_> = (0..100)
        .map(|number| format!("h{number}.gone.test"))
        .collect();
    let mut memory = 0;
    for round in 0..4 {
        let shared = pair(0x80 + round, &["*.gone.test"]);
        let ingresses = names.iter().map(|name| {
            bound("shared", name).replace("name: shared,", &format!("name: \"{name}\","))
        });
        site.write("all.yaml", ingresses.collect::<String>());
        site.write_secret("shared", &shared);
        for name in ["h0.gone.test", "h50.gone.test", "h99.gone.test"] {
            site.until_served(name, 0x80 + round);
        }
        assert_eq!(count("certificates"), others + 1);
        site.remove("all.yaml");
        site.remove("shared.secret.yaml");
        eventually("the end of all hosts", || {
            count("certificates") == others && site.served("h0.gone.test").is_none()
        });
        if round == 0 {
            memory = site.resident();
        }
    }
    let grown = site.resident().saturating_sub(memory);
    assert!(grown < 8 * 1024, "{grown} KiB more after three rounds");
}

#[test]
fn irrelevant_changes_create_no_snapshot() {
    let site = Plan::new()
        .file("a.yaml", bound("a", "a.test"))
        .secret("a", &pair(1, &["a.test"]))
        .start();
    let before = site.revision();
    let text = fs::read_to_string(site.manifest("a.yaml")).unwrap();
    site.write("a.yaml", text + "# a comment\n");
    site.write(
        "note.yaml",
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: note}\ndata: {a: b}\n",
    );
    site.write_secret("a", &pair(2, &["a.test"]));
    site.until_served("a.test", 2);
    assert_eq!(site.revision(), before + 1, "the Secret alone");
}

#[test]
fn invalid_protections_close_the_route() {
    let annotated = ingress("a", "a.test", &[]).replace(
        "metadata: {name: a,",
        "metadata: {annotations: {nginx.ingress.kubernetes.io/global-rate-limit: \"true\"}, name: a,",
    );
    let site = Plan::new()
        .file("a.yaml", annotated)
        .file("b.yaml", ingress("b", "b.test", &[]))
        .start();
    let (status, body) = site.get("a.test", "/");
    assert_eq!(status, 503);
    assert!(body.contains("global-rate-limit"), "{body}");
    assert_eq!(site.get("b.test", "/").0, 200);
    site.write("a.yaml", ingress("a", "a.test", &[]));
    eventually("the open route", || site.get("a.test", "/").0 == 200);
}
