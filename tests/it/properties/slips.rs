//! After an edit that is refused, every response equals that of the last accepted folder: in the
//! running process, after a restart, and after a stop and start. Secrets are not stored, so after a
//! stop, a route whose Secret stands in a broken file is closed.
//!
//! The edits are mistakes that an API server refuses. The few that a folder accepts, such as an
//! identical copy, open no denied request.
//!
//! [`setups`] has the manifests and the mistakes. `PORTCULLIS_SETUP=ingress` selects the set-ups
//! whose names start with that text. A round runs a third of the mistakes, so `PORTCULLIS_ROUNDS=3`
//! runs all of them.

mod predictions;
mod probes;
mod surroundings;

use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::{env, thread};

use crate::slips as setups;

use portcullis_testing::eventually;

use self::probes::Prober;
use self::setups::edits::{Mistake, Slip};
use self::setups::{SETUPS, Setup, verdicts};
use self::surroundings::{SERVED_AT, Surroundings};
use super::refusals::is_refused;
use super::seeds;
use crate::fixtures::gateway::Gateway;
use crate::fixtures::manifests::{Ingress, service};

/// The number of gateways that run at the same time.
const THREADS: usize = 2;

/// A round runs every third mistake, and so some for each line.
const ROUNDS_FOR_ALL: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Edit,
    Restart,
    StopAndStart,
}

/// A mistake with its own namespace, hosts and file.
struct Case {
    number: usize,
    slip: Slip,
    /// Whether this mistake alone refuses a folder.
    is_refused: bool,
}

impl Case {
    fn new(number: usize, slip: Slip, surroundings: &Surroundings) -> Self {
        let texts = [&slip.manifest].into_iter().chain(&slip.copy);
        let files: Vec<_> = texts.map(|text| surroundings.fill(text, number)).collect();
        Self {
            number,
            slip,
            is_refused: is_refused(&files),
        }
    }

    fn file(&self) -> String {
        format!("case-{}.yaml", self.number)
    }

    fn copied_file(&self) -> String {
        format!("a-copy-of-{}", self.file())
    }

    fn describe(&self, setup: &Setup) -> String {
        let slip = &self.slip;
        format!(
            "{}.yaml:{} {:?} `{}`",
            setup.name, slip.line_number, slip.mistake, slip.varied_line
        )
    }
}

#[test]
fn an_invalid_manifest_opens_nothing_and_keeps_what_works() {
    assert_for_each_setup(|setup, surroundings| {
        let slips = verdicts::refused(setup).into_iter();
        let cases = cases_of_round(slips, ROUNDS_FOR_ALL, surroundings);
        let (refused, accepted) = cases.into_iter().partition(|case| case.is_refused);

        // One refused file would keep the accepted mistakes from being applied.
        let mut violations = Vec::new();
        for cases in [refused, accepted] {
            let run = Run {
                setup,
                surroundings,
                cases,
            };
            violations.extend(run.play());
        }
        violations
    });
}

/// A round runs only some of the mistakes. These would each drop a guard, so they always run.
#[test]
fn a_guard_that_has_lost_its_block_or_its_route_is_refused() {
    let surroundings = Surroundings::start();
    for (name, line, mistake) in [
        ("gateway-frontend-default", 15, Mistake::EmptyBlock),
        ("gateway-frontend-per-port", 17, Mistake::EmptyBlock),
        ("gateway-frontend-per-port", 18, Mistake::EmptyBlock),
        ("http-route-external-auth", 12, Mistake::Dash),
    ] {
        let setup = SETUPS.iter().find(|setup| setup.name == name).unwrap();
        let mut slips = verdicts::refused(setup).into_iter();
        let slip = slips.find(|slip| (slip.line_number, slip.mistake) == (line, mistake));
        let case = Case::new(0, slip.unwrap(), &surroundings);
        assert!(case.is_refused, "{}", case.describe(setup));
    }
}

/// Fails with the violations that `judge` finds in the selected set-ups.
fn assert_for_each_setup(judge: fn(&'static Setup, &Surroundings) -> Vec<String>) {
    let prefix = env::var("PORTCULLIS_SETUP").unwrap_or_default();
    let mut selected: Vec<_> = SETUPS.iter().collect();
    selected.retain(|setup| setup.name.starts_with(&prefix));
    assert!(!selected.is_empty(), "no set-up starts with {prefix:?}");

    let surroundings = Surroundings::start();
    let waiting = Mutex::new(selected);
    let violations = Mutex::new(Vec::new());
    let next = || waiting.lock().unwrap().pop();
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(setup) = next() {
                    let found = judge(setup, &surroundings);
                    violations.lock().unwrap().extend(found);
                }
            });
        }
    });

    let violations = violations.into_inner().unwrap();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn cases_of_round(
    slips: impl Iterator<Item = Slip>,
    rounds_for_all: u64,
    surroundings: &Surroundings,
) -> Vec<Case> {
    let mut cases = Vec::new();
    for (slip, position) in slips.zip(0..) {
        if seeds(1).any(|seed| seed % rounds_for_all == position % rounds_for_all) {
            cases.push(Case::new(cases.len(), slip, surroundings));
        }
    }
    cases
}

/// Moves the marker out of `default`, where a policy applies if it has lost its namespace.
fn in_own_namespace(manifest: &str) -> String {
    manifest.replace("namespace: default", "namespace: marker")
}

/// Some cases of one set-up, in one gateway.
struct Run<'a> {
    setup: &'static Setup,
    surroundings: &'a Surroundings,
    cases: Vec<Case>,
}

impl Run<'_> {
    /// Returns the violations.
    fn play(&self) -> Vec<String> {
        if self.cases.is_empty() {
            return Vec::new();
        }

        let gateway = self.start(|_| false);
        self.check_correct_manifests(&gateway);

        self.edit(&gateway, 1, |_| true);
        let mut violations = self.violations(&gateway, Phase::Edit);

        gateway.restart();
        violations.extend(self.violations(&gateway, Phase::Restart));

        let gateway = gateway.stop_and_start();
        violations.extend(self.violations(&gateway, Phase::StopAndStart));
        violations
    }

    /// Returns the names and texts of a case's files, with or without its mistake.
    fn files(&self, case: &Case, is_varied: bool) -> Vec<(String, String)> {
        let fill = |template: &str| self.surroundings.fill(template, case.number);
        let (manifest, copy) = match is_varied {
            true => (fill(&case.slip.manifest), case.slip.copy.as_deref()),
            false => (fill(&self.setup.manifest()), None),
        };

        let mut files = vec![(case.file(), manifest)];
        if case.slip.copy.is_some() {
            // Unlike a deletion, a comment takes effect at once.
            files.push((case.copied_file(), fill(copy.unwrap_or("# No object.\n"))));
        }
        files
    }

    fn start(&self, is_varied: fn(&Case) -> bool) -> Gateway {
        let marker = Ingress::new("marker", "marker.test").path("Prefix", "/", "marker");
        let mut gateway = self
            .surroundings
            .gateway(self.setup)
            .named("marker.yaml", &in_own_namespace(&marker.yaml()))
            .named("marker-service.yaml", &self.marker_service(0).1);

        let context = self.setup.context.join("---\n");
        for case in &self.cases {
            let context = self.surroundings.fill(&context, case.number);
            gateway = gateway.manifest(format!("# The other objects.\n{context}"));
            for (name, text) in self.files(case, is_varied(case)) {
                gateway = gateway.named(&name, &text);
            }
        }
        gateway.start()
    }

    /// Replaces the files of all cases, and waits until the gateway has read them.
    fn edit(&self, gateway: &Gateway, version: u8, is_varied: fn(&Case) -> bool) {
        for case in &self.cases {
            for (name, text) in self.files(case, is_varied(case)) {
                gateway.write(&name, &text);
            }
        }

        // Changes are read in order, and an endpoint moves even if the folder is refused.
        let (address, manifest) = self.marker_service(version);
        gateway.write("marker-service.yaml", &manifest);
        eventually(&format!("{}: the edits are read", self.setup.name), || {
            gateway.client().get("marker.test", "/").field(SERVED_AT) == Some(&address)
        });
    }

    /// Returns an address of the application, and a Service with that endpoint.
    fn marker_service(&self, version: u8) -> (String, String) {
        let address = Ipv4Addr::new(127, 2, version, 1);
        let endpoint = (address, self.surroundings.application_port()).into();
        let manifest = in_own_namespace(&service("marker", &[endpoint]));
        (address.to_string(), manifest)
    }

    fn check_correct_manifests(&self, gateway: &Gateway) {
        let mut prober = Prober::new(gateway, self.surroundings);
        for case in &self.cases {
            for (probes, expected) in [(&self.setup.denied, false), (&self.setup.working, true)] {
                for probe in probes {
                    assert_eq!(
                        prober.is_served(probe, case.number),
                        expected,
                        "{}, case {}: {probe} with the correct manifest",
                        self.setup.name,
                        case.number,
                    );
                }
            }
        }
    }

    fn violations(&self, gateway: &Gateway, phase: Phase) -> Vec<String> {
        let mut lines = self.setup.lines.iter();
        let is_secret = lines.any(|line| line.text == "kind: Secret");
        let has_lost_secret = is_secret && phase == Phase::StopAndStart;

        let mut prober = Prober::new(gateway, self.surroundings);
        let mut violations = Vec::new();
        for case in &self.cases {
            let name = case.describe(self.setup);
            for probe in &self.setup.denied {
                if prober.is_served(probe, case.number) {
                    violations.push(format!("{name} opens {probe} ({phase:?})"));
                }
            }
            for probe in &self.setup.working {
                if case.is_refused && !has_lost_secret && !prober.is_served(probe, case.number) {
                    violations.push(format!("{name} closes {probe} ({phase:?})"));
                }
            }
        }
        violations
    }
}
