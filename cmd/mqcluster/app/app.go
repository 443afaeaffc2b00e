// Package app is the mqcluster command line. Each subcommand's flags, help and code are in a file here, or in a
// package beside this one for its subject. Package node implements the node itself.
package app

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/access"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/alarms"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/certs"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/connectors"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/declare"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/devices"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/doctor"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/history"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/hosts"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/importer"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/mqttclient"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/reference"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/tenant"
	"github.com/mqcluster/mqcluster/config"
)

// App is the mqcluster command line. Its dependencies are fields, so that tests can run it with a fake node.
type App struct {
	*cli.Console
	Build Build

	// Init creates the first node of a cluster. If the data directory has a node, the result has Already set.
	Init func(ctx context.Context, config config.Config) (bootstrap.InitResult, error)
	// Join adds this machine to a cluster. If it is a member, the result has Already set.
	Join func(ctx context.Context, config config.Config, options bootstrap.JoinOptions) (bootstrap.JoinResult, error)
	// Open starts the node, and returns when it accepts clients. A reload may change logger's level.
	Open func(ctx context.Context, config *config.Loaded, logger *slog.Logger, level *slog.LevelVar) (Node, error)
	// NotifyReload makes SIGHUP arrive at c until stop is called.
	NotifyReload func(c chan<- os.Signal) (stop func())
	// Extra constructs additional top-level commands, such as bench and demo.
	Extra []func() *cobra.Command
}

// Node is the part of a running node.Node that the run command uses.
type Node interface {
	// Left returns a channel that is closed when the node has been removed from the cluster and must stop.
	Left() <-chan struct{}
	// Asked returns a channel that is closed when an operator has asked the node to stop, with drain --stop.
	Asked() <-chan struct{}
	// Ready returns the readiness that /readyz reports. It returns quickly unless the node hangs.
	Ready() api.Readiness
	// Config returns the current configuration.
	Config() *config.Config
	// ApplyConfig reloads the configuration.
	ApplyConfig(ctx context.Context, q api.ConfigRequest) (api.ConfigResult, error)
	// Close disconnects the clients and stops the node. It is idempotent.
	Close() error
}

// Main runs one command line and returns the exit code.
func (a *App) Main(ctx context.Context, args []string) int { return a.Run(ctx, a.Root, args) }

// Root builds the tree of commands.
func (a *App) Root() *cobra.Command {
	root := &cobra.Command{
		Use:   "mqcluster",
		Short: "A highly available MQTT broker",
		Long: `mqcluster is a highly available MQTT 3.1, 3.1.1 and 5 broker. A cluster consists of
three or more equal nodes, and any node can serve any client.

To try it on this machine, run mqcluster dev.

Create the first node with init, add more nodes with join, and start each node with
run. The administration commands connect to the local node through its admin socket.`,
		Example: `  mqcluster init --data-dir /var/lib/mqcluster
  mqcluster run --data-dir /var/lib/mqcluster
  mqcluster status`,
		Args: rootArgs,
		RunE: cli.ShowHelp,

		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			return cmp.Or(cli.RefuseURLs(cmd, args), a.ReadZoneVariable(cmd))
		},
	}
	a.addVersionFlag(root)
	root.SetGlobalNormalizationFunc(cli.NormalizeFlag)
	for _, g := range a.helpGroups() {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, v := range g.commands {
			v.GroupID = g.title
		}
		cli.Add(root, g.commands...)
	}
	root.SetHelpCommandGroupID(otherGroupTitle)
	root.SetCompletionCommandGroupID(otherGroupTitle)
	cli.Add(root, reference.ManCommand(), reference.DocsCommand(), hosts.ServersCommand(a.Console, a.Build.Level))
	for _, extra := range a.Extra {
		c := extra()
		c.GroupID = otherGroupTitle
		root.AddCommand(c)
	}
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		if c.Name() == "completion" {
			addCompletionExamples(c)
		}
	}
	addTenantFlags(root)
	addAliases(root)
	return root
}

// addTenantFlags adds --tenant to the commands whose operations exist for a single tenant.
func addTenantFlags(root *cobra.Command) {
	for _, path := range []string{
		"user", "acl", "cert", "api-token", "enrolment", "token revoke",
		"device", "session", "retained", "history read", "receipt", "request", "delayed", "problems",
	} {
		if cmd, rest, err := root.Find(strings.Fields(path)); err == nil && len(rest) == 0 {
			cli.AddTenantFlag(cmd)
		}
	}
}

// helpGroup is a titled section of the command list in mqcluster --help.
type helpGroup struct {
	title    string
	commands []*cobra.Command
}

const otherGroupTitle = "Other commands"

func (a *App) helpGroups() []helpGroup {
	c := a.Console
	return []helpGroup{
		{"Cluster setup and migration", []*cobra.Command{a.devCommand(), a.initCommand(), a.joinCommand(), a.runCommand(), hosts.EndpointCommand(c), a.secretCommand(), a.restoreCommand(), importer.Command(c), connectors.MoveCommand(c)}},
		{"Monitoring and troubleshooting", []*cobra.Command{
			a.statusCommand(), alarms.Command(c), alarms.RunbookCommand(c), a.healthCommand(), a.problemsCommand(), doctor.Command(c), a.topCommand(), a.traceCommand(), a.verifyCommand(), access.AuditCommand(c), a.debugCommand(),
		}},
		{"Node maintenance", []*cobra.Command{a.drainCommand(), a.balanceCommand(), a.leaveCommand(), a.recoverCommand(), a.upgradeCommand(), access.JoinTokenCommand(c)}},
		{"Clients and messages", []*cobra.Command{
			devices.Command(c), a.sessionCommand(), a.shareCommand(), a.retainedCommand(), history.Command(c),
			history.ReceiptCommand(c), connectors.Command(c), mqttclient.PubCommand(c), mqttclient.SubCommand(c),
			a.requestCommand(), a.delayedCommand(),
		}},
		{"Authentication and permissions", []*cobra.Command{
			access.UserCommand(c), access.AclCommand(c), access.BanCommand(c), access.APITokenCommand(c), certs.CertCommand(c), certs.CACommand(c),
			access.SourceCommand(c), access.EnrolmentCommand(c), access.LoginCommand(c), tenant.Command(c),
		}},
		{"Configuration and backups", []*cobra.Command{declare.ApplyCommand(c), declare.ExportCommand(c), a.configCommand(), a.settingCommand(), a.clockCommand(), a.backupCommand()}},
		{otherGroupTitle, []*cobra.Command{a.versionCommand()}},
	}
}

// addCompletionExamples adds help examples and argument checks to cobra's built-in completion command.
func addCompletionExamples(completion *cobra.Command) {
	completion.Example = "  mqcluster completion bash > /etc/bash_completion.d/mqcluster"
	completion.Args, completion.RunE = cli.GroupArgs, cli.ShowHelp
	for _, shell := range completion.Commands() {
		shell.Example = "  mqcluster completion " + shell.Name()
	}
}
