package history

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func missedCommand(r *cli.Remote) *cobra.Command {
	var q api.MissedQuery
	cmd := &cobra.Command{
		Use:   "missed [TOPIC]",
		Short: "List the devices that missed a broadcast",
		Long: `Lists the devices that have not acknowledged the newest message of TOPIC, or the message at
a position, with the answers of mqcluster receipt. Its history must keep receipts.

It checks the devices whose subscriptions, current or past, match the message. With --role it
checks all devices of a role instead, and so also finds those that never subscribed. Devices
that first connected after the message, and clients without a device record, are left out.
A device to which the message was sent at QoS 0 is counted as sent, and is not listed.`,
		Example: "  mqcluster history missed cmd/all\n  mqcluster history missed --at 4711.3 --role valve",
	}
	cmd.Flags().StringVar(&q.At, "at", "", "check the message at this offset or position, such as 4711.3")
	cmd.Flags().StringVar(&q.Role, "role", "", "check all devices that have this role")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q.Topic = cli.OptionalArg(args)
		if (q.Topic == "") == (q.At == "") {
			return cli.Usagef("name the message either by its topic or with --at")
		}
		all, err := collectMissed(r, cmd, q)
		if err == nil && q.Role != "" && all.Counts == (api.ReceiptCounts{}) && all.Unchecked == 0 {
			return fmt.Errorf("no device with the role %q had connected before the message: check its spelling", q.Role)
		}
		return r.Show(all, err, func() { printMissed(r, all) })
	}
	return cmd
}

// collectMissed merges all pages. Each has its own --timeout, because a large fleet takes minutes.
func collectMissed(r *cli.Remote, cmd *cobra.Command, q api.MissedQuery) (api.MissedPage, error) {
	all, progress := api.MissedPage{Items: []api.ClientReceipt{}}, cli.NewProgress(r.Err)
	defer progress.Clear()
	for q.Limit = readPageSize; ; {
		page, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.MissedPage, error) {
			return c.MissedMessage(ctx, q)
		})
		all.Offset, all.Time, all.Topic, all.Items = page.Offset, page.Time, page.Topic, append(all.Items, page.Items...)
		all.Unchecked += page.Unchecked
		if all.Counts.Add(page.Counts); err != nil || page.Next == "" {
			return all, err
		}
		q.Topic, q.At, q.Cursor = "", page.Offset, page.Next
		progress.Update("checked the devices up to %s", cli.Printable(page.Next))
	}
}

func printMissed(r *cli.Remote, all api.MissedPage) {
	fmt.Fprintf(r.Out, "Message %s on %s, published %s\n", all.Offset, cli.Printable(all.Topic), r.TimeText(all.Time))
	if all.Unchecked > 0 {
		fmt.Fprintf(r.Out, "Users that were not checked, because they connect without a client ID: %d\n", all.Unchecked)
	}
	n := all.Counts
	if n == (api.ReceiptCounts{}) {
		fmt.Fprintln(r.Out, "No client ID was checked: none had a matching subscription or, with --role, that role.")
		return
	}
	fmt.Fprintf(r.Out, "Devices: %d yes, %d no, %d queued, %d sent, %d unknown\n", n.Yes, n.No, n.Queued, n.Sent, n.Unknown)
	if len(all.Items) > 0 {
		fmt.Fprintln(r.Out)
		t := r.Table("CLIENT ANSWER DETAIL")
		for _, item := range all.Items {
			t.Row(item.Client, item.Receipt.Answer, item.Receipt.Detail)
		}
		t.Flush()
	}
}
