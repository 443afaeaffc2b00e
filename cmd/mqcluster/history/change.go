package history

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
)

func setCommand(r *cli.Remote) *cobra.Command {
	age, size := api.DefaultHistoryAge, units.Size(api.DefaultHistoryBytes)
	var qos0, receipts bool
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "set NAME [FILTER...]",
		Short: "Create or update a history",
		Long: `Records the messages that match the filters, from now on. The oldest messages are deleted
when either limit is reached. A cluster can have 16 histories, and the filters of
different histories must not overlap.

For an existing history, omitted flags keep their values. Filters, if any are given,
replace the current ones; the messages of a removed filter remain until a limit deletes
them. A lower limit that would delete messages needs confirmation.

Recorded QoS 0 messages go through the Raft log, so they cost as much as QoS 1 messages
and are delayed during a leader election. Use --qos0=false to leave them out.`,
		Example: `  mqcluster history set plant 'plant/#' --max-age 30d --max-bytes 40GiB
  mqcluster history set commands 'cmd/#' --max-age 90d --receipts
  mqcluster history set meters 'meters/#' --expect-every 15m
  mqcluster history set plant --max-age 60d`,
	}
	flags, prompt := cmd.Flags(), newLossPrompt(r, cmd)
	flags.Var(cli.DurationFlag(&age), "max-age", "age at which messages are deleted; 0 means never")
	flags.Var(cli.SizeFlag(&size), "max-bytes", "maximum size on each node, at least 64KiB")
	flags.BoolVar(&qos0, "qos0", true, "record QoS 0 messages too")
	flags.BoolVar(&receipts, "receipts", false, "keep a delivery receipt for each message and subscriber")
	flags.Var(cli.DurationFlag(&every), "expect-every", "raise an alarm for a topic that has no message for this long, at least 1m; 0 means never")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		q := api.HistoryRequest{
			Name: args[0], MaxAge: valueIfSet(cmd, "max-age", age), MaxBytes: valueIfSet(cmd, "max-bytes", int64(size)),
			QoS0: valueIfSet(cmd, "qos0", qos0), Receipts: valueIfSet(cmd, "receipts", receipts),
			ExpectEvery: valueIfSet(cmd, "expect-every", every),
		}
		if strings.ContainsAny(q.Name, "/+#") || q.Name == "" {
			return cli.Usagef("the first argument is the name of the history, and the filters follow it: for example, mqcluster history set plant 'plant/#'")
		}
		q.Filters = append(q.Filters, args[1:]...)
		loss := api.HistoryLossQuery{Name: q.Name}
		if q.MaxAge != nil {
			loss.MaxAge = units.FormatDuration(age)
			warnIfMeantAsMonths(r, age)
		}
		if q.MaxBytes != nil {
			loss.MaxBytes = size.String()
		}
		if q.Force, err = prompt.confirm(cmd, loss, "these limits"); err != nil {
			return err
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return setHistory(ctx, r, c, q) })
	}
	return cmd
}

// warnIfMeantAsMonths warns about a maximum age such as 6m, which deletes messages after six minutes.
func warnIfMeantAsMonths(r *cli.Remote, age time.Duration) {
	const maxMonths = 36
	if n := int(age / time.Minute); age%time.Minute == 0 && n >= 1 && n <= maxMonths {
		fmt.Fprintf(r.Err, "warning: the m in --max-age %dm means minutes; for months, use %dd\n", n, 30*n)
	}
}

func setHistory(ctx context.Context, r *cli.Remote, c *api.Client, q api.HistoryRequest) error {
	change, err := c.SetHistory(ctx, q)
	if err != nil {
		return err
	}
	done := "history " + q.Name + " is set"
	if change.Index == 0 {
		done = "history " + q.Name + " is unchanged"
	}
	if h, err := c.ShowHistory(ctx, q.Name); err == nil {
		done += fmt.Sprintf(": %s; %s", filtersText(h), limitsText(h))
	}
	return r.ShowChange(change, nil, done)
}

// valueIfSet returns a pointer to value if the flag was set on the command line, and otherwise nil.
func valueIfSet[T any](cmd *cobra.Command, flag string, value T) *T {
	if !cmd.Flags().Changed(flag) {
		return nil
	}
	return &value
}

func trimCommand(r *cli.Remote) *cobra.Command {
	var before string
	cmd := &cobra.Command{
		Use:   "trim NAME --before TIME",
		Short: "Delete the old messages of a history",
		Long: `Deletes the messages that were recorded before TIME, and their receipts. TIME is a duration
before now, such as 7d, or a time such as yesterday or '2026-12-24 09:00'; 0 deletes all messages.
Recording continues.

Only whole segments are removed from the disks. Older messages in the segment that spans
TIME become unreadable immediately, and are removed later with that segment.`,
		Example: "  mqcluster history trim plant --before 7d\n  mqcluster history trim plant --before 2026-12-24T09:00:00Z --yes",
	}
	prompt := newLossPrompt(r, cmd)
	cmd.Flags().StringVar(&before, "before", "", "delete the messages recorded before this time")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if before == "" {
			return cli.Usagef("--before is required: give a duration such as 7d, or an RFC 3339 time")
		}
		if _, err := r.ResolveTime("before", &before, time.Now()); err != nil {
			return err
		}
		if _, err := prompt.confirm(cmd, api.HistoryLossQuery{Name: args[0], Before: before}, "this trim"); err != nil {
			return err
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			change, err := c.TrimHistory(ctx, api.HistoryTrim{Name: args[0], Before: before})
			return r.ShowChange(change, err, "history "+args[0]+" is trimmed")
		})
	}
	return cmd
}

func removeCommand(r *cli.Remote) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "remove NAME",
		Short: "Remove a history and delete its messages",
		Long: `Stops recording, and deletes the history's messages and receipts on every node. This needs
confirmation unless the history is empty. It is not an error if the history does not exist.`,
		Example: "  mqcluster history remove plant",
	}
	prompt := newLossPrompt(r, cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		force, err := prompt.confirm(cmd, api.HistoryLossQuery{Name: args[0], MaxBytes: "0"}, "removing it")
		if err != nil {
			return err
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			change, err := c.RemoveHistory(ctx, api.HistoryRemoval{Name: args[0], Force: force})
			if change.Index == 0 {
				return r.ShowChange(change, err, "there is no history "+args[0]+": nothing to do")
			}
			return r.ShowChange(change, err, "history "+args[0]+" is removed")
		})
	}
	return cmd
}

// lossPrompt asks for confirmation before a command deletes recorded messages, unless --yes is set.
type lossPrompt struct {
	*cli.Remote
	yes bool
}

func newLossPrompt(r *cli.Remote, cmd *cobra.Command) *lossPrompt {
	c := &lossPrompt{Remote: r}
	cmd.Flags().BoolVar(&c.yes, "yes", false, "delete messages without asking")
	cmd.Flags().BoolVar(&c.yes, "force", false, "the same as --yes")
	return c
}

// confirm asks the node how many messages q would delete, and prompts the operator if there are any. It
// returns true if the operator agrees, false if nothing would be lost, and otherwise an error. --timeout does
// not limit the prompt.
func (c *lossPrompt) confirm(cmd *cobra.Command, q api.HistoryLossQuery, change string) (agreed bool, err error) {
	if c.yes {
		return true, nil
	}
	loss, err := cli.Fetch(cmd, c.Remote, func(ctx context.Context, client *api.Client) (api.HistoryLoss, error) {
		return client.HistoryLoss(ctx, q)
	})
	if errors.Is(err, fault.ErrNotFound) {
		return false, nil
	}
	if err != nil || loss.Messages == 0 {
		return false, err
	}
	what := fmt.Sprintf("history %s: %s would delete %s", q.Name, change, loss)
	err = c.ConfirmByName(what, "history", q.Name)
	return err == nil, err
}
