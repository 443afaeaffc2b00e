package alarms

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func silenceCommand(r *cli.Remote) *cobra.Command {
	var q api.SilenceRequest
	cmd := &cobra.Command{
		Use:   "silence [ID]",
		Short: "Silence alarms for a time, or leave a device out of them",
		Long: `Silences the alarm with this ID and its repeats, or those that the flags select, or else all
alarms. A silenced alarm is still listed, but it is not published or sent, and does not
escalate. If its cause outlasts the silence, it starts then.

With --device, one client ID no longer counts as offline, refused or dropping messages.
Only such a silence can omit --for. Repeating a command replaces its earlier silence.`,
		Example: `  mqcluster alarm silence --for 2h --note 'power maintenance'
  mqcluster alarm silence 17 --for 1d
  mqcluster alarm silence --kind devices_offline --about valve --for 8h
  mqcluster alarm silence --device test-bench`,
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			q.Alarm = cli.OptionalArg(args)
			set, err := c.SilenceAlarms(ctx, q)
			until := "it is removed with mqcluster alarm unsilence " + set.Silence.ID
			if !set.Silence.Until.IsZero() {
				until = r.TimeText(set.Silence.Until)
			}
			return r.ShowChangeAs(set, set.Change, err, fmt.Sprintf("silence %s is set: %s, until %s", set.Silence.ID, set.Silence.String(), until))
		}),
	}
	// An unset variable in a script must not widen a silence to all alarms.
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range []string{"kind", "node", "about", "device"} {
			if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
				return cli.Usagef("--%s is empty", name)
			}
		}
		if len(args) == 1 && args[0] == "" {
			return cli.Usagef("the ID is empty")
		}
		return nil
	}
	flags := cmd.Flags()
	flags.Var(cli.DurationFlag(&q.For), "for", "how long the silence lasts, such as 2h or 7d")
	flags.StringVar(&q.Kind, "kind", "", "silence only alarms of this kind, such as node_down")
	flags.StringVar(&q.Node, "node", "", "silence only alarms about this node")
	flags.StringVar(&q.About, "about", "", "silence only alarms about this role, history, connector, listener or reason")
	flags.StringVar(&q.Device, "device", "", "leave this client ID out of all alarms")
	flags.StringVar(&q.Note, "note", "", "a note for colleagues")
	return cmd
}

func unsilenceCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "unsilence ID",
		Short:   "End a silence",
		Long:    "Ends the silence with this ID, which mqcluster alarm list shows in the column SILENCE.",
		Example: "  mqcluster alarm unsilence 3",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.RemoveSilence(ctx, args[0])
			return r.ShowChange(change, err, "silence "+args[0]+" has ended", "there is no silence "+args[0]+": nothing to do")
		}),
	}
}
