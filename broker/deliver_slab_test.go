package broker

import (
	"bytes"
	"testing"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A client's packets in a packetSlab merge into few queue entries, which exclude the packets for others.
func TestStripJoinsNeighbours(t *testing.T) {
	var s packetSlab
	var pieces []qos0Entry
	var want, got []byte
	for i := range 200 {
		m := &session.Message{Topic: "t", Payload: bytes.Repeat([]byte{byte(i)}, i)}
		p := qos0Entry{frames: s.encode(&encoder{version: 4}, m, codec.PublishOptions{}), n: 1}
		if i%10 == 0 {
			continue
		}
		want = codec.AppendPublish(want, 4, m, codec.PublishOptions{})
		if n := len(pieces); n == 0 || !pieces[n-1].tryExtend(&p) {
			pieces = append(pieces, p)
		}
	}
	for _, p := range pieces {
		got = append(got, p.frames...)
	}
	if !bytes.Equal(got, want) || len(pieces) > 40 {
		t.Errorf("%d bytes in %d pieces, want the %d that were encoded in 40 at most", len(got), len(pieces), len(want))
	}
}
