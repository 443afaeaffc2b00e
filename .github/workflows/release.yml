# Tests the commit of a tag, builds its release and attaches the files to a draft. See docs/internals/releases.md.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml

  dist:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: 1.27.x # go.mod would select 1.27.0, without the security fixes since.
          check-latest: true
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make vuln
      - run: make dist
      - name: Check that the tag is the version in the source
        run: test "$GITHUB_REF_NAME" = "v$(bin/mqcluster version -o json | jq -r .version)"
      - name: Draft the release
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "mqcluster ${GITHUB_REF_NAME#v}" dist/*
        env:
          GH_TOKEN: ${{ github.token }}
