package connectors

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

type dryRun struct {
	on, live, send       bool
	wait                 time.Duration
	sample               connector.Sample
	message, messageFile string
	birthFile            string
	properties           []string
}

func (d *dryRun) addFlags(r *cli.Remote, cmd *cobra.Command) {
	f := cmd.Flags()
	f.BoolVar(&d.on, "dry-run", false, "test the connection to the target without changing anything")
	f.StringVar(&d.sample.Topic, "topic", "", "with --dry-run: test a message with this `TOPIC` and show its rows")
	f.StringVar(&d.message, "message", "", "with --topic: the payload, as `TEXT`")
	f.StringVar(&d.messageFile, "message-file", "", "with --topic: the `FILE` that holds the payload")
	f.StringVar(&d.birthFile, "birth-file", "", "with --topic: the `FILE` that holds the preceding Sparkplug birth message")
	f.StringVar(&d.sample.Client, "client", "", "with --topic: the publisher's client `ID`")
	f.StringVar(&d.sample.ContentType, "content-type", "", "with --topic: the content `TYPE`")
	f.StringArrayVar(&d.properties, "property", nil, "with --topic: a user property as `NAME=VALUE`; may be repeated")
	f.BoolVar(&d.live, "live", false, "with --dry-run: test the next message that is published")
	cli.DurationVar(f, &d.wait, "wait", time.Minute, "with --live: how long to wait for a message")
	f.BoolVar(&d.send, "send", false, "with --topic or --live: actually send the message to the webhook or to Kafka")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if d.live {
			r.Timeout += d.wait
		}
		return d.validateFlags(cmd)
	}
}

func (d *dryRun) validateFlags(cmd *cobra.Command) error {
	given := cmd.Flags().Changed
	for _, pair := range [][2]string{
		{"message", "topic"}, {"message-file", "topic"}, {"birth-file", "topic"},
		{"client", "topic"}, {"content-type", "topic"}, {"property", "topic"}, {"wait", "live"},
	} {
		if given(pair[0]) && !given(pair[1]) {
			return cli.Usagef("--%s needs --%s", pair[0], pair[1])
		}
	}
	switch {
	case !d.on && (given("topic") || d.live || d.send):
		return cli.Usagef("--topic, --live and --send need --dry-run")
	case given("topic") && d.sample.Topic == "":
		return cli.Usagef("--topic is empty: specify the topic of the message")
	case d.wait < time.Second || d.wait > connector.MaxLiveSeconds*time.Second:
		return cli.Usagef("--wait is %v: use a duration from 1s to 5m", d.wait)
	}
	for _, property := range d.properties {
		name, value, ok := strings.Cut(property, "=")
		if !ok {
			return cli.Usagef("--property is %.80q: use NAME=VALUE", property)
		}
		d.sample.Properties = append(d.sample.Properties, [2]string{name, value})
	}
	if err := cli.Exclusive(cmd, false, "topic", "live"); err != nil {
		return err
	}
	return cli.Exclusive(cmd, false, "message", "message-file")
}

// run has a node test the connector without storing it, and fails if the test finds a problem.
func (d *dryRun) run(ctx context.Context, r *cli.Remote, c *api.Client, file connector.Request) (err error) {
	q := connector.TrialRequest{Name: file.Name, Request: file, Send: d.send}
	if d.live {
		q.LiveSeconds = int(d.wait / time.Second)
	} else if d.sample.Topic != "" {
		q.Sample = &d.sample
		if q.Sample.Payload, err = readPayload(d.messageFile, []byte(d.message)); err != nil {
			return err
		}
		if q.Sample.Birth, err = readPayload(d.birthFile, nil); err != nil {
			return err
		}
	}
	t, err := c.TryConnector(ctx, q)
	switch err := r.Show(t, err, func() { d.print(r.Out, &t) }); {
	case err != nil:
		return err
	case t.Problem != "":
		return fmt.Errorf("connector %s would not run on node %s: %s", q.Name, t.Node, t.Problem)
	case t.Rejected != "":
		return fmt.Errorf("the message would be rejected: %s", t.Rejected)
	case t.Loses != "" && !file.Force:
		return errors.New("the update would lose messages: use --force to apply it anyway")
	}
	return nil
}

// readPayload reads a file unmodified, even a byte order mark or NUL. It returns fallback if path is empty.
func readPayload(path string, fallback []byte) ([]byte, error) {
	if path == "" {
		return fallback, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, connector.MaxSample+1)) // the node refuses one that is too large
}

func (d *dryRun) print(out io.Writer, t *connector.Trial) {
	line := func(label, format string, args ...any) {
		fmt.Fprintf(out, "%-10s %s\n", label, cli.Printable(fmt.Sprintf(format, args...)))
	}
	if m := t.Sample; m != nil && utf8.Valid(m.Payload) {
		line("message", "%s %s", m.Topic, cli.Shorten(string(m.Payload), 400))
	} else if m != nil {
		line("message", "%s (%d bytes)", m.Topic, len(m.Payload))
	}
	if t.Filtered {
		line("filtered", "the mapping produces no rows for this message, so nothing would be written")
	}
	for _, row := range t.Rows {
		line("row", "%s", row)
	}
	if more := t.RowCount - len(t.Rows); more > 0 {
		line("", "and %d more", more)
	}
	if t.Transient > 0 {
		line("transient", "%d Sparkplug metrics would be left out", t.Transient)
	}
	for _, u := range t.Unreadable {
		line("unreadable", "%s", describeUnreadable(u))
	}
	for _, written := range t.Written {
		label := "written"
		for text := range strings.Lines(written) {
			line(label, "%s", strings.TrimSuffix(text, "\n"))
			label = ""
		}
	}
	for _, warning := range t.Warnings {
		line("warning", "%s", warning)
	}
	if t.Loses != "" {
		line("loses", "%s", t.Loses)
	}
	switch {
	case t.Problem != "":
	case d.send && len(t.Written) > 0:
		fmt.Fprintf(out, "Node %s %s. The connector was not set.\n", t.Node, cli.Printable(t.Found))
	default:
		fmt.Fprintf(out, "Node %s %s. Nothing was changed.\n", t.Node, cli.Printable(t.Found))
	}
}

func describeUnreadable(u connector.Unreadable) string {
	if u.Example == "" {
		return fmt.Sprintf("%d of %s, most recently on %s: %s", u.Count, u.Field, u.Topic, u.Reason)
	}
	return fmt.Sprintf("%d of %s, such as %s on %s: %s", u.Count, u.Field, u.Example, u.Topic, u.Reason)
}
