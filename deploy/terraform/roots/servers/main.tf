# A cluster on a site's own Linux servers, with one floating address for clients.
# docs/operations/own-servers.md is the manual. No provider is needed, so this works offline.

terraform {
  required_version = ">= 1.9"
}

locals {
  ca_file = abspath("${path.root}/mqcluster-output/ca.pem")
  servers = [for name, address in var.hosts : address if name != var.witness]
  # Clients use the first of these: a DNS name, the floating address, or else a node.
  client_host = concat(var.server_names, compact([var.address]), local.servers)[0]

  site = {
    hosts           = var.hosts
    address         = var.address
    server_names    = var.server_names
    balancers       = var.balancers
    zones           = var.zones
    witness         = var.witness
    backup          = var.backup
    alarm_webhook   = var.alarm_webhook
    settings        = var.settings
    tolerated_pause = var.tolerated_pause
    allow_lockout   = var.allow_lockout
  }
  # preview.sh reads this too.
  environment = {
    HOSTS          = join("\n", [for name, address in var.hosts : "${name} ${address}"])
    PACKAGE        = pathexpand(var.package)
    PACKAGE_SHA256 = filesha256(pathexpand(var.package))
    SSH_COMMAND    = var.ssh_command
    CA_FILE        = local.ca_file
    SITE           = jsonencode(merge(local.site, { unknown_variables = local.unknown_variables }))
  }
}

# One resource handles all hosts, because Terraform cannot order the instances of for_each.
# The hosts keep all state and secrets, so this resource records nothing, and destroying it changes nothing.
resource "terraform_data" "cluster" {
  # Terraform cannot see a reinstalled host, so every apply inspects the hosts.
  triggers_replace = plantimestamp()

  provisioner "local-exec" {
    interpreter = ["bash"]
    command     = "${path.module}/apply.sh"
    environment = local.environment
  }
}
