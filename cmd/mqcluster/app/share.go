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

func (a *App) shareCommand() *cobra.Command {
	return a.RemoteGroup("share", "Inspect and manage share groups",
		`Clients that subscribe to $share/GROUP/FILTER form a share group, and each message goes
to one of them. Messages wait in the group's backlog until a member has room.`,
		"  mqcluster share list\n  mqcluster share show billing\n  mqcluster share set billing --strategy topic",
		shareListCommand, shareShowCommand, shareSetCommand, shareRefusedCommand, sharePurgeCommand)
}

func shareSetCommand(r *cli.Remote) *cobra.Command {
	var strategy string
	cmd := &cobra.Command{
		Use:   "set GROUP --strategy STRATEGY",
		Short: "Set how a share group distributes its messages",
		Long: `Sets the strategy of a share group, for all its filters. It need not have members yet.

  spread  a message goes to the member with the fewest unacknowledged ones (default)
  topic   the messages of one topic go to one member, in order
  client  the messages of one publisher go to one member, in order
  first   all messages go to the member that has been connected for longest

Messages stay in order only within one filter. If the order of several topics matters,
subscribe to them with one filter.`,
		Example: "  mqcluster share set billing --strategy topic",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if strategy == "" {
				return cli.Usagef("--strategy is required: use spread, topic, client or first")
			}
			if err := api.CheckShareName(args[0]); err != nil {
				return err
			}
			change, err := c.SetShare(ctx, api.ShareRequest{Name: args[0], Strategy: strategy})
			return r.ShowChange(change, err, "share group "+args[0]+" has the strategy "+strategy)
		}),
	}
	cmd.Flags().StringVar(&strategy, "strategy", "", "spread, topic, client or first")
	cli.CompleteFlag(cmd, "strategy", "spread", "topic", "client", "first")
	return cmd
}

func shareListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the share groups",
		Long: `Lists the share groups that have members, a strategy or refused messages. BACKLOG counts
all unacknowledged messages, and WAITING those that no member has been given. REFUSED
counts those that are set aside.`,
		Example: "  mqcluster share list\n  mqcluster share list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			all, _, err := cli.FetchPages(math.MaxInt, func(cursor string, _ int) (api.Page[api.ShareGroup], error) {
				return c.ListShares(ctx, api.ShareQuery{Cursor: cursor})
			})
			return cli.List(&r.Output, all, err, "GROUP STRATEGY FILTERS MEMBERS ONLINE BACKLOG WAITING OLDEST QUEUE REFUSED", shareRow)
		}),
	}
}

func shareRow(g api.ShareGroup) []any {
	members, online := map[string]bool{}, map[string]bool{} // A client can have several of the filters.
	for _, f := range g.Filters {
		for _, m := range f.Members {
			if members[m.Client] = true; m.Node != "" {
				online[m.Client] = true
			}
		}
	}
	oldest, state := describeQueue(api.Queue{Oldest: g.Oldest, Full: g.Full})
	return []any{g.Name, g.Strategy, len(g.Filters), len(members), len(online), g.Backlog, g.Waiting, oldest, state, g.Refused}
}

func shareShowCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "show GROUP",
		Short: "Show the members and the backlog of a share group",
		Long: `Shows the backlog and the members for each filter of a share group. HELD counts the messages
that a member has not acknowledged yet, and WINDOW is the most that it is sent. A fast
member holds more than that, because its node keeps the next ones ready.`,
		Example: "  mqcluster share show billing",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if err := api.CheckShareName(args[0]); err != nil {
				return err
			}
			g, err := c.ShowShare(ctx, args[0])
			return r.Show(g, err, func() {
				fmt.Fprintf(r.Out, "group     %s\nstrategy  %s\n", cli.Printable(g.Name), g.Strategy)
				if len(g.Filters) == 0 {
					fmt.Fprintln(r.Out, "members   none")
				}
				for _, f := range g.Filters {
					printShareFilter(&r.Output, f)
				}
				if g.OrderPerFilter {
					fmt.Fprintln(r.Out, "\nNote: "+fault.ShareOrderPerFilter.New().Error()+".")
				}
			})
		}),
	}
}

func printShareFilter(out *cli.Output, f api.ShareFilter) {
	backlog := fmt.Sprintf("%d waiting, %d held by members", f.Waiting, f.Backlog-f.Waiting)
	oldest, state := describeQueue(api.Queue{Oldest: f.Oldest, Full: f.Full})
	if oldest != "" {
		backlog += ", oldest queued for " + oldest
	}
	if state != "" {
		backlog += "; " + state
	}
	fmt.Fprintf(out.Out, "\nfilter    %s\nbacklog   %s\n", cli.Printable(f.Filter), backlog)
	if f.Deferred > 0 {
		fmt.Fprintf(out.Out, "deferred  %d of those that wait, because only some members may read or receive them\n", f.Deferred)
	}
	if f.Refused+f.Retrying > 0 {
		fmt.Fprintf(out.Out, "refused   %d set aside, %d waiting for another attempt; see mqcluster share refused\n", f.Refused, f.Retrying)
	}
	if f.RefusedReason != "" {
		fmt.Fprintf(out.Out, "          the first because %s\n", f.RefusedReason)
	}
	if len(f.Members) == 0 {
		fmt.Fprintln(out.Out, "members   none")
		return
	}
	for _, m := range f.Members {
		if m.Skipped > 0 {
			fmt.Fprintf(out.Out, "skipped   %d by %s, which go back to the group when it reconnects\n", m.Skipped, cli.Printable(m.Client))
		}
	}
	fmt.Fprintln(out.Out)
	t := out.Table("CLIENT STATE NODE QOS HELD WINDOW PARTITIONS")
	for _, m := range f.Members {
		var window, partitions any = "", ""
		if m.Window != 0 {
			window = m.Window
		}
		if m.Partitions != nil {
			partitions = *m.Partitions
		}
		t.Row(m.Client, m.State, m.Node, m.QoS, m.Held, window, partitions)
	}
	t.Flush()
}
