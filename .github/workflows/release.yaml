# Makes, attests and publishes the release of a tag. docs/releasing.md describes the variables and the secret.
name: Release

on:
  push:
    tags: ["v*"]

permissions: {}

concurrency: release-${{ github.ref }}

env:
  REGISTRY: ${{ vars.REGISTRY }}

jobs:
  # This job runs the build scripts of dependencies, so it has no permission to write or to sign.
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - run: sudo apt-get update && sudo apt-get install -y qemu-user-static
      - run: .ci/release --tag "$GITHUB_REF_NAME"
        env:
          SOURCE: ${{ github.server_url }}/${{ github.repository }}
          MAINTAINER: ${{ vars.MAINTAINER }}
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release-files
          path: target/release-files
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release-files
          path: target/release-files
      - name: List the files and the image index
        run: cat target/release-files/{SHA256SUMS,*.digest} >target/subjects
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        # A private repository can only attest with GitHub Enterprise Cloud.
        if: ${{ !github.event.repository.private || vars.ATTEST == 'true' }}
        with:
          subject-checksums: target/subjects
      - run: .ci/release-publish "$GITHUB_REF_NAME"
        env:
          REGISTRY_USER: ${{ vars.REGISTRY_USER || github.actor }}
          # The token of the job can write to the repository, so a missing secret must not send it to another registry.
          REGISTRY_PASSWORD: ${{ vars.REGISTRY_LOGIN == 'github' && github.token || secrets.REGISTRY_PASSWORD }}
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/release-files/*
        env:
          GH_TOKEN: ${{ github.token }}

  # This job compiles mdBook, so it has no permission to write either.
  manual:
    # Pages for a private repository require a paid plan, and are public by default.
    if: ${{ !github.event.repository.private || vars.PUBLISH_MANUAL == 'true' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - run: e2e/manual/build.sh
        env:
          SOURCE: ${{ github.server_url }}/${{ github.repository }}
          REVISION: ${{ github.ref_name }}
      - uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        with:
          path: target/manual
          # The release can wait for a reviewer.
          retention-days: 30

  publish-manual:
    needs: [manual, publish]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5
