package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// SourceCommand returns mqcluster source, which tests external authentication backends such as LDAP.
func SourceCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("source", "Test authentication backends (directory, service or broker)",
		"Authentication backends are queried for users that the cluster does not know. They are\nconfigured under auth.sources in each node's configuration.",
		"  mqcluster source test anna", sourceTestCommand)
}

func sourceTestCommand(r *cli.Remote) *cobra.Command {
	var password cli.PasswordFlags
	var q api.SourceTest
	cmd := &cobra.Command{
		Use:   "test [USER]",
		Short: "Query the authentication backends without storing the result",
		Long: `Makes the node query every configured authentication backend, including any that are
not yet listed in auth.sources.order. Shows whether each backend responds and, if a user
is given, whether it accepts the password. The exit code is 1 if a backend fails or if
no backend accepts the user.`,
		Example: "  mqcluster source test\n  mqcluster source test anna --password-file anna.password",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				q.User = args[0]
				if q.Password, err = password.Read(r.Console); err != nil {
					return err
				}
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return testAuthBackends(ctx, r, c, q) })
		},
	}
	password.AddFlags(cmd)
	cmd.Flags().StringVar(&q.ClientID, "client", "mqcluster-test", "client ID to send to an authentication service")
	cmd.Flags().StringVar(&q.Address, "client-address", "", "IP address to send to an authentication service as ${peerhost} (default: 192.0.2.1)")
	return cmd
}

func testAuthBackends(ctx context.Context, r *cli.Remote, c *api.Client, q api.SourceTest) error {
	all, err := c.TestSources(ctx, q)
	if err == nil && len(all) == 0 {
		return errors.New("this node has no authentication backend: configure one under auth.sources, then run mqcluster config apply")
	}
	err = cli.List(&r.Output, all, err, "SOURCE COUNTS RESULT MS DETAIL", func(a api.SourceAnswer) []any {
		if a.Result == api.Accepts {
			a.Detail = fmt.Sprintf("roles %q, rules %q", a.Roles, a.Rules)
		}
		return []any{a.Source, a.InForce, a.Result, a.Took, a.Detail}
	})
	some := func(result string) bool {
		return slices.ContainsFunc(all, func(a api.SourceAnswer) bool { return a.Result == result })
	}
	switch {
	case some(api.Fails):
		return cmp.Or(err, errors.New("an authentication backend could not be queried"))
	case q.User != "" && !some(api.Accepts):
		return cmp.Or(err, errors.New("no authentication backend accepts this user name and password"))
	}
	return err
}
