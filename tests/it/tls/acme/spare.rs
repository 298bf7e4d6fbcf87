//! Spare certificates for hosts whose own certificate is not renewed.

mod lost_certificates;
mod private_hosts;
mod reports;

use std::collections::BTreeSet;
use std::fs;

use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPairAlgorithm;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::pebble::{Pebble, served};
use serde_json::{Value, json};

use super::answers::until_answer;
use super::names::{knot, renew, with_dns};
use super::scripted_ca::ScriptedCa;
use super::{certificate, pebble, setup};
use crate::fixtures::gateway::{Gateway, MACHINE_ROOT, Setup};
use crate::fixtures::manifests::{Ingress, secret};
use crate::routes::gateway_api::{edge, object};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const EXEMPT: &str = r#"annotations: {portcullis.dev/acme-spare: "false"}"#;

/// A CA that logs to Certificate Transparency, and that the machine trusts.
struct PublicCa {
    root: Authority,
    issuer: Authority,
}

impl PublicCa {
    fn new() -> Self {
        let root = Authority::new("public");
        let issuer = root.intermediate("issuer");
        Self { root, issuer }
    }

    fn setup(&self, pebble: &Pebble) -> Setup {
        let setup = setup(pebble).setting("acme-spare: true\nsecret-grace-period: 0");
        setup.trusting(&self.root.pem()).service("web", &[])
    }

    fn scripted(&self, ca: &ScriptedCa) -> Setup {
        // Renewal information would make every certificate due.
        ca.state.lock().unwrap().script = Box::new(|_, _, (_, body)| {
            *body = body.replace("renewalInfo", "unused");
        });
        let setup = Setup::new()
            .setting(&ca.settings())
            .setting("state-dir: state");
        setup
            .trusting(&(self.root.pem() + &ca.root_pem()))
            .service("web", &[])
    }

    fn start(&self, pebble: &mut Pebble, gateway: &Gateway) {
        pebble.start(gateway.http, gateway.https, json!({}));
        self.trust(pebble, gateway);
    }

    /// Makes the gateway trust Pebble's root, which is new at each start. The gate would hold a
    /// spare that is not publicly trusted.
    fn trust(&self, pebble: &Pebble, gateway: &Gateway) {
        let roots = self.root.pem() + &pebble.issuing_root();
        fs::write(gateway.path(MACHINE_ROOT), roots).unwrap();
        gateway.restart();
    }

    fn issue(&self, name: &str, left: i64, lifetime: i64) -> PemPair {
        let end = now() + left;
        let leaf = self.issuer.leaf(&[name]).logged();
        leaf.valid(end - lifetime, end).issue()
    }

    fn overdue(&self, name: &str) -> PemPair {
        self.issue(name, 9 * DAY, 90 * DAY)
    }

    fn renewed(&self, name: &str) -> PemPair {
        self.issue(name, 89 * DAY, 90 * DAY)
    }
}

fn host(label: &str) -> String {
    format!("{label}.example")
}

fn without_tls(label: &str) -> Ingress {
    Ingress::new(&label.replace('.', "-"), &host(label)).path("Prefix", "/", "web")
}

/// Returns an Ingress whose Secret is named after `label`.
fn ingress(label: &str) -> Ingress {
    without_tls(label).tls(label)
}

/// Returns a listener whose Secret has the same `name`.
fn listener(name: &str, hostname: &str) -> String {
    let tls = format!("{{certificateRefs: [{{name: {name}}}]}}");
    format!("{{name: {name}, protocol: HTTPS, port: 443, hostname: '{hostname}', tls: {tls}}}")
}

/// Returns a listener without a Secret. `more` are further fields.
fn requesting_listener(name: &str, more: &str) -> String {
    let tls = r#"{options: {portcullis.dev/default-certificate: "true"}}"#;
    format!("{{name: {name}, protocol: HTTPS, port: 443, tls: {tls}{more}}}")
}

fn gateway_with(listeners: &[String]) -> String {
    let sets = "allowedListeners: {namespaces: {from: All}}";
    edge(&format!("{sets}, listeners: [{}]", listeners.join(", ")))
}

fn listener_set(metadata: &str, label: &str) -> String {
    let listener = listener(label, &host(label));
    let spec = format!("parentRef: {{name: edge}}, listeners: [{listener}]");
    object("ListenerSet", metadata, &spec)
}

fn route(metadata: &str, hostname: &str) -> String {
    let spec = format!("parentRefs: [{{name: edge}}], hostnames: [{hostname}], rules: [{{}}]");
    object("HTTPRoute", metadata, &spec)
}

fn file(pair: &PemPair) -> String {
    pair.certificates_pem() + &pair.key_pem
}

/// Returns a Secret or a certificate file, depending on the extension of `path`.
fn content(path: &str, pair: &PemPair) -> String {
    match path.strip_suffix(".yaml") {
        Some(name) => secret(name, pair),
        None => file(pair),
    }
}

fn remove(gateway: &Gateway, path: &str) {
    fs::remove_file(gateway.path(&format!("manifests/{path}"))).unwrap();
}

/// Leaves only the ACME state, which is all that a new replica has.
fn forget_holds(gateway: &Gateway) {
    for entry in fs::read_dir(gateway.path("state")).unwrap().flatten() {
        if entry.file_name() != "acme" {
            let path = entry.path();
            fs::remove_dir_all(&path)
                .or_else(|_| fs::remove_file(&path))
                .unwrap();
        }
    }
}

fn orders(ca: &ScriptedCa) -> usize {
    ca.state.lock().unwrap().replaces.len()
}

fn until_presented(gateway: &Gateway, host: &str, pair: &PemPair) {
    eventually(host, || {
        *gateway.tls_client(host).wire.certificate() == *pair.parse().leaf()
    });
}

/// Waits for a problem of `host` with this reason.
fn problem(gateway: &Gateway, host: &str, reason: &str) -> Value {
    eventually(&format!("{reason} of {host}"), || {
        let problems = gateway.api(&format!("host?name={host}"))["problems"].clone();
        let mut all = problems.as_array().into_iter().flatten();
        let found = all.find(|problem| problem["reason"] == reason).cloned();
        found.ok_or(problems.to_string())
    })
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn each_kind_of_host_gets_a_spare_until_its_renewal_arrives() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    // Each host has its certificate file, and the name in that certificate.
    let hosts = [
        ("ingress", "ingress.yaml", "ingress"),
        ("file", "file.pem", "file"),
        ("site", "site.pem", "site"),
        ("a.files", "files.pem", "*.files"),
        ("a.default", "default.yaml", "*.default"),
        ("listener", "listener.yaml", "listener"),
        ("a.wide", "wide.yaml", "*.wide"),
        ("set", "set.yaml", "set"),
    ];

    let listeners = [
        listener("listener", "listener.example"),
        listener("wide", "*.wide.example"),
    ];
    let mut setup = ca
        .setup(&pebble)
        .setting("default-ssl-certificate: default/default")
        .ingress(&ingress("ingress"))
        .ingress(&without_tls("file"))
        .ingress(&without_tls("a.files"))
        .ingress(&without_tls("a.default").tls("null"))
        .manifest("kind: Sites\nsites: {site.example: 1}")
        .manifest(gateway_with(&listeners) + &listener_set("set", "set"))
        .manifest(route("exact", "listener.example") + &route("wide", "a.wide.example"))
        .manifest(
            route("set", "set.example").replace("{name: edge}", "{name: set, kind: ListenerSet}"),
        );
    for (_, path, name) in hosts {
        setup = setup.named(path, &content(path, &ca.overdue(&host(name))));
    }
    let gateway = setup.start();
    ca.start(&mut pebble, &gateway);

    let spares = hosts.map(|(label, ..)| Some(certificate(&gateway, &host(label))));
    let gateway = gateway.stop_and_start();
    assert_eq!(
        hosts.map(|(label, ..)| served(gateway.https, &host(label))),
        spares
    );
    for (label, ..) in hosts {
        let problem = problem(&gateway, &host(label), "RenewalMissed").to_string();
        assert!(
            problem.contains("spare certificate that is valid until"),
            "{problem}"
        );
    }
    assert!(!gateway.reasons().contains(&"HostConflict".to_owned()));
    let metrics = gateway.admin("/metrics");
    assert!(
        metrics.contains(r#"secret_name="spare:ingress.example""#),
        "{metrics}"
    );

    for (label, path, name) in hosts {
        let renewed = ca.renewed(&host(name));
        gateway.write(path, &content(path, &renewed));
        until_presented(&gateway, &host(label), &renewed);
        until_answer(&gateway, &host(label), "covered", "is renewed");
    }
    eventually("the end of the warnings", || {
        !gateway.reasons().contains(&"RenewalMissed".to_owned())
    });
    assert_eq!(pebble.issued(), hosts.len());
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn nothing_is_ordered_for_working_private_or_exempt_hosts() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let company = Authority::new("company");
    let ending = |label| {
        let leaf = company.leaf(&[&host(label)]);
        leaf.valid(now() - 89 * DAY, now() + DAY)
    };

    let mut setup = ca.setup(&pebble);
    for (label, pair) in [
        ("late", ca.issue("late.example", 14 * DAY, 90 * DAY)),
        ("short", ca.issue("short.example", 45 * HOUR, 6 * DAY)),
        ("private", ending("private").issue()),
        ("self-signed", ending("self-signed").self_signed()),
        ("due", ca.overdue("due.example")),
    ] {
        setup = setup.secret(label, &pair).ingress(&ingress(label));
    }
    for label in ["pinned", "mistyped", "gateway", "set"] {
        setup = setup.secret(label, &ca.overdue(&host(label)));
    }
    let listeners = [listener("gateway", "gateway.example")];
    let exempt_gateway =
        gateway_with(&listeners).replace("{name: edge}", &format!("{{name: edge, {EXEMPT}}}"));
    let wide = format!(
        "parentRef: {{name: edge}}, listeners: [{}]",
        listener("wide", "*.wide.example")
    );
    let exempt_route = route(&format!("pinned, {EXEMPT}"), "a.wide.example");
    let sites = "site.example: 1, pinned-site.example: {to: 1, acme-spare: false}";
    let many = (0..1000).map(|number| format!("n{number}.many.example: 1"));
    let gateway = setup
        .ingress(&ingress("pinned").own_annotation("acme-spare", "false"))
        .ingress(&ingress("mistyped").own_annotation("acme-spare", "flase"))
        .manifest(exempt_gateway + &listener_set(&format!("set, {EXEMPT}"), "set"))
        .secret("wide", &ca.overdue("*.wide.example"))
        .manifest(object("ListenerSet", "wide", &wide))
        .manifest(exempt_route.replace("{name: edge}", "{name: wide, kind: ListenerSet}"))
        .named("site.pem", &file(&ending("site").issue()))
        .named("pinned-site.pem", &file(&ca.overdue("pinned-site.example")))
        .named(
            "many.pem",
            &file(&ca.issue("*.many.example", 29 * DAY, 90 * DAY)),
        )
        .manifest(format!(
            "kind: Sites\nsites: {{{sites}, {}}}",
            many.collect::<Vec<_>>().join(", ")
        ))
        // A public wildcard stands in for its Secret, which may be from a private CA.
        .named("stand-in.pem", &file(&ca.overdue("*.internal.example")))
        .ingress(&ingress("a.internal"))
        .start();
    ca.start(&mut pebble, &gateway);

    certificate(&gateway, "due.example");
    eventually("the warning about the limit", || {
        gateway
            .admin("/api/v1/diagnostics")
            .contains("not all 1000 hosts of many.example")
    });
    assert_eq!(
        gateway.metric(r#"portcullis_issuance_names{state="covered"}"#),
        1002.0
    );
    assert_eq!(
        gateway.metric(r#"portcullis_issuance_names{state="waiting"}"#),
        0.0
    );
    assert_eq!(pebble.log().matches("Added order").count(), 1);
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn only_the_listener_that_serves_a_name_gets_a_spare() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let listeners = [
        listener("any", "*.example"),
        listener("wide", "*.wide.example"),
        listener("private", "private.wide.example"),
        listener("renewed", "renewed.wide.example"),
    ];
    let private = Authority::new("company")
        .leaf(&["private.wide.example"])
        .issue();
    let hostnames = "a.wide.example, private.wide.example, renewed.wide.example";
    let gateway = ca
        .setup(&pebble)
        .secret("any", &ca.renewed("other.example"))
        .secret("wide", &ca.overdue("*.wide.example"))
        .secret("private", &private)
        .secret("renewed", &ca.renewed("renewed.wide.example"))
        .manifest(gateway_with(&listeners) + &route("all", hostnames))
        .start();
    ca.start(&mut pebble, &gateway);

    certificate(&gateway, "a.wide.example");
    until_answer(
        &gateway,
        "renewed.wide.example",
        "covered",
        "orders its own from",
    );
    assert_eq!(pebble.log().matches("Added order").count(), 1);
    let diagnostics = gateway.admin("/api/v1/diagnostics");
    assert!(
        diagnostics.contains("Secret default/wide expires"),
        "{diagnostics}"
    );
    assert!(
        !diagnostics.contains("default/any does not cover"),
        "{diagnostics}"
    );
}

#[test]
fn system_root_is_not_public_for_a_public_acme_ca() {
    let company = Authority::new("company");
    let pair = company.leaf(&["a.example"]).issue();
    let state = |directory: &str| {
        let gateway = Setup::new()
            .setting("state-dir: state\nacme-spare: true")
            .setting(&format!(
                "acme-email: ops@example.com\nacme-directory: {directory}"
            ))
            .trusting(&company.pem())
            .secret("a", &pair)
            .ingress(&ingress("a"))
            .start();
        gateway.api("issuance?name=a.example")["message"].to_string()
    };
    assert!(state("https://localhost:1/").contains("the gateway orders its own"));
    assert!(!state("https://ca.invalid/").contains("the gateway orders its own"));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn a_spare_ends_a_hold_and_outlasts_its_secret() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let labels = ["ingress", "listener", "a.wide"];
    let secrets = [
        ("ingress", "ingress"),
        ("listener", "listener"),
        ("wide", "*.wide"),
    ];
    let listeners = [
        listener("listener", "listener.example"),
        listener("wide", "*.wide.example"),
    ];
    let mut setup = ca
        .setup(&pebble)
        .ingress(&ingress("ingress"))
        .manifest(gateway_with(&listeners))
        .manifest(route("exact", "listener.example") + &route("wide", "a.wide.example"));
    for (name, covered) in secrets {
        setup = setup.named(
            &format!("{name}.yaml"),
            &secret(name, &ca.overdue(&host(covered))),
        );
    }
    let gateway = setup.start();

    let staging = Authority::new("(STAGING) Pretend Pear X1");
    for (name, covered) in secrets {
        let renewal = staging.leaf(&[&host(covered)]).issue();
        gateway.write(&format!("{name}.yaml"), &secret(name, &renewal));
    }
    eventually("the holds", || {
        gateway.metric("portcullis_certificate_held") == 3.0
    });
    ca.start(&mut pebble, &gateway);
    let spares = labels.map(|label| Some(certificate(&gateway, &host(label))));
    for label in labels {
        let problem = problem(&gateway, &host(label), "RenewalMissed").to_string();
        assert!(problem.contains("staging"), "{problem}");
    }

    let gateway = gateway.stop_and_start_after(forget_holds);
    assert_eq!(
        labels.map(|label| served(gateway.https, &host(label))),
        spares
    );
    let gateway = gateway.stop_and_start_after(|gateway| {
        forget_holds(gateway);
        for (name, _) in secrets {
            fs::remove_file(gateway.path(&format!("manifests/{name}.yaml"))).unwrap();
        }
    });
    assert_eq!(
        labels.map(|label| served(gateway.https, &host(label))),
        spares
    );

    for (label, (name, covered)) in labels.into_iter().zip(secrets) {
        let renewed = ca.renewed(&host(covered));
        gateway.write(&format!("{name}.yaml"), &secret(name, &renewed));
        until_presented(&gateway, &host(label), &renewed);
    }
    assert_eq!(pebble.issued(), labels.len());
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn a_failed_spare_is_reported_while_the_certificate_is_valid() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let wildcard = Ingress::new("all", "*.all.example").path("Prefix", "/", "web");
    let gateway = ca
        .setup(&pebble)
        .secret("a", &ca.overdue("a.example"))
        .ingress(&ingress("a"))
        .secret("b", &ca.overdue("b.example"))
        .manifest(gateway_with(&[listener("b", "b.example")]) + &route("b", "b.example"))
        .secret("all", &ca.overdue("*.all.example"))
        .ingress(&wildcard.tls("all"))
        .start();
    let blocked = json!({ "domainBlocklist": ["a.example", "b.example"] });
    pebble.start(gateway.http, gateway.https, blocked);

    for (host, cause) in [
        ("a.example", "forbidden by policy"),
        ("b.example", "forbidden by policy"),
        ("*.all.example", "requires DNS-01"),
    ] {
        eventually(host, || {
            let problem = problem(&gateway, host, "CertificateNotIssued").to_string();
            let is_complete = problem.contains("is valid only until") && problem.contains(cause);
            if is_complete && problem.contains("degraded") {
                Ok(())
            } else {
                Err(problem)
            }
        });
    }
}

#[test]
#[ignore = "requires Pebble and Knot: cargo xtask test it"]
fn with_dns_01_the_hosts_of_a_wildcard_share_one_spare() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let knot = knot("");
    let server =
        json!({ "server": knot.address, "key-name": "portcullis", "key-file": knot.key_file() });
    let providers =
        json!([{ "domains": ["example"], "namespaces": ["default"], "rfc2136": server }]);
    let old = ca.overdue("*.a.example");
    let pinned = without_tls("pinned.a").tls("all");
    let setup = ca
        .setup(&pebble)
        .secret("all", &old)
        .ingress(&without_tls("one.a").tls("all"))
        .ingress(&without_tls("two.a").tls("all"))
        .ingress(&pinned.own_annotation("acme-spare", "false"));
    let gateway = with_dns(setup, &knot, providers);
    pebble.start_with_dns(knot.address);
    ca.trust(&pebble, &gateway);

    assert_eq!(
        certificate(&gateway, "one.a.example"),
        certificate(&gateway, "two.a.example")
    );
    until_presented(&gateway, "pinned.a.example", &old);
    assert_eq!(pebble.log().matches("Added order").count(), 1);
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn the_spare_of_an_rsa_certificate_has_an_rsa_key() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let leaf = ca
        .issuer
        .leaf(&["a.example"])
        .logged()
        .algorithm(KeyPairAlgorithm::Rsa);
    let old = leaf.valid(now() - 89 * DAY, now() + DAY).issue();
    let gateway = ca
        .setup(&pebble)
        .secret("a", &old)
        .ingress(&ingress("a"))
        .start();
    ca.start(&mut pebble, &gateway);

    certificate(&gateway, "a.example");
    let all = gateway.api("certificates")["certificates"].clone();
    let mut all = all.as_array().unwrap().iter();
    let spare = all.find(|found| found["hosts"][0] == "a.example").unwrap();
    assert_eq!(spare["algorithm"], "RSA");
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn certs_renew_tests_a_spare_and_takes_over_a_listed_host() {
    let ca = PublicCa::new();
    let mut pebble = pebble();
    let own = ca.renewed("a.example");
    let gateway = ca
        .setup(&pebble)
        .secret("a", &own)
        .ingress(&ingress("a"))
        .named("b.pem", &file(&ca.renewed("b.example")))
        .ingress(&without_tls("b").tls("null"))
        .start();
    ca.start(&mut pebble, &gateway);

    for host in ["a.example", "b.example"] {
        let output = renew(&gateway, host);
        assert!(output.status.success(), "{output:?}");
    }
    certificate(&gateway, "b.example");
    until_answer(&gateway, "a.example", "covered", "has its own certificate");
    until_presented(&gateway, "a.example", &own);
}

#[test]
fn the_setting_is_reported_without_an_account() {
    let gateway = Setup::new().setting("acme-spare: true").start();
    assert!(
        gateway
            .log()
            .contains("acme-spare has no effect without an ACME account")
    );
}
