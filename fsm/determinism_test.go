package fsm

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

// world draws commands that make sense often enough to reach deep states, and
// nonsense often enough to test refusals.
type world struct {
	*rapid.T
	tape   *tape
	epochs map[string]uint64
	large  bool // most payloads are large enough for a reference
}

func (w *world) client() string {
	return rapid.SampledFrom([]string{"c1", "c2", "c3", "c4"}).Draw(w.T, "client")
}

func (w *world) node() string { return rapid.SampledFrom([]string{"a", "b"}).Draw(w.T, "node") }

func (w *world) filter() string {
	return rapid.SampledFrom([]string{"x", "x/+", "x/#", "y/1", "$share/g/x/#", "$share/h/x/+", "$share/g/y/1"}).Draw(w.T, "filter")
}

func (w *world) topic() string {
	return rapid.SampledFrom([]string{"x", "x/1", "y/1", "z"}).Draw(w.T, "topic")
}

func (w *world) small(label string, n int) uint32 {
	return uint32(rapid.IntRange(0, n).Draw(w.T, label))
}

func (w *world) item() *logpb.Item {
	c := w.client()
	e := w.epochs[c]
	if w.small("stale", 20) == 0 && e > 1 {
		e--
	}
	switch w.small("kind", 12) {
	case 0, 1:
		claim := &logpb.Claim{Client: c, CleanStart: rapid.Bool().Draw(w.T, "clean"), Expiry: w.small("expiry", 3) * 10, Window: w.small("window", 2)}
		if rapid.Bool().Draw(w.T, "will") {
			claim.Will = will(w.topic(), w.small("delay", 20))
			claim.Will.Retain = rapid.Bool().Draw(w.T, "retain")
		}
		return &logpb.Item{Kind: &logpb.Item_Claim{Claim: claim}}
	case 2, 3:
		return &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{Client: c, Epoch: e, Subscriptions: []*logpb.Subscription{
			{Filter: w.filter(), Qos: w.small("qos", 2)}, {Filter: w.filter(), Qos: w.small("qos", 2)},
		}}}}
	case 4:
		return &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: c, Epoch: e, Filters: []string{w.filter()}}}}
	case 5:
		return &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: c, Epoch: e, Will: rapid.Bool().Draw(w.T, "fire"), Cursor: w.cursor(), Grace: w.small("grace", 1) * 20}}}
	case 6:
		return &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{{Client: c, Epoch: e, Cursor: w.cursor()}}}}}
	case 7:
		return &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{Client: c, Epoch: e, Marks: []*logpb.Out{{Pos: w.cursor(), PacketId: 1 + w.small("id", 5), State: 1 + w.small("state", 2)}}}}}
	case 8:
		return w.trim(c)
	default:
		p := &logpb.Publish{
			Client: c, Epoch: e, Topic: w.topic(), Payload: []byte(fmt.Sprint(w.small("payload", 3))),
			Qos: w.small("qos", 2), Retain: rapid.Bool().Draw(w.T, "retain"), PacketId: 1 + w.small("id", 5),
		}
		if p.Payload[0] == '0' {
			p.Payload = nil // clears what is retained
		} else if w.large && p.Payload[0] != '1' {
			p.Payload = noise(int(w.small("noise", 1000)), minReferencedPayload+int(w.small("size", 2))-1)
		}
		if s := w.small("expiry", 20); s > 10 {
			p.Expiry = &s
		}
		return &logpb.Item{Kind: &logpb.Item_Publish{Publish: p}}
	}
}

// trim draws a trim of a session or of all, a setting, or a history command.
func (w *world) trim(c string) *logpb.Item {
	t := &logpb.Trim{Reason: 1 + w.small("reason", 4)}
	switch w.small("trim", 9) {
	case 9:
		return sharePut("g", rapid.SampledFrom(ShareStrategies()).Draw(w.T, "strategy"))
	case 7, 8:
		return w.historyItem()
	case 6:
		return rapid.SampledFrom([]*logpb.Item{
			forgetOf(c), deviceSetting("devices.max", "1"), deviceSetting("devices.max", "3"), deviceSetting("devices.max_age", "10s"), deviceSetting("devices.max_age", ""),
		}).Draw(w.T, "devices")
	case 3:
		return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "presence", Value: rapid.SampledFrom([]string{"on", "retained", ""}).Draw(w.T, "presence")}}}
	case 4:
		return rapid.SampledFrom([]*logpb.Item{sinkOf("k", "#"), sinkOf("k", "$presence/#", "+/#"), sinkOf("l", "#"), removalOf("k")}).Draw(w.T, "connector")
	case 0:
		t.All = w.cursor()
	case 1:
		if v := rapid.SampledFrom([]string{"on", "off", "", "limit"}).Draw(w.T, "setting"); v != "limit" {
			return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.qos0", Value: v}}}
		}
		return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.max_messages", Value: fmt.Sprint(w.small("limit", 3))}}}
	default:
		st := &logpb.SessionTrim{Client: c, To: w.cursor()}
		if s := w.tape.store.Session(c); s != nil {
			st.Incarnation = s.Incarnation
		}
		t.Sessions = append(t.Sessions, st)
	}
	return &logpb.Item{Kind: &logpb.Item_Trim{Trim: t}}
}

// cursor is a position of the recent past.
func (w *world) cursor() uint64 {
	return uint64(session.At(w.tape.index-min(w.tape.index, uint64(w.small("back", 10))), 0))
}

func (w *world) step() {
	r := w.tape
	r.stamp += int64(w.small("ms", 5000))
	switch w.small("entry", 12) {
	case 0:
		r.up(w.node())
	case 1:
		r.down(w.node())
	case 2:
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	default:
		var items []*logpb.Item
		for range 1 + w.small("items", 4) {
			items = append(items, w.item())
		}
		r.apply(r.pack(w.node(), items...))
	}
	for _, m := range r.store.Members() {
		r.inc[m.Node] = m.Incarnation
	}
	for c := range map[string]bool{"c1": true, "c2": true, "c3": true, "c4": true} {
		if s := r.store.Session(c); s != nil {
			w.epochs[c] = s.Epoch
		}
	}
}

// openCollecting opens a store whose collector runs when the test says so.
func (r *tape) openCollecting(fs vfs.FS) *Store {
	s := r.open(fs)
	s.gc = newCollector(s)
	return s
}

// collectAnew collects as a process does that has just begun.
func collectAnew(t testing.TB, s *Store) {
	t.Helper()
	require.NoError(t, newCollector(s).collectRound())
}

func collectAll(t testing.TB, s *Store) {
	t.Helper()
	require.NoError(t, s.gc.collectRound())
}

// outlook is what can be learnt from a store: all but which dead postings and
// messages are still in it.
func outlook(t testing.TB, s *Store) []string {
	t.Helper()
	var out []string
	for _, l := range dump(t, s) {
		if l[1] != keyMessage && l[1] != keyPosting {
			out = append(out, l)
		}
	}
	v := s.View()
	defer v.Close()
	for _, c := range []string{"c1", "c2", "c3", "c4"} {
		q, err := v.Queue(nil, c, 0, 1000)
		require.NoError(t, err)
		for _, m := range q {
			out = append(out, fmt.Sprint(c, " is owed ", m.Pos, m.Message, m.Subscriptions))
		}
	}
	return out
}

// counted checks Counts by a walk through the sessions.
func counted(t testing.TB, s *Store) {
	t.Helper()
	want := Counts{Filters: len(s.state.filters), Groups: len(s.state.groups)}
	for _, o := range s.state.sessions {
		if o.isPlaceholder() {
			continue
		}
		want.Sessions++
		want.Subscriptions += len(o.subList())
		if o.rec.Owner != "" {
			want.Connected++
		} else {
			want.OfflineSubscriptions += len(slices.DeleteFunc(slices.Clone(o.subList()), func(n *sub) bool { return IsDeposit(n.Filter) }))
		}
		if o.rec.Owner == s.cfg.Node && o.isLost() { // it counts until its disconnect is recorded, but Owned omits it
			want.Here++
		}
	}
	want.Here += len(s.Owned(s.cfg.Node))
	if got := s.Counts(); got != want {
		t.Fatalf("the store counts %+v, and has %+v", got, want)
	}
}

// tallied checks what the store counts.
func tallied(t testing.TB, s *Store) {
	t.Helper()
	v := s.View().(*view)
	defer v.Close()
	messages, bytes, err := s.gc.countStoredMessages(v.snap)
	m, b, known := s.Stored()
	if err != nil || !known || m != messages || b != bytes {
		t.Fatalf("%d messages of %d bytes are stored, %d of %d counted (%v)", messages, bytes, m, b, err)
	}
}

// TestTwoStoresOfOneLog: two stores that are fed one log, however it is cut into
// batches, and one that comes from a snapshot and the rest of the log, and one
// that is closed and opened on the way, all hold the same.
func TestTwoStoresOfOneLog(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		r := newTape(t)
		w := &world{T: rt, tape: r, epochs: map[string]uint64{}}
		for range rapid.IntRange(5, 60).Draw(rt, "steps") {
			w.step()
		}
		want := dump(t, r.store)

		batched := r.open(vfs.NewMem())
		for rest := r.logs; len(rest) > 0; {
			n := rapid.IntRange(1, len(rest)).Draw(rt, "batch")
			batched.ApplyBatch(rest[:n])
			rest = rest[n:]
		}
		same(t, "another store, in batches", want, dump(t, batched))

		cut := rapid.IntRange(1, len(r.logs)).Draw(rt, "cut")
		fs := vfs.NewMem()
		half := r.open(fs)
		half.ApplyBatch(append([]*raft.Log(nil), r.logs[:cut]...))
		data, err := snapshotBytes(half)
		if err != nil {
			rt.Fatal(err)
		}
		restored := r.open(vfs.NewMem())
		if err := restored.Restore(io.NopCloser(bytes.NewReader(data))); err != nil {
			rt.Fatal(err)
		}
		same(t, "restore of a snapshot", dump(t, half), dump(t, restored))
		restored.ApplyBatch(r.logs[cut:])
		same(t, "snapshot and the rest", want, dump(t, restored))

		if err := half.Close(); err != nil {
			rt.Fatal(err)
		}
		again := r.open(fs)
		again.ApplyBatch(r.logs) // what it has already counts once
		same(t, "closed and opened", want, dump(t, again))

		// What has been collected tells nobody anything.
		collected := r.openCollecting(vfs.NewMem())
		for rest := r.logs; len(rest) > 0; {
			n := rapid.IntRange(1, len(rest)).Draw(rt, "batch")
			collected.ApplyBatch(rest[:n])
			rest = rest[n:]
			if rapid.Bool().Draw(rt, "collect") {
				collectAll(t, collected)
			}
		}
		same(t, "collected", outlook(t, r.store), outlook(t, collected))
		if diff := digestDiff(digestOf(t, r.store), digestOf(t, collected)); diff != "" {
			rt.Fatalf("what was collected is in the digest: %s", diff)
		}
		collectAll(t, collected)
		tallied(t, collected)
		for _, s := range []*Store{r.store, batched, restored, again, collected} {
			counted(t, s)
			queuesCounted(t, s, "c1", "c2", "c3", "c4")
			if err := s.Close(); err != nil {
				rt.Fatal(err)
			}
		}
	})
}
