package app

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func (a *App) leaveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leave [NODE]",
		Short: "Remove this node, or a failed node, from the cluster",
		Long: `Without NODE, this node drains its clients, leaves the cluster and stops. You can then
delete its data directory. MQTT 5 clients receive 0x9D Server moved with the
configured drain.reference.

With NODE, removes that member. If the member is still up, run leave on it instead, or
use --force if it will never return. A removed member needs a new join token to
rejoin, unless it has the bootstrap secret: then it rejoins when it is next started.

A member is not removed while it may have the last copy of a history segment. Wait for
the other nodes to fetch the segment, or accept the loss with --lose-history.

Use --compromised if an attacker may have had access to a member's disk or memory.
This removes the member even if it is up, revokes its mesh certificates, regenerates
the keys that the nodes share in memory, revokes the bootstrap secret, and starts a CA
rotation, because voters hold the CA key. Until you complete the rotation with
mqcluster ca retire, anyone with the old key can issue trusted certificates. Clients do
not learn of revocations, so the member's listener certificates stay valid for each
client until it no longer trusts the old CA.`,
		Example: `  mqcluster leave
  mqcluster leave c
  mqcluster leave c --force
  mqcluster leave c --compromised`,
	}
	r := a.RemoteFlags(cmd)
	force := cmd.Flags().Bool("force", false, "remove the member even if it is up")
	compromised := cmd.Flags().Bool("compromised", false, "treat the member's keys as compromised, and rotate the CA")
	loseHistory := cmd.Flags().Bool("lose-history", false, "remove the member even if no other node has some of its history segments")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		request, who := api.LeaveRequest{Force: *force, Compromised: *compromised, LoseHistory: *loseHistory}, "this node"
		if *compromised && len(args) == 0 {
			return cli.Usagef("--compromised requires a node name: run mqcluster leave NODE --compromised on another node")
		}
		if len(args) == 0 {
			r.SetDefaultTimeout(cmd, longTimeout) // Only the node knows how long its drain takes.
		} else {
			request.Node, who = args[0], "node "+args[0]
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			stopWatching := a.watchDrain(ctx, c, len(args) > 0)
			change, err := c.Leave(ctx, request)
			stopWatching()
			if *compromised && errors.Is(err, fault.ErrNotFound) {
				return fmt.Errorf("%s is not a member, so no keys were replaced: check its name with mqcluster status; if it was removed earlier without --compromised, run mqcluster ca rotate", who)
			}
			reported := r.ShowChange(change, err, who+" has left the cluster", who+" is not a member: nothing to do")
			if err == nil && *compromised && !r.JSON() {
				fmt.Fprintln(r.Out, "CA rotation has started. Distribute the output of mqcluster cert ca to clients, renew their certificates\n(mqcluster ca status lists them), then run mqcluster ca retire. Change any passwords that were in use,\nand replace the bootstrap secret on every node if the cluster has one.")
			}
			return reported
		})
	}
	return cmd
}
