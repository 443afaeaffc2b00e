package tenants

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/access"
)

// restrictions are the park's deny rules, bans and strategies that name the topics, client IDs and groups of the users
// that are moved. A move changes those names, so it first copies the restrictions to the new ones.
type restrictions struct {
	usedFilters *topics.FilterSet // what the rules allow the users
	// edits has, by stored subject, the function that adds the copies to its rules.
	edits    map[string]ruleEdit
	commands []*logpb.Item
	// These describe the copies, and the strategies that are not copied.
	rules, bans, strategies, unusedStrategies []string
}

// ruleEdit returns the rules of a subject with the copies that they lack, and those copies.
type ruleEdit func(rules []auth.Rule) (all, added []auth.Rule)

// planRestrictions finds what has to be copied, and refuses the move if something cannot be.
func (m *move) planRestrictions() error {
	if len(m.command.Users) == 0 {
		return nil
	}
	now := m.Store.Objects()
	m.planStrategies(now)
	m.restrictions.edits = map[string]ruleEdit{}
	if err := cmp.Or(m.planBans(), m.planJoinRules(now)); err != nil || len(reachingRules(now.Policy, m.tenant.Namespace)) == 0 {
		return err
	}
	return m.planDenyRules(now)
}

func (m *move) planDenyRules(now fsm.Objects) error {
	used, moved := map[string]bool{}, map[string]bool{}
	for u, policy := range m.eachClient(now.Policy) {
		moved[auth.UserSubject(u.Name)] = true
		for r := range policy.AppliedRules(auth.Who{User: u.Name, ClientID: anyClient}) {
			if r.Allow && r.Action != auth.Join {
				used[widestFilter(r.Rule)] = true
			}
		}
	}
	m.restrictions.usedFilters = topics.NewFilterSet(slices.Collect(maps.Keys(used)))
	for _, subject := range slices.Sorted(now.Policy.Within("").EachSubject) {
		if moved[subject] {
			continue
		}
		if err := m.planEdit(now, subject, m.withDenyCopies); err != nil {
			return err
		}
	}
	return nil
}

// planJoinRules appends the park's join rules to those of the users' subjects that are not copied whole. Unlike topics,
// groups are open to all if no rule matches.
func (m *move) planJoinRules(now fsm.Objects) error {
	subjects := map[string]bool{auth.Everyone: true}
	for _, name := range m.command.Users {
		for _, subject := range m.subjectsOf(m.users[name]) {
			_, isCopied := slices.BinarySearch(m.command.Subjects, subject)
			subjects[subject] = !isCopied
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(subjects)) {
		acl, _ := now.Policy.ACL(subject)
		joins := slices.DeleteFunc(slices.Clone(acl.Rules), func(r auth.Rule) bool { return r.Action != auth.Join })
		if !subjects[subject] || !slices.ContainsFunc(joins, func(r auth.Rule) bool { return !r.Allow }) {
			continue
		}
		err := m.planEdit(now, tenancy.Subject(m.Name, subject), func(rules []auth.Rule) (all, added []auth.Rule) {
			added = slices.DeleteFunc(slices.Clone(joins), func(r auth.Rule) bool { return slices.Contains(rules, r) })
			return slices.Concat(rules, added), added
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// planEdit notes an edit if it adds anything. It refuses one that the next mqcluster apply would undo.
func (m *move) planEdit(now fsm.Objects, subject string, edit ruleEdit) error {
	acl, _ := now.Policy.ACL(subject)
	_, added := edit(acl.Rules)
	for _, r := range added {
		if owner := now.Owners[fsm.Object{Kind: fsm.KindACL, Name: subject}]; owner != "" {
			return fault.Errorf(fault.Conflict, "the move would lift a deny rule: add %q to the rules of %s in the file of %s, and apply it first",
				r.String(), subject, owner)
		}
		if err := r.Validate(); err != nil {
			return fault.Errorf(fault.Conflict, "the move would lift a deny rule of %s, which cannot be written as %q: replace it first (%s)", subject, r.String(), err)
		}
		m.restrictions.rules = append(m.restrictions.rules, fmt.Sprintf("%s (%s)", subject, r))
		m.restrictions.edits[subject] = edit
	}
	return nil
}

// withDenyCopies is the ruleEdit for a subject of the park. Each rule that denies topics of the users, or a group, is
// followed by a copy with the name that this has in the tenant.
func (m *move) withDenyCopies(rules []auth.Rule) (all, added []auth.Rule) {
	exists := make(map[auth.Rule]bool, len(rules))
	for _, r := range rules {
		exists[r] = true
	}
	for _, r := range rules {
		all = append(all, r)
		if renamed, needed := m.renameRule(r); needed && !r.Allow && !exists[renamed] {
			all, added = append(all, renamed), append(added, renamed)
		}
	}
	return all, added
}

// renameRule returns r for the tenant's stored names, and whether r no longer covers what the users have after the move.
func (m *move) renameRule(r auth.Rule) (renamed auth.Rule, needed bool) {
	renamed = r
	if r.Action == auth.Join {
		tenant, _ := tenancy.SplitGroup(r.Filter)
		renamed.Filter = tenancy.Group(m.Name, r.Filter)
		return renamed, tenant == "" && r.Filter != "#"
	}
	renamed.Filter = m.tenant.Namespace.Topic(r.Filter)
	inTenant := m.Store.Tenants().OfTopic(r.Filter) != nil
	return renamed, !inTenant && !auth.Covers(r.Filter, renamed.Filter) && m.restrictions.usedFilters.Overlaps(widestFilter(r))
}

// planBans copies each of the operators' bans of a client ID, because any of the users could connect with it.
func (m *move) planBans() error {
	bans, now := m.Store.Bans(), m.Changes.ClusterTime()
	for _, b := range m.Store.ListBans() {
		stored := tenancy.ClientID(m.Name, b.Value)
		existing, isBanned := bans.Client(stored)
		switch {
		case b.Kind != auth.BanClient, b.Automatic, strings.HasPrefix(b.Value, tenancy.Root), isBanned && !existing.Automatic:
			continue
		case m.Store.Session(stored) != nil:
			return fault.Errorf(fault.Conflict, "the move would lift the ban of client %q, but the tenant has its own client of that ID: "+
				"remove the ban, or add one for %q", b.Value, stored)
		}
		put := &logpb.BanPut{Kind: b.Kind, Value: stored, Reason: b.Reason}
		if b.ExpiresAt != 0 {
			put.Lifetime = max(b.ExpiresAt-now, 1)
		}
		m.restrictions.commands = append(m.restrictions.commands, &logpb.Item{Kind: &logpb.Item_BanPut{BanPut: put}})
		m.restrictions.bans = append(m.restrictions.bans, b.Value)
	}
	return nil
}

// planStrategies copies the strategies of the share groups in which the users have a session. A strategy that the tenant
// already has for that name stays.
func (m *move) planStrategies(now fsm.Objects) {
	used := map[string]bool{}
	for _, client := range m.oldSessions() {
		for _, s := range m.Store.Session(client).GetSubscriptions() {
			group, _, _ := topics.SplitShared(s.Subscription.Filter)
			used[group] = true
		}
	}
	for _, group := range slices.Sorted(maps.Keys(now.Shares)) {
		stored, strategy := tenancy.Group(m.Name, group), now.Shares[group]
		text := fmt.Sprintf("%s (%s)", group, strategy)
		switch tenant, _ := tenancy.SplitGroup(group); {
		case tenant != "", now.Shares[stored] == strategy:
		case !used[group] || now.Shares[stored] != "":
			m.restrictions.unusedStrategies = append(m.restrictions.unusedStrategies, text)
		default:
			put := &logpb.SharePut{Name: stored, Strategy: string(strategy)}
			m.restrictions.commands = append(m.restrictions.commands, &logpb.Item{Kind: &logpb.Item_SharePut{SharePut: put}})
			m.restrictions.strategies = append(m.restrictions.strategies, text)
		}
	}
}

// copyRestrictions stores the copies. Until the users are moved, they restrict only the tenant's existing clients.
func (m *move) copyRestrictions(ctx context.Context) error {
	for _, subject := range slices.Sorted(maps.Keys(m.restrictions.edits)) {
		_, err := m.Changes.Edit(ctx, fsm.Object{Kind: fsm.KindACL, Name: subject}, func(now fsm.Objects) (*logpb.Item, error) {
			acl, _ := now.Policy.ACL(subject)
			rules, _ := m.restrictions.edits[subject](acl.Rules)
			return access.ACLItem(auth.ACL{Subject: subject, Rules: rules}), nil
		})
		if err != nil {
			return err
		}
	}
	return m.proposeAll(ctx, m.restrictions.commands)
}

// warnings names every copy, and the strategies that stay behind.
func (r *restrictions) warnings() (all []string) {
	warn := func(text string, names []string) {
		if len(names) > 0 {
			all = append(all, text+": "+strings.Join(names, ", "))
		}
	}
	warn("these rules are added, so that the users' topics and groups stay denied under their new names", r.rules)
	warn("these client IDs are banned in the tenant too", r.bans)
	warn("these share groups keep their strategy in the tenant", r.strategies)
	warn("these strategies are not copied, because none of the users is in the group now, or the tenant has its own", r.unusedStrategies)
	return all
}
