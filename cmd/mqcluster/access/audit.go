package access

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func AuditCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("audit", "View the audit log",
		`The audit log holds the last 10,000 requested changes, including refused requests.
With the setting audit.max_age, it also keeps older ones up to that age.
Each record names the actor: the user connected to the admin socket, the ID of the join
token or bootstrap secret of a node that joined, or the node that created a ban. Records
never contain passwords, hashes or keys. If audit.syslog is set, a node also sends the
requests it receives to a syslog daemon.`,
		"  mqcluster audit list\n  mqcluster audit list --operation user --since 24h",
		auditListCommand)
}

func auditListCommand(r *cli.Remote) *cobra.Command {
	var q auditFilter
	var since string
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List audit records, newest first",
		Long:  "Lists who requested each change, when and on which node, and whether it was applied.",
		Example: `  mqcluster audit list --limit 20
  mqcluster audit list --operation acl --subject role:sensors
  mqcluster audit list --actor root --since 7d --refused -o json`,
		PreRunE: func(*cobra.Command, []string) (err error) {
			now := time.Now()
			if q.since, err = r.ResolveTime("--since", &since, now); err != nil {
				return cli.Usagef("%w", err)
			}
			if q.since.Equal(now) { // A duration of zero means no limit.
				q.since = time.Time{}
			}
			return r.ResolvePeriod(&since, new(string))
		},
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			q.limit = min(cmp.Or(max(q.limit, 0), defaultAuditLimit), api.MaxAuditRecords)
			records, err := q.list(ctx, c)
			err = cli.List(&r.Output, records, err, "TIME ACTOR NODE OPERATION SUBJECT DETAIL RESULT", func(l api.AuditRecord) []any {
				result := "done"
				if l.Refused != "" {
					result = "refused: " + l.Refused
				}
				return []any{r.TimeText(l.At), l.Actor, l.Node, l.Operation, l.Subject, l.Detail, result}
			})
			r.WarnAtLimit(len(records), q.limit, "raise --limit, or use --since")
			return err
		}),
	}
	f := cmd.Flags()
	f.StringVar(&q.actor, "actor", "", "show only actors whose name contains this text")
	f.StringVar(&q.Operation, "operation", "", "show only operations with this prefix, such as user or acl/set")
	f.StringVar(&q.subject, "subject", "", "show only subjects whose name contains this text")
	f.StringVar(&since, "since", "", "show only records from this time on, "+cli.TimeForms)
	f.BoolVar(&q.Refused, "refused", false, "show only refused requests")
	f.IntVar(&q.limit, "limit", defaultAuditLimit, "maximum number of records, up to 40000")
	return cmd
}

const defaultAuditLimit = 100

// auditFilter adds the conditions that the API does not have to those of its query.
type auditFilter struct {
	api.AuditQuery
	actor, subject string
	since          time.Time
	limit          int
}

// list fetches pages, newest first, until it has f.limit matching records or all of them.
func (f auditFilter) list(ctx context.Context, c *api.Client) (all []api.AuditRecord, _ error) {
	// The search ignores case and looks at other fields too, so it only narrows the pages.
	for page := (api.PageQuery{Search: cmp.Or(f.subject, f.actor), Limit: api.MaxPageSize}); ; {
		found, err := c.AuditPage(ctx, f.AuditQuery, page)
		if err != nil {
			return nil, err
		}
		for _, record := range found.Items {
			if record.At.Before(f.since) {
				return all, nil
			}
			if strings.Contains(record.Actor, f.actor) && strings.Contains(record.Subject, f.subject) {
				all = append(all, record)
			}
			if len(all) == f.limit {
				return all, nil
			}
		}
		if page.Cursor = found.Next; page.Cursor == "" {
			return all, nil
		}
	}
}
