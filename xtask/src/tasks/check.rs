//! Formatting checks and linters, the fastest first.

use crate::menu::Menu;
use crate::plan::Plan;
use crate::requirements::{
    CARGO_DENY, CXX, GIT, GO, JAVA, MICROMAMBA, NODE, NPM, PYTHON, SHELLCHECK,
};
use crate::step::Step;

/// Returns the choices for `cargo xtask check`.
pub fn menu() -> Menu {
    // `--workspace` enables the same dependency features as the `clippy` choice, so Cargo does not
    // check the dependencies a second time.
    let rustdoc = Step::new("cargo doc --locked --workspace --no-deps --lib")
        .env("RUSTDOCFLAGS", "-Dwarnings");

    Menu::new("check [NAME]")
        .choice(
            "format",
            "rustfmt",
            Plan::of("cargo fmt --all --check").early(),
        )
        .choice(
            "shell",
            "all shell scripts",
            Plan::requiring(&[GIT, SHELLCHECK]).line(".ci/lint-shell"),
        )
        .choice(
            "workflows",
            "the GitHub workflows",
            Plan::requiring(&[MICROMAMBA]).line(".ci/lint-workflows"),
        )
        .choice(
            "dependencies",
            "licenses, bans and sources in deny.toml",
            Plan::requiring(&[CARGO_DENY]).line("cargo deny --locked check bans licenses sources"),
        )
        .choice(
            "manual",
            "the links of the built site",
            super::build::manual(),
        )
        .choice(
            "page",
            "the admin page and its tests",
            // This replaces the Node modules, so it cannot run alongside the page's tests.
            Plan::requiring(&[NODE, NPM])
                .line("tests/page/lint.sh")
                .early(),
        )
        .choice(
            "protobuf",
            "the generated code of the CSR service",
            super::generate::protobuf().args(&["--", "--check"]),
        )
        .choice(
            "clippy",
            "all targets of the workspace",
            Plan::requiring(&[CXX])
                .line("cargo clippy --locked --workspace --all-targets -- -D warnings"),
        )
        .choice(
            "rustdoc",
            "links and markup in doc comments",
            Plan::requiring(&[CXX]).step(rustdoc),
        )
        .choice(
            "clients",
            "test programs in Go, Python, JavaScript and Java",
            Plan::requiring(&[GO, PYTHON, NODE, NPM, JAVA]).line("tests/clients/lint.sh"),
        )
        .choice(
            "apps",
            "the suite of real applications",
            Plan::requiring(&[PYTHON]).line("e2e/apps/lint.sh"),
        )
        .choice(
            "grpcweb",
            "the suite of gRPC-Web",
            Plan::requiring(&[NODE, NPM]).line("e2e/grpcweb/lint.sh"),
        )
        .choice(
            "node",
            "the suite on a Kubernetes node",
            Plan::requiring(&[GO, PYTHON]).line("e2e/node/lint.sh"),
        )
        .choice(
            "xds",
            "the client that judges the xDS server",
            Plan::requiring(&[PYTHON]).line("e2e/xds/lint.sh"),
        )
        .choice(
            "shipped",
            "the release command, its suite, and that of the package",
            Plan::requiring(&[GO, PYTHON]).line("e2e/release/lint.sh"),
        )
        .choice(
            "bench",
            "the benchmark harness",
            Plan::requiring(&[PYTHON]).line("bench/lint.sh"),
        )
}
