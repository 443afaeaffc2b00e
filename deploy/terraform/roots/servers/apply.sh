#!/usr/bin/env bash
# usage: apply.sh [preview]
#
# Brings the hosts to the state that the variables describe, or only prints the steps. It needs these in the environment:
#
#   SITE                     the variables as JSON
#   HOSTS                    a line "NAME ADDRESS" for each host
#   PACKAGE, PACKAGE_SHA256  the deb or rpm
#   SSH_COMMAND, CA_FILE
#
# It only carries files and answers between the hosts. The program in the package decides what to do, and does it.
# It must work with bash 3.2, which macOS has.
set -euo pipefail

host_script=$(cat "$(dirname "$0")/host.sh")
run=$$.$RANDOM$RANDOM
operator=$(echo "${USER:-someone}@$(uname -n)" | tr -cd 'A-Za-z0-9@._-')
# All commands for a host share the connection that holds its lock, because firewalls limit the rate of SSH logins.
# TMPDIR can be too long for the path of a socket.
sockets=$(mktemp -d /tmp/mqcluster.XXXXXX)
trap 'rm -rf "$sockets"' EXIT
ssh=()
eval "ssh=($SSH_COMMAND -T -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=5 -o ServerAliveCountMax=6)"
ssh+=(-o ControlMaster=auto -o ControlPersist=no -o "ControlPath=$sockets/%C")
outcome="Nothing was changed."

fail() { printf '\nError: %s\n%s\n' "$*" "$outcome" >&2; exit 1; }

address_of() { awk -v name="$1" '$1 == name { print $2 }' <<<"$HOSTS"; }

# on HOST ARGUMENT... runs host.sh there as root. The arguments need no quoting.
on() {
  # shellcheck disable=SC2016 # The host expands these.
  local as_root='if [ "$(id -u)" = 0 ]; then exec "$@"; else exec sudo -n "$@"; fi'
  "${ssh[@]}" "$(address_of "$1")" "sh -c '$as_root' - bash -c '$host_script' host.sh $run ${*:2}"
}

heartbeats() { while kill -0 $$ && echo; do sleep 1; done 2>/dev/null; }

# lock HOST holds the lock of a host until this script ends, in whatever way. It returns 255 if SSH fails.
lock() {
  local reply
  while read -r reply; do
    case $reply in
    locked) return 0 ;;
    "status 255") return 255 ;;
    esac
  done < <(heartbeats | on "$1" lock "$operator" || echo "status ${PIPESTATUS[1]}" 2>/dev/null)
  return 1
}

# prepare HOST copies the package and the variables to a host, without installing anything.
prepare() {
  if [ "$(on "$1" has "$PACKAGE_SHA256" </dev/null)" != yes ]; then
    echo "$1: copying the package"
    on "$1" stage "$PACKAGE_SHA256" "${PACKAGE##*.}" <"$PACKAGE" || return
  fi
  on "$1" receive site.json <<<"$SITE"
}

# send_files HOST copies the files in $files, which has a line "NAME PATH" for each.
send_files() {
  local name path
  [ -n "$files" ] || return 0
  while read -r name path; do
    if [ ! -f "$path" ] || [ ! -r "$path" ]; then fail "$path, which ${name%%+*} names, cannot be read."; fi
  done <<<"$files"
  while read -r name path; do
    echo "$name $(wc -c <"$path")"
    cat <"$path"
  done <<<"$files" | on "$1" receive-files || fail "the files cannot be copied to host $1."
}

# inspect HOST adds the report of a host to $reports.
inspect() {
  local sent facts
  sent=$(date +%s)
  facts=$(on "$1" inspect "$1" </dev/null) || fail "host $1 could not be inspected."
  reports+="{\"host\":\"$1\",\"sent\":$sent,$facts,\"received\":$(date +%s)}"
}

# ask QUESTION has the first host answer from the reports.
ask() { on "$first" run "$first" "$1" <<<"$reports"; }

# Whether the work can go on without a host is decided with the plan.
wanted=$(awk '{ print $1 }' <<<"$HOSTS")
names=
for host in $wanted; do
  if lock "$host"; then
    prepare "$host" || fail "host $host cannot use the package."
    names+="$host "
  elif [ $? != 255 ]; then
    fail "host $host ($(address_of "$host")) does not allow root or sudo without a password, or is locked."
  fi
done
first=${names%% *}
[ -n "$first" ] || fail "no host can be reached: check hosts and ssh_command."

# The list is complete only when the host has read apply.file, which names further files.
files=$(on "$first" run "$first" files </dev/null) || fail "correct the variables."
send_files "$first"
files=$(on "$first" run "$first" files </dev/null) || fail "correct apply.file."
reports=
for host in $names; do
  echo "$host: inspecting"
  send_files "$host"
  inspect "$host"
done

# The hosts of members that are no longer wanted are stopped if they can be reached.
former=$(ask former) || fail "the hosts could not be compared."
HOSTS+=$'\n'$former
former=$(awk '{ print $1 }' <<<"$former")
for host in $former; do
  echo "$host: inspecting this host, which is to be removed"
  if lock "$host" && prepare "$host"; then inspect "$host"; fi
done

steps=$(ask plan) || fail "see the reasons above."
if [ "${1:-}" = preview ]; then
  awk '{ print "step " NR ": " $2 ($2 == "forget" ? " " $3 : "") " on " $1 }' <<<"$steps"
  echo "This was a preview. $outcome"
  exit
fi
outcome="Correct the cause and run terraform apply again. It continues where this run has stopped."
number=0
while read -r host action node <&3; do
  echo "step $((++number)) of $(grep -c . <<<"$steps"): $action on $host"
  if [ "$action" = join ]; then
    on "$node" run "$node" invite "$host" </dev/null | on "$host" run "$host" join
  else
    on "$host" run "$host" "$action" "$node" </dev/null
  fi || fail "$action failed on host $host."
done 3<<<"$steps"

reports=
for host in $names; do inspect "$host"; done
ask verify || fail "the final check failed."
ca=$(on "$first" run "$first" ca </dev/null) || fail "the CA certificate could not be fetched."
# Scripts also expect the certificate in ca.pem. A file of that name that is no copy of CA_FILE belongs to the site.
if [ ! -L ca.pem ] && { [ ! -e ca.pem ] || cmp -s ca.pem "$CA_FILE"; }; then echo "$ca" >ca.pem; fi
mkdir -p "$(dirname "$CA_FILE")"
echo "$ca" >"$CA_FILE"
