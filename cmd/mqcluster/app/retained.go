package app

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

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
unmodified payload of a single topic.`,
		Example: `  mqcluster retained get 'plant/+/state'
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
			err = cli.List(&r.Output, found, nil, "TOPIC QOS BYTES AT PUBLISHER PAYLOAD", func(m api.RetainedMessage) []any {
				return []any{m.Topic, m.QoS, cli.Bytes(len(m.Payload)), r.TimeText(m.At), m.Publisher, cli.PayloadText(m.Payload)}
			})
			if err == nil && len(found) > 0 {
				r.WarnAtLimit(len(found), request.Limit, "raise --limit, or use --after '"+cli.Printable(found[len(found)-1].Topic)+"'")
			}
			return err
		}),
	}
	cmd.Flags().IntVar(&request.Limit, "limit", defaultRetainedLimit, "maximum number of messages to print")
	cmd.Flags().StringVar(&after, "after", "", "list only topics that sort after this one")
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
	return &cobra.Command{
		Use:   "clear FILTER",
		Short: "Clear the retained messages that match a filter",
		Long: `Clears the retained message of every topic that matches FILTER. Subscribers receive an
empty message, just as when a client clears a retained message.`,
		Example: "  mqcluster retained clear 'plant/old/#'",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			cleared, err := c.ClearRetained(ctx, args[0])
			return r.ShowChangeAs(cleared, cleared.Change, err, fmt.Sprintf("%d topics cleared", cleared.Cleared))
		}),
	}
}
