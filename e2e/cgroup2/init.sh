#!/bin/busybox sh
# shellcheck shell=dash
# The first process of the virtual machine of run.sh. Its last line is the verdict.
set -eu

/bin/busybox --install -s /bin
export PATH=/bin
trap 'reboot -f' EXIT

cgroups=/sys/fs/cgroup
mount -t devtmpfs dev /dev
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 cgroup2 $cgroups
ip link set lo up

# Only the cgroup may limit the load, not open files or the kernel's pages for TCP.
ulimit -n 524288
echo 524288 524288 524288 >/proc/sys/net/ipv4/tcp_mem

# The clients and the gateway get equal shares of the processor, like two pods with the same CPU request.
echo +memory +cpu >$cgroups/cgroup.subtree_control
mkdir $cgroups/clients
echo $$ >$cgroups/clients/cgroup.procs

# Runs the soak with the gateway in the new cgroup $1. Further arguments are flags.
soak_in() {
  local cgroup="$cgroups/$1"
  shift
  mkdir "$cgroup"
  echo 256M >"$cgroup/memory.max"
  # As in Kubernetes, an OOM kill ends all processes.
  echo 1 >"$cgroup/memory.oom.group"
  xargs -0 soak -cgroup "$cgroup" "$@" </soak-flags
}

echo "cgroup2: the gateway must find its limit, and survive"
if ! soak_in gateway; then
  tail -n 20 /tmp/soak-*/log
  # After an OOM kill, the kernel's report says what held the memory.
  dmesg | grep -E '(anon|kernel|sock|shmem) [0-9]+$' || true
  exit 1
fi
# The soak competes for the processor, and misses short peaks.
echo "cgroup2: the kernel counted a peak of $(($(cat $cgroups/gateway/memory.peak) >> 20)) MiB"

# Surviving proves nothing if the load is harmless, as it could be on a slow processor.
echo "cgroup2: the same load must kill a gateway that assumes a far higher limit"
soak_in control -control

echo "cgroup2: passed"
# The serial port needs a moment for that line.
sleep 1
