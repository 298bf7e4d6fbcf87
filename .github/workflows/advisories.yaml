# Checks Cargo.lock against the RustSec database. It has its own schedule, so that a new advisory is reported without a
# commit, and fails no unrelated pull request.
name: Advisories

on:
  schedule:
    - cron: "23 5 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: micromamba create -qy -p "$RUNNER_TEMP/tools" -c conda-forge 'cargo-deny>=0.19'
      - run: PATH=$PATH:$RUNNER_TEMP/tools/bin cargo deny --locked check advisories
