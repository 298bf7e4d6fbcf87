//! The list of tasks, and those that have no choices.

mod bench;
mod build;
mod check;
mod e2e;
mod generate;
mod test;
#[cfg(test)]
mod tests;

use crate::menu::{Usage, is_help};
use crate::names_in;
use crate::plan::Plan;
use crate::requirements::{CXX, DPKG, GIT, JQ, PODMAN};

const SYNOPSIS: &str = "[--dry-run] TASK";
const TASKS: [(&str, &str); 9] = [
    ("check [NAME]", "check the format and run all linters"),
    ("test NAME [FILTER]", "run the tests of a crate or suite, including the ignored ones"),
    ("generate [NAME]", "update generated files and expected outputs"),
    ("e2e NAME", "run an end-to-end suite"),
    ("bench NAME", "run a measurement"),
    ("fuzz SECONDS [TARGET…]", "fuzz the parsers"),
    ("build NAME", "build a static program, or a tool that tests use"),
    ("release [ARCH…]", "build the files of a release"),
    ("ci [--quick]", "run everything that a change must pass, as root; or only the linters and `cargo test`"),
];

pub fn plan(arguments: &[&str]) -> Result<Plan, Usage> {
    let usage = Usage::new(SYNOPSIS, TASKS);
    // Tasks add the separator where it belongs.
    let arguments: Vec<_> = arguments.iter().copied().filter(|argument| *argument != "--").collect();
    match &arguments[..] {
        // A script would get the flag only after its builds.
        [task, _, rest @ ..] if rest.iter().any(|it| it.starts_with('-') && is_help(it)) => {
            plan(&[task, "--help"])
        }
        ["check"] => Ok(check::menu().all()),
        ["check", rest @ ..] => check::menu().select(rest),
        ["test", rest @ ..] => test::plan(&names_in("crates"), rest),
        ["generate"] => Ok(generate::menu().all()),
        ["generate", rest @ ..] => generate::menu().select(rest),
        ["e2e", rest @ ..] => e2e::menu().select(rest),
        ["bench", rest @ ..] => bench::menu().select(rest),
        ["fuzz", rest @ ..] => fuzz(rest),
        ["build", rest @ ..] => build::menu().select(rest),
        ["release", rest @ ..] => release(rest),
        ["ci"] => Ok(ci()),
        ["ci", "--quick"] => Ok(check::menu().all().then(test::on_a_fresh_machine("test --no-fail-fast"))),
        ["ci", only] if is_help(only) => Err(usage),
        ["ci", ..] => Err(usage.because("`ci` takes only `--quick`".to_owned())),
        [name, ..] if !is_help(name) => Err(usage.because(format!("unknown task `{name}`"))),
        _ => Err(usage),
    }
}

fn fuzz(arguments: &[&str]) -> Result<Plan, Usage> {
    let targets = names_in("fuzz/fuzz_targets");
    let usage = Usage::new("fuzz SECONDS [TARGET…]", targets.iter().map(|name| (name.as_str(), "")));
    let Some((seconds, selected)) = arguments.split_first().filter(|(first, _)| !is_help(first)) else {
        return Err(usage);
    };
    // libFuzzer treats 0 as no limit.
    if !matches!(seconds.parse::<u32>(), Ok(1..)) {
        return Err(usage.because(format!("expected the seconds for each target, found `{seconds}`")));
    }
    match selected.iter().find(|name| !targets.iter().any(|target| target == *name)) {
        Some(name) => Err(usage.because(format!("unknown target `{name}`"))),
        None => Ok(Plan::requiring(&[CXX]).line("fuzz/run.sh").args(arguments)),
    }
}

fn release(arguments: &[&str]) -> Result<Plan, Usage> {
    let choices = [
        ("amd64, arm64", "image, archive, Debian package and SBOM; the default is both"),
        ("--program FILE", "pack a program that is already built, without an image"),
    ];
    let usage = Usage::new("release [ARCH… | --program FILE]", choices);
    let pack = Plan::requiring(&[DPKG, GIT, JQ]).line(".ci/release").args(arguments);
    match arguments {
        ["--program", _] => Ok(pack),
        all if all.iter().all(|it| matches!(*it, "amd64" | "arm64")) => {
            Ok(pack.then(Plan::requiring(&[PODMAN])))
        }
        [only] if is_help(only) => Err(usage),
        _ => Err(usage.because(format!("unexpected arguments `{}`", arguments.join(" ")))),
    }
}

fn ci() -> Plan {
    check::menu()
        .all()
        // The commands of the README.
        .then(test::on_a_fresh_machine("run -- demo --duration 10"))
        .then(test::on_a_fresh_machine("test --no-fail-fast"))
        .early()
        .then(test::left_out_by_cargo_test())
        .then(e2e::apps())
        .then(e2e::gateway_api())
        .then(e2e::node())
        .then(e2e::package())
        .then(bench::instructions())
        .meanwhile(bench::BUILD_FOR_COUNTING)
}
