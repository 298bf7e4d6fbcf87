#!/usr/bin/env bash
# Builds and exports the image of an architecture.
# shellcheck disable=SC2154 # .ci/release sets the shared variables.

image_for() {
  echo "localhost/portcullis:$version-$1"
}

build_image() {
  local arch=$1
  local flags="--build-arg COMMIT=$commit --build-arg VERSION=$version ${SOURCE:+--build-arg SOURCE=$SOURCE}"
  BUILD_FLAGS="$flags ${BUILD_FLAGS:-}" .ci/build-image --arch "$arch" "$(image_for "$arch")"
}

check_image() {
  local arch=$1 image found
  image=$(image_for "$arch")
  podman image exists "$image" || fail "there is no image $image: build it with .ci/build-image --arch $arch $image"

  found=$(podman image inspect --format '{{.Architecture}}' "$image")
  [ "$found" = "$arch" ] || fail "$image is for $found: build it with --arch $arch"

  # The SBOM, the chart and the manual come from the clone, so they may not describe the image of another commit.
  found=$(podman image inspect --format '{{index .Labels "org.opencontainers.image.revision"}}' "$image")
  if [ "$found" != "$commit" ]; then
    local problem="$image is from commit '$found', but the clone is at $commit"
    [ -z "$tag" ] || fail "$problem: build the image again"
    echo "warning: $problem" >&2
  fi
}

# The program comes from the image, so that all files of a release contain the same one.
export_image() {
  local arch=$1 image
  image=$(image_for "$arch")
  podman save --quiet --format oci-archive --output "$(file_for "$arch" oci.tar)" "$image"

  copy_from_image "$arch" "$image" /usr/bin/portcullis /usr/share/doc/glibc
}

export_symbols() {
  local arch=$1 image
  image=$(image_for "$arch")-symbols
  if podman image exists "$image"; then
    copy_from_image "$arch" "$image" /out
  fi

  # The image with the symbols can be left from an earlier build.
  if cmp --silent "$work/$arch/out/image/usr/bin/portcullis" "$work/$arch/portcullis"; then
    mv "$work/$arch/out/portcullis.debug" "$work/$arch"
  else
    local problem="$image is missing or from another build, so the release has no symbols for $arch"
    [ -z "$tag" ] || fail "$problem: build both images with .ci/build-image"
    echo "warning: $problem" >&2
  fi
}

# Copies files and folders to $work/ARCH: copy_from_image ARCH IMAGE PATH…
copy_from_image() {
  local arch=$1 image=$2 container path
  mkdir -p "$work/$arch"

  # podman requires a command, although the container never starts.
  container=$(podman create --platform "linux/$arch" --pull never --network none "$image" unused)
  (
    trap 'podman rm --volumes "$container" >/dev/null' EXIT
    for path in "${@:3}"; do
      podman cp "$container:$path" "$work/$arch"
    done
  )
}
