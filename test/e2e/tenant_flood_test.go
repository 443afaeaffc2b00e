//go:build linux

package e2e

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// floodMessageSize is the size of a flood's messages, each of which is worth 32 s at the lowest throttled rate.
const floodMessageSize = 32 << 10

// flood publishes until a message is not acknowledged in time or limit bytes are, and returns the acknowledged ones.
func (c *Client) flood(topic string, limit int) (acknowledged int) {
	c.t.Helper()
	for ; acknowledged*floodMessageSize < limit; acknowledged++ {
		payload := make([]byte, floodMessageSize)
		_, _ = rand.Read(payload) // It never fails. A history would compress zeros.
		_, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: c.next(), Payload: payload})
		if errors.Is(err, rawmqtt.ErrTimeout) {
			break
		} else if err != nil {
			c.t.Fatal(err)
		}
	}
	return acknowledged
}

func TestTenantFloodCostsItsNeighbourNothing(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const readings, limit = 20, 4 << 20
		c := NewCluster(t, Options{Flags: cheap})
		n, ctx := c.Leader(), inprocess.Context(t)
		n.addTenants("acme", "borealis")
		n.CLI("setting", "set", "queue.max_bytes", fmt.Sprint(limit))
		n.CLI("history", "set", "all", "tenants/#", "--max-bytes", fmt.Sprint(2*limit))
		n.leaveSubscribed("", n.deviceOf(""), "billing", "tenants/+/meters/#")
		neighbour := n.deviceOf("borealis").must(t, persistent("m", 3600))
		sendReadings := func() {
			began := time.Now()
			for i := range readings {
				neighbour.Pub("meters/1", 1, false, fmt.Sprint(i))
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the neighbour's readings took %v", took)
			}
		}
		sendReadings()

		// Every node throttles the flood, not only the one at which it began, and also after a restart.
		var flooders []*Client
		flooded := 0
		for i, at := range append([]*Node{n}, c.Followers()...) {
			if i == 1 {
				at.Kill()
				at.Restart()
				c.WaitWhole()
				time.Sleep(time.Second) // It asks the others.
			}
			flooders = append(flooders, at.deviceOf("acme").must(t, clean(at.ID)))
			flooded += flooders[len(flooders)-1].flood("meters/1", 10*limit)
		}
		if flooded*floodMessageSize > limit*3/8 {
			t.Errorf("%d messages of the flood were acknowledged", flooded)
		}
		n.awaitAlarmList(`Tenant acme is throttled, because it is filling the park's queue of "billing"`, true)
		says(t, n.CLI("problems", "--tenant", "acme", "-o", "json"), "tenant_flood")
		own, err := n.adminOf("acme").TenantSummary(ctx, "acme")
		if c.must(err); !own.Throttled || own.FloodedQueue != "" {
			t.Errorf("acme sees %+v", own)
		}
		_, err = n.adminOf("acme").Publish(ctx, api.Message{Topic: "meters/1", Text: "x", QoS: 1})
		says(t, fmt.Sprint(err), "throttled")
		sendReadings()

		// Reading the queue lets the waiting messages through, and none is lost.
		billing, ofNeighbour := n.deviceOf("").must(t, persistent("billing", 3600)), 0
		for _, p := range billing.Messages(2*readings+flooded+len(flooders), patience) {
			if strings.Contains(p.Topic, "borealis") {
				ofNeighbour++
			}
		}
		if ofNeighbour != 2*readings {
			t.Errorf("billing received %d of the neighbour's %d readings", ofNeighbour, 2*readings)
		}
		n.awaitAlarmList("is throttled", false)

		n.deviceOf("acme").must(t, clean("again")).flood("logs/1", 10*limit)
		n.awaitAlarmList("Tenant acme is throttled, because it is filling the history all", true)
		recorded, err := n.adminOf("borealis").RecordedMessages(ctx, api.RecordedQuery{Limit: 1000})
		if c.must(err); len(recorded.Items) != 2*readings {
			t.Errorf("the history has %d of the neighbour's %d readings", len(recorded.Items), 2*readings)
		}
		n.CLI("history", "set", "all", "tenants/#", "--max-bytes", "1GiB")
		n.awaitAlarmList("is throttled", false)
	})
}
