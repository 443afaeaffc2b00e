package tenant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// moveTimeout replaces the default of --timeout, because a move may copy many retained messages.
const moveTimeout = time.Hour

func moveCommand(r *cli.Remote) *cobra.Command {
	var q api.TenantMove
	cmd := &cobra.Command{
		Use:   "move NAME",
		Short: "Move users of the park into a tenant",
		Long: `Moves users into a tenant, with copies of their rules, of their roles' rules and of the chosen
retained messages. Their devices are disconnected once, and keep their credentials and topics.
Sessions are not moved, so the move is refused while one of them has queued messages.
If it is interrupted, run it again.`,
		Example: "  mqcluster tenant move acme --role old-meters --retained 'meters/#' --dry-run",
	}
	f := cmd.Flags()
	f.StringArrayVar(&q.Users, "user", nil, "move this user (repeatable)")
	f.StringArrayVar(&q.Roles, "role", nil, "move the users that have this role (repeatable)")
	f.StringArrayVar(&q.Retained, "retained", nil, "copy the retained messages that match this filter (repeatable)")
	f.BoolVar(&q.DiscardQueues, "discard-queues", false, "move the users even if their queued messages are lost")
	f.BoolVar(&q.DryRun, "dry-run", false, "show what would happen, and change nothing")
	yes := f.Bool("yes", false, "do not ask for confirmation")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if q.Name = args[0]; len(q.Users)+len(q.Roles) == 0 {
			return cli.Usagef("nothing to move: specify --user or --role")
		}
		if !*yes && !q.DryRun {
			if err := r.ConfirmByName("a move ends the users' sessions and cannot be undone (--dry-run shows its effect)", "tenant", q.Name); err != nil {
				return err
			}
		}
		r.SetDefaultTimeout(cmd, moveTimeout)
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return runMove(ctx, r, c, q) })
	}
	return cmd
}

func runMove(ctx context.Context, r *cli.Remote, c *api.Client, q api.TenantMove) error {
	var result *api.TenantMoved
	progress := cli.NewProgress(r.Err)
	err := c.MoveToTenant(ctx, q, func(e api.TenantMoveEvent) error {
		if result = e.Result; result == nil {
			progress.StartPhase("%s", e.Progress)
		}
		return nil
	})
	if progress.Clear(); result == nil {
		return cmp.Or(err, errors.New("the node ended the request without a result: run the command again"))
	}
	done := "Moved into tenant "
	if q.DryRun {
		done = "Dry run, nothing was changed. Would move into tenant "
	}
	done += fmt.Sprintf("%s: %d users, the rules of %d subjects and %d retained messages, ending %d sessions with %d queued messages.",
		q.Name, result.Users, result.Subjects, result.Retained, result.Sessions, result.Queued)
	return r.ShowChangeAs(result, result.Change, nil, done)
}
