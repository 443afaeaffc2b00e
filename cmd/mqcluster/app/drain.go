package app

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) drainCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "drain",
		Short: "Move this node's clients to other nodes before maintenance",
		Long: `Prepares this node for maintenance. The node transfers leadership, reports itself as
not ready, and continues to serve for drain.delay so that load balancers stop routing
to it. It then disconnects its clients. The node remains a cluster member.

MQTT 5 clients receive 0x9C Use another server with the configured drain.reference, or
0x8B Server shutting down if none is configured. Connections of older clients are
closed. Sessions, queues and last wills are preserved on the other nodes; a last will
is not published if the client reconnects within drain.grace.

Use --rate to keep clients from all reconnecting at the same time. --timeout limits
the time spent disconnecting clients. With --stop, the process exits when no clients
remain. Otherwise, the node resumes serving after drain --off or a restart. If the
command is interrupted, the node stays not ready and keeps its remaining clients: run
drain again, or drain --off.

If the stop would leave no client served, or the node would not start again, --stop
prints a warning. On a terminal it then asks before it goes on, unless --yes is given.`,
		Example: `  mqcluster drain
  mqcluster drain --rate 200 --stop
  mqcluster drain --off`,
	}
	var request api.DrainRequest
	r := a.RemoteFlags(cmd)
	cmd.Flags().BoolVar(&request.Off, "off", false, "resume serving clients")
	cmd.Flags().IntVar(&request.Rate, "rate", 0, "clients to disconnect per second (0: spread evenly over the timeout)")
	cmd.Flags().BoolVar(&request.Stop, "stop", false, "stop the node after draining")
	yes := cmd.Flags().Bool("yes", false, "with --stop, do not ask even if the stop ends the service")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if request.Rate < 0 || request.Off && (request.Stop || request.Rate > 0) {
			return cli.Usagef("--rate must not be negative, and --off cannot be combined with --rate or --stop")
		}
		if request.Stop {
			if err := confirmStop(cmd, r, *yes); err != nil {
				return err
			}
		}
		request.Timeout = r.Timeout * 9 / 10
		if !request.Off {
			// The node enforces request.Timeout, and only it knows how long drain.delay is.
			r.Timeout = longTimeout
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			stopWatching := a.watchDrain(ctx, c, request.Off)
			result, err := c.Drain(ctx, request)
			stopWatching()
			if err := r.Show(result, err, func() { printDrain(r, request, result) }); err != nil {
				return err
			}
			if request.Stop && !result.Stopped {
				return fmt.Errorf("%d clients are still connected, so the node is still running but not ready: run this command again, or stop the process", result.Left)
			}
			return nil
		})
	}
	return cmd
}

// confirmStop warns if stopping the node has consequences, and then asks the operator if there is one at a terminal.
func confirmStop(cmd *cobra.Command, r *cli.Remote, yes bool) error {
	var verdict api.StopVerdict
	if err := r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		status, err := c.Status(ctx)
		if err == nil {
			verdict, err = c.CheckStop(ctx, api.StopQuery{Node: status.Node})
		}
		return err
	}); err != nil {
		return err
	}
	r.Warn(verdict.Warnings...)
	if len(verdict.Warnings) == 0 || yes || !r.CanAsk() {
		return nil
	}
	return r.ConfirmByName("This stops node "+verdict.Node+" anyway", "node", verdict.Node)
}

func drainPhaseText(phase string) string {
	switch phase {
	case api.DrainLead:
		return "transferring leadership"
	case api.DrainNotice:
		return "not ready, still serving until load balancers notice"
	case api.DrainSend:
		return "disconnecting clients"
	case api.DrainDrained:
		return "clients disconnected"
	}
	return phase
}

const drainPollInterval = 200 * time.Millisecond

// watchDrain prints each new drain phase to standard error until stop is called, unless it is disabled.
func (a *App) watchDrain(ctx context.Context, c *api.Client, disabled bool) (stop func()) {
	if disabled {
		return func() {}
	}
	return cli.RunInBackground(ctx, func(ctx context.Context) {
		tick, last := time.Tick(drainPollInterval), ""
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick:
			}
			// Errors are ignored, because the drain request itself reports them.
			if s, err := c.Status(ctx); err == nil && s.DrainPhase != last && s.DrainPhase != "" {
				last = s.DrainPhase
				fmt.Fprintln(a.Err, drainPhaseText(last))
			}
		}
	})
}

func printDrain(r *cli.Remote, request api.DrainRequest, result api.DrainResult) {
	if len(result.NotReady) > 0 {
		fmt.Fprintln(r.Out, "the drain is off, but this node is not ready:", cli.Printable(strings.Join(result.NotReady, "; ")))
		return
	}
	if request.Off {
		fmt.Fprintln(r.Out, "this node is serving clients")
		return
	}
	fmt.Fprintf(r.Out, "%d clients disconnected, %d still connected\n", result.Sent, result.Left)
	if result.Leader != "" {
		fmt.Fprintf(r.Out, "node %s is the leader\n", cli.Printable(result.Leader))
	}
	if result.Stopped {
		fmt.Fprintln(r.Out, "this node is stopping")
	}
}

func (a *App) balanceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "balance",
		Short: "Rebalance client connections across the nodes",
		Long: `Disconnects excess clients from every node that has more than its share, at 200
clients per second. As with drain, their sessions, queues and last wills are
preserved. Use this after a node was down or drained: it returns with no clients and
stays empty until clients reconnect.

This requires a load balancer that routes to the node with the fewest connections.
Without one, clients reconnect to the same node and the command has no effect.

Nodes that are not ready are skipped. If the cluster is already balanced, nothing
happens. If --timeout expires first, run the command again to continue.`,
		Example: `  mqcluster balance
  mqcluster balance --timeout 10m -o json`,
	}
	r := a.RemoteFlags(cmd)
	cmd.RunE = r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
		shares, err := c.Balance(ctx)
		return cli.List(&r.Output, shares, err, "NODE CLIENTS SHARE SENT", func(s api.Share) []any {
			if s.Witness {
				return []any{s.Node, s.Clients, "witness", 0}
			}
			if s.Out {
				return []any{s.Node, s.Clients, "not ready", 0}
			}
			return []any{s.Node, s.Clients, s.Share, s.Sent}
		})
	})
	return cmd
}
