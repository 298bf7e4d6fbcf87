//! Runs cases against a real nginx, configured as ingress-nginx would configure it, and against
//! Portcullis. Compares the responses, and what the backend, the login service, the mirror and the
//! error page service received.
//!
//! `docs/testing.md` describes the cases and the environment variables.

mod case;
mod certificates;
mod client;
mod coverage;
mod manifests;
mod outcome;
mod random;
#[path = "../support/required.rs"]
mod required;
mod servers;
mod services;
mod tolerated;
mod translate;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::env;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use portcullis_testing::TEST_TIMEOUT;
use rustix::process::Signal;

use case::Case;
use client::Protocol;
use outcome::Outcome;
use servers::{Report, Server};
use tolerated::{Context, TOLERATED};

#[test]
#[ignore = "requires nginx: cargo xtask test oracle"]
fn written_cases() {
    let nginx = required::tool_folder("nginx");
    let filter = env::var("ORACLE_CASE").unwrap_or_default();
    let cases = case::written()
        .into_iter()
        .filter(|case| case.name.contains(&filter))
        .collect();
    let needed = compare(&nginx, cases);
    let unused: Vec<_> = TOLERATED
        .iter()
        .map(|it| it.0)
        .filter(|it| !needed.contains(it))
        .collect();
    assert!(
        unused.is_empty() || !filter.is_empty(),
        "no written case shows these differences: {unused:?}"
    );
}

#[test]
#[ignore = "requires nginx: cargo xtask test oracle"]
fn random_combinations() {
    let nginx = required::tool_folder("nginx");
    compare(
        &nginx,
        random::cases(number("ORACLE_SEED", 1), number("ORACLE_COUNT", 100)),
    );
}

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).map_or(default, |value| value.parse().expect("a number"))
}

/// Fails if a difference is not tolerated. Returns the rows that tolerated one.
fn compare(nginx: &Path, cases: Vec<Case>) -> BTreeSet<&'static str> {
    assert!(!cases.is_empty(), "no case is selected");
    let cases: Vec<_> = cases
        .into_iter()
        .enumerate()
        .map(|(number, case)| case.numbered(number))
        .collect();
    let mut report: Option<Report> = None;
    let mut needed = BTreeSet::new();
    // This maps each case, request and description to the protocols that show the difference.
    let mut faults = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
    for protocol in [Protocol::Http1, Protocol::Http2, Protocol::Http2Crumbs] {
        // New processes have empty caches.
        let (nginx, portcullis) = (Server::nginx(nginx, &cases), Server::portcullis(&cases));
        let report = report.get_or_insert_with(|| portcullis.migration_report());
        let [of_nginx, of_portcullis] = run(&cases, protocol, nginx, &portcullis);
        for case in &cases {
            let reported = report.reasons(case);
            for (index, request) in case.requests().enumerate() {
                let (nginx, portcullis) = (&of_nginx[&request.step], &of_portcullis[&request.step]);
                let refused = case.refused.get(&(index + 1));
                let context = Context {
                    case,
                    request: &request,
                    nginx,
                    portcullis,
                };
                for text in tolerated::faults(&context, refused, &reported, &mut needed) {
                    let text = format!("{}\n    {text}", request.line);
                    faults
                        .entry(case.number)
                        .or_default()
                        .entry((index, text))
                        .or_default()
                        .push(protocol);
                }
            }
        }
    }
    for (number, differences) in &faults {
        println!("\n{}", serde_saphyr::to_string(&[&cases[*number]]).unwrap());
        for ((index, text), protocols) in differences {
            println!("  request {}: {text} {protocols:?}", index + 1);
        }
    }
    assert!(
        faults.is_empty(),
        "{} of {} cases differ from nginx",
        faults.len(),
        cases.len()
    );
    needed
}

fn run(
    cases: &[Case],
    protocol: Protocol,
    mut nginx: Server,
    portcullis: &Server,
) -> [HashMap<String, Outcome>; 2] {
    let send = |server: &Server| {
        cases
            .iter()
            .map(|case| client::send(case, protocol, server.ports))
            .collect()
    };
    let (of_portcullis, of_nginx) = (send(portcullis), send(&nginx));
    // A mirror can get its copy after the client got the response. nginx finishes all copies before
    // it exits.
    nginx.stop(Signal::QUIT);
    let copies = |server: &Server| {
        server
            .services
            .received("mirror")
            .iter()
            .filter(|it| it.complete)
            .count()
    };
    let deadline = Instant::now() + TEST_TIMEOUT / 4;
    while copies(portcullis) < copies(&nginx) && Instant::now() < deadline {
        sleep(Duration::from_millis(20));
    }
    [
        outcome::collect(cases, of_nginx, &nginx.services),
        outcome::collect(cases, of_portcullis, &portcullis.services),
    ]
}

#[test]
fn each_directive_of_the_manual_has_a_case() {
    let manual = include_str!("../../docs/snippets.md");
    let table = manual
        .split("## Directives")
        .nth(1)
        .unwrap()
        .lines()
        .skip_while(|it| !it.starts_with("| `"));
    let first_cells = table
        .take_while(|it| !it.is_empty())
        .filter_map(|row| row.split('|').nth(1));
    let names = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let cases = case::written();
    let missing: Vec<_> = names
        .filter(|name| !cases.iter().any(|case| case.mentions(name)))
        .collect();
    assert_eq!(missing, [""; 0]);
}
