#!/usr/bin/env bash
# Usage: tools/build-release.sh REVISION...
#
# Prints the path of the mqcluster binary of each revision, for the compatibility tests. A binary is built from the git
# history once, and kept by commit in the user's cache directory, which all clones share. Several callers may run at once.
set -euo pipefail
cd "$(dirname "$0")/.."
cache=${XDG_CACHE_HOME:-$HOME/.cache}/mqcluster/releases

# build COMMIT BINARY runs one compiler at a time, so that tests which are already running are not starved.
build() (
  mkdir -p "${2%/*}"
  exec 9>"$cache/lock"
  flock 9
  [[ ! -x $2 ]] || return 0
  source=$(mktemp -d)
  trap 'rm -rf "$source"' EXIT
  git archive "$1" | tar -x -C "$source"
  # The cache is keyed by the commit alone, so the caller's build settings must not reach the binary. The flags are the
  # Makefile's, so that packages that two revisions have in common are compiled once. The tests know the version as "previous".
  GOFLAGS='' GOOS='' GOARCH='' GOWORK=off CGO_ENABLED=0 GOGC=400 go build -C "$source" -trimpath -buildvcs=false \
    -gcflags=all=-dwarf=false -ldflags '-s -w -X main.version=v0.0.1-previous' -o "$2.new" ./cmd/mqcluster
  mv "$2.new" "$2"
)

for revision; do
  commit=$(git rev-parse --quiet --verify "$revision^{commit}") || {
    echo "revision $revision is not in this clone: compatibility tests need the history, so run git fetch --unshallow" >&2
    exit 1
  }
  binary=$cache/$commit/mqcluster
  [[ -x $binary ]] || build "$commit" "$binary"
  echo "$binary"
done
