//! Backends behind a DNS server that treats the two address families differently.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, UdpSocket};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use portcullis_testing::eventually;
use portcullis_testing::tcp::TcpBackend;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::Ingress;
use crate::fixtures::network::Network;

/// The only addresses on which the backend listens. The other family resolves to a neighboring
/// address, which refuses connections.
const WORKING: (Ipv4Addr, Ipv6Addr) = (Ipv4Addr::LOCALHOST, Ipv6Addr::LOCALHOST);
const REFUSING: (Ipv4Addr, Ipv6Addr) = (
    Ipv4Addr::new(10, 77, 0, 1),
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 1),
);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Prompt,
    Late,
    Lost,
    Empty,
    ServFail,
    NxDomain,
}
use Answer::{Empty, Late, Lost, NxDomain, Prompt, ServFail};

const ANSWERS: [Answer; 6] = [Prompt, Late, Lost, Empty, ServFail, NxDomain];

#[derive(Clone, Copy, Debug)]
struct Case {
    works_over_ipv4: bool,
    /// The DNS answers for the working family and for the other one.
    working: Answer,
    other: Answer,
}

impl Case {
    /// Returns all combinations of a family, one of the `working` answers, and an answer for the
    /// other family.
    fn table(working: &[Answer]) -> Vec<Self> {
        let mut cases = Vec::new();
        for works_over_ipv4 in [true, false] {
            for &working in working {
                cases.extend(ANSWERS.map(|other| Self {
                    works_over_ipv4,
                    working,
                    other,
                }));
            }
        }
        cases
    }

    fn label(self) -> String {
        let family = if self.works_over_ipv4 { 4 } else { 6 };
        format!("v{family}-{:?}-{:?}", self.working, self.other).to_lowercase()
    }

    fn status(self, gateway: &Gateway) -> u16 {
        gateway
            .client()
            .get(&format!("{}.example", self.label()), "/")
            .status
    }
}

/// Each name's behavior, keyed by its first label, and how many prompt replies it has had since it
/// was set.
#[derive(Clone, Default)]
struct Zone(Arc<Mutex<HashMap<String, (Case, usize)>>>);

impl Zone {
    fn set(&self, label: String, case: Case) {
        self.0.lock().unwrap().insert(label, (case, 0));
    }

    fn prompt_replies(&self, case: Case) -> usize {
        self.0.lock().unwrap()[&case.label()].1
    }

    fn reply(&self, query: &[u8]) -> Option<Vec<u8>> {
        let question = &query[12..17 + query[12..].iter().position(|byte| *byte == 0)?];
        let label = String::from_utf8_lossy(&question[1..=usize::from(question[0])]).to_lowercase();
        let type_and_class = &question[question.len() - 4..];
        let is_ipv4 = type_and_class[1] == 1;

        if question
            .to_ascii_lowercase()
            .windows(7)
            .any(|label| label == b"\x06silent")
        {
            return None;
        }

        let mut zone = self.0.lock().unwrap();
        let (case, replies) = zone.get_mut(&label)?;
        let (answer, (ipv4, ipv6)) = if is_ipv4 == case.works_over_ipv4 {
            (case.working, WORKING)
        } else {
            (case.other, REFUSING)
        };
        *replies += usize::from(answer == Prompt);
        drop(zone);

        let (code, records) = match answer {
            Prompt | Late => (0, 1),
            Lost => return None,
            Empty => (0, 0),
            ServFail => (2, 0),
            NxDomain => (3, 0),
        };
        let mut reply = [
            &query[..2],
            &[0x81, 0x80 | code, 0, 1, 0, records, 0, 0, 0, 0],
            question,
        ]
        .concat();
        if records == 1 {
            let address: &[u8] = if is_ipv4 {
                &ipv4.octets()
            } else {
                &ipv6.octets()
            };
            let ttl_and_length = [0, 0, 0, 1, 0, address.len() as u8];
            reply.extend([&[0xc0, 12], type_and_class, &ttl_and_length, address].concat());
        }

        if answer == Late {
            thread::sleep(Duration::from_millis(800));
        }
        Some(reply)
    }

    fn serve(&self) {
        let socket = Arc::new(UdpSocket::bind("127.0.0.1:53").unwrap());
        let zone = self.clone();
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((_, peer)) = socket.recv_from(&mut query) {
                let socket = socket.clone();
                let zone = zone.clone();
                thread::spawn(move || socket.send_to(&zone.reply(&query)?, peer).ok());
            }
        });

        // This address has no UDP.
        let zone = self.clone();
        TcpBackend::serve(
            TcpListener::bind("127.0.0.2:53").unwrap(),
            move |mut connection| {
                let mut length = [0; 2];
                while connection.read_exact(&mut length).is_ok() {
                    let mut query = vec![0; u16::from_be_bytes(length).into()];
                    connection.read_exact(&mut query).unwrap();
                    let reply = zone.reply(&query).unwrap();
                    let _ = connection.write_all(&[&[0, reply.len() as u8], &reply[..]].concat());
                }
            },
        );
    }
}

/// Runs `test` for all cases at once, each with its own name and host.
fn run(resolver: &str, cases: &[Case], test: impl Fn(Case, &Zone, &Gateway) + Sync) {
    Network::new(&["gateway"]).on("gateway", || {
        let zone = Zone::default();
        zone.serve();
        for address in ["127.0.0.1:80", "[::1]:80"] {
            TcpBackend::serve(TcpListener::bind(address).unwrap(), |mut connection| {
                let _ = connection.read(&mut [0; 4096]);
                let _ = connection.write_all(b"HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n");
            });
        }

        let mut setup = Setup::new().resolver(resolver);
        for case in cases {
            let name = case.label();
            zone.set(name.clone(), *case);
            setup = setup
                .manifest(format!(
                    "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\n\
                     spec: {{type: ExternalName, externalName: {name}.corp}}"
                ))
                .ingress(
                    &Ingress::new(&name, &format!("{name}.example")).path("Prefix", "/", &name),
                );
        }
        let gateway = setup.start();

        thread::scope(|scope| {
            for case in cases {
                scope.spawn(|| test(*case, &zone, &gateway));
            }
        });
    });
}

const RESOLVER: &str = "nameserver 127.0.0.1\noptions timeout:3 attempts:1\n";

/// Whether the C library finds a working address with the gateway's `resolv.conf`.
fn c_library_reaches(case: Case, gateway: &Gateway) -> bool {
    let process = gateway.processes()[0].as_raw_nonzero().to_string();
    let output = Command::new("nsenter")
        .args(["--mount", "--target", &process, "getent", "ahosts"])
        .arg(format!("{}.corp", case.label()))
        .output()
        .unwrap();
    let found = String::from_utf8_lossy(&output.stdout);
    found
        .split_whitespace()
        .any(|word| ["127.0.0.1", "::1"].contains(&word))
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn first_request_succeeds_whenever_libc_finds_the_backend() {
    run(
        RESOLVER,
        &Case::table(&[Prompt, Late]),
        |case, _, gateway| {
            let is_found = c_library_reaches(case, gateway);
            assert!(is_found || case.other != Prompt, "{case:?}");
            assert!(case.status(gateway) == 204 || !is_found, "{case:?}");
        },
    );
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn failed_lookup_keeps_the_working_address_of_a_family() {
    run(
        RESOLVER,
        &Case::table(&[Prompt, Late, Lost, ServFail]),
        |case, zone, gateway| {
            let healthy = Case {
                working: Prompt,
                other: Prompt,
                ..case
            };
            zone.set(case.label(), healthy);
            assert_eq!(case.status(gateway), 204, "{case:?}");

            // The failure lasts longer than the TTL and the longest wait for an answer.
            zone.set(case.label(), case);
            for _ in 0..18 {
                thread::sleep(Duration::from_millis(500));
                assert_eq!(case.status(gateway), 204, "{case:?}");
            }

            // A further lookup proves that the failing ones have ended.
            zone.set(case.label(), healthy);
            eventually("a further lookup", || {
                assert_eq!(case.status(gateway), 204, "{case:?}");
                zone.prompt_replies(case) >= 2
            });
        },
    );
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn an_address_that_dns_withdraws_is_given_up() {
    run(
        RESOLVER,
        &Case::table(&[Empty, NxDomain]),
        |case, zone, gateway| {
            zone.set(
                case.label(),
                Case {
                    working: Prompt,
                    other: Empty,
                    ..case
                },
            );
            assert_eq!(case.status(gateway), 204, "{case:?}");

            zone.set(case.label(), case);
            eventually(&case.label(), || {
                thread::sleep(Duration::from_millis(300));
                case.status(gateway) == 502
            });
        },
    );
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn the_option_use_vc_sends_queries_over_tcp() {
    let case = Case {
        works_over_ipv4: true,
        working: Prompt,
        other: Empty,
    };
    run(
        "nameserver 127.0.0.2\noptions ndots:1 use-vc\n",
        &[case],
        |case, _, gateway| {
            let udp = UdpSocket::bind("127.0.0.2:53").unwrap();
            assert_eq!(case.status(gateway), 204);

            udp.set_nonblocking(true).unwrap();
            assert!(udp.recv(&mut [0; 512]).is_err());
        },
    );
}

#[test]
#[ignore = "requires root and iproute2: cargo xtask test it"]
fn first_request_survives_a_silent_search_domain() {
    let case = Case {
        works_over_ipv4: true,
        working: Prompt,
        other: Empty,
    };
    run(
        "nameserver 127.0.0.1\nsearch silent\noptions ndots:5\n",
        &[case],
        |case, _, gateway| assert_eq!(case.status(gateway), 204),
    );
}
