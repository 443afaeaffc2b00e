package connectors

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func listCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the connectors",
		Long:    "Lists the connectors with the node, state and backlog of each.",
		Example: "  mqcluster connector list\n  mqcluster connector list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			all, err := c.ListConnectors(ctx)
			return r.Show(all.Items, err, func() { PrintTable(r, all.Items) })
		}),
	}
}

// PrintTable prints a table with one row for each connector.
func PrintTable(r *cli.Remote, all []connector.State) {
	t := r.Table("CONNECTOR KIND NODE STATE BEHIND OLDEST REFUSED TARGET")
	for _, s := range all {
		t.Row(s.Name, s.Kind, s.Node, s.State, s.Backlog, cli.AgeText(s.Oldest), s.Refused, s.Target)
	}
	t.Flush()
}

func showCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "show NAME",
		Short: "Show the status of a connector",
		Long: `Shows where a connector runs, its last error and its backlog. Every message that was
queued for it is counted as delivered, waiting, rejected, expired or dropped.`,
		Example: "  mqcluster connector show archive",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			s, err := c.ShowConnector(ctx, args[0])
			return r.Show(s, err, func() { printConnector(r, &s) })
		}),
	}
}

func describeBackfill(r *cli.Remote, b *connector.Backfill) string {
	text := fmt.Sprintf("%s: %d recorded messages from %s", b.State, b.Messages, cmp.Or(r.TimeText(b.Since), "the earliest"))
	if !b.Reached.IsZero() {
		text += " to " + r.TimeText(b.Reached)
	}
	switch b.Gaps {
	case 0:
		return text + ", no gaps"
	case 1:
		return text + ", 1 gap: messages were trimmed or lost before the sink read them"
	}
	return fmt.Sprintf("%s, %d gaps: messages were trimmed or lost before the sink read them", text, b.Gaps)
}

func printConnector(r *cli.Remote, s *connector.State) {
	line := func(label, format string, args ...any) {
		fmt.Fprintf(r.Out, "%-9s %s\n", label, cli.Printable(fmt.Sprintf(format, args...)))
	}
	line(s.Name, "%s %s", s.Kind, s.Target)
	line("topics", "%s", strings.Join(s.Topics, ", "))
	switch {
	case s.State == connector.Paused:
		line("state", "paused: run mqcluster connector resume %s to resume it", s.Name)
	case s.Node == "":
		line("state", "%s: not assigned to a node yet", s.State)
	default:
		line("state", "%s on node %s since %s", s.State, s.Node, r.TimeText(s.Since))
	}
	if wait := time.Until(s.NextTry).Round(time.Second); wait > 0 {
		line("problem", "%s; next attempt in %v", s.Problem, wait)
	} else if s.Problem != "" {
		line("problem", "%s", s.Problem)
	}
	if s.AcceptedAhead > 0 {
		line("checking", "the oldest message keeps failing; the target has accepted %d behind it, still counted as waiting", s.AcceptedAhead)
		line("", "it is set aside after a few more are accepted; mqcluster connector skip %s skips it now", s.Name)
	} else if s.Checking {
		line("checking", "whether one message is the cause; mqcluster connector skip %s skips the oldest", s.Name)
	}
	if !s.SessionLost.IsZero() {
		line("session", "lost on the remote broker, detected %s: the messages that were queued there are lost", r.TimeText(s.SessionLost))
	}
	if s.Backfill != nil {
		line("history", "%s", describeBackfill(r, s.Backfill))
	}
	if s.Backlog == 0 {
		line("behind", "nothing")
	} else {
		line("behind", "%d messages, %s, oldest queued %s ago", s.Backlog, cli.SizeText(s.BacklogBytes), cli.AgeText(s.Oldest))
	}
	if s.Throttled {
		line("rate", "at most %s, which is holding messages back", s.RateLimit)
	} else if s.RateLimit != "" {
		line("rate", "at most %s", s.RateLimit)
	}
	switch {
	case s.MaxMessages > 0 && s.MaxBytes > 0:
		line("limit", "%d messages, %s", s.MaxMessages, cli.SizeText(s.MaxBytes))
	case s.MaxMessages > 0:
		line("limit", "%d messages", s.MaxMessages)
	case s.MaxBytes > 0:
		line("limit", "%s", cli.SizeText(s.MaxBytes))
	}
	if c := s.Counts; c != nil {
		line("messages", "%d delivered, %d waiting, %d rejected, %d expired, %d dropped since %s",
			c.Delivered, c.Waiting, c.Rejected, c.Expired, c.Dropped, r.TimeText(c.Since))
		if c.Filtered > 0 {
			line("filtered", "%d of the delivered messages", c.Filtered)
		}
	}
	if s.Kind == "mqtt" {
		line("carried", "%d out, %d in; %.0f per second", s.Out, s.In, s.Rate)
		if s.NotForwarded > 0 {
			line("left out", "%d in either direction: they would loop, match no topic line, or are outdated or repeated retained values", s.NotForwarded)
		}
	} else {
		line("written", "%d; %.0f per second", s.Out, s.Rate)
		line("QoS 0", "queued for %s; %.1f%% of written messages were not queued and would be lost in an outage",
			cmp.Or(strings.Join(s.QoS0, ", "), "no topic"), 100*float64(s.Unqueued)/float64(max(s.Out, 1)))
	}
	if s.Transient > 0 {
		line("transient", "%d Sparkplug metrics were left out", s.Transient)
	}
	for _, u := range s.Unreadable {
		line("unreadable", "%s", describeUnreadable(u))
	}
	if s.Refused == 0 {
		line("refused", "nothing")
	} else {
		line("refused", "%d: see mqcluster connector refused %s", s.Refused, s.Name)
	}
}
