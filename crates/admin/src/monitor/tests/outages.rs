//! The metric series for failing hosts, over time.

use http::{Method, StatusCode};
use portcullis_base::handshake_cause::HandshakeCause;
use portcullis_snapshot::backends::endpoint_health::ConnectPermit;
use portcullis_telemetry::host_events::CertificateId;

use super::rotations::{HOST, REJECTED};
use super::*;
use crate::monitor::outages::MAX_NAMED_HOSTS;

const FAILING: [&str; 1] = ["h1.example HandshakesFail 1"];
const NONE: [&str; 0] = [];

impl Gateway {
    fn outages_after(&mut self, steps: usize) -> Vec<String> {
        for _ in 0..steps {
            self.now += i64::from(STEP);
            self.partial.sample(self.now);
        }
        let hosts = self.partial.outages().hosts.into_iter();
        hosts
            .map(|((host, reason), count)| format!("{host} {reason} {count}"))
            .collect()
    }

    fn respond(&self, status: StatusCode) {
        let host = self.compiled.snapshot.ingresses.hosts.find(HOST).unwrap();
        host.routes.find("/").unwrap().stats.observe(&Observation {
            is_tls: true,
            method: &Method::GET,
            status,
            duration: Duration::ZERO,
            upstream: None,
            received: 0,
            sent: 0,
        });
    }
}

#[test]
fn handshakes_that_all_fail_are_an_outage_until_they_stop() {
    for cause in HandshakeCause::ALL {
        let mut gateway = steady_gateway();
        gateway.handshakes(243, CertificateId::default(), Some(*cause));
        assert_eq!(gateway.outages_after(2), FAILING, "{cause:?}");
        assert_eq!(gateway.outages_after(5), NONE, "{cause:?}");
    }
}

#[test]
fn a_host_with_one_client_a_minute_fails_until_one_succeeds() {
    let mut gateway = steady_gateway();
    gateway.handshakes(1, CertificateId::default(), None);
    for _ in 0..10 {
        assert_eq!(gateway.outages_after(4), NONE);
        gateway.handshakes(1, CertificateId::default(), REJECTED);
    }
    assert_eq!(gateway.outages_after(5), FAILING);

    gateway.handshakes(1, CertificateId::default(), None);
    assert_eq!(gateway.outages_after(2), NONE);
}

#[test]
fn tls_response_shows_a_working_client_but_redirect_does_not() {
    for (status, expected) in [
        (StatusCode::OK, &NONE[..]),
        (StatusCode::PERMANENT_REDIRECT, &FAILING[..]),
    ] {
        let mut gateway = steady_gateway();
        gateway.respond(status);
        for _ in 0..2 {
            gateway.handshakes(1000, CertificateId::default(), REJECTED);
            assert_eq!(gateway.outages_after(2), expected, "{status}");
        }
    }
}

#[test]
fn rotation_that_all_clients_reject_is_an_outage() {
    for (case, before, accepted, rejected, fails) in [
        ("all reject", 100, 0, 100, true),
        ("only bots accept", 100, 5, 95, true),
        ("a scanner joins", 100, 100, 5000, false),
        ("a scanner joins the first client", 0, 1, 5000, false),
        ("a scanner in a lull", 1000, 20, 20, false),
    ] {
        let mut gateway = steady_gateway();
        let old = gateway.rotate(0x11);
        gateway.handshakes(before, old, None);
        let new = gateway.rotate(0x22);
        gateway.handshakes(accepted, new, None);
        gateway.handshakes(rejected, new, REJECTED);

        let expected = fails.then_some("h1.example CertificateRejected 1");
        assert_eq!(gateway.outages_after(2), expected.as_slice(), "{case}");
    }
}

#[test]
fn the_newest_outages_are_named_and_the_rest_are_counted() {
    let mut gateway = steady_gateway();
    gateway.change(
        (0..MAX_NAMED_HOSTS + 50)
            .map(|number| ingress(&format!("a{number}"), &format!("a{number}.test"), "web")),
    );
    gateway.change([ingress("z", "z.test", "web")]);

    let outages = gateway.outages_after(0);
    assert_eq!(outages.len(), MAX_NAMED_HOSTS + 1);
    assert_eq!(outages[0], "_other SecretNotFound 51");
    assert_eq!(outages[MAX_NAMED_HOSTS], "z.test SecretNotFound 1");
}

#[test]
fn connection_outage_ends_when_clients_stop_trying() {
    let gateway = steady_gateway();
    for (_, cluster) in gateway.compiled.snapshot.clusters.0.iter() {
        for health in (0..cluster.endpoints.len()).filter_map(|at| cluster.health(at)) {
            health.connect_failed(ConnectPermit::HEALTHY, Moment(0), gateway.now);
        }
    }

    let observed = gateway.partial.observe(gateway.now + 1);
    let fails_after = |minutes: u64| {
        let outages = Outages::of(
            &observed.survey,
            &observed.history,
            Moment(minutes * 60_000),
        );
        !outages.hosts.is_empty()
    };
    assert_eq!([0, 3, 5].map(fails_after), [true, true, false]);
}
