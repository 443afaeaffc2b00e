package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) traceCommand() *cobra.Command {
	var request api.TraceRequest
	var count int
	var limit time.Duration
	cmd := &cobra.Command{
		Use:   "trace CLIENT|FILTER",
		Short: "Trace messages across all nodes in real time",
		Long: `Traces the messages that a client publishes or receives, or whose topics match a
filter, on all nodes until you interrupt it. The steps are: accepted, committed (on
disk on a quorum of nodes), forwarded and arrived (QoS 0, between nodes), queued,
waits (held in the Raft log for an offline or slow client, or a share group), delivered,
acknowledged, and dropped (with the reason). A client trace also shows rejected requests,
including logins, with the reason.

An argument that contains /, + or # is treated as a topic filter, and any other as a
client ID. Use --client or --filter to be explicit, or both to trace only messages
that match both. Steps from one node appear in order, with timestamps from that node's
clock. With -o json, each line is a JSON object.

A trace shows topics and client IDs, but never payloads. Tracing adds load while it
runs. Each node reports at most 5,000 steps per second, and prints a notice when it
omits steps.`,
		Example: `  mqcluster trace 'plant/+/alarm'
  mqcluster trace dev1 --for 30s
  mqcluster trace --client dev1 --filter 'plant/#' --count 10 -o json`,
		Args: cli.ArgCount(0, 1),
	}
	r := a.RemoteFlags(cmd)
	cmd.Flags().StringVar(&request.Client, "client", "", "trace messages that this client publishes or receives")
	cmd.Flags().StringVar(&request.Filter, "filter", "", "trace messages that match this topic filter")
	cmd.Flags().IntVar(&count, "count", 0, "exit after this many steps (default: unlimited)")
	cli.DurationVar(cmd.Flags(), &limit, "for", 0, "exit after this duration (default: unlimited)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			if request.Client != "" || request.Filter != "" {
				return cli.Usagef("an argument cannot be combined with --client or --filter")
			}
			if strings.ContainsAny(args[0], "/+#") {
				request.Filter = args[0]
			} else {
				request.Client = args[0]
			}
		}
		if request.Client == "" && request.Filter == "" {
			return cli.Usagef("a client ID or topic filter is required: see %s --help", cmd.CommandPath())
		}
		r.Timeout = longTimeout
		if limit > 0 {
			r.Timeout = limit
		}
		seen := 0
		err := r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			return c.Trace(ctx, request, func(s api.TraceStep) error {
				if err := printTraceStep(r, s); err != nil {
					return err
				}
				if s.Step != "note" {
					seen++
				}
				if count > 0 && seen >= count {
					return errCountReached
				}
				return nil
			})
		})
		if errors.Is(err, errCountReached) {
			return nil
		}
		return err
	}
	return cmd
}

var errCountReached = errors.New("as much as was asked for")

func printTraceStep(r *cli.Remote, s api.TraceStep) error {
	if r.JSON() {
		return json.NewEncoder(r.Out).Encode(s)
	}
	if s.Step == "note" {
		_, err := fmt.Fprintf(r.Err, "node %s %s\n", cli.Printable(s.Node), cli.Printable(s.Why))
		return err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s  %-8s %-12s %s", s.At.In(r.InputZone()).Format("15:04:05.000000"), s.Node, s.Step, s.Client)
	if s.Publisher != "" && s.Publisher != s.Client {
		fmt.Fprintf(&b, " (from %s)", s.Publisher)
	}
	if s.Topic != "" {
		fmt.Fprintf(&b, "  %s  QoS %d", s.Topic, s.QoS)
	}
	if s.Index != 0 {
		fmt.Fprintf(&b, "  log %d.%d", s.Index, s.Item)
	}
	if s.PacketID != 0 {
		fmt.Fprintf(&b, "  id %d", s.PacketID)
	}
	if s.Why != "" {
		fmt.Fprintf(&b, "  %s", s.Why)
	}
	_, err := fmt.Fprintln(r.Out, cli.Printable(b.String()))
	return err
}
