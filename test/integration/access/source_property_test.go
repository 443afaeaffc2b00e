//go:build linux

package access

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// verdict is how a changingService answers about one device.
type verdict int

const (
	denies verdict = iota
	allowsNarrow
	allowsWide
	malformed
	fails
	silent
	verdicts // the number of them
)

// access is what a verdict gives a device that has the right password: denies, allowsNarrow or allowsWide.
func (v verdict) access() verdict {
	if v == allowsNarrow || v == allowsWide {
		return v
	}
	return denies
}

// changingService is a service for EMQX. A password is the Unix time until which it is valid.
type changingService struct {
	mu       sync.Mutex
	isDown   bool
	verdicts map[string]verdict // by client ID
	isSlow   map[string]bool
	lifetime map[string]time.Duration // of a connection; 0 gives no expire_at
	requests int                      // without the probes
}

func (s *changingService) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Password, ClientID string }
	_ = json.NewDecoder(r.Body).Decode(&q) // An empty request is denied.
	s.mu.Lock()
	v, isDevice := s.verdicts[q.ClientID]
	isDown, isSlow, lifetime := s.isDown, s.isSlow[q.ClientID], s.lifetime[q.ClientID]
	if isDevice {
		s.requests++
	}
	s.mu.Unlock()
	if until, _ := strconv.ParseInt(q.Password, 10, 64); v.access() != denies && time.Now().Unix() > until {
		v = denies
	}
	if isSlow {
		time.Sleep(2 * time.Second) // The timeout is three seconds.
	}
	rule := harness.Fields{"permission": "allow", "action": "publish", "topic": "plant/#"}
	answer := harness.Fields{"result": "allow", "acl": []harness.Fields{rule}}
	if lifetime > 0 {
		answer["expire_at"] = time.Now().Add(lifetime).Unix()
	}
	switch {
	case isDown:
		w.WriteHeader(http.StatusServiceUnavailable)
	case v == fails:
		w.WriteHeader(http.StatusInternalServerError)
	case v == silent:
		<-r.Context().Done()
	case v == denies:
		answer["result"] = "deny"
	case v == allowsNarrow:
		rule["topic"] = "plant/report"
	case v == malformed:
		rule["ipaddr"] = "10.0.0.0/8"
	}
	_ = json.NewEncoder(w).Encode(answer) // The login fails if this does.
}

// modelDevice is a device with what the manual says about its access.
type modelDevice struct {
	id, user string
	conn     *harness.Client // nil while it is offline
	node     *harness.Node
	has      verdict   // the access of conn
	expires  time.Time // of conn; zero for never
	cached   verdict   // the access that its lasting password has in the cache
}

// accessModel drives devices against a changingService, and checks after each change that they have exactly the access that
// the manual gives them.
type accessModel struct {
	*harness.Cluster
	service                 *changingService
	devices                 []*modelDevice
	random                  *rand.Rand
	perConnection, expiring bool
}

// settleTime is longer than a password that expires lives, plus remember, plus the time of a recheck.
const settleTime = 70 * time.Second

func TestAccessFollowsAChangingService(t *testing.T) {
	for _, mode := range []string{"cache, lasting", "cache, expiring", "per connection, lasting", "per connection, expiring"} {
		t.Run(mode, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				m := &accessModel{
					Cluster: harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes}), random: rand.New(rand.NewPCG(seed.Get(t), uint64(len(mode)))),
					service:       &changingService{verdicts: map[string]verdict{}, isSlow: map[string]bool{}, lifetime: map[string]time.Duration{}},
					perConnection: strings.HasPrefix(mode, "per connection"), expiring: strings.HasSuffix(mode, "expiring"),
				}
				service := harness.Fields{"url": harness.StartHTTPServer(t, m.service).URL, "emqx": true, "per_connection": m.perConnection}
				m.SetSources(harness.Fields{"order": []string{"http"}, "remember": "20s", "http": service})
				m.Nodes[0].CLI("acl", "set", "*", "deny both #")
				for i := range 6 { // With only two users, refusing them all is no outage. TestSourceRefusesEverybody covers that.
					d := &modelDevice{id: fmt.Sprint("d", i), user: fmt.Sprint("product", i%2)}
					if m.devices = append(m.devices, d); m.perConnection && i < 2 {
						m.service.lifetime[d.id] = settleTime * 3 / 2
					}
				}
				for step := range seed.Cases(10) {
					m.step(step%5 == 3)
				}
			})
		})
	}
}

func (m *accessModel) step(failsOver bool) {
	if failsOver {
		dead := m.Leader()
		dead.Kill()
		defer m.WaitWhole()
		defer dead.Restart()
		for _, d := range m.devices {
			if d.node == dead {
				d.conn = nil
			}
		}
		m.Leader() // The service changes only after the election, so that its answers can be stored.
	}
	s := m.service
	s.mu.Lock()
	s.isDown, s.requests = m.random.IntN(8) == 0, 0
	for _, d := range m.devices {
		if s.verdicts[d.id] = verdict(m.random.IntN(int(verdicts))); m.random.IntN(4) == 0 {
			s.verdicts[d.id] = allowsWide // There must often be access to lose.
		}
		s.isSlow[d.id] = m.random.IntN(5) == 0
	}
	s.mu.Unlock()
	time.Sleep(settleTime) // The nodes recheck their connections.
	s.mu.Lock()
	if m.perConnection && s.requests > 0 {
		m.T.Errorf("the service got %d requests without a login", s.requests)
	}
	s.mu.Unlock()
	for _, d := range m.devices {
		if d.conn != nil {
			m.checkConnection(d)
		}
	}
	for _, d := range m.devices {
		if m.random.IntN(3) > 0 {
			m.checkLogin(d)
		}
	}
}

// answer returns the access that the service gives a device now, and whether it gives any answer.
func (m *accessModel) answer(d *modelDevice) (_ verdict, answers bool) {
	v := m.service.verdicts[d.id] // Only this goroutine changes it.
	return v.access(), !m.service.isDown && v != fails && v != silent
}

func (m *accessModel) checkConnection(d *modelDevice) {
	switch access, answers := m.answer(d); {
	case !d.expires.IsZero() && time.Until(d.expires).Abs() < 5*time.Second:
		return // The service and this test do not read the clock at the same moment.
	case !d.expires.IsZero() && time.Until(d.expires) < 0:
		d.has = denies
	case m.perConnection || !answers:
	case m.expiring:
		d.has = denies // The service has refused the password of the login, which has expired.
	default:
		d.has, d.cached = access, access
	}
	if err := d.conn.Ping(); (err != nil) != (d.has == denies) {
		m.T.Fatalf("%s should have access %d with the verdict %d, but its ping gets %v", d.id, d.has, m.service.verdicts[d.id], err)
	}
	m.checkAccess(d)
}

func (m *accessModel) checkLogin(d *modelDevice) {
	if d.conn != nil {
		_ = d.conn.Close() // It may have expired.
	}
	access, answers := m.answer(d)
	switch {
	case answers:
		d.has, d.cached = access, access
	case m.perConnection || m.expiring:
		d.has = denies
	default:
		d.has = d.cached
	}
	validUntil := int64(1 << 40)
	if m.expiring {
		validUntil = time.Now().Unix() + 30
	}
	running, o := m.Running(), harness.Clean(d.id)
	d.node, o.KeepAlive = running[m.random.IntN(len(running))], 0
	conn, ack, err := harness.Login{Address: d.node.Plain, User: d.user, Pass: fmt.Sprint(validUntil)}.Connect(m.T, o)
	if admitted := err == nil && ack.Reason == 0; admitted != (d.has != denies) || answers && err != nil {
		m.T.Fatalf("%s should have access %d with the verdict %d, but its login gets %v, %v", d.id, d.has, m.service.verdicts[d.id], ack, err)
	}
	if d.conn, d.expires = conn, (time.Time{}); m.service.lifetime[d.id] > 0 {
		d.expires = time.Now().Add(m.service.lifetime[d.id])
	}
	m.checkAccess(d)
}

func (m *accessModel) checkAccess(d *modelDevice) {
	if d.has == denies {
		d.conn = nil
		return
	}
	d.conn.MayPublish(map[string]bool{"plant/report": true, "plant/valve": d.has == allowsWide})
}
