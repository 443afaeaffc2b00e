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
	"github.com/mqcluster/mqcluster/internal/units"
)

// bulkTimeout replaces the default of --timeout in a command that may delete millions of objects.
const bulkTimeout = 10 * time.Minute

func sessionEndCommand(r *cli.Remote) *cobra.Command {
	var q api.SessionSelection
	cmd := &cobra.Command{
		Use:   "end [CLIENT]",
		Short: "Delete a session, or the sessions that clients have abandoned",
		Long: `Deletes the session of CLIENT with its subscriptions and queued messages, and closes its
connection. The client can reconnect; to prevent that, disable its user.

With --user, --away-for or both, it deletes all the offline sessions that match, after a
confirmation. These flags never end the session of a connected client, even of one that
connects while the command runs. The time during which the whole cluster was down does not
count towards --away-for.

The sessions of connectors, imports and share groups cannot be ended.`,
		Example: `  mqcluster session end dev1
  mqcluster session end --user app --away-for 7d --dry-run`,
	}
	f := cmd.Flags()
	f.StringVar(&q.User, "user", "", "end the offline sessions of this user")
	f.Var(cli.DurationTextFlag(&q.AwayFor), "away-for", "end the sessions whose clients have been offline for at least this long, such as 30d")
	f.BoolVar(&q.DryRun, "dry-run", false, "count what --user and --away-for select, and change nothing")
	yes := f.Bool("yes", false, "do not ask for confirmation")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cli.NotEmpty(cmd, "user"); err != nil {
			return err
		}
		switch selects := q.User != "" || q.AwayFor != ""; {
		case selects == (len(args) == 1):
			return cli.Usagef("specify either a client ID, or --user, --away-for or both")
		case selects:
			return endSessions(cmd, r, q, *yes)
		case q.DryRun:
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

// endSessions ends the sessions that q selects. Unless yes is set, it first counts them and asks the operator.
func endSessions(cmd *cobra.Command, r *cli.Remote, q api.SessionSelection, yes bool) error {
	if !cmd.Flags().Changed("timeout") {
		r.Timeout = bulkTimeout
	}
	if q.DryRun || !yes {
		counted := time.Now()
		found, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.SessionsEnded, error) {
			return c.EndSessions(ctx, api.SessionSelection{User: q.User, AwayFor: q.AwayFor, DryRun: true})
		})
		what := describeEnded("would end", found)
		if err != nil || q.DryRun || found.Ended == 0 {
			return r.ShowChangeAs(found, found.Change, err, what)
		}
		if err := r.ConfirmByCount("this "+what, "sessions", found.Ended); err != nil {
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

// extendAge adds to the least age of a selection the time that a confirmation took. The selection then includes nothing that
// was not counted, such as a fleet that lost its network meanwhile. age is the value of a DurationTextFlag.
func extendAge(age string, elapsed time.Duration) string {
	least, _ := units.ParseDuration(age) // It is 0 without the flag.
	return units.FormatDuration(least + elapsed.Truncate(time.Millisecond))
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
