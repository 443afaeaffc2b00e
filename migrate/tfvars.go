package migrate

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// moduleVariables converts a part of mqcluster.yaml to the variable settings of deploy/terraform/roots/servers.
func moduleVariables(fragment string) (string, error) {
	settings := map[string]any{}
	if err := yaml.Unmarshal([]byte(fragment), &settings); err != nil {
		return "", err
	}
	// The module needs a listener on this port. Its default one admits nobody until the cluster issues a certificate.
	if !strings.Contains(fragment, `address: ":8883"`) {
		listeners, _ := settings["listeners"].([]any)
		settings["listeners"] = append(listeners, map[string]any{"name": "main", "kind": "tls", "address": ":8883", "tls": map[string]any{"require_client_cert": true}})
	}
	return "\n# From mosquitto.conf. The module adds each server's own address, and proxy_from.\nsettings = " + formatHCL(settings, "") + "\n", nil
}

// templateEscaper keeps Terraform from evaluating a string.
var templateEscaper = strings.NewReplacer("${", "$${", "%{", "%%{")

func formatHCL(value any, indent string) string {
	var lines strings.Builder
	inner := indent + "  "
	switch value := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			fmt.Fprintf(&lines, "%s%s = %s\n", inner, key, formatHCL(value[key], inner))
		}
		return "{\n" + lines.String() + indent + "}"
	case []any:
		for _, item := range value {
			fmt.Fprintf(&lines, "%s%s,\n", inner, formatHCL(item, inner))
		}
		return "[\n" + lines.String() + indent + "]"
	}
	text, _ := json.Marshal(value) // This cannot fail for a string, an integer or a bool.
	return templateEscaper.Replace(string(text))
}
