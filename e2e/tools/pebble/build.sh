#!/usr/bin/env bash
# Builds the ACME test server Pebble and its DNS server in target/pebble. Requires Go 1.26.
set -euo pipefail
cd "$(dirname "$0")"
target="${CARGO_TARGET_DIR:-$PWD/../../../target}/pebble"
mkdir -p "$target"
CGO_ENABLED=0 go build -trimpath -ldflags "-s -w" -o "$target/" tool
