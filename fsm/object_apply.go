package fsm

import (
	"crypto/sha256"
	"errors"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// An Apply command holds a whole declarative file of "mqcluster apply", or one step of a large file. No order
// of separate commands is safe: between a user's new roles and those roles' new rules, a client could have
// permissions that neither the old nor the new file gives it.

func (o Object) ownerKey() []byte { return namedKey(keyOwner, o.Kind+"\x00"+o.Name) }

// disown forgets which declarative file manages a removed object, so that a later one of its name is unmanaged.
func (ot *objectTable) disown(o Object) {
	if _, owned := ot.owners[o]; owned {
		delete(ot.owners, o)
		ot.batch.del(o.ownerKey())
	}
}

// minBulkChanges is the number of changes from which building a new auth.Policy is cheaper than editing the
// old one, unless that is over 25 times as large: each edit copies about 10 KiB.
const minBulkChanges = 1000

// applyDeclaredFile makes all the changes of a run of "mqcluster apply", or none, with the refusal in r.Err.
func (ot *objectTable) applyDeclaredFile(actor string, c *logpb.Apply, r *Result) error {
	if err := ot.checkDeclaredFile(c); errors.Is(err, ErrRefused) {
		r.Err = err
		return nil
	} else if err != nil {
		return err
	}
	ot.recordApply(c)
	ot.inDeclaredFile = true
	defer func() { ot.inDeclaredFile = false }()
	ot.beginBulkChange(len(c.Changes))
	var acls []*logpb.AclPut
	for _, change := range c.Changes {
		if o := (Object{change.Kind, change.Name}); change.Own {
			ot.owners[o] = c.Owner
			ot.batch.set(o.ownerKey(), []byte(c.Owner))
		}
		for _, it := range change.Items {
			if put := it.GetAclPut(); put != nil {
				acls = append(acls, put) // All ACL changes become one ACL version.
				continue
			}
			if put := it.GetHistoryPut(); put != nil {
				ot.histories.storeHistory(put, ot.takePos()) // Checked together, so a filter can move between histories.
				continue
			}
			one := Result{Pos: r.Pos}
			if change.Kind != KindUser { // A file can have more users than an entry has positions.
				one.Pos = ot.takePos()
			}
			if err := ot.commands.applyAdminCommand(it, &one); err != nil {
				return err
			}
			if r.Err == nil {
				r.Err = one.Err // checkDeclaredFile should have ruled this out.
			}
		}
	}
	ot.recordACLVersion(actor, ot.setACLs(acls...))
	ot.endBulkChange()
	return nil
}

// beginBulkChange precedes this many changes of users and ACLs. If they are many, only endBulkChange updates the policy.
func (ot *objectTable) beginBulkChange(changes int) {
	ot.deferPolicy = changes >= max(minBulkChanges, (len(ot.users)+len(ot.acls))/25)
}

func (ot *objectTable) endBulkChange() {
	if ot.deferPolicy {
		ot.policy, ot.deferPolicy = ot.buildPolicy(ot.policy.Version()+1), false
	}
	ot.batch.emit(Event{Kind: EventPolicy})
}

func (ot *objectTable) buildPolicy(version uint64) *auth.Policy {
	p := auth.NewPolicy(version, mapValues(ot.users, userOf), mapValues(ot.acls, aclOf))
	p = p.WithClientLogins(ot.eachClientLogin).WithFormerUsers(ot.formerUsers)
	return p.WithSparkplugAware(ot.limits.SparkplugAware).WithTenants(ot.tenants.forPolicy())
}

// checkDeclaredFile returns an error if any change in c would be refused. It changes nothing.
func (ot *objectTable) checkDeclaredFile(c *logpb.Apply) error {
	if err := ot.checkApplyVersion(c); err != nil {
		return err
	}
	connectors := len(ot.visible.connectors)
	var histories []*logpb.HistoryPut
	var removedHistories []string
	for _, change := range c.Changes {
		o := Object{change.Kind, change.Name}
		if objectVersions[o.Kind] == nil {
			return errUnknownCommand
		}
		version := ot.objects().Version(o)
		if change.Version != "" && change.Version != version {
			return errEditConflict(o)
		}
		exists := version != ""
		if exists != change.Exists || ot.owners[o] != change.Owner {
			return refused(fault.ApplyConflict, o.Kind, o.Name)
		}
		for _, it := range change.Items {
			switch {
			case it.GetHistoryPut() != nil:
				histories = append(histories, it.GetHistoryPut())
			case it.GetHistoryRemove() != nil:
				removedHistories = append(removedHistories, o.Name)
			case it.GetConnectorRemove() != nil:
				connectors--
			case it.GetConnectorPut() != nil && !exists:
				if err := ot.connectors.checkNewConnector(o.Name, connectors); err != nil {
					return err
				}
				connectors++
			}
		}
	}
	return ot.histories.checkHistoryChanges(histories, removedHistories)
}

// HashDigest returns the SHA-256 of a password hash, as logpb.User.DeclaredHash stores it.
func HashDigest(hash string) []byte {
	sum := sha256.Sum256([]byte(hash))
	return sum[:]
}

// errPreview is preset as the error of the batch in a dry run, which then writes nothing to Pebble.
var errPreview = errors.New("preview")

// PolicyAfter returns the users and ACLs that would be in effect after c, without changing o.
func (o Objects) PolicyAfter(c *logpb.Apply) *auth.Policy {
	a := newState("").applier
	a.err, a.objects.deferPolicy = errPreview, true
	a.objects.users, a.objects.acls = maps.Clone(o.Users), maps.Clone(o.ACLs)
	for _, change := range c.Changes {
		for _, it := range change.Items {
			switch k := it.Kind.(type) {
			case *logpb.Item_UserPut:
				_ = a.objects.applyUserPut(it.Tenant, k.UserPut, &Result{Pos: ^session.Pos(0)}) // A refused put changes nothing.
			case *logpb.Item_UserRemove:
				_ = a.objects.applyUserRemove(k.UserRemove)
			case *logpb.Item_AclPut:
				a.objects.setACLs(k.AclPut)
			}
		}
	}
	return a.objects.buildPolicy(o.Policy.Version() + 1).WithTenants(o.Tenants.forPolicy())
}

// maxApplyOwners limits ApplyState.owners. An apply only looks for its owner among the applies that
// were committed since it was planned, so older ones can be forgotten.
const maxApplyOwners = 100

// checkApplyVersion refuses a declarative file that was planned before another one was committed. All owners
// share one version, because their files can list the same objects.
func (ot *objectTable) checkApplyVersion(c *logpb.Apply) error {
	if c.BaseVersion != nil && *c.BaseVersion != ot.applies.GetVersion() {
		return refused(fault.ApplyOvertaken)
	}
	return nil
}

// recordApply increments the version that orders declarative files. It ignores c below levelV040.
func (ot *objectTable) recordApply(c *logpb.Apply) {
	if c.BaseVersion == nil {
		return
	}
	next := &logpb.ApplyState{Version: *c.BaseVersion + 1, Owners: ot.applies.GetOwners(), File: ot.applies.GetFile()}
	if c.File != nil {
		next.File = c.File
	}
	if len(c.Changes) > 0 {
		others := slices.DeleteFunc(slices.Clone(next.Owners), func(o *logpb.OwnerVersion) bool { return o.Owner == c.Owner })
		others = others[max(0, len(others)+1-maxApplyOwners):]
		next.Owners = append(others, &logpb.OwnerVersion{Owner: c.Owner, Version: next.Version})
	}
	ot.applies = next
	ot.batch.setProto(namedKey(keyApplies, "applies"), next)
}

// Applies returns the read-only record that orders the runs of "mqcluster apply", or nil before the first.
func (s *Store) Applies() *logpb.ApplyState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.objects.applies
}
