package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

var sentImage = strings.Repeat("x", maxInlineSent+1)

func outboundItem(client string, epoch uint64, p session.Pos, state session.OutState, m *logpb.Message) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{
		Client: client, Epoch: epoch, Marks: []*logpb.Out{{Pos: uint64(p), PacketId: 7, State: uint32(state), Message: m}},
	}}}
}

// goldenSent has a retained message that is in flight at QoS 2, and has been replaced.
func goldenSent(r *tape) {
	_, epoch := r.connect("a", &logpb.Claim{Client: "sent", Expiry: session.Never})
	r.retain("a", "sent", epoch, "sent/image", sentImage)
	r.admin("a", outboundItem("sent", epoch, session.At(r.index, 0).OfRetained(), session.OutSent, &logpb.Message{Topic: "sent/image"}))
	r.retain("a", "sent", epoch, "sent/image", "new")
}

// wantSent checks that the message at p is stored once and in no state, or else not at all.
func (r *tape) wantSent(p session.Pos, isStored bool) {
	r.t.Helper()
	v := r.store.View()
	defer v.Close()
	m, err := v.Sent(p, "t")
	if stored := recordsOf(r.t, r.store, keySent); len(stored) > 1 || isStored != (err == nil) || isStored && string(m.Payload) != sentImage {
		r.t.Fatalf("%d messages are stored, and the read returns %v, %v", len(stored), m, err)
	}
	for k, state := range recordsOf(r.t, r.store, keyOutbound) {
		if strings.Contains(state, sentImage) {
			r.t.Fatalf("the state %q has its own copy", k)
		}
	}
}

func TestSentMessageIsStoredOnce(t *testing.T) {
	for _, source := range []string{"retained", "replaced", "trimmed"} {
		t.Run(source, func(t *testing.T) {
			r := newTape(t)
			var epochs [3]uint64
			for i := range epochs {
				_, epochs[i] = r.connect("a", &logpb.Claim{Client: fmt.Sprint(i), Expiry: session.Never})
				r.subscribe("a", fmt.Sprint(i), epochs[i], 2, "t")
			}
			r.retain("a", "0", epochs[0], "t", sentImage)
			p, topicOnly := session.At(r.index, 0).OfRetained(), &logpb.Message{Topic: "t"}
			mark := func(i int, state session.OutState, m *logpb.Message) bool {
				return r.admin("a", outboundItem(fmt.Sprint(i), epochs[i], p, state, m)).Found[0]
			}
			switch source {
			case "retained":
				equal(t, "accepted", []bool{mark(0, session.OutSent, topicOnly)}, []bool{true})
				r.retain("a", "0", epochs[0], "t", "new")
			case "replaced":
				r.retain("a", "0", epochs[0], "t", "new")
				whole := &logpb.Message{Topic: "t", Qos: 2, Payload: []byte(sentImage)}
				equal(t, "accepted", []bool{mark(0, session.OutSent, topicOnly), mark(0, session.OutSent, whole)}, []bool{false, true})
			case "trimmed":
				p, topicOnly = p.Message(), nil
				mark(0, session.OutSent, nil)
			}
			equal(t, "accepted", []bool{mark(1, session.OutSent, topicOnly), mark(2, session.OutSent, topicOnly)}, []bool{true, true})
			r.trim(&logpb.Trim{All: uint64(session.At(r.index, 0))})
			r.wantSent(p, true)

			inOneBatch := r.open(vfs.NewMem())
			inOneBatch.ApplyBatch(r.logs)
			same(t, "the state from one batch", dump(t, r.store), dump(t, inOneBatch))
			require.NoError(t, inOneBatch.Close())

			r.reopen()
			mark(0, session.OutReceived, nil)
			mark(1, session.OutDone, nil)
			r.wantSent(p, true)
			r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "2"}}})
			r.wantSent(p, false)
		})
	}
}

func TestSentRecordNeedsItsLevel(t *testing.T) {
	m := &session.Message{Topic: "t", QoS: 2, Payload: []byte(sentImage)}
	for _, level := range []uint32{MinLevel, LevelV070} {
		equal(t, "the level", []uint32{LevelOf(outboundItem("c", 1, 1, session.OutSent, SentRecord(m, level)))}, []uint32{level})
	}
}

// A connection finds a QoS 2 message that awaits PUBREC whether its view is older or newer than the trim that drops it.
func TestDeliveriesAcrossATrim(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "c", Expiry: session.Never})
	r.subscribe("a", "c", epoch, 2, "t")
	payloads := []string{"sent", sentImage, "received", "unsent", "kept"}
	var positions []session.Pos
	for _, payload := range payloads {
		r.retain("a", "c", epoch, "t", payload)
		positions = append(positions, session.At(r.index, 0))
	}
	for i, state := range []session.OutState{session.OutSent, session.OutSent, session.OutReceived} {
		r.admin("a", outboundItem("c", epoch, positions[i], state, nil))
	}
	older := r.store.View()
	defer older.Close()
	r.trim(&logpb.Trim{All: uint64(positions[3])})
	newer := r.store.View()
	defer newer.Close()
	read := func(v View, after session.Pos, limit int) (got []string) {
		list, err := v.Deliveries("c", after, limit)
		require.NoError(t, err)
		for _, q := range list {
			got = append(got, string(q.Message.Payload))
		}
		return got
	}
	equal(t, "the older view", read(older, 0, 10), payloads)
	equal(t, "the newer view", read(newer, 0, 10), []string{"sent", sentImage, "kept"})
	equal(t, "with a limit", read(newer, 0, 2), []string{"sent", sentImage})
	equal(t, "after the first", read(newer, positions[0], 10), []string{sentImage, "kept"})
}
