package fsm

import (
	"bytes"
	"crypto/subtle"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/session"
	"google.golang.org/protobuf/proto"
)

// Users that no operator has made: a source has vouched for them, or they have enrolled.

// The operations of the audit that such users cause by themselves.
const (
	AuditLearn = "user/learn"
	AuditEnrol = "cert/enrol"
)

// MoveConnector names the bridge of a move. While it is there, the log notes who has come.
const MoveConnector = "move"

func (a *applier) userLearn(c *logpb.UserLearn, at session.Pos) error {
	old, u := a.users[c.Name], &logpb.User{Name: c.Name}
	if old != nil {
		u = proto.CloneOf(old)
	}
	if u.Version != c.Version || old != nil && !userOf(old).MayComeFrom(c.Origin.GetSource()) {
		return refused("user %q was changed meanwhile", c.Name)
	}
	if u.Origin, u.CheckedAt = c.Origin, a.stamp; c.Hash != nil {
		u.Hash, u.Scram, u.Version = *c.Hash, "", uint64(at)
	}
	if c.Hash == nil && proto.Equal(old.GetOrigin(), c.Origin) {
		a.storeUser(u) // a new policy would have every client look up its rights again
	} else {
		a.changeUser(u)
	}
	return nil
}

// noteMoved notes a user's first connection during a move.
func (a *applier) noteMoved(name string) {
	if a.table.connectors[MoveConnector] == nil {
		return
	}
	if u := a.users[name]; u != nil && u.MovedAt == 0 {
		u = proto.CloneOf(u)
		u.MovedAt = a.stamp
		a.storeUser(u)
	}
}

// MayEnrol says why the log would refuse c now. A refusal then costs no entry.
func (s *Store) MayEnrol(c *logpb.Enrol) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.state.mayEnrol(c)
	return err
}

// ErrNoCode says that no code for devices has that secret.
var ErrNoCode = refused("the code is not known: make one with mqcluster enrolment create")

func (st *state) mayEnrol(c *logpb.Enrol) (again bool, err error) {
	t, u := st.tokens[c.Id], st.users[c.Name]
	if t.GetEnrolment() == nil || subtle.ConstantTimeCompare(t.Hash, c.Hash) != 1 {
		return false, ErrNoCode
	}
	again = slices.ContainsFunc(t.KeyHashes, func(h []byte) bool { return bytes.Equal(h, c.KeyHash) })
	switch {
	case t.ExpiresAt <= st.stamp:
		err = refused("the code has expired: make a new one with mqcluster enrolment create")
	case again && (u.GetOrigin().GetSource() != auth.FromEnrolment || u.Disabled || st.anyRevoked(c.Name)):
		err = refused("device %q was removed, disabled or revoked since it enrolled with this key", c.Name)
	case again:
	case !strings.HasPrefix(c.Name, t.Enrolment.Prefix):
		err = refused("the code is for names that begin with %q: change the CN of the request", t.Enrolment.Prefix)
	case u != nil:
		err = refused("there is a user %q already: renew with its certificate, or remove it first", c.Name)
	case len(t.KeyHashes) >= int(t.Uses):
		err = refused("the code is used up: make a new one with mqcluster enrolment create")
	}
	return again, err
}

func (st *state) anyRevoked(subject string) bool {
	for _, c := range st.certs {
		if c.Revoked && c.Subject == subject {
			return true
		}
	}
	return false
}

func (a *applier) enrol(c *logpb.Enrol) error {
	if again, err := a.mayEnrol(c); again || err != nil {
		return err
	}
	t := a.tokens[c.Id]
	a.spend(t, c.KeyHash)
	a.changeUser(&logpb.User{
		Name: c.Name, CheckedAt: a.stamp,
		Origin: &logpb.Origin{Source: auth.FromEnrolment, Roles: []string{t.Enrolment.Group}, Lifetime: t.Enrolment.Lifetime},
	})
	return nil
}

// User returns the record of a user, or nil. It is not to be changed.
func (s *Store) User(name string) *logpb.User {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.users[name]
}
