package app

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

func (a *App) configCommand() *cobra.Command {
	return cli.Group("config", "Check, show and reload the node configuration",
		`A node is configured with flags, environment variables and one YAML file, which all
use the same key names. Flags override environment variables, environment variables
override the file, and the file overrides the defaults.`,
		"  mqcluster config check /etc/mqcluster/mqcluster.yaml\n  mqcluster config show --data-dir /var/lib/mqcluster",
		a.configCheckCommand(), a.configShowCommand(), a.configKeysCommand(), a.configExampleCommand(), a.configApplyCommand())
}

func (a *App) configCheckCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Validate a configuration and report all errors",
		Long: `Loads and validates a configuration in the same way as run, including the certificates
and keys it refers to. Without FILE, checks the configuration that run would use.`,
		Example: `  mqcluster config check /etc/mqcluster/mqcluster.yaml
  mqcluster config check --data-dir /var/lib/mqcluster`,
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 1 {
			if s.File != "" {
				return cli.Usagef("--config and FILE are mutually exclusive: specify only one")
			}
			s.File = args[0]
		}
		config, err := s.Load()
		if err != nil {
			return err
		}
		warnings, err := config.CheckFiles()
		for _, warning := range append(config.Warnings, warnings...) {
			fmt.Fprintln(a.Err, "warning:", warning)
		}
		if err != nil {
			return err
		}
		fmt.Fprintln(a.Out, cmp.Or(config.File, "the configuration"), "is valid")
		return nil
	}
	return cmd
}

func (a *App) configShowCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Print the effective configuration and the source of each value",
		Long:  "Prints the configuration that run would use, as a valid configuration file. A comment shows the source of each value." + cli.KeysHint,
		Example: `  mqcluster config show --data-dir /var/lib/mqcluster
  MQCLUSTER_LOG_LEVEL=debug mqcluster config show`,
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	cmd.RunE = func(*cobra.Command, []string) error {
		config, err := s.Load()
		if err != nil {
			return err
		}
		for _, warning := range config.Warnings {
			fmt.Fprintln(a.Err, "warning:", warning)
		}
		text, err := config.YAML()
		if err != nil {
			return err
		}
		_, err = a.Out.Write(text)
		return err
	}
	return cmd
}

func (a *App) configKeysCommand() *cobra.Command {
	var out cli.Output
	cmd := &cobra.Command{
		Use:     "keys",
		Short:   "List all configuration keys with their defaults and descriptions",
		Long:    "Lists every key of the configuration file with its equivalent flag and environment variable.",
		Example: "  mqcluster config keys\n  mqcluster config keys -o json",
		RunE: func(*cobra.Command, []string) error {
			type key struct {
				Name    string `json:"key"`
				Flag    string `json:"flag"`
				Env     string `json:"variable"`
				Default string `json:"default"`
				Help    string `json:"help"`
				Live    string `json:"live"` // when a change takes effect; empty if it needs a restart
			}
			var keys []key
			for _, k := range config.Keys() {
				keys = append(keys, key{k.Name, "--" + k.Flag, k.Env, k.Default, k.Help, k.Live})
			}
			return cli.List(&out, keys, nil, "KEY FLAG VARIABLE DEFAULT MEANING", func(k key) []any {
				return []any{k.Name, k.Flag, k.Env, k.Default, k.Help}
			})
		},
	}
	out.AddFlag(a.Console, cmd)
	return cmd
}

func (a *App) configExampleCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "example",
		Short: "Print a commented example configuration file",
		Long: `Prints a configuration file that documents every key and its default. The file sets no
values.`,
		Example: "  mqcluster config example > mqcluster.yaml",
		RunE: func(*cobra.Command, []string) error {
			text, err := config.Example()
			if err != nil {
				return err
			}
			_, err = a.Out.Write(text)
			return err
		},
	}
}

func (a *App) configApplyCommand() *cobra.Command {
	var dry bool
	cmd := &cobra.Command{
		Use:   "apply [FILE]",
		Short: "Reload the configuration of the running node without a restart",
		Long: `Reloads the configuration of the local node, either from the sources it was started
with or from FILE. Listeners, limits, the log level and other keys can change at
runtime; mqcluster config keys -o json marks them as "live".

The output lists each changed key, the effect of the change, and the number of clients
it disconnects. Only clients of listeners that close or change address are
disconnected. Keys that require a restart are listed and keep their old values. If the
configuration is invalid, all errors are reported and nothing changes.

The exit code is 1 if a listener fails to open; the node retries automatically. SIGHUP
and systemctl reload mqcluster are equivalent to this command without FILE.`,
		Example: `  mqcluster config apply --dry-run
  mqcluster config apply`,
	}
	r := a.RemoteFlags(cmd)
	cmd.Flags().BoolVar(&dry, "dry-run", false, "show the changes without applying them")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if keys := r.FlagKeys(); len(keys) > 0 {
			return cli.Usagef("%s cannot be set on this command line: add it to the node's configuration file", keys[0])
		}
		file := r.File
		if len(args) == 1 {
			file = args[0]
		}
		request, err := newConfigRequest(file)
		if err != nil {
			return err
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			do := c.ApplyConfig
			if dry {
				do = c.PlanConfig
			}
			result, err := do(ctx, request)
			if err := r.Show(result, err, func() { printConfigChanges(r, &result, dry) }); err != nil {
				return err
			}
			for _, c := range result.Changes {
				if c.Problem != "" {
					return fmt.Errorf("a listener failed to open: %s", c.Problem)
				}
			}
			return nil
		})
	}
	return cmd
}

// newConfigRequest includes the file's content in the request, because the node may be unable to read it.
func newConfigRequest(file string) (q api.ConfigRequest, err error) {
	if file == "" {
		return q, nil
	}
	if q.Text, err = textfile.Read(file, 16<<20); err != nil {
		return q, fmt.Errorf("cannot read the configuration: %w", err)
	}
	if q.File, err = filepath.Abs(file); err != nil {
		return q, fmt.Errorf("cannot determine the working directory: %w", err)
	}
	return q, nil
}

func printConfigChanges(r *cli.Remote, result *api.ConfigResult, dry bool) {
	for _, warning := range result.Warnings {
		fmt.Fprintln(r.Err, "warning:", cli.Printable(warning))
	}
	if len(result.Changes) == 0 {
		fmt.Fprintln(r.Out, "no changes: the node already uses this configuration")
		return
	}
	for _, c := range result.Changes {
		key, effect := c.Key, c.Effect
		if c.Listener != "" {
			key = "listener " + c.Listener
		}
		if c.Clients > 0 {
			effect += fmt.Sprintf("; disconnects %d clients", c.Clients)
		}
		if c.Problem != "" {
			effect += ", but not yet in effect: " + c.Problem
		}
		fmt.Fprintln(r.Out, cli.Printable(fmt.Sprintf("%s: %s -> %s; %s", key, cmp.Or(c.Old, "none"), cmp.Or(c.New, "none"), effect)))
	}
	if dry {
		fmt.Fprintln(r.Out, "\nNothing was changed.")
	}
}
