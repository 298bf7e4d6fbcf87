#!/usr/bin/env bash
# Builds the HTTP/2 conformance suite h2spec in target/h2spec. Requires Go 1.27.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

build() { go_lean build -o "$1/" tool; }
tool h2spec "$(cat build.sh go.mod go.sum)" build
