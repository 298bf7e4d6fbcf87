#!/usr/bin/env bash
# Checks format, types and lints of the benchmark, and that the published chart and tables match their data. Shares its
# linters with tests/clients/lint.sh.
set -euo pipefail
cd "$(dirname "$0")"
target=${CARGO_TARGET_DIR:-$PWD/../target}
tools=$target/tmp/clients/lint

[ -d "$tools/python" ] || python3 -m venv "$tools/python"
"$tools/python/bin/pip" install --quiet --disable-pip-version-check \
  -r ../tests/clients/python/requirements.txt -r ../tests/clients/python/lint-requirements.txt
# The harness also trains the image, with the Python of its Debian base.
"$tools/python/bin/ruff" check --no-cache --line-length 120 --target-version py311 .
"$tools/python/bin/ruff" format --no-cache --line-length 120 --check .
"$tools/python/bin/mypy" --strict --cache-dir "$tools/mypy" .
"$tools/python/bin/python" publish.py --check

rustfmt --check --edition 2024 {loadgen,pingora}/src/main.rs
# With the versions of the main Cargo.lock, this reuses the build of AWS-LC. Pingora would take minutes.
cargo clippy --locked --manifest-path loadgen/Cargo.toml --target-dir "$target" -- -D warnings
