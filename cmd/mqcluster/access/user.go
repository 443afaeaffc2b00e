// Package access has the commands for authentication and permissions: user, acl, ban, token, api-token,
// source, enrolment, login and audit.
package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/units"
)

func UserCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("user", "Manage the users that clients log in as",
		`A user is a person or device that logs in with a name and a password. A new user has
no permissions until an ACL rule grants them: see mqcluster acl. Every change takes
effect immediately on every node, including for connected clients.`,
		"  mqcluster user add dev1\n  mqcluster user list",
		userAddCommand, userImportCommand, userPasswdCommand, userListCommand, userShowCommand, userDisableCommand, userEnableCommand, userExpireCommand, userRolesCommand, userDescribeCommand, userLimitsCommand, userRemoveCommand)
}

// checkUserNameArg requires exactly one argument. A second one gets ErrPasswordArgument.
func checkUserNameArg(cmd *cobra.Command, args []string) error {
	if len(args) == 2 {
		return cli.ErrPasswordArgument
	}
	return cli.ArgCount(1, 1)(cmd, args)
}

// splitRoles splits each argument at commas, but not at spaces, which a role from a directory may contain.
func splitRoles(args []string) []string {
	roles := []string{}
	for _, arg := range args {
		for role := range strings.SplitSeq(arg, ",") {
			if role = strings.TrimSpace(role); role != "" {
				roles = append(roles, role)
			}
		}
	}
	return roles
}

func userAddCommand(r *cli.Remote) *cobra.Command {
	var password cli.PasswordFlags
	var roles []string
	var none, generate bool
	var expires, description string
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Add a user",
		Long: `Adds a user. The command prompts for the password twice, or reads it from a file or
standard input. With --no-password, the user can log in only with a certificate, on a
listener that takes the user name from the certificate.` + generateHelp,
		Example: `  mqcluster user add dev1
  mqcluster user add dev1 --generate-password
  mqcluster user add dev1 --password-file secret --role sensors
  mqcluster user add gateway7 --no-password
  mqcluster user add contractor --expires 7d`,
		Args: checkUserNameArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cli.Exclusive(cmd, false, "no-password", generateFlag, "password-file", "stdin"); err != nil {
				return err
			}
			request := api.UserAdd{Name: args[0], Roles: splitRoles(roles), Description: description}
			if cmd.Flags().Changed("expires") {
				at, err := parseExpiry(expires, time.Now().In(r.InputZone()))
				if err != nil {
					return err
				}
				request.Expires = formatExpiry(at)
			}
			if generate {
				return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return addWithGeneratedPassword(ctx, r, c, request) })
			}
			if !none {
				secret, err := password.ReadNew(r.Console)
				if err != nil {
					return err
				}
				defer clear(secret)
				request.Password = secret
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				change, err := c.AddUser(ctx, request)
				return r.ShowChange(change, err, addedText(r, request))
			})
		},
	}
	password.AddFlags(cmd)
	cmd.Flags().BoolVar(&generate, generateFlag, false, generateUsage)
	cmd.Flags().StringSliceVar(&roles, "role", nil, "role of the user (repeatable)")
	cmd.Flags().StringVar(&expires, "expires", "", "when the user's access expires, in the format of mqcluster user expire")
	cmd.Flags().StringVar(&description, "description", "", "what and where the device is, which alarms quote")
	cmd.Flags().BoolVar(&none, "no-password", false, "allow login by certificate only")
	return cmd
}

// addedText reports that a user was added, and when it expires.
func addedText(r *cli.Remote, request api.UserAdd) string {
	done := "user " + request.Name + " is added"
	if at, err := time.Parse(time.RFC3339Nano, request.Expires); err == nil {
		done += " and " + expiryText(r, at)
	}
	return done
}

func expiryText(r *cli.Remote, at time.Time) string {
	switch {
	case at.IsZero():
		return "never expires"
	case at.After(time.Now()):
		return "expires at " + r.TimeText(at)
	}
	return "expired at " + r.TimeText(at)
}

func userPasswdCommand(r *cli.Remote) *cobra.Command {
	var password cli.PasswordFlags
	var generate bool
	cmd := &cobra.Command{
		Use:   "passwd NAME",
		Short: "Change a password",
		Long: `Changes a user's password. Clients that logged in with the old password are
disconnected. A user from a directory or authentication service becomes a local user,
and that backend is no longer queried for it.` + generateHelp,
		Example: `  mqcluster user passwd dev1
  mqcluster user passwd dev1 --generate-password
  pass show mqtt/dev1 | mqcluster user passwd dev1 --stdin`,
		Args: checkUserNameArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if generate {
				if err := cli.Exclusive(cmd, false, generateFlag, "password-file", "stdin"); err != nil {
					return err
				}
				return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return setGeneratedPassword(ctx, r, c, args[0]) })
			}
			secret, err := password.ReadNew(r.Console)
			if err != nil {
				return err
			}
			defer clear(secret)
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				change, err := changePassword(ctx, r, c, api.UserSet{Name: args[0], Password: secret})
				return r.ShowChange(change, err, "the password of user "+args[0]+" is changed")
			})
		},
	}
	password.AddFlags(cmd)
	cmd.Flags().BoolVar(&generate, generateFlag, false, generateUsage)
	return cmd
}

// externalBackendOf returns the LDAP or HTTP backend that owns a user, or "" if none does or on error.
func externalBackendOf(ctx context.Context, c *api.Client, name string) string {
	u, err := c.ShowUser(ctx, name)
	if err != nil || u.Origin == nil || !(auth.User{Source: u.Origin.Source}).Borrowed() {
		return ""
	}
	return u.Origin.Source
}

func setUser(cmd *cobra.Command, r *cli.Remote, request api.UserSet, done string) error {
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		change, err := c.SetUser(ctx, request)
		return r.ShowChange(change, err, done)
	})
}

func userListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the users",
		Long:    "Lists all users with their roles.",
		Example: "  mqcluster user list -o json",
		RunE:    func(cmd *cobra.Command, _ []string) error { return showUsers(cmd, r, "") },
	}
}

func userShowCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "show NAME",
		Short:   "Show one user",
		Long:    "Shows one user with its roles.",
		Example: "  mqcluster user show dev1",
		RunE: func(cmd *cobra.Command, args []string) error {
			if args[0] == "" {
				return cli.Usagef("the user name is empty: see mqcluster user list")
			}
			return showUsers(cmd, r, args[0])
		},
	}
}

// fetchUsers returns the user with a name, or all users for the empty name.
func fetchUsers(ctx context.Context, c *api.Client, name string) ([]api.User, error) {
	if name == "" {
		return c.FindUsers(ctx, api.UserQuery{})
	}
	u, err := c.ShowUser(ctx, name)
	return []api.User{u.User}, err
}

func showUsers(cmd *cobra.Command, r *cli.Remote, name string) error {
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		users, err := fetchUsers(ctx, c, name)
		if len(users) == 1 && !users[0].LastConnect.IsZero() && !r.JSON() {
			defer fmt.Fprintf(r.Out, "\nLast connected at %s.\n", r.TimeText(users[0].LastConnect))
		}
		if name != "" && len(users) == 1 && users[0].Origin != nil && !r.JSON() {
			o := users[0].Origin
			if o.Refusal != "" {
				defer fmt.Fprintf(r.Out, "The backend refuses this user: %s\n", cli.Printable(o.Refusal))
			}
			defer fmt.Fprintf(r.Out, "\nFrom %s, as of %s, with roles %q and rules %q.\n", o.Source, r.TimeText(o.CheckedAt), o.Roles, o.Rules)
		}
		header := "NAME STATE PASSWORD ROLES"
		if slices.ContainsFunc(users, func(u api.User) bool { return u.Description != "" }) {
			header += " EXPIRES DESCRIPTION"
		} else if slices.ContainsFunc(users, func(u api.User) bool { return !u.Expires.IsZero() }) {
			header += " EXPIRES"
		}
		return cli.ListWithTenants(&r.Output, users, err, header, tenantOfUser, func(u api.User) []any {
			return append(userRow(u), r.TimeText(u.Expires), u.Description)[:len(strings.Fields(header))]
		})
	})
}

func tenantOfUser(u api.User) string { return u.Tenant }

func userRow(u api.User) []any {
	state, password := "enabled", "yes"
	switch {
	case u.Disabled:
		state = "disabled"
	case auth.User{Expires: u.Expires}.Expired(time.Now()):
		state = "expired"
	case u.Origin != nil && u.Origin.Refusal != "":
		state = "refused"
	}
	if !u.HasPassword {
		password = "no"
	}
	if o := u.Origin; o != nil {
		if u.Roles = append(u.Roles, o.Roles...); u.HasPassword {
			password = o.Source
		}
	}
	return []any{u.Name, state, password, strings.Join(u.Roles, ",")}
}

func userDisableCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "disable NAME",
		Short:   "Disable a user and disconnect its clients",
		Long:    "Disables a user. Its clients are disconnected on every node before the command returns.\nIts sessions are kept.",
		Example: "  mqcluster user disable dev1",
		RunE: func(cmd *cobra.Command, args []string) error {
			return setUser(cmd, r, api.UserSet{Name: args[0], Disabled: new(true)}, "user "+args[0]+" is disabled")
		},
	}
}

func userEnableCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "enable NAME",
		Short:   "Enable a disabled user",
		Long:    "Enables a user that was disabled.",
		Example: "  mqcluster user enable dev1",
		RunE: func(cmd *cobra.Command, args []string) error {
			return setUser(cmd, r, api.UserSet{Name: args[0], Disabled: new(false)}, "user "+args[0]+" is enabled")
		},
	}
}

func userRolesCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "roles NAME [ROLE...]",
		Short:   "Replace the roles of a user",
		Long:    "Replaces the roles of a user with the given roles. If none are given, all roles are removed.",
		Example: "  mqcluster user roles dev1 sensors heating\n  mqcluster user roles dev1",
		RunE: func(cmd *cobra.Command, args []string) error {
			roles := splitRoles(args[1:])
			return setUser(cmd, r, api.UserSet{Name: args[0], Roles: &roles}, "the roles of user "+args[0]+" are set")
		},
	}
}

func userDescribeCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "describe NAME TEXT",
		Short: "Say what and where a user's device is",
		Long: `Sets the description of a user, in at most 200 characters. Alarms quote it, and the lists
of users and devices can be searched for it. An empty TEXT removes it.`,
		Example: "  mqcluster user describe meter17 'water meter, building 3, basement'",
		RunE: func(cmd *cobra.Command, args []string) error {
			return setUser(cmd, r, api.UserSet{Name: args[0], Description: &args[1]}, "the description of user "+args[0]+" is set")
		},
	}
}

func userRemoveCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "rm NAME",
		Aliases: []string{"remove"},
		Short:   "Remove a user",
		Long: `Removes a user, disconnects its clients and revokes its certificates. Its ACL rules and
persistent sessions are kept, and a later user with the same name inherits them. To
remove them, run mqcluster acl set user:NAME --clear and mqcluster session end.

A user from a directory or authentication service is recreated at its next login, so
disable it instead. Do the same if a listener has allow_unknown_users and the user's
certificate is from your own CA.`,
		Example: "  mqcluster user rm dev1",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			from := externalBackendOf(ctx, c, args[0])
			change, err := c.RemoveUser(ctx, args[0])
			if err == nil && !change.NotFound && from != "" {
				fmt.Fprintf(r.Err, "warning: the user comes from %s and will be recreated at its next login. To block it, disable it in that backend, or add it to the cluster and disable it.\n", from)
			}
			done := "user " + args[0] + " is removed; its ACL rules and sessions are kept, and any certificates that the cluster issued for it are revoked"
			return r.ShowChange(change, err, done, "there is no user "+args[0]+": nothing to do")
		}),
	}
}

func userExpireCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "expire NAME WHEN",
		Short: "Set when a user's access expires",
		Long: `Sets when a user's access expires. At that time its clients are disconnected, and it
can no longer log in by any method. WHEN is a duration from now, a date (meaning the end
of that day in --time-zone, or on this machine), a time such as '2027-03-31 17:00', or never.`,
		Example: `  mqcluster user expire contractor 7d
  mqcluster user expire contractor 2027-03-31
  mqcluster user expire contractor never`,
		RunE: func(cmd *cobra.Command, args []string) error {
			at, err := parseExpiry(args[1], time.Now().In(r.InputZone()))
			if err != nil {
				return err
			}
			return setUser(cmd, r, api.UserSet{Name: args[0], Expires: formatExpiry(at)}, "user "+args[0]+" "+expiryText(r, at))
		},
	}
}

// parseExpiry parses a duration from now, a date in now's time zone, a time, or "never" (the zero time).
func parseExpiry(text string, now time.Time) (time.Time, error) {
	// A bare 0 could mean now or never.
	if d, err := units.ParseDuration(text); err == nil && d > 0 {
		return now.Add(d), nil
	}
	at, err := auth.ParseExpiry(text, now.Location())
	if err != nil && strings.Contains(text, ":") { // a local time
		local, localErr := moment.ParseIn(text, now, now.Location())
		if localErr == nil {
			at, err = auth.ParseExpiry(local.Format(time.RFC3339Nano), now.Location())
		} else if !errors.Is(localErr, moment.ErrSyntax) {
			return at, cli.Usagef("%w", localErr)
		}
	}
	if err != nil {
		return at, cli.Usagef("%w, or a duration such as 7d", err)
	}
	return at, nil
}

// formatExpiry formats an expiry time for the API: as RFC 3339, or "never" for the zero time.
func formatExpiry(at time.Time) string {
	if at.IsZero() {
		return "never"
	}
	return at.UTC().Format(time.RFC3339Nano)
}

// limitFlag binds a flag of user limits to one field of a user's quota.
type limitFlag struct {
	value       *int
	name, usage string
}

func limitFlags(q *api.Quota) []limitFlag {
	return []limitFlag{
		{&q.MessageRate, "message-rate", "maximum messages per second read from the user's clients"},
		{&q.ByteRate, "byte-rate", "maximum message bytes per second read from the user's clients, such as 1MiB"},
		{&q.Connections, "connections", "maximum number of connections"},
		{&q.Subscriptions, "subscriptions", "maximum subscriptions per session"},
		{&q.PacketSize, "packet-size", "maximum packet size, such as 64KiB"},
		{&q.Inflight, "inflight", "maximum unacknowledged QoS 1 and 2 messages in each direction"},
		{&q.TopicLevels, "topic-levels", "maximum levels in a topic or filter"},
	}
}

func userLimitsCommand(r *cli.Remote) *cobra.Command {
	var q api.Quota
	cmd := &cobra.Command{
		Use:   "limits NAME",
		Short: "Set resource limits for a user's clients",
		Long: `Sets the given limits for a user and removes all of its other limits. With no flags, the
user has no limits of its own. Each limit overrides the node's limit (see limits in
mqcluster config keys), whether it is lower or higher.

Messages that exceed a rate limit are not lost: the node reads from the client more
slowly. The rate and connection limits are shared by all of the user's clients on one
node; the other limits apply to each client. Changes to the packet size and in-flight
limits take effect at the next connection.`,
		Example: "  mqcluster user limits dev1 --message-rate 50 --subscriptions 10 --topic-levels 6\n  mqcluster user limits dev1",
	}
	cmd.RunE = r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
		before, _ := c.ShowUser(ctx, args[0]) // This is only for the warning. SetUser reports any error.
		change, err := c.SetUser(ctx, api.UserSet{Name: args[0], Quota: &q})
		if gone := omittedLimitFlags(before.Quota, cmd.Flags().Changed); gone != "" {
			change.Warnings = append(change.Warnings, "limits that were not specified have been removed: "+gone+". To keep them, repeat the command with these flags too")
		}
		return r.ShowChange(change, err, "the limits of user "+args[0]+" are set")
	})
	for _, l := range limitFlags(&q) {
		if l.value == &q.ByteRate || l.value == &q.PacketSize {
			cmd.Flags().Var(cli.IntSizeFlag(l.value), l.name, l.usage)
		} else {
			cmd.Flags().IntVar(l.value, l.name, 0, l.usage)
		}
	}
	return cmd
}

// omittedLimitFlags formats, as flags, the limits that q has but the command line does not set.
func omittedLimitFlags(q api.Quota, isSet func(flag string) bool) string {
	var flags []string
	for _, l := range limitFlags(&q) {
		if *l.value != 0 && !isSet(l.name) {
			flags = append(flags, fmt.Sprintf("--%s %d", l.name, *l.value))
		}
	}
	return strings.Join(flags, " ")
}
