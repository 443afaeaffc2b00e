// Package fsm is the replicated state machine of a cluster: the state that the Raft log builds, stored in
// Pebble, and the rules by which an entry changes it. Every node applies the same entries in the same order
// and reaches the same state, so apply must not depend on clocks or randomness. Messages are matched to
// subscriptions during apply. Package consensus supplies the entries, and package broker delivers to
// connections by acting on the events.
//
// Pebble runs without a write-ahead log. After a crash the state is that of the last flush, and raft applies
// the later entries again. Every Pebble batch includes the applied index, so no entry takes effect twice.
package fsm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Config configures a Store.
type Config struct {
	// Dir is the directory of the state. Open deletes anything else in it.
	Dir string
	// Node is this node's ID. Only the commands that it proposed are reported as EventResult.
	Node string
	// CacheBytes and MemTableBytes size Pebble's block cache and memtable. 0 means 32 MiB and 16 MiB.
	CacheBytes, MemTableBytes int64
	// TopicPlaces is the number of slots in the cache of topic matches, a power of two. 0 means 262,144.
	TopicPlaces int
	// FS is the file system, for tests; nil means the real one.
	FS vfs.FS
	// Deadline is how long one write or sync may take before the store halts because the disk hangs.
	// Applying one batch of entries may take six times as long. 0 means 10 s.
	Deadline time.Duration
	// KeepDead turns off the deletion of acknowledged messages and postings, for tests that compare stores.
	KeepDead bool
	// DropLostPayloads makes Open delete the queued messages whose Raft log entries are lost, instead of failing.
	DropLostPayloads bool
	// StepSize replaces the number of disconnects and timers in one entry, for tests. All nodes need the same value.
	StepSize int

	maxOpenBytes uint64 // replaces the constant in tests
	simulated    bool   // FS was given
}

// Deps are the logger and the callbacks of a Store. Any of them may be nil.
type Deps struct {
	Logger *slog.Logger
	// Observe receives the events of each batch of entries once it is stored, even if there are none. It runs
	// on the apply goroutine under the apply lock, and must not block or keep the slice.
	Observe func([]Event)
	// Halt ends the process when an entry cannot be applied or stored, because continuing would make this
	// node diverge. It must not return, and may be called on any goroutine.
	Halt func(error)
	// Room reports whether the disk has space for this many more bytes. It is called before a snapshot is
	// taken or restored. If it is nil, there is always space.
	Room func(bytes uint64) bool
	// OpenLog lets the state refer to large payloads in the Raft log instead of storing them. Open calls it if a crash
	// has left such references. The log must not be truncated beyond SelfContainedIndex.
	OpenLog func() LogReader
}

// Store is one node's copy of the replicated state. It implements raft.FSM and raft.BatchingFSM.
type Store struct {
	cfg  Config
	deps Deps

	// mu is the apply lock. It guards state, and is held while entries are applied and their events observed.
	mu          sync.Mutex
	state       *state
	pendingCuts map[string]*Cut // point-in-time copies that wait for their entry, by name
	// historyViewsMu is read-locked while a HistoryView is created: see streams.blockViews.
	historyViewsMu sync.RWMutex

	gen           atomic.Pointer[generation]
	applied       atomic.Uint64 // Raft index
	clusterTime   atomic.Int64
	commands      atomic.Uint64 // state.commands
	accessChanges atomic.Uint64
	halted        error // why no more entries are applied; guarded by mu
	policy        atomic.Pointer[auth.Policy]
	visible       atomic.Pointer[visibleState]
	dueAt         atomic.Int64  // cluster time of the next timed action; 0 for none
	pickSeed      atomic.Uint64 // varies the choice of a share group's member for QoS 0
	visits        atomic.Uint64 // see SessionVisits

	intakesAdoptedFor atomic.Pointer[queueTotals] // identifies the state that AdoptIntakes has last seen

	checkpoint atomic.Pointer[pendingCheckpoint] // of the latest snapshot; replaced under mu
	flushEnded chan struct{}                     // wakes completeFlushLoop

	gc       *collector
	closed   atomic.Bool // set under mu
	fsCloser io.Closer   // stops the monitoring of slow writes
}

// Open opens or creates the state in cfg.Dir. It loads sessions and subscriptions, but no messages.
func Open(_ context.Context, cfg Config, deps Deps) (_ *Store, err error) {
	cfg.CacheBytes = cmp.Or(cfg.CacheBytes, 32<<20)
	cfg.MemTableBytes = cmp.Or(cfg.MemTableBytes, 16<<20)
	cfg.simulated = cfg.FS != nil
	if cfg.FS == nil {
		cfg.FS = vfs.Default
	}
	cfg.Deadline = cmp.Or(cfg.Deadline, 10*time.Second)
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	if deps.Halt == nil {
		deps.Halt = func(err error) { panic(err) }
	}
	if deps.Observe == nil {
		deps.Observe = func([]Event) {}
	}
	if deps.Room == nil {
		deps.Room = func(uint64) bool { return true }
	}
	s := &Store{cfg: cfg, deps: deps, flushEnded: make(chan struct{}, 1)}
	s.cfg.FS = s.withDiskChecks(cfg.FS)
	defer func() {
		if err != nil {
			err = errors.Join(withRemedy(err), s.fsCloser.Close())
		}
	}()
	if err := s.cfg.FS.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the state directory: %w", err)
	}
	name, found, err := s.readCurrentFile()
	if err != nil {
		return nil, err
	}
	keep := name
	if !found {
		keep = "" // delete what an interrupted first start has left
	}
	if err := s.removeStaleFiles(keep); err != nil {
		return nil, err
	}
	gen, st, err := s.openGeneration(name, deps.OpenLog)
	if err != nil {
		return nil, err
	}
	// Without these syncs, a power loss can remove a new directory together with its flushed files.
	if err := errors.Join(SyncDir(s.cfg.FS, cfg.Dir), SyncDir(s.cfg.FS, s.cfg.FS.PathDir(cfg.Dir))); err != nil {
		return nil, errors.Join(fmt.Errorf("sync the state directory: %w", err), gen.db.Close())
	}
	if !found {
		if err := s.writeCurrentFile(name); err != nil {
			return nil, errors.Join(err, gen.db.Close())
		}
	}
	s.installState(gen, st)
	if !cfg.KeepDead {
		s.gc = startCollector(s)
	}
	return s, nil
}

// installState makes gen and st the current database and state. The caller holds mu, or is Open.
func (s *Store) installState(gen *generation, st *state) {
	st.topicCache.Places = cmp.Or(s.cfg.TopicPlaces, topicCacheSlots)
	st.stepSize = cmp.Or(s.cfg.StepSize, stepSize)
	st.histories.streams.maxOpen, st.histories.streams.views = cmp.Or(s.cfg.maxOpenBytes, maxOpenBytes), &s.historyViewsMu
	st.histories.streams.blockViews()
	s.state, st.visits = st, &s.visits
	if gen.payloads.selfContained.Store(st.applied); s.deps.OpenLog != nil {
		gen.payloads.maxBytes = 2 * s.cfg.MemTableBytes
	}
	s.gen.Store(gen)
	s.makeVisible()
}

// makeVisible exposes the applied changes to readers that take no lock. The index is stored last, so that a
// reader that sees it, such as a leader waiting for a change to reach every node, sees no older state.
func (s *Store) makeVisible() {
	old := s.visible.Swap(s.state.visible)
	s.policy.Store(s.state.objects.policy) // A reader that finds a new version here looks up its tenant's rates again.
	if a := s.state.applier; a.accessChanged {
		a.accessChanged = false
		s.accessChanges.Add(1)
	}
	s.dueAt.Store(s.state.nextDue())
	s.clusterTime.Store(s.state.now)
	s.commands.Store(s.state.commands)
	s.applied.Store(s.state.applied)
	s.state.histories.streams.unblockViews()
	if old != nil {
		old.catalogue.notifyReplaced(s.state.visible.catalogue)
	}
}

// AccessVersion changes with the users, the rules, the bans and the revoked certificates, before AppliedIndex does.
// It does not block.
func (s *Store) AccessVersion() uint64 { return s.Policy().Version() + s.accessChanges.Load() }

// Close flushes what is applied and closes the store. Views that are open stay usable, and later reads of the
// disk return ErrClosed. It is idempotent.
func (s *Store) Close() error {
	if s.gc != nil {
		s.gc.stop()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Swap(true) {
		return nil
	}
	s.awaitCheckpoint()
	gen := s.gen.Load()
	err := errors.Join(gen.payloads.copyAll(), gen.db.Flush())
	gen.release()
	return errors.Join(err, s.fsCloser.Close())
}

// AppliedIndex returns the Raft index of the last applied entry.
func (s *Store) AppliedIndex() uint64 { return s.applied.Load() }

// Commands returns how many commands this node has applied since it loaded or restored its state.
func (s *Store) Commands() uint64 { return s.commands.Load() }

// Stamp returns the cluster time, which is the timestamp of the last applied entry, in milliseconds.
func (s *Store) Stamp() int64 { return s.clusterTime.Load() }

// Due returns the cluster time, in ms, of the next timed action, such as an expiry or a delayed will, and
// whether there is one. The leader proposes a Tick then, because only an entry advances cluster time.
func (s *Store) Due() (int64, bool) {
	d := s.dueAt.Load()
	return d, d != 0
}

// Policy returns the current users and ACLs. It does not block.
func (s *Store) Policy() *auth.Policy { return s.policy.Load() }

// Locked runs f under the apply lock, with the last applied position and a function that opens a View there.
// Deps.Observe must not call it, because it already holds that lock.
func (s *Store) Locked(f func(at session.Pos, view func() View)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(session.At(s.state.applied+1, 0)-1, s.View)
}

// ForgetTopics frees memory by emptying the cache of topic matches, including the values of Event.Aside.
func (s *Store) ForgetTopics() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.topicCache = topics.Topics[topicMatch]{Places: s.state.topicCache.Places}
}

// generation is a reference-counted Pebble database. Restoring a snapshot creates a new one, and the old one
// is closed when its last reader releases it.
type generation struct {
	db       *pebble.DB
	payloads *payloadStore
	name     string
	refs     atomic.Int64
	onUnused func(*generation)
}

// acquire adds a reference. It returns false if the generation is already closed.
func (g *generation) acquire() bool {
	for {
		n := g.refs.Load()
		if n == 0 {
			return false
		}
		if g.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// acquireGeneration returns the current database with a reference, which the caller must release, or ErrClosed.
func (s *Store) acquireGeneration() (*generation, error) {
	for !s.closed.Load() {
		if gen := s.gen.Load(); gen.acquire() {
			return gen, nil
		}
		// A restored snapshot replaced it just now.
	}
	return nil, ErrClosed
}

func (g *generation) release() {
	if g.refs.Add(-1) == 0 {
		g.onUnused(g)
	}
}

const currentFile = "CURRENT"

// readCurrentFile returns the directory name of the current generation, or of the first if none is found.
func (s *Store) readCurrentFile() (name string, found bool, err error) {
	fs := s.cfg.FS
	f, err := fs.Open(filepath.Join(s.cfg.Dir, currentFile))
	if errors.Is(err, os.ErrNotExist) {
		return generationName(0), false, s.checkFirstStart()
	}
	if err != nil {
		return "", false, fmt.Errorf("open the state's %s file: %w", currentFile, err)
	}
	defer f.Close()
	buf, err := io.ReadAll(f)
	if err != nil {
		return "", false, fmt.Errorf("read the state's %s file: %w", currentFile, err)
	}
	name = string(buf)
	if n, ok := parseGenerationName(name); !ok || name != generationName(n) {
		return "", false, fmt.Errorf("%w (the state's %s file names %q)", ErrCorrupt, currentFile, name)
	}
	if _, err := fs.Stat(filepath.Join(s.cfg.Dir, name)); err != nil {
		return "", false, fmt.Errorf("%w (the state's %s file names %s: %w)", ErrCorrupt, currentFile, name, err)
	}
	return name, true, nil
}

// checkFirstStart is called when CURRENT is missing. It returns ErrCorrupt if a later generation than the
// first exists, because only the first is created before CURRENT.
func (s *Store) checkFirstStart() error {
	names, err := s.cfg.FS.List(s.cfg.Dir)
	if err != nil {
		return fmt.Errorf("list the state directory: %w", err)
	}
	for _, name := range names {
		if n, ok := parseGenerationName(name); ok && n > 0 {
			return fmt.Errorf("%w (the state's %s file is missing)", ErrCorrupt, currentFile)
		}
	}
	return nil
}

func generationName(n int) string { return fmt.Sprintf("state-%d", n) }

func parseGenerationName(name string) (n int, ok bool) {
	_, err := fmt.Sscanf(name, "state-%d", &n)
	return n, err == nil
}

// writeCurrentFile atomically records name as the current generation. The change is durable on return.
func (s *Store) writeCurrentFile(name string) error {
	fs := s.cfg.FS
	path := filepath.Join(s.cfg.Dir, currentFile)
	f, err := fs.Create(path+".new", vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("write the state's %s file: %w", currentFile, err)
	}
	_, err = f.Write([]byte(name))
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = fs.Rename(path+".new", path)
	}
	if err == nil {
		err = SyncDir(s.cfg.FS, s.cfg.Dir)
	}
	if err != nil {
		return fmt.Errorf("write the state's %s file: %w", currentFile, err)
	}
	return nil
}

// removeStaleFiles deletes the leftovers of an interrupted restore or snapshot: all but CURRENT and keep.
func (s *Store) removeStaleFiles(keep string) error {
	names, err := s.cfg.FS.List(s.cfg.Dir)
	if err != nil {
		return fmt.Errorf("list the state directory: %w", err)
	}
	for _, n := range names {
		if n == keep || n == currentFile {
			continue
		}
		if err := s.cfg.FS.RemoveAll(filepath.Join(s.cfg.Dir, n)); err != nil {
			return fmt.Errorf("remove an incomplete state: %w", err)
		}
	}
	return nil
}

// openGeneration opens and loads a Pebble directory. openLog is as for loadPayloads.
func (s *Store) openGeneration(name string, openLog func() LogReader) (*generation, *state, error) {
	db, err := pebble.Open(filepath.Join(s.cfg.Dir, name), s.pebbleOptions())
	if err != nil {
		return nil, nil, fmt.Errorf("open the state: %w", classifyOpenError(err))
	}
	gen := &generation{db: db, payloads: newPayloadStore(db), name: name, onUnused: s.closeGeneration}
	gen.refs.Store(1)
	lost := s.loadPayloads(db, openLog)
	if lost != nil && !errors.Is(lost, ErrEntryLost) {
		return nil, nil, errors.Join(fmt.Errorf("copy payloads from the Raft log: %w", lost), db.Close())
	}
	st, err := loadState(db, s.cfg.Node)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("read the state: %w", classifyOpenError(err)), db.Close())
	}
	if lost != nil {
		return nil, nil, errors.Join(&LostPayloadError{lost, st.visible.members}, db.Close())
	}
	if err := upgradeFormat(db, stateFormats(), st.reached); err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return gen, st, nil
}

func (s *Store) closeGeneration(g *generation) {
	if err := g.db.Close(); err != nil {
		s.deps.Logger.Warn("failed to close the state", "err", err)
	}
}

// Members returns the members of the cluster, sorted by node ID. It does not block.
func (s *Store) Members() []*logpb.Member { return s.visible.Load().members }
