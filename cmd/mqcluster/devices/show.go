package devices

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// report is the output of device show. Device is nil for a client ID that has only a timeline.
type report struct {
	*api.Device
	Events []api.DeviceEvent `json:"events"`
	More   bool              `json:"more_events,omitempty"`
	Gap    bool              `json:"gap,omitempty"`
}

func showCommand(r *cli.Remote) *cobra.Command {
	var q api.TimelineQuery
	cmd := &cobra.Command{
		Use:   "show CLIENT",
		Short: "Show a device and its timeline",
		Long: `Shows a device's record and its timeline, newest first: connects, disconnects with their
reasons, subscriptions of a persistent session, dropped messages and the end of a session.`,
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
			found, err := fetchReport(ctx, c, q)
			return r.Show(found, err, func() { found.print(r) })
		})
	}
	cmd.Flags().StringVar(&q.Since, "since", "", "show only events from this time on, "+cli.TimeForms)
	cmd.Flags().StringVar(&q.Until, "until", "", "show only events before this time")
	cmd.Flags().IntVar(&q.Limit, "limit", 20, "maximum number of events to show")
	return cmd
}

func fetchReport(ctx context.Context, c *api.Client, q api.TimelineQuery) (report, error) {
	out := report{Events: []api.DeviceEvent{}}
	d, missing := c.ShowDevice(ctx, q.Client)
	if missing == nil {
		out.Device = &d
	} else if !errors.Is(missing, fault.ErrNotFound) {
		return out, missing
	}
	// A page may end two events early, to keep a takeover together with its cause.
	limit := q.Limit
	q.Limit = min(limit, pageSize-2) + 2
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
		return out, missing
	}
	return out, nil
}

func (found report) print(r *cli.Remote) {
	if found.Device == nil {
		fmt.Fprintln(r.Out, "This client ID has a timeline, but no device record.")
	} else {
		printDevice(r, *found.Device)
	}
	fmt.Fprintln(r.Out)
	t := r.Table("TIME EVENT DETAILS")
	for _, e := range found.Events {
		t.Row(r.TimeText(e.At), e.Kind, e.Text)
	}
	t.Flush()
	if found.Gap {
		fmt.Fprintln(r.Err, "Events may be missing: a part of the timeline was trimmed or lost.")
	}
	if found.More {
		fmt.Fprintln(r.Err, "There are older events: raise --limit, or use --until.")
	}
}

func printDevice(r *cli.Remote, d api.Device) {
	line := func(label, text string) {
		if text != "" {
			fmt.Fprintf(r.Out, "%-17s%s\n", label, cli.Printable(text))
		}
	}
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
