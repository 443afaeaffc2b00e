// Package alarms implements mqcluster alarm.
package alarms

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/docs"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Command returns mqcluster alarm.
func Command(c *cli.Console) *cobra.Command {
	return c.RemoteGroup("alarm", "List, acknowledge, silence and send alarms",
		`Shows the cluster's active and past alarms. Each start and end is also published under
$alarms/, and is sent to the alarm webhook.`,
		"  mqcluster alarm list\n  mqcluster alarm ack 17 --note 'replacing the disk'\n  mqcluster alarm test",
		listCommand, historyCommand, ackCommand, silenceCommand, unsilenceCommand, webhookCommand, testCommand)
}

// RunbookCommand returns mqcluster runbook.
func RunbookCommand(c *cli.Console) *cobra.Command {
	var lang language
	cmd := &cobra.Command{
		Use:   "runbook [NAME]",
		Short: "Print what to do about an alarm",
		Long: `Prints the section of the runbook for the kind of an alarm or the name of a Prometheus
alert, or else the whole runbook. It is part of the binary, so it needs no node and no
internet access.`,
		Example: "  mqcluster runbook node_down\n  mqcluster runbook clients_gone --language zh",
		RunE: func(_ *cobra.Command, args []string) error {
			name := cli.OptionalArg(args)
			title, text, found := docs.Runbook(name, lang == "zh")
			if !found {
				return fault.RunbookNotFound.New(name)
			}
			_, err := fmt.Fprintln(c.Out, strings.TrimSpace(title+"\n\n"+text))
			return err
		},
	}
	lang.addFlag(cmd)
	return cmd
}

// language is the value of --language, "en" or "zh". It implements pflag.Value.
type language string

func (l *language) addFlag(cmd *cobra.Command) {
	*l = "en"
	cmd.Flags().Var(l, "language", "language of titles and texts: en, or zh for Simplified Chinese")
}

func (l *language) String() string { return string(*l) }

func (l *language) Type() string { return "string" }

func (l *language) Set(text string) error {
	if text != "en" && text != "zh" {
		return errors.New("use en or zh")
	}
	*l = language(text)
	return nil
}

func (l *language) titleAndText(a api.Alarm) (title, text string) {
	return l.pick(a.Title, a.TitleZH), l.pick(a.Text, a.TextZH)
}

func (l *language) pick(en, zh string) string {
	if *l == "zh" {
		return zh
	}
	return en
}

func (l *language) levelName(level string) string {
	zh := map[string]string{api.AlarmCritical: "严重", api.AlarmWarning: "警告", api.AlarmNotice: "提示"}
	return l.pick(strings.ToUpper(level), cmp.Or(zh[level], level))
}

func acknowledgedBy(a api.Alarm) string {
	if a.Acknowledged == nil {
		return ""
	}
	return a.Acknowledged.By
}

func listCommand(r *cli.Remote) *cobra.Command {
	var lang language
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the active alarms",
		Long: `Lists the active alarms, each with its cause and remedy. Alarms that probably have one cause
are listed together, the cause first, and the worst group comes first. An alarm gets its ID
when the cluster records it, after about 15 seconds. It is marked as clearing while its
cause is no longer observed but it has not ended yet. The silences follow.`,
		Example: "  mqcluster alarm list\n  mqcluster alarm list --language zh",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			list, err := c.ListAlarms(ctx)
			return r.Show(list, err, func() { printList(r, list, &lang) })
		}),
	}
	lang.addFlag(cmd)
	return cmd
}

func printList(r *cli.Remote, list api.AlarmList, lang *language) {
	if len(list.Items) == 0 {
		fmt.Fprintln(r.Out, lang.pick("There are no active alarms.", "当前没有告警。"))
	}
	colon := lang.pick(": ", "：")
	for _, a := range api.CausesFirst(list.Items) {
		title, text := lang.titleAndText(a)
		var notes []string
		if a.CausedBy != "" {
			notes = append(notes, lang.pick("probably caused by ", "可能的起因 ")+a.CausedBy)
		}
		if !a.Since.IsZero() {
			notes = append(notes, lang.pick("since ", "开始时间 ")+r.TimeText(a.Since))
		}
		if a.Clearing {
			notes = append(notes, lang.pick("clearing", "恢复中"))
		}
		if a.Silenced {
			notes = append(notes, lang.pick("silenced", "已静默"))
		}
		if ack := a.Acknowledged; ack != nil {
			by := lang.pick("acknowledged by "+ack.By+" at "+r.TimeText(ack.At), ack.By+" 已于 "+r.TimeText(ack.At)+" 确认")
			notes = append(notes, strings.TrimSuffix(by+colon+ack.Note, colon))
		}
		fmt.Fprintf(r.Out, "%-5s %s%s\n      %s\n", cmp.Or(a.ID, "-"), lang.levelName(a.Level)+colon, cli.Printable(title), cli.Printable(prose.FormatTimes(text, r.TimeText)))
		link := lang.pick(a.Runbook, a.RunbookZH)
		fmt.Fprintf(r.Out, lang.pick("      Runbook: %s (mqcluster runbook %s)\n", "      运维手册：%s （mqcluster runbook %s）\n"), cli.Printable(link), cli.Printable(a.Kind))
		if len(notes) > 0 {
			fmt.Fprintf(r.Out, lang.pick("      (%s)\n", "      （%s）\n"), cli.Printable(strings.Join(notes, lang.pick("; ", "；"))))
		}
	}
	if len(list.Silences) > 0 {
		fmt.Fprintln(r.Out)
		t := r.Table("SILENCE SELECTS UNTIL BY NOTE")
		for _, s := range list.Silences {
			t.Row(s.ID, s.String(), cmp.Or(r.TimeText(s.Until), "removed"), s.By, s.Note)
		}
		t.Flush()
	}
	if len(list.Webhooks) == 0 {
		fmt.Fprintln(r.Err, lang.pick("No reachable node has an alarm webhook: run mqcluster alarm webhook set to be notified.",
			"可访问的节点均未配置告警 Webhook：请运行 mqcluster alarm webhook set 以接收通知。"))
	}
}

func historyCommand(r *cli.Remote) *cobra.Command {
	var q api.AlarmQuery
	var lang language
	cmd := &cobra.Command{
		Use:   "history [TEXT]",
		Short: "List active and past alarms, newest first",
		Long: `Lists the recorded alarms, newest first. The cluster keeps the last 1,000 that have ended.
TEXT restricts the list to alarms whose kind, title or text contains it. -o json includes
the texts.`,
		Example: "  mqcluster alarm history --since 7d\n  mqcluster alarm history node_down --level critical",
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if q.Limit < 1 {
			return cli.Usagef("--limit must be at least 1")
		}
		q.Search = cli.OptionalArg(args)
		if err := r.ResolvePeriod(&q.Since, new(string)); err != nil {
			return err
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return printHistory(ctx, r, c, q, &lang) })
	}
	cmd.Flags().StringVar(&q.Since, "since", "", "list only alarms that were active from this time on, "+cli.TimeForms)
	cmd.Flags().StringVar(&q.Level, "level", "", "list only alarms of this level: critical, warning or notice")
	cmd.Flags().IntVar(&q.Limit, "limit", 100, "maximum number of alarms to list")
	lang.addFlag(cmd)
	return cmd
}

func printHistory(ctx context.Context, r *cli.Remote, c *api.Client, q api.AlarmQuery, lang *language) error {
	all, more, err := cli.FetchPages(q.Limit, func(cursor string, size int) (api.Page[api.Alarm], error) {
		q.Cursor, q.Limit = cursor, size
		return c.AlarmHistory(ctx, q)
	})
	err = cli.List(&r.Output, all, err, "ID LEVEL KIND STARTED ENDED ACKNOWLEDGED_BY TITLE", func(a api.Alarm) []any {
		title, _ := lang.titleAndText(a)
		return []any{a.ID, a.Level, a.Kind, r.TimeText(a.Since), r.TimeText(a.Ended), acknowledgedBy(a), title}
	})
	if more {
		fmt.Fprintln(r.Err, lang.pick("There are older alarms: raise --limit, or add a filter.", "还有更早的告警：请增大 --limit，或添加筛选条件。"))
	}
	return err
}

func ackCommand(r *cli.Remote) *cobra.Command {
	var note string
	var undo bool
	cmd := &cobra.Command{
		Use:   "ack ID",
		Short: "Acknowledge an active alarm",
		Long: `Records that you are dealing with an alarm. It stays active until its cause is gone, but
the dashboard no longer counts it. If it escalates, it must be acknowledged again.`,
		Example: "  mqcluster alarm ack 17 --note 'replacing the disk'\n  mqcluster alarm ack 17 --undo",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			if undo {
				change, err := c.UnackAlarm(ctx, args[0])
				return r.ShowChange(change, err, "alarm "+args[0]+" is no longer acknowledged")
			}
			change, err := c.AckAlarm(ctx, api.AlarmAckRequest{ID: args[0], Note: note})
			return r.ShowChange(change, err, "alarm "+args[0]+" is acknowledged")
		}),
	}
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return cli.Exclusive(cmd, false, "note", "undo") }
	cmd.Flags().StringVar(&note, "note", "", "a note for colleagues, shown with the alarm")
	cmd.Flags().BoolVar(&undo, "undo", false, "withdraw the acknowledgement")
	return cmd
}

func testCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "test",
		Short: "Send a test alarm",
		Long: `Publishes a test alarm to $alarms/notice/test, and has every node that has an alarm
webhook call it once, whatever its min_level. The exit code is 1 if any of that fails.
A test alarm is not recorded in the history.`,
		Example: "  mqcluster alarm test",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			test, err := c.TestAlarm(ctx)
			if err := r.Show(test, err, func() { printTest(r, test) }); err != nil {
				return err
			}
			failed := test.PublishError != ""
			for _, hook := range test.Webhooks {
				failed = failed || hook.Error != ""
			}
			if failed {
				return errors.New("the test alarm was not delivered everywhere: fix the causes shown, then test again")
			}
			return nil
		}),
	}
}

func printTest(r *cli.Remote, test api.AlarmTest) {
	if test.PublishError != "" {
		fmt.Fprintf(r.Out, "not published: %s\n", cli.Printable(test.PublishError))
	} else {
		fmt.Fprintf(r.Out, "published to %s\n", test.Topic)
	}
	for _, hook := range test.Webhooks {
		if hook.Error != "" {
			fmt.Fprintf(r.Out, "node %s: failed: %s\n", hook.Node, cli.Printable(hook.Error))
		} else {
			fmt.Fprintf(r.Out, "node %s: the %s webhook accepted the alarm\n", hook.Node, hook.Format)
		}
	}
	if len(test.Webhooks) == 0 {
		fmt.Fprintln(r.Out, "no node has an alarm webhook: run mqcluster alarm webhook set to be notified")
	}
}
