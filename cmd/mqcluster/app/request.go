package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func (a *App) requestCommand() *cobra.Command {
	var q api.DeviceRequest
	var file string
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "request TOPIC [PAYLOAD]",
		Short: "Send a command to a device and wait for its reply",
		Long: `Publishes a message, waits for the reply and prints its payload. No MQTT user is needed,
and ACLs do not apply. Without a reply it exits with 1, and says which subscribers were
connected. The message is not retried: the device may have acted without replying. No node
sends it after the wait, and a connection whose link is down is reset to withdraw it. The
error says if a slow link or a proxy may still deliver it.

An MQTT 5 device replies with the request's correlation data. For MQTT 3.1.1, --match
json:FIELD takes the first reply in which that field equals the request's, and --match
any takes the first message on the reply topic.`,
		Example: `  mqcluster request gates/7/cmd open --reply-topic gates/7/reply
  mqcluster request gates/7/cmd '{"id":41,"do":"open"}' --reply-topic gates/7/reply --match json:id`,
	}
	r := a.RemoteFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		switch {
		case q.ReplyTopic == "":
			return cli.Usagef("--reply-topic is required")
		case wait < time.Millisecond || wait > api.MaxRequestWait:
			return cli.Usagef("--wait must be between 1ms and 1m")
		case len(args) == 2 && file != "":
			return cli.Usagef("there are two payloads: pass one, as an argument or with --file")
		case len(args) == 2:
			q.Payload = []byte(args[1])
		case file != "":
			if q.Payload, err = r.ReadPayload(file); err != nil {
				return err
			}
		}
		q.Topic, q.Wait = args[0], int(wait.Milliseconds())
		r.Timeout += wait
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return sendRequest(ctx, r, c, q) })
	}
	cmd.Flags().StringVar(&q.ReplyTopic, "reply-topic", "", "topic on which the device replies (required)")
	cmd.Flags().StringVar(&q.Match, "match", "correlation", "how the reply is recognised: correlation, json:FIELD or any")
	cli.DurationVar(cmd.Flags(), &wait, "wait", api.DefaultRequestWait, "how long to wait for the reply, at most 1m")
	cmd.Flags().StringVar(&file, "file", "", "file containing the payload, or - for standard input")
	cmd.Flags().IntVar(&q.QoS, "qos", 1, "quality of service: 0 or 1")
	_ = cmd.MarkFlagFilename("file")
	return cmd
}

func sendRequest(ctx context.Context, r *cli.Remote, c *api.Client, q api.DeviceRequest) error {
	result, err := c.Request(ctx, q)
	switch {
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("the wait was interrupted, but a device can still get the request until it would have ended: %w", err)
	case err != nil:
	case r.JSON():
		err = r.PrintJSON(result)
	case result.Reply != nil:
		_, err = fmt.Fprintf(r.PayloadOut(), "%s\n", result.Reply.Payload)
	}
	if err != nil || result.Reply != nil {
		return err
	}
	why := explainTimeout(result.Report)
	if result.MayStillArrive {
		why += "; it may still arrive over a slow link or through a proxy"
	}
	return fmt.Errorf("no reply within %v: %s", time.Duration(q.Wait)*time.Millisecond, why)
}

// explainTimeout says what became of a request that got no reply.
func explainTimeout(report api.PublishReport) string {
	var causes []string
	for _, s := range []struct {
		state  string
		count  int
		format string
	}{
		{api.RecipientConnected, report.Connected, "it was passed to %s, which may have acted on it (check --reply-topic, --match and mqcluster problems)"},
		{api.RecipientQueued, report.Queued, "it was queued for %s (offline or busy), and will no longer be sent"},
		{api.RecipientDropped, report.Dropped, "it was dropped for %s"},
	} {
		if s.count > 0 {
			causes = append(causes, fmt.Sprintf(s.format, nameRecipients(report.Recipients, s.state, s.count)))
		}
	}
	switch {
	case len(report.Unreachable) > 0:
		causes = append(causes, "the subscribers on "+strings.Join(report.Unreachable, ", ")+" are not known")
	case len(causes) > 0:
	case report.TenantOnly:
		causes = append(causes, "no client of the tenant received it")
	case report.Matched:
		return "the topic's subscribers are offline, and nothing is queued for them at this QoS"
	default:
		return "nobody subscribes to the topic"
	}
	if report.TenantOnly {
		causes = append(causes, "services of the park are not listed, and may have acted on it")
	}
	return strings.Join(causes, "; ")
}

// nameRecipients names the first few of the count recipients that have a state.
func nameRecipients(all []api.Recipient, state string, count int) string {
	const maxNames = 3
	var names []string
	for _, r := range all {
		if r.State != state || len(names) == maxNames {
			continue
		}
		name := cli.Printable(cmp.Or(r.Client, r.Shared))
		if r.Reason != "" {
			name += " (" + r.Reason + ")"
		}
		names = append(names, name)
	}
	if count > len(names) {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), count-len(names))
	}
	return strings.Join(names, ", ")
}
