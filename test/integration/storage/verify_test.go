//go:build linux

package storage

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// verifyLoad publishes QoS 1 messages that sessions are owed, and retained ones, until
// the function that it returns is called.
func verifyLoad(t *testing.T, c *harness.Cluster, sessions int) (stop func()) {
	t.Helper()
	var ended atomic.Bool
	var all sync.WaitGroup
	var acked atomic.Int64
	for i, n := range c.Nodes {
		p := n.Connect(harness.Clean(fmt.Sprint("load-", i)))
		all.Go(func() {
			for k := 0; !ended.Load(); k++ {
				out := rawmqtt.Publish{Topic: fmt.Sprintf("queue/%d/load", k%sessions), QoS: 1, ID: uint16(k%60_000 + 1), Payload: fmt.Append(nil, k)}
				if k%3 == 0 {
					out.Topic, out.Retain = fmt.Sprintf("kept/load/%d/%d", i, k%50), true
				}
				if _, err := p.PublishAcked(out); err != nil {
					t.Errorf("the load: %v", err)
					return
				}
				acked.Add(1)
			}
		})
		// A session that reads, so that queues are collected meanwhile, on each node
		// when it likes.
		s := n.Connect(harness.Persistent(fmt.Sprint("reader-", i), 3600))
		s.Sub(rawmqtt.Sub("queue/+/load", 1))
		all.Go(func() {
			for !ended.Load() {
				if _, err := s.Read(200 * time.Millisecond); err != nil && !errors.Is(err, rawmqtt.ErrTimeout) {
					t.Errorf("the reader: %v", err)
					return
				}
			}
			s.Disconnect(0)
		})
	}
	return func() {
		ended.Store(true)
		all.Wait()
		t.Logf("%d publishes of the load were acknowledged", acked.Load())
	}
}

// TestVerify: under load the nodes agree; a byte that is flipped on one is found, and
// named with its node and key. The long form has a million retained and a million
// queued messages.
func TestVerify(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const sessions = 100
		count := 5_000
		if harness.Long() {
			count = 1_000_000
		}
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--storage.verify-interval", "0s"}}) // the differences are to stay
		first := c.Nodes[0]
		first.CLI("setting", "set", "queue.max_messages", "100000000")
		for k := range sessions {
			s := c.Nodes[k%3].Connect(harness.Persistent(fmt.Sprint("session-", k), 360_000))
			s.Sub(rawmqtt.Sub(fmt.Sprintf("queue/%d/#", k), 1))
			s.Disconnect(0)
		}
		start := time.Now()
		publishAll(t, first, count, func(i int) rawmqtt.Publish {
			return rawmqtt.Publish{Topic: fmt.Sprintf("kept/%d/%d", i%1000, i), Retain: true, Payload: fmt.Appendf(nil, "%064d", i)}
		})
		publishAll(t, first, count, func(i int) rawmqtt.Publish {
			return rawmqtt.Publish{Topic: fmt.Sprintf("queue/%d/x", i%sessions), Payload: fmt.Appendf(nil, "%064d", i)}
		})
		t.Logf("%d retained and %d queued messages after %v", count, count, time.Since(start).Round(time.Millisecond))

		stop := verifyLoad(t, c, sessions)
		for range 2 {
			start := time.Now()
			v, agrees := c.Nodes[1].Verify()
			if !agrees || len(v.Nodes) != 3 || len(v.Differences) > 0 {
				t.Fatalf("the nodes do not agree: %+v", v)
			}
			for _, n := range v.Nodes {
				if n.Records != v.Nodes[0].Records || n.Records < uint64(3*count) || n.Bytes != v.Nodes[0].Bytes {
					t.Errorf("they agree on %+v", v.Nodes)
				}
			}
			t.Logf("under load, %d records of %d bytes on each node: agreed after %v", v.Nodes[0].Records, v.Nodes[0].Bytes, time.Since(start).Round(time.Millisecond))
		}
		stop()

		bad := c.Followers()[0]
		for _, tt := range []struct{ prefix, kind, name string }{
			{"rkept\x017\x01", "retained message", "kept/7/"},
			{"m", "queued message", "log index "},
			{"ssession-4", "session", "session-4"},
			{"bsession-5", "subscription", "queue/5"},
		} {
			bad.Stop()
			bad.FlipByte(t, tt.prefix)
			bad.Restart()
			start := time.Now()
			v, agrees := first.Verify()
			found := false
			for _, d := range v.Differences {
				found = found || d.Kind == tt.kind && strings.Contains(d.Name, tt.name) && slices.Equal(d.Nodes, []string{bad.ID})
				for _, n := range d.Nodes {
					if n != bad.ID {
						t.Errorf("%s: node %s is accused: %+v", tt.kind, n, d)
					}
				}
			}
			if agrees || !found {
				t.Errorf("a byte of %q of %s was flipped, and verify says %+v", tt.prefix, bad.ID, v)
			}
			t.Logf("%s: found after %v", tt.kind, time.Since(start).Round(time.Millisecond))
			out, err := first.TryCLI("", "verify")
			if err == nil || !strings.Contains(out, "on node "+bad.ID+": ") || !strings.Contains(out, tt.kind) {
				t.Errorf("verify for people: %v\n%s", err, out)
			}
		}

		// One that is down is not passed over in silence.
		bad.Stop()
		var v harness.Verification
		harness.Await(t, harness.Patience, func() bool {
			v, _ = first.Verify()
			for _, n := range v.Nodes {
				if n.Node == bad.ID {
					return n.Error != ""
				}
			}
			return false
		}, func() string { return fmt.Sprintf("a node that is down is not named: %+v", v) })
	})
}
