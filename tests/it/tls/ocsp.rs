//! OCSP stapling with OpenSSL and a misbehaving responder. Each staple is verified against its
//! certificate.

mod openssl;
pub mod responder;
pub mod site;

use std::fs;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use portcullis_base::clock::{Timestamp, now};
use portcullis_certs::ocsp::response::verify;
use portcullis_certs::ocsp::testing::{Ca, Issued};
use portcullis_testing::eventually;

use responder::{Responder, ResponderMode};
use site::{Plan, Seen, Site};

const HOUR: ResponderMode = ResponderMode::Good(3600);
const AT_ONCE: Duration = Duration::ZERO;

fn leaf(ca: &Ca, host: &str, responder: &Responder) -> Issued {
    let leaf = ca.leaf().names(&[host]).urls(&[&responder.url]).issue();
    responder.knows(&leaf);
    leaf
}

fn must_staple(ca: &Ca, host: &str, responder: &Responder) -> Issued {
    let leaf = ca
        .leaf()
        .names(&[host])
        .urls(&[&responder.url])
        .must_staple()
        .issue();
    responder.knows(&leaf);
    leaf
}

/// Returns whether the handshake was stapled. A staple must match the certificate and be valid at
/// `before`, the time before the handshake.
fn is_stapled(seen: &Seen, ca: &Ca, before: Timestamp) -> bool {
    let Some(staple) = &seen.staple else {
        return false;
    };
    let verified =
        verify(staple, &seen.leaf, &ca.der, before).expect("the staple matches its leaf");
    assert!(verified.is_fresh(before));
    true
}

fn stapled(ca: &Ca, responder: &Responder) -> Site {
    let plan = Plan::new(&[]);
    plan.serve("a.example", &leaf(ca, "a.example", responder), ca);
    let site = plan.start();
    site.until_state("a.example", "good");
    site
}

/// Waits for the cache file, because the gateway uses a response before it has written it.
fn until_cached(site: &Site, extension: &str) {
    eventually("the response on disk", || {
        let mut files = fs::read_dir(site.responses())
            .into_iter()
            .flatten()
            .flatten();
        files.any(|file| file.path().extension().is_some_and(|it| it == extension))
    });
}

#[test]
fn the_first_handshake_is_stapled() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, HOUR, AT_ONCE);
    let site = stapled(&ca, &responder);
    assert!(
        is_stapled(&site.handshake("a.example"), &ca, now()),
        "the first handshake of all"
    );
    let ocsp = site.ocsp("a.example");
    assert!(
        ocsp["next_update"].is_string() && ocsp["next_fetch"].is_string(),
        "{ocsp}"
    );
    // The handshake is counted shortly after the client has finished it.
    eventually("it to be counted", || {
        site.metric("portcullis_tls_handshakes_stapled_total") == 1.0
    });
    assert_eq!(site.metric("portcullis_ocsp_fetches_total"), 1.0);
    assert!((3000.0..=3600.0).contains(&site.metric("portcullis_ocsp_staple_remaining_seconds")));

    until_cached(&site, "der");
    responder.behave(ResponderMode::Down);
    let site = site.kill().start();
    assert!(
        is_stapled(&site.handshake("a.example"), &ca, now()),
        "the first handshake after a restart"
    );
    assert_eq!(
        site.metric("portcullis_tls_handshakes_unstapled_total"),
        0.0
    );
}

#[test]
fn rotated_certificates_are_stapled_immediately() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, HOUR, Duration::from_millis(100));
    let plan = Plan::new(&[]);
    let mut current = leaf(&ca, "a.example", &responder);
    plan.serve("a.example", &current, &ca);
    let site = plan.start();
    site.until_state("a.example", "good");
    for _ in 0..5 {
        let next = leaf(&ca, "a.example", &responder);
        site.serve("a.example", &next, &ca);
        eventually("the new certificate", || {
            let (before, seen) = (now(), site.handshake("a.example"));
            assert!(
                is_stapled(&seen, &ca, before),
                "both certificates are always stapled"
            );
            assert!(seen.leaf == next.der || seen.leaf == current.der);
            seen.leaf == next.der
        });
        current = next;
    }
}

#[test]
fn staples_always_match_the_certificate() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, HOUR, Duration::from_millis(100));
    let site = stapled(&ca, &responder);
    let stapled_leaf = || {
        let (before, seen) = (now(), site.handshake("a.example"));
        is_stapled(&seen, &ca, before).then_some(seen.leaf)
    };
    let rotate = || {
        for round in 0..20 {
            let (next, requests) = (leaf(&ca, "a.example", &responder), responder.connections());
            site.serve("a.example", &next, &ca);
            eventually("its OCSP request", || responder.connections() > requests);
            // Every other certificate is replaced while the responder delays its response.
            if round % 2 == 1 {
                eventually("its staple", || {
                    stapled_leaf().is_some_and(|leaf| leaf == next.der)
                });
            }
        }
    };
    thread::scope(|scope| {
        let rotations = Arc::new(scope.spawn(rotate));
        for rotations in [rotations.clone(), rotations] {
            scope.spawn(move || {
                while !rotations.is_finished() {
                    stapled_leaf();
                }
            });
        }
    });
}

#[test]
fn expired_staples_are_never_sent() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, ResponderMode::Good(4), AT_ONCE);
    let site = stapled(&ca, &responder);
    let until = now() + 6;
    eventually("the first staple has expired", || {
        let (before, seen) = (now(), site.handshake("a.example"));
        is_stapled(&seen, &ca, before);
        before >= until
    });
    responder.behave(ResponderMode::Down);
    eventually("a handshake without a staple", || {
        let (before, seen) = (now(), site.handshake("a.example"));
        !is_stapled(&seen, &ca, before)
    });
    site.until_state("a.example", "error");
    let found = site.reasons();
    assert!(found.contains(&"OcspFailed".to_owned()), "{found:?}");
}

#[test]
fn a_malicious_responder_does_not_affect_others() {
    let ca = Arc::new(Ca::new("issuer"));
    let good = Responder::start(&ca, HOUR, AT_ONCE);
    let poisoned = Responder::start(&ca, ResponderMode::Endless, AT_ONCE);
    let plan = Plan::new(&["ocsp-timeout: 2s"]);
    let host = |number: usize| format!("h{number}.example");
    for number in 0..20 {
        let responder = if number == 7 { &poisoned } else { &good };
        plan.serve(&host(number), &leaf(&ca, &host(number), responder), &ca);
    }
    let site = plan.start();
    for number in (0..20).filter(|number| *number != 7) {
        site.until_state(&host(number), "good");
        assert!(is_stapled(&site.handshake(&host(number)), &ca, now()));
    }
    site.until_state(&host(7), "error");
    assert_eq!(site.handshake(&host(7)).staple, None);
    assert!(poisoned.connections() > 0);
}

#[test]
fn certificates_without_a_responder_cause_no_requests() {
    let ca = Ca::new("issuer");
    let plan = Plan::new(&[]);
    for number in 0..1000 {
        let host = format!("h{number}.example");
        plan.serve(&host, &ca.leaf().names(&[&host]).issue(), &ca);
    }
    let site = plan.start();
    eventually("all of them", || site.certificates().len() == 1001);
    assert!(
        site.certificates()
            .iter()
            .all(|row| row["ocsp"]["state"] == "no_responder")
    );
    assert_eq!(site.handshake("h0.example").staple, None);
    assert_eq!(site.metric("portcullis_ocsp_fetches_total"), 0.0);
    assert_eq!(
        site.metric("portcullis_tls_handshakes_unstapled_total"),
        0.0
    );
    assert!(
        !site.log().to_lowercase().contains("ocsp"),
        "nothing is logged"
    );
    assert!(!site.reasons().iter().any(|reason| reason.contains("Ocsp")));
}

#[test]
fn internal_responder_addresses_are_rejected() {
    let ca = Arc::new(Ca::new("issuer"));
    let inside = Responder::start(&ca, HOUR, AT_ONCE);
    let port = inside
        .url
        .trim_end_matches('/')
        .rsplit(':')
        .next()
        .unwrap()
        .to_owned();
    let long = format!("http://ocsp.example/{}", "a".repeat(10_000));
    let urls = [
        inside.url.clone(),
        format!("http://localhost:{port}/"),
        format!("http://[::1]:{port}/"),
        format!("http://[::ffff:127.0.0.1]:{port}/"),
        format!("http://0x7f000001:{port}/"),
        format!("http://2130706433:{port}/"),
        format!("http://ok@127.0.0.1:{port}/"),
        "file:///etc/passwd".into(),
        "gopher://127.0.0.1/".into(),
        long,
    ];
    let plan = Plan::new(&["ocsp-allowed-cidrs: []"]);
    let host = |number: usize| format!("h{number}.example");
    for (number, url) in urls.iter().enumerate() {
        let leaf = ca.leaf().names(&[&host(number)]).urls(&[url]).issue();
        inside.knows(&leaf);
        plan.serve(&host(number), &leaf, &ca);
    }
    let site = plan.start();
    for (number, url) in urls.iter().enumerate() {
        site.until_state(&host(number), "error");
        let error = site.ocsp(&host(number))["last_error"]
            .as_str()
            .unwrap()
            .to_owned();
        assert!(
            error.contains("not allowed") || error.contains("not public"),
            "{url}: {error}"
        );
        assert_eq!(site.handshake(&host(number)).staple, None);
    }
    assert_eq!(inside.connections(), 0);
}

#[test]
fn must_staple_certificates_wait_for_a_staple() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, HOUR, AT_ONCE);
    let plan = Plan::new(&["ocsp-must-staple-deadline: 10m"]);
    let old = leaf(&ca, "a.example", &responder);
    plan.serve("a.example", &old, &ca);
    let site = plan.start();
    site.until_state("a.example", "good");

    responder.behave(ResponderMode::Silent);
    let connections_before = responder.connections();
    let second = must_staple(&ca, "a.example", &responder);
    site.serve("a.example", &second, &ca);
    eventually("the OCSP request for the new certificate", || {
        responder.connections() > connections_before
    });
    assert_eq!(
        site.handshake("a.example").leaf,
        old.der,
        "the old one stays in use"
    );
    assert!(site.reasons().contains(&"AwaitingStaple".to_owned()));
    responder.behave(HOUR);
    eventually("the new certificate", || {
        let (before, seen) = (now(), site.handshake("a.example"));
        assert!(is_stapled(&seen, &ca, before));
        seen.leaf == second.der
    });
    assert_eq!(site.metric("portcullis_must_staple_unstapled_total"), 0.0);

    responder.behave(ResponderMode::Down);
    site.apply("ocsp-must-staple-deadline: 2s");
    let third = must_staple(&ca, "a.example", &responder);
    site.serve("a.example", &third, &ca);
    eventually("the one without a staple", || {
        site.handshake("a.example").leaf == third.der
    });
    assert_eq!(site.handshake("a.example").staple, None);
    // Handshakes are counted shortly after the client has finished them.
    eventually("both to be counted", || {
        site.metric("portcullis_must_staple_unstapled_total") >= 2.0
    });
    assert!(site.reasons().contains(&"MustStapleUnstapled".to_owned()));
}

#[test]
fn reports_revoked_certificates() {
    let ca = Arc::new(Ca::new("issuer"));
    // The response is short-lived, so that it is fetched again soon.
    let responder = Responder::start(&ca, ResponderMode::Good(6), AT_ONCE);
    let site = stapled(&ca, &responder);
    responder.behave(ResponderMode::Revoked);
    site.until_state("a.example", "revoked");
    assert_eq!(site.handshake("a.example").staple, None);
    assert!(site.reasons().contains(&"CertificateRevoked".to_owned()));
}

#[test]
fn revocations_survive_a_restart() {
    let ca = Arc::new(Ca::new("issuer"));
    for is_reload in [true, false] {
        let responder = Responder::start(&ca, ResponderMode::Good(6), AT_ONCE);
        let site = stapled(&ca, &responder);
        responder.behave(ResponderMode::Revoked);
        site.until_state("a.example", "revoked");
        until_cached(&site, "withdrawn");
        responder.behave(ResponderMode::Cached);
        let site = if is_reload {
            // The next generation gets the revocation from this one, not from disk.
            fs::remove_dir_all(site.responses()).unwrap();
            site.hang_up();
            site
        } else {
            site.kill().start()
        };
        eventually("the older answer", || {
            site.ocsp("a.example")["last_error"]
                .as_str()
                .is_some_and(|error| error.contains("not newer"))
        });
        assert_eq!(
            site.ocsp("a.example")["state"],
            "revoked",
            "reload: {is_reload}"
        );
        assert_eq!(
            site.handshake("a.example").staple,
            None,
            "reload: {is_reload}"
        );
    }
}

#[test]
fn stapling_requires_the_issuer() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, HOUR, AT_ONCE);
    let plan = Plan::new(&[]);
    let leaf = leaf(&ca, "a.example", &responder);
    plan.serve_without_issuer("a.example", &leaf);
    let site = plan.start();
    site.until_state("a.example", "issuer_unknown");
    assert_eq!(responder.connections(), 0);
    // The issuer is added later, with the same certificate.
    site.serve("a.example", &leaf, &ca);
    site.until_state("a.example", "good");
    assert!(is_stapled(&site.handshake("a.example"), &ca, now()));
}

#[test]
fn stapling_can_be_switched_at_run_time() {
    let ca = Arc::new(Ca::new("issuer"));
    let responder = Responder::start(&ca, HOUR, AT_ONCE);
    let site = stapled(&ca, &responder);
    site.set("enable-ocsp: false");
    eventually("no staple", || site.handshake("a.example").staple.is_none());
    site.set("enable-ocsp: true");
    eventually("a staple", || {
        is_stapled(&site.handshake("a.example"), &ca, now())
    });
}
