package app

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/connectors"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func shareRefusedCommand(r *cli.Remote) *cobra.Command {
	var limit int
	var position uint64
	var discard, retry, ended bool
	var confirm bulkFlags
	var cmd *cobra.Command
	cmd = &cobra.Command{
		Use:   "refused [GROUP]",
		Short: "List, retry or discard the messages that a share group has set aside",
		Long: `Lists the messages that a share group has set aside, and those that wait for another
attempt. A message is set aside if the workers keep failing on it, if no member may read
it, or if the group's last member leaves before it is done.

--position selects one message, and prints its payload. --retry returns the messages to
the group's backlog, once it has a member; other subscribers do not receive them again.
--clear discards them. With --ended instead of GROUP, it does so for all groups that have
no members, after a confirmation.`,
		Example: "  mqcluster share refused billing\n  mqcluster share refused billing --position 52428801 > job.json\n" +
			"  mqcluster share refused billing --retry\n  mqcluster share refused --clear --ended --dry-run",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if limit < 1 {
				return cli.Usagef("--limit is %d: use 1 or more", limit)
			}
			if cmd.Flags().Changed("position") && position == 0 {
				return cli.Usagef("--position is 0: use a value from the column POSITION")
			}
			switch {
			case ended && discard && len(args) == 0:
				return discardEnded(cmd, r, c, confirm)
			case ended || len(args) == 0:
				return cli.Usagef("name a GROUP, or use --clear --ended for all groups that have no members")
			case confirm.dryRun:
				return cli.Usagef("--dry-run requires --clear --ended: to see the messages of one group, give only its name")
			}
			if err := api.CheckShareName(args[0]); err != nil {
				return err
			}
			selection := api.ShareSelection{Name: args[0], Position: position}
			switch {
			case retry:
				return settleRefused(ctx, r, c.RetryShareRefused, selection, "queued again")
			case discard:
				return settleRefused(ctx, r, c.DiscardShareRefused, selection, "discarded")
			case position != 0:
				return printRefused(ctx, r, c, selection)
			}
			return listRefused(ctx, r, c, args[0], limit)
		}),
	}
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of messages to list")
	cmd.Flags().Uint64Var(&position, "position", 0, "print, retry or discard only the message at this position")
	cmd.Flags().BoolVar(&discard, "clear", false, "discard the messages")
	cmd.Flags().BoolVar(&retry, "retry", false, "queue the messages for the workers again")
	cmd.Flags().BoolVar(&ended, "ended", false, "with --clear: select all groups that have no members")
	confirm.addTo(cmd, "the messages")
	cmd.MarkFlagsMutuallyExclusive("clear", "retry", "limit")
	cmd.MarkFlagsMutuallyExclusive("ended", "position")
	return cmd
}

func listRefused(ctx context.Context, r *cli.Remote, c *api.Client, name string, limit int) error {
	all, _, err := cli.FetchPages(limit, func(cursor string, size int) (api.Page[api.ShareRefused], error) {
		return c.ListShareRefused(ctx, api.ShareRefusedQuery{Name: name, Cursor: cursor, Limit: size})
	})
	err = cli.List(&r.Output, all, err, "POSITION PUBLISHED TOPIC PUBLISHER BYTES ATTEMPTS WORKER NEXT CAUSE", func(m api.ShareRefused) []any {
		next := "set aside"
		if !m.RetryAt.IsZero() {
			next = r.TimeText(m.RetryAt)
		}
		return []any{m.Position, r.TimeText(m.Time), m.Topic, m.Client, cli.Bytes(m.Size), m.Attempts, m.Member, next, m.Cause}
	})
	r.WarnAtLimit(len(all), limit, "raise --limit")
	return err
}

// printRefused prints the payload of one message.
func printRefused(ctx context.Context, r *cli.Remote, c *api.Client, s api.ShareSelection) error {
	page, err := c.ListShareRefused(ctx, api.ShareRefusedQuery{Name: s.Name, Cursor: fmt.Sprint(s.Position - 1), Limit: 1})
	if err != nil {
		return err
	}
	if len(page.Items) == 0 || page.Items[0].Position != s.Position {
		return api.NoRefusedMessageError(s)
	}
	var writeErr error
	err = r.Show(page.Items[0], nil, func() { _, writeErr = r.PayloadOut().Write(page.Items[0].Payload) })
	return cmp.Or(err, writeErr)
}

// settleAll repeats a retry or a discard until no message is left.
func settleAll(ctx context.Context, step api.Do[api.ShareSelection, connector.Moved], s api.ShareSelection) (connector.Moved, error) {
	return connectors.RepeatUntilDone(func(sum connector.Moved) (connector.Moved, error) {
		s.UpTo = sum.UpTo
		return step(ctx, s)
	})
}

// discardEnded discards the refused messages of the share groups that have no members. They can be thousands, so each request
// has a timeout of its own.
func discardEnded(cmd *cobra.Command, r *cli.Remote, c *api.Client, confirm bulkFlags) error {
	ctx, total := cmd.Context(), 0
	groups, _, err := cli.FetchPages(math.MaxInt, func(cursor string, size int) (api.Page[api.ShareGroup], error) {
		return cli.CallPaced(ctx, r, c.ListShares, api.ShareQuery{Brief: true, Cursor: cursor, Limit: size})
	})
	if err != nil {
		return err
	}
	groups = slices.DeleteFunc(groups, func(g api.ShareGroup) bool { return g.MemberCount > 0 || g.Refused == 0 })
	for _, g := range groups {
		total += int(g.Refused)
		fmt.Fprintf(r.Err, "%s: %s\n", cli.Printable(g.Name), connectors.CountMessages(int(g.Refused)))
	}
	return confirm.discardCounted(cmd, r, total, "that share groups without members have set aside", func(_ context.Context, c *api.Client) error {
		var sum connector.Moved
		cleared := 0
		for _, g := range groups {
			moved, err := discardIfUnchanged(ctx, r, c, g)
			if err != nil && fault.From(err).Code != fault.ShareNotFound {
				return fmt.Errorf("share group %s: %w", cli.Printable(g.Name), err)
			}
			sum.Messages, cleared = sum.Messages+moved.Messages, cleared+min(moved.Messages, 1)
		}
		return r.Show(sum, nil, func() {
			fmt.Fprintf(r.Out, "%s discarded; share groups cleared: %d\n", connectors.CountMessages(sum.Messages), cleared)
		})
	})
}

// discardIfUnchanged discards the refused messages of a group, unless it has got a member or more of them since they were counted.
func discardIfUnchanged(ctx context.Context, r *cli.Remote, c *api.Client, counted api.ShareGroup) (connector.Moved, error) {
	g, err := cli.CallPaced(ctx, r, c.ShowShare, counted.Name)
	if err != nil || g.MemberCount > 0 || g.Refused > counted.Refused {
		return connector.Moved{}, err
	}
	return settleAll(ctx, func(ctx context.Context, s api.ShareSelection) (connector.Moved, error) {
		return cli.CallPaced(ctx, r, c.DiscardShareRefused, s)
	}, api.ShareSelection{Name: g.Name})
}

// settleRefused retries or discards the selected messages of one group, and prints the result.
func settleRefused(ctx context.Context, r *cli.Remote, step api.Do[api.ShareSelection, connector.Moved], s api.ShareSelection, done string) error {
	sum, err := settleAll(ctx, step, s)
	return connectors.ShowMoved(r, sum, err, "still set aside", func() {
		fmt.Fprintf(r.Out, "%s of share group %s %s\n", connectors.CountMessages(sum.Messages), cli.Printable(s.Name), done)
	})
}
