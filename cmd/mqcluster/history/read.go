package history

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

const (
	readPageSize = 1000
	// followInterval is how often --follow polls for new messages.
	followInterval = 250 * time.Millisecond
)

func readCommand(r *cli.Remote) *cobra.Command {
	q := api.RecordedQuery{Limit: readPageSize}
	follow, bom, format := false, false, ""
	formats := []string{"table", "wide", "json", "csv"}
	cmd := &cobra.Command{
		Use:   "read FILTER",
		Short: "Print recorded messages",
		Long: `Prints the recorded messages whose topics match FILTER, oldest first. No MQTT user is
needed, and ACLs do not apply. --since and --until take a duration before now, such as
2h or 3d, or a time such as 08:00, yesterday or '2026-12-24 09:00'. --since also takes
latest, or an offset to continue after that message.

The table shortens long payloads and shows binary ones in hexadecimal. JSON output has
one message per line, with its payload in base64. CSV output has text payloads as they
are and others in base64, and puts an apostrophe before text that a spreadsheet would
run as a formula. Excel needs --bom to read text that is not ASCII. If messages may be
missing, a warning says where.`,
		Example: `  mqcluster history read 'plant/+/alarm' --since 2h
  mqcluster history read plant/hall1/temp --last 10 --follow
  mqcluster history read 'plant/#' --since yesterday --until today --time-zone local -o csv > day.csv`,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch q.Filter = args[0]; {
			case !slices.Contains(formats, format):
				return cli.Usagef("invalid --output %q: use table, wide, json or csv", format)
			case q.Filter == "":
				return cli.Usagef("FILTER is empty: specify a topic filter, such as 'plant/#'")
			case bom && format != "csv":
				return cli.Usagef("--bom requires -o csv")
			case follow && q.Until != "":
				return cli.Usagef("--follow cannot be combined with --until")
			case cmd.Flags().Changed("last") && q.Last < 1:
				return cli.Usagef("invalid --last %d: use 1 or more", q.Last)
			}
			if err := resolveRange(r, &q); err != nil {
				return err
			}
			err := readAndPrint(cmd, r, q, &recordedPrinter{Console: r.Output.Console, format: format, follow: follow, bom: bom})
			if follow && cmd.Context().Err() != nil {
				return nil // Ctrl-C is the normal way to end --follow.
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&q.Since, "since", "", "start at this time or after this offset (default: the oldest message)")
	f.StringVar(&q.Until, "until", "", "stop before this time (default: now)")
	f.IntVar(&q.Last, "last", 0, "print only the newest N of the messages")
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new messages until interrupted")
	f.BoolVar(&bom, "bom", false, "start CSV output with a UTF-8 byte order mark, for Excel")
	// This flag replaces the parent command's, which does not accept csv.
	f.StringVarP(&format, "output", "o", "table", "output format: table, wide (no truncation), json or csv")
	cli.CompleteFlag(cmd, "output", formats...)
	return cmd
}

// otherStarts matches the values of --since that only the node reads: words, Unix microseconds, and offsets.
var otherStarts = regexp.MustCompile(`^(earliest|latest|last\d+|\d+(-[\d.]+(-gap)?)?)$`)

// resolveRange resolves the times of q.
func resolveRange(r *cli.Remote, q *api.RecordedQuery) error {
	since := &q.Since
	if otherStarts.MatchString(q.Since) {
		since = new(string)
	}
	return r.ResolvePeriod(since, &q.Until)
}

// readAndPrint fetches recorded messages and prints each page as it arrives. --timeout applies to each page.
func readAndPrint(cmd *cobra.Command, r *cli.Remote, q api.RecordedQuery, p *recordedPrinter) error {
	began := time.Now()
	err := r.Call(cmd, func(_ context.Context, c *api.Client) error {
		for {
			ctx, cancel := context.WithTimeout(cmd.Context(), r.Timeout)
			page, err := c.RecordedMessages(ctx, q)
			if cancel(); err == nil {
				err = p.printPage(&page)
			}
			switch q.Cursor = page.Next; {
			case err != nil:
				return err
			case page.Next != "":
				continue
			case !p.follow || !backoff.Sleep(cmd.Context(), followInterval):
				return nil
			}
			q.Cursor = page.Follow
		}
	})
	// The hint is added here, because Call replaces the error if the node has stopped.
	switch {
	case err != nil && p.lastOffset != "":
		return fmt.Errorf("%w; continue with --since %s", err, p.lastOffset)
	case err != nil && p.headerPrinted && q.Since == "latest":
		return fmt.Errorf("%w; continue with --since %s", err, began.UTC().Format(time.RFC3339))
	}
	return err
}
