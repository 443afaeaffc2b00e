package fsm

import (
	"bytes"
	"crypto/subtle"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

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
