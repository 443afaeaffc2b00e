//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// trait is something that a way to log in depends on.
type trait int

const (
	localUser trait = 1 << iota
	ldapUser
	httpUser
	byPassword
	byScram
	byCertificate
	byToken
	ofSource = ldapUser | httpUser
	anyUser  = localUser | ofSource
)

func loginMethods() map[string]trait {
	return map[string]trait{
		"anonymous":            0,
		"password":             localUser | byPassword,
		"scram":                localUser | byScram,
		"certificate":          localUser | byCertificate,
		"certificate-password": localUser | byCertificate | byPassword,
		"token":                byToken,
		"token-user":           localUser | byToken,
		"ldap":                 ldapUser | byPassword,
		"ldap-certificate":     ldapUser | byCertificate,
		"ldap-token":           ldapUser | byToken,
		"http":                 httpUser | byPassword,
	}
}

// accessLoss is a way to lose access.
type accessLoss struct {
	name    string
	applies func(trait) bool
	// brief: the credentials expire by themselves, soon after they are issued.
	brief bool
	// connected: the client loses its permissions and not its connection.
	connected bool
	do        func(*holder)
}

func accessLosses(s *accessSite) []accessLoss {
	with := func(sets ...trait) func(trait) bool {
		return func(t trait) bool { return !slices.ContainsFunc(sets, func(set trait) bool { return t&set == 0 }) }
	}
	ownUser := func(t trait) bool { return t&localUser != 0 && t&byToken == 0 } // a token's user need not exist
	cli := s.Nodes[0].CLI
	return []accessLoss{
		{name: "certificate-expires", applies: with(byCertificate), brief: true},
		{name: "token-expires", applies: with(byToken), brief: true},
		{name: "answer-expires", applies: with(httpUser), brief: true},
		{name: "user-expires", applies: with(anyUser), do: func(h *holder) { cli("user", "expire", h.name, "1s") }},
		{name: "disabled", applies: with(anyUser), do: func(h *holder) { cli("user", "disable", h.name) }},
		{name: "removed", applies: ownUser, do: func(h *holder) { cli("user", "rm", h.name) }},
		{name: "replaced", applies: ownUser, do: func(h *holder) {
			cli("user", "rm", h.name)
			s.AddUser(h.name, "a new user's")
		}},
		{name: "new-password", applies: with(byPassword | byScram), do: func(h *holder) {
			cli("user", "passwd", h.name, "--password-file", s.File("new", "another"))
		}},
		{name: "user-banned", applies: with(anyUser | byToken), do: func(h *holder) { cli("ban", "add", "user", h.name) }},
		{name: "client-banned", applies: with(), do: func(h *holder) { cli("ban", "add", "client", h.name) }},
		{name: "revoked", applies: with(byCertificate), do: func(h *holder) { cli("cert", "revoke", h.pair.Leaf.SerialNumber.Text(16)) }},
		{name: "all-revoked", applies: with(byCertificate), do: func(h *holder) { cli("cert", "revoke", "--user", h.name) }},
		{name: "account-removed", applies: with(ofSource), do: func(h *holder) {
			if s.accounts.Delete(h.name); h.is(ldapUser) {
				s.Must(s.root.Del(ldap.NewDelRequest(h.dn(), nil)))
			}
		}},
		{name: "password-reset", applies: with(ldapUser, byPassword), do: func(h *holder) {
			_, err := s.root.PasswordModify(ldap.NewPasswordModifyRequest(h.dn(), "", "another"))
			s.Must(err)
		}},
		{name: "account-locked", applies: with(ldapUser), do: func(h *holder) {
			change := ldap.NewModifyRequest(h.dn(), nil)
			change.Add("pwdAccountLockedTime", []string{"000001010000Z"})
			s.Must(s.root.Modify(change))
		}},
		{name: "left-group", applies: with(ldapUser), connected: true, do: func(h *holder) {
			change := ldap.NewModifyRequest(staffGroup, nil)
			change.Delete("member", []string{h.dn()})
			s.Must(s.root.Modify(change))
		}},
	}
}

// TestAccessEnds crosses every way to log in with every way to lose access. One set of clients
// loses it before all nodes restart, one afterwards, and one not at all.
func TestAccessEnds(t *testing.T) {
	t.Parallel()
	s := newAccessSite(t)
	var keep, before, after []*holder
	for method, traits := range loginMethods() {
		keep = append(keep, &holder{accessSite: s, name: method, traits: traits})
		for _, loss := range accessLosses(s) {
			if loss.applies(traits) {
				before = append(before, &holder{accessSite: s, name: method + "." + loss.name + ".1", traits: traits, loss: loss})
				after = append(after, &holder{accessSite: s, name: method + "." + loss.name + ".2", traits: traits, loss: loss})
			}
		}
	}
	for _, h := range slices.Concat(keep, before, after) {
		if !h.loss.brief {
			h.issue()
		}
	}
	s.loseAccess(before, keep)

	s.KillAll()
	s.StartAll()
	s.WaitWhole()
	for i, h := range before {
		h.wantRefused(s.Nodes[i%len(s.Nodes)])
	}
	s.loseAccess(after, keep)

	// An outage ends nobody's access until max_age has passed, and then only that of the sources' users.
	s.directory.kill()
	s.service.Close()
	harness.Await(t, harness.Patience, func() bool {
		for _, h := range keep {
			h.connect(s.Nodes[0])
		}
		return s.Nodes[0].Metric("mqcluster_node_sources_down") == 2
	}, func() string { return "the sources do not count as down" })
	s.configure("max_age", "1s")
	for _, h := range keep {
		if !h.is(ofSource) {
			continue
		}
		h.wantEnded()
		if c, ack, _ := h.login(s.Nodes[0]); c != nil {
			t.Errorf("%s logs in after max_age: %v", h.name, ack)
		}
	}
	for _, h := range keep {
		if !h.is(ofSource) && !h.works(h.conn) {
			t.Errorf("%s has lost its access with the sources", h.name)
		}
	}
	t.Logf("%d combinations, each before and after a restart", len(before))
}

// loseAccess connects all clients, takes the access of some away, and checks both kinds.
func (s *accessSite) loseAccess(lose, keep []*holder) {
	s.T.Helper()
	node := func(i int) *harness.Node { return s.Nodes[i%len(s.Nodes)] }
	for i, h := range slices.Concat(lose, keep) {
		if h.loss.brief {
			h.issue()
		}
		h.connect(node(i))
	}
	for _, h := range lose {
		if !h.loss.brief {
			h.loss.do(h)
		}
	}
	// All connections first: no new login may be what makes a node notice.
	for _, h := range lose {
		h.wantEnded()
	}
	for i, h := range lose {
		h.wantRefused(node(i + 1))
	}
	for i, h := range keep {
		if !h.works(h.conn) {
			s.T.Errorf("%s has lost its access without a cause", h.name)
		}
		h.connect(node(i + 1))
	}
}

func (h *holder) wantEnded() {
	h.T.Helper()
	if h.loss.connected {
		harness.Await(h.T, harness.Patience, func() bool { return !h.works(h.conn) }, func() string { return h.name + " keeps its permissions" })
		if err := h.conn.Ping(); err != nil {
			h.T.Errorf("%s has lost its connection with its group: %v", h.name, err)
		}
	} else if _, err := h.conn.AwaitClose(briefLife + harness.Patience); err != nil {
		h.T.Fatalf("%s stays connected: %v", h.name, err)
	}
}

// wantRefused accepts only a refusal of the credentials, not that of a node which cannot answer.
func (h *holder) wantRefused(n *harness.Node) {
	h.T.Helper()
	c, ack, err := h.login(n)
	switch {
	case c != nil && (!h.loss.connected || h.works(c)):
		h.T.Errorf("%s is admitted at %s", h.name, n.ID)
	case c != nil:
	case h.loss.connected:
		h.T.Errorf("%s cannot log in without its group: %v %v", h.name, ack, err)
	case ack != nil && ack.Reason != harness.BadLogin && ack.Reason != 0x8a:
		h.T.Errorf("%s is answered %v", h.name, ack)
	case ack == nil && (!h.is(byCertificate) || errors.Is(err, rawmqtt.ErrTimeout)):
		h.T.Errorf("%s gets no answer: %v", h.name, err)
	}
}

// briefLife leaves a loaded machine time to connect.
const briefLife = 15 * time.Second

func (h *holder) dn() string { return fmt.Sprintf("uid=%s,%s", h.name, harness.LDAPPeople) }
