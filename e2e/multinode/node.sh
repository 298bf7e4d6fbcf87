#!/usr/bin/env bash
# Process 1 of the node with the number in its argument. Started by init.sh, which lists the addresses.
set -euo pipefail
# shellcheck source=e2e/node/kubernetes.sh
source ../node/kubernetes.sh

number=$1

# The node shares only $state with the other hosts. They can read its logs in /var/log/nodeN.
separate_files() {
  mkdir "/var/log/node$number"
  mount --bind "/var/log/node$number" /var/log
  mount -t tmpfs -o mode=755 tmpfs /var/lib

  mount --mkdir --bind $state /var/lib/shared
  mount -t tmpfs -o mode=755 tmpfs /run
  mount --mkdir --move /var/lib/shared $state
  mount -t tmpfs tmpfs $state/cni
  cd $state
  replace_resolver
}

route_pods_and_services() {
  echo 1 >/proc/sys/net/ipv4/ip_forward
  echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
  ip route add 10.96.0.0/16 dev eth0
  ip route add fd00:96::/112 dev eth0
}

hostname "node$number"
separate_files
isolate_kernel
route_pods_and_services
start_runtime "10.244.$number.0/24" "fd00:244:$number::/64"
# The tests run on the control plane, which has no runtime to unpack the image.
[ "$number" != 1 ] || install_portcullis
await_api_server
start_node "10.99.0.1$number,fd00:99::1$number" 10.244.0.0/16,fd00:244::/32
wait
