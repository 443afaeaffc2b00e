#!/usr/bin/env bash
# usage: operate.sh VERB
#
# What an operator's machine asks of the nodes. NODES is a list of name=user@address;
# REMOTE is the command that runs another one there.
#
#   gate        succeed if every node is ready and VOTERS of them vote; exit with 3
#               if the cluster is too old for a rolling upgrade
#   balance     spread the clients evenly over the nodes
#   leave       take NODE, which is not among NODES, out of CLUSTER, or fail
#   destroying  record that all of CLUSTER is being destroyed, so that no node has to leave
#   keep        delete that record
set -euo pipefail

# Provisioners run in the directory of the root module.
destroying=${TF_DATA_DIR:-.terraform}/mqcluster-destroying-${CLUSTER:-}

# ask NODE COMMAND... runs a command on a node.
ask() {
  local target=${1#*=}
  shift
  # shellcheck disable=SC2086 # REMOTE has arguments
  ${REMOTE:?} "$target" sudo "$@" </dev/null 2>&1
}

# check_upgrade_path fails if the cluster is below the feature level of 0.6.0. The package is at least as new as
# this module, so a replaced node would not talk to the others. A node without a quorum may not know the level.
check_upgrade_path() {
  local node status answered=
  for node in ${NODES:?}; do
    status=$(ask "$node" mqcluster status -o json) || continue
    if [[ $status =~ \"reached_feature_level\":\ *([0-9]+) ]] && [ "${BASH_REMATCH[1]}" -ge 22 ]; then return 0; fi
    if [[ $status =~ \"quorum\":\ *true ]]; then answered=yes; fi
  done
  [ -n "$answered" ] || return 0
  echo "the cluster is too old for a rolling upgrade:" \
    "upgrade to 0.6.0 first, or stop all nodes and start them with the new version." \
    "If the nodes run 0.6.0, remove or upgrade the member that is down. See docs/operations/upgrade.md."
  return 3
}

gate() {
  local node status up
  check_upgrade_path
  for node in ${NODES:?}; do
    status=$(ask "$node" mqcluster status --check) || { echo "node ${node%%=*} is not ready: $status"; return 1; }
  done
  up=$(awk 'table && ($2 == "leader" || $2 == "voter") && $3 != "down" { n++ } $1 == "NODE" { table = 1 } END { print n + 0 }' <<<"$status")
  [ "$up" -ge "${VOTERS:?}" ] || { echo "$up nodes vote and are up, not $VOTERS"; return 1; }
}

# leave asks the node itself, which drains first. If it is down or has already left,
# the others are asked. Two nodes leave at once, so an attempt can meet an election.
leave() {
  local node pause own other
  [ ! -e "$destroying" ] || return 0
  for pause in 0 5 10; do
    sleep "$pause"
    own=$(ask "${NODE:?}" mqcluster leave) && return
    for node in ${NODES:?}; do
      other=$(ask "$node" mqcluster leave "${NODE%%=*}") && return
    done
  done
  echo "node ${NODE%%=*} cannot leave the cluster, so it keeps its volume."
  echo "On that node: $own"
  echo "On node ${node%%=*}: $other"
  echo "Start the nodes that are down, check that ssh_command reaches them from admin_cidrs, and apply again."
  return 1
}

case ${1:-} in
  gate) gate ;;
  balance) ask "${NODES%% *}" mqcluster balance --timeout 5m ;;
  leave) leave ;;
  destroying) mkdir -p "${destroying%/*}" && touch "$destroying" ;;
  keep) rm -f "$destroying" ;;
  *) sed -n '2,/^set -/{/^#/s/^# \{0,1\}//p}' "$0" >&2 && exit 2 ;;
esac
