#!/usr/bin/env bash
# Installs a small Debian 13 with systemd in target/debian/root, which e2e/package boots. Requires root and debootstrap.
set -euo pipefail
cd "$(dirname "$0")"
# shellcheck source=e2e/tools/cache.sh
source ../cache.sh

# The name services are those that systemd, systemd-resolved and Avahi bring to a machine.
packages=(libnss-{myhostname,resolve,mdns,systemd} certbot curl dbus iproute2 needrestart pebble procps python3 strace
  sudo systemd systemd-sysv)

install_debian() {
  local root=$1/root
  unshare --mount debootstrap --variant=minbase trixie "$root" >/dev/null

  # No service may start on this machine.
  printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
  DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 chroot "$root" apt-get install -y -qq \
    --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "${packages[@]}" >/dev/null
  chroot "$root" apt-get clean
  rm -r "$root"/var/lib/apt/lists/* "$root/usr/sbin/policy-rc.d"

  chroot "$root" systemctl --quiet mask getty.target apt-daily.timer apt-daily-upgrade.timer certbot.timer
  echo package-test >"$root/etc/hostname"
  echo '127.0.0.1 localhost package-test app.example.com' >"$root/etc/hosts"
}
tool debian "$(cat build.sh)" install_debian
