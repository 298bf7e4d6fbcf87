#!/usr/bin/env bash
# Checks, runs and describes the program of an architecture. The folder $work/ARCH has it as `portcullis`, its
# symbols as `portcullis.debug`, and the version and copyright file of its C library in `glibc`.
# shellcheck disable=SC2154 # .ci/release sets the shared variables.

declare -A machines=([amd64]=x86_64 [arm64]=aarch64)
native=$(dpkg --print-architecture)

check_architecture() {
  local arch=$1
  [ -n "${machines[$arch]:-}" ] || fail "unknown architecture $arch: use amd64 or arm64"
  [ "$arch" = "$native" ] || require "qemu-${machines[$arch]}-static"
}

# A program without an image is taken to be linked on this machine.
use_local_program() {
  local glibc=$work/$native/glibc
  mkdir -p "$glibc"
  .ci/build-stripped "$1" "$native" "$work/$native/portcullis" "$work/$native/portcullis.debug"
  dpkg-query --show --showformat '${Version}' "libc6:$native" >"$glibc/version"
  ln -s /usr/share/doc/libc6/copyright "$glibc"
}

run_program() {
  local arch=$1
  if [ "$arch" = "$native" ]; then
    "$work/$arch/portcullis" "${@:2}"
  else
    "qemu-${machines[$arch]}-static" "$work/$arch/portcullis" "${@:2}"
  fi
}

check_program_version() {
  local arch=$1 found
  found=$(run_program "$arch" --version | cut -d ' ' -f 2)
  if [ "$found" != "$version" ]; then
    fail "the program for $arch has version $found, but Cargo.toml has $version: build it again"
  fi
}

pack_symbols() {
  local arch=$1
  if [ -e "$work/$arch/portcullis.debug" ]; then
    gzip --fast --no-name <"$work/$arch/portcullis.debug" >"$(file_for "$arch" debug.gz)"
  fi
}

write_sbom_and_licenses() {
  local arch=$1
  python3 -B .ci/release-parts/sbom.py \
    --program "$work/$arch/portcullis" --version "$version" \
    --target "${machines[$arch]}-unknown-linux-gnu" --glibc "$work/$arch/glibc" \
    --sbom "$(file_for "$arch" cdx.json)" --licenses "$(file_for "$arch" licenses.txt)"
}
