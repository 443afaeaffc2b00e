// Package declare has the commands export and apply.
package declare

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func ExportCommand(a *cli.Console) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Print users, ACLs, settings, connectors and histories as a file for apply",
		Long: `Prints the cluster's settings, ACLs, users with their limits, connectors, histories, tenants
and share strategies as YAML. The same configuration always gives the same bytes.

The output contains no secrets. Passwords are left out, and each secret of a connector
is written as (stored). Applied to the same cluster, the file keeps them all. Users from
authentication backends and device enrolment are not exported. An export is not a
backup: see mqcluster backup.`,
		Example: "  mqcluster export > cluster.yaml",
	}
	r := a.RemoteFlags(cmd)
	cmd.RunE = r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
		out, err := c.Export(ctx)
		return r.Show(out, err, func() {
			fmt.Fprint(r.Out, out.Text)
			r.Warn(out.Warnings...)
		})
	})
	return cmd
}
