package history

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/playback"
)

// recorder applies entries to one store, a second apart. It seals nothing, so every record is in a head.
type recorder struct {
	*MessageReader
	t           *testing.T
	index, pack uint64
	now         time.Time
	store       *fsm.Store
	offsets     map[string]playback.Offset // by payload
}

func newRecorder(t *testing.T) *recorder {
	r := &recorder{t: t, now: time.Now().Add(-time.Hour), offsets: map[string]playback.Offset{}}
	store, err := fsm.Open(t.Context(), fsm.Config{Dir: "state", Node: "a", FS: vfs.NewMem()}, fsm.Deps{
		Halt: func(err error) { panic(err) },
		Observe: func(events []fsm.Event) {
			for _, e := range events {
				if e.Recorded != 0 {
					r.offsets[string(e.Message.Payload)] = playback.Offset{Millis: e.Time, Pos: e.Pos}
				}
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	r.store, r.MessageReader = store, NewMessageReader(&Service{store: store})
	r.apply(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: "a", Store: "s", Nonce: "n", Level: fsm.Level}}})
	return r
}

func (r *recorder) apply(e *logpb.Entry) {
	r.index, r.now = r.index+1, r.now.Add(time.Second)
	e.Stamp = r.now.UnixMilli()
	data, err := proto.Marshal(e)
	if err != nil {
		r.t.Fatal(err)
	}
	r.store.Apply(&raft.Log{Index: r.index, Type: raft.LogCommand, Data: data})
}

func (r *recorder) item(it *logpb.Item) {
	r.pack++
	r.apply(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{Node: "a", Incarnation: r.store.Members()[0].Incarnation, Number: r.pack, Items: []*logpb.Item{it}}}})
}

// publishWithClockError publishes while the wall clock is ahead by d.
func (r *recorder) publishWithClockError(d time.Duration, payloads string) {
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: new(d.Milliseconds())}}})
	r.publish(payloads)
}

// trimThrough deletes the messages of history a, up to and including the one with this payload.
func (r *recorder) trimThrough(payload string) {
	r.item(fsm.TrimItem(r.store.Catalogue().History("a").Messages, fsm.Offset{Pos: r.offsets[payload].Pos}))
}

// record creates a history of name/#.
func (r *recorder) record(name string) {
	r.item(&logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: name, Filters: []string{name + "/#"}, MaxBytes: 1 << 20}}})
}

// publish sends a message such as a1 to the topic a/1.
func (r *recorder) publish(payloads string) {
	for p := range strings.FieldsSeq(payloads) {
		r.item(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: p[:1] + "/" + p[1:], Payload: []byte(p), Qos: 1}}})
	}
}

func (r *recorder) locate(from string, filters ...string) playback.Cursor {
	r.t.Helper()
	start, err := playback.ParseFrom(from, r.now)
	if err != nil {
		r.t.Fatal(err)
	}
	at, err := r.Locate(r.t.Context(), filters, start, 0)
	if err != nil {
		r.t.Fatal(err)
	}
	return at
}

// want reads from a cursor, two messages at a time, and expects these payloads and gaps.
func (r *recorder) want(want string, from playback.Cursor, filters ...string) playback.Cursor {
	r.t.Helper()
	var got []string
	page := playback.Page{Next: from}
	for !page.Done {
		var err error
		if page, err = r.Read(playback.Query{Filters: filters, From: page.Next, Limit: 2}); err != nil {
			r.t.Fatal(err)
		}
		for _, m := range page.Records {
			if m.Gap {
				got = append(got, "gap")
			}
			if got = append(got, string(m.Message.Payload)); m.Offset != r.offsets[string(m.Message.Payload)] {
				r.t.Errorf("%s has another offset than its event", m.Message.Payload)
			}
		}
	}
	if page.Next.Gap {
		got = append(got, "gap")
	}
	if text := strings.Join(got, " "); text != want {
		r.t.Errorf("%q from %+v: got %q, want %q", filters, from, text, want)
	}
	return page.Next
}

func TestMessagesFromEachStart(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.record("b")
	r.publish("a1 b1 c1 a2 b2 a3")
	if r.Check("+/1") != nil || !errors.Is(r.Check("c/#"), playback.ErrNotRecorded) {
		t.Error("Check is wrong about which filters are recorded")
	}
	a2 := r.offsets["a2"]
	for from, want := range map[string]string{
		"earliest": "a1 b1 a2 b2 a3", "1h": "a1 b1 a2 b2 a3", "latest": "", "2100-01-01": "",
		"2s": "a2 b2 a3", "last2": "b2 a3", "last9": "a1 b1 a2 b2 a3", a2.String(): "b2 a3",
		// A restored cluster has another message at this position, or none yet.
		playback.Offset{Millis: a2.Millis, Pos: r.offsets["a1"].Pos}.String(): "gap a2 b2 a3",
		playback.Offset{Millis: a2.Millis + 1, Pos: 1 << 40}.String():         "gap b2 a3",
	} {
		r.want(want, r.locate(from, "#"), "#")
	}
	r.want("a1 b1", r.locate("last2", "+/1"), "+/1")
	r.want("b1 a3", r.locate("last2", "+/1", "a/3"), "+/1", "a/3")
	r.want("b2", r.locate(a2.String(), "b/#"), "b/#")

	latest := r.locate("latest", "#")
	r.publish("b3")
	r.want("b3", latest, "#")
	page, err := r.Read(playback.Query{Filters: []string{"a/#"}, UpTo: a2.Pos})
	if err != nil || len(page.Records) != 2 || !page.Done || page.Next.After != a2.Pos {
		t.Errorf("up to a2: %+v, %v", page, err)
	}
}

func TestMessagesReportWhatIsMissing(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.publish("a1")
	behind := r.want("a1", playback.Cursor{}, "a/#")
	r.publish("a2")
	r.trimThrough("a2")
	pending := r.want("gap", behind, "a/#")
	r.publish("a3")
	r.want("gap a3", pending, "a/#")
	r.want("gap a3", r.locate("1h", "a/#"), "a/#")
	r.want("gap a3", r.locate(r.offsets["a1"].String(), "a/#"), "a/#")
	r.want("a3", r.locate(r.offsets["a2"].String(), "a/#"), "a/#")
	behind = r.want("a3", r.locate("earliest", "a/#"), "a/#")

	r.publish("a4")
	r.item(&logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: "a"}}})
	r.want("gap", behind, "a/#")
	r.record("a")
	r.publish("a5")
	r.want("gap a5", behind, "a/#")
	r.want("a5", r.locate("1h", "a/#"), "a/#")
}

func TestLocateGivesUpOnAMissingSegment(t *testing.T) {
	m := &MessageReader{read: func(q fsm.StreamQuery) (fsm.StreamPage, error) {
		return fsm.StreamPage{Next: q.After, Waiting: true}, nil
	}}
	synctest.Test(t, func(t *testing.T) {
		m.searchSlot = make(chan struct{}, 1)
		if at, err := m.locateLast(t.Context(), historySet{}, 1); err == nil || !strings.Contains(err.Error(), "not on this node") {
			t.Errorf("got %+v, %v", at, err)
		}
	})
}

func TestEarliestIsOvertakenLikeAnyCursor(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	empty := r.locate("earliest", "a/#")
	r.publish("a1")
	filled := r.locate("earliest", "a/#")
	r.publish("a2")
	r.trimThrough("a2")
	r.publish("a3")
	for _, at := range []playback.Cursor{empty, filled} {
		r.want("gap a3", at, "a/#")
		r.want("gap a3", playback.Cursor{After: at.After}, "a/#") // as the Raft log keeps it
	}
}

func TestEarliestSkipsExpiredMessagesWithoutAGap(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.publish("a1 a2")
	r.item(&logpb.Item{Kind: &logpb.Item_HistoryTrim{HistoryTrim: &logpb.HistoryTrim{
		Stream: uint64(r.store.Catalogue().History("a").Messages), Before: r.offsets["a2"].Millis,
	}}})
	at := r.locate("earliest", "a/#")
	if r.want("a2", at, "a/#").Earliest {
		t.Error("later messages could expire without a gap")
	}
	r.want("gap a2", playback.Cursor{After: at.After}, "a/#")
}

func TestRecoveryIsAGap(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.publish("a1")
	behind := r.want("a1", r.locate("earliest", "a/#"), "a/#")
	r.item(&logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Recovered: true}}})
	r.now = r.now.Add(time.Minute)
	r.publish("a2")
	r.want("gap a2", behind, "a/#")
	r.want("gap a2", r.locate("10s", "a/#"), "a/#")
	r.want("a1 gap a2", r.locate("earliest", "a/#"), "a/#")
	r.want("", r.locate("latest", "a/#"), "a/#")
}

func TestRemovalOfOneOfSeveralHistoriesIsAGap(t *testing.T) {
	r := newRecorder(t)
	r.record("b")
	r.record("a")
	r.publish("a1 b1 a2 b2 b3 b4")
	behind, other := r.locate("earliest", "#"), r.locate("earliest", "b/#")
	r.item(&logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: "a"}}})
	r.want("gap b1 b2 b3 b4", behind, "#")
	r.record("a")
	r.publish("a3")
	r.want("gap b1 b2 b3 b4 a3", behind, "#")
	r.want("gap b2 b3 b4 a3", r.locate(r.offsets["b1"].String(), "#"), "#")
	r.want("gap a3", r.locate(r.offsets["b1"].String(), "a/#"), "a/#")
	r.want("b1 b2 b3 b4", other, "b/#")
	r.want("b1 b2 b3 b4 a3", r.locate("earliest", "#"), "#")

	for range 70 { // more removals than the state remembers
		r.record("c")
		r.item(&logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: "c"}}})
	}
	r.want("gap b1 b2 b3 b4 a3", behind, "a/#", "b/#")
}

func TestStartByTimeAfterAWrongClock(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.record("b")
	r.publish("a1")
	r.publishWithClockError(8*time.Hour, "a2")
	r.publishWithClockError(0, "a3 b1 a4 a5")
	r.publishWithClockError(-8*time.Hour, "a6")
	r.publishWithClockError(0, "a7")
	from := time.UnixMilli(r.offsets["a5"].Millis).UTC().Format(time.RFC3339Nano)
	at := r.locate(from, "#")
	r.want("a2 a5 a7", at, "#")
	page, err := r.Read(playback.Query{Filters: []string{"#"}, From: at, Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	r.want("a2 a5 a7", page.Records[0].Before(), "#")

	var got []string
	page, err = r.Read(playback.Query{Filters: []string{"#"}, UpTo: at.Skip.Through, Until: at.Skip.Before})
	for _, m := range page.Records {
		got = append(got, string(m.Message.Payload))
	}
	if text := strings.Join(got, " "); text != "a1 a3 b1 a4 a6" || err != nil {
		t.Errorf("until a5: %q, %v", text, err)
	}
}

// A reader that continues after an offset has seen none of the later messages, whatever times they have.
func TestTrimmedOffsetBeforeAWrongClock(t *testing.T) {
	r := newRecorder(t)
	r.record("a")
	r.publish("a1 a2")
	r.trimThrough("a2")
	r.publish("a3")
	r.publishWithClockError(-time.Hour, "a4")
	r.want("gap a3 a4", r.locate(r.offsets["a1"].String(), "#"), "#")
	restored := playback.Offset{Millis: r.offsets["a3"].Millis, Pos: 1 << 40}
	r.want("gap a3 a4", r.locate(restored.String(), "#"), "#")

	r.trimThrough("a4")
	r.publish("a5")
	r.publishWithClockError(0, "a6")
	r.want("gap a5 a6", r.locate(r.offsets["a1"].String(), "#"), "#")
}
