package access

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func AclCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("acl", "Manage publish and subscribe permissions (ACLs)",
		`ACL rules belong to a subject: user:NAME, role:NAME, anonymous (clients without a
user name) or * (all clients). A rule has the form

  allow|deny publish|subscribe|both|receive|request FILTER
  allow|deny join GROUP

In the filter, %u is replaced by the user name and %c by the client ID. %{cert.cn},
%{cert.o}, %{cert.ou} and %{cert.san.dns} are replaced by that field of the client's
certificate: its last common name, or the first value of another field.
A rule matches nothing if the value is missing or contains
/, + or #. %{user} and %{client} work like %u and %c, but also accept values with /.

The first matching rule decides. Rules are checked in this order: the user's own, those
in its JWT, those of the roles that you gave it, the rules and then the roles from its
authentication backend, the roles in its JWT, and finally the rules of *.
Anything that no rule allows is denied, except that a client may join the GROUP of
$share/GROUP/FILTER unless a join rule denies it. In such a rule, # stands for all groups.

A subscribe rule controls both the subscription and the delivery of its messages;
request controls SUBSCRIBE only, and receive controls delivery only. Roles are called
groups in some other brokers. A user can have up to 1,000 roles, and their order
determines their priority.`,
		"  mqcluster acl add user:dev1 'allow publish sensors/%c/#'\n  mqcluster acl explain dev1 publish sensors/dev1/t --client dev1",
		aclAddCommand, aclRemoveCommand, aclSetCommand, aclGetCommand, aclExplainCommand, aclTestCommand, aclHistoryCommand, aclDiffCommand, aclRollbackCommand)
}

func aclSetCommand(r *cli.Remote) *cobra.Command {
	var file string
	var none bool
	cmd := &cobra.Command{
		Use:   "set SUBJECT [RULE...]",
		Short: "Replace the rules of a subject",
		Long: `Replaces all rules of a subject. Give the new rules as arguments, one rule per
argument, or in a file, one rule per line. In a file, lines that begin with # are
comments. The change takes effect immediately on every node, including for connected
clients. To change only one rule, use acl add or acl remove.

The command warns about rules that can never match, about placeholders from other
brokers such as ${username}, which mqcluster treats as plain text, and about
deny subscribe #. The rules are set despite these warnings.`,
		Example: `  mqcluster acl set user:dev1 'allow publish sensors/%c/#'
  mqcluster acl set role:sensors --file rules.acl
  mqcluster acl get role:sensors | mqcluster acl set role:test --file -
  mqcluster acl set user:dev1 --clear`,
		RunE: func(cmd *cobra.Command, args []string) error {
			rules := args[1:]
			switch {
			case file != "" && len(rules) > 0, none && (file != "" || len(rules) > 0):
				return cli.Usagef("rule arguments, --file and --clear are mutually exclusive: use only one of them")
			case file != "":
				var err error
				if rules, err = r.ReadLines(file); err != nil {
					return fmt.Errorf("cannot read the rules: %w", err)
				}
			}
			if len(rules) == 0 && !none {
				return cli.Usagef("no rules were given: specify at least one, or use --clear to remove all rules")
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				change, err := c.SetAcl(ctx, api.Acl{Subject: args[0], Rules: rules})
				if none {
					return r.ShowChange(change, err, args[0]+" has 0 rules", args[0]+" has no rules: nothing to do")
				}
				return r.ShowChange(change, err, fmt.Sprintf("%s has %d rules", args[0], len(rules)))
			})
		},
	}
	cmd.Flags().StringVar(&file, "file", "", "file with one rule per line, or - for standard input")
	cmd.Flags().BoolVar(&none, "clear", false, "remove all rules of the subject")
	return cmd
}

// fetchACLs returns the rules of a subject, or those of all subjects for the empty one.
func fetchACLs(ctx context.Context, c *api.Client, subject string) ([]api.Acl, error) {
	if subject == "" {
		return c.ListAcls(ctx)
	}
	acl, err := c.AclOf(ctx, subject)
	return []api.Acl{acl}, err
}

func aclGetCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "get [SUBJECT]",
		Short: "Show the rules of one subject or of all subjects",
		Long: `Shows ACL rules. If a subject is given, its rules are printed one per line, in the
format that acl set --file reads.`,
		Example: "  mqcluster acl get\n  mqcluster acl get role:sensors",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			subject := cli.OptionalArg(args)
			acls, err := fetchACLs(ctx, c, subject)
			return r.Show(acls, err, func() {
				t := r.Table("SUBJECT RULE")
				for _, acl := range acls {
					for _, rule := range acl.Rules {
						if subject == "" {
							t.Row(acl.Subject, rule)
						} else {
							fmt.Fprintln(r.Out, cli.Printable(rule))
						}
					}
				}
				if subject == "" {
					t.Flush()
				}
			})
		}),
	}
}

func aclExplainCommand(r *cli.Remote) *cobra.Command {
	var client, cert string
	cmd := &cobra.Command{
		Use:   "explain USER publish|subscribe|request|receive|join TOPIC",
		Short: "Check whether a user has a permission, and show the deciding rule",
		Long: `Checks whether a user, connected with a given client ID, may publish to a topic, subscribe
to a filter or join a group. Shows the rule that decides, and the first later rule that would
have given the opposite result. Use '' as USER for an anonymous client.

A subscription has two halves: request (the SUBSCRIBE is accepted) and receive (messages
are delivered). subscribe checks both. A filter of which only some topics are delivered
is "allowed in part".`,
		Example: `  mqcluster acl explain dev1 publish sensors/dev1/t --client dev1
  mqcluster acl explain dev1 publish plant/7/t --client dev1 --cert dev1.pem
  mqcluster acl explain dev1 subscribe 'sensors/#' -o json`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if action, err := auth.ParseAction(args[1]); err != nil || action == auth.Both {
				return cli.Usagef("unknown action %q: use publish, subscribe, request, receive or join", args[1])
			}
			question := api.AclQuestion{User: args[0], Client: client, Action: args[1], Topic: args[2]}
			if cert != "" {
				var err error
				if question.Cert, err = readCertNames(cert); err != nil {
					return err
				}
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				answer, err := c.ExplainAcl(ctx, question)
				return r.Show(answer, err, func() {
					verdict := map[bool]string{true: "allowed", false: "denied"}[answer.Allowed]
					if answer.Partial {
						verdict = "allowed in part"
					}
					switch {
					case answer.Reason != "":
						fmt.Fprintf(r.Out, "%s: %s\n", verdict, cli.Printable(answer.Reason))
					case answer.Rule != "":
						fmt.Fprintf(r.Out, "%s by the rule of %s: %s\n", verdict, cli.Printable(answer.Subject), cli.Printable(answer.Rule))
					default:
						fmt.Fprintf(r.Out, "%s: no rule matches\n", verdict)
					}
					if answer.Warning != "" {
						r.Warn(answer.Warning)
					}
				})
			})
		},
	}
	cmd.Flags().StringVar(&client, "client", "", "client ID, for rules with %c")
	cmd.Flags().StringVar(&cert, "cert", "", "PEM file of the client's certificate, for rules with %{cert.…}")
	return cmd
}
