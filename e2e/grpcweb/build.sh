#!/usr/bin/env bash
# Builds Connect's conformance suite and its gRPC server in target/grpcweb, and copies their message definitions.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../tools/cache.sh

build() {
  go_lean build -o "$1/" tool
  cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' connectrpc.com/conformance)/proto" "$1/"
}
tool grpcweb "$(cat build.sh go.mod go.sum)" build
