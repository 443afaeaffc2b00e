package kinds

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
)

func TestCheck(t *testing.T) {
	many := func(section, entry string, n int) string {
		lines := []string{section + ":"}
		for i := range n {
			lines = append(lines, fmt.Sprintf(entry, i))
		}
		return strings.Join(lines, "\n")
	}
	const secrets = `users: {a: {password_file: /no/such/file}, b: {password_env: NOT_SET}}
connectors:
  hook: {from: [a], webhook: {url_env: URL, ca_file: ca, cert_env: CERT, key_file: (stored), header_envs: {X-Key: KEY}}}
`
	const bridge = "connectors:\n  x: {mqtt: {address: 'tls://127.0.0.1:2', topics: [a out]%s}}\n"
	for _, tt := range []struct{ file, want string }{
		{secrets, ""},
		{"", "empty"},
		{"users:\n  a: {role: x}", `f:2: unknown key "role"`},
		{"users:\n  a: {limits: {inflight: 100000000}}", "f:2: "},
		{"users:\n  a: {password_env: $A}", "f:2: password_env: the reference is malformed"},
		{"users:\n  a: {password_file: (stored)}", "f:2: password_file: (stored) is not possible"},
		{"connectors:\n  x: {webhook: {url_env: URL}}", "f:2: connector \"x\": from is missing"},
		{fmt.Sprintf(bridge, ", ca_pem: nonsense"), "contains no PEM certificate"},
		{fmt.Sprintf(bridge, ", passwords: true"), "f:2: connector \"x\": mqtt.passwords applies only"},
		{fmt.Sprintf(bridge, "") + "  y: {mqtt: {address: 'tls://127.0.0.1:2', topics: [a in]}}", "f:3: connector \"y\": together with connector x"},
		{"histories:\n  a: {filters: [a/#]}\n  b: {filters: [+/b]}", `f:3: the filter "+/b" of history "b" overlaps`},
		{"shares:\n  g: {strategy: first}", ""},
		{"shares:\n  g: {strategy: sticky}", `f:2: "sticky" is not a strategy`},
		{many("histories", "  h%d: {filters: [t%[1]d]}", fsm.MaxHistories+1), "f:18: a cluster can have at most"},
		{many("connectors", "  c%d: {from: [a], webhook: {url_env: URL}}", fsm.MaxConnectors+1), "would have 201 connectors"},
	} {
		errs := Check(t.Context(), []byte(tt.file))
		if tt.want == "" && len(errs) > 0 || tt.want != "" && (len(errs) != 1 || !strings.Contains(errs[0].In("f"), tt.want)) {
			t.Errorf("got %v, want %q for:\n%.300s", errs, tt.want, tt.file)
		}
	}
}
