#!/usr/bin/env bash
# usage: ./preview.sh [-var NAME=VALUE | -var-file FILE]...
#
# Prints the plan, inspects the hosts, and prints what terraform apply would do on each. It changes neither them nor the state.
# TERRAFORM names the program, if that is not terraform or tofu in PATH.
set -euo pipefail
cd "$(dirname "$0")"

terraform=${TERRAFORM:-$(command -v terraform || echo tofu)}
"$terraform" plan -input=false "$@"
# shellcheck disable=SC2016 # Terraform expands these.
answer=$("$terraform" console "$@" <<<'join("", [for name, value in local.environment : "export ${name} ${base64encode(value)}\n"])')
while read -r _ name value; do
  export "$name=$(base64 --decode <<<"$value")"
done < <(grep '^export ' <<<"$answer")
exec bash apply.sh preview
