# shellcheck shell=bash
# Runs steps and records their results. Sourced by .ci/run.

reports=$(mktemp -d)
results=$reports/report.steps # in the format of go test -json, for bin/counts
times=$reports/times          # lines of "STAGE STEP SECONDS"
current_stage=common          # for steps that serve several stages
declare -A running=()         # the process group of each background step

tidy() {
  local group
  for group in "${running[@]}"; do kill -- "-$group" 2>/dev/null || true; done
  rm -rf "$reports"
}
trap tidy EXIT

# phase NAME COMMAND... runs a step and reports its duration. The run continues if it fails.
phase() {
  local step=$1 action=pass result=ok since=$SECONDS
  shift
  echo "== $step: $*"
  local TIMEFORMAT="== $step: %0R s (CPU: %0U s user, %0S s system)"
  time "$@" || { action=fail result=FAILED; }
  echo "== $step: $result"
  echo "$current_stage $step $((SECONDS - since))" >>"$times"
  echo "{\"Action\":\"$action\",\"Package\":\".ci/run\",\"Test\":\"$step\"}" >>"$results"
}

# steps pass|fail prints the names of the steps with that result.
steps() { sed -n "s/^{\"Action\":\"$1\".*\"\(.*\)\"}$/\1/p" "$results"; }

passed() { grep -qxF "$1" <<<"$(steps pass)"; }

# background NAME COMMAND... starts a step without waiting for it.
background() { detach "$1" phase "$@"; }

# detach NAME COMMAND... is like background, for a command that runs steps itself.
detach() {
  echo "== $1: started in the background"
  set -m # a process group of its own, so that tidy can stop all of it
  { "${@:2}"; : >"$reports/ended.$1"; } >"$reports/log.$1" 2>&1 &
  set +m
  running[$1]=$!
}

# await NAME waits for a background step, if it was started, and prints its output.
await() {
  [ -n "${running[$1]:-}" ] || return 0
  local since=$SECONDS
  # The status of wait cannot be used, because the shell may have forgotten a process that ended long ago.
  wait "${running[$1]}" || true
  [ -e "$reports/ended.$1" ] || phase "$1" false # it was killed before it could record a result
  unset "running[$1]"
  cat "$reports/log.$1"
  echo "== $1: waited $((SECONDS - since)) s for it"
}

# tests TARGET ARGUMENT... runs a test target, and prints its failed, skipped and slowest tests.
# If the variable through is set, it names a command that runs make.
tests() {
  local status=0
  ${through:-} make "$@" "${built[@]}" REPORT="$reports/report.$step" || status=1
  bin/counts -skips .ci/skips -closing=false -slowest=10 "$reports/report.$step".* || status=1
  return "$status"
}

# stage_times prints the sum of the elapsed times of each stage's steps, and the steps.
stage_times() {
  echo "== seconds by stage; concurrent steps overlap, so they add up to more than the whole run"
  awk '{ steps[$1] = steps[$1] ($1 in sum ? ", " : "") $2 " " $3 }
    !($1 in sum) { order[++n] = $1 }
    { sum[$1] += $3 }
    END { for (i = 1; i <= n; i++) printf "%-8s %5d  %s\n", order[i], sum[order[i]], steps[order[i]] }' "$times"
}

# slowest_tests COUNT prints the slowest tests of all steps. finish judges their results.
slowest_tests() {
  printf '== of all steps, '
  bin/counts -details=false -closing=false -slowest="$1" "$reports"/report.* 2>/dev/null || true
}

# finish prints the summary and exits.
finish() {
  local failed status=0
  failed=$(steps fail | paste -sd ' ')
  if passed build; then
    { stage_times; slowest_tests 200; } >bin/ci-times.txt
    slowest_tests 20
  fi
  stage_times
  echo "== all: $SECONDS s${failed:+, failed: $failed}"
  if passed build; then
    # The closing line must come after any error message.
    local closing
    closing=$(bin/counts -skips .ci/skips -complete -details=false -brief "$reports"/report.*) || status=1
    echo "$closing"
  else
    echo "$(steps pass | wc -l) passed, $(steps fail | wc -l) failed, 0 skipped"
  fi
  [ -z "$failed" ] || status=1
  exit "$status"
}
