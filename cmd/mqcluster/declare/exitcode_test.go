package declare

import (
	"bytes"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func TestCheckNeedsNothingButTheFile(t *testing.T) {
	const valid, invalid = "users: {a: {password_env: NOT_SET}}", "users:\n  a: {role: x}"
	for _, tt := range []struct {
		file, flags string
		code        int
		want        string
	}{
		{valid, "--check --config /no/such/file", 0, "the file is valid"},
		{valid, "--check -o json", 0, `"valid": true`},
		{invalid, "--check", 1, "standard input:2: unknown key"},
		{invalid, "--check -o json", 1, `"line": 2`},
		{valid, "--check --dry-run", 2, "mutually exclusive"},
		{valid, "--exit-code", 2, "requires --dry-run"},
	} {
		var out bytes.Buffer
		console := &cli.Console{In: strings.NewReader(tt.file), Out: &out, Err: &out}
		code := console.Run(t.Context(), func() *cobra.Command { return ApplyCommand(console) }, strings.Fields("-f - "+tt.flags))
		if code != tt.code || !strings.Contains(out.String(), tt.want) {
			t.Errorf("%s: exit code %d, want %d and %q in:\n%s", tt.flags, code, tt.code, tt.want, &out)
		}
	}
}
