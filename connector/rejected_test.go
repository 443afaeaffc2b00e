package connector

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func TestRefusalKeepsTheOriginal(t *testing.T) {
	// The message's own properties may have the same keys.
	own := codec.AppendUserProperty(codec.AppendUserProperty([]byte{1, 1}, keyAt, "1"), keyTopic, "feigned")
	m := session.Message{Topic: "plant/a", Payload: []byte("x"), Properties: own, QoS: 2, Retain: true, Publisher: "device", Stamp: 1234}
	kept := (&rejectedMessage{Message: sink.Message{Message: m, At: 77}, reason: "no\nsuch\x00 device", inbound: true}).encode("k", 99)
	if kept.At != 99 || kept.Refused.Topic != "$refused/k/plant/a" {
		t.Errorf("it is kept as %v", kept)
	}
	got := decodeRejected(fsm.Queued{Pos: 100, Message: &session.Message{Payload: kept.Refused.Payload, Properties: kept.Refused.Properties, Stamp: 9999}})
	if diff := cmp.Diff(m, got.Message.Message); diff != "" || got.At != 77 || got.reason != "no such device" || !got.inbound {
		t.Errorf("at %d, reason %q, inbound %t\n%s", got.At, got.reason, got.inbound, diff)
	}
}

func TestRefusalOfAnEarlierRelease(t *testing.T) {
	own := codec.AppendUserProperty(nil, keyAt, "1")
	properties := append(codec.AppendUserProperty(codec.AppendUserProperty(nil, keyReason, "why"), keyTopic, "plant/a"), own...)
	got := decodeRejected(fsm.Queued{Pos: 100, Message: &session.Message{Payload: []byte("x"), Properties: properties, Stamp: 9999}})
	want := session.Message{Topic: "plant/a", Payload: []byte("x"), Properties: own, QoS: 1, Stamp: 9999}
	if diff := cmp.Diff(want, got.Message.Message); diff != "" || got.At != 100 || got.reason != "why" {
		t.Errorf("at %d, reason %q\n%s", got.At, got.reason, diff)
	}
}

func TestRefusedMessageDoesNotGoRound(t *testing.T) {
	r := rejectedMessage{Message: sink.Message{Message: session.Message{Topic: "$refused/k/plant/a"}}}
	if kept := r.encode("k", 5); kept.Refused != nil || kept.At != 5 {
		t.Errorf("it is kept as %v", kept)
	}
}
