#!/usr/bin/env bash
# usage: generate.sh PROGRAM DIR
#
# Replaces DIR with the generated files that .goreleaser.yaml packs. PROGRAM is a build for this machine.
# PACKAGE_VERSION, MAINTAINER and SOURCE_DATE_EPOCH go into the changelog that Debian requires.
set -euo pipefail
program=$1 dir=$2

# The output must not depend on this machine's environment.
mqcluster() { env -i "$program" "$@"; }

rm -rf "$dir"
mkdir -p "$dir/completions"
mqcluster config example >"$dir/mqcluster.yaml"
for shell in bash zsh fish; do
  mqcluster completion "$shell" >"$dir/completions/mqcluster.$shell"
done
mqcluster man "$dir/man" >/dev/null
printf 'mqcluster (%s-1) unstable; urgency=medium\n\n  * New version. See CHANGELOG.md.\n\n -- %s  %s\n' "$PACKAGE_VERSION" "$MAINTAINER" \
  "$(date -uR -d "@$SOURCE_DATE_EPOCH" 2>/dev/null || date -uR -r "$SOURCE_DATE_EPOCH")" >"$dir/changelog.Debian"
gzip -9n "$dir"/man/* "$dir/changelog.Debian"
