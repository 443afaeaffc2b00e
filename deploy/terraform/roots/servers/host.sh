#!/usr/bin/env bash
# usage: host.sh RUN lock OPERATOR | has SHA256 | stage SHA256 FORMAT | receive NAME | receive-files | inspect HOST | run HOST ACTION [ARGUMENT]
#
# The part of apply.sh that runs on a host, as root. RUN identifies one run of apply.sh.
# This file is sent inside single quotes, so it must not contain any.
set -euo pipefail
umask 077
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
cd /

request=/run/mqcluster-deploy
package=/var/cache/mqcluster/package
program=$package/root/usr/bin/mqcluster
run=$1 command=$2
shift 2

fail() { echo "$*" >&2; exit 1; }

# packed ARGUMENT... runs the program of the package. If /var is mounted noexec, neither it nor the scripts of a deb could run.
# Their two directories are then executable in a mount namespace that only this command has.
packed() {
  local dir mounts=
  for dir in $package /var/lib/dpkg; do
    case $(findmnt --noheadings --output OPTIONS --target "$dir" || true) in
    *noexec*) mounts+="mount --bind $dir $dir && mount -o remount,bind,exec $dir && " ;;
    esac
  done
  if [ -z "$mounts" ]; then
    $program "$@"
  else
    unshare --mount --propagation slave sh -c "$mounts exec \"\$@\"" - $program "$@"
  fi 9>&-
}

# is_supported succeeds if the package has at least the feature level of release 0.6.0.
is_supported() {
  local pattern="\"feature_level\": *([0-9]+)"
  [[ $(packed version -o json) =~ $pattern ]] && [ "${BASH_REMATCH[1]}" -ge 22 ]
}

# Descriptor 8 is locked while an operator is at work, and descriptor 9 while one of the commands is.
exec 9>>$request.step.lock

if [ "$command" = lock ]; then
  exec 8>>$request.lock
  flock --wait 5 8 || fail "another terraform apply is at work here, started by $(cat $request/operator)"
  flock --wait 5 9 || { echo "waiting for a step of an interrupted run to end" >&2; flock 9; }
  rm -rf $request
  mkdir -p $request/files
  echo "$run" >$request/run
  echo "$1 at $(date -u +%FT%TZ)" >$request/operator
  flock --unlock 9
  echo locked
  # The lock ends with the heartbeats of apply.sh, even if its machine has vanished.
  while read -r -t 60; do :; done
  exec 8>&-
  flock 9
  [ "$(cat $request/run)" != "$run" ] || rm -rf $request
  exit
fi

flock 9
[ "$(cat $request/run 2>/dev/null)" = "$run" ] || fail "the lock on this host was lost, perhaps through a reboot"

case $command in
has) [ "$(cat $package/sha256 2>/dev/null)" != "$1" ] || ! is_supported || echo yes ;;
stage)
  rm -rf $package
  mkdir -p $package/root
  cat >"$package/package.$2"
  [ "$(sha256sum <"$package/package.$2")" = "$1  -" ] || fail "the package did not arrive whole, or changed after terraform plan"
  case $2 in
  deb) dpkg-deb --extract $package/package.deb $package/root ;;
  # rpm2cpio exits with 1 because nFPM records the size of the files as that of the archive. cpio notices any real failure.
  rpm) cpio --extract --make-directories --no-absolute-filenames --directory $package/root < <(rpm2cpio $package/package.rpm) 2>/dev/null ;;
  esac || fail "this host cannot unpack the package: use a deb for Debian and Ubuntu, and an rpm for the RHEL family"
  packed version >/dev/null || fail "the program in the package does not run here: if the error above is about its format, use a package for the architecture $(uname -m)"
  is_supported || fail "the package is too old for this module: use version 0.6.0 or later"
  echo "$1" >$package/sha256
  ;;
receive) cat >"$request/$1" ;;
receive-files) while read -r name size; do head --bytes "$size" >"$request/files/$name"; done ;;
inspect) printf "\"started\":%s,\"facts\":%s,\"ended\":%s" "$(date +%s)" "$(packed servers 1 "$1" inspect)" "$(date +%s)" ;;
run) packed servers 1 "$@" ;;
esac
