#!/usr/bin/env bash
# usage: check-api.sh ACCEPTED RELEASE...
#
# Compares the exported names of the packages below with those of each released commit. It fails
# unless the incompatible changes that apidiff reports are exactly those in the file ACCEPTED.
#
# apidiff compiles the packages, which shares Go's cache with make releases. What it extracts from a release is too
# large to commit (1 MB), so it is kept in the user's cache directory, where other clones find it.
set -euo pipefail
export LC_ALL=C

packages=(node fsm auth tls)
accepted=$1
shift
apidiff=${APIDIFF:-$PWD/bin/tools/apidiff}
# The format depends on the versions of Go and apidiff.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/mqcluster/api/$({ go env GOVERSION GOOS GOARCH; cat tools/go.mod; } | git hash-object --stdin)
mkdir -p "$cache"
tmp=$(mktemp -d -p "$cache") # on the same file system, so that mv is atomic
trap 'rm -rf "$tmp"' EXIT

# extract TREE DIRECTORY writes the API of each package of a source tree to a file.
extract() {
  local package
  mkdir "$2"
  for package in "${packages[@]}"; do (cd "$1" && "$apidiff" -w "$2/$package" "./$package"); done
}

extract . "$tmp/current"
for release in "$@"; do
  if [ ! -d "$cache/$release" ]; then
    git cat-file -e "$release^{commit}" || { echo "check-api: $release is not in this clone; run git fetch --unshallow" >&2; exit 1; }
    mkdir "$tmp/source-$release"
    git archive "$release" | tar -x -C "$tmp/source-$release"
    extract "$tmp/source-$release" "$tmp/$release"
    mv "$tmp/$release" "$cache/"
  fi
  for package in "${packages[@]}"; do
    "$apidiff" -incompatible "$cache/$release/$package" "$tmp/current/$package" |
      sed -n "s,$(go list -m)/,,g; s/^- /$package: /p" >>"$tmp/reported"
  done
done
sort -u "$tmp/reported" >"$tmp/found"

awk '/^#/ { reason = 1; next }
  !NF { reason = 0; next }
  !reason { print FILENAME ":" FNR ": this group has no comment that gives its reason" >"/dev/stderr"; exit 1 }
  { print }' "$accepted" | sort -u >"$tmp/accepted"

new=$(comm -23 "$tmp/found" "$tmp/accepted")
stale=$(comm -13 "$tmp/found" "$tmp/accepted")
[ -z "$new" ] || printf 'These changes break a released API. Undo them, or add them to %s with a reason:\n%s\n' "$accepted" "$new" >&2
[ -z "$stale" ] || printf 'These changes no longer occur. Remove them from %s:\n%s\n' "$accepted" "$stale" >&2
[ -z "$new$stale" ]
