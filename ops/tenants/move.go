package tenants

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// move is one run of mqcluster tenant move. Each step looks at what is left to do, so a second run completes the first.
type move struct {
	*Service
	api.TenantMove
	tenant *fsm.Tenant
	policy *auth.Policy
	users  map[string]auth.User // all that are selected, including those that an earlier run has moved
	roles  *auth.RoleIndex
	// grants has, for each selected user, the distinct grants of its clients, by their text.
	grants  map[string]map[string]*auth.Grant
	command *logpb.TenantMove
	copier  retainedCopier
	result  api.TenantMoved

	restrictions restrictions
}

// MoveToTenant moves users of the park into a tenant, with copies of their rules and of retained messages.
func (s *Service) MoveToTenant(ctx context.Context, q api.TenantMove, yield func(api.TenantMoveEvent) error) error {
	if err := s.Changes.CatchUp(ctx); err != nil {
		return err
	}
	m := &move{Service: s, TenantMove: q, tenant: s.Store.Tenants().Get(q.Name), policy: s.Store.Policy()}
	if m.tenant == nil || m.tenant.Removing {
		return fault.TenantNotFound.New(q.Name)
	}
	for _, check := range []func() error{m.selectUsers, m.checkRetained, m.checkQueues, m.countDelayed, m.planRestrictions} {
		if err := check(); err != nil {
			return err
		}
	}
	if err := s.Store.CheckTenantMove(m.command); err != nil {
		return err
	}
	m.result.NotApplied, m.result.Warnings = []string{}, m.warnings(ctx)
	if !q.DryRun {
		if err := m.run(ctx, func(step string) { _ = yield(api.TenantMoveEvent{Progress: step}) }); err != nil {
			return err
		}
	}
	return yield(api.TenantMoveEvent{Result: &m.result})
}

// selectUsers finds the users that the request names, and builds the command that moves them.
func (m *move) selectUsers() error {
	m.users, m.roles = map[string]auth.User{}, m.policy.Roles()
	for _, name := range m.Users {
		u, exists := m.policy.User(name)
		if !exists {
			return fault.UserNotFound.New(name)
		}
		m.users[name] = u
	}
	for _, role := range m.Roles {
		found := false
		for u := range m.policy.EachUser {
			if (u.Tenant == "" || u.Tenant == m.Name) && m.roles.Has(u, role) {
				m.users[u.Name], found = u, true
			}
		}
		if !found {
			return fault.Errorf(fault.NotFound, "no user of the park has the role %.80q: check the spelling", role)
		}
	}
	if len(m.users) == 0 {
		return fault.Errorf(fault.Invalid, "no user is selected: name at least one user or role")
	}
	m.command = &logpb.TenantMove{Name: m.Name, DiscardQueues: m.DiscardQueues || m.DryRun}
	subjects := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(m.users)) {
		if u := m.users[name]; u.Tenant != m.Name {
			m.command.Users = append(m.command.Users, name)
			for _, subject := range m.subjectsOf(u) {
				subjects[subject] = true
			}
		}
	}
	m.command.Subjects = slices.DeleteFunc(slices.Sorted(maps.Keys(subjects)), func(subject string) bool {
		_, inPark := m.policy.ACL(subject)
		_, inTenant := m.policy.ACL(tenancy.Subject(m.Name, subject))
		return !inPark || inTenant
	})
	m.result.Users, m.result.Subjects = len(m.command.Users), len(m.command.Subjects)
	m.collectGrants()
	return nil
}

func (m *move) collectGrants() {
	m.grants = map[string]map[string]*auth.Grant{}
	texts := map[*auth.Grant]string{} // Thousands of logins may share one long grant.
	for l := range m.policy.EachClientLogin {
		if _, selected := m.users[l.User]; selected {
			if m.grants[l.User] == nil {
				m.grants[l.User] = map[string]*auth.Grant{}
			}
			if texts[l.Grant] == "" {
				texts[l.Grant] = l.Grant.String()
			}
			m.grants[l.User][texts[l.Grant]] = l.Grant
		}
	}
}

// eachClient yields each user that is moved, and again with each grant that an HTTP backend has given one of its clients.
// With it comes a version of p in which the client ID anyClient has those permissions.
func (m *move) eachClient(p *auth.Policy) iter.Seq2[auth.User, *auth.Policy] {
	return func(yield func(auth.User, *auth.Policy) bool) {
		for _, name := range m.command.Users {
			u := m.users[name]
			if !yield(u, p) {
				return
			}
			for _, grant := range m.grants[name] {
				if u.Grant = grant; !yield(u, p.WithUser(u)) {
					return
				}
			}
		}
	}
}

func (m *move) checkRetained() (err error) {
	m.copier = retainedCopier{store: m.Store, tenant: m.tenant, filters: m.Retained, clusterTime: m.Changes.ClusterTime, propose: m.proposeAll}
	m.result.Retained, err = m.copier.check()
	return err
}

func (m *move) subjectsOf(u auth.User) []string {
	all := []string{auth.UserSubject(u.Name)}
	for _, role := range m.roles.Of(u) {
		all = append(all, auth.RoleSubject(role))
	}
	return all
}

// oldSessions returns the client IDs of the sessions that the selected users have in the park.
func (m *move) oldSessions() (clients []string) {
	for s := range m.Store.EachSession {
		if _, selected := m.users[s.User]; selected && m.Store.Tenants().OfClient(s.Client) == nil {
			clients = append(clients, s.Client)
		}
	}
	return clients
}

// maxCountedMessages limits how far the queue of one session is counted.
const maxCountedMessages = 100_000

// checkQueues counts the queued messages that the move would discard, and refuses it unless that is allowed.
func (m *move) checkQueues() error {
	for _, client := range m.oldSessions() {
		n, _, err := m.Store.Waiting(client, maxCountedMessages)
		if err != nil {
			return err
		}
		// What has been queued since an interrupted run moved the user can no longer be delivered.
		if n > 0 && !m.command.DiscardQueues && m.users[m.Store.Session(client).GetUser()].Tenant == "" {
			return fault.TenantMoveQueued.New(client)
		}
		m.result.Sessions, m.result.Queued = m.result.Sessions+1, m.result.Queued+n
	}
	return nil
}

// delayedCancels returns the commands that cancel the delayed messages that the selected users published in the park.
func (m *move) delayedCancels() (cancels []*logpb.Item, err error) {
	err = m.Store.EachDelayed(0, 0, func(d *logpb.Delayed) bool {
		if _, selected := m.users[d.User]; selected && d.Tenant == "" && !d.FromApi {
			cancels = append(cancels, &logpb.Item{Kind: &logpb.Item_DelayedCancel{DelayedCancel: &logpb.DelayedCancel{Pos: d.Pos}}})
		}
		return true
	})
	return cancels, err
}

// countDelayed counts the users' delayed messages as queued ones.
func (m *move) countDelayed() error {
	cancels, err := m.delayedCancels()
	m.result.Queued += len(cancels)
	return err
}

func (m *move) run(ctx context.Context, progress func(step string)) error {
	progress("copying restrictions and retained messages")
	err := m.copyRestrictions(ctx)
	if err == nil {
		err = m.copier.run(ctx)
	}
	if err != nil {
		return fmt.Errorf("no user was moved; run the command again: %w", err)
	}
	progress("moving users")
	if _, err := m.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_TenantMove{TenantMove: m.command}}); err != nil {
		return err
	}
	progress("ending their old sessions")
	// The devices may have published while the first copies were made.
	if err := cmp.Or(m.copier.run(ctx), m.endOldSessions(ctx)); err != nil {
		return fmt.Errorf("the users were moved; run the command again to finish: %w", err)
	}
	change, err := m.Changes.AwaitApplied(ctx, m.Store.AppliedIndex())
	m.result.Index, m.result.NotApplied = change.Index, change.NotApplied
	return err
}

// endOldSessions ends the sessions that the users have left in the park, and cancels their delayed messages.
func (m *move) endOldSessions(ctx context.Context) error {
	ends, err := m.delayedCancels()
	if err != nil {
		return err
	}
	for _, client := range m.oldSessions() {
		ends = append(ends, &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: client}}})
	}
	return m.proposeAll(ctx, ends)
}

// proposeAll proposes commands in any order. It is no error if a session has ended, or a message was released, meanwhile.
func (m *move) proposeAll(ctx context.Context, items []*logpb.Item) error {
	if len(items) == 0 {
		return nil
	}
	_, err := m.Changes.ProposeEach(ctx, items, func(_ int, err error) error {
		if err != nil && (fault.From(err).Code == fault.SessionNotFound || fault.From(err).Code == fault.DelayedNotFound) {
			return nil
		}
		return err
	})
	return err
}
