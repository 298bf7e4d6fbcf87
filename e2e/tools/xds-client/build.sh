#!/usr/bin/env bash
# Installs gRPC and Envoy's messages in the virtual environment target/xds-client, for e2e/xds.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

download() {
  python3 -m venv "$1"
  "$1/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: -r requirements.txt
  # Through a link in this folder, Python would not find its environment.
  printf '#!/bin/sh\nexec "%s" -B "$@"\n' "$1/bin/python" | install /dev/stdin "$1/xds-client"
}
tool xds-client "$(cat build.sh requirements.txt; python3 --version)" download
