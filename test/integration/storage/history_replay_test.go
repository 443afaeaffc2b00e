//go:build linux

package storage

import (
	"encoding/csv"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// replayed reads the next message of a replay, and returns its offset, original topic and number.
func replayed(c *harness.Client) (offset, topic string, number int) {
	c.T.Helper()
	p := c.Messages(1, harness.Patience)[0]
	levels := strings.SplitN(p.Topic, "/", 4)
	number, err := strconv.Atoi(strings.TrimSpace(string(p.Payload)))
	if len(levels) < 4 || levels[0] != "$history" || err != nil {
		c.T.Fatalf("got %v, want a numbered message of a history", p)
	}
	return levels[2], levels[3], number
}

// TestHistoryReplay covers what subscribers and operators see of one history on a real cluster.
func TestHistoryReplay(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const total = 3000
		c := harness.NewCluster(t, harness.Options{})
		first := c.Nodes[0]
		first.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
		rules := func(more ...string) { first.CLI(append([]string{"acl", "set", "user:" + harness.User}, more...)...) }
		harness.ConnectPublisher(t, first.Plain).PubMany(0, total, func(i int) (string, string) { return fmt.Sprint("plant/d", i%3), fmt.Sprintf("%-60d", i) })

		inprocess.Run(t, "refusals", func(t *testing.T) {
			c.In(t)
			r := first.Connect(harness.Clean("refused"))
			defer r.Close()
			refused := func(filter, explanation string) {
				t.Helper()
				if ack, err := r.Subscribe(r.Next(), rawmqtt.Sub(filter, 1)); err != nil || ack.Reasons[0] < 0x80 {
					t.Fatalf("%s: %v %v", filter, ack, err)
				}
				harness.Says(t, first.CLI("problems", "-o", "json"), explanation)
			}
			refused("$history/earliest/+/plant/#", "$history/#") // the rule for # does not cover it
			rules("allow subscribe $history/#")
			refused("$history/yesterday/+/plant/#", "is not a valid start")
			refused("$history/earliest/+/office/#", "no history records")
		})

		inprocess.Run(t, "command", func(t *testing.T) {
			c.In(t)
			rows, err := csv.NewReader(strings.NewReader(c.Nodes[1].CLI("history", "read", "plant/#", "--since", "1h", "-o", "csv"))).ReadAll()
			if err != nil || len(rows) != 1+total {
				t.Fatalf("%d rows, %v", len(rows), err)
			}
			for i, row := range rows[1:] {
				if row[2] != "false" || row[9] != fmt.Sprintf("%-60d", i) {
					t.Fatalf("row %d is %q", i, row)
				}
			}
			if out := first.CLI("history", "read", "plant/d1", "--last", "2"); strings.Count(out, "\n") != 3 || !strings.Contains(out, "2995") || !strings.Contains(out, "2998") {
				t.Errorf("--last 2:\n%s", out)
			}
			if out := first.CLI("history", "read", "#", "--since", rows[total-1][1], "-o", "json"); strings.Count(out, "\n") != 1 || !strings.Contains(out, rows[total][1]) {
				t.Errorf("--since OFFSET:\n%s", out)
			}
			first.RefusesCLI([]string{"history", "read", "office/#"}, "no history records")
		})

		inprocess.Run(t, "permissions", func(t *testing.T) {
			c.In(t)
			rules("deny subscribe plant/d1", "allow subscribe $history/#")
			o := harness.Clean("restricted")
			o.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.ReceiveMaximum, 1)}
			r := c.Nodes[1].Connect(o)
			defer r.Close()
			r.Sub(rawmqtt.Sub("$history/earliest/+/plant/#", 1))
			for n, withdrawn := 0, false; n < total-3; {
				var topic string
				if _, topic, n = replayed(r); topic == "plant/d1" || withdrawn && topic == "plant/d2" {
					t.Fatalf("message %d of %s was delivered", n, topic)
				}
				if n == 902 { // the next one, which may be in flight already, is of plant/d0
					rules("deny subscribe plant/d1", "deny subscribe plant/d2", "allow subscribe $history/#")
					withdrawn = true
				}
			}
			rules("allow subscribe $history/#")
		})

		inprocess.Run(t, "failover", func(t *testing.T) {
			c.In(t)
			o, seen := harness.Persistent("reader", 3600), map[int]string{}
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, 20))
			read := func(n *harness.Node, upTo int) (from int) {
				r := n.Connect(o)
				// Messages resume before the SUBACK, which is therefore not awaited.
				c.Must(r.Send(rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub("$history/earliest/+/plant/#", 1))))
				for i, next := 0, 0; next < upTo; i++ {
					offset, _, number := replayed(r)
					if i == 0 && number <= len(seen) {
						from, next = number, number
					}
					if was, again := seen[number]; number != next || again && was != offset || strings.HasSuffix(offset, "-gap") {
						t.Fatalf("got %d at %s, want %d (earlier at %q)", number, offset, next, was)
					}
					seen[number], next = offset, next+1
				}
				return from
			}
			read(first, total/3)
			leader := c.Leader()
			second := read(leader, total*2/3)
			leader.Kill()
			c.Leader().WaitReady(harness.Patience)
			if third := read(c.Leader(), total); second == 0 || third < second {
				t.Errorf("the replay continued at %d after a takeover, and at %d after the kill", second, third)
			}
		})
	})
}
