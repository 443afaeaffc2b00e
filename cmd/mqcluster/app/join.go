package app

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

func (a *App) joinCommand() *cobra.Command {
	var (
		token, tokenFile, replace string
		run, serving, witness     bool
		out                       cli.Output
	)
	cmd := &cobra.Command{
		Use:   "join ADDRESS",
		Short: "Add this machine to an existing cluster",
		Long: `Joins the cluster through the member whose mesh port is at ADDRESS. The command
generates a key on this machine, and verifies the cluster's certificate authority
against the join token before sending any secret. Values set with flags or environment
variables are saved to mqcluster.yaml in the data directory. It is safe to run the
command again with the same data directory. Without --run, it then fails if the member
at ADDRESS belongs to another cluster, or rejects this node because it was removed.

The node becomes a voter once it has caught up, if the cluster needs another voter.
The setting cluster.voters (default 5) limits the number of voters. In a two-node
cluster both nodes vote; larger clusters use an odd number of voters. Non-voting nodes
also serve clients, and one of them is promoted when a voter is removed. A node that
joins with --serving-only never votes.

Voters are spread over the zones that --node.zone names. Two zones alone cannot fail
over, so add a node with --witness in a third place. It votes and holds all data, but
takes no clients, runs no connectors and passes leadership on.

Get the join token from mqcluster init or mqcluster token create. Use --token - or
--token-file to keep it out of the process list. A node that has already joined does
not need the token.

With --run, the command waits for a cluster that is unreachable or has no leader, and
answers /livez and /readyz meanwhile.` + cli.KeysHint,
		Example: `  mqcluster join 10.0.0.1:7883 --token MQ1.… --node b
  mqcluster join 10.0.0.1:7883 --token-file token --node c --run
  mqcluster join 10.0.0.1:7883 --token - --node d --replace b < token
  mqcluster join 10.0.0.1:7883 --token-file token --node e --serving-only
  mqcluster join 10.0.0.1:7883 --token-file token --node w --node.zone gate --witness`,
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	out.AddFlag(a.Console, cmd)
	cmd.Flags().StringVar(&token, "token", "", "the join token; - reads it from standard input")
	cmd.Flags().StringVar(&tokenFile, "token-file", "", "file containing the join token")
	cmd.Flags().StringVar(&replace, "replace", "", "permanently failed member to replace; this node takes its vote")
	cmd.Flags().BoolVar(&serving, "serving-only", false, "join as a non-voting node that only serves clients")
	cmd.Flags().BoolVar(&witness, "witness", false, "join as a voter that serves no clients")
	cmd.Flags().BoolVar(&run, "run", false, "start the node after joining, as mqcluster run does")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, _, err := net.SplitHostPort(args[0]); err != nil {
			return cli.Usagef("invalid address %q: specify the mesh address of a member as host:port, such as 10.0.0.1:7883", args[0])
		}
		if serving && witness {
			return cli.Usagef("--serving-only and --witness are mutually exclusive: specify only one")
		}
		load, save := s.LoadNewNode, a.saveConfigUnlessPackaged
		if run {
			load, save = s.LoadNode, a.saveConfig
		}
		config, err := load()
		if err != nil {
			return err
		}
		// With --run, the node detects its removal by itself, and must be able to start while its peers are down.
		options := bootstrap.JoinOptions{Address: args[0], Replace: replace, ServingOnly: serving, Witness: witness, Confirm: !run}
		// A member needs no token, and cannot read it again when it restarts itself for a rebuild.
		if !bootstrap.HasJoined(config.Config) {
			if options.Token, err = a.readJoinToken(token, tokenFile); err != nil {
				return err
			}
		}
		var result bootstrap.JoinResult
		if run && !bootstrap.HasJoined(config.Config) {
			if result, err = a.joinWithRetries(cmd.Context(), config, options); err != nil {
				return ignoreIfCancelled(cmd.Context(), err)
			}
		} else if result, err = a.Join(cmd.Context(), config.Config, options); err != nil {
			return err
		}
		// With --run, the flags and variables apply to the node, so the file need not repeat them.
		if !run || config.File == "" || config.Packaged {
			if err := save(config); err != nil {
				return err
			}
		}
		if err := printJoined(&out, config, result, run); err != nil || !run {
			return err
		}
		return a.runNode(cmd.Context(), config)
	}
	return cmd
}

// joinWithRetries retries while the cluster is unreachable or leaderless, and answers probes meanwhile.
func (a *App) joinWithRetries(ctx context.Context, config *config.Loaded, options bootstrap.JoinOptions) (result bootstrap.JoinResult, err error) {
	logger, closeLog, err := a.openLog(config.Log, new(slog.LevelVar))
	if err != nil {
		return result, err
	}
	defer closeLog()
	err = a.serveProbesWhile(ctx, &config.Config, logger.With("node", config.Node.ID), notAMember, func(report func([]string)) (err error) {
		options.OnRetry = report
		result, err = a.Join(ctx, config.Config, options)
		return err
	})
	return result, err
}

func printJoined(out *cli.Output, config *config.Loaded, result bootstrap.JoinResult, run bool) error {
	if out.JSON() {
		return out.PrintJSON(result)
	}
	if result.Unconfirmed {
		fmt.Fprintln(out.Err, "warning: no serving member responded at that address, so only the data directory shows that this node has joined")
	}
	if result.Already {
		fmt.Fprintf(out.Out, "node %s is already in cluster %s\n", result.Node, result.ClusterID)
	} else {
		fmt.Fprintf(out.Out, "node %s has joined cluster %s\n", result.Node, result.ClusterID)
	}
	if !run {
		fmt.Fprintf(out.Out, "\nStart it:\n  %s\n", startCommandLine(config))
	}
	return nil
}

// readJoinToken returns the join token from --token, from standard input if that is -, or from --token-file.
func (a *App) readJoinToken(token, file string) (string, error) {
	switch {
	case token != "" && file != "":
		return "", cli.Usagef("--token and --token-file are mutually exclusive: specify only one")
	case token == "-":
		text, err := cli.ReadSecret(a.In, textfile.Decode)
		return string(text), err
	case token != "":
		return token, nil
	case file == "":
		return "", cli.Usagef("a join token is required: run mqcluster token create on a member, then pass the token with --token or --token-file")
	}
	text, err := textfile.Read(file, cli.MaxText)
	if err != nil {
		return "", fmt.Errorf("cannot read the join token file: %w", err)
	}
	return strings.TrimSpace(string(text)), nil
}
