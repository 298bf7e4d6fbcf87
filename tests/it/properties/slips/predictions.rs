//! `check` and `diff` predict what a running gateway does with a manifest mistake, whether or not
//! an API server would refuse it.
//!
//! - If `diff` says "refused", all requests are handled as before the edit.
//! - If it says "applied", they are handled as after a start with the new manifest.
//! - A path that it calls closed serves no request, and it names each path that the edit closes.
//! - An edit that `check` passes takes down no request that a start with the new manifest serves.
//! - If that start closes a route, `check` fails.
//!
//! A round runs a twelfth of the mistakes, so `PORTCULLIS_ROUNDS=12` runs all of them.

use std::fs;
use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_cli::{check, diff};
use portcullis_settings::load::SettingsInputs;
use serde_json::Value;

use super::probes::Prober;
use super::setups::Setup;
use super::setups::edits::{Mistake, Slip};
use super::surroundings::Surroundings;
use super::{Case, Run, assert_for_each_setup, cases_of_round};
use crate::fixtures::gateway::Gateway;

const ROUNDS_FOR_ALL: u64 = 12;

#[test]
#[ignore = "requires minutes: cargo xtask test it"]
fn check_and_diff_agree_with_a_running_gateway() {
    portcullis_certs::crypto::install_provider();
    assert_for_each_setup(wrong_predictions);
}

/// Returns a line for each wrong prediction.
fn wrong_predictions(setup: &'static Setup, surroundings: &Surroundings) -> Vec<String> {
    let slips = (0..setup.lines.len())
        .flat_map(|index| Mistake::ALL.map(|mistake| Slip::new(setup, index, mistake)))
        .flatten()
        .chain(Slip::whole_file_mistakes(setup));
    let cases = cases_of_round(slips, ROUNDS_FOR_ALL, surroundings);

    // The commands see only one case. In a shared gateway, listeners that have lost their hostname
    // conflict with other cases' listeners, so a contradiction must recur in a separate gateway.
    let mut lines = Vec::new();
    for (case, _) in play(setup, surroundings, cases) {
        for (case, wrong) in play(setup, surroundings, vec![case]) {
            lines.push(format!("{} {wrong}", case.describe(setup)));
        }
    }
    lines
}

/// Runs `cases` in one gateway, and returns the ones with contradictions.
fn play(
    setup: &'static Setup,
    surroundings: &Surroundings,
    cases: Vec<Case>,
) -> Vec<(Case, String)> {
    let run = Run {
        setup,
        surroundings,
        cases,
    };

    // The parent module shows what a gateway does with the refused mistakes.
    let is_accepted = |case: &Case| !case.is_refused;
    let gateway = run.start(is_accepted);
    let at_start = observe(&run, &gateway);
    run.edit(&gateway, 1, |_| false);
    run.check_correct_manifests(&gateway);
    run.edit(&gateway, 2, is_accepted);
    let after_edit = observe(&run, &gateway);

    let mut contradictions = Vec::new();
    let mut prober = Prober::new(&gateway, surroundings);
    for ((case, at_start), after_edit) in run.cases.iter().zip(at_start).zip(after_edit) {
        let prediction = Prediction::new(&run, case, &gateway);
        let mut wrong = Vec::new();
        if case.is_refused != (prediction.diff["refused"] == true) {
            wrong.push("diff is wrong about the folder's refusal".into());
        }
        if case.is_refused && prediction.passes() {
            wrong.push("check passes a refused folder".into());
        }

        for (at_start, after_edit) in at_start.iter().zip(&after_edit) {
            if let Some(error) = prediction.contradiction(at_start, after_edit) {
                wrong.push(format!("{}: {error}", after_edit.probe));
            }
            for probe in prediction.probes_of_closed_paths(after_edit) {
                if prober.is_served(probe, case.number) {
                    wrong.push(format!("{probe}: diff calls it closed, but it is served"));
                }
            }
        }

        let outcomes = prediction.outcomes();
        contradictions.push((!wrong.is_empty()).then(|| format!("{outcomes:?} {wrong:?}")));
    }

    let cases = run.cases.into_iter().zip(contradictions);
    cases
        .filter_map(|(case, wrong)| Some((case, wrong?)))
        .collect()
}

/// The outcome of one probe.
struct Observation {
    probe: &'static str,
    host: String,
    path: String,
    /// Whether the correct manifest serves the probe.
    is_working: bool,
    is_served: bool,
    /// Whether the gateway itself responds with 500 or 503. This is only known for plain HTTP.
    is_closed: bool,
}

/// Sends all probes of each case.
fn observe(run: &Run<'_>, gateway: &Gateway) -> Vec<Vec<Observation>> {
    let mut prober = Prober::new(gateway, run.surroundings);
    let is_closed =
        |host: &str, path: &str| matches!(gateway.client().get(host, path).status, 500 | 503);

    let mut of_cases = Vec::new();
    for case in &run.cases {
        let mut observations = Vec::new();
        for probe in run.setup.working.iter().chain(&run.setup.denied) {
            let url = probe.split(' ').next().unwrap();
            let url = run.surroundings.fill(url, case.number);
            let (scheme, rest) = url.split_once("://").unwrap();
            let (host, path) = rest.split_at(rest.find('/').unwrap());
            let is_served = prober.is_served(probe, case.number);
            observations.push(Observation {
                probe,
                host: host.into(),
                path: path.into(),
                is_working: run.setup.working.contains(probe),
                is_served,
                // Another case's rule may have lost its host, and close the path on all hosts.
                is_closed: !is_served
                    && scheme == "http"
                    && is_closed(host, path)
                    && !is_closed("unrouted.test", path),
            });
        }
        of_cases.push(observations);
    }
    of_cases
}

/// The commands' prediction for one case's files.
struct Prediction {
    check: Vec<Diagnostic>,
    diff: Value,
}

impl Prediction {
    fn new(run: &Run<'_>, case: &Case, gateway: &Gateway) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let old = folder.path().join("old");
        let new = folder.path().join("new");
        write_version(&old, run, case, gateway, &run.setup.manifest());
        write_version(&new, run, case, gateway, &case.slip.manifest);
        if let Some(copy) = &case.slip.copy {
            let copy = run.surroundings.fill(copy, case.number);
            fs::write(new.join(case.copied_file()), copy).unwrap();
        }

        let inputs = SettingsInputs {
            file: Some(new.join("settings.yaml")),
            ..SettingsInputs::default()
        };
        Self {
            diff: serde_json::to_value(diff::compare(&old, &new).unwrap()).unwrap(),
            check: check::diagnostics(vec![new], inputs.load().unwrap()).unwrap(),
        }
    }

    fn passes(&self) -> bool {
        let mut problems = self.check.iter();
        problems.all(|found| found.severity < Severity::Error)
    }

    fn list(&self, name: &str) -> &[Value] {
        self.diff[name].as_array().map_or(&[], Vec::as_slice)
    }

    fn outcomes(&self) -> Vec<&str> {
        let rows = self.list("changes").iter();
        rows.map(|row| row["outcome"].as_str().unwrap()).collect()
    }

    fn contradiction(
        &self,
        at_start: &Observation,
        after_edit: &Observation,
    ) -> Option<&'static str> {
        let passes = self.passes();
        let is_lost = after_edit.is_working && !after_edit.is_served;
        if passes && is_lost && at_start.is_served {
            return Some("check passes, but the edit takes it down");
        }

        // A Service without endpoints is a backend state, not a mistake.
        let lacks_endpoints = self
            .check
            .iter()
            .any(|found| found.reason == Reason::NoEndpoints);
        if passes && at_start.is_working && at_start.is_closed && !lacks_endpoints {
            return Some("check passes, but a start closes it");
        }

        let outcomes = self.outcomes();
        let is_named = self.names("closed", after_edit);
        if is_lost && after_edit.is_closed && !is_named {
            return Some("it is closed, but diff does not name it");
        }

        let is_applied = outcomes.contains(&"applied");
        if outcomes.contains(&"closes") {
            let opens = !after_edit.is_working && after_edit.is_served && !at_start.is_served;
            return opens.then_some("diff says closes, but only the edit opens it");
        }
        if is_applied && !outcomes.contains(&"refused") {
            // A listener keeps its certificate if the new reference is invalid.
            let mut problems = self
                .list("problems")
                .iter()
                .chain(self.list("certificates"));
            let is_kept =
                after_edit.is_working && problems.any(|found| found["effect"] == "kept_previous");
            return match (at_start.is_served, after_edit.is_served) {
                (true, false) => Some("diff says applied, but only a start serves it"),
                (false, true) if !is_kept => {
                    Some("diff says applied, but a start does not serve it")
                }
                _ => None,
            };
        }
        if !is_applied && after_edit.is_served != after_edit.is_working {
            return Some("diff says that nothing is applied, but it has changed");
        }
        if is_lost && !is_named && !self.names("removed", after_edit) && at_start.is_served {
            return Some("only the edit takes it down, and diff does not name it");
        }
        None
    }

    /// Whether an entry of `list` covers the request.
    fn names(&self, list: &str, request: &Observation) -> bool {
        self.paths_on(list, &request.host)
            .any(|path| request.path.starts_with(path))
    }

    fn paths_on(&self, list: &str, host: &str) -> impl Iterator<Item = &str> {
        let routes = self
            .list(list)
            .iter()
            .filter(move |route| route["host"] == host);
        routes.map(|route| route["path"].as_str().unwrap())
    }

    /// Returns `request` with each path that `diff` calls closed on its host.
    fn probes_of_closed_paths(&self, request: &Observation) -> Vec<&'static str> {
        let (scheme, rest) = request.probe.split_once("://").unwrap();
        let credentials = rest.find(' ').map_or("", |start| &rest[start..]);
        let paths = self.paths_on("closed", &request.host);
        paths
            .filter(|path| path.starts_with('/'))
            .map(|path| &*format!("{scheme}://{}{path}{credentials}", request.host).leak())
            .collect()
    }
}

/// Writes the gateway's settings and shared objects, and the objects of one case.
fn write_version(folder: &Path, run: &Run<'_>, case: &Case, gateway: &Gateway, manifest: &str) {
    fs::create_dir(folder).unwrap();
    fs::copy(gateway.path("settings.yaml"), folder.join("settings.yaml")).unwrap();

    // The numbered files are the shared ones, followed by each case's context.
    let numbered = |number: usize| gateway.path(&format!("manifests/{number}.yaml"));
    let is_shared = |number: &usize| numbered(number + run.cases.len()).exists();
    for number in (1..).take_while(is_shared) {
        fs::copy(numbered(number), folder.join(format!("{number}.yaml"))).unwrap();
    }

    let fill = |template: &str| run.surroundings.fill(template, case.number);
    let context = run.setup.context.join("---\n");
    let context = format!("# The other objects.\n{}", fill(&context));
    fs::write(folder.join("0.yaml"), context).unwrap();
    fs::write(folder.join(case.file()), fill(manifest)).unwrap();
}
