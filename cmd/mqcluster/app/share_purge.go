package app

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/connectors"
)

func sharePurgeCommand(r *cli.Remote) *cobra.Command {
	var confirm bulkFlags
	cmd := &cobra.Command{
		Use:   "purge GROUP",
		Short: "Discard the messages that wait in a share group",
		Long: `Permanently discards the messages that wait for a member of a share group, including the
deferred ones, after a confirmation. It keeps those that members hold, and those that are
set aside. Name a tenant's group in full, such as '$acme:billing'.`,
		Example: "  mqcluster share purge billing --dry-run\n  mqcluster share purge billing --yes",
	}
	confirm.addTo(cmd, "the messages")
	cmd.RunE = r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
		if err := api.CheckShareName(args[0]); err != nil {
			return err
		}
		g, err := c.ShowShare(ctx, args[0])
		if err != nil {
			return err
		}
		if g.Refused > 0 {
			r.Warn(fmt.Sprintf("this keeps the %s that the group has set aside: see mqcluster share refused %s",
				connectors.CountMessages(int(g.Refused)), prose.LastArgument(g.Name, "GROUP")))
		}
		return confirm.discardCounted(cmd, r, int(g.Waiting), "waiting in share group "+cli.Printable(g.Name), func(ctx context.Context, c *api.Client) error {
			return settleRefused(ctx, r, c.DiscardShareRefused, api.ShareSelection{Name: g.Name, Backlog: true}, "discarded")
		})
	})
	return cmd
}

// discardCounted calls discard once the operator has confirmed the count. discard gets a new timeout, because the answer can take long.
func (f *bulkFlags) discardCounted(cmd *cobra.Command, r *cli.Remote, count int, which string, discard func(context.Context, *api.Client) error) error {
	what := fmt.Sprintf("would discard %s %s", connectors.CountMessages(count), which)
	if count == 0 {
		what = "there are no messages " + which + ": nothing to do"
	}
	if proceed, err := f.confirm(r, connector.Moved{Messages: count}, what, "messages", count); !proceed {
		return err
	}
	r.SetDefaultTimeout(cmd, bulkTimeout)
	return r.Call(cmd, discard)
}
