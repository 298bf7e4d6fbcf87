#!/usr/bin/env bash
# Installs the applications and clients of e2e/apps in target/apps/bin. Requires micromamba and Debian 12 or later.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

from_conda_forge_and_pypi() {
  micromamba create -qy -p "$1/prefix" -c conda-forge python=3.15 pip postgresql=18 seaweedfs=4.18
  "$1/prefix/bin/python" -m pip install --quiet --disable-pip-version-check --root-user-action ignore \
    --only-binary :all: -r requirements.txt
  for program in gunicorn initdb postgres psql python weed wsgidav; do
    ln -s "$1/prefix/bin/$program" "$1/bin"
  done

  # uWSGI embeds Python, and conda-forge has no build for a later one. It runs only e2e/apps/website.py.
  micromamba create -qy -p "$1/uwsgi-prefix" -c conda-forge python=3.13 uwsgi=2.0.31
  ln -s "$1/uwsgi-prefix/bin/uwsgi" "$1/bin"
}

from_debian() {
  state=$(mktemp -d)
  trap 'rm -rf "$state"' EXIT
  mkdir -p "$state"/{lists,archives}/partial
  touch "$state/status"

  # With a state of its own, apt downloads all dependencies, leaves the system unchanged and starts no service.
  apt=(apt-get -qq -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state"
    -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update --error-on=any
  "${apt[@]}" install --download-only --no-install-recommends docker-registry litmus mosquitto{,-clients} skopeo \
    libtomcat10{,-embed}-java
  root=$1/debian
  for package in "$state"/archives/*.deb; do dpkg-deb --extract "$package" "$root"; done

  # With their own loader and libraries, the programs need no chroot.
  loader=$(find "$root" -name 'ld-linux*.so.*' -type f -print -quit)
  libraries=$(find "$root" -path '*/lib/*-linux-gnu' -prune -printf '%p:')
  wrap() { printf '#!/bin/sh\nexec "%s" --library-path "%s" "%s" "$@"\n' "$loader" "${libraries%:}" "$1" | install /dev/stdin "$2"; }
  for program in bin/{docker-registry,mosquitto_pub,mosquitto_sub,skopeo} sbin/mosquitto; do
    wrap "$root/usr/$program" "$1/bin/${program#*/}"
  done
  for suite in "$root"/usr/libexec/litmus/*; do wrap "$suite" "$1/bin/litmus-${suite##*/}"; done
}

download() {
  mkdir "$1/bin"
  from_conda_forge_and_pypi "$1"
  from_debian "$1"
}
tool apps "$(cat build.sh requirements.txt /etc/debian_version)" download
