package app

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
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
