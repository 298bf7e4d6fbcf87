#!/usr/bin/env bash
# Builds the conformance suite of the Gateway API and its echo server into bin/.
# Go fetches the toolchain of go.mod from the module proxy if its own is older.
set -euo pipefail
cd "$(dirname "$0")"
export GOTOOLCHAIN=auto
# Both programs mostly wait, so optimizing them only costs time.
flags=(-gcflags='all=-N -l -dwarf=false' -ldflags=-w)
go test "${flags[@]}" -vet=off -c -o bin/suite .
go build "${flags[@]}" -o bin/echo-basic sigs.k8s.io/gateway-api-conformance-images/echo-basic
