#!/usr/bin/env bash
# Packs the archive and the Debian package of an architecture, which contain the same files.
# shellcheck disable=SC2154 # .ci/release sets the shared variables.

pack_archive_and_package() {
  local arch=$1
  local root=$work/$arch/root

  install -D "$work/$arch/portcullis" "$root/usr/bin/portcullis"
  ln -s portcullis "$root/usr/bin/kubectl-portcullis"
  stage_service "$root"
  stage_documents "$arch" "$root/usr/share/doc/portcullis"
  stage_help "$arch" "$root/usr/share"

  # Only an unoptimized program is this large. Tests pack one, and would spend most of their time on compression.
  local archive_level=6 package_compression=gzip
  if (($(stat --format %s "$root/usr/bin/portcullis") > 80 * 1024 * 1024)); then
    archive_level=1
    package_compression=none
  fi

  reproducible_tar -C "$root" etc usr | gzip "-$archive_level" >"$(file_for "$arch" tar.gz)"
  stage_control_files "$arch" "$root"
  dpkg-deb --root-owner-group "-Z$package_compression" -z6 --build "$root" "$out" >/dev/null
}

stage_service() {
  local root=$1
  install -Dm644 config/systemd/portcullis.service -t "$root/usr/lib/systemd/system"
  install -Dm644 config/systemd/sysusers.conf "$root/usr/lib/sysusers.d/portcullis.conf"
  install -Dm755 config/systemd/certbot-hook -t "$root/usr/lib/portcullis"
  install -Dm644 config/systemd/needrestart.conf "$root/etc/needrestart/conf.d/portcullis.conf"
  install -Dm644 config/systemd/settings.yaml -t "$root/etc/portcullis"
  mkdir "$root/etc/portcullis/manifests"
}

stage_documents() {
  local arch=$1 folder=$2
  install -Dm644 LICENSE "$folder/copyright"
  cp "$(file_for "$arch" licenses.txt)" "$folder/third-party-licenses.txt"
  cp -r README.md CHANGELOG.md SECURITY.md docs "$(file_for "$arch" cdx.json)" "$folder"
}

stage_help() {
  local arch=$1 share=$2
  mkdir -p "$share"/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  run_program "$arch" completions bash >"$share/bash-completion/completions/portcullis"
  run_program "$arch" completions zsh >"$share/zsh/vendor-completions/_portcullis"
  run_program "$arch" completions fish >"$share/fish/vendor_completions.d/portcullis.fish"

  run_program "$arch" man "$share/man/man1"
  gzip -9n "$share"/man/man1/*.1
  ln -s portcullis.1.gz "$share/man/man1/kubectl-portcullis.1.gz"
}

stage_control_files() {
  local arch=$1 root=$2
  cp -r config/debian "$root/DEBIAN"

  # A dynamically linked program starts only with the newest version of glibc's symbols that it uses.
  local glibc
  glibc=$(readelf --version-info "$root/usr/bin/portcullis" |
    sed -n 's/.*Name: GLIBC_\([0-9.]\+\).*/\1/p' | sort --version-sort | tail -1)
  if [ -n "$glibc" ]; then
    sed -i "s/^Depends: /&libc6 (>= $glibc), libgcc-s1, /" "$root/DEBIAN/control"
  fi

  cat >>"$root/DEBIAN/control" <<END
Version: $version
Architecture: $arch
Maintainer: ${MAINTAINER:-$(git log -1 --format='%cn <%ce>')}
Installed-Size: $(du -sk --apparent-size "$root" | cut -f 1)
END
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
}
