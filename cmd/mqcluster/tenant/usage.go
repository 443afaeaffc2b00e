package tenant

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

const usageHeader = "TENANT PERIOD MESSAGES_IN MESSAGES_OUT BYTES_IN BYTES_OUT PEAK_CONNECTIONS PEAK_SESSIONS PEAK_RETAINED_BYTES PEAK_QUEUE_BYTES"

func usageCommand(r *cli.Remote) *cobra.Command {
	var q api.UsageQuery
	cmd := &cobra.Command{
		Use:   "usage [NAME]",
		Short: "Print the monthly usage statement",
		Long: `Prints each tenant's messages and payload bytes in and out, and its peaks of connections,
sessions, retained bytes and queued bytes. Months and days are in UTC, and 400 days are kept.`,
		Example: "  mqcluster tenant usage\n  mqcluster tenant usage acme --month 2027-01 --daily -o csv",
	}
	cmd.Flags().StringVar(&q.Month, "month", "", "the month, such as 2027-01 (default: the current one)")
	cmd.Flags().BoolVar(&q.Daily, "daily", false, "print a row for each day")
	format := cmd.Flags().StringP("output", "o", "table", "output format: table, wide, json or csv")
	cmd.RunE = r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
		if !slices.Contains([]string{"table", "wide", "json", "csv"}, *format) {
			return cli.Usagef("invalid --output %q: use table, wide, json or csv", *format)
		}
		if len(args) > 0 {
			if err := tenancy.CheckName(args[0]); err != nil {
				return err
			}
			c.Tenant = args[0] // The tenant's own tokens can use this route.
		}
		statement, err := c.TenantUsage(ctx, q)
		if err != nil {
			return err
		}
		r.Warn(statement.Warnings...)
		switch *format {
		case "json":
			return r.PrintJSON(statement)
		case "csv":
			return writeUsageCSV(r.Out, statement.Items)
		}
		return cli.List(&r.Output, statement.Items, nil, usageHeader, usageCells)
	})
	return cmd
}

func usageCells(u api.UsageRow) []any {
	return []any{
		u.Tenant, u.Period, u.MessagesIn, u.MessagesOut, cli.Bytes(u.BytesIn), cli.Bytes(u.BytesOut),
		u.PeakConnections, u.PeakSessions, cli.Bytes(u.PeakRetainedBytes), cli.Bytes(u.PeakQueueBytes),
	}
}

func writeUsageCSV(w io.Writer, rows []api.UsageRow) error {
	text := sheet.AppendRow(nil, strings.Fields(strings.ToLower(usageHeader))...)
	for _, row := range rows {
		var record []string
		for _, cell := range usageCells(row) {
			record = append(record, fmt.Sprint(cell))
		}
		text = sheet.AppendRow(text, record...)
	}
	_, err := w.Write(text)
	return err
}
