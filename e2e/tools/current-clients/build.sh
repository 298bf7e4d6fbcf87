#!/usr/bin/env bash
# Installs current releases of openssl and curl in target/current-clients, for .ci/fresh-machine. Requires micromamba.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

# Each has its own prefix, because curl can depend on an older OpenSSL.
download() {
  for package in openssl=4.0 curl=8.23; do
    program=${package%=*}
    micromamba create -qy -p "$1/$program-prefix" -c conda-forge "$package"
    ln -s "$program-prefix/bin/$program" "$1/$program"
  done
}
tool current-clients "$(cat build.sh)" download
