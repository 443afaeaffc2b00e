package app

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) retainedCommand() *cobra.Command {
	return a.RemoteGroup("retained", "Read, set and clear retained messages",
		"Reads and changes the cluster's retained messages. No MQTT user is needed, and ACLs do not apply.",
		"  mqcluster retained get 'plant/#'\n  mqcluster retained set plant/mode auto\n  mqcluster retained clear 'plant/old/#'",
		retainedGetCommand, retainedSetCommand, retainedClearCommand)
}

const defaultRetainedLimit = 1000

func retainedGetCommand(r *cli.Remote) *cobra.Command {
	var request api.RetainedQuery
	var after string
	raw := false
	cmd := &cobra.Command{
		Use:   "get FILTER",
		Short: "Print the retained messages that match a filter",
		Long: `Prints the retained messages whose topics match FILTER, sorted by topic. Binary
payloads are shown in hexadecimal; JSON output uses base64. --raw prints only the
unmodified payload of a single topic.

The age of a message counts from its last publish, or from its import. The time during
which the whole cluster was down does not count towards --older-than.`,
		Example: `  mqcluster retained get 'plant/+/state'
  mqcluster retained get '#' --older-than 90d
  mqcluster retained get plant/image --raw > image.png`,
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			request.Filter = args[0]
			request.Limit = cmp.Or(max(request.Limit, 0), defaultRetainedLimit)
			if after != "" {
				request.Cursor = api.RetainedCursor(after)
			}
			found, err := listRetained(ctx, r, c, request)
			if err != nil {
				return err
			}
			if raw {
				if len(found) != 1 {
					return fmt.Errorf("--raw requires exactly one message, but %d match %s: specify a single topic", len(found), args[0])
				}
				_, err := r.PayloadOut().Write(found[0].Payload)
				return err
			}
			err = cli.List(&r.Output, found, nil, "TOPIC QOS BYTES AT AGE PUBLISHER PAYLOAD", func(m api.RetainedMessage) []any {
				return []any{m.Topic, m.QoS, cli.Bytes(len(m.Payload)), r.TimeText(m.At), cli.AgeText(m.At), m.Publisher, cli.PayloadText(m.Payload)}
			})
			if err == nil && len(found) > 0 {
				r.WarnAtLimit(len(found), request.Limit, "raise --limit, or use --after '"+cli.Printable(found[len(found)-1].Topic)+"'")
			}
			return err
		}),
	}
	cmd.Flags().IntVar(&request.Limit, "limit", defaultRetainedLimit, "maximum number of messages to print")
	cmd.Flags().StringVar(&after, "after", "", "list only topics that sort after this one")
	cmd.Flags().Var(cli.DurationTextFlag(&request.OlderThan), "older-than", "list only messages of at least this age, such as 90d")
	cmd.Flags().BoolVar(&raw, "raw", false, "print the unmodified payload of a single topic")
	return cmd
}

// listRetained fetches pages until it has q.Limit messages or all of them.
func listRetained(ctx context.Context, r *cli.Remote, c *api.Client, q api.RetainedQuery) ([]api.RetainedMessage, error) {
	all, _, err := cli.FetchPages(q.Limit, func(cursor string, size int) (api.Page[api.RetainedMessage], error) {
		q.Cursor, q.Limit = cmp.Or(cursor, q.Cursor), size
		return cli.CallPaced(ctx, r, c.Retained, q)
	})
	return all, err
}

func retainedSetCommand(r *cli.Remote) *cobra.Command {
	var set api.Message
	var file, qos string
	expiry := time.Duration(0)
	cmd := &cobra.Command{
		Use:   "set TOPIC [PAYLOAD]",
		Short: "Set the retained message of a topic",
		Long: `Publishes a message with the retain flag. The message is stored and delivered to
current subscribers of TOPIC. Pass the payload as an argument or with --file, where -
means standard input.`,
		Example: `  mqcluster retained set plant/mode auto
  mqcluster retained set plant/image --file image.png --expiry 24h`,
		RunE: func(cmd *cobra.Command, args []string) error {
			set.Topic = args[0]
			n, err := strconv.ParseUint(qos, 10, 2)
			if err != nil || n > 2 {
				return cli.Usagef("--qos must be 0, 1 or 2")
			}
			set.QoS = int(n)
			switch {
			case (len(args) == 2) == (file != ""):
				return cli.Usagef("exactly one payload is required: pass it as an argument or with --file")
			case len(args) == 2:
				set.Payload = []byte(args[1])
			default:
				if set.Payload, err = r.ReadPayload(file); err != nil {
					return err
				}
			}
			if len(set.Payload) == 0 {
				return cli.Usagef("an empty payload would clear the topic: use mqcluster retained clear instead")
			}
			if expiry < 0 || expiry%time.Second != 0 || expiry > 1<<31*time.Second {
				return cli.Usagef("--expiry must be a whole number of seconds")
			}
			// With an expiry, even of 0, the node also publishes a message that is unchanged.
			set.Expiry = new(uint32(expiry / time.Second))
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				out, err := c.PutRetained(ctx, set)
				return r.ShowChange(api.Change{Index: out.Index, NotApplied: out.NotApplied}, err, "topic "+args[0]+" is set")
			})
		},
	}
	cmd.Flags().StringVar(&file, "file", "", "file containing the payload, or - for standard input")
	cmd.Flags().StringVar(&qos, "qos", "1", "quality of service")
	cmd.Flags().Var(cli.DurationFlag(&expiry), "expiry", "time after which the message expires (default: never)")
	_ = cmd.MarkFlagFilename("file")
	return cmd
}

func retainedClearCommand(r *cli.Remote) *cobra.Command {
	var q api.RetainedCountQuery
	var bulk bulkFlags
	cmd := &cobra.Command{
		Use:   "clear FILTER",
		Short: "Clear the retained messages that match a filter",
		Long: `Clears the retained message of every topic that matches FILTER. Subscribers receive an
empty message, just as when a client clears a retained message.

With --older-than, it deletes only the messages that mqcluster retained get lists with the
same flag, after a confirmation. Subscribers then receive nothing, as when a retained
message expires. A message that is replaced while the command runs is kept.`,
		Example: `  mqcluster retained clear 'plant/old/#'
  mqcluster retained clear 'ota/#' --older-than 90d --dry-run`,
	}
	cmd.Flags().Var(cli.DeletionAgeFlag(&q.OlderThan), "older-than", "delete only messages of at least this age, such as 90d")
	bulk.addTo(cmd, "the messages")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q.Filter = args[0]
		r.SetDefaultTimeout(cmd, bulkTimeout)
		if bulk.dryRun || q.OlderThan != "" && !bulk.yes {
			counted := time.Now()
			found, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.RetainedCount, error) {
				return c.CountRetained(ctx, q)
			})
			if err != nil {
				return err
			}
			what := "no retained message matches: nothing to do"
			if found.Count > 0 {
				what = "would clear " + prose.Count(found.Count, "topic")
			}
			if len(found.Examples) > 0 {
				what += ", such as " + cli.Printable(found.Examples[0])
			}
			plan := api.RetainedCleared{NotApplied: []string{}, Cleared: found.Count}
			if proceed, err := bulk.confirm(r, plan, what, "topics", found.Count); !proceed {
				return err
			}
			q.OlderThan = extendAge(q.OlderThan, time.Since(counted))
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return clearRetained(ctx, r, c, q) })
	}
	return cmd
}

// clearRetained clears the messages that q selects. Clearing by age is an operation of its own, so that a node that does
// not know it refuses the request, and cannot clear more than was meant.
func clearRetained(ctx context.Context, r *cli.Remote, c *api.Client, q api.RetainedCountQuery) (err error) {
	stop := cli.NewProgress(r.Err).CountDown(ctx, "topics", func(ctx context.Context) (int, error) {
		left, err := c.CountRetained(ctx, q)
		return left.Count, err
	})
	var cleared api.RetainedCleared
	if q.OlderThan == "" {
		cleared, err = c.ClearRetained(ctx, q.Filter)
	} else {
		cleared, err = c.ClearOldRetained(ctx, api.OldRetained(q))
	}
	stop()
	return r.ShowChangeAs(cleared, cleared.Change, err, prose.Count(cleared.Cleared, "topic")+" cleared")
}
