# shellcheck shell=bash
# What the stages need, how to check for it and how to install it. Sourced by .ci/run.

have() { command -v "$1" >/dev/null; }

# missing_packages prints the packages in .ci/needs that are not installed.
missing_packages() {
  local package probe
  while read -r package probe; do
    case $probe in
      /*) compgen -G "$probe" >/dev/null ;;
      *) have "$probe" ;;
    esac || echo "$package"
  done < <(grep '^[a-z]' .ci/needs) | sort -u
}

# check-packages and check-servers take their Debian mirror from apt's package lists.
have_apt_lists() { [ -n "$(apt-get indextargets 'Created-By: Packages' 2>/dev/null)" ]; }

# install_packages installs the missing packages. If it cannot, preflight reports them.
install_packages() (
  local -a missing
  mapfile -t missing < <(missing_packages)
  [ "${#missing[@]}" -gt 0 ] || ! have_apt_lists || return 0
  [ "$EUID" -eq 0 ] && have apt-get || return 0
  # Debian runs policy-rc.d before it starts a service, and exit code 101 forbids the start.
  if [ ! -e /usr/sbin/policy-rc.d ]; then
    trap 'rm -f /usr/sbin/policy-rc.d' EXIT
    printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
    chmod 755 /usr/sbin/policy-rc.d
  fi
  apt-get update -qq &&
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
)

# provider_mirror prints the local mirror that holds Terraform's AWS provider, in the form
# that terraform init -plugin-dir expects.
provider_mirror() {
  local place found
  for place in "${TF_PLUGIN_DIR:-}" "${TF_PLUGIN_CACHE_DIR:-}" ~/.terraform.d/plugins ~/.local/share/terraform/plugins \
    /usr/local/share/terraform/plugins /usr/share/terraform/plugins /usr/local/lib /usr/lib /opt /srv /var/lib; do
    [ -n "$place" ] && [ -d "$place" ] || continue
    found=$(find -L "$place" -maxdepth 8 -path '*/hashicorp/aws/*' -name 'terraform-provider-aws*' -print -quit 2>/dev/null) || true
    [ -z "$found" ] || { echo "${found%/*/hashicorp/aws/*}"; return; }
  done
}

# at_least WANTED TEXT succeeds if the first version number in TEXT is WANTED or later.
at_least() {
  [[ $2 =~ [0-9]+(\.[0-9]+)+ ]] && printf '%s\n' "$1" "${BASH_REMATCH[0]}" | sort -CV
}

have_provider() {
  local dir
  for dir in "$TF_PLUGIN_DIR"/*/hashicorp/aws/5.*; do
    ! at_least 5.100.0 "${dir##*/}" || return 0
  done
  return 1
}

# The compatibility tests and check-packages read the released commits.
have_releases() {
  local commit
  for commit in $(sed -n 's/^RELEASES := //p' Makefile); do
    git cat-file -e "$commit^{commit}" || return
  done
}

# require WHAT REMEDY COMMAND... reports WHAT as missing if COMMAND fails.
require() {
  "${@:3}" >/dev/null 2>&1 || { printf 'missing: %s\n  remedy: %s\n' "$1" "$2"; unmet=$((unmet + 1)); }
}

# preflight reports every missing prerequisite of the selected stages. It changes nothing.
preflight() {
  local unmet=0 go packages program
  go=$(sed -n 's/^go //p' go.mod)
  require "Go $go or later" "install it from https://go.dev/dl and add it to PATH" at_least "$go" "$(go env GOVERSION 2>/dev/null)"
  for program in git make; do
    require "$program" "apt-get install $program" have "$program"
  done
  require "a git working tree" "run CI in a clone of the repository" git rev-parse HEAD

  if selected unit race e2e interop deploy infrastructure long release; then
    packages=$(missing_packages | tr '\n' ' ')
    require "Debian packages: $packages" "run a stage as root, which installs them, or run apt-get install $packages" test -z "$packages"
  fi
  if selected static unit e2e interop long; then
    require "Node.js 26 or later" "install it from https://nodejs.org and add it to PATH" at_least 26 "$(node --version 2>/dev/null)"
    require "npm" "install it with Node.js" have npm
  fi
  if selected unit e2e deploy infrastructure long release; then
    require "root" "run CI as root; make test works without it" test "$EUID" -eq 0
    require "mount, network and PID namespaces" "run as root in a virtual machine or a privileged container" unshare --mount --net --pid --fork true
  fi
  if selected unit; then
    require "user namespaces" "set the sysctl user.max_user_namespaces above 0; install util-linux 2.35 or later" unshare --map-user=1000 true
  fi
  if selected e2e deploy long release; then
    require "a free loop device" "run modprobe loop as root; a container needs access to /dev/loop*" losetup --find
  fi
  if selected infrastructure release; then
    require "Terraform 1.11 or later" "install it from https://developer.hashicorp.com/terraform/install" \
      at_least 1.11 "$(CHECKPOINT_DISABLE=1 terraform version 2>/dev/null | grep '^Terraform')"
  fi
  if selected e2e long; then
    require "a limit of 12,000 open files" "raise the hard limit: ulimit -Hn 12000" bash -c 'ulimit -Sn 12000'
  fi
  if selected e2e infrastructure long release; then
    require "the released commits in the git history" "git fetch --unshallow" have_releases
  fi
  if selected static e2e interop deploy infrastructure long release; then
    require "micromamba, which installs actionlint, GoReleaser, Helm and other tools" "install conda-forge's micromamba package" micromamba --version
  fi
  if selected deploy infrastructure release; then
    require "apt's package lists" "run apt-get update on Debian" have_apt_lists
  fi
  if selected infrastructure release; then
    require "Terraform's AWS provider, 5.100 or a later 5.x, in a local mirror" \
      "download it with terraform -chdir=deploy/terraform/roots/aws init, and set TF_PLUGIN_DIR to the absolute path of .terraform/providers there" have_provider
  fi
  [ "$unmet" -eq 0 ]
}
