package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// fakeLog is a log in which n1 leads.
type fakeLog struct {
	node string
	err  error // of every item
}

func (l *fakeLog) Propose(context.Context, *logpb.Item) (fsm.Result, error) {
	return fsm.Result{Err: l.err}, l.err
}
func (l *fakeLog) Submit(_ *logpb.Item, done func(fsm.Result)) { done(fsm.Result{Err: l.err}) }
func (l *fakeLog) Leader() (string, bool)                      { return "n1", true }
func (l *fakeLog) IsLeader() bool                              { return l.node == "n1" }

type fakeState struct {
	members []*logpb.Member
	reached uint32
}

func (s *fakeState) Members() []*logpb.Member { return s.members }
func (s *fakeState) Reached() uint32          { return s.reached }

// fakeNet reaches the handlers of the nodes that are up.
type fakeNet struct {
	node string
	up   map[string]http.Handler // by node and protocol
}

func (n fakeNet) ServeHTTP(proto string, h http.Handler) { n.up[n.node+proto] = h }

func (n fakeNet) HTTPClient(peer, proto string) *http.Client {
	return &http.Client{Transport: transport(func(r *http.Request) (*http.Response, error) {
		h := n.up[peer+proto]
		if h == nil {
			return nil, errors.New("connection refused")
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Result(), nil
	})}
}

type transport func(*http.Request) (*http.Response, error)

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) { return t(r) }

func TestQuestions(t *testing.T) {
	ctx := t.Context()
	state := &fakeState{members: []*logpb.Member{{Node: "n1", Incarnation: 1}, {Node: "n2", Incarnation: 1}, {Node: "n3"}}}
	up := map[string]http.Handler{}
	asked := map[string]*RPC[int, string]{}
	for _, node := range []string{"n1", "n2"} {
		c := New(node, &fakeLog{node: node}, state, fakeNet{node, up})
		asked[node] = Serve(c, "/v1/half", func(ctx context.Context, n int) (string, error) {
			if n%2 != 0 {
				return "", fault.Errorf(fault.Invalid, "%d is odd", n)
			}
			return fmt.Sprintf("%s says %d to %q", node, n/2, Caller(ctx)), nil
		})
	}
	q := asked["n2"]
	if out, err := q.CallMember(ctx, "n2", 4); out != `n2 says 2 to "n2"` || err != nil {
		t.Errorf("asked of itself: %q, %v", out, err)
	}
	if out, err := q.CallLeader(ctx, 4); out != `n1 says 2 to ""` || err != nil { // the fake has no certificates
		t.Errorf("asked of the leader: %q, %v", out, err)
	}
	if _, err := q.CallLeader(ctx, 3); fault.KindOf(err) != fault.Invalid || err.Error() != "3 is odd" {
		t.Errorf("refused by the leader: %v", err)
	}
	if _, err := q.CallMember(ctx, "n3", 4); fault.KindOf(err) != fault.Unavailable || errors.Is(err, ErrNoResponse) {
		t.Errorf("asked of one that is down: %v", err)
	}
	if _, err := q.CallNode(ctx, "n3", 4); fault.KindOf(err) != fault.Unavailable || !errors.Is(err, ErrNoResponse) || !strings.Contains(err.Error(), "connection refused") {
		t.Errorf("asked of one that does not answer: %v", err)
	}
	all := q.CallAll(ctx, 4)
	if len(all) != 3 || all[0].Err != nil || all[1].Err != nil || !errors.Is(all[2].Err, ErrNoResponse) || all[1].Node != "n2" {
		t.Errorf("asked of all: %+v", all)
	}
	older := ServeOn(New("n2", &fakeLog{}, state, fakeNet{"n2", map[string]http.Handler{"n1" + mesh.ProtoControl: http.NotFoundHandler()}}), mesh.ProtoControl, "/v1/new", func(context.Context, None) (None, error) { return None{}, nil })
	if _, err := older.CallLeader(ctx, None{}); fault.KindOf(err) != fault.NotFound {
		t.Errorf("asked of a version that does not know it: %v", err)
	}
}

func TestProposeNamesTheKind(t *testing.T) {
	for _, c := range []struct {
		err  error
		kind fault.Kind
		text string
	}{
		{fsm.ErrNoCode, fault.Conflict, fault.EnrolCodeUnknown.New().Error()},
		{fsm.ErrUnknown, fault.Unavailable, fsm.ErrUnknown.Error()},
		{fsm.ErrStale, fault.Conflict, fsm.ErrStale.Error()},
	} {
		cluster := New("n1", &fakeLog{err: c.err}, &fakeState{reached: fsm.Level}, nil)
		r, err := cluster.ProposeResult(t.Context(), &logpb.Item{Kind: &logpb.Item_Progress{}})
		if fault.KindOf(err) != c.kind || err.Error() != c.text || !errors.Is(r.Err, c.err) ||
			fault.From(err).Code != fault.From(c.err).Code {
			t.Errorf("%v became %v of kind %q", c.err, err, fault.KindOf(err))
		}
	}
}

// A caller must be able to tell a command that may still be applied from one that had no effect.
func TestProposeKeepsTheOutcome(t *testing.T) {
	for cause, want := range map[error]error{
		fsm.ErrUnknown: fsm.ErrUnknown, context.DeadlineExceeded: fsm.ErrUnknown, fsm.ErrNotProposed: fsm.ErrNotProposed,
	} {
		cluster := New("n1", &fakeLog{err: cause}, &fakeState{reached: fsm.Level}, nil)
		if err := cluster.Propose(t.Context(), &logpb.Item{Kind: &logpb.Item_Progress{}}); !errors.Is(err, want) || fault.KindOf(err) != fault.Unavailable {
			t.Errorf("%v became %v of kind %q", cause, err, fault.KindOf(err))
		}
	}
}

// What some member does not know is refused before it is in the log.
func TestAllows(t *testing.T) {
	ban, removal := &logpb.Item{Kind: &logpb.Item_BanPut{}}, &logpb.Item{Kind: &logpb.Item_MemberRemove{}}
	members := func(level uint32) []*logpb.Member {
		return []*logpb.Member{{Node: "n1", Level: fsm.Level}, {Node: "n2", Level: level}}
	}
	for _, c := range []struct {
		name  string
		state fakeState
		item  *logpb.Item
		kind  fault.Kind
		says  string
	}{
		{"a rolling upgrade", fakeState{members(fsm.MinLevel), fsm.MinLevel}, ban, "", ""},
		{"an old member", fakeState{members(1), 1}, ban, fault.Conflict, "node n2 is at level 1: upgrade every node first"},
		{"its removal", fakeState{members(1), 1}, removal, "", ""},
		{"nobody is known yet", fakeState{}, ban, fault.Unavailable, "no change is possible until"},
	} {
		err := New("n1", &fakeLog{}, &c.state, nil).Propose(t.Context(), c.item)
		if fault.KindOf(err) != c.kind || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestAwait(t *testing.T) {
	n := 0
	if err := Await(t.Context(), time.Millisecond, func() bool { n++; return n == 3 }); err != nil || n != 3 {
		t.Errorf("%d looks, %v", n, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Await(ctx, time.Hour, func() bool { return false }); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
