package broker

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func (n *node) denyJoining(groups ...string) {
	n.deny(func(_ bool, name string) bool {
		return slices.ContainsFunc(groups, func(g string) bool { return name == "join "+g })
	})
}

func TestJoinIsRefused(t *testing.T) { onVirtualTime(t, testJoinIsRefused) }
func testJoinIsRefused(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.denyJoining("g")
	got := connect(t, n, 5, "m").subscribeRaw(0, sub("$share/g/a", 1), sub("$share/h/a", 1), sub("a", 1)).ReasonCodes
	if want := []byte{codec.ReasonUnspecifiedError, 1, 1}; !slices.Equal(got, want) || n.refusals(refusedJoin) != 1 {
		t.Errorf("SUBACK %x, want %x; %d refusals", got, want, n.refusals(refusedJoin))
	}
}

func TestNewGroupIsRefusedWhileTooManyHaveEnded(t *testing.T) {
	onVirtualTime(t, func(t *testing.T) {
		n := newCluster(t, 1, Config{}).nodes[0]
		// Each of these filters counts as 250 groups.
		filter := func(i int) string { return "$share/" + strconv.Itoa(i) + strings.Repeat("g", 249*256) + "/a" }
		m := connect(t, n, 5, "m")
		for i := range 40 {
			m.subscribe(sub(filter(i), 1))
		}
		connect(t, n, 5, "p").publish("a", "job", 1, false)
		m = connect(t, n, 5, "m")
		got := m.subscribeRaw(0, sub("$share/new/a", 1), sub(filter(0), 1), sub("a", 1)).ReasonCodes
		if want := []byte{codec.ReasonQuotaExceeded, 1, 1}; !slices.Equal(got, want) || n.refusals(refusedEndedGroups) != 1 {
			t.Errorf("SUBACK %x, want %x; %d refusals", got, want, n.refusals(refusedEndedGroups))
		}
	})
}

func TestMemberLosesTheRightToJoin(t *testing.T) {
	for name, opts := range map[string][]option{"clean": {receiveMaximum(1)}, "persistent": {receiveMaximum(1), persistent}} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			m, other, p := connect(t, c.nodes[0], 5, "m", opts...), connect(t, c.nodes[1], 5, "other"), connect(t, c.nodes[1], 5, "p")
			m.subscribe(sub("$share/g/a", 1))
			p.publish("a", "sent", 1, false)
			p.publish("a", "queued", 1, false)
			other.subscribe(sub("$share/g/a", 1))
			c.nodes[0].denyJoining("g")
			m.closed(codec.ReasonNotAuthorized)
			got := []string{string(other.message().Payload), string(other.message().Payload)}
			if slices.Sort(got); !slices.Equal(got, []string{"queued", "sent"}) {
				t.Errorf("the other member got %q", got)
			}
		})
	}
}

// The session is imported, so it also has an internal subscription that looks like one of the group "deposit".
func TestOfflineMemberLosesTheRightToJoin(t *testing.T) {
	onVirtualTime(t, testOfflineMemberLosesTheRightToJoin)
}
func testOfflineMemberLosesTheRightToJoin(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.Submit(&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
		Client: "m", Expiry: 3600, Remaining: 3600, Protocol: 5,
		Subscriptions: []*logpb.Subscription{{Filter: "$share/g/a", Qos: 1}, {Filter: "b", Qos: 1}},
		Deposits:      []*logpb.Deposit{{Topic: "b", Payload: []byte("imported"), Qos: 1}},
	}}}, ignore)
	other, p := connect(t, n, 5, "other", persistent), connect(t, n, 5, "p")
	other.subscribe(sub("$share/g/a", 1))
	other.disconnect()
	until(t, func() bool { return n.Holder("other").Node == "" }, "the other member is offline")
	p.publish("a", "before", 1, false)
	n.denyJoining("g", "deposit")
	m := connect(t, n, 5, "m", persistent)
	p.publish("a", "after", 1, false)
	p.publish("b", "plain", 1, false)
	m.wantMessages("b", "imported", "plain")
	m.quiet()
	if got := n.refusals(refusedJoin); got != 1 {
		t.Errorf("%d refusals, want 1", got)
	}
	n.denyJoining()
	connect(t, n, 5, "other", persistent).wantMessages("a", "before", "after")
}

func TestGroupChangesAwaitTheOtherNodes(t *testing.T) {
	onVirtualTime(t, testGroupChangesAwaitTheOtherNodes)
}
func testGroupChangesAwaitTheOtherNodes(t *testing.T) {
	c := newCluster(t, 1, Config{})
	n := c.nodes[0]
	waits := make(chan uint64, 10)
	n.awaitApplied.Store(new(func(index uint64) { waits <- index }))
	m := connect(t, n, 5, "m", persistent)
	for _, step := range []struct {
		name  string
		do    func()
		waits int
	}{
		{"a plain SUBACK", func() { m.subscribe(sub("a", 1)) }, 0},
		{"SUBACK", func() { m.subscribe(sub("$share/g/a", 0)) }, 1},
		{"CONNACK", func() { m = connect(t, n, 5, "m", persistent) }, 1},
		{"UNSUBACK", func() { m.unsubscribe("$share/g/a") }, 1},
		{"a plain CONNACK", func() { m = connect(t, n, 5, "m", persistent) }, 0},
	} {
		c.settle()
		before := c.applied.Load()
		if step.do(); len(waits) != step.waits {
			t.Fatalf("%s came after %d waits, want %d", step.name, len(waits), step.waits)
		}
		if step.waits > 0 && <-waits <= before {
			t.Errorf("%s waited for an earlier entry", step.name)
		}
	}
}

func TestQoS0AvoidsUnreachableMembers(t *testing.T) {
	onVirtualTime(t, testQoS0AvoidsUnreachableMembers)
}
func testQoS0AvoidsUnreachableMembers(t *testing.T) {
	c := newCluster(t, 3, Config{})
	lost, alive, p := connect(t, c.nodes[1], 5, "lost"), connect(t, c.nodes[2], 5, "alive"), connect(t, c.nodes[0], 5, "p")
	lost.subscribe(sub("$share/g/a", 0), sub("$share/g/alone", 0))
	alive.subscribe(sub("$share/g/a", 0))
	c.nodes[1].dead.Store(true)
	for i := range 20 {
		p.publish("a", strconv.Itoa(i), 0, false)
		alive.wantMessages("a", strconv.Itoa(i))
	}
	p.publish("alone", "the stream may return", 0, false)
	lost.expect(packets.Publish)
}

// A rule that denies the only member its filter costs no message, neither by delivery nor by ending the group.
func TestBacklogSurvivesAMistakenRule(t *testing.T) {
	onVirtualTime(t, testBacklogSurvivesAMistakenRule)
}
func testBacklogSurvivesAMistakenRule(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	m, p := connect(t, n, 5, "m", persistent), connect(t, n, 5, "p")
	m.subscribe(sub("$share/g/a", 1))
	n.deny(func(publish bool, topic string) bool { return !publish && topic == "a" })
	p.publish("a", "first", 1, false)
	m.closed(codec.ReasonNotAuthorized)
	m = connect(t, n, 5, "m", persistent)
	p.publish("a", "second", 1, false)
	m.quiet()
	n.denyJoining()
	m.closed(codec.ReasonNotAuthorized)
	connect(t, n, 5, "m", persistent).wantMessages("a", "first", "second")
}
