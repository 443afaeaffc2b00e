package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) topCommand() *cobra.Command {
	var interval time.Duration
	var rounds, lines int
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show live statistics for nodes, clients and topics",
		Long: `Shows the message rates of each node, and the busiest clients and topics, until you
interrupt it. Client and topic rates are estimated by sampling one message in sixteen
on every node, and only while top is running, so low-traffic clients and topics may
not appear. With -o json, each refresh prints one JSON object.`,
		Example: `  mqcluster top
  mqcluster top --interval 5s --rounds 1 -o json`,
	}
	r := a.RemoteFlags(cmd)
	cli.DurationVar(cmd.Flags(), &interval, "interval", 2*time.Second, "refresh interval, 1s to 10s")
	cmd.Flags().IntVar(&rounds, "rounds", 0, "exit after this many refreshes (default: unlimited)")
	cmd.Flags().IntVar(&lines, "lines", 10, "number of clients and topics to show")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if interval < time.Second || interval > 10*time.Second {
			return cli.Usagef("--interval must be between 1s and 10s")
		}
		var last *api.Top
		polls := rounds
		if polls > 0 {
			polls++ // Rates need two samples, so the first poll prints nothing.
		}
		return a.repeat(cmd, interval, polls, func() error {
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				now, err := c.Top(ctx)
				if err != nil {
					return err
				}
				defer func() { last = &now }()
				if last == nil {
					return nil
				}
				rates := computeRates(last, &now, lines)
				return r.Show(rates, nil, func() {
					if rounds == 0 {
						fmt.Fprint(a.RawOut(), clearScreen)
					}
					printTop(&r.Output, rates)
				})
			})
		})
	}
	return cmd
}

// clearScreen is the ANSI sequence that clears a terminal and moves the cursor to the top.
const clearScreen = "\x1b[H\x1b[2J"

// repeat calls poll now and at every interval, rounds times (0: unlimited) or until an error or interrupt.
func (a *App) repeat(cmd *cobra.Command, interval time.Duration, rounds int, poll func() error) error {
	tick := time.Tick(interval)
	for n := 1; ; n++ {
		if err := poll(); err != nil {
			return ignoreIfCancelled(cmd.Context(), err) // An interrupt is the normal way to end the command.
		}
		if rounds > 0 && n >= rounds {
			return nil
		}
		select {
		case <-tick:
		case <-cmd.Context().Done():
			return nil
		}
	}
}

// topRates is one refresh of mqcluster top: the message rates per second between two samples.
type topRates struct {
	Nodes   []nodeRate  `json:"nodes"`
	Clients []namedRate `json:"clients"`
	Topics  []namedRate `json:"topics"`
}

type nodeRate struct {
	Node    string  `json:"node"`
	Role    string  `json:"role"`
	Clients int     `json:"clients"`
	In      float64 `json:"messages_in_per_s"`
	Out     float64 `json:"messages_out_per_s"`
	Dropped float64 `json:"dropped_per_s"`
	Lag     uint64  `json:"lag_entries"`
	Memory  uint64  `json:"memory_bytes"`
	Error   string  `json:"error,omitempty"`
}

type namedRate struct {
	Name string  `json:"name"`
	Rate float64 `json:"messages_per_s"`
}

// computeRates returns the rates between two samples, for each node and for up to limit clients and topics.
func computeRates(was, now *api.Top, limit int) topRates {
	var out topRates
	clients, topics := map[string]float64{}, map[string]float64{}
	newest := uint64(0)
	for _, n := range now.Nodes {
		newest = max(newest, n.Applied)
	}
	for _, n := range now.Nodes {
		r := nodeRate{Node: n.Node, Role: n.Role, Clients: n.Clients, Lag: newest - n.Applied, Memory: n.Memory, Error: n.Error}
		i := slices.IndexFunc(was.Nodes, func(o api.TopNode) bool { return o.Node == n.Node })
		if i >= 0 && n.Error == "" && was.Nodes[i].Error == "" && n.Started.Equal(was.Nodes[i].Started) {
			o := was.Nodes[i]
			seconds := n.At.Sub(o.At).Seconds()
			per := func(now, was int64) float64 { return float64(now-was) / seconds }
			r.In, r.Out, r.Dropped = per(n.In, o.In), per(n.Out, o.Out), per(n.Dropped, o.Dropped)
			add := func(to map[string]float64, now, was map[string]int64) {
				for name, k := range now {
					to[name] += per(k, was[name])
				}
			}
			add(clients, n.ByClient, o.ByClient)
			add(topics, n.ByTopic, o.ByTopic)
		}
		out.Nodes = append(out.Nodes, r)
	}
	out.Clients, out.Topics = highestRates(clients, limit), highestRates(topics, limit)
	return out
}

func highestRates(rates map[string]float64, limit int) []namedRate {
	out := []namedRate{}
	for name, rate := range rates {
		if rate > 0 {
			out = append(out, namedRate{name, rate})
		}
	}
	slices.SortFunc(out, func(a, b namedRate) int { return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Name, b.Name)) })
	return out[:min(len(out), max(limit, 0))]
}

func printTop(out *cli.Output, r topRates) {
	t := out.Table("NODE ROLE CLIENTS IN/S OUT/S DROPPED/S LAG MEMORY")
	for _, n := range r.Nodes {
		if n.Error != "" {
			t.Row(n.Node, n.Role, "", "", "", "", "", n.Error)
			continue
		}
		t.Row(n.Node, n.Role, n.Clients, fmt.Sprintf("%.0f", n.In), fmt.Sprintf("%.0f", n.Out), fmt.Sprintf("%.0f", n.Dropped), n.Lag, fmt.Sprintf("%d MiB", n.Memory>>20))
	}
	t.Flush()
	fmt.Fprintln(out.Out)
	t = out.Table("CLIENT IN/S TOPIC IN/S")
	for i := range max(len(r.Clients), len(r.Topics)) {
		cells := []any{"", "", "", ""}
		if i < len(r.Clients) {
			cells[0], cells[1] = r.Clients[i].Name, fmt.Sprintf("%.0f", r.Clients[i].Rate)
		}
		if i < len(r.Topics) {
			cells[2], cells[3] = r.Topics[i].Name, fmt.Sprintf("%.0f", r.Topics[i].Rate)
		}
		t.Row(cells...)
	}
	t.Flush()
}
