//! ACME against Vault.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::knot::Knot;
use portcullis_testing::vault::Vault;
use serde_json::{Value, json};
use x509_parser::parse_x509_certificate;

use super::names::knot;
use super::{add, reported};
use crate::cli::proxy_command::curl;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::required;

fn vault(knot: &Knot) -> Vault {
    Vault::start(&required::tool("vault"), knot.address)
}

/// Starts a gateway for Vault. `directory` is relative to the mount. `provider` omits the fields
/// that all tests share.
fn start(
    setup: Setup,
    vault: &Vault,
    directory: &str,
    knot: &Knot,
    mut provider: Value,
) -> Gateway {
    (provider["domains"], provider["namespaces"]) = (json!(["example"]), json!(["*"]));
    provider["resolvers"] = json!([knot.address]);
    let settings = format!(
        "state-dir: state\nacme-email: ops@example.com\nacme-directory: {}/{directory}\nacme-roots: {}\n\
         acme-dns: manifests/dns.txt",
        vault.url(),
        vault.roots().display()
    );
    setup
        .setting(&settings)
        .named("dns.txt", &json!([provider]).to_string())
        .start()
}

/// Waits until curl accepts the certificate of `host`, and returns the size of its key.
fn key_bits(gateway: &Gateway, vault: &Vault, host: &str) -> usize {
    let der = eventually(host, || {
        let der = gateway.tls_client(host).wire.certificate().to_vec();
        memchr::memmem::find(&der, b"Vault Root").map(|_| der)
    });
    fs::write(gateway.path("root"), vault.issuing_root()).unwrap();
    assert_eq!(
        curl(&gateway.path("root"), host, gateway.https.port()),
        "503",
        "it has no Service"
    );
    parse_x509_certificate(&der)
        .unwrap()
        .1
        .public_key()
        .parsed()
        .unwrap()
        .key_size()
}

#[test]
#[ignore = "requires Vault and Knot: cargo xtask test it"]
fn a_role_with_the_default_key_type_issues_for_rsa() {
    let knot = knot("");
    let vault = vault(&knot);
    let server =
        json!({ "server": knot.address, "key-name": "portcullis", "key-file": knot.key_file() });
    let provider = json!({ "rfc2136": server, "name-servers": [knot.address] });
    let with = |setup| {
        start(
            setup,
            &vault,
            "roles/web/acme/directory",
            &knot,
            provider.clone(),
        )
    };
    let (ecdsa, rsa) = (
        with(Setup::new()),
        with(Setup::new().setting("acme-key-type: rsa-2048")),
    );
    add(&ecdsa, "ecdsa.example");
    add(&rsa, "rsa.example");
    reported(&ecdsa, "set acme-key-type");
    reported(&ecdsa, "role requires keys of type rsa");
    assert_eq!(key_bits(&rsa, &vault, "rsa.example"), 2048);
}

#[test]
#[ignore = "requires Vault and Knot: cargo xtask test it"]
fn a_new_order_follows_a_failed_validation() {
    let knot = Arc::new(knot(""));
    let vault = vault(&knot);
    let (zone, is_first) = (Arc::downgrade(&knot), AtomicBool::new(true));
    let hook = Backend::on_request(move |request, wire| {
        if request.target == "/present" && !is_first.swap(false, Ordering::Relaxed) {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            zone.upgrade()
                .unwrap()
                .reload(&format!("_acme-challenge.a TXT {}", body["value"]));
        }
        _ = wire.send("HTTP/1.1 204 No Content\r\n\r\n");
        After::Close
    });
    let provider = json!({ "hook": { "url": format!("http://{}", hook.address()) }, "name-servers": [], "delay": 1 });
    let gateway = start(Setup::new(), &vault, "acme/directory", &knot, provider);
    add(&gateway, "a.example");
    vault.shorten_failing_validation();
    reported(&gateway, "error validating dns-01 challenge");
    assert_eq!(key_bits(&gateway, &vault, "a.example"), 384);
    let log = gateway.log();
    assert_eq!(
        (
            log.matches("ordering a certificate").count(),
            log.matches("resuming").count()
        ),
        (2, 0)
    );
}
