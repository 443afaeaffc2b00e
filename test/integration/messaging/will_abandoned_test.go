//go:build linux

package messaging

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// connectImpatiently tries the nodes in turn, with a new client ID each time, until one sends CONNACK within two seconds.
// It then publishes the status "online", and returns the connection.
func connectImpatiently(nodes []*harness.Node, device int, abandoned *atomic.Int32) (*rawmqtt.Client, error) {
	topic := fmt.Sprint("status/", device)
	for try := range 200 {
		c, err := nodes[try%len(nodes)].Dial(5)
		if err != nil {
			return nil, err
		}
		c.Timeout = 2 * time.Second
		began := time.Now()
		_, err = c.Connect(rawmqtt.Connect{
			Version: 5, ClientID: fmt.Sprintf("d%d-%d", device, try), CleanStart: true, Username: new(harness.User), Password: new(harness.Password),
			Will: &rawmqtt.Will{Topic: topic, Payload: []byte("offline"), QoS: 1, Retain: true},
		})
		if err == nil {
			return c, c.Publish(rawmqtt.Publish{Topic: topic, Payload: []byte("online"), QoS: 1, ID: 1, Retain: true})
		}
		if time.Since(began) >= c.Timeout {
			abandoned.Add(1)
		}
		_ = c.Close()
		time.Sleep(200 * time.Millisecond) // as clients do
	}
	return nil, fmt.Errorf("device %d was never accepted", device)
}

func TestAbandonedLoginsLeaveDevicesOnline(t *testing.T) {
	for name, fault := range map[string]struct {
		lasts       time.Duration
		oneNodeDown bool
	}{
		"a follower is late":                {lasts: 3 * time.Second},
		"a follower loses its lease":        {lasts: 25 * time.Second},
		"one node is down, and one is late": {lasts: 25 * time.Second, oneNodeDown: true},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				const devices = 5
				c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
				leader, late, third := c.Leader(), c.Followers()[0], c.Followers()[1]
				watcher := leader.Connect(harness.Persistent("watcher", 3600))
				watcher.Sub(rawmqtt.Sub("status/#", 1))
				watcher.Disconnect(0)
				if fault.oneNodeDown {
					third.Kill()
				}
				// Its claims reach the leader, but it does not learn that they are committed.
				c.Links.CutOneWay(leader, late)
				var abandoned atomic.Int32
				var wg sync.WaitGroup
				for i := range devices {
					wg.Go(func() {
						conn, err := connectImpatiently([]*harness.Node{late, leader}, i, &abandoned)
						if err != nil {
							t.Error(err)
							return
						}
						t.Cleanup(func() { _ = conn.Close() })
					})
				}
				time.Sleep(fault.lasts)
				c.Links.Heal()
				wg.Wait()
				time.Sleep(90 * time.Second) // Any delayed will is due by then.
				if abandoned.Load() < devices {
					t.Fatalf("only %d logins were abandoned", abandoned.Load())
				}
				watcher = leader.Connect(harness.Persistent("watcher", 3600))
				last := map[string]string{}
				for p, err := watcher.Read(time.Second); err == nil; p, err = watcher.Read(time.Second) {
					last[p.Topic] = string(p.Payload)
				}
				for i := range devices {
					if status := last[fmt.Sprint("status/", i)]; status != "online" {
						t.Errorf("the last status of device %d is %q", i, status)
					}
				}
			})
		})
	}
}
