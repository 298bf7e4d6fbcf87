# Runs the linters and `cargo test` on GitHub's runners, with a read-only token and no secrets.
name: Quick checks

on:
  pull_request:
  push:
    branches: [main]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: quick-${{ github.ref }}
  cancel-in-progress: true

env:
  # A newer Clippy has new lints, which would fail unrelated pull requests.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Free disk space for the build
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - name: Allow the user namespaces in which the tests run
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      # Only these programs go on the PATH, because the environment also has an OpenSSL that would hide the system's.
      - name: Install Python, Java and Node.js
        run: |
          micromamba create -qy -p "$RUNNER_TEMP/languages" -c conda-forge python=3.15 openjdk=25 nodejs=26
          mkdir "$RUNNER_TEMP/bin"
          ln -s "$RUNNER_TEMP"/languages/bin/{python3,java,javac,node,npm} "$RUNNER_TEMP/bin"
          echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
      # Only an exact key is restored, because Cargo never removes the builds of old dependencies.
      - uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        id: cache
        with:
          key: quick-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.*', '.ci/run', '.python-version') }}
          path: |
            ~/.cache/portcullis
            ~/.cargo/registry
      - run: .ci/run --quick
      # All pull requests can read the cache of main. Their own caches would only evict it.
      - uses: actions/cache/save@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        if: github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
        with:
          key: ${{ steps.cache.outputs.cache-primary-key }}
          path: |
            ~/.cache/portcullis
            ~/.cargo/registry
