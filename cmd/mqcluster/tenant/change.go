package tenant

import (
	"context"
	"errors"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func setCommand(r *cli.Remote) *cobra.Command {
	var q api.TenantRequest
	cmd := &cobra.Command{
		Use:   "set NAME",
		Short: "Create a tenant, or change its quotas",
		Long: `Creates or updates a tenant. Omitted flags keep their values, and a quota of 0 means no limit.
A lower quota disconnects nobody, but needs confirmation if it drops queued messages.`,
		Example: "  mqcluster tenant set acme\n  mqcluster tenant set acme --connections 500 --queue-bytes 1GiB",
	}
	f := cmd.Flags()
	f.StringVar(&q.Prefix, "prefix", "", "prefix under which the park sees the topics; it cannot change (default: tenants/NAME/)")
	f.Var(quotaFlag{&q.Quotas.Connections, "int"}, "connections", "connected clients (default: 1000)")
	f.Var(quotaFlag{&q.Quotas.Sessions, "int"}, "sessions", "sessions, connected or offline (default: 10000)")
	f.Var(quotaFlag{&q.Quotas.Users, "int"}, "users", "stored users (default: 10000)")
	f.Var(quotaFlag{&q.Quotas.RetainedBytes, "size"}, "retained-bytes", "size of the retained messages (default: 64MiB)")
	f.Var(quotaFlag{&q.Quotas.QueueBytes, "size"}, "queue-bytes", "size of the queued messages (default: no limit)")
	f.Var(quotaFlag{&q.Quotas.MessageRate, "int"}, "message-rate", "published messages per second on each node (default: no limit)")
	f.Var(quotaFlag{&q.Quotas.ByteRate, "size"}, "byte-rate", "published bytes per second on each node (default: no limit)")
	f.BoolVar(&q.Force, "yes", false, "do not ask for confirmation")
	set := r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
		change, err := c.SetTenant(ctx, q)
		return r.ShowChange(change, err, "Tenant "+q.Name+" is set.")
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q.Name = args[0]
		if f.Changed("prefix") && q.Prefix == "" {
			return cli.Usagef("--prefix is empty: give one that ends in /, or omit the flag")
		}
		err := tenancy.CheckName(q.Name)
		if err == nil {
			err = set(cmd, args)
		}
		if err == nil || fault.From(err).Code != fault.ForceRequired {
			return err
		}
		if err := r.ConfirmByName(fault.From(err).Args["reason"], "tenant", q.Name); err != nil {
			return err
		}
		q.Force = true
		return set(cmd, args)
	}
	return cmd
}

// quotaFlag is a number or a size that stays nil unless its flag is given.
type quotaFlag struct {
	to   **int64
	kind string
}

func (f quotaFlag) String() string { return "" }
func (f quotaFlag) Type() string   { return f.kind }

func (f quotaFlag) Set(text string) error {
	if f.kind == "size" {
		size, err := units.ParseSize(text)
		*f.to = new(int64(size))
		return err
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if *f.to = &n; err != nil || n < 0 {
		return errors.New("must be a whole number, or 0 for no limit")
	}
	return nil
}

func suspendCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "suspend NAME",
		Short: "Disconnect a tenant's clients, and refuse new ones",
		Long: `Disconnects a tenant's clients without their last wills, and refuses new ones. Its data stays
and keeps expiring. Its administrators can read only its state and its usage.`,
		Example: "  mqcluster tenant suspend acme",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.SuspendTenant(ctx, args[0])
			return r.ShowChange(change, err, "Tenant "+args[0]+" is suspended.")
		}),
	}
}

func resumeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "resume NAME",
		Short:   "End the suspension of a tenant",
		Long:    "Lets a suspended tenant's clients connect again.",
		Example: "  mqcluster tenant resume acme",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.ResumeTenant(ctx, args[0])
			return r.ShowChange(change, err, "Tenant "+args[0]+" is active.")
		}),
	}
}

func removeCommand(r *cli.Remote) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Delete a suspended tenant and its data",
		Long: `Deletes a suspended tenant's users, rules, tokens, sessions, device records, and retained and
delayed messages, and revokes its certificates. Its usage stays, and so do recorded messages
until they age out. The name and the prefix cannot be used again, unless the tenant was never used.`,
		Example: "  mqcluster tenant suspend acme\n  mqcluster tenant remove acme",
	}
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		name := args[0]
		if !*yes {
			if err := r.ConfirmByName("removing tenant "+name+" deletes its users, sessions and messages", "tenant", name); err != nil {
				return err
			}
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			change, err := c.RemoveTenant(ctx, name)
			return r.ShowChange(change, err, "Tenant "+name+" is removed.", "There is no tenant "+name+".")
		})
	}
	return cmd
}
