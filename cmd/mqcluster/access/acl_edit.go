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
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

func aclAddCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "add SUBJECT RULE",
		Short: "Add one rule to a subject",
		Long: `Adds one rule, and keeps the subject's other rules, even if somebody else changes them at
the same time. It warns as acl set does.

The first matching rule decides. The new rule goes last, unless a rule of the subject
would override it, as deny both # overrides every allow rule: then it goes before that
rule. Narrower rules stay ahead of it as exceptions. If two rules share only some of
their topics, the deny rule goes first. A deny rule also goes before a broader one. The
command says where the rule went, and warns of rules that still take precedence. To
choose another order, use acl set.`,
		Example: `  mqcluster acl add role:sensors 'allow publish sensors/%c/#'
  mqcluster acl add user:contractor 'deny subscribe building1/#'`,
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			e, err := editRules(ctx, r, c, args[0], args[1], func(rules []auth.Rule, rule auth.Rule) []auth.Rule {
				rules, _ = placeRule(rules, rule)
				return rules
			})
			if err != nil {
				return err
			}
			at := slices.Index(e.after, e.rule)
			done := fmt.Sprintf("%s now has %q as rule %d of %d", e.Subject, e.rule, at+1, len(e.after))
			if !e.Changed {
				done = fmt.Sprintf("%s already has %q as rule %d of %d: nothing to do", e.Subject, e.rule, at+1, len(e.after))
			} else if at+1 < len(e.after) && contradicts(e.rule, e.after[at+1]) {
				done += fmt.Sprintf(", before %q, which would override it", e.after[at+1])
			}
			if i := firstContradiction(e.after[:at], e.rule); i >= 0 {
				e.Warn(fmt.Errorf("rule %d, %q, comes first and still decides for the topics that it matches", i+1, e.after[i]))
			}
			e.Warn(otherSubjectWarnings(ctx, c, e.Subject, e.rule)...)
			return r.ShowChangeAs(e, e.Change, nil, done)
		}),
	}
}

func aclRemoveCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "remove SUBJECT RULE",
		Short: "Remove one rule from a subject",
		Long: `Removes one rule, and keeps the subject's other rules, even if somebody else changes them
at the same time. If the subject has no such rule, the command lists the rules that it
has, and succeeds. To remove all rules, use acl set --clear.`,
		Example: "  mqcluster acl remove role:sensors 'allow publish sensors/%c/#'",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, args []string) error {
			e, err := editRules(ctx, r, c, args[0], args[1], withoutRule)
			switch {
			case err != nil:
				return err
			case e.Changed:
				return r.ShowChangeAs(e, e.Change, nil, fmt.Sprintf("%s no longer has %q; rules left: %d", e.Subject, e.rule, len(e.after)))
			}
			e.NotFound = true
			return r.Show(e, nil, func() {
				if len(e.Rules) == 0 {
					fmt.Fprintf(r.Out, "%s has no rules: nothing to do\n", cli.Printable(e.Subject))
					return
				}
				fmt.Fprintf(r.Out, "%s has no rule %q: nothing to do. Its rules are:\n", cli.Printable(e.Subject), e.rule)
				for _, rule := range e.Rules {
					fmt.Fprintln(r.Out, " ", cli.Printable(rule))
				}
			})
		}),
	}
}

// ruleEdit is the outcome of acl add or acl remove, and what they print with -o json.
type ruleEdit struct {
	api.Change
	Changed bool     `json:"changed"`
	Subject string   `json:"subject"`
	Rules   []string `json:"rules"` // after the edit

	rule  auth.Rule
	after []auth.Rule
}

// ruleEditor returns a subject's rules with one rule added or removed. It does not modify rules.
type ruleEditor func(rules []auth.Rule, rule auth.Rule) []auth.Rule

// editRules changes the rules of a subject with a conditional edit. It starts again if somebody else was faster.
func editRules(ctx context.Context, r *cli.Remote, c *api.Client, subject, rule string, edit ruleEditor) (ruleEdit, error) {
	const maxAttempts = 20
	pause := backoff.Policy{First: 20 * time.Millisecond, Max: 500 * time.Millisecond, Jitter: true}
	given, err := api.Acl{Subject: subject, Rules: []string{rule}}.Parse()
	if err != nil {
		return ruleEdit{}, err
	}
	for attempt := 1; ; attempt++ {
		e, err := tryEditRules(ctx, r, c, subject, given.Rules[0], edit)
		conflict := err != nil && slices.Contains([]fault.Code{fault.EditConflict, fault.ACLExists}, fault.From(err).Code)
		if !conflict || attempt == maxAttempts || !pause.Wait(ctx, attempt-1) {
			return e, err
		}
	}
}

func tryEditRules(ctx context.Context, r *cli.Remote, c *api.Client, subject string, rule auth.Rule, edit ruleEditor) (ruleEdit, error) {
	e := ruleEdit{Change: api.Change{NotApplied: []string{}}, Subject: subject, Rules: []string{}, rule: rule}
	current, err := cli.CallPaced(ctx, r, c.AclOf, subject)
	if err != nil && !errors.Is(err, fault.ErrNotFound) {
		return e, err
	}
	current.Subject = subject
	before, err := current.Parse()
	if err != nil {
		return e, fmt.Errorf("%s has a rule that is no longer valid, so replace its rules with mqcluster acl set: %w", subject, err)
	}
	e.after = edit(before.Rules, rule)
	for _, rule := range e.after {
		e.Rules = append(e.Rules, rule.String())
	}
	if e.Changed = !slices.Equal(before.Rules, e.after); e.Changed {
		e.Change, err = cli.CallPaced(ctx, r, c.EditAcl, api.AclEdit{Subject: subject, Before: current.Rules, After: e.Rules})
	} else if r.Stale() {
		err = errors.New("nothing was changed, because this node may not know the current rules: try again, or use another node")
	}
	return e, err
}

func firstContradiction(rules []auth.Rule, rule auth.Rule) int {
	return slices.IndexFunc(rules, func(other auth.Rule) bool { return contradicts(rule, other) })
}

// otherSubjectWarnings warns if subjects that are checked earlier contradict a rule of * or of a role.
func otherSubjectWarnings(ctx context.Context, c *api.Client, subject string, rule auth.Rule) []error {
	role, ofRole := strings.CutPrefix(subject, auth.RoleSubject(""))
	if !ofRole && subject != auth.Everyone {
		return nil
	}
	acls, _ := c.ListAcls(ctx) // The rule is stored, so an error only costs the warning.
	earlier := map[string]bool{}
	if ofRole {
		users, _ := c.FindUsers(ctx, api.UserQuery{})
		for _, u := range users {
			if at := slices.Index(u.Roles, role); at >= 0 && u.Tenant == c.Tenant {
				earlier[auth.UserSubject(u.Name)] = true
				for _, other := range u.Roles[:at] {
					earlier[auth.RoleSubject(other)] = true
				}
			}
		}
	}
	var found []string
	for _, acl := range acls {
		if tenant, _ := tenancy.SplitSubject(acl.Subject); tenant != "" || acl.Subject == subject || ofRole && !earlier[acl.Subject] {
			continue
		}
		parsed, _ := acl.Parse() // It returns the rules before any invalid one.
		if i := firstContradiction(parsed.Rules, rule); i >= 0 {
			found = append(found, fmt.Sprintf("%q of %s", parsed.Rules[i], acl.Subject))
		}
	}
	if len(found) == 0 {
		return nil
	}
	if len(found) > 1 {
		found[0] += fmt.Sprintf(", and rules of other subjects (%d)", len(found)-1)
	}
	return []error{fmt.Errorf("some clients have rules that are checked earlier and override this one: %s; see mqcluster acl explain", found[0])}
}
