#!/usr/bin/env bash
# The table of docs/performance.md: the program of the image, the other two builds, and all peers.
set -euo pipefail
cd "$(dirname "$0")/.."
BENCH_PORTCULLIS=$(.ci/build-static)
BENCH_PGO=$(.ci/build-pgo)
cargo build --release --locked --package portcullis
export BENCH_PORTCULLIS BENCH_PGO BENCH_RELEASE=${CARGO_TARGET_DIR:-target}/release/portcullis
exec bench/run.py --targets portcullis,release,pgo,peers --slow-rounds 5 "$@"
