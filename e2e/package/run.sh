#!/usr/bin/env bash
# Tests the Debian package under a real systemd, in a container that has only a loopback interface.
#
#   run.sh [ARGUMENT…]        arguments are passed to unittest, such as test_certbot or -k upgrade
#   run.sh --exec COMMAND…    runs a command in the container instead; the package is /mnt/portcullis.deb
#
# $PACKAGE selects a package that exists. The default is one around the unoptimized static program.
set -euo pipefail
repository=$(cd "$(dirname "$0")/../.." && pwd)
debian=$(realpath -e "${CARGO_TARGET_DIR:-$repository/target}/debian/root")

work=$(mktemp -d)
cgroups=()
nspawn=

clean_up() {
  if [ -n "$nspawn" ]; then
    kill "$nspawn" || true
    wait "$nspawn" || true
  fi
  for cgroup in "${cgroups[@]}"; do
    find "$cgroup" -depth -type d -delete || true
  done
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' HUP INT TERM

copy_files() {
  cp -a "$debian" "$work/root"
  cp -r "$repository/e2e/package" "$work/root/mnt/tests"
  cat "$repository"/docs/{single-machine,from-nginx,rules/single-machine,static-files,external-authentication}.md \
    >"$work/root/mnt/manual.md"
  cp "${CARGO_TARGET_DIR:-$repository/target}/oauth2-proxy/oauth2-proxy" "$work/root/mnt"

  if [ -z "${PACKAGE:-}" ]; then
    local program
    program=$("$repository/.ci/link-static")
    CARGO_TARGET_DIR=$work "$repository/.ci/release" --program "$program" >/dev/null
    PACKAGE=$(echo "$work"/release-files/*.deb)
  fi
  cp "$PACKAGE" "$work/root/mnt/portcullis.deb"
}

# systemd needs a cgroup of its own in each hierarchy that tracks processes: one with cgroup v2, else up to two.
create_cgroups() {
  for hierarchy in /sys/fs/cgroup{,/systemd,/unified}; do
    if [ -e "$hierarchy/cgroup.procs" ]; then
      cgroups+=("$hierarchy/portcullis-package-$$")
      mkdir "${cgroups[-1]}"
    fi
  done
}

run_container() {
  for cgroup in "${cgroups[@]}"; do
    echo "$BASHPID" >"$cgroup/cgroup.procs"
  done
  exec unshare --mount systemd-nspawn --quiet --directory "$work/root" --boot --private-network --register=no \
    --keep-unit --console=passive --resolv-conf=off --link-journal=no --machine "package-test-$$" --hostname package-test
}

inside() {
  nsenter --all --target "$(pgrep -x -P "$nspawn" systemd)" \
    env -i --chdir /mnt/tests PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 SYSTEMD_PAGER= DEADLINE="${DEADLINE:-120}" "$@"
}

wait_for_boot() {
  for _ in {1..240}; do
    if inside systemctl is-active multi-user.target </dev/null &>/dev/null; then
      return
    fi
    sleep 0.5
  done
  cat "$work/console" >&2
  echo "error: systemd did not start in the container" >&2
  exit 1
}

copy_files
create_cgroups
run_container </dev/null &>"$work/console" &
nspawn=$!
wait_for_boot

if [ "${1:-}" = --exec ]; then
  inside "${@:2}"
elif ! inside python3 -B -m unittest --verbose "$@"; then
  inside journalctl --unit portcullis --priority warning --lines 60
  exit 1
fi
