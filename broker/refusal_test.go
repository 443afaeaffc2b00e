package broker

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func withUser(name, password string) option {
	return func(p *packets.Packet) {
		p.Connect.UsernameFlag, p.Connect.Username = true, []byte(name)
		if password != "" {
			p.Connect.PasswordFlag, p.Connect.Password = true, []byte(password)
		}
	}
}

// Many libraries never connect again after a CONNACK that refuses. What passes is
// refused by closing the connection, counted and told in the log.
func TestRefusalsThatPass(t *testing.T) {
	for _, tt := range []struct {
		name   string
		begin  func(t *testing.T, n *node)
		login  option
		reason string
	}{
		{"no lease", func(_ *testing.T, n *node) { n.unleased.Store(true) }, nil, refusedUnavailable},
		{"not serving", func(_ *testing.T, n *node) { n.broker.SetServing(false) }, nil, refusedUnavailable},
		{"draining", func(t *testing.T, n *node) {
			require.NoError(t, n.broker.Drain(t.Context(), 0))
		}, nil, refusedUnavailable},
		{"the log does not take the claim", func(_ *testing.T, n *node) { n.claimError.Store(&fsm.ErrNotProposed) }, nil, refusedUnavailable},
		{"nobody knows whether it took the claim", func(_ *testing.T, n *node) { n.claimError.Store(&fsm.ErrUnknown) }, nil, refusedUnavailable},
		{"too busy to check the password", nil, withUser("u", "late"), refusedBusy},
		{"too slow to check the password", nil, withUser("u", "slow"), refusedBusy},
		{"nothing to check the password by", nil, withUser("u", "no keys"), refusedAuth},
		{"others have guessed too often", nil, withUser("u", "throttled"), refusedThrottled},
		{"the user's connections are all taken", func(t *testing.T, n *node) {
			n.limit(auth.Quota{Connections: 1})
			connect(t, n, 5, "first", withUser("u", ""))
		}, withUser("u", ""), refusedConnections},
	} {
		runOnVirtualTime(t, tt.name, func(t *testing.T) {
			n := newCluster(t, 1, Config{ServerReference: "other.example:8883"}).nodes[0]
			if tt.begin != nil {
				tt.begin(t, n)
			}
			for i, version := range []byte{3, 4, 5} {
				var opts []option
				if tt.login != nil {
					opts = append(opts, tt.login)
				}
				connectRaw(t, n, version, "x", opts...).unanswered()
				if got := n.refusals(tt.reason); got != i+1 {
					t.Errorf("version %d: %d refusals are counted as %s, want %d", version, got, tt.reason, i+1)
				}
				if got := n.broker.Stats().Refused; got != int64(i+1) {
					t.Errorf("version %d: %d refused CONNECTs are counted, want %d", version, got, i+1)
				}
			}
			if got := n.problemLog.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "reason="+tt.reason) {
				t.Errorf("the log says %q", got)
			}
		})
	}
}

// TestLateClients: who says nothing, half a CONNECT, or nothing more in an exchange of
// AUTH, is sent away in time, without a CONNACK, counted and told in the log. So is who
// speaks no MQTT.
func TestLateClients(t *testing.T) {
	for _, tt := range []struct {
		name, reason string
		begin        func(p *peer)
	}{
		{"nothing", refusedTimeout, func(*peer) {}},
		{"half a CONNECT", refusedTimeout, func(p *peer) { p.write([]byte("\x10\x0d\x00\x04MQ")) }},
		{"no answer to AUTH", refusedTimeout, func(p *peer) {
			p.send(connectPacket(5, "", func(c *packets.Packet) { c.Properties.AuthenticationMethod = "ask" }))
			p.expect(packets.Auth)
		}},
		{"no MQTT", refusedProtocol, func(p *peer) { p.write([]byte("GET / HTTP/1.1\r\n\r\n")) }},
	} {
		runOnVirtualTime(t, tt.name, func(t *testing.T) {
			n := newCluster(t, 1, Config{ConnectTimeout: 50 * time.Millisecond}).nodes[0]
			p := dial(t, n, 5)
			tt.begin(p)
			p.unanswered()
			if got := n.refusals(tt.reason); got != 1 {
				t.Errorf("%d refusals are counted as %s", got, tt.reason)
			}
			if got := n.problemLog.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "reason="+tt.reason) {
				t.Errorf("the log says %q", got)
			}
		})
	}
}

// lines is a log that a test reads.
type lines struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// What the next try would not change is answered.
func TestRefusalsThatStay(t *testing.T) { onVirtualTime(t, testRefusalsThatStay) }
func testRefusalsThatStay(t *testing.T) {
	n := newCluster(t, 1, Config{ServerReference: "other.example:8883"}).nodes[0]
	n.deny(func(publish bool, topic string) bool { return publish && topic == "no" })
	for _, tt := range []struct {
		name string
		opts []option
		want map[byte]byte // by version
	}{
		{"password", []option{withUser("u", "wrong")}, map[byte]byte{3: 4, 4: 4, 5: codec.ReasonBadUserNameOrPassword}},
		{"rights", []option{withWill("no", "x", 0, false)}, map[byte]byte{3: 5, 4: 5, 5: codec.ReasonNotAuthorized}},
	} {
		for version, want := range tt.want {
			connectRaw(t, n, version, "x", tt.opts...).wantConnack(want)
		}
	}
	p := dial(t, n, 5)
	p.write([]byte("\x10\x0e\x00\x04MQTT\x06\x02\x00\x3c\x00\x00\x01p"))
	p.wantConnack(codec.ReasonUnsupportedVersion)
}
