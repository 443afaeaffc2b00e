package app

import (
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func (a *App) delayedCommand() *cobra.Command {
	return a.RemoteGroup("delayed", "List and cancel delayed messages",
		"A message to $delayed/SECONDS/TOPIC waits in the cluster, and is then published to TOPIC.",
		"  mqcluster delayed list 'lights/#'\n  mqcluster delayed cancel 4711.3",
		delayedListCommand, delayedCancelCommand, delayedClearCommand, delayedPublishCommand)
}

func delayedListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "list [FILTER]",
		Short: "List the delayed messages that wait",
		Long: `Lists the delayed messages in the order in which they are due. FILTER selects them by the
topic to which they will be published. An overdue message has missed delayed.max_late, and waits
for delayed publish or delayed clear --overdue.`,
		Example: "  mqcluster delayed list 'lights/#'",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			all, _, err := cli.FetchPages(math.MaxInt, func(cursor string, size int) (api.Page[api.DelayedMessage], error) {
				return c.ListDelayed(ctx, api.DelayedQuery{Filter: cli.OptionalArg(args), Cursor: cursor, Limit: size})
			})
			return cli.List(&r.Output, all, err, "POSITION DUE TOPIC QOS BYTES PUBLISHER STATE PAYLOAD", func(m api.DelayedMessage) []any {
				state := "waiting"
				if m.Overdue {
					state = "overdue"
				}
				return []any{m.Position, r.TimeText(m.Due), m.Topic, m.QoS, cli.Bytes(m.Size), m.Publisher, state, cli.PayloadText(m.Payload)}
			})
		}),
	}
}

func delayedCancelCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "cancel POSITION",
		Short: "Cancel a delayed message",
		Long: `Deletes a delayed message, so that it is never published. It exits with 1 if the message no
longer waits, because it may have been published.`,
		Example: "  mqcluster delayed cancel 4711.3",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.CancelDelayed(ctx, args[0])
			if err == nil && change.NotFound {
				return fault.DelayedNotFound.New(args[0])
			}
			return r.ShowChange(change, err, "delayed message "+args[0]+" is cancelled")
		}),
	}
}

func delayedClearCommand(r *cli.Remote) *cobra.Command {
	var overdue bool
	cmd := &cobra.Command{
		Use:   "clear FILTER",
		Short: "Cancel the delayed messages that match a filter",
		Long: `Deletes the delayed messages that delayed list shows for the same filter, so that they are
never published, and prints how many there were.`,
		Example: "  mqcluster delayed clear 'lights/#'",
		PreRun:  func(cmd *cobra.Command, _ []string) { r.SetDefaultTimeout(cmd, bulkTimeout) },
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			cancel := c.ClearDelayed
			if overdue {
				cancel = c.ClearOverdue
			}
			cleared, err := cancel(ctx, args[0])
			return r.ShowChangeAs(cleared, cleared.Change, err, fmt.Sprintf("delayed messages cancelled: %d", cleared.Cancelled))
		}),
	}
	cmd.Flags().BoolVar(&overdue, "overdue", false, "cancel only the messages that are overdue")
	return cmd
}

func delayedPublishCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "publish FILTER",
		Short: "Publish the overdue messages that match a filter",
		Long: `Publishes the messages that delayed list shows as overdue for the same filter, in the order in
which they were due. A message whose publisher has lost access stays overdue.`,
		Example: "  mqcluster delayed publish 'lights/#'",
		PreRun:  func(cmd *cobra.Command, _ []string) { r.SetDefaultTimeout(cmd, bulkTimeout) },
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			done, err := c.PublishOverdue(ctx, args[0])
			text := fmt.Sprintf("overdue messages published: %d", done.Published)
			if done.Skipped > 0 {
				text += fmt.Sprintf("; skipped, because their publisher has lost access or they no longer wait: %d", done.Skipped)
			}
			return r.ShowChangeAs(done, done.Change, err, text)
		}),
	}
}
