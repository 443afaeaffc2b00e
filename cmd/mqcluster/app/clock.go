package app

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) clockCommand() *cobra.Command {
	return a.RemoteGroup("clock", "Show or advance the cluster clock, which controls expiry",
		`Sessions, last wills, messages and tokens expire according to the cluster clock. This
clock runs while the cluster has a leader. It gradually follows the time on which the
voters' clocks agree, as long as the difference is at most one minute. It stops while the
whole cluster is down, so nothing expires during a period in which clients could not
reconnect. It jumps forward only when an operator steps it, or when a new leader is
elected and the setting clock.after_outage is follow.`,
		"  mqcluster clock show\n  mqcluster clock step",
		clockShowCommand, clockStepCommand)
}

func clockShowCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "show",
		Short:   "Show the cluster clock and the effect of stepping it",
		Long:    "Shows the cluster clock and wall time, and what a step to wall time would do: how many sessions would expire, last wills would be published, and recorded messages and device events would be deleted.",
		Example: "  mqcluster clock show\n  mqcluster clock show -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			now, err := c.Clock(ctx, api.ClockRequest{})
			return r.Show(now, err, func() { printClock(r, now) })
		}),
	}
}

func clockStepCommand(r *cli.Remote) *cobra.Command {
	var by time.Duration
	cmd := &cobra.Command{
		Use:   "step",
		Short: "Advance the cluster clock",
		Long: `Advances the cluster clock to wall time, or by a given duration. Everything due by the
new time expires immediately on every node, including recorded messages and device
events that reach their maximum age. The clock cannot be set back.`,
		Example: "  mqcluster clock step\n  mqcluster clock step --by 2h",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if by < 0 || cmd.Flags().Changed("by") && by == 0 {
				return cli.Usagef("--by must be greater than 0: the clock cannot be set back")
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				now, err := c.StepClock(ctx, api.ClockRequest{By: by})
				return r.Show(now, err, func() {
					if now.Stepped {
						printClock(r, now)
					} else {
						fmt.Fprintf(r.Out, "nothing to do: the cluster clock already matches wall time, %s\n", r.TimeText(now.Wall))
					}
				})
			})
		},
	}
	cmd.Flags().Var(cli.DurationFlag(&by), "by", "duration to advance by (default: up to wall time)")
	return cmd
}

func printClock(r *cli.Remote, now api.ClockReading) {
	known := ""
	if !now.Known {
		known = " (not yet reported by a quorum of voters)"
	}
	fmt.Fprintf(r.Out, "cluster  %s\nwall     %s%s\n", r.TimeText(now.Log), r.TimeText(now.Wall), known)
	ends, deletes := "would expire", "would delete"
	if now.Stepped {
		ends, deletes = "expired", "deleted"
	}
	fmt.Fprintf(r.Out, "a step to %s %s %d sessions (last wills to publish: %d)\n", r.TimeText(now.To), ends, now.Sessions, now.Wills)
	if now.Messages+now.DeviceEvents > 0 {
		fmt.Fprintf(r.Out, "it %s %d recorded messages and %d device events for their age\n", deletes, now.Messages, now.DeviceEvents)
	}
}
