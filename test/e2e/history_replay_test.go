//go:build linux

package e2e

import (
	"encoding/csv"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// replayed reads the next message of a replay, and returns its offset, original topic and number.
func (c *Client) replayed() (offset, topic string, number int) {
	c.t.Helper()
	p := c.Messages(1, patience)[0]
	levels := strings.SplitN(p.Topic, "/", 4)
	number, err := strconv.Atoi(strings.TrimSpace(string(p.Payload)))
	if len(levels) < 4 || levels[0] != "$history" || err != nil {
		c.t.Fatalf("got %v, want a numbered message of a history", p)
	}
	return levels[2], levels[3], number
}

// TestHistoryReplay covers what subscribers and operators see of one history on a real cluster.
func TestHistoryReplay(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const total = 3000
		c := NewCluster(t, Options{})
		first := c.Nodes[0]
		first.CLI("history", "set", "plant", "plant/#", "--max-bytes", "1MiB")
		rules := func(more ...string) { first.CLI(append([]string{"acl", "set", "user:" + user}, more...)...) }
		speaker(t, first.Plain).pubMany(0, total, func(i int) (string, string) { return fmt.Sprint("plant/d", i%3), fmt.Sprintf("%-60d", i) })

		inprocess.Run(t, "refusals", func(t *testing.T) {
			c.In(t)
			r := first.Connect(clean("refused"))
			defer r.Close()
			refused := func(filter, explanation string) {
				t.Helper()
				if ack, err := r.Subscribe(r.next(), rawmqtt.Sub(filter, 1)); err != nil || ack.Reasons[0] < 0x80 {
					t.Fatalf("%s: %v %v", filter, ack, err)
				}
				says(t, first.CLI("problems", "-o", "json"), explanation)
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
			first.refusesCLI([]string{"history", "read", "office/#"}, "no history records")
		})

		inprocess.Run(t, "permissions", func(t *testing.T) {
			c.In(t)
			rules("deny subscribe plant/d1", "allow subscribe $history/#")
			o := clean("restricted")
			o.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.ReceiveMaximum, 1)}
			r := c.Nodes[1].Connect(o)
			defer r.Close()
			r.Sub(rawmqtt.Sub("$history/earliest/+/plant/#", 1))
			for n, withdrawn := 0, false; n < total-3; {
				var topic string
				if _, topic, n = r.replayed(); topic == "plant/d1" || withdrawn && topic == "plant/d2" {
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
			o, seen := persistent("reader", 3600), map[int]string{}
			o.Properties = append(o.Properties, rawmqtt.Int(rawmqtt.ReceiveMaximum, 20))
			read := func(n *Node, upTo int) (from int) {
				r := n.Connect(o)
				// Messages resume before the SUBACK, which is therefore not awaited.
				c.must(r.Send(rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub("$history/earliest/+/plant/#", 1))))
				for i, next := 0, 0; next < upTo; i++ {
					offset, _, number := r.replayed()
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
			c.Leader().WaitReady(patience)
			if third := read(c.Leader(), total); second == 0 || third < second {
				t.Errorf("the replay continued at %d after a takeover, and at %d after the kill", second, third)
			}
		})
	})
}

// TestHistoryReplayIntoASink has a sink with since write each message once, although its node is
// killed twice while it reads the history.
func TestHistoryReplayIntoASink(t *testing.T) {
	t.Parallel()
	past, later := whole(20_000, 200_000), 1000
	c := NewCluster(t, Options{})
	d := startPostgres(t, c)
	w := newWire(t, d.address)
	c.Nodes[0].CLI("history", "set", "plant", "plant/#", "--max-bytes", whole("4MiB", "32MiB"))
	publish := func(from, to int) {
		speaker(t, c.Running()[0].Plain).pubMany(from, to, func(i int) (string, string) { return fmt.Sprint("plant/d", i%10), fmt.Sprintf(`{"n":%d}`, i) })
	}
	publish(0, past)
	created := d.psql("SELECT now()")
	// The wire is cut in the middle of the second batch, and stays down until the node is killed.
	w.cutAfter.Store(750_000)
	w.downAfterCut.Store(true)
	c.Nodes[0].CLI("connector", "set", c.file("archive.yaml", "name: archive\nfrom: [plant/+, office/#]\nsince: 1h\n"+d.section(w.address, "readings")+"  columns: {n: payload.n integer}"))
	var s struct {
		Node     string
		Backfill struct {
			State          string
			Messages, Gaps int
		}
	}
	for kill := range 2 {
		await(t, 3*patience, func() bool {
			c.ask(&s, "connector", "show", "archive")
			return w.down.Load() && s.Node != ""
		}, func() string { return fmt.Sprintf("the sink is %+v", s) })
		if s.Backfill.State != "running" {
			t.Fatalf("at kill %d the sink is %+v", kill, s)
		}
		publish(past+kill*later, past+(kill+1)*later)
		owner := c.Node(s.Node)
		owner.Kill()
		t.Logf("killed %s at %d recorded messages", owner.ID, s.Backfill.Messages)
		w.downAfterCut.Store(kill == 0)
		w.cutAfter.Store(750_000)
		w.down.Store(false)
		owner.Start()
		c.WaitWhole()
		s.Node = ""
	}
	c.drained("archive")
	if c.ask(&s, "connector", "show", "archive"); s.Backfill.State != "done" || s.Backfill.Messages != past || s.Backfill.Gaps != 0 {
		t.Errorf("in the end the sink is %+v", s)
	}
	d.wants("SELECT count(*), count(DISTINCT n), count(*) FILTER (WHERE topic <> 'plant/d' || n % 10) FROM readings", fmt.Sprintf("%d|%[1]d|0", past+2*later))
	d.wants("SELECT count(*) FROM (SELECT n, lag(n) OVER (ORDER BY at) AS before FROM readings) r WHERE n < before", "0")
	d.wants(fmt.Sprintf("SELECT count(*) FROM readings WHERE n < %d AND time < '%s'::timestamptz + '2s'", past, created), strconv.Itoa(past))
}
