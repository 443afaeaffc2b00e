package fsm

import (
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// These limit the ACL versions that are kept for rollbacks. The newest is kept whatever its size.
const (
	maxACLVersions     = 100
	maxACLVersionBytes = 4 << 20
)

func aclVersionKey(n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{keyACLVersion}, n) }

func (ot *objectTable) applyACLPut(actor string, c *logpb.AclPut) {
	ot.recordACLVersion(actor, ot.setACLs(c))
	ot.batch.emit(Event{Kind: EventPolicy})
}

// applyACLReplace replaces the rules of several subjects, unless any ACL changed since the proposer read them.
func (ot *objectTable) applyACLReplace(actor string, c *logpb.AclReplace) error {
	if c.Version != ot.latestACLVersion() {
		return refused(fault.ACLChanged, ot.latestACLVersion())
	}
	ot.recordACLVersion(actor, ot.setACLs(c.Acls...))
	ot.batch.emit(Event{Kind: EventPolicy})
	return nil
}

// setACLs replaces the rules of each subject and returns the changes. A put without rules deletes the ACL.
func (ot *objectTable) setACLs(puts ...*logpb.AclPut) (changes []*logpb.AclChange) {
	for _, c := range puts {
		before := ot.acls[c.Subject].GetRules()
		rec := &logpb.Acl{Subject: c.Subject, Rules: c.Rules}
		if len(c.Rules) == 0 {
			delete(ot.acls, c.Subject)
			ot.batch.del(namedKey(keyACL, c.Subject))
			ot.disown(Object{KindACL, c.Subject})
		} else {
			ot.acls[c.Subject] = rec
			ot.batch.setProto(namedKey(keyACL, c.Subject), rec)
		}
		if !ot.deferPolicy {
			ot.policy = ot.policy.WithACL(aclOf(rec))
		}
		if tenant, _ := tenancy.SplitSubject(c.Subject); tenant != "" {
			ot.tenants.countTenantRules(c.Subject, countRules(c.Rules)-countRules(before))
			continue // A tenant's changes would displace the park's versions, and a rollback would undo them.
		}
		if !slices.EqualFunc(before, c.Rules, func(x, y *logpb.Rule) bool { return proto.Equal(x, y) }) {
			changes = append(changes, &logpb.AclChange{Subject: c.Subject, Before: before, After: c.Rules})
		}
	}
	return changes
}

func (ot *objectTable) latestACLVersion() uint64 {
	if len(ot.aclVersions) == 0 {
		return 0
	}
	return ot.aclVersions[len(ot.aclVersions)-1].Version
}

func (ot *objectTable) recordACLVersion(actor string, changes []*logpb.AclChange) {
	if len(changes) == 0 || ot.reached < levelIdentity {
		return // An older member stores no ACL versions, so the states would diverge.
	}
	ot.storeACLVersion(&logpb.AclVersion{Version: ot.latestACLVersion() + 1, Stamp: ot.now, Actor: actor, Changes: changes})
}

// storeACLVersion appends v to the ACL versions, and deletes the oldest ones beyond the limits.
func (ot *objectTable) storeACLVersion(v *logpb.AclVersion) {
	ot.batch.setProto(aclVersionKey(v.Version), v)
	ot.aclVersions = append(ot.aclVersions, v)
	size, first := 0, len(ot.aclVersions)-1
	for ; first >= 0; first-- {
		size += proto.Size(ot.aclVersions[first])
		if len(ot.aclVersions)-first > maxACLVersions || size > maxACLVersionBytes {
			break
		}
	}
	first = min(first+1, len(ot.aclVersions)-1)
	for _, old := range ot.aclVersions[:first] {
		ot.batch.del(aclVersionKey(old.Version))
	}
	ot.aclVersions = slices.Clone(ot.aclVersions[first:])
}

// Versions returns the recent changes to the ACLs, oldest first. The records are read-only.
func (s *Store) Versions() []*logpb.AclVersion {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.state.objects.aclVersions)
}

// FormerPolicies undoes, newest first, the ACL versions since a cluster time that may concern user. It yields the time of
// each and the policy before it, which has the current users, roles of users and rules of tenants.
func (s *Store) FormerPolicies(user string, since int64) iter.Seq2[int64, *auth.Policy] {
	return func(yield func(int64, *auth.Policy) bool) {
		policy, own, anyUser := s.Policy(), auth.UserSubject(user), auth.UserSubject("")
		for _, v := range slices.Backward(s.Versions()) {
			if v.Stamp < since {
				return
			}
			after := policy
			for _, c := range v.Changes {
				if c.Subject == own || !strings.HasPrefix(c.Subject, anyUser) {
					policy = policy.WithACL(auth.ACL{Subject: c.Subject, Rules: rulesOf(c.Before)})
				}
			}
			if policy != after && !yield(v.Stamp, policy) {
				return
			}
		}
	}
}

// RuleRecords converts ACL rules to their protobuf form in the Raft log.
func RuleRecords(rules []auth.Rule) (out []*logpb.Rule) {
	for _, r := range rules {
		out = append(out, &logpb.Rule{Allow: r.Allow, Action: uint32(r.Action), Filter: r.Filter})
	}
	return out
}

func aclOf(c *logpb.Acl) auth.ACL {
	return auth.ACL{Subject: c.Subject, Rules: rulesOf(c.Rules)}
}

func rulesOf(rules []*logpb.Rule) (out []auth.Rule) {
	for _, r := range rules {
		out = append(out, auth.Rule{Allow: r.Allow, Action: auth.Action(r.Action), Filter: r.Filter})
	}
	return out
}
