variable "hosts" {
  description = "The name and the IPv4 address of each server, at least three. The name becomes the ID of its node."
  type        = map(string)

  # The program checks these too, but they reach a shell before it does.
  validation {
    condition     = length(var.hosts) >= 3
    error_message = "List at least three hosts: fewer do not survive the loss of one."
  }
  validation {
    condition     = alltrue([for name in keys(var.hosts) : can(regex("^[a-z0-9]([a-z0-9-]*[a-z0-9])?$", name))])
    error_message = "A name may have only lower-case letters, digits and hyphens, because it becomes the node ID."
  }
  validation {
    condition     = alltrue([for address in values(var.hosts) : can(cidrnetmask("${address}/32"))])
    error_message = "Specify each host by its own IPv4 address. Put a user, a port or a jump host into ssh_command."
  }
  validation {
    condition     = length(distinct(values(var.hosts))) == length(var.hosts)
    error_message = "Two hosts have the same address."
  }
}

variable "address" {
  description = "An unused IPv4 address of the hosts' network, which one of them holds for clients; null: the site has its own load balancer."
  type        = string
  default     = null
}

variable "package" {
  description = "Path of the deb or rpm of mqcluster on this machine. Another package upgrades the hosts."
  type        = string

  validation {
    condition     = can(regex("\\.(deb|rpm)$", var.package)) && fileexists(pathexpand(var.package))
    error_message = "Specify an existing file that ends in .deb or .rpm. make deb and make rpm build them."
  }
}

variable "ssh_command" {
  description = "How to run ssh, such as \"ssh -l admin -i ~/.ssh/plant\". A user other than root needs sudo without a password."
  type        = string
  default     = "ssh"
}

variable "server_names" {
  description = "DNS names and further addresses at which clients connect, for the nodes' certificates."
  type        = list(string)
  default     = []
}

variable "balancers" {
  description = "The networks, in CIDR notation, of the site's own load balancers that send the PROXY protocol."
  type        = list(string)
  default     = []
}

variable "zones" {
  description = "The server room of each host, by the name of the host."
  type        = map(string)
  default     = {}
}

variable "witness" {
  description = "The name of a host that votes but takes no clients; null: none."
  type        = string
  default     = null
}

variable "backup" {
  description = "The keys of the section backup of mqcluster.yaml, such as directory and recipient; null: no scheduled backups."
  type        = any
  default     = null
}

variable "alarm_webhook" {
  description = "The keys of the section alarms.webhook of mqcluster.yaml, such as url_file and format; null: no webhook."
  type        = any
  default     = null
}

variable "settings" {
  description = "Further keys of mqcluster.yaml. Here, in backup and in alarm_webhook, a relative path of a file is copied from this machine."
  type        = any
  default     = {}
}

variable "tolerated_pause" {
  description = "How long the holder of the floating address may pause, as for a snapshot, before the address moves; null: 3s."
  type        = string
  default     = null
}

variable "allow_lockout" {
  description = "Apply a change although it locks devices out. Pass it with -var, so that it holds for one apply only."
  type        = bool
  default     = false
}
