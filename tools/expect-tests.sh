#!/usr/bin/env bash
# usage: tools/expect-tests.sh go test ARGUMENT...
#
# Runs the command, and fails if it ran no test. go test itself succeeds if a mistyped name selects nothing.
set -euo pipefail

"$@" | awk '
  { print; fflush() }
  /^(ok|FAIL)[ \t]/ && !/\[no tests to run\]/ { ran = 1 }
  END {
    if (!ran) {
      print "no test ran: RUN is a regular expression that must match the name of a test in these packages" > "/dev/stderr"
      exit 1
    }
  }'
