#!/usr/bin/env bash
# Runs the soak under a real memory.max of cgroup v2, in a virtual machine without a network card.
#
#   e2e/cgroup2/run.sh STATIC_PROGRAM [FLAG OF THE SOAK…]
#
# Needs Debian on amd64 with current package lists, Go and qemu-system-x86. init.sh is what the machine runs.
# With EMULATE=1, it does without KVM, which cannot boot the kernel in some nested virtual machines.
set -euo pipefail

if [ ! -x "${1:-}" ]; then
  echo "usage: $0 STATIC_PROGRAM [FLAG OF THE SOAK…]; .ci/build-static builds the program" >&2
  exit 2
fi
if ! command -v qemu-system-x86_64 >/dev/null; then
  echo "error: QEMU is missing: install the package qemu-system-x86" >&2
  exit 1
fi
program=$(realpath "$1")
shift

cd "$(dirname "$0")/../.."
# shellcheck source=e2e/tools/cache.sh
source e2e/tools/cache.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# This kernel has all that the soak needs built in, so the machine has no modules and no disk.
kernel_package=$(apt-cache depends linux-image-cloud-amd64 | awk '/Depends:/ { print $2 }')

download_system() (
  cd "$1"
  apt-get download -qq "$kernel_package" busybox-static
  dpkg-deb --fsys-tarfile linux-image*.deb | tar -xO --wildcards './boot/vmlinuz-*' >vmlinuz
  dpkg-deb --fsys-tarfile busybox*.deb | tar -xO --wildcards '*/bin/busybox' >busybox
  chmod +x busybox
  rm ./*.deb
)
cached cgroup2 "$kernel_package" download_system

if [ -w /dev/kvm ] && [ -z "${EMULATE:-}" ]; then
  processor=(-accel kvm -cpu host -smp 2)
  soak_flags=()
else
  # The guest's clock counts instructions, at 2 ns each, and skips idle time. A slow or busy host then makes the run
  # longer, but neither weakens the load nor causes timeouts.
  processor=(-accel tcg -cpu "Westmere,+rdrand" -icount "shift=1,sleep=off")
  # The crowds need thousands of TLS handshakes within seconds, which such a processor cannot make. A wave
  # reaches the limit in about 5 s, and each of its seconds costs the host about 15.
  soak_flags=(-crowds=false -minutes 1 -wave 8s)
fi

root=$work/root
mkdir -p "$root"/{bin,dev,proc,sys,tmp}
cp "$entry/busybox" "$root/bin"
cp "$program" "$root/bin/portcullis"
cp e2e/cgroup2/init.sh "$root/init"
printf '%s\0' -program /bin/portcullis "${soak_flags[@]}" "$@" >"$root/soak-flags"
(cd bench/soak && go_lean build -buildvcs=false -o "$root/bin/soak" .)
(cd "$root" && find . | bin/busybox cpio -o -H newc) >"$work/initramfs"

timeout --foreground 30m qemu-system-x86_64 "${processor[@]}" -m 4G \
  -nodefaults -nic none -display none -no-reboot -serial stdio \
  -kernel "$entry/vmlinuz" -initrd "$work/initramfs" \
  -append "console=ttyS0 quiet panic=-1 mitigations=off cryptomgr.notests" </dev/null | tee "$work/console"

# QEMU exits with 0 however the guest has ended.
if ! grep -q '^cgroup2: passed' "$work/console"; then
  echo "error: the soak under cgroup v2 failed: see the output above" >&2
  exit 1
fi
