package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/crashfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const historyDir = "/data/history"

// world is a cluster of real stores and services, with a slice in place of Raft. The first node
// that runs is the leader.
type world struct {
	t *testing.T

	logMu sync.Mutex // held while an entry is applied
	log   []*raft.Log
	packs uint64
	// proposer is the incarnation of a member "log", which has no disk and stays out of Members.
	proposer uint64

	mu    sync.Mutex
	nodes []*testNode
}

type testNode struct {
	*Service
	w     *world
	name  string
	voter bool
	fs    *crashfs.FS
	state *fsm.Store

	running     atomic.Bool
	removed     atomic.Bool
	incarnation atomic.Uint64
	handler     atomic.Pointer[http.Handler]
	capacity    atomic.Int64 // of the disk, for segment files and other; 0: unknown
	other       atomic.Int64
	unwritable  atomic.Bool
}

// inWorld runs a test with voters a, b and c, or as many of them as it asks for.
func inWorld(t *testing.T, voters int, test func(t *testing.T, w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t}
		defer func() {
			for _, n := range w.all() {
				n.stop()
			}
		}()
		w.append(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: "log", Store: "log", Nonce: "n", Level: fsm.Level}}})
		w.proposer = uint64(session.At(1, 0))
		for i := range voters {
			w.join(string(rune('a'+i)), true)
		}
		test(t, w)
	})
}

func (w *world) all() []*testNode {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *testNode) bool { return n.removed.Load() })
}

func (w *world) node(name string) *testNode {
	all := w.all()
	return all[slices.IndexFunc(all, func(n *testNode) bool { return n.name == name })]
}

func (w *world) leader() *testNode {
	for _, n := range w.all() {
		if n.running.Load() {
			return n
		}
	}
	return nil
}

func (w *world) join(name string, voter bool) *testNode {
	n := &testNode{w: w, name: name, voter: voter, fs: crashfs.New()}
	if err := errors.Join(n.fs.MkdirAll("/data", 0o700), fsm.SyncDir(n.fs, "/")); err != nil {
		w.t.Fatal(err)
	}
	w.mu.Lock()
	w.nodes = append(w.nodes, n)
	w.mu.Unlock()
	n.start()
	return n
}

func (w *world) append(e *logpb.Entry) (index uint64) {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	if pack := e.GetPack(); pack != nil {
		w.packs++
		pack.Node, pack.Incarnation, pack.Number = "log", w.proposer, w.packs
	}
	e.Stamp = time.Now().UnixMilli()
	data, err := proto.Marshal(e)
	if err != nil {
		w.t.Error(err)
	}
	entry := &raft.Log{Index: uint64(len(w.log) + 1), Type: raft.LogCommand, Data: data}
	w.log = append(w.log, entry)
	for _, n := range w.all() {
		if n.running.Load() {
			n.state.Apply(entry)
			n.NotifyApplied()
		}
	}
	return entry.Index
}

func (w *world) propose(items ...*logpb.Item) (index uint64) {
	return w.append(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{Items: items}}})
}

// define creates a history of NAME/#, and returns its stream of messages.
func (w *world) define(name string, maxBytes uint64, maxAge time.Duration) fsm.StreamID {
	w.propose(&logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{
		Name: name, Filters: []string{name + "/#"}, MaxBytes: maxBytes, MaxAge: maxAge.Milliseconds(),
	}}})
	return w.leader().state.Catalogue().History(name).Messages
}

func message(topic string, payload []byte) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: payload, Qos: 1}}}
}

// closeSegments publishes incompressible messages until so many more heads have closed, and returns
// how many it took. A head of a history of 1 MiB takes eight.
func (w *world) closeSegments(name string, count int) (messages int) {
	random := rand.NewChaCha8([32]byte{byte(count)})
	for count > 0 {
		payload := make([]byte, 8<<10)
		_, _ = random.Read(payload)
		w.propose(message(name+"/x", payload))
		messages++
		if c := w.leader().state.Catalogue(); c.Stream(c.History(name).Messages).Head.Count == 0 {
			count--
		}
	}
	return messages
}

// publishedSince returns the offsets of the messages that closeSegments added to a log of that length.
func publishedSince(w *world, length int) (offsets []fsm.Offset) {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	for _, entry := range w.log[length:] {
		if len(entry.Data) > 8<<10 {
			offsets = append(offsets, fsm.Offset{Pos: session.At(entry.Index, 0)})
		}
	}
	return offsets
}

func (w *world) length() int {
	w.logMu.Lock()
	defer w.logMu.Unlock()
	return len(w.log)
}

// settle lets simulated time pass.
func settle(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// open starts the node with whatever its disk holds, without the log.
func (n *testNode) open() {
	var err error
	n.state, err = fsm.Open(n.w.t.Context(), fsm.Config{Dir: "/data/state", Node: n.name, FS: n.fs, KeepDead: true, MemTableBytes: 4 << 20, Deadline: time.Hour}, fsm.Deps{})
	if err != nil {
		n.w.t.Fatal(err)
	}
	n.Service, err = Open(Config{Dir: historyDir, FS: faultyFS{n.fs, &n.unwritable}}, Deps{
		Store: n.state, Cluster: cluster.New(n.name, testLog{n}, testLog{n}, testLog{n}), Consensus: testLog{n}, Disk: testLog{n},
		Registerer: prometheus.NewPedanticRegistry(),
	})
	if err != nil {
		n.w.t.Fatal(err)
	}
}

func (n *testNode) catchUp() {
	n.w.logMu.Lock()
	defer n.w.logMu.Unlock()
	for _, entry := range n.w.log[n.state.AppliedIndex():] {
		n.state.Apply(entry)
	}
	n.NotifyApplied()
	n.incarnation.Store(uint64(len(n.w.log)))
	n.running.Store(true)
}

func (n *testNode) start() {
	n.open()
	n.catchUp()
}

func (n *testNode) stop() {
	n.w.logMu.Lock()
	n.running.Store(false)
	n.incarnation.Store(0)
	n.w.logMu.Unlock()
	if err := errors.Join(n.Close(), n.state.Close()); err != nil {
		n.w.t.Error(err)
	}
}

// crash stops the node and drops what it has not synced.
func (n *testNode) crash() {
	n.w.logMu.Lock()
	n.running.Store(false)
	n.w.logMu.Unlock()
	after := n.fs.CrashClone(vfs.CrashCloneCfg{})
	n.stop()
	n.fs = after
}

func (n *testNode) fileNames() []string {
	names, err := directory{n.fs, historyDir}.listSegmentFiles()
	if err != nil {
		n.w.t.Error(err)
	}
	return slices.Sorted(slices.Values(names))
}

func (n *testNode) sealed() []sealedSegment { return sealedSegments(n.state.Catalogue()) }

// expectAllFiles checks that the node has exactly the files of its catalogue, and that those are count.
func (n *testNode) expectAllFiles(count int) {
	n.w.t.Helper()
	var want []string
	for _, seg := range n.sealed() {
		want = append(want, seg.name)
	}
	if slices.Sort(want); !slices.Equal(want, n.fileNames()) || len(want) != count {
		n.w.t.Errorf("node %s has the files %v and the segments %v, want %d", n.name, n.fileNames(), want, count)
	}
}

func (n *testNode) damage(name string) {
	f, err := n.fs.OpenReadWrite(n.dir.pathOf(name), vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = f.WriteAt([]byte("rot"), 100)
	}
	if err != nil || f.Close() != nil {
		n.w.t.Fatal(err)
	}
}

func (n *testNode) delete(name string) {
	if err := n.fs.Remove(n.dir.pathOf(name)); err != nil {
		n.w.t.Fatal(err)
	}
}

// readAll returns the records of a query, and the number of gaps among and after them.
func (n *testNode) readAll(q fsm.StreamQuery) (records []fsm.StreamRecord, gaps int) {
	n.w.t.Helper()
	_, gap, err := n.Scan(n.w.t.Context(), q, func(r fsm.StreamRecord) bool {
		if records = append(records, r); r.Gap {
			gaps++
		}
		return true
	})
	if err != nil {
		n.w.t.Fatalf("read on node %s: %v", n.name, err)
	}
	if gap.Found {
		gaps++
	}
	return records, gaps
}

func all(streams ...fsm.StreamID) fsm.StreamQuery { return fsm.StreamQuery{Streams: streams} }

func count(c prometheus.Counter) int {
	var m dto.Metric
	_ = c.Write(&m)
	return int(m.Counter.GetValue())
}

type faultyFS struct {
	vfs.FS
	unwritable *atomic.Bool
}

func (f faultyFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if f.unwritable.Load() {
		return nil, errors.New("read-only file system")
	}
	return f.FS.Create(name, c)
}

// testLog is the log, the members, the network and the disk as one node sees them.
type testLog struct{ n *testNode }

func (l testLog) Propose(_ context.Context, item *logpb.Item) (fsm.Result, error) {
	if !l.n.running.Load() {
		return fsm.Result{}, fsm.ErrNotProposed
	}
	l.n.w.propose(item)
	return fsm.Result{}, nil
}

func (l testLog) Submit(*logpb.Item, func(fsm.Result)) { panic("not used") }
func (l testLog) Leader() (string, bool)               { panic("not used") }
func (l testLog) IsLeader() bool                       { return l.n.w.leader() == l.n }
func (l testLog) Reached() uint32                      { return fsm.Level }
func (l testLog) Incarnation() session.Pos             { return session.Pos(l.n.incarnation.Load()) }

func (l testLog) Members() (members []*logpb.Member) {
	for _, n := range l.n.w.all() {
		members = append(members, &logpb.Member{Node: n.name, Level: fsm.Level, Incarnation: n.incarnation.Load()})
	}
	return members
}

func (l testLog) Servers() (servers []consensus.Server) {
	for _, n := range l.n.w.all() {
		servers = append(servers, consensus.Server{Node: n.name, Voter: n.voter})
	}
	return servers
}

func (l testLog) ServeHTTP(_ string, h http.Handler) { l.n.handler.Store(&h) }
func (l testLog) HTTPClient(string, string) *http.Client {
	return &http.Client{Transport: l}
}

func (l testLog) RoundTrip(r *http.Request) (*http.Response, error) {
	peer := l.n.w.node(r.URL.Host)
	if !peer.running.Load() {
		return nil, fmt.Errorf("node %s: %w", peer.name, io.ErrClosedPipe)
	}
	recorder := httptest.NewRecorder()
	(*peer.handler.Load()).ServeHTTP(recorder, r)
	return recorder.Result(), nil
}

const testLow = 1 << 20

func (l testLog) Thresholds() (low, reserve uint64) { return testLow, testLow / 4 }

func (l testLog) Space() (free, total uint64) {
	capacity := l.n.capacity.Load()
	if capacity == 0 {
		return 0, 0
	}
	used := l.n.other.Load()
	for _, name := range l.n.fileNames() {
		if info, err := l.n.fs.Stat(historyDir + "/" + name); err == nil {
			used += info.Size()
		}
	}
	return uint64(max(capacity-used, 0)), uint64(capacity)
}
