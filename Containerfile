# podman build -f Containerfile -t portcullis:0.8.0 --build-arg COMMIT=$(git rev-parse HEAD) .
#
# One static program, without a shell or libraries (docs/adr/0019-a-static-program-with-glibc.md). The roots of public
# CAs are part of it. docs/containers.md describes the arguments, and e2e/image tests the result.
# Docker requires BuildKit for this file.
ARG RUST=1.100

# Other architectures are cross-compiled, because an emulated compiler takes hours.
FROM --platform=$BUILDPLATFORM docker.io/library/rust:${RUST}-bookworm AS build
# podman 4.3 sets it only with --platform.
ARG TARGETARCH
# `pgo` is `dist`, trained with the benchmark; another architecture cannot be trained, and gets `dist`. That takes half
# the time, and `release` less.
ARG PROFILE=pgo
# The program contains glibc, so this installs its newest package. Those of the base image and of the cross toolchain
# lack security updates.
RUN set -e; \
    case $PROFILE in \
        dev | release | dist | pgo) ;; \
        *) echo "error: unknown PROFILE '$PROFILE': use dev, release, dist or pgo" >&2; exit 1 ;; \
    esac; \
    case ${TARGETARCH:-$(dpkg --print-architecture)} in \
        amd64) machine=x86_64 ;; \
        arm64) machine=aarch64 ;; \
        *) echo "error: cannot build for '$TARGETARCH': use --platform linux/amd64 or linux/arm64" >&2; exit 1 ;; \
    esac; \
    echo $machine >/machine; \
    packages="libcap2-bin libc6-dev"; \
    if [ $machine != "$(uname -m)" ]; then \
        packages="$packages crossbuild-essential-$TARGETARCH libc6-dev:$TARGETARCH"; \
        dpkg --add-architecture "$TARGETARCH"; \
        rustup target add $machine-unknown-linux-gnu; \
    elif [ "$PROFILE" = pgo ]; then \
        packages="$packages python3"; \
        rustup component add llvm-tools; \
    fi; \
    apt-get update; \
    apt-get install -y --no-install-recommends $packages

WORKDIR /src
COPY LICENSE ./
COPY .ci/build-image-files .ci/build-stripped .ci/
# This rehearses the last step with an empty program, so that a missing privilege fails the build before it compiles.
RUN set -e; \
    echo 'int main() {}' | "$(cat /machine)-linux-gnu-gcc" -static -x c -o /tmp/empty -; \
    .ci/build-image-files /tmp/empty "${TARGETARCH:-$(dpkg --print-architecture)}" /tmp/rehearsal

COPY Cargo.toml Cargo.lock build.rs ./
COPY .ci/build-static .ci/build-pgo .ci/
COPY bench bench
# Cargo.toml names them; they are not built.
COPY fuzz fuzz
COPY xtask xtask
COPY crates crates
COPY src src
COPY config/helm/portcullis/files/ingress-nginx.yaml config/helm/portcullis/files/

# For `portcullis --version`.
ARG COMMIT
# Dependencies are cached. The crates of the workspace are always rebuilt, because Cargo relies on modification
# times, which are unreliable for copied sources. The training's 50,000 files would make the layer slow to commit.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/src/target \
    set -e; \
    touch build.rs crates/*/src/lib.rs src/main.rs; \
    export MACHINE="$(cat /machine)" BUILD_COMMIT="$COMMIT"; \
    if [ "$PROFILE" != pgo ]; then \
        program=$(.ci/build-static "$PROFILE"); \
    elif [ "$MACHINE" = "$(uname -m)" ]; then \
        program=$(.ci/build-pgo); \
    else \
        program=$(.ci/build-static dist); \
    fi; \
    cp "$program" /portcullis; \
    rm -rf /tmp/bench

RUN .ci/build-image-files /portcullis "${TARGETARCH:-$(dpkg --print-architecture)}" /out

# The image's files together with the program's symbols. Only `--target symbols` builds this stage.
FROM scratch AS symbols
COPY --from=build /out/ /out/

FROM scratch
# .ci/build-image replaces the `build` stage with a build context of the same name.
COPY --from=build /out/image/ /
ARG COMMIT
ARG VERSION=0.8.0
# The URL of the repository.
ARG SOURCE=""
LABEL org.opencontainers.image.title="Portcullis" \
      org.opencontainers.image.description="A TLS ingress gateway with dynamic certificates" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$COMMIT" \
      org.opencontainers.image.source="$SOURCE" \
      org.opencontainers.image.licenses="Apache-2.0"
# XDG_DATA_HOME makes /var/lib/portcullis the default folder for keys and certificates. IN_PORTCULLIS_IMAGE makes `proxy`
# and `demo` reachable through published ports. Neither is a setting, because a variable would override a settings file.
ENV PATH=/usr/bin XDG_DATA_HOME=/var/lib IN_PORTCULLIS_IMAGE=1
USER 65532:65532
EXPOSE 8080 8443 10254
ENTRYPOINT ["/usr/bin/portcullis"]
