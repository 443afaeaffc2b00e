package access

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func LoginCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("login", "Test dashboard logins, and list and end sessions",
		`People log in to the dashboard with a password, through a directory or with OpenID
Connect. The methods are configured under api.login in each node's configuration.`,
		"  mqcluster login test anna\n  mqcluster login list", loginTestCommand, loginListCommand, loginEndCommand)
}

func loginTestCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "test [USER]",
		Short: "Check the login methods, and the role that a person would get",
		Long: `Makes the node check its login methods: whether the directory responds and has the
configured groups, and whether the OpenID Connect provider responds and knows the client.
With a user, it also shows the role that the person would get with a password; the
password itself is not needed. The exit code is 1 if a method fails or if none accepts
the user.`,
		Example: "  mqcluster login test\n  mqcluster login test anna",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			q := api.LoginTest{User: cli.OptionalArg(args)}
			all, err := c.TestLogin(ctx, q)
			if err == nil && len(all) == 0 {
				return errors.New("this node accepts only API tokens: configure a method under api.login, then run mqcluster config apply")
			}
			err = cli.List(&r.Output, all, err, "METHOD RESULT ROLE DETAIL", func(l api.LoginCheck) []any {
				return []any{l.Method, l.Result, l.Role, l.Detail}
			})
			some := func(result string) bool {
				return slices.ContainsFunc(all, func(l api.LoginCheck) bool { return l.Result == result })
			}
			switch {
			case some(api.LoginFails):
				return cmp.Or(err, errors.New("a login method does not work as configured"))
			case q.User != "" && !some(api.LoginAccepts):
				return cmp.Or(err, errors.New("this person cannot log in to the dashboard with a password"))
			}
			return err
		}),
	}
}

func loginListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the dashboard sessions",
		Long:    "Lists who is logged in to the dashboard. ONLY_ON names the node of a session that was\ncreated without a quorum; such a session is listed only while its node responds.",
		Example: "  mqcluster login list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			all, err := c.ListLogins(ctx)
			return cli.List(&r.Output, all, err, "NAME VIA ROLE CREATED EXPIRES ONLY_ON", func(l api.LoginInfo) []any {
				return []any{l.Name, l.Via, l.Role, r.TimeText(l.CreatedAt), r.TimeText(l.ExpiresAt), l.Node}
			})
		}),
	}
}

func loginEndCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "end NAME",
		Short: "Log a person out of the dashboard",
		Long: `Ends all dashboard sessions of a name, on every node. It warns of each node that does not
respond, because a session that such a node created without a quorum stays valid there.
The person can log in again unless the account is disabled first.`,
		Example: "  mqcluster login end anna@example.org",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.EndLogins(ctx, args[0])
			if err == nil && change.Index == 0 {
				return r.ShowChange(change, nil, args[0]+" has no dashboard session: nothing to do")
			}
			return r.ShowChange(change, err, args[0]+" is logged out")
		}),
	}
}
