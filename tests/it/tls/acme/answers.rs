//! Why a name has no certificate: the API, `certs NAME`, `explain` and the metrics.

use portcullis_testing::eventually;
use portcullis_testing::pebble::served;
use serde_json::json;

use super::names::answering;
use super::scripted_ca::ScriptedCa;
use super::{certificate, ingress, pebble, setup, sharing};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::launcher::portcullis;
use crate::fixtures::manifests::Ingress;

/// Waits until the answer for `name` has this state, and contains `text`.
pub fn until_answer(gateway: &Gateway, name: &str, state: &str, text: &str) {
    eventually(&format!("{name} to be {state}"), || {
        let answer = gateway.api(&format!("issuance?name={name}"));
        if answer["state"] == state && answer["message"].as_str().unwrap().contains(text) {
            Ok(())
        } else {
            Err(answer.to_string())
        }
    });
}

/// Waits until the API gives the reason, and checks that both commands give it too.
fn assert_missing(gateway: &Gateway, name: &str, state: &str, text: &str) {
    until_answer(gateway, name, state, text);
    for command in ["certs", "explain"] {
        let arguments = [command, name, "--admin", &gateway.admin.to_string()];
        let output = portcullis().args(arguments).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        let words: Vec<_> = printed.split_whitespace().collect();
        assert!(words.join(" ").contains(text), "{output:?}");
        assert_eq!(output.status.code(), Some(1));
    }
}

#[test]
fn unordered_name_is_explained_by_the_configuration() {
    let start = |setup: Setup| {
        let named = ingress("named.test").tls("lost");
        setup.ingress(&ingress("shop.org")).ingress(&named).start()
    };
    let gateway = start(Setup::new());
    assert_missing(&gateway, "shop.org", "no_issuer", "set acme-email, or");
    assert_missing(&gateway, "other.test", "no_issuer", "set local-ca, or");
    assert!(
        gateway
            .admin("/api/v1/issuance?name=a%20b")
            .contains("invalid name")
    );

    let gateway = start(Setup::new().setting("local-ca: true\nstate-dir: state"));
    assert_missing(
        &gateway,
        "shop.org",
        "impossible",
        "the local CA only covers",
    );
    assert_missing(&gateway, "other.test", "not_listed", "list it in spec.tls");
    assert_missing(
        &gateway,
        "named.test",
        "unusable",
        "default/lost does not exist",
    );
}

#[test]
#[ignore = "requires Pebble: cargo xtask test it"]
fn customer_domains_have_an_answer_at_each_step() {
    let mut pebble = pebble();
    let ask = answering(|target| match target {
        "/?domain=stranger.example" => 403,
        "/?domain=unlucky.example" => 503,
        _ => 200,
    });
    let settings = format!(
        "acme-ask-url: http://{}/\nacme-ask-rate: 2\nacme-on-demand: true",
        ask.address()
    );
    let gateway = setup(&pebble)
        .setting(&settings)
        .ingress(&ingress("idle.example"))
        .start();
    pebble.start(
        gateway.http,
        gateway.https,
        json!({ "domainBlocklist": ["blocked.example"] }),
    );
    assert_missing(&gateway, "idle.example", "never_asked", "acme-on-demand");
    assert_missing(
        &gateway,
        "a.example",
        "never_asked",
        "no record of a request to acme-ask-url",
    );

    certificate(&gateway, "a.example");
    until_answer(&gateway, "a.example", "issued", "covers it until");
    for (name, state, text) in [
        ("stranger.example", "ask_refused", "with status 403 at 20"),
        ("unlucky.example", "ask_failed", "503"),
        ("blocked.example", "failed", "rejectedIdentifier"),
        ("third.example", "limited", "is reached: wait until 20"),
    ] {
        // The table of unknown names is lossy, so one handshake may not be enough.
        eventually(name, || {
            served(gateway.https, name).is_none()
                && gateway.api(&format!("issuance?name={name}"))["state"] != "never_asked"
        });
        assert_missing(&gateway, name, state, text);
    }

    let replica = sharing(&pebble, &gateway.path("state"))
        .setting(&settings)
        .start();
    assert_missing(
        &replica,
        "stranger.example",
        "never_asked",
        "the gateway has no record of a request",
    );
    assert_missing(&replica, "blocked.example", "failed", "rejectedIdentifier");
    assert_missing(&replica, "blocked.example", "failed", "next attempt");

    let metrics = gateway.admin("/metrics");
    for sample in [
        r#"acme_orders_total{result="issued"} 1"#,
        r#"acme_asks_total{result="approved"} 2"#,
        r#"acme_asks_total{result="refused"} 1"#,
        r#"acme_asks_total{result="failed"} 1"#,
        r#"acme_asks_total{result="limited"} 1"#,
        r#"issuance_names{state="failed"} 1"#,
    ] {
        assert!(metrics.contains(sample), "{sample}");
    }
    assert!(!metrics.contains("stranger"));
}

#[test]
fn failed_customer_domain_order_has_the_ca_error() {
    const HOST: &str = "shop.customer.example";
    const DETAIL: &str = "a CAA record forbids this CA";
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().script = Box::new(|path, _, response| {
        if path == "/new-order" {
            let problem = json!({"type": "urn:ietf:params:acme:error:caa", "detail": DETAIL});
            *response = (403, problem.to_string());
        }
    });
    let app = answering(|_| 200);
    let gateway = Setup::new()
        .setting(&ca.settings())
        .setting(&format!(
            "state-dir: state\nacme-ask-url: http://{}/",
            app.address()
        ))
        .service("web", &[app.address()])
        .ingress(&Ingress::hostless("customers").path("Prefix", "/", "web"))
        .start();

    let failure = eventually("the order fails", || {
        assert!(served(gateway.https, HOST).is_none());
        let response = gateway.api("diagnostics");
        let mut all = response["diagnostics"].as_array().unwrap().iter();
        all.find(|found| found["reason"] == "CertificateNotIssued")
            .cloned()
    });
    assert_eq!(failure["hosts"], json!([HOST]));
    assert_eq!(failure["repair"], json!({"action": "unblock_order"}));

    // The detail is the CA's text. No Ingress has to list a customer's domain.
    assert_missing(&gateway, HOST, "failed", DETAIL);
    let explained = gateway.api(&format!("explain?url=https://{HOST}/"));
    let step = &explained["steps"][0];
    assert_eq!(step["stage"], "TLS");
    assert_eq!(step["state"], "fails");
    assert!(step["text"].as_str().unwrap().contains(DETAIL), "{step}");
    let repair = step["repair"].to_string();
    assert!(
        !repair.contains("spec.tls") && !repair.contains("Ingress"),
        "{step}"
    );
}
