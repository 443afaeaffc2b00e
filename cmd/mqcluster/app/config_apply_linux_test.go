package app

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/terminal"
)

func TestApplyAsksFirst(t *testing.T) {
	lockouts := []api.Lockout{{Reason: "the port is gone"}}
	for name, c := range map[string]struct {
		lockouts      []api.Lockout
		flag, typed   string // There is no terminal if nothing is typed.
		asks, applies bool
	}{
		"declined":   {lockouts, "", "\n", true, false},
		"confirmed":  {lockouts, "", "yes\n", true, true},
		"with --yes": {lockouts, "--yes", "\n", false, true},
		"dry run":    {lockouts, "--dry-run", "\n", false, false},
		"script":     {lockouts, "", "", false, true},
		"harmless":   {nil, "", "\n", false, true},
	} {
		var applied atomic.Bool
		var operations api.Operations
		result := api.ConfigResult{Changes: []api.ConfigChange{{Key: "listeners"}}, Devices: api.LockoutReport{Lockouts: c.lockouts}}
		operations.PlanConfig = func(context.Context, api.ConfigRequest) (api.ConfigResult, error) { return result, nil }
		operations.ApplyConfig = func(context.Context, api.ConfigRequest) (api.ConfigResult, error) {
			applied.Store(true)
			return result, nil
		}
		socket := t.TempDir() + "/s"
		server, err := admin.Open(t.Context(), admin.Config{Socket: socket}, admin.Deps{Operations: operations, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		var out bytes.Buffer
		a := &App{Console: &cli.Console{In: strings.NewReader(""), Out: &out, Err: &out}}
		if c.typed != "" {
			person, program := terminal.Open(t)
			a.In = program
			fmt.Fprint(person, c.typed)
		}
		code := a.Run(t.Context(), a.configCommand, append([]string{"apply", "--admin.socket", socket}, strings.Fields(c.flag)...))
		asked, told := strings.Contains(out.String(), "Type yes"), strings.Contains(out.String(), "the port is gone")
		if asked != c.asks || told != (c.lockouts != nil) || applied.Load() != c.applies || (code != 0) != (name == "declined") {
			t.Errorf("%s: exit code %d, applied: %t\n%s", name, code, applied.Load(), &out)
		}
		require.NoError(t, server.Close())
	}
}
