//! The tests that Cargo runs.
//!
//! Commands select the default members or `portcullis-features`, so that dependencies always have
//! the same features and are built once.

use crate::menu::{Menu, Usage};
use crate::plan::Plan;
use crate::requirements::{
    CARGO_MUTANTS, CERTUTIL, CHROMIUM, CONTROL_PLANE, CURL, CURRENT_CLIENTS, CXX, FAKETIME, GIT,
    GO, H2SPEC, HELM, IP, JAVA, KNOT, LEXICON, NEWEST_CONTROL_PLANE, NGINX, NODE, NPM,
    OAUTH2_PROXY, OPENSSL, PEBBLE, PREVIOUS_RELEASE, PROMETHEUS, PYTHON, REDIS, ROOT, RSYNC,
    STRACE, VAULT, XDS_CLIENT,
};

/// The prebuilt Kubernetes is too old for this test. The `newest` suite runs it.
const SKIP_NEWEST_FEATURES: [&str; 2] =
    ["--skip", "pods_get_certificates_through_a_key_replacement"];

/// Tests with this in their name need that release, which takes minutes to build. The `upgrade` suite
/// runs them.
const WITH_PREVIOUS_RELEASE: &str = "previous_release";

/// CI runs these only before a release. Faster tests in the same suites cover their mechanisms.
const SLOW_SCENARIOS: [&str; 4] = [
    "a_thousand_holds_at_once_outlast_all_replicas",
    "equals_a_newly_started_gateway_in_a_cluster",
    "values_that_work_unedited",
    "faults_logins_and_many_hosts_in_chromium",
];

pub fn plan(crates: &[String], arguments: &[&str]) -> Result<Plan, Usage> {
    let mut menu = Menu::new("test NAME [FILTER] [ARGUMENT OF THE TEST HARNESS…]")
        .choice(
            "--all",
            "every suite but `newest`, `upgrade`, `thorough` and `mutants`",
            Plan::of("cargo test --no-fail-fast").then(left_out_by_cargo_test()),
        )
        .choice(
            "--ignored",
            "the part of those that `cargo test` does not run",
            left_out_by_cargo_test(),
        )
        .choice_with_args(
            "newest",
            "`cluster` with the newest Kubernetes",
            on_newest_kubernetes(),
        )
        .choice("upgrade", "upgrades from the previous release", upgrade())
        .choice(
            "thorough",
            "the slowest properties with more cases",
            thorough(),
        )
        .choice_with_args(
            "mutants",
            "cargo-mutants on a sample of the security code; takes a seed and areas",
            Plan::requiring(&[CARGO_MUTANTS, OPENSSL, CURL, RSYNC]).line("tests/mutants.sh"),
        );
    for (name, about, plan) in suites().into_iter().chain(outside_the_default_members()) {
        menu = menu.choice_with_args(name, about, plan);
    }
    for name in crates {
        let selection = format!("-p portcullis-{name} -p portcullis-features");
        // The tests use kubectl to check the kubeconfigs.
        let tools: &[_] = if name == "kube" {
            &[CONTROL_PLANE]
        } else {
            &[]
        };
        menu = menu.choice_with_args(
            name,
            "the crate",
            Plan::requiring(&[OPENSSL])
                .tools(tools)
                .then(cargo_test(&selection)),
        );
    }
    let has_filter = arguments
        .iter()
        .skip(1)
        .any(|argument| !argument.starts_with('-'));
    menu.select(arguments)
        .map(|plan| if has_filter { plan.lenient() } else { plan })
}

/// Returns a plan for Cargo commands whose programs run under the conditions of
/// `.ci/fresh-machine`.
pub fn on_a_fresh_machine(commands: &[&str]) -> Plan {
    let runner = r#"--config target."cfg(unix)".runner=".ci/fresh-machine""#;

    // The clients are built in a step, because CI runs these commands before the tools are ready.
    let mut plan = Plan::requiring(&[IP, CURRENT_CLIENTS.requires]).line(CURRENT_CLIENTS.script);
    for command in commands {
        plan = plan.line(&format!("cargo {runner} {command}"));
    }
    plan
}

fn left_out_by_cargo_test() -> Plan {
    ignored_for_each_change().then(slow())
}

pub fn ignored_for_each_change() -> Plan {
    let mut ignored = ignored_in("--lib --test it --test cluster --test oracle --test page")
        .args(&SKIP_NEWEST_FEATURES);
    for scenario in SLOW_SCENARIOS.into_iter().chain([WITH_PREVIOUS_RELEASE]) {
        ignored = ignored.args(&["--skip", scenario]);
    }

    cargo_test("-p xtask")
        // These tests check IPv6 only if the machine has it, which `.ci/fresh-machine` does not.
        .line("cargo test --tests -- family loopback_addresses")
        .early()
        .then(ignored)
}

pub fn slow() -> Plan {
    ignored_in("--tests")
        .args(&SLOW_SCENARIOS)
        .then(ignored_in("--test clients"))
        .then(replay())
}

fn ignored_in(selection: &str) -> Plan {
    let requirements = suites().map(|(_, _, plan)| plan.without_steps());
    // These tests start browsers and API servers, which keep a core busy.
    let command = format!("cargo test {selection} --no-fail-fast -- --ignored --test-threads=3");
    requirements
        .into_iter()
        .fold(Plan::of(&command), Plan::then)
}

fn replay() -> Plan {
    Plan::requiring(&[CXX]).then(cargo_test(
        "-p portcullis-fuzz -p portcullis-features --test replay",
    ))
}

pub fn on_newest_kubernetes() -> Plan {
    let programs = crate::root()
        .join(crate::target_folder())
        .join("controlplane-newest/bin");
    cluster()
        .tools(&[NEWEST_CONTROL_PLANE])
        .env("KUBEBUILDER_ASSETS", &programs.to_string_lossy())
}

pub fn upgrade() -> Plan {
    Plan::requiring(&[OPENSSL, CURL])
        .tools(&[PREVIOUS_RELEASE, CONTROL_PLANE, PEBBLE])
        .then(cargo_test("--test it --test cluster"))
        .args(&[WITH_PREVIOUS_RELEASE])
}

pub fn thorough() -> Plan {
    let all_slips = Plan::of("cargo test --test it -- --include-ignored properties::slips")
        .env("PORTCULLIS_ROUNDS", "12");
    let more_edits =
        Plan::of("cargo test --test it properties::edits").env("PORTCULLIS_ROUNDS", "30");
    let simulations =
        Plan::of("cargo test --lib -- --include-ignored invariants_hold").env("CA_SEEDS", "16");
    Plan::of("cargo test --tests -- incremental_checks history tests::properties")
        .env("PROPTEST_CASES", "256")
        .then(simulations)
        .then(all_slips)
        .then(more_edits)
}

fn cluster() -> Plan {
    Plan::requiring(&[OPENSSL, CURL, GO, IP, NODE, FAKETIME])
        .tools(&[HELM, PEBBLE, XDS_CLIENT])
        .then(cargo_test("--test cluster"))
        .args(&["--skip", WITH_PREVIOUS_RELEASE])
}

type Suite = (&'static str, &'static str, Plan);

fn suites() -> [Suite; 6] {
    [
        (
            "unit",
            "unit tests of all crates",
            Plan::requiring(&[OPENSSL, ROOT])
                .tools(&[CONTROL_PLANE])
                .then(cargo_test("--lib")),
        ),
        (
            "it",
            "the program with folders of manifests",
            Plan::requiring(&[
                OPENSSL, CURL, GIT, PYTHON, CERTUTIL, IP, KNOT, REDIS, PROMETHEUS, FAKETIME,
                STRACE, ROOT,
            ])
            .tools(&[PEBBLE, VAULT, LEXICON, OAUTH2_PROXY, H2SPEC])
            .then(cargo_test("--test it"))
            .args(&["--skip", WITH_PREVIOUS_RELEASE]),
        ),
        (
            "cluster",
            "the program with a real API server",
            cluster()
                .tools(&[CONTROL_PLANE])
                .args(&SKIP_NEWEST_FEATURES),
        ),
        (
            "clients",
            "real HTTP clients under load",
            Plan::requiring(&[GO, NODE, JAVA, PYTHON, CURL, CHROMIUM])
                .then(cargo_test("--test clients")),
        ),
        (
            "oracle",
            "the same requests against nginx and the program",
            cargo_test("--test oracle").tools(&[NGINX]),
        ),
        (
            "page",
            "the admin page and the login in a browser",
            Plan::requiring(&[NODE, NPM, CHROMIUM, OPENSSL]).then(cargo_test("--test page")),
        ),
    ]
}

fn outside_the_default_members() -> [Suite; 2] {
    [
        ("replay", "each fuzz target with its seeds", replay()),
        ("xtask", "this task runner", cargo_test("-p xtask")),
    ]
}

fn cargo_test(selection: &str) -> Plan {
    Plan::of(&format!("cargo test {selection} -- --include-ignored"))
}
