#!/usr/bin/env bash
# Builds the conformance suite of the Gateway API and its echo server in target/gatewayapi.
# Go fetches the toolchain of go.mod from the module proxy if its own is older.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../tools/cache.sh

build() {
  export GOTOOLCHAIN=auto
  # Both programs mostly wait, so optimizing them only costs time.
  unoptimized='-gcflags=all=-N -l -dwarf=false'
  go_lean test "$unoptimized" -vet=off -c -o "$1/suite" .
  go_lean build "$unoptimized" -o "$1/" sigs.k8s.io/gateway-api-conformance-images/echo-basic
}
tool gatewayapi "$(cat build.sh ./*.go go.mod go.sum)" build
