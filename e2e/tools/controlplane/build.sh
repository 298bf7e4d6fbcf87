#!/usr/bin/env bash
# Installs the control plane for tests in target/controlplane/bin: etcd, kube-apiserver, kube-controller-manager and
# kubectl. Requires micromamba. build-newest.sh compiles a later release than conda-forge has.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

kubernetes=1.34.3

download() {
  micromamba create -qy -p "$1/prefix" -c conda-forge kubernetes-{server,client}="$kubernetes" etcd=3.4
  mkdir "$1/bin"
  ln -s "$1"/prefix/bin/{etcd,kube-apiserver,kube-controller-manager,kubectl} "$1/bin"
}
tool controlplane "$(cat build.sh)" download
echo "$entry/bin"
