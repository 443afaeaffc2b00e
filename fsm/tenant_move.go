package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// applyTenantMove gives users of the park to a tenant, with copies of their rules. Their connections then fail the access
// check, and their old sessions have no permissions, so no will fires. The proposer ends those sessions afterwards.
func (tt *tenantTable) applyTenantMove(c *logpb.TenantMove) error {
	moving, err := tt.checkTenantMove(c)
	if err != nil {
		return err
	}
	copies := tt.ruleCopies(c)
	tt.editor.beginBulkChange(len(moving) + len(copies))
	for _, it := range copies {
		tt.editor.setACLs(it.GetAclPut())
	}
	for _, name := range sortedKeys(moving) {
		old, u := moving[name], proto.CloneOf(moving[name])
		u.Tenant = c.Name
		tt.tokens.endLoginsOfUser(old, nil)
		tt.batch.del(userKey(old))
		tt.editor.storeUserAndUpdatePolicy(u)
	}
	tt.editor.endBulkChange()
	return nil
}

// checkTenantMove returns the users of c that are still the park's, or the refusal.
func (tt *tenantTable) checkTenantMove(c *logpb.TenantMove) (moving map[string]*logpb.User, _ error) {
	t, err := tt.find(c.Name)
	if err != nil {
		return nil, err
	}
	moving = map[string]*logpb.User{}
	for _, name := range c.Users {
		switch u := tt.objects.users[name]; {
		case u == nil:
			return nil, refused(fault.UserNotFound, name)
		case u.Tenant == "" && tt.delayed.perUser[name] > 0 && !c.DiscardQueues:
			return nil, refused(fault.TenantMoveDelayed, name)
		case u.Tenant == "":
			moving[name] = u
		case u.Tenant != c.Name:
			return nil, refused(fault.TenantDiffers, name)
		}
	}
	var waiting []string
	for s := range tt.clients.backloggedSessions(func(int) {}) {
		if moving[s.rec.User] != nil {
			waiting = append(waiting, s.client)
		}
	}
	if len(waiting) > 0 && !c.DiscardQueues {
		return nil, refused(fault.TenantMoveQueued, slices.Min(waiting))
	}
	return moving, cmp.Or(t.CheckUsers(int64(len(moving))), tt.checkTenants(tt.ruleCopies(c)...))
}

// CheckTenantMove returns the error with which apply would now refuse c.
func (s *Store) CheckTenantMove(c *logpb.TenantMove) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.state.tenants.checkTenantMove(c)
	return err
}

// ruleCopies returns the commands that copy the rules of those subjects of c that the tenant does not have.
func (tt *tenantTable) ruleCopies(c *logpb.TenantMove) (copies []*logpb.Item) {
	for _, subject := range c.Subjects {
		if to := tenancy.Subject(c.Name, subject); tt.objects.acls[to] == nil {
			put := &logpb.AclPut{Subject: to, Rules: tt.objects.acls[subject].GetRules()}
			copies = append(copies, &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: put}})
		}
	}
	return copies
}
