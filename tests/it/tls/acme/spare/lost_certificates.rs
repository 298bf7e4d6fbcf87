//! Spares for hosts whose certificate is deleted, or renewed without their name.

use super::*;

/// Each host, with its certificate file and the name in that certificate. A label says how the host
/// gets its certificate or its route.
const HOSTS: [(&str, &str, &str); 10] = [
    ("listed", "listed.yaml", "listed"),
    ("unlisted", "unlisted.yaml", "unlisted"),
    ("file", "file.pem", "file"),
    ("a.files", "files.pem", "*.files"),
    ("site", "site.pem", "site"),
    ("a.default", "default.yaml", "*.default"),
    ("site.default", "default.yaml", "*.default"),
    ("listener", "listener.yaml", "listener"),
    ("a.wide", "wide.yaml", "*.wide"),
    ("a.unnamed", "unnamed.yaml", "a.unnamed"),
];

fn start(ca: &ScriptedCa, public: &PublicCa, grace: &str, days_left: i64) -> Gateway {
    let listeners = [
        listener("listener", "listener.example"),
        listener("wide", "*.wide.example"),
        listener("unnamed", "*.unnamed.example"),
    ];
    let unlisted = ingress("unlisted").yaml();
    let mut setup = public
        .scripted(ca)
        .setting(&format!("acme-spare: true\nsecret-grace-period: {grace}"))
        .setting("default-ssl-certificate: default/default")
        .ingress(&ingress("listed"))
        .manifest(unlisted.replace(r#"hosts: ["unlisted.example"], "#, ""))
        .ingress(&without_tls("file"))
        .ingress(&without_tls("a.files"))
        .ingress(&without_tls("a.default"))
        .manifest("kind: Sites\nsites: {site.example: 1, site.default.example: 1}")
        .manifest(gateway_with(&listeners))
        .manifest(route(
            "all",
            "listener.example, a.wide.example, '*.unnamed.example'",
        ));
    for (_, path, name) in HOSTS {
        let pair = public.issue(&host(name), days_left * DAY, 90 * DAY);
        setup = setup.named(path, &content(path, &pair));
    }
    setup.start()
}

fn paths() -> BTreeSet<&'static str> {
    HOSTS.iter().map(|(_, path, _)| *path).collect()
}

fn has_spare(ca: &ScriptedCa, gateway: &Gateway, label: &str) -> bool {
    let served = gateway.tls_client(&host(label)).wire.certificate().to_vec();
    let state = ca.state.lock().unwrap();
    state.issued.iter().any(|issued| **issued.der() == served)
}

/// Checks that `labels` keep their spare in each kind of new process.
fn assert_spares_survive(ca: &ScriptedCa, gateway: Gateway, labels: &[&str]) -> Gateway {
    let assert_spares = |gateway: &Gateway, after: &str| {
        let mut without = labels.to_vec();
        without.retain(|label| !has_spare(ca, gateway, label));
        assert!(without.is_empty(), "after {after}: {without:?}");
    };
    gateway.restart();
    assert_spares(&gateway, "a restart");
    let gateway = gateway.stop_and_start();
    assert_spares(&gateway, "a stop");
    let gateway = gateway.stop_and_start_after(forget_holds);
    assert_spares(&gateway, "a new replica's start");
    gateway
}

fn assert_renewals_return(public: &PublicCa, gateway: &Gateway) {
    for (label, path, name) in HOSTS {
        let renewed = public.renewed(&host(name));
        gateway.write(path, &content(path, &renewed));
        until_presented(gateway, &host(label), &renewed);
    }
}

#[test]
fn a_deleted_certificate_gets_a_spare_that_survives_restarts() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let gateway = start(&ca, &public, "1s", 25);

    // The orders outlast the grace period.
    let blocked = ca.state.lock().unwrap();
    for path in paths() {
        remove(&gateway, path);
    }
    eventually("the end of the grace period", || {
        gateway.api("issuance?name=listed.example")["served"] == false
    });
    drop(blocked);

    let labels = HOSTS.map(|(label, ..)| label);
    for label in labels {
        eventually(label, || has_spare(&ca, &gateway, label));
    }
    let gateway = assert_spares_survive(&ca, gateway, &labels);
    for label in ["listed", "file", "a.default", "listener"] {
        problem(&gateway, &host(label), "RenewalMissed");
    }
    assert_renewals_return(&public, &gateway);
}

#[test]
fn a_spare_is_ordered_within_the_grace_period_or_without_one() {
    for grace in ["1h", "0"] {
        let (ca, public) = (ScriptedCa::start(), PublicCa::new());
        let gateway = start(&ca, &public, grace, 25);
        remove(&gateway, "listed.yaml");
        remove(&gateway, "listener.yaml");
        eventually("two spares", || ca.state.lock().unwrap().issued.len() == 2);
    }
}

#[test]
fn a_host_that_stops_using_tls_gets_no_spare() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let with_tls = ingress("a").yaml() + &secret("a", &public.renewed("a.example"));
    let setup = public.scripted(&ca).setting("acme-spare: true");
    let gateway = setup.named("a.yaml", &with_tls).start();

    let other = without_tls("b").tls("null");
    gateway.write("a.yaml", &(without_tls("a").yaml() + &other.yaml()));
    until_answer(&gateway, "b.example", "issued", "");
    assert_eq!(orders(&ca), 1);
}

#[test]
fn the_spare_for_a_lost_name_survives_restarts() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let gateway = start(&ca, &public, "1h", 9);
    let mut labels = HOSTS.map(|(label, ..)| label).to_vec();
    for label in &labels {
        eventually(label, || has_spare(&ca, &gateway, label));
    }

    for path in paths() {
        let name = format!("other-{}", path.replace('.', "-"));
        gateway.write(path, &content(path, &public.renewed(&host(&name))));
    }
    gateway.write("last.yaml", &without_tls("last").tls("null").yaml());
    until_answer(&gateway, "last.example", "issued", "");
    for label in &labels {
        assert!(has_spare(&ca, &gateway, label), "{label}");
    }

    // No object has this name any more, so a new process takes it for a removed one.
    labels.retain(|label| *label != "a.unnamed");
    let gateway = assert_spares_survive(&ca, gateway, &labels);
    for label in ["unlisted", "file", "listener"] {
        problem(&gateway, &host(label), "RenewalMissed");
    }
    assert_renewals_return(&public, &gateway);
}

#[test]
fn a_spare_below_a_wildcard_rule_outlasts_its_file() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let gateway = public
        .scripted(&ca)
        .setting("acme-spare: true\nsecret-grace-period: 1h")
        .ingress(&Ingress::new("all", "*.all.example").path("Prefix", "/", "web"))
        .named("a.pem", &file(&public.overdue("a.all.example")))
        .start();
    eventually("the spare", || has_spare(&ca, &gateway, "a.all"));

    remove(&gateway, "a.pem");
    eventually("the new cause", || {
        let diagnostics = gateway.admin("/api/v1/diagnostics");
        diagnostics.contains("no Secret or file covers the host")
    });
    assert!(has_spare(&ca, &gateway, "a.all"));
}
