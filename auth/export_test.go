package auth

import (
	"fmt"
	"iter"
	"slices"
)

// Reformat parses hash and writes it again.
func Reformat(hash string) (string, error) {
	h, err := parseHash(hash)
	return fmt.Sprint(h), err
}

// Dummy is the hash that unknown users are verified against.
func (v *Verifier) Dummy() string { return v.dummy.Load().String() }

// Hold takes a place in the pool, as a verification under way does.
func (v *Verifier) Hold() (release func()) {
	v.pending <- struct{}{}
	v.slots <- struct{}{}
	return func() { <-v.slots; <-v.pending }
}

// Pending is how many verify or wait.
func (v *Verifier) Pending() int { return len(v.pending) }

// Users yields all users by name, for listings.
func (p *Policy) Users() iter.Seq[User] {
	return func(yield func(User) bool) {
		p.users.all()(func(u *User) bool { return yield(*u) })
	}
}

// ACLs yields the rules of all subjects that have some, by subject.
func (p *Policy) ACLs() iter.Seq[ACL] {
	return func(yield func(ACL) bool) {
		p.acls.all()(func(s *ruleset) bool { return yield(s.acl) })
	}
}

// Len returns the number of users and of subjects with rules.
func (p *Policy) Len() (users, subjects int) { return p.users.n, p.acls.n }

// all yields the values by name.
func (s shards[V]) all() iter.Seq[V] {
	return func(yield func(V) bool) {
		entries := make([]entry[V], 0, s.n)
		for _, sh := range s.shards {
			if sh != nil {
				entries = append(entries, sh.entries...)
			}
		}
		slices.SortFunc(entries, func(a, b entry[V]) int { return compareEntry(a, b.name) })
		for _, e := range entries {
			if !yield(e.value) {
				return
			}
		}
	}
}

// Rights returns what the user may do as that client id, without a certificate.
func (p *Policy) Rights(user, clientID string) *Rights {
	return p.RightsOf(Who{User: user, ClientID: clientID})
}

// Explain is ExplainTo a client without a certificate.
func (p *Policy) Explain(user, clientID string, action Action, target string) Explanation {
	return p.ExplainTo(Who{User: user, ClientID: clientID}, action, target)
}
