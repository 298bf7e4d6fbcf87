use std::fs;

use super::*;
use crate::requirements::{GO, MICROMAMBA, PYTHON, ROOT, SystemRequirement};
use crate::root;

fn parse(line: &str) -> Result<Plan, Usage> {
    plan(&line.split_whitespace().collect::<Vec<_>>())
}

fn commands(line: &str) -> Vec<String> {
    parse(line).unwrap().commands()
}

/// Returns the names that a task's help lists.
fn choices(task: &str) -> Vec<String> {
    let text = parse(&format!("{task} --help")).unwrap_err().text;
    text.lines()
        .skip(2)
        .map(|line| line.split_whitespace().next().unwrap().to_owned())
        .collect()
}

#[test]
fn a_task_without_a_name_lists_its_choices() {
    for (line, choice) in [
        ("", "check"),
        ("--help", "ci"),
        ("test", "cluster"),
        ("e2e", "gatewayapi"),
        ("bench", "staples"),
        ("fuzz", "client_hello"),
        ("build", "pebble"),
        ("check -h", "clippy"),
        ("bench compare --help", "staples"),
        ("ci --help", "shipped"),
        ("ci --release --help", "cgroup2"),
        ("release --help", "--program"),
    ] {
        let usage = parse(line).unwrap_err();
        assert!(
            usage.problem.is_none() && usage.text.contains(&format!("\n  {choice}")),
            "{line}: {usage:?}"
        );
    }
}

#[test]
fn wrong_arguments_are_named() {
    for (line, problem) in [
        ("tset", "unknown task `tset`"),
        ("test clutser", "unknown name `clutser`"),
        ("test --all acme", "`--all` takes no arguments"),
        ("ci now", "unknown name `now`"),
        (
            "fuzz host",
            "expected the seconds for each target, found `host`",
        ),
        ("fuzz 0", "expected the seconds for each target, found `0`"),
        ("fuzz 5 host hots", "unknown target `hots`"),
        ("package arm64", "unexpected arguments `arm64`"),
        ("release --program", "unexpected arguments `--program`"),
        ("release amd64 riscv", "unexpected arguments `amd64 riscv`"),
    ] {
        assert_eq!(parse(line).unwrap_err().problem.as_deref(), Some(problem));
    }
}

#[test]
fn a_suite_builds_its_tools_and_includes_ignored_tests() {
    assert_eq!(
        commands("test oracle random -- --nocapture"),
        [
            "e2e/tools/nginx/build.sh",
            "cargo test --test oracle -- --include-ignored random --nocapture"
        ]
    );
}

#[test]
fn a_crate_is_tested_with_the_features_of_the_workspace() {
    assert_eq!(
        test::plan(&["compile".to_owned()], &["compile", "canary"])
            .unwrap()
            .commands(),
        ["cargo test -p portcullis-compile -p portcullis-features -- --include-ignored canary"]
    );
}

#[test]
fn a_filter_requires_only_what_builds_the_tools() {
    assert!(
        parse("test it --nocapture")
            .unwrap()
            .required()
            .contains(&ROOT)
    );
    assert_eq!(
        parse("test it acme").unwrap().required(),
        [GO, MICROMAMBA, PYTHON]
    );
}

#[test]
fn arguments_reach_the_script() {
    assert_eq!(commands("fuzz 5 host path"), ["fuzz/run.sh 5 host path"]);
    assert_eq!(commands("release --program a"), [".ci/release --program a"]);
    assert!(
        commands("bench growth --hosts 9")
            .last()
            .unwrap()
            .ends_with(" --hosts 9")
    );
}

#[test]
fn the_package_takes_one_plain_release_build() {
    let target = crate::target_folder();
    assert_eq!(
        commands("package"),
        [
            "cargo build --locked --release --package portcullis".to_owned(),
            format!(".ci/release --program {target}/release/portcullis")
        ]
    );
}

#[test]
fn names_are_unique_and_their_scripts_exist() {
    for task in [
        "check",
        "test",
        "generate",
        "e2e",
        "bench",
        "build",
        "ci",
        "ci --release",
    ] {
        let names = choices(task);
        for name in &names {
            assert_eq!(
                names.iter().filter(|other| *other == name).count(),
                1,
                "{task} {name}"
            );
            for command in commands(&format!("{task} {name}")) {
                let program = command.split(' ').find(|word| !word.contains('=')).unwrap();
                assert!(
                    ["cargo", "dpkg-deb"].contains(&program) || root().join(program).is_file(),
                    "{command}"
                );
            }
        }
    }
}

#[test]
fn each_suite_in_the_tests_folder_has_a_name() {
    let is_suite = |name: &String| root().join(format!("tests/{name}/main.rs")).exists();
    for suite in names_in("tests").into_iter().filter(is_suite) {
        assert!(
            choices("test").contains(&suite),
            "add {suite} to xtask/src/tasks/test.rs"
        );
        let ignored = commands("test --ignored").concat();
        assert!(ignored.contains(&format!("--test {suite} ")), "{suite}");
    }
}

#[test]
fn ci_repeats_no_command() {
    let all = commands("ci");
    for command in &all {
        assert_eq!(
            all.iter().filter(|other| *other == command).count(),
            1,
            "{command}"
        );
    }
}

#[test]
fn every_end_to_end_suite_runs_whole_before_a_release() {
    let all = [commands("ci"), commands("ci --release")].concat();

    for suite in names_in("e2e") {
        let script = format!("e2e/{suite}/run.sh");
        // A suite's argument selects a part of it, unless the argument is the program.
        let runs_it = |command: &String| {
            command.ends_with(&script)
                || (command.starts_with(&script) && command.ends_with("/portcullis"))
        };
        assert!(
            !root().join(&script).exists() || all.iter().any(runs_it),
            "{script}"
        );
    }
}

#[test]
fn ci_runs_the_first_commands_of_the_readme() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let example = readme.split("```").nth(1).unwrap();
    let lines: Vec<_> = example
        .lines()
        .filter_map(|line| line.strip_prefix("cargo"))
        .collect();
    let mut stage = commands("ci readme");
    stage.retain(|command| command.starts_with("cargo"));

    assert_eq!(lines.len(), stage.len());
    for (line, command) in lines.iter().zip(stage) {
        let arguments = line.split('#').next().unwrap().trim_end();
        assert!(
            command
                .trim_end_matches(" --no-fail-fast")
                .ends_with(arguments),
            "{line}"
        );
    }
}

#[test]
fn the_ci_script_installs_what_ci_requires() {
    let script = fs::read_to_string(root().join(".ci/run")).unwrap();

    // The script adds packages for each larger run.
    for (task, end_of_packages) in [
        ("ci --quick", "!= --quick"),
        ("ci", "= --release"),
        ("ci --release", "missing="),
    ] {
        let (installed, _) = script.split_once(end_of_packages).unwrap();
        for requirement in parse(task).unwrap().required() {
            if let SystemRequirement::Debian(program, packages) = requirement {
                let entry = format!("[{program}]={packages}");
                assert!(
                    installed.replace('"', "").contains(&entry),
                    "{task}: {entry}"
                );
            }
        }
    }
}

#[test]
fn the_quick_run_is_a_part_of_ci_without_root() {
    let (quick, full) = (commands("ci --quick"), commands("ci"));
    assert!(
        quick.starts_with(&commands("check")) && quick.last().unwrap().contains(" test"),
        "{quick:?}"
    );
    assert!(quick.iter().all(|command| full.contains(command)));
    assert!(!parse("ci --quick").unwrap().required().contains(&ROOT));
}
