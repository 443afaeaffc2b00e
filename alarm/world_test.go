package alarm

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/alarm/webhook"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// world is three nodes on one real state, with a subscriber and a webhook. It runs under synctest.
type world struct {
	t     *testing.T
	store *fsm.Store
	index uint64

	leader   string
	recorder Recorder
	nodes    map[string]*worldNode
	facts    Inputs
	spoil    func(*api.Overview)
	frozen   bool // proposals fail
	hookErr  error

	published []string // "EVENT KEY"
	calls     []string // "NODE: EVENT KEY, ..." of accepted calls
	attempts  int
}

type worldNode struct {
	*Notifier
	config  webhook.Config
	started time.Time
	stuck   bool  // it completes no overview
	hookErr error // of this node alone
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, leader: "a", nodes: map[string]*worldNode{}, facts: Inputs{Nodes: make([]NodeStatus, 3)}, spoil: func(*api.Overview) {}}
	var err error
	w.store, err = fsm.Open(t.Context(), fsm.Config{Dir: "state", Node: "a", FS: vfs.NewMem(), KeepDead: true}, fsm.Deps{Observe: func(events []fsm.Event) {
		for _, e := range events {
			if e.Kind != fsm.EventMessage || !strings.HasPrefix(e.Message.Topic, "$") {
				continue
			}
			var event api.AlarmEvent
			if err := json.Unmarshal(e.Message.Payload, &event); err != nil || e.Message.Topic != "$alarms/"+event.Level+"/"+event.Kind || event.ID == "" {
				t.Errorf("published %s to %s: %v", e.Message.Payload, e.Message.Topic, err)
			}
			w.published = append(w.published, event.Event+" "+event.Key)
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.store.Close() })
	w.apply(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: "a", Level: fsm.Level}}})
	for _, name := range []string{"a", "b", "c"} {
		w.start(name)
		w.nodes[name].started = time.Now().Add(-time.Hour)
	}
	return w
}

func (w *world) apply(e *logpb.Entry) {
	e.Stamp = time.Now().UnixMilli()
	data, err := proto.Marshal(e)
	if err != nil {
		w.t.Fatal(err)
	}
	w.index++
	w.store.Apply(&raft.Log{Index: w.index, Type: raft.LogCommand, Data: data})
}

func (w *world) propose(_ context.Context, item *logpb.Item) error {
	if w.leader == "" || w.frozen {
		return errors.New("not proposed")
	}
	w.apply(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{
		Node: "a", Incarnation: w.store.Members()[0].Incarnation, Number: w.index, Items: []*logpb.Item{item},
	}}})
	return nil
}

func (w *world) start(name string) {
	n := &worldNode{config: webhook.Config{URLFile: "url", Format: webhook.JSON}, started: time.Now()}
	n.Notifier = NewNotifier(NotifierDeps{
		Node: name, Config: func() webhook.Config { return n.config }, Options: w.store.AlarmOptions, Records: w.store.Alarms,
		Propose: w.propose, Log: slog.New(slog.DiscardHandler),
		Send: func(_ context.Context, _ webhook.Config, events []api.AlarmEvent) error {
			w.attempts++
			if err := cmp.Or(w.hookErr, n.hookErr); err != nil {
				return err
			}
			var said []string
			for _, e := range events {
				said = append(said, e.Event+" "+e.Key)
			}
			w.calls = append(w.calls, name+": "+strings.Join(said, ", "))
			return nil
		},
	}, "site")
	w.nodes[name] = n
}

func (w *world) elect(name string) { w.leader, w.recorder = name, Recorder{} }

// overview is what a node sees.
func (w *world) overview(node string) (*api.Overview, []WebhookStatus) {
	o, hooks, facts := healthy(time.Now()), make([]WebhookStatus, 3), w.facts
	o.Node, o.Leader, o.Quorum, facts.Nodes = node, w.leader, w.leader != "", slices.Clone(facts.Nodes)
	for i := range o.Nodes {
		r := &o.Nodes[i]
		if n := w.nodes[r.Node]; n == nil {
			r.Up, r.Lease, facts.Nodes[i] = false, -1, NodeStatus{}
		} else if r.Uptime, hooks[i] = int64(time.Since(n.started).Seconds()), n.Status(); w.leader == "" {
			r.Lease = 0
		}
	}
	w.spoil(o)
	facts.Options = w.store.AlarmOptions()
	o.Alarms = evaluate(o, facts)
	return o, hooks
}

// run does for a time what the nodes do.
func (w *world) run(d time.Duration) {
	for range d / PollInterval {
		time.Sleep(PollInterval) // advances synctest's clock
		for _, name := range []string{"a", "b", "c"} {
			n := w.nodes[name]
			if n == nil {
				continue
			}
			if o, hooks := w.overview(name); !n.stuck {
				stalled := false
				if name == w.leader {
					for _, id := range OutgrownSilences(o, w.store.AlarmOptions()) {
						w.mustPropose(fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{RemoveSilence: id}))
					}
					command := PutCommand("site", w.recorder.Poll(o, w.store.Alarms())...)
					put := command.GetAlarmPut()
					put.Clearing = w.recorder.Clearing(w.store.Alarms())
					stalled = len(put.Changes)+len(put.Clearing) > 0 && w.propose(w.t.Context(), command) != nil
				}
				n.Observe(o, hooks, stalled)
			}
			n.Step(w.t.Context())
		}
	}
}

// wantPublished and wantCalls check what has happened since they were last called.
func (w *world) wantPublished(want ...string) {
	w.t.Helper()
	if !slices.Equal(w.published, want) {
		w.t.Errorf("published %q, want %q", w.published, want)
	}
	w.published = nil
}

func (w *world) wantCalls(want ...string) {
	w.t.Helper()
	if !slices.Equal(w.calls, want) {
		w.t.Errorf("calls %q, want %q", w.calls, want)
	}
	w.calls = nil
}

// setDisk sets the state of node c's disk.
func (w *world) setSyncTime(d time.Duration) {
	w.spoil = func(o *api.Overview) { o.Nodes[2].SlowSync = d.Milliseconds() }
}

func (w *world) setDisk(state string) {
	w.spoil = func(o *api.Overview) { o.Nodes[2].Disk = state }
}
