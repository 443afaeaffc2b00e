//go:build linux

package messaging

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// floatingSite is a cluster whose hosts report a floating address. Its observer sees all wills.
type floatingSite struct {
	*harness.Cluster
	address             net.Listener
	holder, next, third *harness.Node
	observer            *harness.Client
}

func newFloatingSite(t *testing.T) *floatingSite {
	c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
	s := &floatingSite{Cluster: c, address: inprocess.Listen(t), holder: c.Leader(), next: c.Followers()[0], third: c.Followers()[1]}
	t.Cleanup(func() { _ = s.address.Close() })
	s.moveTo(s.holder)
	time.Sleep(5 * time.Second)
	s.observer = s.third.Connect(rawmqtt.Connect{Version: 5, ClientID: "observer", CleanStart: true})
	s.observer.Sub(rawmqtt.Sub("will", 1))
	return s
}

// moveTo makes a host serve the address from now on, or none.
func (s *floatingSite) moveTo(holder *harness.Node) {
	since, address := time.Now(), netip.MustParseAddrPort(s.address.Addr().String())
	s.Bubble().SetEndpoints(func(node string) floating.Report {
		if holder == nil || node != holder.ID {
			return floating.Report{Address: address, State: floating.Backup}
		}
		return floating.Report{Address: address, State: floating.Master, Holds: true, ServingFor: time.Since(since) + 1}
	})
}

func connectWithWill(n *harness.Node, id, will string, keepAlive uint16) *harness.Client {
	return n.ConnectWhenServing(rawmqtt.Connect{
		Version: 4, ClientID: id, CleanStart: true, KeepAlive: keepAlive, Will: &rawmqtt.Will{Topic: "will", Payload: []byte(will), QoS: 1},
	})
}

func (s *floatingSite) expectWills(t *testing.T, within time.Duration, want ...string) {
	t.Helper()
	var got []string
	for _, p := range s.observer.Messages(len(want), within) {
		got = append(got, string(p.Payload))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("want the wills %v, got %v", want, got)
	}
}

// expectPromptWills ends connections in each way while nothing moves.
func (s *floatingSite) expectPromptWills(t *testing.T) {
	t.Helper()
	const prompt = 50 * time.Millisecond
	require.NoError(t, connectWithWill(s.next, "closes", "closed", 0).Close())
	s.expectWills(t, prompt, "closed")
	connectWithWill(s.next, "twice", "taken over", 0)
	connectWithWill(s.third, "twice", "silent", 2)
	s.expectWills(t, prompt, "taken over")
	s.expectWills(t, 4*time.Second, "silent")
}

func TestWillsWhenTheAddressMoves(t *testing.T) {
	for name, c := range map[string]struct {
		fault  func(*floatingSite)
		closes bool // The nodes see the connections close. Otherwise they stay half open.
		stays  bool // The address ends where it was.
	}{
		"cable":                   {fault: func(s *floatingSite) { s.Links.Isolate(s.holder); _ = s.address.Close() }},
		"power":                   {fault: func(s *floatingSite) { _ = s.address.Close(); s.holder.Kill() }},
		"shutdown":                {fault: func(s *floatingSite) { s.holder.Stop(); s.moveTo(s.next) }, closes: true},
		"keepalived stops":        {fault: func(s *floatingSite) { s.moveTo(nil) }},
		"HAProxy stops":           {fault: func(s *floatingSite) { s.moveTo(nil) }, closes: true, stays: true},
		"HAProxy is back at once": {fault: func(s *floatingSite) { s.moveTo(s.holder) }, closes: true, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				s := newFloatingSite(t)
				var old []*harness.Client
				nodes := []*harness.Node{s.holder, s.next, s.third}
				for _, n := range nodes {
					for _, kind := range []string{"early", "late", "renamed", "gone"} {
						old = append(old, connectWithWill(n, kind+n.ID, kind+n.ID, 10))
					}
				}
				time.Sleep(time.Second)
				if c.fault(s); c.closes {
					for _, client := range old {
						_ = client.Close() // Its node may have closed it.
					}
				}
				time.Sleep(3 * time.Second)
				if s.moveTo(s.next); c.stays {
					s.moveTo(s.holder)
				}
				for _, n := range nodes {
					connectWithWill(s.next, "early"+n.ID, "early"+n.ID, 0)
					connectWithWill(s.next, "", "renamed"+n.ID, 0)
				}
				s.observer.Quiet(40 * time.Second)
				for _, n := range nodes {
					connectWithWill(s.next, "late"+n.ID, "late"+n.ID, 0)
				}
				s.expectPromptWills(t)
				s.expectWills(t, 30*time.Second, "gone"+s.holder.ID, "gone"+s.next.ID, "gone"+s.third.ID)
				s.observer.Quiet(20 * time.Second)
			})
		})
	}
}

// A stopped node looks like a failed holder, but its host still serves the address.
func TestNothingMovesWhileTheHoldersNodeRestarts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s := newFloatingSite(t)
		older := connectWithWill(s.next, "older", "older", 0)
		for _, step := range []func(){func() {}, s.holder.Stop, func() { s.holder.Start(); s.holder.WaitReady(harness.Patience) }} {
			step()
			for range 3 {
				s.expectPromptWills(t)
				if out := s.next.CLI("status"); !strings.Contains(out, s.holder.ID+" holder") || strings.Contains(out, "endpoint_") {
					t.Errorf("the status is:\n%s", out)
				}
			}
		}
		require.NoError(t, older.Close())
		s.expectWills(t, time.Second, "older")
		if s.holder.Metric("mqcluster_node_endpoint_holder") != 1 || s.next.Metric("mqcluster_node_endpoint_holder") != 0 ||
			s.next.Metric("mqcluster_node_endpoint_standby") != 1 {
			t.Error("the metrics do not show the holder and the standby")
		}

		s.moveTo(nil)
		s.next.AwaitStatus("the alarm", harness.HasAlarm("endpoint_no_holder", ""))
		s.Bubble().SetEndpoints(func(string) floating.Report { return floating.Report{} })
		s.next.AwaitStatus("no endpoint", func(status api.Status) bool { return status.Endpoint == nil })
		time.Sleep(3 * time.Second)
		connectWithWill(s.holder, "orphan", "orphan", 0)
		s.holder.Kill()
		s.expectWills(t, 15*time.Second, "orphan")
	})
}
