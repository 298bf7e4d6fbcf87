#!/usr/bin/env bash
# Builds the gateway with the profile `instructions`, counts its instructions for a request and a handshake, and exits
# with 1 if a count is above its limit. The limits are in main.go. Requires Go and valgrind.
set -euo pipefail
cd "$(dirname "$0")/../.."
cargo build --locked --package portcullis --profile instructions
program=$(realpath "${CARGO_TARGET_DIR:-target}/instructions/portcullis")
go run -C bench/instructions . -program "$program"
