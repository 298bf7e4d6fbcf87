#!/usr/bin/env bash
# Builds the previous release from the repository's history, in target/previous-release.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

commit=b0e855ee2ac68c52d78606bf363bdb136864e970 # 0.7.0

build() {
  local source=$1/source
  mkdir "$source"
  git -C ../../.. archive "$commit" | tar -x -C "$source"
  (cd "$source" && CARGO_TARGET_DIR=$source/target cargo build --locked --quiet)
  mv "$source/target/debug/portcullis" "$1/previous-release"
  rm -r "$source"
}
tool previous-release "$commit" build
