//! The tests that Cargo runs.
//!
//! Commands select the default members or `portcullis-features`, so that dependencies always have
//! the same features and are built once.

use crate::menu::{Menu, Usage};
use crate::plan::Plan;
use crate::requirements::{
    CERTUTIL, CHROMIUM, CONTROL_PLANE, CURL, CXX, FAKETIME, GIT, GO, H2SPEC, HELM, IP, JAVA, KNOT,
    LEXICON, NGINX, NODE, NPM, OAUTH2_PROXY, OPENSSL, PEBBLE, PROMETHEUS, PYTHON, REDIS, ROOT,
    STRACE, VAULT,
};

pub fn plan(crates: &[String], arguments: &[&str]) -> Result<Plan, Usage> {
    let mut menu = Menu::new("test NAME [FILTER] [ARGUMENT OF THE TEST HARNESS…]")
        .choice(
            "--all",
            "every test",
            Plan::of("cargo test --no-fail-fast").then(left_out_by_cargo_test()),
        )
        .choice(
            "--ignored",
            "every test that `cargo test` does not run",
            left_out_by_cargo_test(),
        );
    for (name, about, plan) in suites().into_iter().chain(outside_the_default_members()) {
        menu = menu.open_choice(name, about, plan);
    }
    for name in crates {
        let selection = format!("-p portcullis-{name} -p portcullis-features");
        menu = menu.open_choice(
            name,
            "the crate",
            Plan::requiring(&[OPENSSL]).then(cargo_test(&selection)),
        );
    }
    let has_filter = arguments
        .iter()
        .skip(1)
        .any(|argument| !argument.starts_with('-'));
    menu.select(arguments)
        .map(|plan| if has_filter { plan.lenient() } else { plan })
}

/// A command of Cargo, with only the programs that the README names.
pub fn on_a_fresh_machine(command: &str) -> Plan {
    let runner = r#"--config target."cfg(unix)".runner=".ci/fresh-machine""#;
    Plan::requiring(&[OPENSSL, CURL]).line(&format!("cargo {runner} {command}"))
}

pub fn left_out_by_cargo_test() -> Plan {
    let requirements = suites().map(|(_, _, plan)| plan.without_steps());
    let others = outside_the_default_members().map(|(_, _, plan)| plan);
    // These start browsers and API servers, which keep a core busy.
    let ignored = Plan::of("cargo test --tests --no-fail-fast -- --ignored --test-threads=2");
    requirements
        .into_iter()
        .chain([ignored])
        .chain(others)
        .fold(Plan::default(), Plan::then)
}

type Suite = (&'static str, &'static str, Plan);

fn suites() -> [Suite; 6] {
    [
        (
            "unit",
            "unit tests of all crates",
            Plan::requiring(&[OPENSSL, ROOT]).then(cargo_test("--lib")),
        ),
        (
            "it",
            "the program with folders of manifests",
            Plan::requiring(&[
                OPENSSL, CURL, GIT, PYTHON, CERTUTIL, IP, KNOT, REDIS, PROMETHEUS, FAKETIME,
                STRACE, ROOT,
            ])
            .tools(&[PEBBLE, VAULT, LEXICON, OAUTH2_PROXY, H2SPEC])
            .then(cargo_test("--test it")),
        ),
        (
            "cluster",
            "the program with a real API server",
            Plan::requiring(&[OPENSSL, CURL, GO, FAKETIME])
                .tools(&[CONTROL_PLANE, HELM, PEBBLE])
                .then(cargo_test("--test cluster")),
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
        (
            "replay",
            "each fuzz target with its seeds",
            Plan::requiring(&[CXX]).then(cargo_test(
                "-p portcullis-fuzz -p portcullis-features --test replay",
            )),
        ),
        ("xtask", "this task runner", cargo_test("-p xtask")),
    ]
}

fn cargo_test(selection: &str) -> Plan {
    Plan::of(&format!("cargo test {selection} -- --include-ignored"))
}
