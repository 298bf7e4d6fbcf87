#!/usr/bin/env bash
# Installs Lexicon in the virtual environment target/lexicon, for config/dns-hook.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

download() {
  python3 -m venv "$1"
  "$1/bin/pip" install --quiet --disable-pip-version-check 'dns-lexicon~=3.28.0'
  ln -s bin/lexicon "$1/lexicon"
}
tool lexicon "$(cat build.sh; python3 --version)" download
