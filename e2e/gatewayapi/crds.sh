#!/usr/bin/env bash
# Prints the CRDs of the Gateway API in the version of go.mod. Requires Go.
#
#   crds.sh standard|experimental | kubectl apply --server-side -f -
set -euo pipefail
cd "$(dirname "$0")"
export GOTOOLCHAIN=auto
go mod download sigs.k8s.io/gateway-api
for file in "$(go list -m -f '{{.Dir}}' sigs.k8s.io/gateway-api)/config/crd/$1"/gateway*.yaml; do
    printf -- '\n---\n'
    cat "$file"
done
