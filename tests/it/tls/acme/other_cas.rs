//! CAs that respond differently from Let's Encrypt.

use std::fs;

use portcullis_testing::backend::refusing_address;
use serde_json::{Value, json};
use x509_parser::parse_x509_certificate;
use x509_parser::pem::parse_x509_pem;

use super::scripted_ca::ScriptedCa;
use super::{add, certificate, ingress, pebble, reported, setup};
use crate::cli::proxy_command::curl;
use crate::fixtures::gateway::{Gateway, Setup};

fn start(ca: &ScriptedCa, settings: &str) -> Gateway {
    let setup = Setup::new()
        .setting(&ca.settings())
        .setting(&format!("state-dir: state\n{settings}"));
    setup.ingress(&ingress("a.example")).start()
}

/// Sets up a CA whose first order is pending, with `fields` replaced. `path` has this response
/// until there is a second order.
fn with_a_bad_first_order(
    fields: Value,
    path: &'static str,
    status: u16,
    body: &str,
) -> ScriptedCa {
    let (ca, body) = (ScriptedCa::start(), body.to_owned());
    ca.state.lock().unwrap().script = Box::new(move |target, orders, response| {
        if orders == 1 && target == path {
            *response = (status, body.clone());
        } else if orders == 1 && ["/new-order", "/order"].contains(&target) {
            let mut order: Value = serde_json::from_str(&response.1).unwrap();
            order["status"] = json!("pending");
            order
                .as_object_mut()
                .unwrap()
                .extend(fields.as_object().unwrap().clone());
            response.1 = order.to_string();
        }
    });
    ca
}

#[test]
fn stuck_order_is_replaced_at_the_next_attempt() {
    let identifier = json!({ "type": "dns", "value": "a.example" });
    let expired =
        json!({ "identifier": identifier, "status": "expired", "challenges": null }).to_string();
    let error = json!({ "type": "urn:ietf:params:acme:error:unauthorized", "detail": "got: account deactivated" });
    let challenge = json!({ "type": "http-01", "url": "a", "status": "invalid", "error": error });
    let failed =
        json!({ "identifier": identifier, "status": "invalid", "challenges": [challenge] })
            .to_string();
    let cases = [
        (
            json!({}),
            "/order",
            200,
            r#"{"status": "invalid", "authorizations": null}"#,
        ),
        (json!({}), "/order", 200, r#"{"status": "expired"}"#),
        (json!({}), "/order", 200, "<html>"),
        (json!({}), "/order", 404, "not found"),
        (
            json!({}),
            "/order",
            400,
            r#"{"detail": "no such order", "subproblems": null}"#,
        ),
        (json!({}), "/authorization", 200, "{}"),
        (json!({}), "/authorization", 200, &expired),
        (json!({}), "/authorization", 200, &failed),
        (json!({ "authorizations": null }), "", 0, ""),
        (json!({ "authorizations": ["not a URL"] }), "", 0, ""),
        (json!({ "status": "ready", "finalize": null }), "", 0, ""),
    ];
    let running = cases.map(|(fields, path, status, body)| {
        let ca = with_a_bad_first_order(fields.clone(), path, status, body);
        (start(&ca, ""), ca, format!("{fields} {path} {body}"))
    });
    for (gateway, ca, case) in running {
        eprintln!("{case}");
        ca.wait_until_served(&gateway, "a.example", 0);
        let state = ca.state.lock().unwrap();
        assert_eq!((state.replaces.len(), state.registrations), (2, 1));
    }
}

#[test]
fn unreachable_order_url_is_not_a_ca_outage() {
    let url = format!("https://{}/authorization", refusing_address());
    let ca = with_a_bad_first_order(json!({ "authorizations": [url] }), "", 0, "");
    let gateway = start(&ca, "");
    reported(&gateway, &url);
    // An outage is not stored, and would never end the order.
    let state = fs::read_to_string(gateway.path("state/acme/state")).unwrap();
    assert!(state.contains(&url) && state.contains("interruptions"));
}

#[test]
fn one_unreadable_response_costs_no_certificate() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().script = Box::new(|path, _, response| {
        if path == "/finalize" {
            response.1 = "<html>".into();
        }
    });
    ca.wait_until_served(&start(&ca, ""), "a.example", 0);
    assert_eq!(ca.state.lock().unwrap().replaces.len(), 1);
}

#[test]
fn order_interrupted_before_finalization_is_resumed() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().errors = vec![("/finalize", 503, "serverInternal")];

    ca.wait_until_served(&start(&ca, ""), "a.example", 0);

    let orders = ca.state.lock().unwrap().replaces.len();
    assert_eq!(orders, 1);
}

#[test]
fn each_key_type_is_ordered_and_served() {
    for (key_type, bits) in [
        ("ecdsa-p256", 256),
        ("ecdsa-p384", 384),
        ("rsa-2048", 2048),
        ("rsa-3072", 3072),
        ("rsa-4096", 4096),
    ] {
        let ca = ScriptedCa::start();
        let gateway = start(&ca, &format!("acme-key-type: {key_type}"));
        ca.wait_until_served(&gateway, "a.example", 0);
        let der = gateway.tls_client("a.example").wire.certificate();
        assert_eq!(
            parse_x509_certificate(&der)
                .unwrap()
                .1
                .public_key()
                .parsed()
                .unwrap()
                .key_size(),
            bits
        );
    }
}

#[test]
fn a_refused_key_names_the_setting() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().errors = vec![("/finalize", 400, "badCSR: only RSA")];
    reported(
        &start(&ca, ""),
        "set acme-key-type, or key-type in acme-accounts): API error: only RSA",
    );
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn the_preferred_chain_is_served_and_otherwise_the_default_one() {
    let mut pebble = pebble();
    let gateway = setup(&pebble)
        .setting("acme-preferred-chain: Unknown Root")
        .start();
    pebble.start(gateway.http, gateway.https, json!({}));
    let verifies = |host: &str, chain| {
        certificate(&gateway, host);
        fs::write(gateway.path("root"), pebble.root_of_chain(chain)).unwrap();
        curl(&gateway.path("root"), host, gateway.https.port()) == "503"
    };
    add(&gateway, "a.example");
    assert!(verifies("a.example", 0));
    reported(
        &gateway,
        "using the default chain: set acme-preferred-chain",
    );

    let (_, root) = parse_x509_pem(pebble.root_of_chain(2).as_bytes()).unwrap();
    let root = root.parse_x509().unwrap();
    let name = root
        .subject()
        .iter_common_name()
        .next()
        .unwrap()
        .as_str()
        .unwrap();
    assert!(
        gateway.log().contains(name),
        "the warning lists the offered issuers"
    );
    let accounts = json!([{
        "domains": ["b.example"], "email": "it@example.com", "directory": pebble.directory(),
        "roots": pebble.roots(), "preferred-chain": name,
    }]);
    fs::write(gateway.path("accounts"), accounts.to_string()).unwrap();
    gateway.set("acme-accounts: accounts");
    gateway.restart();
    add(&gateway, "b.example");
    assert!(verifies("b.example", 2) && !verifies("b.example", 0));
}
