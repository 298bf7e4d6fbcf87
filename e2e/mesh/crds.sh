#!/usr/bin/env bash
# Prints the CRDs of Istio. Requires Go.
#
#   crds.sh | kubectl apply --server-side -f -
set -euo pipefail
module=istio.io/api@v1.32.2
cd "$(dirname "$0")"
go mod download "$module"
cat "$(go env GOMODCACHE)/$module/kubernetes/customresourcedefinitions.gen.yaml"
