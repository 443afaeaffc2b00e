package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// sinkTape is a tape with a publisher, for the connector k.
type sinkTape struct {
	*tape
	publisher uint64
}

func newSinkTape(t testing.TB, level uint32) *sinkTape {
	t.Helper()
	r := &tape{t: t, fs: vfs.NewMem(), stamp: 1_000_000, level: level, packs: map[string]uint64{}, inc: map[string]uint64{}}
	r.store = r.open(r.fs)
	r.up("a")
	r.allow("*", "allow both #")
	_, epoch := r.connect("a", &logpb.Claim{Client: "p"})
	return &sinkTape{r, epoch}
}

func (r *sinkTape) upgrade() {
	r.level = Level
	r.up("a")
	_, r.publisher = r.connect("a", &logpb.Claim{Client: "p"})
}

func (r *sinkTape) send(topic string, qos uint32, payloads ...string) (at []uint64) {
	for _, p := range payloads {
		at = append(at, uint64(r.publish("a", "p", r.publisher, topic, p, qos).Pos))
	}
	return at
}

func (r *sinkTape) run() (epoch uint64) {
	r.t.Helper()
	require.NoError(r.t, r.runs("k", r.store.Connectors()["k"].Version))
	return r.store.Session(ConnectorClient("k")).Epoch
}

func (r *sinkTape) acknowledge(epoch, cursor uint64, expired ...uint64) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{
		{Client: ConnectorClient("k"), Epoch: epoch, Cursor: cursor, Expired: expired},
	}}}})
}

func (r *sinkTape) cut(client string, to uint64, reason uint32) {
	r.trim(&logpb.Trim{Reason: reason, Sessions: []*logpb.SessionTrim{{Client: client, Incarnation: r.store.Session(client).Incarnation, To: to}}})
}

func rejection(at uint64, payload string) *logpb.Rejection {
	return &logpb.Rejection{At: at, Refused: &logpb.AdminPublish{Topic: RefusedTopic("k") + "/x", Qos: 1, Payload: []byte(payload)}}
}

func (r *sinkTape) retryAll() {
	view := r.store.View()
	defer view.Close()
	all, err := view.Queue(nil, RefusedClient("k"), 0, 1000)
	require.NoError(r.t, err)
	note := new(logpb.ConnectorNote)
	for _, q := range all {
		note.Retries = append(note.Retries, &logpb.Retry{At: uint64(q.Pos), Message: &logpb.Deposit{Topic: "a/x", Payload: q.Message.Payload, Qos: 1}})
	}
	r.note("k", note)
	r.note("k", note) // a repeated request moves nothing twice
}

// wantCounts takes delivered, waiting, rejected, expired and dropped.
func (r *sinkTape) wantCounts(want ...uint64) {
	r.t.Helper()
	a, err := r.store.Account("k")
	if got := []uint64{a.Delivered, a.Waiting, a.Rejected, a.Expired, a.Dropped}; err != nil || !slices.Equal(got, want) {
		r.t.Fatalf("the counts are %v (%v), want %v", got, err, want)
	}
}

// goldenQueues has a connector with a limit that is edited and paused, and a message in each count.
func goldenQueues(t *tape) {
	r := &sinkTape{tape: t}
	_, r.publisher = r.connect("a", &logpb.Claim{Client: "p"})
	r.admin("a", sinkOf("k", "a/#"))
	at := r.send("a/x", 1, "dropped", "filtered", "rejected", "expired", "waits")
	put := sinkOf("k", "b/#")
	put.GetConnectorPut().MaxMessages, put.GetConnectorPut().MaxBytes, put.GetConnectorPut().Subscriptions[0].Qos = 10, 1<<20, 2
	r.admin("a", put)
	r.send("b/x", 2, "once")
	epoch := r.run()
	r.cut(ConnectorClient("k"), at[0], TrimMessages)
	r.note("k", &logpb.ConnectorNote{Settlement: &logpb.Settlement{Epoch: epoch, UpTo: at[2], Filtered: at[1:2], Rejected: []*logpb.Rejection{rejection(at[2], "rejected")}}})
	r.acknowledge(epoch, at[3], at[3])
	r.retryAll()
	r.note("k", &logpb.ConnectorNote{Paused: new(true)})
}

func TestEditKeepsTheBacklog(t *testing.T) {
	r := newSinkTape(t, Level)
	r.away("other", "a/+")
	r.admin("a", sinkOf("k", "a/+", "a/x"))
	r.send("a/x", 1, "1")
	r.send("a/x", 0, "2")
	for i, filters := range [][]string{{"a/#"}, {"b"}, {"a/+"}} {
		put := sinkOf("k", filters...)
		if r.store.EditLoses(put.GetConnectorPut()) {
			t.Errorf("the edit to %s is said to lose messages", filters)
		}
		r.admin("a", put)
		r.send("a/x", 1, fmt.Sprint(3+i))
	}
	r.wantQueue(ConnectorClient("k"), "1", "2", "3", "5")
	r.wantQueue("other", "1", "3", "4", "5")
	r.wantCounts(0, 4, 0, 0, 0)
	if n := len(r.store.Connectors()["k"].Formers); n != 3 {
		t.Errorf("%d earlier versions are kept", n)
	}
	r.same()
	r.admin("a", removalOf("k"))
	r.admin("a", sinkOf("k", "a/#"))
	r.wantCounts(0, 0, 0, 0, 0)
	r.same()
}

// A bridge gets each message at the QoS of its best rule, and not those that it brought in.
func TestBridgeQueue(t *testing.T) {
	r, client := newSinkTape(t, Level), ConnectorClient("k")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: "k", Subscriptions: []*logpb.Subscription{
		{Filter: "a/#", Qos: 1, NoLocal: true}, {Filter: "a/once", Qos: 2, NoLocal: true}, {Filter: "zero"},
	}}}})
	r.send("a/x", 2, "one")
	r.send("a/once", 2, "two")
	r.send("a/once", 1, "one")
	r.send("zero", 1, "none")
	r.publish("a", client, r.run(), "a/x", "echo", 1)
	r.admin("a", sinkOf("k", "b"))
	view := r.store.View()
	defer view.Close()
	all, err := view.Queue(nil, client, 0, 10)
	var got []string
	for _, q := range all {
		got = append(got, fmt.Sprint(string(q.Message.Payload), len(q.Subscriptions), q.Subscriptions[0].QoS))
	}
	if want := []string{"one1 1", "two1 2", "one1 1"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("the queue is %q (%v), want %q", got, err, want)
	}
}

// What waits at an upgrade stays where it is, and is protected until it is delivered.
func TestBacklogFromBeforeTheLedger(t *testing.T) {
	r := newSinkTape(t, levelOrder)
	r.admin("a", sinkOf("k", "a/+"))
	old := r.send("a/x", 1, "1", "2", "3")
	if len(dumpKind(t, r.store, keyLedger)) > 0 {
		t.Fatal("an older node would not have the ledger")
	}
	r.upgrade()
	fresh := r.send("a/x", 1, "4", "5")
	r.wantQueue(ConnectorClient("k"), "1", "2", "3", "4", "5")
	r.wantCounts(0, 5, 0, 0, 0)
	edit := sinkOf("k", "a/#")
	if !r.store.EditLoses(edit.GetConnectorPut()) || r.store.EditLoses(sinkOf("k", "a/+", "b").GetConnectorPut()) {
		t.Error("only the edit that removes the filter loses messages")
	}
	r.same()
	r.cut(ConnectorClient("k"), old[0], TrimTotalBytes)
	r.wantCounts(0, 4, 0, 0, 1)
	if r.acknowledge(r.run(), fresh[0]); r.store.EditLoses(edit.GetConnectorPut()) {
		t.Error("the old backlog is delivered, and an edit is still said to lose messages")
	}
	r.admin("a", edit)
	r.wantQueue(ConnectorClient("k"), "5")
	r.wantCounts(1, 1, 0, 0, 1)
	r.same()
}

func TestPausedConnectorIsNotClaimed(t *testing.T) {
	r := newSinkTape(t, Level)
	r.admin("a", sinkOf("k", "a"))
	r.note("k", &logpb.ConnectorNote{Paused: new(true)})
	r.admin("a", sinkOf("k", "b"))
	if err := r.runs("k", r.store.Connectors()["k"].Version); !errors.Is(err, ErrHeld) {
		t.Errorf("the claim gets %v", err)
	}
	r.note("k", &logpb.ConnectorNote{Paused: new(false)})
	r.run()
}

// A message that is written while a Trim gives it up counts as delivered.
func TestTrimOvertakesAWrite(t *testing.T) {
	r := newSinkTape(t, Level)
	r.admin("a", sinkOf("k", "a"))
	at, epoch := r.send("a", 1, "1", "2", "3", "4"), r.run()
	r.cut(ConnectorClient("k"), at[2], TrimMessages)
	r.wantCounts(0, 1, 0, 0, 3)
	r.note("k", &logpb.ConnectorNote{Settlement: &logpb.Settlement{Epoch: epoch, UpTo: at[1], Delivered: at[:1], Rejected: []*logpb.Rejection{rejection(at[1], "2")}}})
	r.wantCounts(1, 1, 1, 0, 1)
	r.acknowledge(epoch, at[3], at[2]) // it had expired as well
	r.wantCounts(2, 0, 1, 0, 1)
}

// A bridge rejects ahead of its cursor, and again after a failover.
func TestRejectionAheadOfTheCursor(t *testing.T) {
	r := newSinkTape(t, Level)
	r.admin("a", sinkOf("k", "a"))
	at, epoch := r.send("a", 1, "1", "2", "3"), r.run()
	for range 2 {
		r.note("k", &logpb.ConnectorNote{Settlement: &logpb.Settlement{Epoch: epoch, Rejected: []*logpb.Rejection{rejection(at[1], "2")}}})
		r.wantCounts(0, 2, 1, 0, 0)
	}
	r.acknowledge(epoch, at[2])
	r.wantCounts(2, 0, 1, 0, 0)
}

func TestLimitOfAConnector(t *testing.T) {
	r := newSinkTape(t, Level)
	put := sinkOf("k", "a/#", "a/+")
	put.GetConnectorPut().MaxMessages = 4
	r.admin("a", put)
	r.away("other", "a/#")
	r.send("a/x", 1, "1", "2", "3", "4")
	trimmer := r.store.NewTrimmer()
	if trims, _ := r.plan(trimmer); trims != 0 {
		t.Fatal("a queue at its limit is trimmed")
	}
	r.send("a/x", 1, "5", "6")
	r.plan(trimmer)
	r.wantQueue(ConnectorClient("k"), "3", "4", "5", "6")
	r.wantQueue("other", "1", "2", "3", "4", "5", "6")
	r.wantCounts(0, 4, 0, 0, 2)
}

func TestLargestBacklogIsTrimmedFirst(t *testing.T) {
	for _, limit := range [][2]string{{"queue.total_messages", "200"}, {"queue.total_bytes", "16KiB"}} {
		r := newSinkTape(t, Level)
		r.set(limit[0], limit[1])
		r.away("valve", "cmd")
		r.away("tablet", "a")
		r.away("twin", "a")
		r.send("cmd", 1, "open", "close")
		r.send("a", 1, slices.Repeat([]string{"reading"}, 600)...)
		c, trimmer := newCollector(r.store), r.store.NewTrimmer()
		r.store.gc = c
		for trims := 1; trims > 0; trims, _ = r.plan(trimmer) {
			require.NoError(t, c.collectRound())
		}
		messages, bytes, _ := r.store.Stored()
		if l := r.store.Limits(); messages < 190 || uint64(messages) > l.TotalMessages || uint64(bytes) > l.TotalBytes {
			t.Errorf("%s: %d messages of %d bytes are left", limit[0], messages, bytes)
		}
		r.wantQueue("valve", "open", "close")
		r.wantQueue("tablet", slices.Repeat([]string{"reading"}, int(messages-2))...)
	}
}

// Where no backlog stands out, no more is dropped than necessary.
func TestManyEqualBacklogs(t *testing.T) {
	r := newSinkTape(t, Level)
	for i := range 400 {
		r.away(fmt.Sprint("c", i), fmt.Sprint("t", i))
		r.send(fmt.Sprint("t", i), 1, "x")
	}
	r.set("queue.total_messages", "64")
	require.NoError(t, newCollector(r.store).initForState())
	if _, dropped := r.plan(r.store.NewTrimmer()); dropped != 400-int(trimTarget(64)) {
		t.Errorf("%d messages are dropped", dropped)
	}
	r.wantQueue("c0")
	r.wantQueue("c99", "x")
}

// Sessions that share most of their backlog also hold messages of their own, which count.
func TestSharedBacklogsWithOwnParts(t *testing.T) {
	r := newSinkTape(t, Level)
	for i := range 100 {
		r.away(fmt.Sprint("c", i), "all", fmt.Sprint("t", i))
		r.send(fmt.Sprint("t", i), 1, "1", "2")
	}
	r.send("all", 1, "1", "2", "3")
	r.set("queue.total_messages", "100")
	r.store.gc = newCollector(r.store)
	for trims, trimmer := 1, r.store.NewTrimmer(); trims > 0; trims, _ = r.plan(trimmer) {
		require.NoError(t, r.store.gc.collectRound())
	}
	if messages, _, _ := r.store.Stored(); messages > 100 || messages < 90 {
		t.Errorf("%d messages are left", messages)
	}
}

// Messages that are acknowledged and not yet collected push out nothing.
func TestGarbageIsNoBacklog(t *testing.T) {
	r := newSinkTape(t, Level)
	r.set("queue.total_messages", "10")
	r.away("valve", "cmd")
	r.admin("a", sinkOf("k", "a"))
	r.send("cmd", 1, "open")
	at := r.send("a", 1, slices.Repeat([]string{"reading"}, 20)...)
	require.NoError(t, newCollector(r.store).initForState())
	r.acknowledge(r.run(), at[19])
	if trims, _ := r.plan(r.store.NewTrimmer()); trims > 0 {
		t.Error("the valve loses its command")
	}
}

// The counts follow a model through any order of edits, trims, settlements, retries and lost nodes,
// on a store that collects and on one that does not.
func TestLedgerFollowsAModel(t *testing.T) {
	for seed := range seed.Cases(uint64(20)) {
		r, random, client := newSinkTape(t, Level), rand.New(rand.NewPCG(seed, 0)), ConnectorClient("k")
		r.admin("a", sinkOf("k", "a/#"))
		collector, epoch := newCollector(r.store), r.run()
		r.store.gc = collector
		var delivered, waiting, rejected, expired, dropped uint64
		for range 150 {
			view := r.store.View()
			queue, err := view.Queue(nil, client, 0, 1+random.IntN(4))
			err = errors.Join(err, view.Close(), collector.collectRound())
			require.NoError(t, err)
			n, step := uint64(len(queue)), random.IntN(12)
			last := uint64(0)
			if n > 0 {
				last = uint64(queue[n-1].Pos)
			}
			switch {
			case step == 0:
				r.admin("a", sinkOf("k", [][]string{{"a/#"}, {"a/+", "a/x"}, {"#"}}[random.IntN(3)]...))
				if r.store.Holder(client).Node == "" {
					epoch = r.run()
				}
			case step == 1:
				r.upgrade() // the node restarts
				epoch = r.run()
			case step == 2:
				r.retryAll()
				waiting, rejected = waiting+rejected, 0
			case step == 3:
				r.cut(RefusedClient("k"), uint64(sinceRouted), 0)
				dropped, rejected = dropped+rejected, 0
			case step > 7 || n == 0:
				r.send("a/x", uint32(random.IntN(2)), "1", "2", "3")
				waiting += 3
			case step == 4:
				r.cut(client, last, TrimAge)
				waiting, expired = waiting-n, expired+n
			case step == 5:
				r.cut(client, last, TrimBytes)
				waiting, dropped = waiting-n, dropped+n
			case step == 6:
				r.acknowledge(epoch, last, last)
				r.acknowledge(epoch, last, last)
				waiting, delivered, expired = waiting-n, delivered+n-1, expired+1
			default:
				r.note("k", &logpb.ConnectorNote{Settlement: &logpb.Settlement{Epoch: epoch, UpTo: last, Rejected: []*logpb.Rejection{rejection(last, "bad")}}})
				waiting, delivered, rejected = waiting-n, delivered+n-1, rejected+1
			}
			r.wantCounts(delivered, waiting, rejected, expired, dropped)
		}
		other := r.open(vfs.NewMem())
		other.ApplyBatch(r.logs)
		same(t, fmt.Sprint("ledger of seed ", seed), dumpKind(t, other, keyLedger), dumpKind(t, r.store, keyLedger))
		if got := other.Cursor(client); got != session.Pos(r.store.Session(client).Cursor) {
			t.Errorf("seed %d: the cursors differ", seed)
		}
	}
}
