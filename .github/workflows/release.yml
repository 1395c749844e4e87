# For a tag such as v0.4.0, builds the files of the release and attaches them to a draft, which a maintainer publishes.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          - runner: ubuntu-24.04
            parts: archive deb wheel chart image
          # The wheel and the chart are the same for every architecture.
          - runner: ubuntu-24.04-arm
            parts: archive deb image
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v4
        if: contains(matrix.parts, 'chart')
      - name: Compile on Debian 12, whose glibc is older than the runner's
        run: |
          docker run --rm --user "$(id -u):$(id -g)" -e CARGO_HOME=/tmp/cargo -v "$PWD:/src" -w /src rust:1.100-bookworm \
            cargo build --release --locked --bin tercetd --bin tercet
      - name: Check that the tag is the version
        run: test "v$(target/release/tercet --version | cut -d' ' -f2)" = "$GITHUB_REF_NAME"
      - run: packaging/build --programs target/release ${{ matrix.parts }}
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/package/
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          path: built
      - name: Merge and check the checksums
        run: |
          mkdir release
          mv built/*/tercet* release
          sort -k2 built/*/SHA256SUMS > release/SHA256SUMS
          cd release && sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" release/* --draft --verify-tag --notes "See CHANGELOG.md for the changes and the upgrade steps."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
