# Runs each stage of .ci/run as a job of its own: the default stages and infrastructure for every change, and long and
# release each week and on request.
# The weekly run draws new seeds for the randomised tests; all others use the fixed one. It also looks for known
# vulnerabilities, which appear without any change here.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  run:
    name: .ci/run ${{ matrix.stage }}
    strategy:
      fail-fast: false
      matrix:
        # A release runs all stages.
        stage: >-
          ${{ fromJSON((github.event_name == 'pull_request' || github.event_name == 'push' && github.ref_type == 'branch')
          && '["static", "unit", "race", "e2e", "interop", "deploy", "infrastructure"]'
          || '["static", "unit", "race", "e2e", "interop", "deploy", "infrastructure", "long", "release"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The stages need Debian, root, namespaces and loop devices.
    container:
      image: debian:12
      options: --privileged --init --volume /dev:/dev
    env:
      CHECKPOINT_DISABLE: "1"
      TEST_SEED: ${{ github.event_name == 'schedule' && 'random' || '' }}
    steps:
      - name: Install what the actions need
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends bzip2 ca-certificates curl git make unzip zstd
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The compatibility tests build the earlier releases.
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: 1.27.x # go.mod would select 1.27.0, without the security fixes since.
          check-latest: true
          cache: false # Its cache is saved once for each go.sum, and all stages would share it.
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      # Each stage compiles different things, so each continues from its own newest cache.
      - name: Cache Go's modules and builds
        uses: actions/cache@v4
        with:
          path: |
            ~/go/pkg/mod
            ~/.cache/go-build
          key: go-${{ matrix.stage }}-${{ hashFiles('go.sum', 'tools/go.sum') }}-${{ github.sha }}
          restore-keys: |
            go-${{ matrix.stage }}-${{ hashFiles('go.sum', 'tools/go.sum') }}-
            go-${{ matrix.stage }}-
      # A cache is saved once for each key, and the stages build different sets of releases.
      - name: Cache the binaries of the earlier releases
        if: contains(fromJSON('["e2e", "infrastructure", "long", "release"]'), matrix.stage)
        uses: actions/cache@v4
        with:
          path: ~/.cache/mqcluster/releases
          key: releases-${{ matrix.stage }}-${{ hashFiles('test/e2e/release_fixture_test.go') }}
          restore-keys: releases-
      - name: Forget the cached results of tests
        run: go clean -testcache
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      - uses: hashicorp/setup-terraform@v3
        with:
          terraform_wrapper: false
      - name: Install version 5 of Terraform's AWS provider
        if: matrix.stage == 'infrastructure' || matrix.stage == 'release'
        run: |
          mkdir /opt/provider
          cd /opt/provider
          cat >main.tf <<'END'
          terraform {
            required_providers {
              aws = { source = "hashicorp/aws", version = "~> 5.100" }
            }
          }
          END
          terraform init -input=false
          echo "TF_PLUGIN_DIR=$PWD/.terraform/providers" >>"$GITHUB_ENV"
      - run: .ci/run ${{ matrix.stage }}
      - name: Keep the list of the slowest tests
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v4
        with:
          name: times-${{ matrix.stage }}
          path: bin/ci-times.txt
          if-no-files-found: ignore

  vuln:
    name: make vuln
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: 1.27.x
          check-latest: true
      - run: make vuln
