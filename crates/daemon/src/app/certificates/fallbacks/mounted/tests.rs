use portcullis_base::clock::{Timestamp, now};
use portcullis_certs::testing::certificates::{Authority, PemPair};
use portcullis_compile::tls::certificates::renewal_warnings::RenewalWarnings;
use portcullis_settings::Settings;
use portcullis_settings::value::{SettingScalar, SettingUnit};
use portcullis_store::Store;
use portcullis_tls::path::own_chain;

use super::*;

const DAY: i64 = 24 * 3600;
const NAMES: &[&str] = &["shop.example", "www.shop.example"];
const FILE: &str = "/certs/shop/tls.crt";

fn own(files: &[(&str, &PemPair)]) -> OwnFiles {
    let (store, settings) = (Store::new(), Settings::default());
    let gate = RenewalGate::new(&store, &settings, RenewalWarnings::new(), now());
    let mut all = OwnFiles::default();
    for (path, pair) in files {
        let (name, pair) = (ObjectName::of_file(path), Arc::new(pair.parse()));
        all.add(&name, &pair, &mut OwnFiles::default(), &gate);
    }
    all
}

fn settings(accepted: &[&str]) -> Settings {
    let folders = ["/certs/shop=shop", "/certs/blog=blog"];
    Settings {
        certificate_folders: folders
            .map(|folder| SettingScalar::read(folder, SettingUnit::None).unwrap())
            .into(),
        accept_certificates: accepted
            .iter()
            .filter_map(|text| Serial::parse(text))
            .collect(),
        ..Settings::default()
    }
}

fn regressions(
    own: &OwnFiles,
    before: &WorkingFiles,
    settings: &Settings,
    now: Timestamp,
) -> Vec<Regression> {
    let store = Store::new();
    let gate = RenewalGate::new(&store, settings, RenewalWarnings::new(), now);
    own.regressions_from(before, &gate)
}

/// Asserts the cause of the first regression, and that accepting its serial number resolves all of
/// them.
#[track_caller]
fn expect_worse(own: &OwnFiles, before: &WorkingFiles, cause: &str) {
    let found = regressions(own, before, &settings(&[]), now());
    let first = found.first().expect(cause);
    assert!(first.cause.contains(cause), "{first:?}");
    assert_eq!(
        regressions(own, before, &settings(&[&first.serial]), now()),
        []
    );
}

#[test]
fn rejected_file_is_a_regression_until_accepted() {
    let issuer = Authority::new("root").intermediate("issuer");
    let good = issuer.leaf(NAMES).issue();
    let before = own(&[(FILE, &good)]).working().unwrap();

    let valid = |from, to| issuer.leaf(NAMES).valid(now() + from, now() + to).issue();
    for (cause, pair) in [
        ("has expired", valid(-9 * DAY, -DAY)),
        ("is not valid yet", valid(DAY, 9 * DAY)),
        (
            "staging",
            Authority::new("(STAGING) root").leaf(NAMES).issue(),
        ),
        ("serverAuth", issuer.leaf(NAMES).only_for_clients().issue()),
        ("intermediate", issuer.leaf(NAMES).issue().without_chain()),
        ("self-signed", issuer.leaf(NAMES).self_signed()),
        ("intermediate", Authority::new("new").leaf(NAMES).issue()),
        ("covers www.shop.example", issuer.leaf(&NAMES[..1]).issue()),
    ] {
        expect_worse(&own(&[(FILE, &pair)]), &before, cause);
    }

    expect_worse(&own(&[]), &before, "No usable file");
    expect_worse(
        &own(&[("/certs/blog/tls.crt", &good)]),
        &before,
        "No usable file",
    );
}

#[test]
fn file_that_passes_the_gate_is_no_regression() {
    let issuer = Authority::new("root").intermediate("issuer");
    let good = issuer.leaf(NAMES).issue();
    let before = own(&[(FILE, &good)]).working().unwrap();

    let expired = issuer
        .leaf(NAMES)
        .valid(now() - 9 * DAY, now() - DAY)
        .issue();
    let wildcard = issuer.leaf(&["shop.example", "*.shop.example"]).issue();
    let other_root = Authority::new("other")
        .intermediate("new")
        .leaf(NAMES)
        .issue();
    let [first, second] = [0, 1].map(|index| issuer.leaf(&[NAMES[index]]).issue());
    let other = "/certs/shop/other.crt";
    for files in [
        vec![(FILE, &good)],
        vec![(other, &good)],
        vec![(FILE, &wildcard)],
        vec![(FILE, &other_root)],
        vec![(FILE, &first), (other, &second)],
        vec![(FILE, &expired), (other, &good)],
    ] {
        assert_eq!(
            regressions(&own(&files), &before, &settings(&[]), now()),
            []
        );
    }
}

#[test]
fn only_a_working_file_in_a_configured_folder_counts() {
    let staging = Authority::new("(STAGING) root").leaf(NAMES).issue();
    assert!(own(&[(FILE, &staging)]).working().is_none());

    let good = Authority::new("root").leaf(NAMES).issue();
    let before = own(&[(FILE, &good)]).working().unwrap();
    let expired = good.parse().accepted_until + 1;
    assert_eq!(regressions(&own(&[]), &before, &settings(&[]), expired), []);

    let before = own(&[("/certs/removed/tls.crt", &good)]).working().unwrap();
    assert_eq!(regressions(&own(&[]), &before, &settings(&[]), now()), []);
}

#[test]
fn accepted_issuer_is_no_regression() {
    let good = Authority::new("root").leaf(NAMES).issue();
    let before = own(&[(FILE, &good)]).working().unwrap();
    let issuer = Authority::new("(STAGING) root").intermediate("(STAGING) issuing");
    let staging = issuer.leaf(NAMES).issue();
    let key = own_chain::issuer_keys(&staging.parse(), &[], now()).remove(0);

    for (entry, is_worse) in [(format!("shop/{key}"), true), (key, false)] {
        let settings = Settings {
            accept_issuers: vec![SettingScalar::read(&entry, SettingUnit::None).unwrap()],
            ..settings(&[])
        };
        let found = regressions(&own(&[(FILE, &staging)]), &before, &settings, now());
        assert_eq!(!found.is_empty(), is_worse, "{entry}");
    }
}

#[test]
fn gate_settings_decide_on_a_changed_root() {
    let [good, next] = ["old", "new"].map(|root| Authority::new(root).leaf(NAMES).issue());
    let file = own(&[(FILE, &good)]).working().unwrap().files[0].clone();
    let own = own(&[(FILE, &next)]);

    let public = WorkingFiles::new(vec![WorkingFile {
        is_public: true,
        ..file.clone()
    }]);
    expect_worse(&own, &public, "not publicly trusted");
    let lenient = Settings {
        keep_public_trust: false,
        ..settings(&[])
    };
    assert_eq!(regressions(&own, &public, &lenient, now()), []);

    let private = WorkingFiles::new(vec![file]);
    let strict = Settings {
        strict_renewals: true,
        ..settings(&[])
    };
    let found = regressions(&own, &private, &strict, now());
    assert!(found[0].cause.contains("another root"), "{found:?}");
}
