// Package hosts has the commands that set up a site's own Linux hosts: endpoint, and the hidden servers.
package hosts

import (
	"errors"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/installer"
)

// ServersCommand returns the command that apply.sh runs on the hosts. level is the feature level of this binary.
func ServersCommand(a *cli.Console, level uint32) *cobra.Command {
	return &cobra.Command{
		Use:     "servers PROTOCOL HOST ACTION [ARGUMENT]",
		Short:   "Carry out one action of the Terraform module for a site's own servers",
		Long:    "The script of deploy/terraform/roots/servers runs this command on the hosts. It is not a public interface.",
		Example: "  mqcluster servers 1 a inspect",
		Hidden:  true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] != installer.Protocol {
				return errors.New("the Terraform module and the package do not match: use those of one release")
			}
			// A step must not end halfway because the operator's connection has.
			signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE, syscall.SIGHUP)
			syscall.Umask(0o022)
			action := installer.Action{
				Host: args[1], Name: args[2], Argument: append(args, "")[3], Level: level,
				In: a.In, Out: a.Out, RawOut: a.RawOut(), Err: a.Err,
			}
			return action.Run(cmd.Context())
		},
	}
}
