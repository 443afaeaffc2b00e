#!/usr/bin/env bash
# Prints a pattern for go test -run that selects the tests of this package which call inprocess.Test.
set -euo pipefail
cd "$(dirname "$0")"
names=$(awk -F '[ (]' '/^func / { name = $2 } name ~ /^Test/ && /^[^\/]*inprocess\.Test\(/ { print name; name = "" }' ./*_test.go | paste -sd '|')
echo "^($names)\$"
