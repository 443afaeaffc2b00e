package devices

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// report is the output of device show. Device is nil for a client ID that has only a timeline.
type report struct {
	*api.Device
	Events []api.DeviceEvent `json:"events"`
	More   bool              `json:"more_events,omitempty"`
	Gap    bool              `json:"gap,omitempty"`

	Refusal *problems.Problem `json:"last_refusal,omitempty"`
	Unasked []string          `json:"unasked,omitempty"`
}

func showCommand(r *cli.Remote) *cobra.Command {
	var q api.TimelineQuery
	cmd := &cobra.Command{
		Use:   "show CLIENT",
		Short: "Show a device and its timeline",
		Long: `Shows a device's record and its timeline, newest first: connects, disconnects with their
reasons, subscriptions of a persistent session, dropped messages and the end of a session.
If a node has refused the device since its last login, the newest refusal comes first.`,
		Example: "  mqcluster device show valve17\n  mqcluster device show valve17 --since 3d --limit 500 -o json",
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if q.Client = args[0]; q.Limit < 1 {
			return cli.Usagef("--limit must be at least 1")
		}
		if err := r.ResolvePeriod(&q.Since, &q.Until); err != nil {
			return err
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			found, err := fetchReport(ctx, r, c, q)
			return r.Show(found, err, func() { found.print(r) })
		})
	}
	cmd.Flags().StringVar(&q.Since, "since", "", "show only events from this time on, "+cli.TimeForms)
	cmd.Flags().StringVar(&q.Until, "until", "", "show only events before this time")
	cmd.Flags().IntVar(&q.Limit, "limit", 20, "maximum number of events to show")
	return cmd
}

func fetchReport(ctx context.Context, r *cli.Remote, c *api.Client, q api.TimelineQuery) (report, error) {
	out := report{Events: []api.DeviceEvent{}}
	d, missing := c.ShowDevice(ctx, q.Client)
	if missing == nil {
		out.Device = &d
	} else if !errors.Is(missing, fault.ErrNotFound) {
		return out, missing
	}
	summary, err := c.DeviceSummary(ctx, q.Client)
	if err != nil {
		return out, err
	}
	out.Refusal, out.Unasked = summary.Refusal, summary.Unasked
	// A page may end two events early, to keep a takeover together with its cause.
	limit := q.Limit
	q.Limit = min(limit, api.MaxPageSize-2) + 2
	for {
		page, err := c.DeviceTimeline(ctx, q)
		if err != nil {
			return out, err
		}
		out.Events, out.Gap, q.Cursor = append(out.Events, page.Items...), out.Gap || page.Gap, page.Next
		if page.Next == "" || len(out.Events) >= limit {
			break
		}
	}
	out.More = q.Cursor != "" || len(out.Events) > limit
	if out.Events = out.Events[:min(len(out.Events), limit)]; len(out.Events) == 0 {
		if missing != nil && out.Refusal != nil {
			return out, fmt.Errorf("%w; it was refused at %s: %s", missing, cli.Printable(describeRefusal(r, out.Refusal)), cli.Printable(out.Refusal.Remedy))
		}
		return out, missing
	}
	return out, nil
}

func (found report) print(r *cli.Remote) {
	if found.Device == nil {
		fmt.Fprintln(r.Out, "This client ID has a timeline, but no device record.")
		printRefusal(r, found.Refusal)
	} else {
		printDevice(r, *found.Device, found.Refusal)
	}
	fmt.Fprintln(r.Out)
	t := r.Table("TIME EVENT DETAILS")
	for _, e := range found.Events {
		t.Row(r.TimeText(e.At), e.Kind, e.Text)
	}
	t.Flush()
	if len(found.Unasked) > 0 {
		fmt.Fprintf(r.Err, "Refusals may be missing: %s did not respond.\n", strings.Join(found.Unasked, ", "))
	}
	if found.Gap {
		fmt.Fprintln(r.Err, "Events may be missing: a part of the timeline was trimmed or lost.")
	}
	if found.More {
		fmt.Fprintln(r.Err, "There are older events: raise --limit, or use --until.")
	}
}

func printField(r *cli.Remote, label, text string) {
	if text != "" {
		fmt.Fprintf(r.Out, "%-17s%s\n", label, cli.Printable(text))
	}
}

// certificateTime matches a time in the cause of a failed TLS handshake.
var certificateTime = regexp.MustCompile(`(\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) UTC`)

func describeRefusal(r *cli.Remote, p *problems.Problem) string {
	from := p.Source
	if p.Client == "" && p.User == "" && p.Certificate.Name == "" {
		from += ", possibly another client there"
	}
	what := r.InOutputZone(certificateTime.ReplaceAllString(p.What, "${1}Z"))
	return fmt.Sprintf("%s, %s (on node %s, from %s)", r.TimeText(p.Last), what, p.Node, from)
}

func printRefusal(r *cli.Remote, p *problems.Problem) {
	if p != nil {
		printField(r, "refused", describeRefusal(r, p))
		printField(r, "detail", p.Detail)
		printField(r, "remedy", p.Remedy)
	}
}

func printDevice(r *cli.Remote, d api.Device, refusal *problems.Problem) {
	line := func(label, text string) { printField(r, label, text) }
	state, seen := d.State, r.TimeText(d.LastSeen)
	if d.Asleep {
		state += ", asleep"
	} else if d.Overdue {
		state += ", overdue"
	}
	if d.Flapping {
		state += ", flapping"
	}
	switch {
	case !d.Approximate || seen == "":
	case d.State == api.DeviceOnline:
		seen += " or later (its node has not confirmed the connection)"
	default:
		seen += " or earlier"
	}
	line("client", d.Client)
	line("state", state)
	printRefusal(r, refusal)
	line("last seen", seen)
	line("user", d.User)
	line("description", d.Description)
	line("cert. expires", r.TimeText(d.CertExpires))
	line("address", d.Address)
	line("node", d.Node)
	line("protocol", map[int]string{3: "MQTT 3.1", 4: "MQTT 3.1.1", 5: "MQTT 5"}[d.Protocol])
	line("first seen", r.TimeText(d.FirstSeen))
	line("last connect", r.TimeText(d.ConnectedAt))
	if e := d.Disconnect; e != nil {
		line("last disconnect", r.TimeText(e.At)+", "+e.Text)
	}
	line("connections", fmt.Sprint(d.Connections))
	line("reconnects", fmt.Sprintf("%d in the last hour", d.Reconnects))
}
