//! Orders for hosts that still have a certificate from elsewhere.

use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPairAlgorithm::{EcdsaP256, EcdsaP384, Rsa};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::pebble::served;
use serde_json::json;

use super::answers::until_answer;
use super::names::renew;
use super::scripted_ca::ScriptedCa;
use super::{certificate, ingress, pebble, replacement, reported, setup};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;

fn old(name: &str, left: i64, lifetime: i64) -> PemPair {
    let end = now() + left;
    Authority::new("old")
        .leaf(&[name])
        .valid(end - lifetime, end)
        .issue()
}

fn file(pair: &PemPair) -> String {
    pair.certificates_pem() + &pair.key_pem
}

/// Returns an Ingress that is older than the others for its host, and refers to the Secret `name`.
fn with_secret(name: &str, host: &str) -> Ingress {
    Ingress::new(name, host)
        .path("Prefix", "/old", "web")
        .tls(name)
        .created("2020-01-01T00:00:00Z")
}

fn younger(host: &str) -> Ingress {
    ingress(host).created("2021-01-01T00:00:00Z")
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn certificate_is_replaced_between_renewal_time_and_expiry() {
    let mut pebble = pebble();
    let guest = ingress("owned.example")
        .created("2021-01-01T00:00:00Z")
        .yaml();
    let mut setup = setup(&pebble)
        .setting("default-ssl-certificate: default/fallback\nacme-on-demand: true")
        .secret("fallback", &old("default.example", DAY, 90 * DAY))
        .secret("old", &old("secret.example", DAY, 90 * DAY))
        .ingress(&with_secret("old", "secret.example"))
        .secret("owned", &old("owned.example", DAY, 90 * DAY))
        .ingress(&with_secret("owned", "owned.example"))
        .manifest(guest.replace("namespace: default", "namespace: guest"));
    for (name, left, lifetime) in [
        ("late.example", 14 * DAY, 90 * DAY),
        ("crossing.example", 15 * DAY + 4, 90 * DAY),
        ("*.wild.example", DAY, 6 * DAY),
        ("usual.example", 28 * DAY, 90 * DAY),
        ("short.example", 45 * HOUR, 6 * DAY),
        ("long.example", 28 * DAY, 398 * DAY),
    ] {
        let path = format!("{}.pem", name.replace('*', "any"));
        setup = setup.named(&path, &file(&old(name, left, lifetime)));
    }
    let due =
        ["late", "crossing", "a.wild", "default", "secret"].map(|label| format!("{label}.example"));
    let early = ["usual", "short", "long"].map(|label| format!("{label}.example"));
    for host in due.iter().chain(&early) {
        setup = setup.ingress(&ingress(host));
    }

    let gateway = setup.start();
    pebble.start(gateway.http, gateway.https, json!({}));
    eventually("the orders, without a handshake", || {
        pebble.issued() >= due.len()
    });
    let issued = due.each_ref().map(|host| Some(certificate(&gateway, host)));
    let gateway = gateway.stop_and_start();
    assert_eq!(
        due.each_ref().map(|host| served(gateway.https, host)),
        issued
    );
    for host in early.iter().map(String::as_str).chain(["owned.example"]) {
        until_answer(&gateway, host, "covered", "orders its own from");
    }
    assert_eq!(pebble.issued(), due.len());
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn certs_renew_takes_over_a_covered_name() {
    let mut pebble = pebble();
    let gateway = setup(&pebble)
        .named("old.pem", &file(&old("a.example", 60 * DAY, 90 * DAY)))
        .ingress(&ingress("a.example"))
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));
    until_answer(&gateway, "a.example", "covered", "covers it until");

    let output = renew(&gateway, "a.example");
    assert!(output.status.success(), "{output:?}");
    let issued = certificate(&gateway, "a.example");
    let gateway = gateway.stop_and_start();
    assert_eq!(served(gateway.https, "a.example"), Some(issued));
    assert_eq!(pebble.issued(), 1);
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn host_keeps_its_secret_until_the_wildcard_is_issued() {
    let pebble = pebble();
    let gateway = setup(&pebble)
        .secret("old", &old("www.a.example", 60 * DAY, 90 * DAY))
        .named("site.yaml", &ingress("www.a.example").tls("old").yaml())
        .start();

    let moved = ingress("www.a.example").yaml().replace("[\"www.", "[\"*.");
    gateway.until_applied(|| gateway.write("site.yaml", &moved));
    until_answer(
        &gateway,
        "www.a.example",
        "impossible",
        "default/old covers it until",
    );
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn replaced_secret_or_file_causes_no_error_or_hold() {
    let mut pebble = pebble();
    let mut setup = setup(&pebble)
        .named("old.pem", &file(&old("file.example", -DAY, 90 * DAY)))
        .ingress(&ingress("file.example"));
    for (host, left) in [
        ("due.example", DAY),
        ("expired.example", -DAY),
        ("early.example", 60 * DAY),
    ] {
        let name = format!("old-{host}");
        setup = setup
            .secret(&name, &old(host, left, 90 * DAY))
            .ingress(&with_secret(&name, host))
            .ingress(&younger(host));
    }
    let gateway = setup.start();
    pebble.start(gateway.http, gateway.https, json!({}));

    // The handover itself changes the root, which is held in strict mode.
    let issued = ["due.example", "expired.example"].map(|host| (host, certificate(&gateway, host)));
    gateway.apply("strict-renewals: true");
    for (host, first) in issued {
        assert!(renew(&gateway, host).status.success());
        replacement(&gateway, host, &first);
    }
    assert!(renew(&gateway, "early.example").status.success());
    until_answer(
        &gateway,
        "early.example",
        "covered",
        "switches to issued:early.example on",
    );
    until_answer(
        &gateway,
        "file.example",
        "issued",
        "issued:file.example covers it",
    );

    assert!(
        !gateway
            .admin("/metrics")
            .contains("portcullis_certificate_held{")
    );
    let problems = gateway.admin("/api/v1/problems");
    for text in [
        "delete the file",
        "uses issued:due.example",
        "uses issued:expired.example",
    ] {
        assert!(problems.contains(text), "{text}: {problems}");
    }
    for text in [
        "default certificate",
        "Fallback certificate",
        "Renewal held",
        "CertificateExpir",
    ] {
        assert!(!problems.contains(text), "{text}: {problems}");
    }
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn guest_certificate_is_renewed_despite_an_expired_secret() {
    let mut pebble = pebble();
    let guest = younger("a.example").yaml();
    let gateway = setup(&pebble)
        .secret("old", &old("a.example", -DAY, 90 * DAY))
        .ingress(&with_secret("old", "a.example"))
        .manifest(guest.replace("namespace: default", "namespace: guest"))
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));

    let first = certificate(&gateway, "a.example");
    assert!(renew(&gateway, "a.example").status.success());
    replacement(&gateway, "a.example", &first);
}

#[test]
fn an_issued_certificate_takes_over_from_each_key_type() {
    let ca = ScriptedCa::start();
    let mut setup = Setup::new()
        .setting(&ca.settings())
        .setting("state-dir: state");
    let key_types = [("p256", EcdsaP256), ("p384", EcdsaP384), ("rsa", Rsa)];
    for (label, key_type) in key_types {
        let ending_in = |host: &str, left| {
            let authority = Authority::new("old");
            let leaf = authority.leaf(&[host]).algorithm(key_type);
            leaf.valid(now() - 30 * DAY, now() + left).issue()
        };
        let (due, early) = (
            format!("due.{label}.example"),
            format!("early.{label}.example"),
        );
        setup = setup
            .secret(label, &ending_in(&due, DAY))
            .ingress(&with_secret(label, &due))
            .ingress(&younger(&due))
            .named(&format!("{label}.pem"), &file(&ending_in(&early, 60 * DAY)))
            .ingress(&ingress(&early));
    }
    let gateway = setup.start();

    let mut hosts = Vec::new();
    for (label, _) in key_types {
        assert!(
            renew(&gateway, &format!("early.{label}.example"))
                .status
                .success()
        );
        hosts.extend(["due", "early"].map(|state| format!("{state}.{label}.example")));
    }
    let is_issued = |host: &String| {
        let served = gateway.tls_client(host).wire.certificate();
        let issued = &ca.state.lock().unwrap().issued;
        issued.iter().any(|it| **it.der() == *served)
    };
    eventually("the handovers", || hosts.iter().all(is_issued));

    // The next decision has the issued certificates as its history.
    gateway.apply("strict-renewals: true");
    assert!(hosts.iter().all(is_issued));
    assert_eq!(gateway.metric("portcullis_certificate_held"), 0.0);
}

#[test]
fn wildcard_takes_over_before_expiry_unless_guest_only() {
    let listing_wildcard = |label: &str| {
        let exact = younger(&format!("{label}.a.test")).yaml();
        exact.replace(&format!("[\"{label}."), "[\"*.")
    };
    let mut setup = Setup::new()
        .setting("local-ca: true\nstate-dir: state")
        .named("old.pem", &file(&old("file.a.test", DAY, 90 * DAY)))
        .manifest(listing_wildcard("file"));
    for (label, name, left, requester) in [
        ("exact", "exact.a.test", DAY, "namespace: default"),
        ("wild", "*.a.test", DAY, "namespace: default"),
        ("early", "early.a.test", 60 * DAY, "namespace: default"),
        ("owned", "owned.a.test", DAY, "namespace: guest"),
    ] {
        setup = setup
            .secret(label, &old(name, left, 90 * DAY))
            .ingress(&with_secret(label, &format!("{label}.a.test")))
            .manifest(listing_wildcard(label).replace("namespace: default", requester));
    }

    let gateway = setup.start();
    for host in ["file.a.test", "exact.a.test", "wild.a.test"] {
        until_answer(&gateway, host, "issued", "issued:*.a.test covers it");
    }
    until_answer(
        &gateway,
        "early.a.test",
        "covered",
        "switches to issued:*.a.test on",
    );
    until_answer(
        &gateway,
        "owned.a.test",
        "covered",
        "default/owned covers it",
    );
}

/// Adds the hosts `n10.DOMAIN`, `n11.DOMAIN` and so on, and their old wildcard.
fn with_hosts(mut setup: Setup, domain: &str, count: usize, wildcard: &PemPair) -> Setup {
    for number in 10..10 + count {
        setup = setup.ingress(&ingress(&format!("n{number}.{domain}")));
    }
    setup.named(&format!("{domain}.pem"), &file(wildcard))
}

#[test]
fn large_handover_orders_early_and_serves_old_certificate() {
    let ca = ScriptedCa::start();
    let wildcard = old("*.a.example", 15 * DAY + 6 * HOUR, 90 * DAY);
    let setup = Setup::new()
        .setting(&ca.settings())
        .setting("state-dir: state");
    let gateway = with_hosts(setup, "a.example", 43, &wildcard).start();

    // 40 orders wait for the handover in six hours. The others precede them by four hours each.
    for host in ["n10.a.example", "n11.a.example"] {
        until_answer(&gateway, host, "covered", "has its own certificate");
        assert!(*gateway.tls_client(host).wire.certificate() == *wildcard.parse().leaf());
    }
    let [early, regular] = ["n12.a.example", "n13.a.example"].map(|host| {
        until_answer(&gateway, host, "covered", "orders its own from");
        let answer = gateway.api(&format!("issuance?name={host}"));
        answer["message"].as_str().unwrap().to_owned()
    });
    assert!(early < regular, "{early} {regular}");
    assert_eq!(ca.state.lock().unwrap().issued.len(), 2);
}

#[test]
fn handover_that_would_miss_the_expiry_is_reported() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().script = Box::new(|path, _, response| {
        if path == "/new-order" {
            *response = (503, String::new());
        }
    });
    let mut setup = Setup::new()
        .setting(&ca.settings())
        .setting("state-dir: state");

    // After the first 50, the rate limit allows seven hosts a day.
    for (domain, left) in [("late.example", DAY), ("timely.example", 2 * DAY)] {
        let wildcard = old(&format!("*.{domain}"), left, 90 * DAY);
        setup = with_hosts(setup, domain, 60, &wildcard);
    }
    let gateway = setup.start();

    reported(&gateway, "no new certificate for n");
    let diagnostics = eventually("the warning", || {
        Some(gateway.admin("/api/v1/diagnostics"))
            .filter(|found| found.contains("not all 60 hosts of late.example"))
    });
    assert!(!diagnostics.contains("hosts of timely.example"));
}
