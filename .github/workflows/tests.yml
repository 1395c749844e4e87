# CI's stages for each change, and the heavy tier every night.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      heavy:
        description: Run the heavy tier instead of CI's stages
        type: boolean

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 330
    # .ci/setup installs Debian's packages. The tests create namespaces, control groups and containers, whose overlay file systems cannot
    # be on the container's own.
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init
      volumes: [/tmp]
    env:
      HEAVY: ${{ github.event_name == 'schedule' || inputs.heavy == true }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the runner's checkout
        run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install cargo-nextest and actionlint
        run: |
          micromamba create -y -q -p /usr/local/ci -c conda-forge cargo-nextest actionlint
          ln -s /usr/local/ci/bin/{cargo-nextest,actionlint} /usr/local/bin
      - uses: actions/cache@v4
        if: env.HEAVY == 'false'
        with:
          path: ~/.cache/tercet
          key: dependencies-1.100-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml') }}
      - name: CI's stages
        if: env.HEAVY == 'false'
        run: .ci/run
      - name: The heavy tier
        if: env.HEAVY == 'true'
        run: tests/run --heavy --install --strict
      - name: The fast tier without optimisation, and the longer search
        if: env.HEAVY == 'true'
        run: tests/run --strict && .ci/run search
