//! Log lines about objects and settings.

use portcullis_base::clock::Timestamp;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use crate::fixtures::site::{Plan, Site, bound, pair};

fn lines(site: &Site, words: &[&str]) -> Vec<String> {
    let log = site.log();
    log.lines()
        .filter(|line| words.iter().all(|word| line.contains(word)))
        .map(str::to_owned)
        .collect()
}

fn until_logged(site: &Site, words: &[&str]) {
    eventually(&format!("{words:?} in the log"), || {
        !lines(site, words).is_empty()
    });
}

#[test]
fn logs_new_and_resolved_diagnostics() {
    let expired = Authority::new("test")
        .leaf(&["old.test"])
        .serial(7)
        .valid(Timestamp::from_unix(1_000), Timestamp::from_unix(2_000))
        .issue();
    let site = Plan::new()
        .file("a.yaml", bound("a", "a.test"))
        .secret("a", &pair(0x11, &["a.test"]))
        .file("old.yaml", bound("old", "old.test"))
        .secret("old", &expired)
        .file("absent.yaml", bound("absent", "absent.test"))
        .start();
    for words in [
        ["ERROR", "CertificateExpired", "Secret default/old"],
        ["ERROR", "SecretNotFound", "absent"],
    ] {
        until_logged(&site, &words);
    }

    let mismatch = PemPair {
        key_pem: pair(0x12, &["a.test"]).key_pem,
        ..pair(0x12, &["a.test"])
    };
    site.write_secret("a", &mismatch);
    until_logged(&site, &["ERROR", "KeyMismatch", "Secret default/a"]);
    site.write_secret("a", &pair(0x13, &["a.test"]));
    until_logged(
        &site,
        &["INFO", "resolved", "KeyMismatch", "Secret default/a"],
    );
    site.until_served("a.test", 0x13);
    until_logged(
        &site,
        &[
            "INFO",
            "certificate replaced",
            "default/a",
            "serial=\"13\"",
            "not_after=",
        ],
    );
    assert!(
        lines(&site, &["certificate replaced", "serial=\"11\""]).is_empty(),
        "it was the first one"
    );

    assert_eq!(
        lines(&site, &["CertificateExpired"]).len(),
        1,
        "{}",
        site.log()
    );
    assert_eq!(lines(&site, &["SecretNotFound"]).len(), 1, "{}", site.log());
}

#[test]
fn logs_at_most_a_hundred_diagnostics_at_once() {
    let absent = |n: u32| bound(&format!("absent-{n}"), &format!("{n}.absent.test"));
    let site = Plan::new()
        .file("absent.yaml", (0..130).map(absent).collect::<String>())
        .start();
    until_logged(&site, &["WARN", "more=30", "/api/v1/diagnostics"]);
    assert_eq!(lines(&site, &["ERROR", "SecretNotFound"]).len(), 100);
}

#[test]
fn logs_changes_of_the_settings_file() {
    let site = Plan::new()
        .setting("restart: manual")
        .file("a.yaml", bound("a", "a.test"))
        .variable("PORTCULLIS_BOGUS", "1")
        .start();
    until_logged(
        &site,
        &["WARN", "UnknownSetting", "field=\"PORTCULLIS_BOGUS\""],
    );

    site.set("hsts-max-age: 100");
    until_logged(
        &site,
        &[
            "setting changed",
            "key=\"hsts-max-age\"",
            "old=\"",
            "new=\"100\"",
        ],
    );

    site.set("workers: 1");
    site.until_reason("RestartPending");
    until_logged(
        &site,
        &[
            "WARN",
            "RestartPending",
            "field=\"workers\"",
            "settings.yaml",
            "next generation",
        ],
    );
    assert!(
        lines(&site, &["setting changed", "workers"]).is_empty(),
        "it is still 2: {}",
        site.log()
    );

    site.set("hsts: maybe");
    site.until_reason("SettingsRejected");
    until_logged(&site, &["ERROR", "SettingsRejected", "last good"]);
    let metrics = site.admin("/metrics");
    let counts = metrics
        .lines()
        .filter(|line| line.starts_with("portcullis_diagnostics{"));
    assert_eq!(
        counts
            .filter(|line| line.contains("SettingsRejected"))
            .count(),
        1,
        "{metrics}"
    );
    site.set("hsts: true");
    until_logged(&site, &["INFO", "resolved", "SettingsRejected"]);
}
