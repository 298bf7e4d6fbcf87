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
      - run: .ci/run
