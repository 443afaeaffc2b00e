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
func (a *applier) disown(o Object) {
	if _, owned := a.owners[o]; owned {
		delete(a.owners, o)
		a.del(o.ownerKey())
	}
}

// minBulkChanges is the number of changes from which building a new auth.Policy is cheaper than editing the
// old one, unless that is over 25 times as large: each edit copies about 10 KiB.
const minBulkChanges = 1000

// applyDeclaredFile makes all the changes of a run of "mqcluster apply", or none, with the refusal in r.Err.
func (a *applier) applyDeclaredFile(actor string, c *logpb.Apply, r *Result) error {
	if err := a.checkDeclaredFile(c); errors.Is(err, ErrRefused) {
		r.Err = err
		return nil
	} else if err != nil {
		return err
	}
	a.recordApply(c)
	a.inDeclaredFile = true
	defer func() { a.inDeclaredFile = false }()
	a.beginBulkChange(len(c.Changes))
	var acls []*logpb.AclPut
	for _, change := range c.Changes {
		if o := (Object{change.Kind, change.Name}); change.Own {
			a.owners[o] = c.Owner
			a.set(o.ownerKey(), []byte(c.Owner))
		}
		for _, it := range change.Items {
			if put := it.GetAclPut(); put != nil {
				acls = append(acls, put) // All ACL changes become one ACL version.
				continue
			}
			if put := it.GetHistoryPut(); put != nil {
				a.storeHistory(put, a.takePos()) // Checked together, so a filter can move between histories.
				continue
			}
			one := Result{Pos: r.Pos}
			if change.Kind != KindUser { // A file can have more users than an entry has positions.
				one.Pos = a.takePos()
			}
			if err := a.applyAdminCommand(it, &one); err != nil {
				return err
			}
			if r.Err == nil {
				r.Err = one.Err // checkDeclaredFile should have ruled this out.
			}
		}
	}
	a.recordACLVersion(actor, a.setACLs(acls...))
	a.endBulkChange()
	return nil
}

// beginBulkChange precedes this many changes of users and ACLs. If they are many, only endBulkChange updates the policy.
func (a *applier) beginBulkChange(changes int) {
	a.deferPolicy = changes >= max(minBulkChanges, (len(a.users)+len(a.acls))/25)
}

func (a *applier) endBulkChange() {
	if a.deferPolicy {
		a.policy, a.deferPolicy = a.buildPolicy(a.policy.Version()+1), false
	}
	a.emit(Event{Kind: EventPolicy})
}

func (st *state) buildPolicy(version uint64) *auth.Policy {
	p := auth.NewPolicy(version, mapValues(st.users, userOf), mapValues(st.acls, aclOf))
	p = p.WithClientLogins(st.eachClientLogin).WithFormerUsers(st.formerUsers)
	return p.WithSparkplugAware(st.limits.SparkplugAware).WithTenants(st.tenants.forPolicy())
}

// checkDeclaredFile returns an error if any change in c would be refused. It changes nothing.
func (a *applier) checkDeclaredFile(c *logpb.Apply) error {
	if err := a.checkApplyVersion(c); err != nil {
		return err
	}
	connectors := len(a.visible.connectors)
	var histories []*logpb.HistoryPut
	var removedHistories []string
	for _, change := range c.Changes {
		o := Object{change.Kind, change.Name}
		if objectVersions[o.Kind] == nil {
			return errUnknownCommand
		}
		version := a.objects().Version(o)
		if change.Version != "" && change.Version != version {
			return errEditConflict(o)
		}
		exists := version != ""
		if exists != change.Exists || a.owners[o] != change.Owner {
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
				if err := a.checkNewConnector(o.Name, connectors); err != nil {
					return err
				}
				connectors++
			}
		}
	}
	return a.checkHistoryChanges(histories, removedHistories)
}

// HashDigest returns the SHA-256 of a password hash, as logpb.User.DeclaredHash stores it.
func HashDigest(hash string) []byte {
	sum := sha256.Sum256([]byte(hash))
	return sum[:]
}

// errPreview is preset as the error of an applier in a dry run, which then writes nothing to Pebble.
var errPreview = errors.New("preview")

// PolicyAfter returns the users and ACLs that would be in effect after c, without changing o.
func (o Objects) PolicyAfter(c *logpb.Apply) *auth.Policy {
	records := objectRecords{users: maps.Clone(o.Users), acls: maps.Clone(o.ACLs)}
	a := &applier{state: &state{objectRecords: records}, scratch: new(scratch), err: errPreview, deferPolicy: true}
	for _, change := range c.Changes {
		for _, it := range change.Items {
			switch k := it.Kind.(type) {
			case *logpb.Item_UserPut:
				_ = a.applyUserPut(it.Tenant, k.UserPut, &Result{Pos: ^session.Pos(0)}) // A refused put changes nothing.
			case *logpb.Item_UserRemove:
				_ = a.applyUserRemove(k.UserRemove)
			case *logpb.Item_AclPut:
				a.setACLs(k.AclPut)
			}
		}
	}
	return a.buildPolicy(o.Policy.Version() + 1).WithTenants(o.Tenants.forPolicy())
}

// maxApplyOwners limits ApplyState.owners. An apply only looks for its owner among the applies that
// were committed since it was planned, so older ones can be forgotten.
const maxApplyOwners = 100

// checkApplyVersion refuses a declarative file that was planned before another one was committed. All owners
// share one version, because their files can list the same objects.
func (a *applier) checkApplyVersion(c *logpb.Apply) error {
	if c.BaseVersion != nil && *c.BaseVersion != a.applies.GetVersion() {
		return refused(fault.ApplyOvertaken)
	}
	return nil
}

// recordApply increments the version that orders declarative files. It ignores c below LevelV040.
func (a *applier) recordApply(c *logpb.Apply) {
	if c.BaseVersion == nil {
		return
	}
	next := &logpb.ApplyState{Version: *c.BaseVersion + 1, Owners: a.applies.GetOwners(), File: a.applies.GetFile()}
	if c.File != nil {
		next.File = c.File
	}
	if len(c.Changes) > 0 {
		others := slices.DeleteFunc(slices.Clone(next.Owners), func(o *logpb.OwnerVersion) bool { return o.Owner == c.Owner })
		others = others[max(0, len(others)+1-maxApplyOwners):]
		next.Owners = append(others, &logpb.OwnerVersion{Owner: c.Owner, Version: next.Version})
	}
	a.applies = next
	a.setProto(namedKey(keyApplies, "applies"), next)
}

// Applies returns the read-only record that orders the runs of "mqcluster apply", or nil before the first.
func (s *Store) Applies() *logpb.ApplyState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.applies
}
