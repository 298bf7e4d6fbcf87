//! ACME beyond exact Ingress hosts: DNS-01, IP addresses, customer domains and forced renewals.

use std::fs;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use portcullis_testing::backend::{After, Backend, refusing_address};
use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::knot::{Knot, SECRET};
use portcullis_testing::pebble::served;
use serde_json::{Value, json};

use super::{add, certificate, pebble, replacement, reported, setup, sharing};
use crate::cli::proxy_command::curl;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;
use crate::required;

pub fn knot(records: &str) -> Knot {
    Knot::start(&required::program("knotd", "knot"), records)
}

pub fn with_dns(setup: Setup, knot: &Knot, mut providers: Value) -> Gateway {
    for provider in providers.as_array_mut().unwrap() {
        (provider["resolvers"], provider["name-servers"]) =
            (json!([knot.address]), json!([knot.address]));
    }
    setup
        .named("dns.txt", &providers.to_string())
        .setting("acme-dns: manifests/dns.txt")
        .start()
}

pub fn renew(gateway: &Gateway, arguments: &str) -> Output {
    let mut command = portcullis();
    command
        .args(["certs", "renew", "--state-dir"])
        .arg(gateway.path("state"));
    command.args(arguments.split(' ')).output().unwrap()
}

fn assert_fails(output: &Output, text: &str) {
    assert!(
        output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(text),
        "{output:?}"
    );
}

pub fn answering(status: impl Fn(&str) -> u16 + Send + Sync + 'static) -> Backend {
    Backend::on_request(move |request, wire| {
        let _ = wire.send(format!(
            "HTTP/1.1 {} -\r\nContent-Length: 0\r\n\r\n",
            status(&request.target)
        ));
        After::Close
    })
}

#[test]
#[ignore = "requires Pebble and Knot: cargo xtask test it"]
fn rfc_2136_proves_wildcards_and_follows_delegations() {
    let mut pebble = pebble();
    let knot = knot(
        "_acme-challenge.a TXT \"kept\"\n_acme-challenge.b CNAME b.delegated\n*.c CNAME balancer",
    );
    let server =
        json!({ "server": knot.address, "key-name": "portcullis", "key-file": knot.key_file() });
    let mut wrong = server.clone();
    wrong["key-file"] = json!("manifests/wrong.txt");
    let providers = json!([
        { "domains": ["example"], "namespaces": ["default"], "rfc2136": server },
        { "domains": ["pay.example"], "namespaces": ["pay"], "rfc2136": server },
        { "domains": ["wrong.example"], "namespaces": ["*"], "rfc2136": wrong },
    ]);
    let gateway = with_dns(
        setup(&pebble).named("wrong.txt", "d3Jvbmc="),
        &knot,
        providers,
    );
    pebble.start_with_dns(knot.address);
    for host in [
        "a.example",
        "*.a.example",
        "*.b.example",
        "www.c.example",
        "*.pay.example",
        "wrong.example",
    ] {
        add(&gateway, host);
    }
    for host in [
        "a.example",
        "www.a.example",
        "www.b.example",
        "www.c.example",
    ] {
        certificate(&gateway, host);
    }
    reported(
        &gateway,
        "*.pay.example: a wildcard requires DNS-01: add namespace default",
    );
    reported(&gateway, "(BADSIG): check key-file");
    eventually("the deletion of the values", || {
        let zone = knot.zone();
        zone.contains("Zone dump") && zone.contains("kept") && zone.matches("TXT").count() == 1
    });
    assert!(!gateway.log().contains(SECRET));

    fs::write(gateway.path("manifests/dns.txt"), "[").unwrap();
    gateway.restart();
    reported(&gateway, "cannot issue certificates: acme-dns");
    assert!(served(gateway.https, "www.a.example").is_some());
}

#[test]
#[ignore = "requires Pebble and Knot: cargo xtask test it"]
fn a_hook_presents_and_cleans_up_values() {
    let (mut pebble, knot) = (pebble(), Arc::new(knot("")));
    let zone = Arc::downgrade(&knot);
    let hook = Backend::on_request(move |request, wire| {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let record = format!(
            "{} TXT \"{}\"",
            body["fqdn"].as_str().unwrap(),
            body["value"].as_str().unwrap()
        );
        zone.upgrade()
            .unwrap()
            .reload(if request.target == "/dns/present" {
                &record
            } else {
                ""
            });
        let _ = wire.send("HTTP/1.1 204 No Content\r\n\r\n");
        After::Close
    });
    let url = format!("http://{}/dns/", hook.address());
    let failing = answering(|_| 403);
    let providers = json!([
        { "domains": ["a.example"], "namespaces": ["*"], "hook": { "url": url, "authorization-file": "manifests/token.txt" } },
        { "domains": ["b.example"], "namespaces": ["*"], "hook": { "url": format!("http://{}", failing.address()) } },
        { "domains": ["c.example"], "namespaces": ["*"], "hook": { "url": url, "authorization-file": "Bearer confidential" } },
    ]);
    let gateway = with_dns(
        setup(&pebble).named("token.txt", "Bearer confidential\n"),
        &knot,
        providers,
    );
    pebble.start_with_dns(knot.address);
    add(&gateway, "*.a.example");
    add(&gateway, "*.b.example");
    certificate(&gateway, "www.a.example");
    reported(&gateway, "HTTP status 403 Forbidden for present");
    add(&gateway, "*.c.example");
    reported(&gateway, "cannot read authorization-file");
    eventually("the cleanup", || hook.requests().len() == 2);
    let [present, cleanup] = &hook.requests()[..] else {
        unreachable!()
    };
    assert_eq!(
        (&*cleanup.target, &cleanup.body),
        ("/dns/cleanup", &present.body)
    );
    assert_eq!(present.field("authorization"), Some("Bearer confidential"));
    assert!(!gateway.log().contains("confidential"));
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn clients_without_sni_get_the_ip_address_certificate() {
    for challenge in ["http-01", "tls-alpn-01"] {
        let (mut pebble, backend) = (pebble(), Backend::echo());
        let gateway = setup(&pebble)
            .setting(&format!(
                "acme-addresses: 127.0.0.1\nacme-challenges: {challenge}"
            ))
            .ingress(&Ingress::hostless("all").path("Prefix", "/", "web"))
            .ingress(
                &Ingress::new("unlisted", "127.0.0.2")
                    .path("Prefix", "/", "web")
                    .tls("null"),
            )
            .service("web", &[backend.address()])
            .start();
        let profiles = json!({ "default": { "validityPeriod": 7_776_000 }, "shortlived": { "validityPeriod": 576_000 } });
        pebble.start(gateway.http, gateway.https, json!({ "profiles": profiles }));
        fs::write(gateway.path("root"), pebble.issuing_root()).unwrap();
        let presented = || Client::tls(gateway.https, None).wire.certificate();
        eventually(challenge, || {
            memchr::memmem::find(&presented(), b"Pebble").is_some()
        });
        let validity = x509_parser::parse_x509_certificate(&presented())
            .unwrap()
            .1
            .validity()
            .clone();
        assert!(validity.not_after.timestamp() - validity.not_before.timestamp() <= 576_000);
        assert_eq!(
            curl(&gateway.path("root"), "127.0.0.1", gateway.https.port()),
            "200"
        );
        assert_eq!(served(gateway.https, "unknown.example"), None);
        reported(
            &gateway,
            "no new certificate for 127.0.0.2: add it to acme-addresses",
        );
    }
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn customer_domains_are_shared_and_reapproved_on_renewal() {
    let (mut pebble, status) = (pebble(), Arc::new(AtomicU16::new(200)));
    let current = status.clone();
    let ask = answering(move |target| match target {
        "/ask?key=1&domain=a.example" | "/ask?key=1&domain=b.example" => {
            current.load(Ordering::Relaxed)
        }
        _ => 404,
    });
    let settings = format!(
        "acme-ask-url: http://{}/ask?key=1\nacme-ask-limit: 1\nsecret-grace-period: 0",
        ask.address()
    );
    let gateway = setup(&pebble).setting(&settings).start();
    pebble.start(gateway.http, gateway.https, json!({}));
    eventually("the refusal", || {
        served(gateway.https, "stranger.example").is_none() && !ask.requests().is_empty()
    });
    let first = certificate(&gateway, "a.example");
    eventually("the limit", || {
        served(gateway.https, "b.example").is_none()
            && gateway.log().contains("acme-ask-limit (1) is reached")
    });

    let replica = sharing(&pebble, &gateway.path("state"))
        .setting(&settings)
        .start();
    assert_eq!(served(replica.https, "a.example").as_ref(), Some(&first));
    drop(replica);

    status.store(403, Ordering::Relaxed);
    assert_fails(
        &renew(&gateway, "a.example"),
        "acme-ask-url does not approve it",
    );
    assert_eq!(served(gateway.https, "a.example").as_ref(), Some(&first));
    eventually("the end of the domain", || {
        assert!(renew(&gateway, "a.example --timeout 0").status.success());
        served(gateway.https, "a.example").is_none()
    });
    assert_eq!(pebble.issued(), 1);

    status.store(200, Ordering::Relaxed);
    certificate(&gateway, "a.example");
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn certs_renew_forces_an_order_and_reports_its_result() {
    let mut pebble = pebble();
    let gateway = setup(&pebble).setting("acme-challenges: http-01").start();
    pebble.start(
        gateway.http,
        refusing_address(),
        json!({ "domainBlocklist": ["blocked.example"] }),
    );
    add(&gateway, "a.example");
    add(&gateway, "blocked.example");
    let first = certificate(&gateway, "a.example");
    let output = renew(&gateway, "a.example");
    assert!(
        output.status.success()
            && output
                .stdout
                .starts_with(b"a.example has a new certificate"),
        "{output:?}"
    );
    replacement(&gateway, "a.example", &first);
    reported(&gateway, "rejectedIdentifier");
    assert_fails(&renew(&gateway, "blocked.example"), "rejectedIdentifier");
    assert_fails(
        &renew(&gateway, "unknown.example"),
        "ACME has no certificate or order for it",
    );
}

#[test]
fn certs_renew_fails_if_no_gateway_knows_the_name() {
    let gateway = Setup::new().setting("state-dir: state").start();
    fs::create_dir(gateway.path("state/acme")).unwrap();
    assert_fails(
        &renew(&gateway, "a.example --timeout 0"),
        "no gateway has started one",
    );
}
