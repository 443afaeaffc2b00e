package app

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

func (a *App) initCommand() *cobra.Command {
	var (
		tokenOut string
		out      cli.Output
	)
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create the first node of a new cluster",
		Long: `Creates the cluster's certificate authority and first node in the data directory, and
prints the command for joining another machine. Values set with flags or environment
variables are saved to mqcluster.yaml in the data directory, so run needs only
--data-dir. Running init again changes nothing. The steps for connecting a first client
are printed to standard error. To try mqcluster without these steps, use dev.

--token-out writes the join token to a file instead of printing it. Use that file with
join --token-file.` + cli.KeysHint,
		Example: `  mqcluster init --data-dir /var/lib/mqcluster --node a
  mqcluster init --data-dir ./a --node a --mesh.listen 127.0.0.1:7883 \
    --listener tls,address=127.0.0.1:8883,require_client_cert=true
  mqcluster init --node a --token-out join.token`,
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	out.AddFlag(a.Console, cmd)
	cmd.Flags().StringVar(&tokenOut, "token-out", "", "write the join token to this file instead of printing it")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		config, err := s.LoadNewNode()
		if err != nil {
			return err
		}
		if tokenOut != "" {
			if err := cli.PrepareFile(tokenOut); err != nil {
				return err
			}
		}
		result, err := a.Init(cmd.Context(), config.Config)
		if err != nil {
			return err
		}
		if err := a.saveConfigUnlessPackaged(config); err != nil {
			return err
		}
		if tokenOut != "" && result.Token != "" {
			if err := atomicfile.Write(tokenOut, 0o600, []byte(result.Token+"\n")); err != nil {
				return fmt.Errorf("%w; the node was created: start it, then run mqcluster token create for a new join token", err)
			}
			result.JoinCommand = strings.ReplaceAll(result.JoinCommand, "--token "+result.Token, "--token-file "+cli.ShellQuote(tokenOut))
		}
		if out.JSON() {
			return out.PrintJSON(result)
		}
		if result.Already {
			fmt.Fprintf(a.Out, "%s is already initialised.\n", config.DataDir)
		}
		fmt.Fprintf(a.Out, "cluster  %s (%s)\nnode     %s\nmesh     %s\nca       %s\n",
			result.ClusterID, cli.Printable(result.ClusterName), result.Node, result.MeshAddress, result.CAFile)
		fmt.Fprintf(a.Out, "\nStart it:\n  %s\n", startCommandLine(config))
		if !result.Already {
			// The steps go to standard error and before the join command, which scripts read as the last line.
			fmt.Fprint(a.Err, nextStepsText(config))
		}
		if result.JoinCommand != "" {
			until := ""
			if !result.TokenUntil.IsZero() {
				until = " before " + a.TimeText(result.TokenUntil)
			}
			fmt.Fprintf(a.Out, "\nTo add a node, run this on another machine%s:\n  %s\n", until, result.JoinCommand)
		} else {
			fmt.Fprintf(a.Out, "\nTo add a node, first create a join token:\n  mqcluster token create --data-dir %s\n", cli.ShellQuote(config.DataDir))
		}
		return nil
	}
	return cmd
}

// saveConfigUnlessPackaged is saveConfig for a node that is started later. It writes no file that the service would ignore.
func (a *App) saveConfigUnlessPackaged(config *config.Loaded) error {
	if !config.Packaged {
		return a.saveConfig(config)
	}
	if err := config.CheckService(); err != nil { // LoadNewNode refuses this unless the node existed.
		fmt.Fprintln(a.Err, "warning:", err)
	}
	return nil
}

// saveConfig writes the values given to init or join to mqcluster.yaml in the data directory. An existing
// configuration file is not changed: a warning lists the keys that it lacks. If that is the package's file,
// which only the service is sure to read, mqcluster.yaml is still written, for a node that is run by hand.
func (a *App) saveConfig(config *config.Loaded) (err error) {
	keys, reader := config.Unwritten(), "run"
	if len(keys) > 0 {
		if config.Packaged {
			reader = "the service"
		}
		fmt.Fprintf(a.Err, "warning: %s, which %s will read, does not contain the values given here for %s: add them to that file\n", config.File, reader, strings.Join(keys, ", "))
	}
	if config.File == "" || config.Packaged && len(keys) > 0 {
		config.File, err = config.WriteFile()
	}
	return err
}

// nextStepsText lists the commands that lead from a started node to a first message. They are needed because
// a new cluster has no users and denies everything, and clients do not trust its CA.
func nextStepsText(cfg *config.Loaded) string {
	at := ""
	if cfg.File != config.PackagedFile {
		at = " --data-dir " + cli.ShellQuote(cfg.DataDir)
		if cfg.File != "" && cfg.File != filepath.Join(cfg.DataDir, config.FileName) {
			at += " --config " + cli.ShellQuote(cfg.File)
		}
	}
	steps := []string{
		"\nA client needs a user, an ACL rule and the CA certificate. When the node is running:",
		"  mqcluster user add alice" + at,
		"  mqcluster acl set user:alice 'allow both hello/#'" + at,
		"  mqcluster cert ca" + at + " > ca.pem",
	}
	for _, l := range cfg.Listeners {
		if l.Kind != "tls" || l.TLS.ClientCAFile != "" {
			continue
		}
		host, port, _ := net.SplitHostPort(l.Address)
		if host == "" || net.ParseIP(host).IsUnspecified() {
			host, _, _ = net.SplitHostPort(cfg.Mesh.Advertise) // The node's certificate contains this host.
		}
		if l.TLS.RequireClientCert {
			steps = append(steps, "  mqcluster cert issue alice"+at)
		} else if l.TLS.CertFile == "" && len(l.ProxyFrom) == 0 {
			steps = append(steps, fmt.Sprintf("  mqcluster pub -h %s -p %s --cafile ca.pem -u alice -t hello/world -m 'it works' -q 1", host, port))
		}
		break
	}
	if cfg.API.Listen == "" {
		steps = append(steps, "\nThe dashboard is off. To enable it, set api.listen in "+cfg.File+" before you start the node.")
	} else {
		steps = append(steps, "\nTo log in to the dashboard, create an API token:", "  mqcluster api-token create --name alice --role admin"+at)
	}
	return strings.Join(steps, "\n") + "\n"
}
