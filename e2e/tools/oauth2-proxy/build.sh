#!/usr/bin/env bash
# Builds oauth2-proxy in target/oauth2-proxy, for the test of external authentication. Requires Go 1.26.
set -euo pipefail
cd "$(dirname "$0")/../../.."
module=github.com/oauth2-proxy/oauth2-proxy/v7 version=v7.15.6
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}/oauth2-proxy")
if [ -x "${PREBUILT_TOOLS:-/nonexistent}/oauth2-proxy" ]; then
    mkdir -p "$folder"
    exec ln -sfn "$PREBUILT_TOOLS/oauth2-proxy" "$folder/oauth2-proxy"
fi
# `go install` queries the module proxy even if the program is up to date.
built=$(go version -m "$folder/oauth2-proxy" 2>/dev/null | awk '$1 == "mod" {print $3}') || true
[ "$built" = "$version" ] || GOBIN=$folder CGO_ENABLED=0 go install -trimpath -ldflags "-s -w" "$module@$version"
