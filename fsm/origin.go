package fsm

import (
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

// User returns the record of a user, or nil. It is not to be changed.
func (s *Store) User(name string) *logpb.User {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.users[name]
}
