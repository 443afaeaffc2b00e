// Package opstest gives the tests of ops a cluster of one node, whose Raft log applies each
// proposal at once.
package opstest

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/change"
)

// Node is the node "a", which leads.
type Node struct {
	cluster.Log
	cluster.Network
	Store   *fsm.Store
	Cluster *cluster.Cluster
	Changes *change.Service
	// Index is that of the last entry in the log.
	Index uint64
	// BeforePropose, if set, is called before each proposal, and can fail it.
	BeforePropose func() error

	t      testing.TB
	mu     sync.Mutex // serialises concurrent proposals, as a Raft log does
	result fsm.Result
}

// NewNode returns a node with an empty state.
func NewNode(t testing.TB) *Node {
	n := open(t)
	n.apply(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: "a", Level: fsm.Level}}})
	return n
}

// StoreWith returns the state after one entry with these items, at the current time.
func StoreWith(t testing.TB, items ...*logpb.Item) *fsm.Store {
	n, now := open(t), time.Now().UnixMilli()
	up := &logpb.NodeUp{Node: "a", Store: "s", Nonce: "n", Level: fsm.Level}
	n.apply(&logpb.Entry{Stamp: now, Command: &logpb.Entry_NodeUp{NodeUp: up}})
	n.applyItems(now, items...)
	return n.Store
}

func open(t testing.TB) *Node {
	n := &Node{t: t}
	var err error
	n.Store, err = fsm.Open(t.Context(), fsm.Config{Dir: "state", Node: "a", FS: vfs.NewMem()}, fsm.Deps{
		Halt: func(err error) { t.Error(err) },
		Observe: func(events []fsm.Event) {
			for _, e := range events {
				if e.Kind == fsm.EventResult {
					n.result = e.Result
				}
			}
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Store.Close(); err != nil {
			t.Error(err)
		}
	})
	n.Changes = n.NewChanges()
	n.Cluster = n.Changes.Cluster
	return n
}

// NewChanges returns another service that commits to this node's log, as that of a second node would.
func (n *Node) NewChanges() *change.Service {
	changes := &change.Service{
		Cluster: cluster.New("a", n, n.Store, n), Store: n.Store, Logger: slog.New(slog.DiscardHandler),
		WaitApplied:   func(context.Context, uint64) ([]string, error) { return nil, nil },
		AwaitEnforced: func(_ context.Context, missing []string) []string { return missing },
		LeaderApplied: func(context.Context) (uint64, error) { return n.Index, nil },
	}
	changes.Register(new(api.Operations))
	return changes
}

func (n *Node) apply(e *logpb.Entry) {
	n.Index++
	data, err := proto.Marshal(e)
	if err != nil {
		n.t.Fatal(err)
	}
	n.Store.Apply(&raft.Log{Index: n.Index, Type: raft.LogCommand, Data: data})
}

func (n *Node) applyItems(stamp int64, items ...*logpb.Item) {
	pack := &logpb.Pack{Node: "a", Incarnation: n.Store.Members()[0].Incarnation, Number: n.Index, Items: items}
	n.apply(&logpb.Entry{Stamp: stamp, Command: &logpb.Entry_Pack{Pack: pack}})
}

// Propose implements cluster.Log.
func (n *Node) Propose(_ context.Context, item *logpb.Item) (fsm.Result, error) {
	if n.BeforePropose != nil {
		if err := n.BeforePropose(); err != nil {
			return fsm.Result{}, err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.applyItems(0, item)
	return n.result, n.result.Err
}

// IsLeader implements cluster.Log.
func (*Node) IsLeader() bool { return true }

// ServeHTTP implements cluster.Network. A node calls its own RPCs without the network.
func (*Node) ServeHTTP(string, http.Handler) {}

// MustPropose applies an item, and fails the test if it is refused.
func (n *Node) MustPropose(item *logpb.Item) {
	n.t.Helper()
	if _, err := n.Propose(n.t.Context(), item); err != nil {
		n.t.Fatal(err)
	}
}

// LogIn stores the roles that an HTTP backend has given one client of a user.
func (n *Node) LogIn(user, client string, roles ...string) {
	n.t.Helper()
	c := &logpb.UserLearn{Name: user, Client: &client, Add: "hash", Origin: &logpb.Origin{Source: "http", Roles: roles}}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: c}})
}

// Publish publishes messages of 1,000 bytes at a wall time.
func (n *Node) Publish(topic string, count int, at time.Time) {
	publish := &logpb.AdminPublish{Topic: topic, Payload: make([]byte, 1000), Qos: 1}
	for range count {
		n.applyItems(at.UnixMilli(), &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: publish}})
	}
}

// Sealer seals the secrets of connectors without encrypting them.
type Sealer struct{}

// Seal gives other bytes each time, as the real one does.
func (Sealer) Seal(_ context.Context, _ string, plain []byte) ([]byte, error) {
	return append([]byte(rand.Text()[:8]), plain...), nil
}

// Unseal reverses Seal.
func (Sealer) Unseal(_ string, sealed []byte) ([]byte, error) { return sealed[8:], nil }

// Hasher makes readable password hashes at no cost, and counts them.
type Hasher struct{ Hashes atomic.Int64 }

// HashWorkers is how many hashes may be computed at a time.
func (*Hasher) HashWorkers() int { return 2 }

// AddScramKeys sets the SCRAM keys to "scram of PASSWORD".
func (*Hasher) AddScramKeys(put *logpb.UserPut, password []byte) {
	put.Scram = "scram of " + string(password)
}

// HashUnlessSame returns old if it is a hash of the password, and otherwise "hash N of PASSWORD".
func (h *Hasher) HashUnlessSame(old string, password []byte) (string, error) {
	if n := h.Hashes.Add(1); !strings.HasSuffix(old, " of "+string(password)) {
		return fmt.Sprintf("hash %d of %s", n, password), nil
	}
	return old, nil
}
