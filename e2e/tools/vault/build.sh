#!/usr/bin/env bash
# Installs Vault in target/vault, as a second ACME CA. Requires micromamba, because `go install` cannot build Vault.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

download() {
  micromamba create -qy -p "$1/prefix" -c conda-forge vault=2.0
  ln -s prefix/bin/vault "$1/vault"
}
tool vault "$(cat build.sh)" download
