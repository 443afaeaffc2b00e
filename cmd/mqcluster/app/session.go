package app

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/redact"
)

func (a *App) sessionCommand() *cobra.Command {
	return a.RemoteGroup("session", "Inspect and manage client sessions",
		"Inspects and manages client sessions: the node each client is connected to, its user, and its queued messages.",
		"  mqcluster session list\n  mqcluster session show dev1\n  mqcluster session end dev1",
		sessionListCommand, sessionShowCommand, sessionKickCommand, sessionPurgeCommand, sessionEndCommand)
}

const defaultSessionLimit = 1000

func sessionListCommand(r *cli.Remote) *cobra.Command {
	var request api.SessionQuery
	var prefix string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List sessions",
		Long: `Lists sessions by client ID, including those of offline clients. For each session,
shows the number and size of its queued messages, the age of the oldest one, and how long
its client has been away. The time during which the whole cluster was down does not count
towards --away-for. The queues of connectors and share groups are not listed: see
mqcluster connector list and mqcluster share list.`,
		Example: `  mqcluster session list --prefix sensor- -o json
  mqcluster session list --sort queue --limit 20
  mqcluster session list --user app --away-for 7d`,
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			request.State = cmp.Or(map[string]string{"online": api.SessionConnected, "offline": api.SessionAway}[request.State], request.State)
			request.Limit = cmp.Or(max(request.Limit, 0), defaultSessionLimit)
			sessions, err := listSessions(ctx, r, c, request, prefix)
			err = cli.List(&r.Output, sessions, err, "CLIENT USER NODE ADDRESS PROTOCOL SUBSCRIPTIONS MESSAGES BYTES OLDEST AWAY QUEUE", func(s listedSession) []any {
				oldest, state := describeQueue(s.Queue)
				return []any{s.Client, s.User, s.Node, s.Address, s.Protocol, s.Subscriptions, s.Queued, cli.Bytes(s.QueuedBytes), oldest, s.awayText, state}
			})
			if err == nil && len(sessions) == 0 && request.User+request.AwayFor != "" {
				fmt.Fprintln(r.Err, "No session matches.")
			}
			r.WarnAtLimit(len(sessions), request.Limit, "raise --limit, or use --prefix")
			return err
		}),
	}
	cmd.Flags().StringVar(&prefix, "prefix", "", "list only client IDs with this prefix")
	cmd.Flags().StringVar(&request.User, "user", "", "list only the sessions of this user")
	cmd.Flags().Var(cli.DurationTextFlag(&request.AwayFor), "away-for", "list only sessions whose clients have been offline for at least this long, such as 30d")
	cmd.Flags().StringVar(&request.State, "state", "", "list only sessions that are connected (or online) or away (or offline)")
	cli.CompleteFlag(cmd, "state", api.SessionConnected, api.SessionAway)
	cmd.Flags().IntVar(&request.Limit, "limit", defaultSessionLimit, "maximum number of sessions to list")
	cmd.Flags().StringVar(&request.Sort, "sort", "", "sort by queue (most messages), bytes (largest queue) or oldest (oldest message) (default: by client ID)")
	cli.CompleteFlag(cmd, "sort", "queue", "bytes", "oldest")
	return cmd
}

// listedSession is a session as session list prints it.
type listedSession struct {
	api.SessionState
	Away     *int64 `json:"away_s,omitempty"` // nil while its client is connected
	awayText string
}

func newListedSession(s api.SessionState) listedSession {
	if s.State != api.SessionAway || s.Since.IsZero() {
		return listedSession{SessionState: s}
	}
	return listedSession{s, new(int64(max(time.Since(s.Since), 0).Seconds())), cli.AgeText(s.Since)}
}

// describeQueue returns the age of the oldest message, and a remark if the queue is full or partly counted.
func describeQueue(q api.Queue) (oldest, state string) {
	switch {
	case q.Full:
		state = "full: the oldest messages are dropped"
	case q.More:
		state = "partial count"
	}
	return cli.AgeText(q.Oldest), state
}

// listSessions fetches pages until it has q.Limit sessions whose client ID has the prefix, or all of them.
func listSessions(ctx context.Context, r *cli.Remote, c *api.Client, q api.SessionQuery, prefix string) (all []listedSession, _ error) {
	limit := q.Limit
	q.Search, q.Limit = prefix, api.MaxPageSize // The search also finds the text in other places.
	for {
		page, err := cli.CallPaced(ctx, r, c.SessionPage, q)
		if err != nil {
			return nil, err
		}
		for _, s := range page.Items {
			if strings.HasPrefix(s.Client, prefix) && len(all) < limit {
				all = append(all, newListedSession(s))
			}
		}
		if q.Cursor = page.Next; q.Cursor == "" || len(all) == limit {
			return all, nil
		}
	}
}

func sessionShowCommand(r *cli.Remote) *cobra.Command {
	var messages bool
	var limit int
	cmd := &cobra.Command{
		Use:   "show CLIENT",
		Short: "Show the details of a session",
		Long: `Shows a session's connection, subscriptions, queued messages and in-flight messages.
--messages also lists the queued messages, oldest first, with the beginning of each
payload. Over the API, that requires the operator role.`,
		Example: "  mqcluster session show dev1\n  mqcluster session show dev1 --messages --limit 10",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			s, err := c.ShowSession(ctx, args[0])
			if err == nil && messages {
				return showQueue(ctx, r, c, s, limit)
			}
			return r.Show(s, err, func() { printSession(&r.Output, s) })
		}),
	}
	cmd.Flags().BoolVar(&messages, "messages", false, "list the queued messages")
	cmd.Flags().IntVar(&limit, "limit", 100, "maximum number of messages to list with --messages")
	return cmd
}

// showQueue prints a session followed by up to limit of its queued messages.
func showQueue(ctx context.Context, r *cli.Remote, c *api.Client, s api.SessionDetail, limit int) error {
	if limit < 1 {
		return cli.Usagef("--limit must be at least 1")
	}
	all, more, err := cli.FetchPages(limit, func(cursor string, size int) (api.Page[api.QueuedMessage], error) {
		return c.QueuedMessages(ctx, api.QueueQuery{Client: s.Client, Cursor: cursor, Limit: size})
	})
	if more {
		defer fmt.Fprintln(r.Err, "More messages are queued: raise --limit.")
	}
	return r.Show(struct {
		api.SessionDetail
		Messages []api.QueuedMessage `json:"messages"`
	}{s, all}, err, func() {
		printSession(&r.Output, s)
		fmt.Fprintln(r.Out)
		t := r.Table("POSITION AT TOPIC QOS BYTES EXPIRES PUBLISHER PAYLOAD")
		for _, m := range all {
			t.Row(m.Position, r.TimeText(m.At), m.Topic, m.QoS, cli.Bytes(m.Size), r.TimeText(m.Expires), m.Publisher, cli.PayloadText(m.Payload))
		}
		t.Flush()
	})
}

func printSession(out *cli.Output, s api.SessionDetail) {
	where := "not connected since " + out.TimeText(s.Since)
	if s.Node != "" {
		where = fmt.Sprintf("on node %s from %s since %s", s.Node, cli.Printable(s.Address), out.TimeText(s.Since))
	}
	more := ""
	if s.More {
		more = " or more"
	}
	expiry := fmt.Sprintf("%d s", s.Expiry)
	if s.Expiry == math.MaxUint32 {
		expiry = "never"
	}
	fmt.Fprintf(out.Out, "client     %s\nuser       %s\nconnected  %s\nprotocol   %d\nexpiry     %s\n", cli.Printable(s.Client), cli.Printable(s.User), where, s.Protocol, expiry)
	if !s.Ends.IsZero() {
		fmt.Fprintf(out.Out, "ends       %s\n", out.TimeText(s.Ends))
	}
	if oldest, state := describeQueue(s.Queue); oldest != "" {
		more += ", oldest queued for " + oldest
		if s.Full {
			more += "; " + state
		}
	}
	fmt.Fprintf(out.Out, "queue      %d messages, %s%s\nunder way  %d QoS 1 and %d QoS 2 to the client, %d from the client\n", s.Queued, cli.SizeText(s.QueuedBytes), more, s.Inflight, s.Sending, s.Receiving)
	if s.WillTopic != "" {
		fmt.Fprintf(out.Out, "will       %s, %d s after the connection is lost\n", cli.Printable(s.WillTopic), s.WillDelay)
	}
	if s.SubsUnknown {
		fmt.Fprintf(out.Out, "\nSubscriptions are unavailable: only node %s holds them for this clean session, and it did not report them.\n", s.Node)
		return
	}
	fmt.Fprintln(out.Out)
	t := out.Table("FILTER QOS OPTIONS")
	for _, f := range s.Filters {
		options := ""
		if f.NoLocal {
			options += "no-local "
		}
		if f.RetainAsPublished {
			options += "retain-as-published "
		}
		if f.Cursor != "" {
			options += "cursor=" + f.Cursor + " "
		}
		if f.ID != 0 {
			options += fmt.Sprintf("id=%d", f.ID)
		}
		t.Row(f.Filter, f.QoS, options)
	}
	t.Flush()
}

func sessionKickCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "kick CLIENT",
		Short: "Disconnect a client but keep its session",
		Long: `Disconnects a client from whichever node it is connected to. Its session and queue are
kept, and its last will is published. The client can reconnect immediately; to prevent
that, disable its user.`,
		Example: "  mqcluster session kick dev1",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			kicked, err := c.KickClient(ctx, args[0])
			return r.Show(kicked, err, func() {
				if kicked.Node == "" {
					fmt.Fprintf(r.Out, "client %s is not connected: nothing to do\n", cli.Printable(redact.Text(args[0])))
				} else {
					fmt.Fprintf(r.Out, "client %s was disconnected from node %s\n", cli.Printable(args[0]), kicked.Node)
				}
			})
		}),
	}
}

func sessionPurgeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "purge CLIENT",
		Short: "Discard the queued messages of a session",
		Long: `Permanently discards a session's queued messages. Its subscriptions and connection are
unaffected, and messages already in flight to the client are not recalled.

The jobs of its share groups are kept: see mqcluster share purge. Those that the client
holds return to their group, so they may be done twice. While a node runs 0.6.0, they are
discarded instead, and so is the backlog of a group whose members are all offline.`,
		Example: "  mqcluster session purge dev1",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			purged, err := c.PurgeSession(ctx, args[0])
			more := ""
			if purged.More {
				more = " or more"
			}
			if purged.JobsKept {
				more += "; the jobs of its share groups were kept (see mqcluster share purge)"
			}
			return r.ShowChangeAs(purged, purged.Change, err, fmt.Sprintf("purged the session of client %s: discarded %d messages%s", args[0], purged.Purged, more))
		}),
	}
}
