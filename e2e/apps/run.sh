#!/usr/bin/env bash
# Runs real applications behind Portcullis, each with its real client.
#
#   run.sh [ARGUMENT…]     arguments are passed to unittest, such as test_s3 or -k restart
#
# $PORTCULLIS selects another program than the debug build. Everything runs in new namespaces, so
# applications reach only the loopback interface, and end with this script.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$here/../../target}")
if [ "${INSIDE:-}" != 1 ]; then
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  INSIDE=1 TMPDIR=$scratch unshare --ipc --net --pid --mount-proc --kill-child --fork "$0" "$@"
  exit
fi
ip link set lo up
portcullis=$(realpath -e "${PORTCULLIS:-$target/debug/portcullis}")
cd "$here"

# PostgreSQL refuses to run as root. In a user namespace it has another ID, and can still read root's cache.
# The empty environment keeps the caller's proxies and credentials from the clients.
unshare --map-user=65534 --map-group=65534 env -i PATH="$target/apps/bin:$target/nginx:$PATH" LANG=C.UTF-8 \
  HOME="$TMPDIR" TMPDIR="$TMPDIR" PORTCULLIS="$portcullis" APPS="$target/apps" DEADLINE="${DEADLINE:-60}" \
  "$target/apps/bin/python" -B -m unittest --verbose "$@"
