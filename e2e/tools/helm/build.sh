#!/usr/bin/env bash
# Builds Helm in target/helm, for tests of the chart. Requires Go 1.27.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

build() { go_lean build -p 2 -o "$1/" helm.sh/helm/v4/cmd/helm; }
tool helm "$(cat build.sh go.mod go.sum)" build
