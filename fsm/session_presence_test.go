package fsm

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

func TestPresence(t *testing.T) {
	const id = "a/\"\\\n+ü"
	r := newTape(t)
	r.away("watcher", "$presence/a%2F\"\\%0A%2Bü")
	r.connect("a", &logpb.Claim{Client: "early"})
	r.set("presence", "retained")
	wantRetained := func(want int) {
		t.Helper()
		v, n := r.store.View(), 0
		defer v.Close()
		if err := v.Retained("$presence/#", nil, v.Pos(), func(session.Pos, *session.Message) bool { n++; return true }); err != nil || n != want {
			t.Errorf("%d are retained, want %d: %v", n, want, err)
		}
	}
	come := func() uint64 { _, e := r.connect("b", &logpb.Claim{Client: id, Expiry: 100}); return e }
	for _, rel := range []*logpb.Release{{}, {Will: true}, {Will: true, Grace: 5}} {
		rel.Client, rel.Epoch = id, come()
		r.admin("b", &logpb.Item{Kind: &logpb.Item_Release{Release: rel}})
	}
	come()
	come()
	r.down("b")
	wantRetained(2)
	r.up("b")
	come()
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: id}}})
	wantRetained(1)
	r.set("presence", "off")
	come()
	wantRetained(0)
	got := ""
	for _, text := range r.queue("watcher", 0) {
		var p struct {
			Client, Node, Why string
			Online            bool
		}
		if err := json.Unmarshal([]byte(text), &p); err != nil || p.Client != id || p.Node != "b" || p.Online != (p.Why == "") {
			t.Errorf("%s: %v", text, err)
		}
		got += p.Why + ","
	}
	if want := ",left,,lost,,moved,,lost,,node_down,,ended,"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	r.same()
}

func TestPresenceOfLongIDs(t *testing.T) {
	id := strings.Repeat("/", 65_000)
	if a, b := clientTopic(presencePrefix, id+"a"), clientTopic(presencePrefix, id+"b"); a == b || topics.ValidTopic(a) != nil {
		t.Errorf("%s\n%s", a, b)
	}
}
