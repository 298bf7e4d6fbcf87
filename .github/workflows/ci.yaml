# Runs all checks. docs/releasing.md describes the runner, and the settings that protect it.
name: CI

# There is no trigger for pull requests, because their code would run as root on a self-hosted machine. To check one,
# read it, and push it to a branch of this repository. Dependabot pushes code that has not been read yet.
on:
  push:
    branches: ["**", "!dependabot/**"]
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  checks:
    # Without such a runner, the job would wait for a day and then fail.
    if: vars.SELF_HOSTED_RUNNER == 'true'
    # GitHub's own runners do not have the Debian 12 that several suites require.
    runs-on: [self-hosted, linux, portcullis-ci]
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.27"
          cache: false
      # Only these programs go on the PATH, because the environment also has an OpenSSL that would hide the system's.
      - name: Install Python, Java and Node.js
        run: |
          micromamba create -qy -p "$RUNNER_TEMP/languages" -c conda-forge python=3.15 openjdk=25 nodejs=26
          mkdir "$RUNNER_TEMP/bin"
          ln -s "$RUNNER_TEMP"/languages/bin/{python3,java,javac,node,npm} "$RUNNER_TEMP/bin"
          echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
      - run: .ci/run
