package access

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// ACLKind defines how the ACL of a subject is read from a file, compared, stored and exported.
var ACLKind = &resource.Kind[[]auth.Rule]{
	Section: manifest.Section[[]auth.Rule]{
		Kind: fsm.KindACL, Key: "acls", CheckName: auth.ValidSubject, Read: readRules, AdjustSchema: adjustACLSchema,
		Help: "ACL rules by subject: user:NAME, role:NAME, anonymous or *. The first matching rule decides.",
		ExportValue: func(value any) any {
			if rule, is := value.(auth.Rule); is {
				return rule.String()
			}
			return value
		},
	},
	Names: func(now fsm.Objects) []string {
		subjects := slices.Collect(maps.Keys(now.ACLs))
		if now.ACLs[auth.Everyone] == nil { // A new cluster has rules for it, which an export must remove.
			return append(subjects, auth.Everyone)
		}
		return subjects
	},
	Get: func(now fsm.Objects, subject string) (*[]auth.Rule, error) {
		acl, _ := now.Policy.ACL(subject)
		return &acl.Rules, nil
	},
	Put: func(subject string, rules *[]auth.Rule) *logpb.Item {
		return ACLItem(auth.ACL{Subject: subject, Rules: *rules})
	},
	Remove:   func(subject string) *logpb.Item { return ACLItem(auth.ACL{Subject: subject}) },
	NotFound: fault.ACLNotFound,
	Automatic: func(now fsm.Objects, subject string) bool {
		acl, _ := now.Policy.ACL(subject)
		return IsDefaultACL(acl)
	},
	Review: reviewACL,
	// CheckAll warns of changes that are valid, but likely to leave a deny rule without effect.
	CheckAll: func(_ context.Context, p *resource.Plan) {
		rules, used := rulesAfter(p), SubjectsAfter(p)
		p.Warnings = slices.Concat(p.Warnings,
			limitWarnings(lostDenyRuleWarnings(p, rules, used)), limitWarnings(typoWarnings(p, rules, used)))
	},
}

func readRules(r *manifest.Reader, entry manifest.Pair, what string) (rules []auth.Rule) {
	for _, n := range r.List(entry.Value, what) {
		text, ok := r.Line(n, "the rule")
		switch rule, err := auth.ParseRule(text); {
		case !ok:
		case err == nil:
			rules = append(rules, rule)
		case n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle) == 0 && len(strings.Fields(text)) == 2:
			r.Fail(n.Line, fault.RuleCutByComment.New(err))
		default:
			r.Fail(n.Line, err)
		}
	}
	return rules
}

func adjustACLSchema(t reflect.Type, s manifest.Object) manifest.Object {
	if t == reflect.TypeFor[auth.Rule]() {
		return manifest.Object{"type": "string", "pattern": `^\s*(allow|deny)\s+(publish|subscribe|both|receive|request|join)\s+\S`}
	}
	if t.Kind() == reflect.Map {
		s["propertyNames"] = manifest.Object{"pattern": `^(user:.+|role:.+|anonymous|\*)$`}
	}
	return s
}

// reviewACL adds the differing rules to the planned change c, and warnings to p. next is nil for a removal.
func reviewACL(p *resource.Plan, c *resource.Change, next *[]auth.Rule) error {
	was, _ := p.Now.Policy.ACL(c.Name)
	acl := auth.ACL{Subject: c.Name, Rules: *cmp.Or(next, new([]auth.Rule))}
	c.Details, c.Removes, c.Preset = ruleDifferences(was.Rules, acl.Rules), len(acl.Rules) == 0, IsDefaultACL(was)
	if len(c.Items) > 0 && len(p.Warnings) < MaxACLWarnings {
		for _, warning := range ACLWarnings(acl) {
			p.Warn(c.Line, fault.AtKey.New(c.Name, warning))
		}
	}
	return nil
}

// IsDefaultACL reports whether a is the ACL for all clients that a new cluster or a new tenant starts with.
func IsDefaultACL(a auth.ACL) bool {
	if tenant, subject := tenancy.SplitSubject(a.Subject); tenant != "" {
		return subject == auth.Everyone && slices.Equal(a.Rules, fsm.DefaultTenantRules())
	}
	return a.Subject == auth.Everyone && slices.Equal(a.Rules, bootstrap.DefaultRules())
}

// maxShownRules bounds the added rules that are shown for one object, and as many removed ones.
const maxShownRules = 50

// ruleDifferences lists the rules from the first to the last that differs, so that a new order shows too.
func ruleDifferences(was, is []auth.Rule) (all []string) {
	for len(was) > 0 && len(is) > 0 && was[0] == is[0] {
		was, is = was[1:], is[1:]
	}
	for len(was) > 0 && len(is) > 0 && was[len(was)-1] == is[len(is)-1] {
		was, is = was[:len(was)-1], is[:len(is)-1]
	}
	for side, rules := range [][]auth.Rule{was, is} {
		sign := []string{"- ", "+ "}[side]
		for _, r := range rules[:min(len(rules), maxShownRules)] {
			all = append(all, sign+auth.Shorten(r.String(), manifest.MaxDetail))
		}
		if len(rules) > maxShownRules {
			all = append(all, fmt.Sprintf("%s%d more rules", sign, len(rules)-maxShownRules))
		}
	}
	return all
}

func limitWarnings(all []error) []error {
	if len(all) > MaxACLWarnings {
		return append(all[:MaxACLWarnings], fault.WarningsOmitted.New(len(all)-MaxACLWarnings))
	}
	return all
}

// rulesAfter returns the rules of each subject once the file is applied.
func rulesAfter(p *resource.Plan) map[string][]auth.Rule {
	rules := map[string][]auth.Rule{}
	for subject := range p.Now.ACLs {
		if acl, _ := p.Now.Policy.ACL(subject); !p.Prunes(fsm.KindACL, subject) {
			rules[subject] = acl.Rules
		}
	}
	for _, e := range manifest.Entries[[]auth.Rule](p.File, fsm.KindACL) {
		rules[e.Name] = e.Value
	}
	return rules
}

// SubjectsAfter returns the ACL subjects in use once the file is applied: *, anonymous, users and roles.
func SubjectsAfter(p *resource.Plan) map[string]bool {
	used, replaced := map[string]bool{auth.Everyone: true, auth.Anonymous: true}, map[string]bool{}
	add := func(tenant, name string, roles []string) {
		used[tenancy.Subject(tenant, auth.Everyone)] = true
		used[tenancy.Subject(tenant, auth.UserSubject(name))] = true
		for _, role := range roles {
			used[tenancy.Subject(tenant, auth.RoleSubject(role))] = true
		}
	}
	for _, e := range manifest.Entries[User](p.File, fsm.KindUser) {
		replaced[e.Name] = true
		add(e.Value.Tenant, e.Name, e.Value.Roles)
	}
	roles := p.Now.Policy.Roles()
	for u := range p.Now.Policy.EachUser {
		if !replaced[u.Name] && !p.Prunes(fsm.KindUser, u.Name) {
			add(u.Tenant, u.Name, roles.Of(u))
		}
	}
	return used
}

func lostDenyRuleWarnings(p *resource.Plan, rules map[string][]auth.Rule, used map[string]bool) (all []error) {
	subjects := slices.Clone(p.Pruned[fsm.KindACL])
	for _, e := range manifest.Entries[[]auth.Rule](p.File, fsm.KindACL) {
		subjects = append(subjects, e.Name)
	}
	for _, subject := range subjects {
		// Clients that log in without a stored user can have any name and any role.
		was, _ := p.Now.Policy.ACL(subject)
		if !used[subject] && !p.ExternalLogins || IsDefaultACL(was) || slices.Equal(was.Rules, rules[subject]) {
			continue
		}
		stays := map[auth.Rule]bool{}
		for _, r := range rules[subject] {
			stays[r] = true
		}
		var lost []string
		for _, r := range was.Rules {
			if !r.Allow && !stays[r] {
				lost = append(lost, fmt.Sprintf("%.80q", r))
			}
		}
		if len(lost) > 0 {
			all = append(all, fault.DenyRulesLost.New(subject, resource.SummarizeNames(lost)))
		}
	}
	return all
}

func typoWarnings(p *resource.Plan, rules map[string][]auth.Rule, used map[string]bool) (all []error) {
	warn := func(line int, warning error) { all = append(all, fault.AtLine.New(line, warning)) }
	padded := func(name string) bool { return strings.TrimSpace(name) != name }
	for _, e := range manifest.Entries[[]auth.Rule](p.File, fsm.KindACL) {
		switch _, name, _ := strings.Cut(e.Name, ":"); {
		case padded(name):
			warn(e.Line, fault.NamePadded.New("the name in subject", e.Name))
		case len(e.Value) > 0 && !used[e.Name] && strings.HasSuffix(e.Name, auth.UserSubject(name)):
			warn(e.Line, fault.FileUserUnknown.New(name))
		}
	}
	seen := map[string]bool{}
	for _, e := range manifest.Entries[User](p.File, fsm.KindUser) {
		if padded(e.Name) {
			warn(e.Line, fault.NamePadded.New("user", e.Name))
		}
		for _, role := range e.Value.Roles {
			subject := tenancy.Subject(e.Value.Tenant, auth.RoleSubject(role))
			switch {
			case seen[subject]:
			case padded(role):
				warn(e.Line, fault.NamePadded.New("role", role))
			case len(rules[subject]) == 0 && api.UserRole([]string{role}) == "":
				warn(e.Line, fault.FileRoleWithoutRules.New(role))
			}
			seen[subject] = true
		}
	}
	return all
}
