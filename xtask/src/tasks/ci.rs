//! The checks for each change, and the slower ones before a release. Both are lists of stages that
//! can also run alone.

use super::{bench, check, e2e, test};
use crate::menu::{Menu, Usage};
use crate::plan::Plan;
use crate::requirements::{APT, CURL, CXX, GO, IP, PODMAN, PYTHON, QEMU, QEMU_ARM64, ROOT};
use crate::step::Step;

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CARGO_TEST: &str = "test --no-fail-fast";

pub fn plan(arguments: &[&str]) -> Result<Plan, Usage> {
    match arguments {
        [] => Ok(for_each_change().all()),
        ["--quick"] => Ok(check::menu()
            .all()
            .then(test::on_a_fresh_machine(&[CARGO_TEST]))),
        ["--release"] => Ok(before_a_release().all()),
        ["--release", stage @ ..] => before_a_release().select(stage),
        stage => for_each_change().select(stage),
    }
}

/// Returns the stages that every change must pass.
fn for_each_change() -> Menu {
    let readme = test::on_a_fresh_machine(&["run -- demo --duration 20", CARGO_TEST]);
    let shipped_forms = e2e::debug_build()
        .early()
        .then(bench::sharing())
        .then(e2e::manual())
        .then(e2e::image())
        .then(e2e::package());

    // The `early` steps run while the tools are built. The others mostly wait, so the linters run
    // alongside them. Cargo locks its folder while it compiles, so all other compilation is early.
    Menu::new("ci [--quick | STAGE | --release [STAGE]]")
        .choice(
            "lint",
            "the format and all linters",
            check::menu().all().in_background(),
        )
        .choice("readme", "the two commands of the README", readme.early())
        .choice(
            "ignored",
            "the tests that require other programs",
            test::ignored_for_each_change(),
        )
        .choice(
            "shipped",
            "shared writes, manual, image and package, with the debug program",
            shipped_forms,
        )
}

/// Returns the stages to run before a release. The stages after `build` test what it has left in
/// podman and in `target/release-files`.
fn before_a_release() -> Menu {
    let image = format!("localhost/portcullis:{VERSION}-amd64");
    let files = format!("{}/release-files", crate::target_folder());
    let package = format!("{files}/portcullis_{VERSION}_amd64.deb");

    let arm64 = Plan::requiring(&[ROOT, PODMAN, QEMU_ARM64, IP, CURL, PYTHON]).line(&format!(
        "e2e/image/arm64.sh localhost/portcullis:{VERSION}-arm64"
    ));

    let unpacked = format!("{}/release-unpacked", crate::target_folder());

    // These suites take the program as an argument, so it is extracted from the release package.
    let with_program = |script| {
        Plan::default()
            .step(Step::new("dpkg-deb --extract").args(&[&package, &unpacked]))
            .step(Step::new(script).args(&[&format!("{unpacked}/usr/bin/portcullis")]))
    };
    let soak = Plan::requiring(&[GO, IP]).then(with_program("bench/soak/run.sh"));
    let cgroup2 = Plan::requiring(&[APT, GO, QEMU]).then(with_program("e2e/cgroup2/run.sh"));

    Menu::new("ci --release [STAGE]")
        .choice(
            "slow",
            "real clients, the fuzz seeds and the slowest scenarios",
            test::slow(),
        )
        .choice(
            "thorough",
            "the slowest properties with more cases",
            test::thorough(),
        )
        .choice(
            "upgrade",
            "upgrades from the previous release",
            test::upgrade(),
        )
        .choice(
            "newest",
            "the cluster suite with the newest Kubernetes",
            test::on_newest_kubernetes().args(&["--test-threads=3"]),
        )
        .choice(
            "publishing",
            "making a release, and publishing it to a local registry",
            e2e::debug_build().then(e2e::release()),
        )
        .choice(
            "apps",
            "real applications with their clients",
            e2e::debug_build().then(e2e::apps()),
        )
        .choice(
            "gatewayapi",
            "the conformance suite",
            e2e::debug_build().then(e2e::gateway_api()),
        )
        .choice(
            "grpcweb",
            "gRPC-Web with Connect's conformance suite and in Chromium",
            e2e::debug_build().then(e2e::grpc_web()),
        )
        .choice(
            "instructions",
            "the limits on instruction counts",
            bench::instructions(),
        )
        .choice(
            "fuzz",
            "each parser for 20 seconds",
            Plan::requiring(&[CXX]).line("fuzz/run.sh 20"),
        )
        .choice(
            "build",
            "the release, with its images",
            super::release::with_images(),
        )
        .choice(
            "image",
            "its image in podman and Compose",
            e2e::image().env("IMAGE", &image),
        )
        .choice("arm64", "its image for arm64, under emulation", arm64)
        .choice(
            "node",
            "its image on a Kubernetes node",
            e2e::node().env("IMAGE", &image),
        )
        .choice(
            "multinode",
            "its image on three dual-stack nodes",
            e2e::multinode().env("IMAGE", &image),
        )
        .choice(
            "package",
            "its package under systemd",
            e2e::package().env("PACKAGE", &package),
        )
        .choice("soak", "its program under all kinds of overload", soak)
        .choice(
            "cgroup2",
            "the same under a memory limit of cgroup v2",
            cgroup2,
        )
}
