//! What `problems` and `certs` say about spares.

use std::process::Output;

use super::*;
use crate::fixtures::launcher::portcullis;

fn run(gateway: &Gateway, command: &str) -> (Output, String) {
    let arguments = [command, "-o", "wide", "--admin", &gateway.admin.to_string()];
    let output = portcullis().args(arguments).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    (output, text)
}

fn with_two_listeners(ca: &ScriptedCa, public: &PublicCa, left: i64) -> Gateway {
    let listeners = [listener("a", "a.example"), listener("b", "b.example")];
    public
        .scripted(ca)
        .setting("acme-spare: true")
        .secret("a", &public.issue("a.example", left, 90 * DAY))
        .secret("b", &public.overdue("b.example"))
        .manifest(gateway_with(&listeners) + &route("all", "a.example, b.example"))
        .start()
}

fn until_problems_say(gateway: &Gateway, texts: [&str; 2]) {
    eventually("both problems", || {
        let problems = gateway.api("problems")["problems"].to_string();
        let is_complete = texts.iter().all(|text| problems.contains(text));
        is_complete.then_some(()).ok_or(problems)
    });
}

#[test]
fn each_secret_of_a_gateway_has_its_own_missed_renewal() {
    let ca = ScriptedCa::start();
    let gateway = with_two_listeners(&ca, &PublicCa::new(), 5);
    until_problems_say(&gateway, ["default/a expired on", "default/b expires on"]);
}

#[test]
fn problems_fails_while_a_due_spare_is_refused() {
    let ca = ScriptedCa::start();
    ca.state.lock().unwrap().errors = vec![("/new-order", 400, "rejectedIdentifier"); 20];
    let gateway = with_two_listeners(&ca, &PublicCa::new(), DAY);
    until_problems_say(&gateway, ["spare for a.example", "spare for b.example"]);

    let (output, text) = run(&gateway, "problems");
    assert_eq!(output.status.code(), Some(1), "{text}");
}

#[test]
fn certs_shows_key_sizes_and_the_hosts_without_a_spare() {
    let (ca, public) = (ScriptedCa::start(), PublicCa::new());
    let rsa = public.issuer.leaf(&["pair.example"]).logged();
    let gateway = public
        .scripted(&ca)
        .setting("acme-spare: true\ndefault-ssl-certificate: default/default")
        .secret("default", &public.renewed("*.default.example"))
        .ingress(&without_tls("a.default").tls("missing"))
        .named("ec.pem", &file(&public.renewed("pair.example")))
        .named(
            "rsa.pem",
            &file(&rsa.algorithm(KeyPairAlgorithm::Rsa).issue()),
        )
        .ingress(&without_tls("pair"))
        .start();

    let (_, text) = run(&gateway, "certs");
    assert!(text.contains("RSA 2048"), "{text}");
    until_answer(
        &gateway,
        "a.default.example",
        "covered",
        "no spare, because",
    );
    until_answer(&gateway, "pair.example", "covered", "no spare while");
}
