//! Measurements.

use std::env;

use crate::menu::Menu;
use crate::names_in;
use crate::plan::Plan;
use crate::requirements::{
    APT, CONTROL_PLANE, GO, IP, OPENSSL, PYTHON, READELF, ROOT, SystemRequirement, VALGRIND,
};
use crate::step::Step;

const MICROMAMBA: SystemRequirement =
    SystemRequirement::Other("micromamba", "see https://mamba.readthedocs.io");

pub fn menu() -> Menu {
    let (build, program) = gateway();
    let python = Plan::requiring(&[PYTHON]);
    let harness = |script| {
        let measure = Step::new(script).env("BENCH_PORTCULLIS", &program);
        python
            .clone()
            .then(build.clone())
            .line("bench/setup.sh")
            .step(measure)
    };
    let in_a_cluster = |script| {
        Plan::requiring(&[PYTHON, OPENSSL])
            .tools(&[CONTROL_PLANE])
            .then(build.clone())
            .step(Step::new(script).env("BENCH_PORTCULLIS", &program))
    };
    let growth = Plan::requiring(&[OPENSSL])
        .tools(&[CONTROL_PLANE])
        .then(harness("bench/growth.py"));
    let distance = Plan::requiring(&[ROOT, PYTHON, GO, IP, OPENSSL])
        .then(build.clone())
        .step(Step::new("bench/distance.py").env("BENCH_PORTCULLIS", &program));
    let soak = Step::new("bench/soak/run.sh").args(&[&program]);
    let soak = Plan::requiring(&[GO, IP]).then(build.clone()).step(soak);
    let peers = Plan::requiring(&[ROOT, APT, MICROMAMBA]).line("bench/setup.sh peers");

    let menu = Menu::new("bench NAME [ARGUMENT…]")
        .choice_with_args(
            "compare",
            "CPU time per operation, beside other servers",
            harness("bench/run.py"),
        )
        .choice_with_args(
            "table",
            "the same for the programs of the image and of cargo install",
            python.clone().line("bench/table.sh"),
        )
        .choice("install-peers", "install those servers", peers)
        .choice_with_args(
            "report",
            "the table of an earlier comparison",
            python.clone().line("bench/report.py"),
        )
        .choice_with_args(
            "distance",
            "waiting times at a round trip of 100 ms, beside other servers",
            distance,
        )
        .choice_with_args(
            "growth",
            "costs of large inputs and of many hosts, with limits",
            growth,
        )
        .choice(
            "instructions",
            "instructions per request and handshake, with limits",
            instructions(),
        )
        .choice(
            "sharing",
            "fails if a plain request writes memory that workers share",
            super::e2e::debug_build().then(sharing()),
        )
        .choice_with_args(
            "grants",
            "1,000 namespaces that grant their Secrets",
            in_a_cluster("bench/grants.py"),
        )
        .choice_with_args(
            "mesh",
            "the xDS server with 10,000 pods on 200 nodes, with limits",
            in_a_cluster("bench/mesh.py"),
        )
        .choice_with_args(
            "soak",
            "all kinds of overload at once, under a memory limit",
            soak,
        )
        .choice(
            "micro",
            "all microbenchmarks",
            Plan::of("cargo bench -p portcullis --bench *").tools(&[CONTROL_PLANE]),
        );
    names_in("bench/micro").iter().fold(menu, |menu, name| {
        let tools: &[_] = if name == "cluster" {
            &[CONTROL_PLANE]
        } else {
            &[]
        };
        menu.choice_with_args(
            name,
            "one microbenchmark",
            Plan::of(&format!("cargo bench -p portcullis --bench {name} --")).tools(tools),
        )
    })
}

pub fn instructions() -> Plan {
    Plan::requiring(&[GO, VALGRIND]).line("bench/instructions/run.sh")
}

pub fn sharing() -> Plan {
    Plan::requiring(&[PYTHON, READELF]).line("bench/shared_writes.py")
}

/// Returns the build and the path of the program to measure: `$BENCH_PORTCULLIS`, or else a release
/// build.
fn gateway() -> (Plan, String) {
    if let Ok(program) = env::var("BENCH_PORTCULLIS") {
        return (Plan::default(), program);
    }
    let target = crate::target_folder();
    (
        Plan::of("cargo build --release --locked --package portcullis"),
        format!("{target}/release/portcullis"),
    )
}
