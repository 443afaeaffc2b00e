package app

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/problems"
)

func (a *App) problemsCommand() *cobra.Command {
	var q problems.Query
	cmd := &cobra.Command{
		Use:   "problems [CLIENT|USER|ADDRESS]",
		Short: "Show recently rejected clients and dropped messages",
		Long: `Shows recent client problems on all nodes, newest first: failed logins, failed TLS and
WebSocket handshakes, packets that exceed a limit, denied topics, queues that drop
messages, duplicate client IDs, and bans. Each line shows the client, the problem, how
often and when it occurred, the node, and a remedy. An argument restricts the list to
entries whose client ID, user, address or certificate name contains it.

Each node keeps a few thousand entries in memory. They are lost when it restarts.`,
		Example: `  mqcluster problems
  mqcluster problems sensor-17
  mqcluster problems --kind login -o json`,
	}
	r := a.RemoteFlags(cmd)
	cmd.Flags().StringVar(&q.Kind, "kind", "", "show only this kind: login, tls, websocket, duplicate-id (or twins), packet, queue, permission (or right), capacity (or room), ban, protocol or node")
	cmd.Flags().IntVar(&q.Limit, "limit", 100, "maximum number of entries to show (up to 1000)")
	cmd.RunE = r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
		q.Search = cli.OptionalArg(args)
		q.Kind = cmp.Or(kindAliases[q.Kind], q.Kind)
		list, err := c.Problems(ctx, q)
		return r.Show(list, err, func() { printProblems(r, list, q) })
	})
	return cmd
}

func printProblems(r *cli.Remote, list problems.List, q problems.Query) {
	if len(list.Items) == 0 && q.Search+q.Kind != "" {
		fmt.Fprintln(r.Out, "No record of a rejected client or a dropped message matches.")
	} else if len(list.Items) == 0 {
		fmt.Fprintln(r.Out, "The nodes have no record of rejected clients or dropped messages.")
	} else {
		t := r.Table("CLIENT USER ADDRESS NODE TIMES FIRST LAST PROBLEM")
		for _, p := range list.Items {
			what := p.What
			if p.Detail != "" {
				what += " (" + p.Detail + ")"
			}
			t.Row(p.Client, p.User, p.Source, p.Node, p.Count, timeAgo(p.First), timeAgo(p.Last), what+" -> "+p.Remedy)
		}
		t.Flush()
	}
	if more := list.Total - len(list.Items); more > 0 {
		fmt.Fprintf(r.Err, "%d more not shown: raise --limit, or specify a client, user or address.\n", more)
	}
	for _, m := range list.Missing {
		fmt.Fprintf(r.Err, "No data from node %s: %s.\n", cli.Printable(m.Node), cli.Printable(m.Why))
	}
}

// timeAgo formats the time since t in a single unit, such as "5m ago".
func timeAgo(t time.Time) string {
	switch d := time.Since(t); {
	case d < time.Minute:
		return fmt.Sprintf("%ds ago", max(0, int(d.Seconds())))
	case d < time.Hour:
		return fmt.Sprintf("%dm ago", int(d.Minutes()))
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh ago", int(d.Hours()))
	default:
		return fmt.Sprintf("%dd ago", int(d.Hours()/24))
	}
}
