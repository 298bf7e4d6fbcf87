#!/usr/bin/env bash
# Builds the control plane of the newest Kubernetes in target/controlplane-newest/bin, which KUBEBUILDER_ASSETS selects.
# Its programs are links to one file. The build takes six minutes and 3 GB.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

build() {
  version=$(awk '$1 == "k8s.io/kubernetes" {print $2}' go.mod)
  minor=${version#*.} minor=${minor%%.*}
  flags="-s -w"
  for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
    flags+=" -X $package.gitVersion=$version -X $package.gitMajor=1 -X $package.gitMinor=$minor"
  done
  go_lean build -p 2 -ldflags "$flags" -o "$1/kubelite" .
  mkdir "$1/bin"
  for name in etcd kube-apiserver kube-controller-manager kubectl; do
    ln -s ../kubelite "$1/bin/$name"
  done
}
tool controlplane-newest "$(cat build-newest.sh main.go go.mod go.sum)" build
echo "$entry/bin"
