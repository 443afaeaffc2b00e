package fsm

import (
	"encoding/json"
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func newEMQXTape(t *testing.T, filter string) *tape {
	t.Helper()
	r := newTape(t)
	r.away("watcher", filter)
	r.set("compatibility.emqx", "on")
	return r
}

func (r *tape) emqxEvents() (events []map[string]any) {
	for _, text := range r.queue("watcher", 0) {
		var e map[string]any
		if err := json.Unmarshal([]byte(text), &e); err != nil {
			r.t.Fatalf("%s: %v", text, err)
		}
		events = append(events, e)
	}
	return events
}

func TestEMQXEventFields(t *testing.T) {
	const id = "a/\"+"
	r := newEMQXTape(t, "$SYS/brokers/b/clients/a%2F\"%2B/+")
	claim := &logpb.Claim{Client: id, Expiry: session.Never, Protocol: 3, Address: "[::ffff:192.0.2.7]:5000", KeepAlive: 60, Port: 8883}
	r.connect("b", claim)
	r.stamp += 10
	r.connect("b", claim)
	events := r.emqxEvents()
	if len(events) != 3 {
		t.Fatalf("got %v", events)
	}
	first, second := events[0]["ts"], events[2]["connected_at"].(float64)
	want := []map[string]any{
		{"connack": 0.0, "keepalive": 60.0, "clean_start": false, "expiry_interval": float64(math.MaxInt32), "ts": first},
		{"reason": "takenover", "disconnected_at": second - 1, "ts": second - 1},
	}
	for _, e := range want {
		e["clientid"], e["username"], e["ipaddress"], e["sockport"] = id, "undefined", "192.0.2.7", 8883.0
		e["proto_name"], e["proto_ver"], e["connected_at"] = "MQIsdp", 3.0, first
	}
	if diff := cmp.Diff(want, events[:2]); diff != "" {
		t.Error(diff)
	}
	r.same()
}

func TestEMQXEventForEachWayToLeave(t *testing.T) {
	r := newEMQXTape(t, "$SYS/brokers/+/clients/c/+")
	connect := func(c *logpb.Claim) (epoch uint64) {
		c.Client, c.Expiry = "c", 100
		_, epoch = r.connect("b", c)
		return epoch
	}
	for _, why := range []DisconnectReason{ReasonDisconnect, ReasonKeepAlive, ReasonReset, ReasonAccessRevoked, ReasonDrained} {
		release := &logpb.Release{Client: "c", Epoch: connect(new(logpb.Claim)), Reason: uint32(why)}
		r.admin("b", &logpb.Item{Kind: &logpb.Item_Release{Release: release}})
	}
	ended := &logpb.Release{Client: "c", Epoch: connect(new(logpb.Claim)), Reason: uint32(ReasonTakenOver)}
	connect(&logpb.Claim{CleanStart: true, Ended: ended})
	r.admin("b", &logpb.Item{Kind: &logpb.Item_Release{Release: ended}}) // The old node's own report adds no event.
	connect(&logpb.Claim{CleanStart: true})
	r.down("b")
	r.up("b")
	connect(new(logpb.Claim))
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "c"}}})
	r.set("compatibility.emqx", "off")
	connect(new(logpb.Claim))
	var got, want []any
	for _, e := range r.emqxEvents() {
		got = append(got, e["reason"])
	}
	for _, reason := range []string{
		"normal", "keepalive_timeout", "tcp_closed", "not_authorized", "kicked", "discarded", "discarded", "internal_error", "kicked",
	} {
		want = append(want, nil, reason) // A connect has no reason.
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	r.same()
}
