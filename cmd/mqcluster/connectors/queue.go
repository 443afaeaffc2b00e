package connectors

import (
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm"
)

func pauseCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "pause NAME",
		Short: "Stop a connector and keep its messages",
		Long: `Disconnects a connector from its target once the write in progress has finished. Messages
continue to be queued, up to the queue limit. The connector stays paused across updates
and restarts.`,
		Example: "  mqcluster connector pause archive",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.PauseConnector(ctx, args[0])
			return r.ShowChange(change, err, "connector "+args[0]+" is paused; its messages are being queued")
		}),
	}
}

func resumeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "resume NAME",
		Short:   "Resume a paused connector",
		Long:    "Resumes a paused connector. It delivers the queued messages first.",
		Example: "  mqcluster connector resume archive",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.ResumeConnector(ctx, args[0])
			return r.ShowChange(change, err, "connector "+args[0]+" is resumed")
		}),
	}
}

func skipCommand(r *cli.Remote) *cobra.Command {
	var count int
	var all bool
	cmd := &cobra.Command{
		Use:   "skip NAME",
		Short: "Skip the message that is blocking a connector",
		Long: `Moves the oldest queued message to the connector's refused messages, so that delivery
continues with the next one. The message is not lost: you can deliver it later with
mqcluster connector refused NAME --retry.`,
		Example: "  mqcluster connector skip archive\n  mqcluster connector skip archive --count 50",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if all {
				count = math.MaxInt32
			} else if count < 1 {
				return cli.Usagef("--count is %d: use 1 or more", count)
			}
			sum, err := RepeatUntilDone(func(sum connector.Moved) (connector.Moved, error) {
				return c.SkipMessages(ctx, connector.Skip{Name: args[0], Count: count - sum.Messages, UpTo: sum.UpTo})
			})
			return ShowMoved(r, sum, err, "still waiting", func() {
				fmt.Fprintf(r.Out, "%s of connector %s set aside\n", CountMessages(sum.Messages), args[0])
			})
		}),
	}
	cmd.Flags().IntVar(&count, "count", 1, "number of messages to skip, starting with the oldest")
	cmd.Flags().BoolVar(&all, "all", false, "skip all messages that are currently queued")
	cmd.MarkFlagsMutuallyExclusive("count", "all")
	return cmd
}

// RepeatUntilDone repeats a skip or retry request until no messages remain, and returns the totals.
func RepeatUntilDone(step func(sum connector.Moved) (connector.Moved, error)) (sum connector.Moved, err error) {
	for {
		next, err := step(sum)
		if err != nil && sum.Messages > 0 {
			return sum, fmt.Errorf("after %s: %w", CountMessages(sum.Messages), err)
		}
		next.Messages, next.Kept = next.Messages+sum.Messages, next.Kept+sum.Kept
		if sum = next; err != nil || !sum.More {
			return sum, err
		}
	}
}

// ShowMoved prints the result of a skip or retry. It fails if a limit left messages behind, so a script stops.
func ShowMoved(r *cli.Remote, sum connector.Moved, err error, state string, printText func()) error {
	if err := r.Show(sum, err, printText); err != nil || sum.Full == "" {
		return err
	}
	return fmt.Errorf("%s %s, because %s", CountMessages(sum.Left), state, sum.Full)
}

// CountMessages returns a text such as "2 messages".
func CountMessages(n int) string {
	if n == 1 {
		return "1 message"
	}
	return fmt.Sprintf("%d messages", n)
}

func refusedCommand(r *cli.Remote) *cobra.Command {
	var limit int
	var giveUp, retry bool
	cmd := &cobra.Command{
		Use:   "refused NAME",
		Short: "List or retry the messages that a connector could not deliver",
		Long: `Lists the refused messages with the reason for each, oldest first. -o json also shows the
payload, the client and the original time. --retry returns the messages to the end of the
queue with their original time and position; other subscribers do not receive them again.
--clear discards them.`,
		Example: "  mqcluster connector refused archive\n  mqcluster connector refused archive --retry",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if limit < 1 {
				return cli.Usagef("--limit is %d: use 1 or more", limit)
			}
			if retry {
				return retryRefused(ctx, r, c, args[0])
			}
			all, _, err := cli.FetchPages(limit, func(cursor string, size int) (api.Page[connector.Refused], error) {
				return c.RefusedMessages(ctx, connector.RefusedQuery{Name: args[0], Cursor: cursor, Limit: size})
			})
			if giveUp && err == nil {
				purged, err := c.PurgeSession(ctx, fsm.RefusedClient(args[0]))
				return r.ShowChangeAs(purged, purged.Change, err, "the refused messages of connector "+args[0]+" were discarded")
			}
			defer r.WarnAtLimit(len(all), limit, "raise --limit")
			return cli.List(&r.Output, all, err, "AT TOPIC BYTES REASON", func(m connector.Refused) []any {
				return []any{r.TimeText(m.At), m.Topic, cli.Bytes(len(m.Payload)), m.Reason}
			})
		}),
	}
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of messages to list")
	cmd.Flags().BoolVar(&giveUp, "clear", false, "discard all refused messages")
	cmd.Flags().BoolVar(&retry, "retry", false, "queue all refused messages for delivery again")
	cmd.MarkFlagsMutuallyExclusive("clear", "retry")
	cmd.MarkFlagsMutuallyExclusive("limit", "retry")
	return cmd
}

func retryRefused(ctx context.Context, r *cli.Remote, c *api.Client, name string) error {
	sum, err := RepeatUntilDone(func(sum connector.Moved) (connector.Moved, error) {
		return c.RetryMessages(ctx, connector.Retry{Name: name, UpTo: sum.UpTo})
	})
	return ShowMoved(r, sum, err, "still rejected", func() {
		fmt.Fprintf(r.Out, "%s of connector %s queued again\n", CountMessages(sum.Messages), name)
		if sum.Kept > 0 {
			fmt.Fprintf(r.Out, "%s not queued: requests, and messages that match no outbound bridge rule, cannot be retried\n", CountMessages(sum.Kept))
		}
	})
}
