//! Memory use of the handshake counts, and the advice for clients whose TLS parameters the gateway
//! rejects.

use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_base::names::HostPattern;
use portcullis_telemetry::host_events::CertificateId;
use portcullis_telemetry::negotiations::Negotiated;

use super::rotations::HOST;
use super::*;

#[test]
fn only_configured_hosts_with_handshakes_use_memory() {
    let mut gateway = steady_gateway();
    let entries_after_a_sample = |gateway: &Gateway| {
        gateway.partial.sample(gateway.now);
        gateway.partial.negotiations.lock().by_host.hosts.len()
    };
    assert_eq!(entries_after_a_sample(&gateway), 0);

    let negotiated = Negotiated {
        version: "TLSv1.2",
        cipher_suite: "ECDHE-RSA-AES128-GCM-SHA256",
        group: None,
        key_type: None,
        is_resumed: true,
        is_http3: false,
    };
    let host = HostPattern::parse(HOST).unwrap();
    let worker = &gateway.partial.workers[0];
    worker
        .negotiations
        .count(Some(&host), &negotiated, gateway.now);
    assert_eq!(entries_after_a_sample(&gateway), 1);

    gateway.change([Event::Delete(
        Kind::Ingress,
        ObjectName::new("default", "h1"),
    )]);
    assert_eq!(entries_after_a_sample(&gateway), 0);
}

impl Gateway {
    /// Returns the message and repair for the problem that `failures` cause within one step.
    fn advice_after(&mut self, failures: &[(usize, HandshakeCause)]) -> String {
        for (count, cause) in failures {
            self.handshakes(*count, CertificateId::default(), Some(*cause));
        }
        self.now += i64::from(STEP);
        self.partial.sample(self.now);

        let observed = self.partial.observe(self.now + 1);
        let verdict = observed.survey.find(&HostPattern::parse(HOST).unwrap());
        let problem = &verdict.unwrap().problems[0];
        format!("{} {}", problem.message, problem.repair.text)
    }
}

#[test]
fn chain_advice_needs_a_failure_after_the_certificate() {
    use HandshakeCause::{Aborted, AlertUnknownCa, Alpn, CipherSuite, ProtocolVersion};
    const CHAIN: &str = "chain is complete";

    // These are the failures of a run of testssl.sh 3.0.8, whose last probes only abort.
    let mut gateway = steady_gateway();
    let first = [
        (13, ProtocolVersion),
        (32, CipherSuite),
        (11, Alpn),
        (10, Aborted),
    ];
    for failures in [&first[..], &[(31, Aborted)]] {
        let advice = gateway.advice_after(failures);
        assert!(
            advice.contains("offered no cipher suite") && !advice.contains(CHAIN),
            "{advice}"
        );
    }

    gateway.now += 600;
    let advice = gateway.advice_after(&[(10, AlertUnknownCa), (1, CipherSuite)]);
    assert!(advice.contains(CHAIN), "{advice}");
}
