#!/usr/bin/env bash
# Builds the gateway with --release, counts its instructions for a request and a handshake, and exits with 1 if a count
# is above its limit. The limits are in main.go. Needs Go and valgrind.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo build --release --locked
program=$(realpath "${CARGO_TARGET_DIR:-target}/release/portcullis")
go run -C bench/instructions . -program "$program"
