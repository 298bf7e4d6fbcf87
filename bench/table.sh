#!/usr/bin/env bash
# The run that publish.py takes: the image's binary, a `cargo install` build, and all peers.
# BENCH_PORTCULLIS and BENCH_RELEASE name programs that are already built.
set -euo pipefail
cd "$(dirname "$0")/.."
[ -n "${BENCH_PORTCULLIS:-}" ] || BENCH_PORTCULLIS=$(.ci/build-pgo)
[ -n "${BENCH_RELEASE:-}" ] || cargo build --release --locked --package portcullis
export BENCH_PORTCULLIS BENCH_RELEASE=${BENCH_RELEASE:-${CARGO_TARGET_DIR:-target}/release/portcullis}
exec bench/run.py --targets portcullis,release,peers --slow-rounds 5 "$@"
