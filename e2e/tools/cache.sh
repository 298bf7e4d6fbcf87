#!/usr/bin/env bash
# The cache that all clones of a user share. Sourced by the scripts that build tools, and by .ci/run.
cache=$(realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}/portcullis")
target=$(realpath -m "${CARGO_TARGET_DIR:-$(dirname "${BASH_SOURCE[0]}")/../../target}")

# cached NAME VERSION COMMAND…
#
# Sets $entry to the folder for this version, which is any text. If the folder is not complete, COMMAND gets it as its
# last argument and fills it. Removes the versions of NAME that were not used for 30 days.
cached() {
  entry=$cache/$1/$(sha256sum <<<"$2" | cut -c 1-16)
  mkdir -p "$cache/$1"
  (
    flock 9
    if [ ! -e "$entry/.complete" ]; then
      echo "preparing $1 in $entry …" >&2
      rm -rf "$entry"
      mkdir "$entry"
      "${@:3}" "$entry" 9<&-
    fi
    touch "$entry/.complete" "$entry"
    find "$cache/$1" -mindepth 1 -maxdepth 1 -mtime +30 -exec rm -rf {} +
  ) 9>"$cache/$1.lock"
}

# tool NAME VERSION COMMAND…
#
# The same, and links target/NAME to the folder, where tests find it. Prefers the program NAME in $PREBUILT_TOOLS.
tool() {
  if [ -x "${PREBUILT_TOOLS:-/nonexistent}/$1" ]; then entry=$PREBUILT_TOOLS; else cached "$@"; fi
  mkdir -p "$target"
  [ -L "$target/$1" ] || rm -rf "${target:?}/$1"
  ln -sfn "$entry" "$target/$1"
}

# go_lean COMMAND ARGUMENT…
#
# Runs a build command of Go without debug information, and with fewer garbage collections in the compiler.
go_lean() {
  CGO_ENABLED=0 GOGC=400 GOMEMLIMIT=3GiB go "$1" -trimpath -gcflags=all=-dwarf=false -ldflags '-s -w' "${@:2}"
}
