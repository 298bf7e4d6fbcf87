#!/usr/bin/env bash
# Builds oauth2-proxy in target/oauth2-proxy, for the test of external authentication. Requires Go 1.27.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

module=github.com/oauth2-proxy/oauth2-proxy/v7 version=v7.15.6
build() { GOBIN=$1 go_lean install "$module@$version"; }
tool oauth2-proxy "$(cat build.sh)" build
