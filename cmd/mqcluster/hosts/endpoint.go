package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/installer"
)

// EndpointCommand returns the endpoint command.
func EndpointCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("endpoint", "Give the nodes' hosts one floating address for clients",
		`Runs HAProxy and keepalived on the nodes' own hosts, so that clients have one address
that survives the loss of any host. The hosts and the address must share one layer 2
IPv4 network. These commands need root and systemd.

Each node needs its own address in its listeners, the addresses of all hosts in their
proxy_from, a health.listen that the other hosts can reach, and the floating address or
its name in server_names.`,
		"  mqcluster endpoint install 10.0.0.10\n  mqcluster endpoint remove",
		installCommand, removeCommand, takeoverCommand)
}

func installCommand(r *cli.Remote) *cobra.Command {
	var pause time.Duration
	cmd := &cobra.Command{
		Use:   "install ADDRESS",
		Short: "Configure and start HAProxy and keepalived on this host",
		Long: `Writes ` + installer.HAProxyFile + ` and ` + installer.KeepalivedFile + ` for the cluster's
current members, and enables both services. If the programs are missing, it installs
them from the host's package sources. It refuses if either already has another job, or
if a machine outside the cluster has the address.

Run it on every host except a witness. After a node has joined or left, run it again on
every host, and on a new host last. That disconnects no client. It also repairs a host
that mqcluster status shows as neither the holder nor a standby.`,
		Example: "  mqcluster endpoint install 10.0.0.10",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := installer.CheckPause(pause); err != nil {
				return cli.Usagef("--tolerated-pause: %v", err)
			}
			address, err := installer.ParseIPv4(args[0])
			if err != nil {
				return cli.Usagef("%v", err)
			}
			if os.Geteuid() != 0 {
				return errNotRoot
			}
			cfg, err := r.Load()
			if err != nil {
				return err
			}
			status, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.Status, error) {
				return c.Status(ctx)
			})
			if err != nil {
				return err
			}
			ports, holder, err := installer.InstallEndpoint(cmd.Context(), r.Err, address, pause, &cfg.Config, status.Members)
			if err != nil {
				return err
			}
			return r.Show(map[string]bool{"holder": holder}, nil, func() {
				fmt.Fprintf(r.Out, "this host now shares %s, for port %s\n", address, strings.Join(ports, ", "))
			})
		},
	}
	cli.DurationVar(cmd.Flags(), &pause, "tolerated-pause", installer.DefaultPause, "how long a host may stand still before it counts as failed; use the same on all hosts")
	return cmd
}

var errNotRoot = errors.New("this command changes system services: run it as root")

func removeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "remove",
		Short: "Stop and disable HAProxy and keepalived on this host",
		Long: `Undoes endpoint install on this host, and leaves the packages installed. If this host
holds the address, another one takes it and all clients reconnect. Run it before the
host's node leaves the cluster.`,
		Example: "  mqcluster endpoint remove",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if os.Geteuid() != 0 {
				return errNotRoot
			}
			return r.Show(struct{}{}, installer.RemoveEndpoint(cmd.Context()), func() { fmt.Fprintln(r.Out, "this host has no endpoint now") })
		},
	}
}

func takeoverCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "takeover ADDRESS PORT [PORT...]",
		Short: "Make the clients of the address's previous holder reconnect",
		Long: `keepalived runs this command when the host takes the address. It sends an empty TCP
acknowledgement to every client, which makes a client of the previous holder notice at
once that its connection is gone. Other connections are not affected. It repeats this for
four minutes, or until the host loses the address.`,
		Example: "  mqcluster endpoint takeover 10.0.0.10 8883",
		RunE: func(cmd *cobra.Command, args []string) error {
			address, err := installer.ParseIPv4(args[0])
			if err != nil {
				return cli.Usagef("%v", err)
			}
			var ports []uint16
			for _, text := range args[1:] {
				port, err := strconv.ParseUint(text, 10, 16)
				if err != nil {
					return cli.Usagef("%q is not a port", text)
				}
				ports = append(ports, uint16(port))
			}
			r.Timeout += 2 * installer.NodeTimeout // The repetitions take less than that timeout.
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				return installer.TakeOver(ctx, r.Out, c, address, ports)
			})
		},
	}
}
