package app

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm"
)

func (a *App) settingCommand() *cobra.Command {
	return a.RemoteGroup("setting", "Show and change cluster-wide settings",
		`Unlike node configuration, settings apply to the whole cluster and are stored in the
Raft log. A change takes effect immediately on every node.

Settings include the limits on queued messages for offline or slow clients. When a
queue exceeds a limit, its oldest messages are dropped and counted in
mqcluster_queue_dropped_total. At a limit for all queues, connectors and share groups
refuse new messages instead.`,
		"  mqcluster setting list\n  mqcluster setting set queue.max_messages 100000",
		settingListCommand, settingGetCommand, settingSetCommand, settingUnsetCommand)
}

// completeSettings returns a shell completion function that fetches the setting keys from the node.
func completeSettings(r *cli.Remote) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		var keys []string
		if len(args) == 0 {
			_ = r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				settings, err := c.ListSettings(ctx, "")
				for _, s := range settings {
					keys = append(keys, s.Key+"\t"+s.Help)
				}
				return err
			}) // If no node responds, there are no completions.
		}
		return keys, cobra.ShellCompDirectiveNoFileComp
	}
}

func settingListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the settings",
		Long:    "Lists all settings with their current and default values.",
		Example: "  mqcluster setting list\n  mqcluster setting list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			settings, err := c.ListSettings(ctx, "")
			return cli.List(&r.Output, settings, err, "SETTING VALUE DEFAULT MEANING", func(s api.Setting) []any {
				return []any{s.Key, s.Value, s.Default, s.Help}
			})
		}),
	}
}

func settingGetCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:               "get KEY",
		Short:             "Show one setting",
		Long:              "Prints the current value of a setting.",
		Example:           "  mqcluster setting get queue.max_age",
		ValidArgsFunction: completeSettings(r),
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if args[0] == "" { // The API would list all settings.
				return cli.Usagef("the key is empty: see mqcluster setting list")
			}
			settings, err := c.ListSettings(ctx, args[0])
			if err != nil || len(settings) == 0 {
				return err
			}
			return r.Show(settings[0], nil, func() { fmt.Fprintln(r.Out, cli.Printable(settings[0].Value)) })
		}),
	}
}

func settingSetCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "set KEY VALUE",
		Short: "Change a setting",
		Long: `Changes a setting on all nodes immediately. If you lower a limit, queues that exceed
it drop their oldest messages within seconds. A setting that takes on and off also
accepts true and false.

When queue.qos0 is on, QoS 0 messages are queued for offline clients, as with
Mosquitto's queue_qos0_messages. Shared subscriptions are excluded. These messages
count towards the queue limits, go through the Raft log, and are delivered at most
once.`,
		Example: `  mqcluster setting set queue.max_messages 100000
  mqcluster setting set queue.max_bytes 64MiB
  mqcluster setting set queue.max_age 7d
  mqcluster setting set queue.qos0 on`,
		ValidArgsFunction: completeSettings(r),
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.SetSetting(ctx, api.SettingChange{Key: args[0], Value: args[1]})
			value := args[1]
			if stored, _ := fsm.CanonicalSetting(args[0], value); stored == "on" || stored == "off" {
				value = stored
			}
			return r.ShowChange(change, err, args[0]+" is now "+value)
		}),
	}
}

func settingUnsetCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:               "unset KEY",
		Short:             "Reset a setting to its default",
		Long:              "Resets a setting to its default on all nodes immediately.",
		Example:           "  mqcluster setting unset queue.max_messages",
		ValidArgsFunction: completeSettings(r),
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.SetSetting(ctx, api.SettingChange{Key: args[0], Unset: true})
			return r.ShowChange(change, err, args[0]+" was reset to its default")
		}),
	}
}
