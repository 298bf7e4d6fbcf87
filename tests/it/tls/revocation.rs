//! Revocation of certificates in Secrets, as their CA publishes it in a CRL or announces it with
//! ARI.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use portcullis_base::clock::now;
use portcullis_certs::ocsp::testing::{Ca, UnsignedResponse};
use portcullis_certs::revocation::testing::UnsignedList;
use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;
use portcullis_testing::openssl::certificate_pem;
use serde_json::{Value, json};

use crate::fixtures::site::{Plan, Site, bound};

const DAY: i64 = 24 * 3600;

/// A server that serves bodies by path suffix, and otherwise 503. It runs until the test process
/// exits.
struct Files {
    url: String,
    bodies: Arc<Mutex<HashMap<&'static str, Vec<u8>>>>,
}

impl Files {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let files = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            bodies: Arc::default(),
        };
        let bodies = files.bodies.clone();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let path = head
                    .first()
                    .and_then(|line| line.split(' ').nth(1))
                    .unwrap_or_default();
                let bodies = bodies.lock().unwrap();
                let found = bodies.iter().find(|(end, _)| path.ends_with(**end));
                let (status, body) = found.map_or((503, &[][..]), |(_, body)| (200, body));
                let head = format!(
                    "HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n",
                    body.len()
                );
                let _ = stream.write_all(&[head.as_bytes(), body].concat());
            }
        });
        files
    }

    fn put(&self, end: &'static str, body: impl Into<Vec<u8>>) {
        self.bodies.lock().unwrap().insert(end, body.into());
    }
}

fn revocation(site: &Site, host: &str) -> Value {
    let all = site.api("certificates");
    let row = all["certificates"]
        .as_array()
        .unwrap()
        .iter()
        .find(|row| row["hosts"][0] == host);
    row.map_or(Value::Null, |row| row["revocation"].clone())
}

fn until_verdict(site: &Site, host: &str, verdict: &str) {
    eventually(&format!("{host} is {verdict}"), || {
        revocation(site, host)["verdict"] == verdict
    });
}

/// Waits for the problem, its diagnostic and its metric, and returns the problem.
fn until_reported(site: &Site, reason: &str, verdict: &str) -> Value {
    let problem = || {
        site.api("problems")["problems"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["reason"] == reason)
            .cloned()
    };
    eventually(reason, || problem().is_some());
    site.until_reason(reason);
    let is_series = |line: &str| {
        line.starts_with("portcullis_certificate_replacement_needed{") && line.contains(verdict)
    };
    assert!(site.admin("/metrics").lines().any(is_series));
    problem().unwrap()
}

#[test]
fn certificate_in_a_crl_is_reported_and_served_until_replaced() {
    let (ca, files) = (
        Authority::new("root").intermediate("issuer"),
        Files::start(),
    );
    let url = format!("{}/1.crl", files.url);
    let pair = |serial| {
        ca.leaf(&["a.test"])
            .serial(serial)
            .crl_urls(&[&url])
            .issue()
    };
    let list = UnsignedList::new(&ca, now() - 60, now() + DAY)
        .revoke(7, 1)
        .shard(&url, |_| ())
        .sign();
    files.put("/1.crl", list.clone());
    let site = Plan::new()
        .secret("a", &pair(7))
        .file("a.yaml", bound("a", "a.test"))
        .start();
    site.until_reason("CrlFailed");
    assert!(
        revocation(&site, "a.test")["crl"]["last_error"]
            .as_str()
            .unwrap()
            .contains("ocsp-allowed-cidrs")
    );

    site.set("ocsp-allowed-cidrs: [127.0.0.0/8]");
    let problem = until_reported(&site, "CertificateRevoked", "revoked");
    assert_eq!(problem["state"], "fails");
    assert_eq!(
        revocation(&site, "a.test")["crl"]["reason"],
        "keyCompromise"
    );
    assert_eq!(site.served("a.test"), Some(7));

    files.bodies.lock().unwrap().clear();
    site.set("workers: 1");
    // Only the new generation requests the list again.
    eventually("the outage", || {
        revocation(&site, "a.test")["crl"]["last_error"].is_string()
    });
    assert_eq!(
        revocation(&site, "a.test")["verdict"],
        "revoked",
        "after a restart"
    );

    files.put("/1.crl", list);
    site.write_secret("a", &pair(8));
    until_verdict(&site, "a.test", "good");
    eventually("no problem", || site.reasons().is_empty());
}

#[test]
fn acme_roots_cover_crls_and_ocsp_responders_over_https() {
    let (web, body) = (
        Authority::new("web servers"),
        Arc::new(Mutex::new(HashMap::<bool, Vec<u8>>::new())),
    );
    let shared = body.clone();
    let server = Backend::secured(&web.leaf(&["localhost"]).issue(), move |request, wire| {
        let body = shared.lock().unwrap()[&(request.target == "/1.crl")].clone();
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        _ = wire.send([head.as_bytes(), &body].concat());
        After::Close
    });
    let url = format!("https://localhost:{}", server.address().port());

    let ca = Authority::new("root").intermediate("issuer");
    let listed = ca
        .leaf(&["crl.test"])
        .crl_urls(&[&format!("{url}/1.crl")])
        .issue();
    body.lock()
        .unwrap()
        .insert(true, UnsignedList::new(&ca, now() - 60, now() + DAY).sign());
    let ca = Ca::new("with a responder");
    let leaf = ca.leaf().names(&["ocsp.test"]).urls(&[&url]).issue();
    let response = UnsignedResponse::good(&leaf.der, &ca.der, now()).sign(&ca.signer());
    body.lock().unwrap().insert(false, response);
    let stapled = PemPair {
        leaf_pem: certificate_pem(&leaf.der),
        chain_pem: certificate_pem(&ca.der),
        key_pem: leaf.key.serialize_pem(),
    };

    let mut plan = Plan::new().setting("ocsp-allowed-cidrs: [127.0.0.0/8]");
    for (name, pair) in [("crl", &listed), ("ocsp", &stapled)] {
        plan = plan.secret(name, pair).file(
            &format!("{name}.yaml"),
            bound(name, &format!("{name}.test")),
        );
    }
    let site = plan.start();
    site.until_reason("CrlFailed");
    site.until_reason("OcspFailed");
    assert!(server.requests().is_empty());

    let roots = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&roots, web.pem()).unwrap();
    site.set(&format!("acme-roots: {}", roots.path().display()));
    until_verdict(&site, "crl.test", "good");
    until_verdict(&site, "ocsp.test", "good");
}

#[test]
fn ari_reports_an_announced_revocation_and_an_overdue_renewal() {
    let (ca, files) = (Authority::new("ExampleCorp CA"), Files::start());
    let time = |days: i64| (now() + days * DAY).to_rfc3339().unwrap();
    let window = |end| json!({ "start": time(end - 1), "end": time(end) });
    files.put(
        "/directory",
        json!({ "renewalInfo": format!("{}/ari", files.url) }).to_string(),
    );
    let mut plan = Plan::new().setting(&format!(
        "ari-directories: {{ ExampleCorp: \"{}/directory\" }}",
        files.url
    ));
    for (name, serial, id, info) in [
        ("good", 1, ".AQ", json!({ "suggestedWindow": window(2) })),
        ("late", 2, ".Ag", json!({ "suggestedWindow": window(-1) })),
        (
            "incident",
            3,
            ".Aw",
            json!({ "suggestedWindow": window(-1), "explanationURL": "https://ca.example/1" }),
        ),
    ] {
        files.put(id, info.to_string());
        let host = format!("{name}.test");
        let pair = ca
            .leaf(&[&host])
            .serial(serial)
            .valid(now() - 62 * DAY, now() + 28 * DAY)
            .issue();
        plan = plan
            .secret(name, &pair)
            .file(&format!("{name}.yaml"), bound(name, &host));
    }
    let site = plan.start();
    until_verdict(&site, "good.test", "good");
    let overdue = until_reported(&site, "RenewalOverdue", "renewal_overdue");
    assert_eq!(
        json!([overdue["state"], overdue["hosts"]]),
        json!(["degraded", ["late.test"]])
    );
    let announced = until_reported(&site, "RevocationAnnounced", "revocation_announced");
    assert!(
        announced["message"]
            .as_str()
            .unwrap()
            .contains("https://ca.example/1"),
        "{announced}"
    );
    assert!(
        announced["repair"]["text"]
            .as_str()
            .unwrap()
            .starts_with("Force a renewal"),
        "{announced}"
    );

    site.set("enable-ocsp: false");
    until_verdict(&site, "incident.test", "unchecked");
}
