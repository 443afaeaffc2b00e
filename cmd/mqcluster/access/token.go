package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func JoinTokenCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("token", "Create and revoke join tokens",
		`A join token lets new nodes join the cluster. It is valid for a limited time and a
limited number of uses. It contains the hash of the cluster's certificate authority, so
that the joining node can verify the cluster's identity. The cluster stores only a hash
of the token's secret.`,
		"  mqcluster token create --uses 2 --ttl 30m\n  mqcluster token list",
		tokenCreateCommand, tokenListCommand, tokenRevokeCommand)
}

func tokenCreateCommand(r *cli.Remote) *cobra.Command {
	var request api.TokenRequest
	var quiet bool
	request.TTL = time.Hour
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create a join token and print the join command",
		Long:  "Creates a join token. The token is shown only once.",
		Example: `  mqcluster token create
  mqcluster token create --uses 2 --ttl 30m
  mqcluster token create --quiet > token`,
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			token, err := c.CreateToken(ctx, request)
			if err == nil && quiet {
				fmt.Fprintln(r.Out, token.Token)
				return nil
			}
			// Not every node needs to have applied the token, because the leader handles joins.
			return r.Show(token, err, func() {
				fmt.Fprintf(r.Out, "token    %s\nid       %s\nuses     %d\nexpires  %s\n\nRun this on the machine that is joining:\n  %s\n",
					token.Token, token.ID, token.Uses, r.TimeText(token.ExpiresAt), token.JoinCommand)
			})
		}),
	}
	cmd.Flags().IntVar(&request.Uses, "uses", 1, "number of nodes that can join with the token")
	cmd.Flags().Var(cli.DurationFlag(&request.TTL), "ttl", "how long the join token is valid")
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "print only the token")
	return cmd
}

func tokenListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the join tokens",
		Long:    "Lists the join tokens that have not expired and still have uses left.",
		Example: "  mqcluster token list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			tokens, err := c.ListTokens(ctx)
			return cli.List(&r.Output, tokens, err, "ID USED CREATED EXPIRES", func(t api.TokenInfo) []any {
				return []any{t.ID, fmt.Sprintf("%d/%d", t.Used, t.Uses), r.TimeText(t.CreatedAt), r.TimeText(t.ExpiresAt)}
			})
		}),
	}
}

func tokenRevokeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke ID|TOKEN",
		Short:   "Revoke a join token",
		Long:    "Revokes a join token, given its ID or its text. Nodes that have already joined with it\nremain members.",
		Example: "  mqcluster token revoke 3f9a61c07b2e84d5",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			which := args[0]
			if token, err := mtls.ParseToken(which); err == nil {
				which = token.ID() // The secret is neither sent nor printed.
			}
			change, err := c.RevokeToken(ctx, which)
			return r.ShowChange(change, err, "token "+which+" is revoked")
		}),
	}
}

func APITokenCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("api-token", "Create and remove tokens for the API and the dashboard",
		`An API token lets a person or a program use the API of any node over the network
(api.listen) and log in to the dashboard. Its role determines its permissions: a viewer
has read-only access, an operator can also manage clients, sessions and messages and
drain nodes, and an admin can do everything. The cluster stores only a hash of the token.`,
		"  mqcluster api-token create --name grafana --role viewer\n  mqcluster api-token list",
		apiTokenCreateCommand, apiTokenListCommand, apiTokenRemoveCommand)
}

func apiTokenCreateCommand(r *cli.Remote) *cobra.Command {
	var request api.APITokenRequest
	var role string
	var quiet, link bool
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create an API token",
		Long:  "Creates an API token and prints it with the address of this node's dashboard. The token\nis shown only once.",
		Example: `  mqcluster api-token create --name anna --role operator
  (umask 077; mqcluster api-token create --name ci --role viewer --ttl 90d --quiet > ci.token)`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			request.Role = api.Role(role)
			if !request.Role.Valid() {
				return cli.Usagef("--role is %q: use viewer, operator or admin", role)
			}
			if request.Name == "" {
				return cli.Usagef("--name is required: name the person or program that will use the token")
			}
			if link && quiet {
				return cli.Usagef("--link and --quiet are mutually exclusive: specify only one")
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				token, err := c.CreateAPIToken(ctx, request)
				if err == nil && link {
					return printLoginLink(ctx, r, c, token)
				}
				if err == nil && quiet {
					fmt.Fprintln(r.Out, token.Token)
					return cli.CheckApplied(token.Change)
				}
				err = r.Show(token, err, func() {
					fmt.Fprintf(r.Out, "token    %s\nid       %s\nname     %s\nrole     %s\nexpires  %s\n",
						token.Token, token.ID, cli.Printable(token.Name), token.Role, cmp.Or(r.TimeText(token.ExpiresAt), "never"))
					if token.URL != "" {
						fmt.Fprintf(r.Out, "url      %s\n", cli.Printable(token.URL))
					} else {
						fmt.Fprintln(r.Err, "This node reports no dashboard or API address. To enable them, set api.listen, for example to 127.0.0.1:9443, and restart the node.")
					}
				})
				if err != nil {
					return err
				}
				return cli.CheckApplied(token.Change)
			})
		},
	}
	cmd.Flags().StringVar(&request.Name, "name", "", "name of the person or program that uses the token")
	cmd.Flags().StringVar(&role, "role", string(api.RoleViewer), "viewer, operator or admin")
	cmd.Flags().Var(cli.DurationFlag(&request.TTL), "ttl", "how long the API token is valid; 0 means until it is removed")
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "print only the token")
	cmd.Flags().BoolVar(&link, "link", false, "print only a link that logs in to the dashboard; api.listen must be a loopback address")
	cli.CompleteFlag(cmd, "role", "viewer", "operator", "admin")
	return cmd
}

// printLoginLink prints a dashboard login link, or removes the token and fails if the host is not loopback.
func printLoginLink(ctx context.Context, r *cli.Remote, c *api.Client, token api.APIToken) error {
	if u, err := url.Parse(token.URL); err == nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()) {
		fmt.Fprintln(r.Out, cli.LoginLink(token.URL, token.Token))
		return cli.CheckApplied(token.Change)
	}
	_, err := c.RemoveAPIToken(ctx, token.ID)
	return errors.Join(errors.New("--link requires a dashboard on a loopback address: set api.listen, for example to 127.0.0.1:9443, and restart the node, or omit --link"), err)
}

func apiTokenListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the API tokens",
		Long:    "Lists the API tokens, including expired ones. Their secrets are not shown.",
		Example: "  mqcluster api-token list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			tokens, err := c.ListAPITokens(ctx)
			tenant := func(t api.APITokenInfo) string { return t.Tenant }
			return cli.ListWithTenants(&r.Output, tokens, err, "ID NAME ROLE CREATED EXPIRES", tenant, func(t api.APITokenInfo) []any {
				return []any{t.ID, t.Name, t.Role, r.TimeText(t.CreatedAt), cmp.Or(r.TimeText(t.ExpiresAt), "never")}
			})
		}),
	}
}

func apiTokenRemoveCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "rm ID|NAME|TOKEN",
		Short: "Remove an API token",
		Long: `Removes an API token, given its ID, its text or a name that no other token has. It stops
working immediately, and its dashboard sessions are logged out. If no token matches, the
command fails, unless the audit log shows that the token was already removed.`,
		Example: `  mqcluster api-token rm grafana
  mqcluster api-token rm "$LEAKED_TOKEN"`,
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			which := api.APITokenID(args[0]) // This keeps the secret out of the URL.
			change, err := c.RemoveAPIToken(ctx, which)
			if err == nil && change.Index == 0 {
				return r.ShowChange(change, nil, "there is no API token "+which+": nothing to do")
			}
			return r.ShowChange(change, err, "API token "+which+" is removed")
		}),
	}
}

func EnrolmentCommand(a *cli.Console) *cobra.Command {
	cmd := a.RemoteGroup("enrolment", "Manage the codes that devices use to request certificates",
		"A device presents an enrolment code to api.listen using EST (RFC 7030), and receives a\ncertificate and a user account. Its private key never leaves the device.",
		"  mqcluster enrolment create sensors --uses 500", enrolCreateCommand, enrolListCommand, enrolRevokeCommand)
	cmd.Aliases = []string{"enrollment"}
	return cmd
}

func enrolCreateCommand(r *cli.Remote) *cobra.Command {
	q := api.CodeRequest{TTL: 24 * time.Hour, Lifetime: 365 * 24 * time.Hour}
	cmd := &cobra.Command{
		Use:   "create GROUP",
		Short: "Create an enrolment code for a group of devices",
		Long: `Creates an enrolment code and prints it. The code is shown only once. Each device that
enrols consumes one use and gets a user with the role GROUP. The device's name must begin
with the prefix. It must either be a new name, or belong to an enrolled device whose
certificates have all expired or been revoked.`,
		Example: "  mqcluster enrolment create sensors --uses 500 --ttl 7d --prefix sensor-",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			q.Group = args[0]
			cas, err := c.CA(ctx)
			if err != nil {
				return err
			}
			if cas.NeedsPassword {
				cas.Warn(fault.PasswordAlsoNeeded.New())
			}
			r.PrintWarnings(cas.Warned)
			code, err := c.CreateCode(ctx, q)
			return r.Show(code, err, func() {
				fmt.Fprintln(r.Out, code.Secret)
				fmt.Fprintf(r.Err, "Code %s can enrol %d devices whose names begin with %q. It expires at %s.\n", code.ID, code.Uses, code.Prefix, r.TimeText(code.ExpiresAt))
			})
		}),
	}
	cmd.Flags().IntVar(&q.Uses, "uses", 1, "number of devices that can enrol, up to 1000")
	cmd.Flags().StringVar(&q.Prefix, "prefix", "", "required prefix of the device names (default: GROUP followed by a dash)")
	cmd.Flags().Var(cli.DurationFlag(&q.TTL), "ttl", "how long the code is valid")
	cmd.Flags().Var(cli.DurationFlag(&q.Lifetime), "lifetime", "how long the issued certificates are valid")
	return cmd
}

func enrolListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the enrolment codes",
		Long:    "Lists the enrolment codes and how often each has been used. Their secrets are not shown.",
		Example: "  mqcluster enrolment list",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			all, err := c.ListCodes(ctx)
			tenant := func(c api.Code) string { return c.Tenant }
			return cli.ListWithTenants(&r.Output, all, err, "ID GROUP PREFIX USED USES EXPIRES", tenant, func(c api.Code) []any {
				return []any{c.ID, c.Group, c.Prefix, c.Used, c.Uses, r.TimeText(c.ExpiresAt)}
			})
		}),
	}
}

func enrolRevokeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "revoke ID|CODE",
		Short:   "Revoke an enrolment code",
		Long:    "Revokes an enrolment code, given its ID or its text, so that no more devices can use it.\nDevices that have already enrolled keep their certificates.",
		Example: "  mqcluster enrolment revoke 3f9a61c07b2e",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			change, err := c.RevokeToken(ctx, args[0])
			return r.ShowChange(change, err, "code "+args[0]+" is revoked")
		}),
	}
}
