#!/usr/bin/env bash
# Process 1 of the control plane: starts it and three nodes, runs the command in its arguments, and exits.
#
#   host       addresses                  pods
#   control    10.99.0.1    fd00:99::1
#   client     10.99.0.2    fd00:99::2
#   nodeN      10.99.0.1N   fd00:99::1N   10.244.N.0/24   fd00:244:N::/64
set -euo pipefail
# shellcheck source=e2e/node/kubernetes.sh
source ../node/kubernetes.sh

numbers=(1 2 3)

# connect HOST LAST_PART_OF_ITS_ADDRESSES
connect() {
  # Duplicate address detection would delay each IPv6 address.
  nsenter --net="/run/netns/$1" tee /proc/sys/net/ipv6/conf/{all,default}/accept_dad <<<0 >/dev/null
  ip -n "$1" link set lo up
  ip -n "$1" link add eth0 type veth peer name "$1" netns switch
  ip -n switch link set "$1" master lan up
  ip -n "$1" link set eth0 up
  ip -n "$1" address add "10.99.0.$2/24" dev eth0
  ip -n "$1" address add "fd00:99::$2/64" dev eth0

  for other in "${numbers[@]}"; do
    [ "$1" != "node$other" ] || continue
    ip -n "$1" route add "10.244.$other.0/24" via "10.99.0.1$other"
    ip -n "$1" route add "fd00:244:$other::/64" via "fd00:99::1$other"
  done
}

# All hosts are on one switch, without a default route. Pods are routed, without an overlay.
create_network() {
  ip netns add switch
  ip -n switch link add lan up type bridge mcast_snooping 0
  ip netns attach control $$
  connect control 1
  ip netns add client
  connect client 2
  for number in "${numbers[@]}"; do
    ip netns add "node$number"
    connect "node$number" "1$number"
  done
}

# boot NUMBER: becomes that node, in its own cgroups and namespaces.
boot() {
  mounts=
  for parent in /sys/fs/cgroup/*; do
    cgroup=$parent/node$1
    mkdir "$cgroup"
    for file in cpuset.{cpus,mems}; do [ ! -e "$cgroup/$file" ] || cat "$parent/$file" >"$cgroup/$file"; done
    echo "$BASHPID" >"$cgroup/cgroup.procs"
    mounts+="${parent##*/} $cgroup"$'\n'
  done

  cd "$suite"
  CGROUPS=${mounts%$'\n'} exec nsenter --net="/run/netns/node$1" \
    unshare --cgroup --ipc --mount --pid --uts --mount-proc --kill-child --fork ./node.sh "$1"
}

hostname control
isolate_files
isolate_kernel
create_network
create_credentials "${numbers[@]/#/node}"
start_api_server 10.96.0.0/16,fd00:96::/112
for number in "${numbers[@]}"; do boot "$number" </dev/null & done
await_api_server
start_controllers
for number in "${numbers[@]}"; do await_node "node$number"; done
run_suite "$@"
