//! A host that serves nobody after a change has a problem, even without a 5xx response or an alert.

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::certificates::Authority;
use portcullis_testing::eventually;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::tls::client_certificates::setup::{A, B, Edge, ca, client};

/// Returns the hosts that have lost their successes, and the messages.
fn lost(gateway: &Gateway) -> String {
    let answer = gateway.api("problems");
    let all = answer["problems"].as_array().unwrap().iter();
    all.filter(|it| it["reason"] == "SuccessesLost")
        .map(ToString::to_string)
        .collect()
}

/// Sends enough requests for the monitor to rely on them.
fn visit(gateway: &Gateway, request: impl Fn()) {
    for _ in 0..12 {
        request();
    }
    gateway.api("problems");
}

#[test]
fn a_new_client_ca_that_refuses_everyone_is_named() {
    let (old, new, backend) = (
        Authority::new("old"),
        Authority::new("new"),
        Backend::echo(),
    );
    let (partner, newcomer) = (client(&old, "partner"), client(&new, "newcomer"));
    let edge = Edge::before(&backend)
        .authorities(&old.pem())
        .host(A, &[("secret", "ca")])
        .host(B, &[("secret", "ca")])
        .start();
    let gateway = &edge.gateway;
    let status = |host, pair| edge.connect_as(host, pair).get(host, "/").status;
    visit(gateway, || {
        assert_eq!([status(A, &partner), status(B, &partner)], [200; 2])
    });

    // The clients of B have moved in time.
    gateway.until_applied(|| gateway.write("ca.yaml", &ca("ca", &new.pem(), None)));
    let problem = eventually("the problem", || {
        assert_eq!(
            [
                status(A, &partner),
                status(B, &partner),
                status(B, &newcomer)
            ],
            [400, 400, 200]
        );
        Some(lost(gateway)).filter(|it| !it.is_empty())
    });
    assert!(
        problem.contains(A) && problem.contains("client CAs changed") && !problem.contains(B),
        "{problem}"
    );

    gateway.write("ca.yaml", &ca("ca", &(new.pem() + &old.pem()), None));
    eventually("the end of the problem", || {
        status(A, &partner) == 200 && lost(gateway).is_empty()
    });
}

#[test]
fn a_wrong_backend_is_named_but_not_the_refusals_that_an_edit_asks_for() {
    let right = Backend::echo();
    let wrong = Backend::answering(
        "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n",
        After::Close,
    );
    let [right_port, wrong_port] = [&right, &wrong].map(|it| it.address().port());
    let sites = |a: &str, b: &str| format!("kind: Sites\nsites:\n  {A}: {a}\n  {B}: {b}\n");
    let first = right_port.to_string();
    let gateway = Setup::new()
        .setting("local-ca: true")
        .named("sites.yaml", &sites(&first, &first))
        .start();
    let statuses = || [A, B].map(|host| gateway.tls_client(host).get(host, "/").status);
    visit(&gateway, || assert_eq!(statuses(), [200; 2]));

    let closed = format!("{{to: {wrong_port}, allowlist-source-range: 10.0.0.0/8}}");
    gateway.until_applied(|| gateway.write("sites.yaml", &sites(&wrong_port.to_string(), &closed)));
    let problem = eventually("the problem", || {
        assert_eq!(statuses(), [404, 403]);
        Some(lost(&gateway)).filter(|it| !it.is_empty())
    });
    assert!(
        problem.contains(A) && problem.contains("backend changed") && !problem.contains(B),
        "{problem}"
    );
}
