//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

type Fields = map[string]any

// SetSources changes auth.sources of all nodes while they run.
func (c *Cluster) SetSources(sources Fields) {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Edit(func(file Fields) { file["auth"] = Fields{"sources": sources} })
		n.Apply()
	}
}

const BadLogin = 0x86

// As is the login of a user whose password follows from its name.
func (n *Node) As(name string) Login { return Login{n.TLS, n.Cluster.ClientTLS, name, "pw-" + name} }

// Hears logs in, leaves, and returns how long the answer took.
func (l Login) Hears(t *testing.T, reason byte) time.Duration {
	t.Helper()
	began := time.Now()
	c, ack, err := l.Connect(t, Clean(""))
	if err != nil || ack.Reason != reason {
		t.Errorf("user %q is answered %v, %v; want 0x%02x", l.User, ack, err, reason)
	} else {
		_ = c.Close()
	}
	return time.Since(began)
}

// Insist comes again while the server is busy, as devices do.
func (l Login) Insist(t *testing.T, o rawmqtt.Connect) (*Client, error) {
	t.Helper()
	for end := time.Now().Add(10 * Patience); ; time.Sleep(time.Second) {
		c, ack, err := l.Connect(t, o)
		if err == nil && ack.Reason == 0 {
			return c, nil
		} else if err == nil {
			_ = c.Close()
			err = fmt.Errorf("user %s is refused: %v", l.User, ack)
		}
		if time.Now().After(end) || ack != nil {
			return nil, err
		}
	}
}

func (c *Client) MayPublish(topics map[string]bool) {
	c.T.Helper()
	for topic, may := range topics {
		if ack, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: c.Next()}); err != nil || (ack.Reason < 0x80) != may {
			c.T.Errorf("publish to %s: %v, %v; allowed: %t", topic, ack, err, may)
		}
	}
}

func Says(t *testing.T, text string, words ...string) {
	t.Helper()
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("no %q in:\n%s", w, text)
		}
	}
}

const (
	LDAPSuffix = "dc=example,dc=org"
	LDAPPeople = "ou=people," + LDAPSuffix
	LDAPGroups = "ou=groups," + LDAPSuffix
)

// DeviceRegistry is a service for EMQX that decides by the client ID. The meters share one password, and each door has
// its own. It allows each device the topics under its ID, or a lock those under its password.
type DeviceRegistry struct {
	Down    atomic.Bool
	Delay   atomic.Int64
	Revoked sync.Map // client IDs
}

func (s *DeviceRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Username, Password, ClientID string }
	_ = json.NewDecoder(r.Body).Decode(&q)    // An empty request is denied.
	time.Sleep(time.Duration(s.Delay.Load())) // The service is slow.
	_, revoked := s.Revoked.Load(q.ClientID)
	isMeter := strings.HasSuffix(q.Username, "meters") && q.Password == "product-key" && q.ClientID != "stranger"
	switch {
	case s.Down.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
	case !revoked && (isMeter || q.Username == "locks" || q.Username == "doors" && q.Password == "secret-"+q.ClientID):
		rule := Fields{"permission": "allow", "action": "all", "topic": "dev/" + q.ClientID + "/#"}
		if q.Username == "locks" {
			rule["topic"] = "dev/" + q.Password + "/#"
		}
		tenant, _, _ := strings.Cut(q.Username, ".")
		_ = json.NewEncoder(w).Encode(Fields{"result": "allow", "acl": []Fields{rule}, "tenant": tenant}) // The login fails if this does.
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}

// IsNotAdmitted accepts a refusal and a close without CONNACK.
func (l Login) IsNotAdmitted(t *testing.T, client string) {
	t.Helper()
	if _, ack, err := l.Connect(t, Clean(client)); err == nil && ack.Reason == 0 {
		t.Errorf("%s is admitted as %s", client, l.User)
	}
}
