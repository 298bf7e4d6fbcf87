#!/usr/bin/env bash
# Unpacks nginx of Debian testing with three modules in target/nginx, for tests/oracle. Requires Debian 12 or later, whose
# own nginx may be too old: before 1.23, variables hold only the first of several fields with one name.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

unpack() {
  folder=$1
  # shellcheck disable=SC2016
  mirror=$(apt-get indextargets --no-release-info --format '$(SITE)' | awk '/\/debian$/ && !found++')
  state=$(mktemp -d)
  trap 'rm -rf "$state"' EXIT
  mkdir -p "$state"/{lists,archives}/partial
  touch "$state/status"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${mirror:-http://deb.debian.org/debian} testing main" \
    >"$state/sources.list"

  # With a state of its own, apt downloads all dependencies and leaves the system unchanged.
  apt=(apt-get -qq -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state"
    -o "Dir::Etc::SourceList=$state/sources.list" -o Dir::Etc::SourceParts=- -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update --error-on=any
  "${apt[@]}" install --download-only --no-install-recommends nginx libnginx-mod-http-{geoip2,headers-more-filter,set-misc}
  for package in "$state"/archives/*.deb; do dpkg-deb --extract "$package" "$folder"; done

  # With its own loader and libraries, the program needs no chroot.
  libraries=$(dirname "$folder"/usr/lib/*-linux-gnu/libc.so.6)
  printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s" "$@"\n' \
    "$libraries"/ld-linux*.so.* "$libraries" "$folder/usr/sbin/nginx" >"$folder/nginx"
  chmod +x "$folder/nginx"
}
# Debian testing has no fixed version, so the copy is renewed each month.
tool nginx "$(cat build.sh; date +%Y-%m)" unpack
"$entry/nginx" -v
