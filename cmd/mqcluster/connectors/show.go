package connectors

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/admin/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/verb"
	"github.com/mqcluster/mqcluster/fsm"
)

func listCommand(r *verb.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the connectors",
		Long:    "Lists the connectors with their node, their state and what waits for them.",
		Example: "  mqcluster connector list\n  mqcluster connector list -o json",
		RunE: r.With(func(ctx context.Context, c *admin.Client, _ []string) error {
			all, err := c.ListConnectors(ctx)
			return r.Show(all.Items, err, func() { Table(r, all.Items) })
		}),
	}
}

// Table prints a line for each connector.
func Table(r *verb.Remote, all []connector.State) {
	t := r.Table("CONNECTOR KIND NODE STATE BEHIND OLDEST REFUSED TARGET")
	for _, s := range all {
		t.Row(s.Name, s.Kind, s.Node, s.State, s.Backlog, age(s.Oldest), s.Refused, s.Target)
	}
	t.Flush()
}

func age(since time.Time) string {
	if since.IsZero() {
		return ""
	}
	return max(time.Since(since), 0).Round(time.Second).String()
}

func showCommand(r *verb.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "show NAME",
		Short: "Show how a connector fares",
		Long: `Shows where a connector runs, its last error, what waits for it, and what it has
delivered since that node took it.`,
		Example: "  mqcluster connector show history",
		RunE: r.With(func(ctx context.Context, c *admin.Client, args []string) error {
			s, err := c.ShowConnector(ctx, args[0])
			return r.Show(s, err, func() { describe(r, &s) })
		}),
	}
}

func describe(r *verb.Remote, s *connector.State) {
	line := func(label, format string, args ...any) {
		fmt.Fprintf(r.Out, "%-9s %s\n", label, verb.Printable(fmt.Sprintf(format, args...)))
	}
	line(s.Name, "%s %s", s.Kind, s.Target)
	line("topics", "%s", strings.Join(s.Topics, ", "))
	if s.Node == "" {
		line("state", "%s: no node has it yet", s.State)
	} else {
		line("state", "%s on node %s since %s", s.State, s.Node, verb.Stamp(s.Since))
	}
	if wait := time.Until(s.NextTry).Round(time.Second); wait > 0 {
		line("problem", "%s; next try in %v", s.Problem, wait)
	} else if s.Problem != "" {
		line("problem", "%s", s.Problem)
	}
	if s.Backlog == 0 {
		line("behind", "nothing")
	} else {
		line("behind", "%d messages, %d bytes, the oldest %s", s.Backlog, s.BacklogBytes, age(s.Oldest))
	}
	if s.Kind == "mqtt" {
		line("carried", "%d out, %d in; %.0f a second", s.Out, s.In, s.Rate)
	} else {
		line("written", "%d; %.0f a second", s.Out, s.Rate)
		line("QoS 0", "queued for %s; %.1f%% of what was written was not, and would be lost in an outage",
			cmp.Or(strings.Join(s.QoS0, ", "), "no topic"), 100*float64(s.Unqueued)/float64(max(s.Out, 1)))
	}
	if s.Refused == 0 {
		line("refused", "nothing")
	} else {
		line("refused", "%d: see mqcluster connector refused %s", s.Refused, s.Name)
	}
}

func refusedCommand(r *verb.Remote) *cobra.Command {
	var limit int
	var giveUp bool
	cmd := &cobra.Command{
		Use:   "refused NAME",
		Short: "List the messages that a connector could not deliver",
		Long: `Lists them with the reason, the oldest first; -o json has the payloads as well. They
are kept within the limits of a session's queue, until --clear gives them up.`,
		Example: "  mqcluster connector refused history\n  mqcluster connector refused history --clear",
		RunE: r.With(func(ctx context.Context, c *admin.Client, args []string) error {
			if limit < 1 {
				return verb.Usagef("--limit is %d: write 1 or more", limit)
			}
			all, err := refused(ctx, c, args[0], limit)
			if giveUp && err == nil {
				purged, err := c.PurgeSession(ctx, fsm.RefusedClient(args[0]))
				return r.Report(purged, purged.Change, err, "the refused messages of connector "+args[0]+" are given up")
			}
			defer r.More(len(all), limit, "raise --limit")
			return verb.List(&r.Output, all, err, "AT TOPIC BYTES REASON", func(m connector.Refused) []any {
				return []any{verb.Stamp(m.At), m.Topic, len(m.Payload), m.Reason}
			})
		}),
	}
	cmd.Flags().IntVar(&limit, "limit", 100, "how many to list at most")
	cmd.Flags().BoolVar(&giveUp, "clear", false, "give them all up")
	return cmd
}

func refused(ctx context.Context, c *admin.Client, name string, limit int) (all []connector.Refused, err error) {
	for q := (connector.RefusedQuery{Name: name}); ; {
		q.Limit = min(limit-len(all), 1000)
		page, err := c.RefusedMessages(ctx, q)
		if all, q.Cursor = append(all, page.Items...), page.Next; err != nil || page.Next == "" || len(all) >= limit {
			return all, err
		}
	}
}
