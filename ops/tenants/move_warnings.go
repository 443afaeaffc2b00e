package tenants

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// anyClient stands for the client ID in the permissions that a move reports.
const anyClient = "CLIENT-ID"

// warnings lists what the operator has to attend to after a move.
func (m *move) warnings(ctx context.Context) (all []string) {
	if len(m.command.Users) == 0 {
		return nil
	}
	warn := func(text string, names []string) {
		if slices.Sort(names); len(names) > 0 {
			all = append(all, text+": "+resource.SummarizeNames(slices.Compact(names)))
		}
	}
	after := m.policy.Within(m.Name)
	for _, subject := range m.command.Subjects {
		acl, _ := m.policy.ACL(subject)
		after = after.WithACL(acl)
	}
	var publish, receive, gained, people, external []string
	published := map[string]bool{}
	for u, before := range m.eachClient(m.policy) {
		who := auth.Who{User: u.Name, ClientID: anyClient}
		u.Tenant = m.Name
		was, is := before.RightsOf(who), after.WithUser(u).RightsOf(who)
		publish, receive = append(publish, was.PublishLost(is)...), append(receive, was.ReceiveLost(is, "")...)
		gained = append(append(gained, is.PublishLost(was)...), is.ReceiveLost(was, "")...)
		for r := range before.AppliedRules(who) {
			if r.Allow && r.Action&auth.Publish != 0 {
				published[widestFilter(r.Rule)] = true
			}
		}
		if api.UserRole(u.Roles) != "" {
			people = append(people, u.Name)
		}
		if u.Borrowed() {
			external = append(external, u.Name)
		}
	}
	warn("in the tenant, the users may not publish to", publish)
	warn("in the tenant, the users may not receive", receive)
	warn("the tenant's own rules for their names, their roles or * also give the users access to", slices.DeleteFunc(gained, tenancy.IsBroadcast))
	warn("the copied rules also apply to these users of the tenant, who have a role of the same name", m.usersWithCopiedRoles())
	if m.copier.kept > 0 {
		all = append(all, fmt.Sprintf("%d retained messages are not copied, because the tenant has newer ones", m.copier.kept))
	}
	warn("these users have an API role, which then applies only to the tenant", people)
	warn("the authentication backend must name the tenant for these users", external)
	warn("devices that have these enrolment codes could still join the park under another name; unless other devices need them, "+
		"use mqcluster enrolment revoke", m.fittingCodes())
	readers, unreachable := m.findReaders(ctx, readersQuery{m.tenant.Prefix, slices.Collect(maps.Keys(published)), m.command.Users})
	warn("these readers in the park need the prefix "+m.tenant.Prefix+" to get the users' messages", readers)
	warn("these nodes did not say which of their clients read the users' messages", unreachable)
	all = slices.Concat(all, m.restrictions.warnings(), fault.Texts(describeReach(m.Store.ObjectsFor(fsm.Object{}), m.tenant.Namespace)))
	if m.DryRun && !m.DiscardQueues && m.result.Queued > 0 {
		all = append(all, "the move would be refused, because the users have queued messages: let them receive those, or use --discard-queues")
	}
	return append(all, "sessions are not moved, so the devices must subscribe again. The backlogs of share groups, $history cursors, "+
		"timelines and the original retained messages stay in the park, and so do the old device records until mqcluster device forget")
}

// fittingCodes returns the IDs of the park's usable enrolment codes whose prefix fits a user that is moved.
func (m *move) fittingCodes() (ids []string) {
	users, now := m.command.Users, m.Changes.ClusterTime()
	for _, t := range m.Store.Tokens() {
		if t.Enrolment == nil || t.Tenant != "" || t.ExpiresAt <= now || len(t.KeyHashes) >= int(t.Uses) {
			continue
		}
		if i, _ := slices.BinarySearch(users, t.Enrolment.Prefix); i < len(users) && strings.HasPrefix(users[i], t.Enrolment.Prefix) {
			ids = append(ids, t.Id)
		}
	}
	return ids
}

func (m *move) usersWithCopiedRoles() (names []string) {
	isCopied := func(subject string) bool {
		_, found := slices.BinarySearch(m.command.Subjects, subject)
		return found
	}
	for u := range m.policy.Within(m.Name).EachUser {
		if slices.ContainsFunc(m.subjectsOf(u), isCopied) {
			names = append(names, u.Name)
		}
	}
	return names
}
