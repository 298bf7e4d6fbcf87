#!/usr/bin/env bash
# Installs the programs of e2e/node in target/kubernetes-node. Requires micromamba, Go and Debian 12 or later.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

# The oldest release that the manual names.
kubernetes=1.30

from_conda_forge() {
  micromamba create -qy -p "$1/prefix" -c conda-forge "kubernetes-server=$kubernetes" "kubernetes-client=$kubernetes" \
    etcd=3.4 coredns=1.8
  for program in coredns etcd kube-{apiserver,controller-manager,proxy,scheduler} kubectl kubelet; do
    ln -s "$(realpath -e "$1/prefix/bin/$program")" "$1/bin/$program"
  done
}

from_debian() {
  state=$(mktemp -d)
  trap 'rm -rf "$state"' EXIT
  mkdir -p "$state"/{lists,archives}/partial
  touch "$state/status"

  # With a state of its own, apt leaves the system unchanged and starts no service.
  apt=(apt-get -qq -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state"
    -o "APT::Sandbox::User=$(id -un)")
  "${apt[@]}" update --error-on=any
  (cd "$state" && "${apt[@]}" download busybox-static containerd containernetworking-plugins runc)
  for package in "$state"/*.deb; do dpkg-deb --extract "$package" "$1/debian"; done
  for program in busybox containerd containerd-shim-runc-v2 ctr runc; do
    ln -s "$(realpath -e "$(find "$1/debian" -path "*bin/$program" -print -quit)")" "$1/bin/$program"
  done
  ln -s "$1/debian/usr/lib/cni" "$1/cni"
}

download() {
  mkdir "$1/bin"
  from_conda_forge "$1"
  from_debian "$1"
  (cd shop && go_lean build -buildvcs=false -o "$1/bin/" .)
  ../../gatewayapi/crds.sh standard >"$1/gateway-api.yaml"
}
# Not `node`, which $PREBUILT_TOOLS may have as Node.js.
tool kubernetes-node "$(cat build.sh shop/* ../../gatewayapi/go.mod /etc/debian_version)" download
