// Package tenant has the commands that manage tenants.
package tenant

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/units"
)

// Command returns mqcluster tenant and its subcommands.
func Command(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("tenant", "Share the cluster between companies",
		`A tenant has its own topics, client IDs, roles, quotas and administrators. Everything
outside the tenants is called the park, which sees each tenant's topics under a prefix.
To manage a tenant's users, rules, devices and messages, add --tenant to their commands.`,
		"  mqcluster tenant set acme --connections 500\n  mqcluster user add acme.m1 --tenant acme --role meters",
		setCommand, listCommand, showCommand, usageCommand, moveCommand, suspendCommand, resumeCommand, removeCommand)
}

func listCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the tenants",
		Long:    "Lists the tenants with their state, and what they use of each quota.",
		Example: "  mqcluster tenant list",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			all, err := c.ListTenants(ctx)
			return cli.List(&r.Output, all, err, "TENANT STATE PREFIX CONNECTIONS SESSIONS USERS RETAINED QUEUED", func(t api.Tenant) []any {
				row := []any{t.Name, t.State, t.Prefix}
				for _, q := range t.QuotaUses() {
					row = append(row, usedText(t, q)+"/"+limitText(q.Name, q.Limit))
				}
				return row
			})
		}),
	}
}

func showCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "show NAME",
		Short:   "Show the state and the quotas of a tenant",
		Long:    "Shows a tenant's state and prefix, and what it uses of each quota. Its own API tokens may do this too.",
		Example: "  mqcluster tenant show acme",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			t, err := c.TenantSummary(ctx, args[0])
			return r.Show(t, err, func() {
				fmt.Fprintf(r.Out, "Tenant %s is %s. It was created %s with the prefix %s\n\n", t.Name, t.State, r.TimeText(t.Created), cli.Printable(t.Prefix))
				table := r.Table("QUOTA USED LIMIT")
				for _, q := range t.QuotaUses() {
					table.Row(q.Name, usedText(t, q), limitText(q.Name, q.Limit))
				}
				table.Row("delayed_messages", t.Delayed, t.DelayedLimit)
				table.Row("message_rate", "", limitText("message_rate", t.Quotas.MessageRate))
				table.Row("byte_rate", "", limitText("byte_rate", t.Quotas.ByteRate))
				table.Flush()
				if t.Throttled {
					fmt.Fprintln(r.Out, "\nIt is throttled, because it publishes far more than usual into a queue or history that others share.")
				}
			})
		}),
	}
}

func amountText(quota string, n int64) string {
	if strings.Contains(quota, "byte") {
		return units.Size(n).Rounded()
	}
	return strconv.FormatInt(n, 10)
}

func usedText(t api.Tenant, q api.QuotaUse) string {
	if t.QueueUnknown && q.Name == "queue_bytes" {
		return "unknown"
	}
	return amountText(q.Name, q.Used)
}

func limitText(quota string, limit int64) string {
	if limit == 0 {
		return "unlimited"
	}
	return amountText(quota, limit)
}
