# Records the variables and the files of the last successful apply, so that a plan shows what has changed since.
# Terraform cannot walk a nested value, so these expressions search its JSON.

locals {
  json_string = "\"(?:[^\"\\\\]|\\\\.)*\""
  file_value  = "file\":(${local.json_string})"
  # A URL or a field of a login request can contain a token.
  secret_value = "(\"(?:\\w*urls?|proxy|endpoint|fields)\":)(?:${local.json_string}|\\[(?:${local.json_string},?)*\\])"

  configuration = jsonencode({ backup = var.backup, alarm_webhook = var.alarm_webhook, settings = var.settings })
  apply_file    = try(coalesce(var.settings.apply.file), "/")
  apply_json    = startswith(local.apply_file, "/") ? "" : try(jsonencode(yamldecode(file(local.apply_file))), "")
  apply_paths = flatten([
    [for match in regexall("_${local.file_value}", local.apply_json) : jsondecode(match[0])],
    [for match in regexall("\"header_files\":(\\{[^}]*\\})", local.apply_json) : try(values(jsondecode(match[0])), [])],
  ])
  copied_files = toset(concat(
    [for match in regexall(local.file_value, local.configuration) : jsondecode(match[0]) if !startswith(match[0], "\"/")],
    [for path in local.apply_paths : trimprefix("${dirname(local.apply_file)}/${path}", "./") if !startswith(path, "/")],
  ))
}

# Terraform only warns about a misspelt variable, and then uses the default. A parent module's files have other variables.
locals {
  variable_files = abspath(path.root) == abspath(path.module) ? fileset(path.module, "{terraform,*.auto}.{tfvars,tfvars.json}") : []
  assigned_names = flatten([for name in local.variable_files : try(
    keys(jsondecode(file("${path.module}/${name}"))),
    regexall("(?m)^([\\w-]+)\\s*=", file("${path.module}/${name}")),
  )])
  # The keys inside a value need not be indented.
  known_names       = concat(["package", "ssh_command"], flatten(regexall("\"([\\w-]+)\":", jsonencode(local.site))))
  unknown_variables = [for name in local.assigned_names : name if !contains(local.known_names, name)]
}

resource "terraform_data" "changes" {
  # A checksum would let a reader of the plan test guesses of a password. So it is hidden, and the state has only a part of it.
  triggers_replace = merge(local.site, jsondecode(replace(local.configuration, "/${local.secret_value}/", "$1\"(hidden)\"")), {
    package       = { path = var.package, sha256 = local.environment.PACKAGE_SHA256 }
    files         = { for path in local.copied_files : path => sensitive(try(substr(filesha256(path), 0, 6), "missing")) }
    hidden_values = sensitive(substr(sha256(jsonencode(regexall("(${local.secret_value})", local.configuration))), 0, 6))
  })

  # After a failed apply, the previous record remains, and the next plan shows the same changes.
  depends_on = [terraform_data.cluster]
  lifecycle {
    create_before_destroy = true
  }
}
