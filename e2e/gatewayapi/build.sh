#!/usr/bin/env bash
# Builds the conformance suite of the Gateway API and its echo server into bin/.
# Go fetches the toolchain of go.mod from the module proxy if its own is older.
set -euo pipefail
cd "$(dirname "$0")"
export GOTOOLCHAIN=auto
go test -c -o bin/suite .
go build -o bin/echo-basic sigs.k8s.io/gateway-api-conformance-images/echo-basic
