package app

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func sessionEndCommand(r *cli.Remote) *cobra.Command {
	var q api.SessionSelection
	var bulk bulkFlags
	cmd := &cobra.Command{
		Use:   "end [CLIENT]",
		Short: "Delete a session, or the sessions that clients have abandoned",
		Long: `Deletes the session of CLIENT with its subscriptions and queued messages, and closes its
connection. The client can reconnect; to prevent that, disable its user.

With --user, --away-for or both, it deletes all the offline sessions that match, after a
confirmation. These flags never end the session of a connected client, even of one that
connects while the command runs. The time during which the whole cluster was down does not
count towards --away-for.

A share group ends with its last member: its waiting jobs are set aside, and it receives no new
ones. The command warns of each such group, also with --dry-run and before it asks. A job that
a worker was sent at QoS 2 and has not confirmed is deleted with its session, and counts as a
queued message, because MQTT forbids giving it to another worker.

The sessions of connectors, imports and share groups cannot be ended.`,
		Example: `  mqcluster session end dev1
  mqcluster session end --user app --away-for 7d --dry-run`,
	}
	f := cmd.Flags()
	f.StringVar(&q.User, "user", "", "end the offline sessions of this user")
	f.Var(cli.DeletionAgeFlag(&q.AwayFor), "away-for", "end the sessions whose clients have been offline for at least this long, such as 30d")
	bulk.addTo(cmd, "what --user and --away-for select")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cli.NotEmpty(cmd, "user"); err != nil {
			return err
		}
		switch selects := q.User != "" || q.AwayFor != ""; {
		case selects == (len(args) == 1):
			return cli.Usagef("specify either a client ID, or --user, --away-for or both")
		case selects:
			return endSessions(cmd, r, q, bulk)
		case bulk.dryRun:
			return cli.Usagef("--dry-run requires --user or --away-for: to see one session, use mqcluster session show")
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			change, err := c.EndSession(ctx, args[0])
			if change.NotFound { // Scripts rely on the exit code 1.
				return fault.SessionNotFound.New(args[0])
			}
			return r.ShowChange(change, err, "the session of client "+args[0]+" was deleted")
		})
	}
	return cmd
}

// endSessions ends the sessions that q selects. Without --yes, it first counts them and asks the operator.
func endSessions(cmd *cobra.Command, r *cli.Remote, q api.SessionSelection, bulk bulkFlags) error {
	r.SetDefaultTimeout(cmd, bulkTimeout)
	if bulk.dryRun || !bulk.yes {
		counted := time.Now()
		found, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.SessionsEnded, error) {
			return c.EndSessions(ctx, api.SessionSelection{User: q.User, AwayFor: q.AwayFor, DryRun: true})
		})
		if err != nil {
			return err
		}
		r.PrintWarnings(found.Warned)
		if proceed, err := bulk.confirm(r, found, describeEnded("would end", found), "sessions", found.Ended); !proceed {
			return err
		}
		q.AwayFor = extendAge(q.AwayFor, time.Since(counted))
	}
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		stop := cli.NewProgress(r.Err).CountDown(ctx, "sessions", func(ctx context.Context) (int, error) {
			page, err := c.SessionPage(ctx, api.SessionQuery{State: api.SessionAway, User: q.User, AwayFor: q.AwayFor, Limit: 1})
			if err != nil || page.Total == nil {
				return 0, err
			}
			return *page.Total, nil
		})
		ended, err := c.EndSessions(ctx, q)
		stop()
		return r.ShowChangeAs(ended, ended.Change, err, describeEnded("ended", ended))
	})
}

func describeEnded(action string, e api.SessionsEnded) string {
	text := fmt.Sprintf("%s %s with %s", action, prose.Count(e.Ended, "session"), prose.Count(e.Messages, "queued message"))
	if e.Ended == 0 {
		text = "no offline session matches: nothing to do"
	}
	if e.Kept > 0 {
		text += fmt.Sprintf(" (keeping %s: connected, or not away for long enough)", prose.Count(e.Kept, "other"))
	}
	return text
}
