//! Several replicas: session tickets, leader election and rolling updates.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use portcullis_testing::client::Client;
use portcullis_testing::eventually;
use portcullis_testing::openssl::{Handshake, connect};

use super::backend::Backend;
use super::balancer::Balancer;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::gateway::Gateway;
use super::secrets::{create_secret, ingress};
use super::status::{addresses, expect_addresses};

/// Rotates the keys as the CronJob does.
fn rotate_tickets(plane: &ControlPlane, secret: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_portcullis"))
        .args(["tickets", "rotate", "--keep=2", "--secret", secret])
        .arg(format!("--kubeconfig={}", plane.kubeconfig().display()))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Starts a session at one address and resumes it at another.
fn resume(from: SocketAddr, to: SocketAddr, host: &str, folder: &Path) -> Handshake {
    let (first, second) = (folder.join("first"), folder.join("second"));
    assert_eq!(
        connect(from, host, "tls1_3", None, &first).unwrap(),
        Handshake::Full
    );
    connect(to, host, "tls1_3", Some(&first), &second).unwrap()
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn sessions_are_resumed_across_replicas_and_rotations() {
    let plane = ControlPlane::shared();
    plane.namespace("tickets");
    let authority = Authority::new();
    let host = "tickets.example.com";
    let folder = tempfile::tempdir().unwrap();
    plane.apply(&Backend::start("tickets").manifest("tickets", "web"));
    create_secret(plane, "tickets", "tls", &authority.issue(host));
    plane.apply(&ingress("tickets", "web", host, "tls"));
    // One replica uses a flag, the other a ConfigMap. The Secret is still missing.
    plane.apply(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: { namespace: tickets, name: settings }\n\
         data: { ssl-session-ticket-secret: tickets/session-tickets }\n",
    );
    let scope = "--watch-namespace=tickets";
    let flag = [scope, "--ssl-session-ticket-secret=tickets/session-tickets"];
    let replicas = [
        Gateway::start(&plane.kubeconfig(), &flag),
        Gateway::start(
            &plane.kubeconfig(),
            &[scope, "--configmap=tickets/settings"],
        ),
    ];
    let [one, two] = replicas.each_ref().map(Gateway::https_address);
    for replica in &replicas {
        replica.expect_http(host, 308);
        eventually("the missing Secret is not reported", || {
            match replica.reasons("tickets", "session-tickets") {
                reasons if reasons == ["SecretNotFound"] => Ok(()),
                reasons => Err(format!("{reasons:?}")),
            }
        });
    }
    assert_eq!(
        resume(one, two, host, folder.path()),
        Handshake::Full,
        "each has keys of its own"
    );

    let expect_shared = || {
        for (from, to) in [(one, two), (two, one)] {
            eventually("sessions are not resumed", || {
                match resume(from, to, host, folder.path()) {
                    Handshake::Resumed => Ok(()),
                    Handshake::Full => Err("a full handshake".into()),
                }
            });
        }
    };
    rotate_tickets(plane, "tickets/session-tickets");
    expect_shared();
    let [old, next] = ["old", "next"].map(|name| folder.path().join(name));
    connect(one, host, "tls1_3", None, &old).unwrap();

    // After a rotation, both still accept older sessions.
    rotate_tickets(plane, "tickets/session-tickets");
    for replica in &replicas {
        eventually("the new key is not used", || {
            replica
                .log()
                .matches("using the session ticket keys")
                .count()
                >= 2
        });
    }
    expect_shared();
    for replica in [one, two] {
        assert_eq!(
            connect(replica, host, "tls1_3", Some(&old), &next).unwrap(),
            Handshake::Resumed
        );
    }
    for replica in &replicas {
        assert!(replica.reasons("tickets", "session-tickets").is_empty());
    }
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn the_leader_creates_a_missing_ticket_secret() {
    let plane = ControlPlane::shared();
    plane.namespace("first-key");
    let host = "first-key.example.com";
    create_secret(plane, "first-key", "tls", &Authority::new().issue(host));
    plane.apply(&Backend::start("first-key").manifest("first-key", "web"));
    plane.apply(&ingress("first-key", "web", host, "tls"));
    plane.apply(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: { namespace: first-key, name: settings }\n\
         data: { ssl-session-ticket-secret: first-key-late/tickets, create-session-ticket-secret: 'true' }\n",
    );
    let start = || {
        Gateway::start_in(
            &plane.kubeconfig(),
            "first-key",
            &["--configmap=first-key/settings"],
        )
    };

    // The first attempt fails, because the Secret's namespace is missing.
    let leader = start();
    eventually("the failure is not logged", || {
        leader
            .log()
            .contains("cannot create the Secret for session")
    });
    plane.namespace("first-key-late");
    let follower = start();
    follower.expect_http(host, 308);

    let folder = tempfile::tempdir().unwrap();
    eventually("sessions are not resumed", || {
        resume(
            leader.https_address(),
            follower.https_address(),
            host,
            folder.path(),
        ) == Handshake::Resumed
    });

    // A deleted Secret is created again, with another key.
    let secret = || plane.get("first-key-late", "secret", "tickets");
    let before = secret().unwrap();
    plane.delete("first-key-late", "secret", "tickets");
    eventually("there is no new key", || {
        secret().is_ok_and(|after| after["data"] != before["data"])
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn another_replica_takes_over_from_a_lost_leader() {
    let plane = ControlPlane::shared();
    plane.namespace("leader");
    plane.apply(&Backend::start("leader").manifest("leader", "web"));
    plane.apply(&ingress("leader", "web", "leader.example.com", "tls"));
    let flags = ["--publish-status-address=203.0.113.7"];
    let mut first = Gateway::start_in(&plane.kubeconfig(), "leader", &flags);
    expect_addresses(plane, "leader", "web", "203.0.113.7");
    let second = Gateway::start_in(&plane.kubeconfig(), "leader", &flags);
    assert!(first.is_leader() && !second.is_leader());

    first.crash();
    plane.apply(&ingress("leader", "late", "late.example.com", "tls"));
    second.expect_http("late.example.com", 308);
    eventually("no leader", || {
        assert_eq!(
            addresses(plane, "leader", "web"),
            "203.0.113.7",
            "the status stays"
        );
        second.is_leader()
    });
    expect_addresses(plane, "leader", "late", "203.0.113.7");
    assert_eq!(addresses(plane, "leader", "web"), "203.0.113.7");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn replicas_serve_without_an_api_server() {
    let mut plane = ControlPlane::start_private();
    plane.namespace("away");
    let authority = Authority::new();
    let (pair, late) = (
        authority.issue("away.example.com"),
        authority.issue("late.example.com"),
    );
    plane.apply(&Backend::start("away").manifest("away", "web"));
    create_secret(&plane, "away", "tls", &pair);
    plane.apply(&ingress("away", "web", "away.example.com", "tls"));
    let flags = ["--publish-status-address=203.0.113.7"];
    let replicas = [(); 2].map(|()| Gateway::start(&plane.kubeconfig(), &flags));
    expect_addresses(&plane, "away", "web", "203.0.113.7");

    plane.kill_api_server();
    let serve = || {
        for replica in &replicas {
            let answer = replica.https(&authority, "away.example.com").unwrap();
            assert_eq!(
                (answer.status, answer.certificate.as_ref()),
                (200, Some(&pair.certificate))
            );
            assert_eq!(replica.admin("/readyz").unwrap().status, 200);
        }
    };
    eventually("a leader without an API server", || {
        serve();
        if replicas.iter().any(Gateway::is_leader) {
            Err("a replica still acts as the leader".into())
        } else {
            Ok(())
        }
    });

    plane.start_api_server();
    create_secret(&plane, "away", "late", &late);
    plane.apply(&ingress("away", "late", "late.example.com", "late"));
    for replica in &replicas {
        replica.expect_https(&authority, "late.example.com", &late.certificate);
    }
    expect_addresses(&plane, "away", "late", "203.0.113.7");
    assert_eq!(
        replicas
            .iter()
            .filter(|replica| replica.is_leader())
            .count(),
        1
    );
    serve();
}

/// This works like a Deployment with `maxUnavailable: 0` and a `preStop` delay: the new pod is
/// ready before the old one is removed from the load balancer and stopped.
#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn a_rolling_replacement_of_all_replicas_fails_no_request() {
    let plane = ControlPlane::shared();
    plane.namespace("rolling");
    let authority = Authority::new();
    let host = "rolling.example.com";
    let pair = authority.issue(host);
    plane.apply(&Backend::start("rolling").manifest("rolling", "web"));
    create_secret(plane, "rolling", "tls", &pair);
    plane.apply(&ingress("rolling", "web", host, "tls"));
    let start = || {
        let gateway = Gateway::start_in(&plane.kubeconfig(), "rolling", &[]);
        gateway.expect_https(&authority, host, &pair.certificate);
        gateway
    };
    let mut replicas = vec![start(), start()];
    let targets = |replicas: &[Gateway]| {
        replicas
            .iter()
            .map(Gateway::https_address)
            .collect::<Vec<_>>()
    };
    let balancer = Balancer::start(&targets(&replicas));

    let (stop, request_count) = (
        AtomicBool::new(false),
        [AtomicUsize::new(0), AtomicUsize::new(0)],
    );
    let ask = |client: &mut Client| {
        let answer = client.get(host, "/");
        assert_eq!((answer.status, answer.text().as_str()), (200, "rolling"));
        answer
            .field("connection")
            .is_some_and(|field| field.eq_ignore_ascii_case("close"))
    };
    thread::scope(|scope| {
        for _ in 0..2 {
            // The load uses both a new connection per request and keep-alive connections.
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    ask(&mut Client::tls(balancer.address(), Some(host)));
                    request_count[0].fetch_add(1, Ordering::Relaxed);
                }
            });
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let mut client = Client::tls(balancer.address(), Some(host));
                    while !ask(&mut client) && !stop.load(Ordering::Relaxed) {
                        request_count[1].fetch_add(1, Ordering::Relaxed);
                    }
                }
            });
        }
        let guard = StopAtEnd(&stop);
        for _ in 0..2 {
            replicas.push(start());
            let mut old = replicas.remove(0);
            let before = request_count
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed));
            balancer.set(&targets(&replicas));
            old.end();
            eventually("no load after the replacement", || {
                let now = request_count
                    .each_ref()
                    .map(|count| count.load(Ordering::Relaxed));
                if now[0] > before[0] + 5 && now[1] > before[1] + 5 {
                    Ok(())
                } else {
                    Err(format!("{before:?}, then {now:?}"))
                }
            });
        }
        drop(guard);
    });
}

/// Stops the load if the test fails.
pub struct StopAtEnd<'a>(pub &'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
