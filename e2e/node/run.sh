#!/usr/bin/env bash
# Runs the chart as pods on a Kubernetes node of its own.
#
#   run.sh [ARGUMENT…]        arguments are passed to unittest, such as test_ca or -k cut_off
#   run.sh --exec COMMAND…    runs a command on the node instead, with kubectl and helm
#
# The pods run the image of the Containerfile, around the last `cargo build`. $IMAGE selects another image that podman
# has, and $HELM another Helm. The node has its own namespaces and keeps its files in memory, so its pods, mounts and
# firewall rules end with its process 1. This script removes its cgroups.
#
# $SUITE_FOLDER selects another folder with an init.sh and tests.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}")

if [ ! -e /sys/fs/cgroup/memory/tasks ]; then
  echo "The node requires cgroup v1, but /sys/fs/cgroup/memory is not such a hierarchy. Run the suite in a virtual" \
    "machine with Debian 12 and the kernel parameter systemd.unified_cgroup_hierarchy=0." >&2
  exit 1
fi
helm=$(realpath -e "$(command -v "${HELM:-$target/helm/helm}" || echo "${HELM:-$target/helm/helm}")")
tools=$(realpath -e "$target/kubernetes-node")
python=$(python3 -c 'import sys; print(sys.executable)')

work=$(mktemp -d)
cgroups=()
clean_up() {
  trap '' HUP INT TERM
  jobs -p | xargs -r kill -KILL 2>/dev/null || true
  wait 2>/dev/null
  rm -rf "$work"
  for _ in {1..600}; do
    remaining=()
    for cgroup in "${cgroups[@]}"; do [ ! -d "$cgroup" ] || remaining+=("$cgroup"); done
    [ "${#remaining[@]}" -gt 0 ] || return 0
    # A frozen process cannot exit. runc freezes a container while it updates it, and a test can freeze a node.
    find "${remaining[@]}" -name freezer.state -exec sh -c 'echo THAWED >"$1"' - {} \; 2>/dev/null || true
    find "${remaining[@]}" -depth -type d -delete 2>/dev/null || sleep 0.1
  done
  echo "cannot remove the cgroups ${remaining[*]}" >&2
  exit 1
}
trap clean_up EXIT
trap 'exit 130' HUP INT TERM

"$here/../image/save.sh" "$work/image.tar"

# Below the cgroups of the caller, so that its limits still apply.
mounts=
while IFS=: read -r _ name path; do
  name=${name#name=}
  name=${name:-unified}
  parent=/sys/fs/cgroup/$name${path%/}
  [ -d "/sys/fs/cgroup/$name" ] || continue
  cgroup=$(mktemp -d "$parent/portcullis-node-XXXXXX")
  cgroups+=("$cgroup")
  chmod 755 "$cgroup"
  mounts+="$name $cgroup"$'\n'
  case ,$name, in
    *,cpuset,*) for file in cpuset.{cpus,mems}; do cat "$parent/$file" >"$cgroup/$file"; done ;;
    # By default, the whole node would get the CPU time of one process on a busy machine.
    *,cpu,*) echo 8192 >"$cgroup/cpu.shares" ;;
  esac
done </proc/self/cgroup

if [ "${1:-}" = --exec ]; then command=("${@:2}"); else command=("$python" -B -m unittest --verbose "$@"); fi
cd "${SUITE_FOLDER:-$here}"
# In the background, because bash runs no trap while it waits for a foreground command. The empty environment keeps the
# caller's proxies and clusters from the tests.
(
  for cgroup in "${cgroups[@]}"; do echo "$BASHPID" >"$cgroup/cgroup.procs"; done
  exec env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 CGROUPS="${mounts%$'\n'}" TOOLS="$tools" \
    PYTHON="$python" ARCHIVE="$work/image.tar" HELM="$helm" DEADLINE="${DEADLINE:-180}" setpriv --pdeathsig KILL \
    unshare --cgroup --ipc --mount --net --pid --uts --mount-proc --kill-child --fork ./init.sh "${command[@]}"
) <&0 &
wait $!
