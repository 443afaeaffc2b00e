// Package devices implements mqcluster device, which shows the cluster's records of client IDs.
package devices

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// Command returns mqcluster device.
func Command(c *cli.Console) *cobra.Command {
	return c.RemoteGroup("device", "Show which devices are online, and why they disconnected",
		`Shows what the cluster remembers about each client ID, including those with clean
sessions: whether it is online, when it was last seen, and a timeline with the reason
for each disconnect.`,
		"  mqcluster device list --offline-for 1h\n  mqcluster device show valve17\n  mqcluster device forget valve17",
		listCommand, showCommand, forgetCommand)
}

func listCommand(r *cli.Remote) *cobra.Command {
	var q api.DeviceQuery
	var offlineFor time.Duration
	var never bool
	cmd := &cobra.Command{
		Use:   "list [TEXT]",
		Short: "List devices, online and offline",
		Long: `Lists devices by client ID, with the reason for their last disconnect. TEXT restricts the
list to devices whose client ID, user, description or address contains it. RECONNECTS
counts those of the last hour. A ~ marks a time that the device's node did not report.

An offline device of a watched role is asleep until the role's time has passed, and then
overdue. certificate-due selects the devices whose certificate expires soon.`,
		Example: `  mqcluster device list --offline-for 1h --role sensor
  mqcluster device list --sort reconnects --limit 20
  mqcluster device list --never-connected`,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if q.Limit < 1 {
			return cli.Usagef("--limit must be at least 1")
		}
		if err := cli.Exclusive(cmd, false, "state", "never-connected"); err != nil {
			return err
		}
		if never {
			q.State = api.DeviceNeverConnected
		}
		if cmd.Flags().Changed("offline-for") {
			q.OfflineFor = offlineFor.String()
		}
		q.Search = cli.OptionalArg(args)
		q.State, q.Sort, q.Reason = snakeCase(q.State), snakeCase(q.Sort), snakeCase(q.Reason)
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return listDevices(ctx, r, c, q) })
	}
	flags := cmd.Flags()
	flags.StringVar(&q.State, "state", "", "list only devices that are online, offline, flapping, asleep, overdue or certificate-due")
	flags.Var(cli.DurationFlag(&offlineFor), "offline-for", "list only devices that have been offline for at least this long")
	flags.BoolVar(&never, "never-connected", false, "list the users that have never connected")
	flags.StringVar(&q.User, "user", "", "list only devices of this user")
	flags.StringVar(&q.Role, "role", "", "list only devices that have this role")
	flags.StringVar(&q.Reason, "reason", "", "list only devices whose last disconnect had this reason, such as keep_alive_timeout")
	flags.StringVar(&q.Sort, "sort", "", "sort by client, user, last-seen, first-seen, reconnects or connections (default: client)")
	flags.BoolVar(&q.Reverse, "reverse", false, "reverse the order")
	flags.IntVar(&q.Limit, "limit", api.MaxPageSize, "maximum number of devices to list")
	cli.CompleteFlag(cmd, "state", "online", "offline", "flapping", "asleep", "overdue", "certificate-due")
	cli.CompleteFlag(cmd, "sort", "client", "user", "last-seen", "first-seen", "reconnects", "connections")
	return cmd
}

func snakeCase(text string) string { return strings.ReplaceAll(text, "-", "_") }

func listDevices(ctx context.Context, r *cli.Remote, c *api.Client, q api.DeviceQuery) (err error) {
	var all []api.Device
	var page api.DevicePage
	for limit := q.Limit; len(all) < limit; q.Cursor = page.Next {
		q.Limit = min(limit-len(all), api.MaxPageSize)
		if page, err = c.ListDevices(ctx, q); err != nil {
			return err
		}
		if all = append(all, page.Items...); page.Next == "" {
			break
		}
	}
	if q.State == api.DeviceNeverConnected {
		err = cli.List(&r.Output, all, nil, "USER", func(d api.Device) []any { return []any{d.User} })
	} else {
		header := "CLIENT STATE LAST_SEEN USER ADDRESS NODE RECONNECTS LAST_DISCONNECT"
		if slices.ContainsFunc(all, func(d api.Device) bool { return d.Description != "" }) {
			header += " DESCRIPTION"
		}
		err = cli.List(&r.Output, all, nil, header, func(d api.Device) []any { return row(r, d)[:len(strings.Fields(header))] })
	}
	if n := page.Counts; !r.JSON() {
		fmt.Fprintf(r.Err, "Online: %d, offline: %d, flapping: %d, users that never connected: %d.\n", n.Online, n.Offline, n.Flapping, n.NeverConnected)
		if n.Asleep+n.Overdue > 0 {
			fmt.Fprintf(r.Err, "Of the offline devices, asleep: %d, overdue: %d.\n", n.Asleep, n.Overdue)
		}
	}
	if page.Next != "" {
		fmt.Fprintf(r.Err, "Showing %d of %d: raise --limit, or add a filter.\n", len(all), page.Total)
	}
	return err
}

func row(r *cli.Remote, d api.Device) []any {
	seen, reason := r.TimeText(d.LastSeen), ""
	if seen != "" && d.Approximate {
		seen = "~" + seen
	}
	if d.Disconnect != nil {
		reason = d.Disconnect.Reason
	}
	return []any{d.Client, d.State, seen, d.User, d.Address, d.Node, d.Reconnects, reason, d.Description}
}

func forgetCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "forget CLIENT",
		Short: "Delete the record of an offline device",
		Long: `Deletes the record of an offline device, for example one that was decommissioned, and
hides its timeline. Its session and its user are kept: remove them with mqcluster session
end and mqcluster user rm. If the device connects again, it gets a new record.`,
		Example: "  mqcluster device forget valve17",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.ForgetDevice(ctx, args[0])
			return r.ShowChange(change, err, "the record of device "+args[0]+" was deleted", "device "+args[0]+" has no record: nothing to do")
		}),
	}
}
