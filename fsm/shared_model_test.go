package fsm

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

// shift draws what the members of a group do, and knows whom each message waits for.
type shift struct {
	*rapid.T
	crew *crew
	// owed is who has each message: a client, or a placeholder.
	owed map[string]string
	// over are messages that nobody is to get again.
	over map[string]bool
	// known are those that a connection has acknowledged behind one that it has not: the
	// log learns of them by its orderly end.
	known map[string]map[session.Pos]string
	fresh []string // what was published since judge looked
}

// TestSharedIsOwedOnce: whatever members do, each message of their group is owed to one of
// them, or kept for the group, until it is acknowledged, or the session ends that had begun
// to take it at QoS 2, and is set aside when the group ends; and while a member is connected, nothing else waits
// for one that is away.
func TestSharedIsOwedOnce(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		s := &shift{T: rt, crew: newCrew(t, 1), owed: map[string]string{}, over: map[string]bool{}, known: map[string]map[session.Pos]string{}}
		for range rapid.IntRange(5, 60).Draw(rt, "steps") {
			s.step()
			s.judge()
		}
		if err := s.crew.store.Close(); err != nil {
			rt.Fatal(err)
		}
	})
}

func (s *shift) member() string {
	return rapid.SampledFrom([]string{"m1", "m2", "m3"}).Draw(s.T, "member")
}

func (s *shift) step() {
	c, m := s.crew, s.member()
	o := c.store.state.sessions[m]
	connected := o != nil && o.rec.Owner != ""
	switch op := rapid.IntRange(0, 11).Draw(s.T, "op"); {
	case op < 3:
		s.fresh = c.send(1, uint32(1+op%2))
	case op < 6:
		// Also one that takes its own connection over.
		if o != nil && (op == 5 || o.rec.Expiry == 0) {
			s.overAtEnd(o)
		}
		if connected {
			s.forgets(m)
		}
		expiry := rapid.SampledFrom([]uint32{0, 20, session.Never}).Draw(s.T, "expiry")
		var res Result
		res, c.epochs[m] = c.connect("a", &logpb.Claim{Client: m, Expiry: expiry, CleanStart: op == 5})
		s.learns(m, res.Claim)
		s.judge()
		if rapid.Bool().Draw(s.T, "subscribes") {
			c.subscribe("a", m, c.epochs[m], uint32(1+op%2), jobs)
		}
	case op < 8 && connected:
		s.leaves(m)
	case op == 8 && connected:
		s.begins(m)
	case op == 9 && connected && len(o.outbound) == 0:
		s.overAtEnd(o)
		s.forgets(m)
		c.admin("a", &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: m, Epoch: c.epochs[m], Filters: []string{jobs}}}})
	case op == 10:
		for _, o := range c.store.state.sessions {
			if o.rec.Expiry == 0 {
				s.overAtEnd(o)
			}
		}
		for m := range s.known {
			s.forgets(m)
		}
		c.down("a")
		c.up("a")
	default:
		for _, o := range c.store.state.sessions {
			if o.rec.Owner == "" && o.rec.Expiry != session.Never {
				s.overAtEnd(o)
			}
		}
		c.stamp += 20_000
		c.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	}
}

// queued are the messages that wait for a client, or a placeholder, with their positions.
func (s *shift) queued(client string) []Queued {
	v := s.crew.store.View()
	defer v.Close()
	q, err := v.Queue(nil, client, 0, 1000)
	require.NoError(s, err)
	return q
}

// learns has the connection of m know what the one before it had.
func (s *shift) learns(m string, c *Claimed) {
	s.known[m] = map[session.Pos]string{}
	for _, q := range s.queued(m) {
		if slices.Contains(c.Inflight, session.Inflight{Pos: q.Pos}) {
			s.known[m][q.Pos] = string(q.Message.Payload)
		}
	}
}

// forgets is the end of a connection that nobody saw: what only that one knew to be
// acknowledged may be sent again.
func (s *shift) forgets(m string) {
	for _, payload := range s.known[m] {
		delete(s.over, payload)
	}
	delete(s.known, m)
}

// leaves ends a connection that has acknowledged some of its messages.
func (s *shift) leaves(m string) {
	rel := &logpb.Release{Client: m, Epoch: s.crew.epochs[m]}
	o := s.crew.store.state.sessions[m]
	first := true
	for _, q := range s.queued(m) {
		op := rapid.IntRange(0, 2).Draw(s.T, "acknowledged")
		if _, is := s.known[m][q.Pos]; is {
			op = 1
		}
		switch op {
		case 0:
			first = false
			if o.outbound[q.Pos] == nil {
				rel.Inflight = append(rel.Inflight, &logpb.Inflight{Pos: uint64(q.Pos), PacketId: uint32(len(rel.Inflight) + 1)})
			}
			continue
		case 1:
			if first {
				rel.Cursor = uint64(q.Pos)
				break
			}
			rel.Inflight = append(rel.Inflight, &logpb.Inflight{Pos: uint64(q.Pos)})
		default:
			first = false
			continue // not sent yet
		}
		s.over[string(q.Message.Payload)] = true
	}
	if o.rec.Expiry == 0 {
		s.overAtEnd(o)
	}
	delete(s.known, m)
	s.crew.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: rel}})
}

// begins has the delivery of a member's first message begin at QoS 2.
func (s *shift) begins(m string) {
	if q := s.queued(m); len(q) > 0 {
		s.crew.admin("a", &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{
			Client: m, Epoch: s.crew.epochs[m], Marks: []*logpb.Out{{Pos: uint64(q[0].Pos), PacketId: 1, State: 1}},
		}}})
	}
}

// overAtEnd notes what ends with the session of o, or with its subscription.
func (s *shift) overAtEnd(o *sess) {
	for _, q := range s.queued(o.client) {
		if o.outbound[q.Pos] != nil {
			s.over[string(q.Message.Payload)] = true
		}
	}
}

func (s *shift) judge() {
	st := s.crew.store.state
	now := map[string]string{}
	var members, connected []string
	for client, o := range st.sessions {
		if o.findSub(jobs) == nil {
			continue
		}
		if !o.isPlaceholder() {
			members = append(members, client)
			if o.rec.Owner != "" {
				connected = append(connected, client)
			}
		}
	}
	for client, o := range st.sessions {
		acked := o.ackedOutOfOrder()
		begun := len(o.outbound)
		for _, q := range s.queued(client) {
			payload := string(q.Message.Payload)
			if o.outbound[q.Pos] != nil {
				begun--
			}
			_, is := acked[q.Pos]
			if _, knows := s.known[client][q.Pos]; is || knows {
				continue
			}
			if other, twice := now[payload]; twice {
				s.Fatalf("message %s waits for %q and for %q", payload, other, client)
			}
			now[payload] = client
			if len(connected) > 0 && !slices.Contains(connected, client) && !o.isRefusedQueue() && o.outbound[q.Pos] == nil {
				s.Fatalf("message %s waits for %q, which is away, while %v are connected", payload, client, connected)
			}
			if s.over[payload] && o.outbound[q.Pos] == nil {
				s.Fatalf("message %s waits for %q: it was acknowledged", payload, client)
			}
		}
		if begun > 0 && o.findSub(jobs) != nil {
			s.Fatalf("%d messages are gone whose delivery to %q had begun", begun, client)
		}
	}
	if len(members) == 0 {
		for payload, client := range now {
			if !st.sessions[client].isRefusedQueue() {
				s.Fatalf("of a group without members, %s waits for %q", payload, client)
			}
		}
		s.fresh = nil
	}
	for _, payload := range s.fresh {
		s.owed[payload] = "whoever was chosen"
	}
	for payload := range s.owed {
		if now[payload] == "" && !s.over[payload] {
			s.Fatalf("message %s, which waited for %q, is gone", payload, s.owed[payload])
		}
	}
	s.owed, s.fresh = now, nil
}
