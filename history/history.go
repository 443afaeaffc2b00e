// Package history stores recorded messages, receipts and device events in segment files, and reads them back.
//
// Apply (package fsm) appends records to the head of a stream, which is a segment inside the replicated
// state. It closes full heads and enforces the limits of age and size, but never touches a file. Sealing a
// closed segment removes its records from the state and leaves them in files. The catalogue is the replicated
// list of streams and their segments. This package does the file work, in background jobs:
//
//	write.go      writes closed segments to files
//	seal.go       on the leader, seals a segment once a majority has written the same records, or drops it for lack of space
//	inventory.go  deletes the files that the catalogue has dropped, and finds missing ones
//	space.go      evicts the oldest files before the disk gets low
//	repair.go     fetches missing and damaged files from other nodes
//	verify.go     checks every file once a week, and on demand
//	loss.go       on the leader, turns a segment that no node has into a gap
//
// ADR 17 has the reasons.
package history

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/segment"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Config says where the segment files are stored.
type Config struct {
	// Dir holds the segment files. It is created with the first one.
	Dir string
	// FS is the file system; nil means the real one.
	FS vfs.FS
}

// Consensus is what a Service needs to know about Raft.
type Consensus interface {
	Servers() []consensus.Server
	// Incarnation is 0 until the node has applied the entry that announces this process.
	Incarnation() session.Pos
}

// Disk is the volume of Config.Dir. A total of 0 means that its size is unknown.
type Disk interface {
	Space() (free, total uint64)
	Thresholds() (low, reserve uint64)
}

// State is the part of fsm.Store that a Service reads.
type State interface {
	AppliedIndex() uint64
	Catalogue() *fsm.Catalogue
	Files() (names []string, bytes uint64, err error)
	HeadBytes() uint64
	HistoryView() *fsm.HistoryView
	QoS0History(topic string) *fsm.History
	Reached() uint32
	Stored() (messages, bytes int64, ok bool)
}

// Deps are the dependencies of a Service. Disk, Logger and Registerer are optional.
type Deps struct {
	Store      State
	Cluster    *cluster.Cluster
	Consensus  Consensus
	Disk       Disk
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Service writes, repairs and reads the segment files of one node. It is safe for concurrent use.
type Service struct {
	store     State
	cluster   *cluster.Cluster
	consensus Consensus
	disk      Disk
	log       *slog.Logger
	metrics   *metrics
	dir       directory

	writtenRPC    *cluster.RPC[cluster.None, []writtenSegment]
	diskLowRPC    *cluster.RPC[diskLowRequest, bool]
	copyStatesRPC *cluster.RPC[[]string, []copyState]
	chunkRPC      *cluster.RPC[chunkRequest, chunk]
	recheckRPC    *cluster.RPC[string, cluster.None]
	verifyRPC     *cluster.RPC[string, verifyProgress]

	indexCache  simplelru.LRUCache[indexCacheKey, segment.Selection]
	readSlots   chan struct{}
	fetchLimit  *rate.Limiter
	evictionLog rate.Sometimes
	caughtUp    atomic.Bool
	changed     atomic.Pointer[changeSignal]
	wakeRepair  chan struct{}
	skips       pendingSkips

	// dirMu is held while the directory is listed or changed, so that files matches it. Lock it before mu.
	dirMu sync.Mutex

	mu       sync.Mutex
	files    map[string]*localFile // by name
	written  map[segmentID]writtenSegment
	incoming map[segmentID]int // counts the writes and fetches in progress
	wanted   map[string]time.Time
	evicted  map[string]time.Time
	suspects map[string]bool // reported as damaged by other nodes; scrubbed first
	toFetch  []sealedSegment // missing at the last inventory, newest first
	status   api.HistoryFiles
	// inventoryStart is when the inventory began that produced toFetch and status.
	inventoryStart time.Time

	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// Open starts the background jobs and registers the RPCs, so it must be called before the mesh is started.
func Open(cfg Config, d Deps) (*Service, error) {
	s := &Service{
		store: d.Store, cluster: d.Cluster, consensus: d.Consensus, disk: d.Disk,
		log: cmp.Or(d.Logger, slog.New(slog.DiscardHandler)), dir: newDirectory(cfg),
		readSlots: make(chan struct{}, maxFileReaders), fetchLimit: rate.NewLimiter(maxFetchRate, chunkBytes), wakeRepair: make(chan struct{}, 1),
		evictionLog: rate.Sometimes{Interval: time.Hour},
		files:       map[string]*localFile{}, written: map[segmentID]writtenSegment{}, incoming: map[segmentID]int{},
		wanted: map[string]time.Time{}, evicted: map[string]time.Time{}, suspects: map[string]bool{},
	}
	var err error
	if s.indexCache, err = lru.New[indexCacheKey, segment.Selection](indexCacheEntries); err != nil {
		return nil, err
	}
	if s.metrics, err = newMetrics(d.Registerer, s); err != nil {
		return nil, err
	}
	// An unreadable directory must not keep the node from serving clients.
	if err := s.rescanDir(); err != nil {
		s.log.Warn("cannot list the history segments; retrying", "err", err)
	}
	s.dir.removeTempFiles()

	s.writtenRPC = cluster.Serve(s.cluster, "/v1/history/written", s.serveWritten)
	s.diskLowRPC = cluster.Serve(s.cluster, "/v1/history/cramped", s.serveDiskLow)
	s.copyStatesRPC = cluster.Serve(s.cluster, "/v1/history/holds", s.serveCopyStates)
	s.chunkRPC = cluster.Serve(s.cluster, "/v1/history/chunk", s.serveChunk)
	s.recheckRPC = cluster.Serve(s.cluster, "/v1/history/recheck", s.serveRecheck)
	s.verifyRPC = cluster.Serve(s.cluster, "/v1/history/verify", s.serveVerifyBatch).WithSlowTimeout()

	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	s.startJob(ctx, nil, s.writeClosed)
	s.startJob(ctx, nil, (&sealer{Service: s}).sealClosed)
	s.startJob(ctx, nil, (&inventory{Service: s}).reconcileFiles)
	s.startJob(ctx, s.wakeRepair, (&repairer{Service: s}).fetchMissing)
	s.startJob(ctx, nil, (&scrubber{Service: s, lastRun: time.Now()}).scrubDueFiles)
	s.startJob(ctx, nil, (&lossDetector{Service: s}).detectLosses)
	s.startJob(ctx, nil, s.reportSkips)
	return s, nil
}

// Close stops the background work and waits for it. It is idempotent.
func (s *Service) Close() error {
	s.cancel()
	s.wg.Wait()
	s.metrics.Unregister()
	return nil
}

const (
	// idleInterval is how often a background job runs when nothing has changed.
	idleInterval = time.Second
	// busyInterval is the shortest pause between two runs of a background job.
	busyInterval = 50 * time.Millisecond
)

// startJob runs job on its own goroutine every idleInterval, on a signal on wake, and whenever the segments
// in the catalogue change. If job returns true, it runs again after busyInterval.
func (s *Service) startJob(ctx context.Context, wake <-chan struct{}, job func(context.Context) (again bool)) {
	s.wg.Go(func() {
		for ctx.Err() == nil {
			reshaped := s.store.Catalogue().Reshaped()
			again := job(ctx)
			if again {
				backoff.Sleep(ctx, busyInterval)
				continue
			}
			earliest := time.Now().Add(busyInterval)
			select {
			case <-ctx.Done():
			case <-time.After(wakeup.UntilNextTick(idleInterval)):
			case <-wake:
			case <-reshaped:
				backoff.Sleep(ctx, time.Until(earliest))
			}
		}
	})
}

// isCaughtUp reports whether the replicated state is at least as new as the files. After a crash it is older,
// and files that its catalogue does not list may be the only copies of newer segments.
func (s *Service) isCaughtUp() bool {
	if !s.caughtUp.Load() && s.consensus.Incarnation() != 0 {
		s.caughtUp.Store(true)
	}
	return s.caughtUp.Load()
}

// Status returns the counts and faults of this node's segment files, which are updated every second.
func (s *Service) Status() api.HistoryFiles {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status
}

// changeSignal wakes waiting readers: its channel is closed when catalogue is replaced or a file arrives.
type changeSignal struct {
	catalogue *fsm.Catalogue
	closed    chan struct{}
}

// Changed returns a channel that is closed when a stream changes or a file arrives. Call it before Read.
func (s *Service) Changed() <-chan struct{} {
	for {
		if signal := s.changed.Load(); signal != nil {
			return signal.closed
		}
		s.changed.CompareAndSwap(nil, &changeSignal{s.store.Catalogue(), make(chan struct{})})
	}
}

// NotifyApplied must be called after each batch of Raft entries. It wakes readers if the catalogue has changed.
func (s *Service) NotifyApplied() {
	if signal := s.changed.Load(); signal != nil && signal.catalogue != s.store.Catalogue() {
		s.wakeReaders()
	}
}

func (s *Service) wakeReaders() {
	if signal := s.changed.Swap(nil); signal != nil {
		close(signal.closed)
	}
}
