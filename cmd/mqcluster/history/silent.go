package history

import (
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func silentCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "silent NAME",
		Short: "List the topics that have fallen silent",
		Long: `Lists the topics of a history that have had no message for longer than its --expect-every.
LAST can be up to a tenth of that interval before the last message.`,
		Example: "  mqcluster history silent meters",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			all, _, err := cli.FetchPages(math.MaxInt, func(cursor string, size int) (api.Page[api.SilentTopic], error) {
				return c.SilentTopics(ctx, api.SilentQuery{Name: args[0], Cursor: cursor, Limit: size})
			})
			return cli.List(&r.Output, all, err, "LAST TOPIC", func(t api.SilentTopic) []any { return []any{r.TimeText(t.Last), t.Topic} })
		}),
	}
}

func forgetCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "forget NAME FILTER",
		Short: "Stop expecting messages on retired topics",
		Long: `Stops watching the topics that match the filter, so that they no longer count as silent.
Their recorded messages are kept. A topic is watched again after its next message.`,
		Example: "  mqcluster history forget meters 'meters/hall3/#'",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			result, err := c.ForgetTopics(ctx, api.TopicsToForget{Name: args[0], Filter: args[1]})
			done := fmt.Sprintf("watched topics forgotten: %d", result.Topics)
			if result.Topics == 0 {
				done = "no watched topic matches " + args[1] + ": nothing to do"
			}
			return r.ShowChangeAs(result, result.Change, err, done)
		}),
	}
}
