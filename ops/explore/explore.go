// Package explore implements the operations of the dashboard's topic explorer. It stores nothing permanently.
//
// A topic's messages have three sources: the nodes' tables of last values, the retained messages, and the
// histories. Every node sees the messages of the Raft log, so peers are asked only for their direct messages,
// which bypass the Raft log. Browsing the topic tree therefore forwards no messages between nodes.
package explore

import (
	"context"
	"slices"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/sync/semaphore"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	// A node's table of last values has at most this size, and at most 1/16 of the node's memory limit.
	maxLastValuesBytes      = 64 << 20
	lastValuesMemoryDivisor = 16
	// peerTimeout is how long a request waits for another node.
	peerTimeout = 4 * time.Second
)

// HistoryReader reads pages of recorded messages from the histories.
type HistoryReader interface {
	Read(fsm.StreamQuery) (fsm.StreamPage, error)
}

// State is the part of fsm.Store that the service reads.
type State interface {
	Absent(e fsm.Event, f func(client string, qos byte))
	Birth(connector, topic string, before session.Pos, found func(at session.Pos, payload []byte)) error
	Catalogue() *fsm.Catalogue
	Connectors() map[string]*logpb.Connector
	Members() []*logpb.Member
	RetainedLevels(under string, yield func(level string, m *session.Message, below bool) bool) error
	View() fsm.View
	Wall(stamp int64) time.Time
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	LastValues(capacity int, wall func(stamp int64) time.Time) *broker.LastValues
	Recipients(ev *fsm.Event, yield func(broker.Recipient))
	Trace(o broker.TraceOptions) *broker.Trace
}

// Deps are the components that a Service uses.
type Deps struct {
	Cluster *cluster.Cluster
	Store   State
	Broker  Broker
	History HistoryReader
	// RoutesSynced returns a channel that is closed when the peers know this node's filters.
	RoutesSynced func() <-chan struct{}
	// Memory returns the bytes that the node uses and may use; 0 means no limit.
	Memory func() (used, limit uint64)
}

// Service implements the topic explorer's operations and publish reports. It is safe for concurrent use.
type Service struct {
	deps Deps

	treeRPC    *cluster.RPC[treeQuery, page]
	latestRPC  *cluster.RPC[string, []message]
	expectRPC  *cluster.RPC[expectRequest, cluster.None]
	collectRPC *cluster.RPC[collectRequest, recipients]

	scanCache simplelru.LRUCache[scanKey, *scan]
	// These semaphores limit the concurrent scans, series requests and watches.
	scanSlots, seriesSlots, watchSlots *semaphore.Weighted
	expected                           expectations
}

// Serve returns a Service and registers its RPCs. It must be called before the mesh is started.
func Serve(d Deps) *Service {
	s := &Service{deps: d, scanSlots: semaphore.NewWeighted(2), seriesSlots: semaphore.NewWeighted(1), watchSlots: semaphore.NewWeighted(maxWatchers)}
	s.scanCache, _ = lru.New[scanKey, *scan](maxCachedScans) // it fails only for a size below 1
	s.treeRPC = cluster.Serve(d.Cluster, "/v1/explore/tree", s.liveTree)
	s.latestRPC = cluster.Serve(d.Cluster, "/v1/explore/latest", s.localLiveMessages)
	s.expectRPC = cluster.Serve(d.Cluster, "/v1/explore/expect", s.addExpectation)
	s.collectRPC = cluster.Serve(d.Cluster, "/v1/explore/collect", s.collectRecipients)
	return s
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) {
	o.TopicTree, o.TopicSeries, o.WatchTopic = s.TopicTree, s.TopicSeries, s.WatchTopic
}

// lastValues returns the broker's table of the latest messages of each topic, sized for the memory limit.
func (s *Service) lastValues() *broker.LastValues {
	capacity := uint64(maxLastValuesBytes)
	if _, limit := s.deps.Memory(); limit > 0 {
		capacity = min(capacity, limit/lastValuesMemoryDivisor)
	}
	return s.deps.Broker.LastValues(int(capacity), s.deps.Store.Wall)
}

// isLocalCall reports whether the RPC that is being served was made by this node.
func (s *Service) isLocalCall(ctx context.Context) bool {
	return cluster.Caller(ctx) == s.deps.Cluster.Node()
}

// upNodes returns this node and the other members that are up. A member that is down has no clients.
func (s *Service) upNodes() []string {
	nodes := []string{s.deps.Cluster.Node()}
	for _, m := range s.deps.Store.Members() {
		if m.Incarnation != 0 && m.Node != nodes[0] {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// callNodes calls an RPC on nodes concurrently, and returns the responses and the nodes whose call failed.
func callNodes[In, Out any](ctx context.Context, nodes []string, rpc *cluster.RPC[In, Out], in In) (responses []Out, failed []string) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	all := make([]cluster.Response[Out], len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { all[i].Out, all[i].Err = rpc.CallNode(ctx, node, in) })
	}
	wg.Wait()
	for i, a := range all {
		if a.Err != nil {
			failed = append(failed, nodes[i])
		} else {
			responses = append(responses, a.Out)
		}
	}
	slices.Sort(failed)
	return responses, failed
}

func checkTopic(topic string) error {
	if err := topics.ValidTopic(topic); err != nil {
		return fault.Errorf(fault.Invalid, "topic %.80q cannot be used: the %w", topic, err)
	}
	if _, _, shared := topics.SplitShared(topic); shared {
		return fault.Errorf(fault.Invalid, "%.80q is a shared subscription: specify only its topic", topic)
	}
	return nil
}
