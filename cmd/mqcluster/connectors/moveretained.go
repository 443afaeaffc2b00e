package connectors

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// awaitRetainedCheck waits for the check of the copied retained messages that ProveMove started. It returns
// nil if the bridge disconnected first. A large copy takes minutes, so --timeout applies to each request.
func awaitRetainedCheck(cmd *cobra.Command, r *cli.Remote) (*api.Retained, error) {
	show := cli.NewProgress(r.Err)
	defer show.Clear()
	for pause := 100 * time.Millisecond; ; pause = min(pause+pause/4, 2*time.Second) {
		move, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.Move, error) {
			return c.Move(ctx)
		})
		if err != nil || move.Retained == nil || !move.Retained.Checking {
			return move.Retained, err
		}
		show.Update("copying and checking the old broker's retained messages")
		time.Sleep(pause) // The API has no stream for the check, so it is polled.
	}
}

// retainedProblem explains why migrated retained messages may be missing or outdated, or returns "".
func retainedProblem(c *api.Retained) string {
	switch {
	case c == nil:
		return "the retained messages could not be checked, because the bridge reconnected, or the old broker allows its user only one connection; try again"
	case c.Problem != "":
		return fmt.Sprintf("retained messages may be missing, and %d are known to be copied: %s; then run mqcluster move start again", c.Copied, c.Problem)
	case c.Missing > 0:
		return fmt.Sprintf("%d retained messages of the old broker are missing (%s); look for them in mqcluster connector refused move, allow the bridge to subscribe to these topics, and run mqcluster move start again",
			c.Missing, joinSome(c.MissingTopics, c.Missing))
	case c.Conflicts > 0:
		return fmt.Sprintf("%d retained messages differ between the brokers, and the old broker may have changed or deleted them last (%s); publish the correct retained message on either broker, or an empty one to delete it",
			c.Conflicts, joinSome(c.ConflictTopics, c.Conflicts))
	}
	return ""
}

func retainedWarnings(c *api.Retained) (warnings []string) {
	if why := retainedProblem(c); why != "" {
		warnings = append(warnings, why)
	}
	if c != nil && c.Kept > 0 {
		warnings = append(warnings, fmt.Sprintf("%d retained messages were not copied, because they were changed or deleted in this cluster: %s", c.Kept, joinSome(c.KeptTopics, c.Kept)))
	}
	return warnings
}

// joinSome joins names, which are the first of total, and appends how many more there are.
func joinSome(names []string, total int) string {
	if total > len(names) {
		return fmt.Sprintf("%s, and %d more", joinNames(names), total-len(names))
	}
	return joinNames(names)
}

func printRetained(r *cli.Remote, c *api.Retained) {
	switch {
	case c == nil:
		fmt.Fprintln(r.Out, "\nRetained messages have not been checked since the bridge last connected. move start and move finish check them.")
	case c.Checking:
		fmt.Fprintln(r.Out, "\nRetained messages are being copied and checked.")
	default:
		fmt.Fprintf(r.Out, "\nRetained messages of the old broker, checked at %s\n%7d are in this cluster\n", r.TimeText(c.CheckedAt), c.Copied)
		fmt.Fprintln(r.Out, strings.TrimSuffix(fmt.Sprintf("%7d were changed or deleted in this cluster: %s", c.Kept, joinSome(c.KeptTopics, c.Kept)), ": "))
		fmt.Fprintln(r.Out, strings.TrimSuffix(fmt.Sprintf("%7d are missing: %s", c.Missing, joinSome(c.MissingTopics, c.Missing)), ": "))
		if c.Conflicts > 0 {
			fmt.Fprintf(r.Out, "%7d differ, and the old broker may have changed or deleted them last: %s\n",
				c.Conflicts, joinSome(c.ConflictTopics, c.Conflicts))
		}
		if c.Problem != "" {
			fmt.Fprintln(r.Out, "More may be missing:", cli.Printable(c.Problem))
		}
	}
}
