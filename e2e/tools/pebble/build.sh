#!/usr/bin/env bash
# Builds the ACME test server Pebble and its DNS server in target/pebble. Requires Go 1.27.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

build() { go_lean build -o "$1/" tool; }
tool pebble "$(cat build.sh go.mod go.sum)" build
