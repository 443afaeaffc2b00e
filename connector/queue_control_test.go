package connector

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// desk is a Manager on a store without a cluster, with the connector k.
type desk struct {
	*Manager
	store *fsm.Store
	t     *testing.T
	index uint64
}

const everything = session.Pos(math.MaxInt64)

func newDesk(t *testing.T, file string) *desk {
	store, err := fsm.Open(t.Context(), fsm.Config{Dir: "state", Node: "a", FS: vfs.NewMem()}, fsm.Deps{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	// The limits apply only once the store has counted its messages, which it does in the background.
	if !poll.Until(time.Minute, time.Millisecond, func() bool { _, _, ok := store.Stored(); return ok }) {
		t.Fatal("the store has not counted its messages")
	}
	d := &desk{Manager: &Manager{Deps: Deps{Store: store}}, store: store, t: t}
	d.specCache.Store(new(map[string]cachedSpec))
	d.entry(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: "a", Level: fsm.Level}}})
	d.set(file)
	return d
}

func (d *desk) entry(e *logpb.Entry) {
	d.index++
	e.Stamp = int64(1000 * d.index)
	data, err := proto.Marshal(e)
	if err != nil {
		d.t.Fatal(err)
	}
	d.store.Apply(&raft.Log{Index: d.index, Type: raft.LogCommand, Data: data})
}

func (d *desk) apply(item *logpb.Item) {
	d.entry(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{Node: "a", Incarnation: d.store.Members()[0].Incarnation, Number: d.index, Items: []*logpb.Item{item}}}})
}

func (d *desk) set(file string) {
	s, err := spec.Parse([]byte("name: k\n" + file))
	if err != nil {
		d.t.Fatal(err)
	}
	put := &logpb.ConnectorPut{Name: "k"}
	put.Spec, _ = json.Marshal(s)
	put.MaxMessages, put.MaxBytes, _ = s.Queue.Limits()
	for _, sub := range s.Subscriptions() {
		put.Subscriptions = append(put.Subscriptions, fsm.SubscriptionRecord(sub))
	}
	d.apply(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: put}})
}

func (d *desk) rec() *logpb.Connector { return d.Store.Connectors()["k"] }

func (d *desk) publish(topic, payload string, retain bool) session.Pos {
	d.apply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: []byte(payload), Qos: 1, Retain: retain}}})
	return session.At(d.index, 0)
}

// take applies a step twice, as after an answer that was lost.
func (d *desk) take(step QueueStep, err error) QueueStep {
	if err != nil {
		d.t.Fatal(err)
	}
	if step.Command != nil {
		d.apply(step.Command)
		d.apply(step.Command)
	}
	return step
}

func (d *desk) show() connector.State {
	all, err := d.States(nil)
	if err != nil {
		d.t.Fatal(err)
	}
	return all[0]
}

func (d *desk) waiting() (all []sink.Message) {
	queue, err := d.queueHead(fsm.ConnectorClient("k"), maxStepMessages, everything)
	if err != nil {
		d.t.Fatal(err)
	}
	for _, q := range queue {
		all = append(all, sink.FromQueue(q.Pos, q.Message, fsm.RefusedClient("k")))
	}
	return all
}

const deskSink = "from: [a]\nqueue: {max_messages: 500}\nwebhook: {url: 'http://127.0.0.1:1'}"

func TestSkipAndRetryKeepTimeAndPosition(t *testing.T) {
	d := newDesk(t, deskSink)
	at := d.publish("a", "first", false)
	stamp := d.Store.Stamp()
	for range 3 {
		d.take(d.SkipStep(d.rec(), 1, everything))
		page, err := d.ListRejected(t.Context(), connector.RefusedQuery{Name: "k", Limit: 10})
		if err != nil || len(page.Items) != 1 || page.Items[0].Position != uint64(at) || page.Items[0].Time.UnixMilli() != stamp || page.Items[0].Reason != skipReason {
			t.Fatalf("refused: %+v %v", page, err)
		}
		d.take(d.RetryStep(d.rec(), everything))
		if all := d.waiting(); len(all) != 1 || !all[0].Redelivered || all[0].At != at || all[0].Stamp != stamp || len(all[0].Properties) > 0 {
			t.Fatalf("waiting: %+v", all)
		}
	}
	d.apply(PauseCommand(d.rec(), true))
	if s := d.show(); s.State != connector.Paused || s.MaxMessages != 500 || *s.Counts != (connector.Counts{Waiting: 1, Since: s.Counts.Since}) {
		t.Errorf("%+v %+v", s, s.Counts)
	}
}

func TestTenantStaysRefusedWhenItsMessagesAreSkippedAndRetried(t *testing.T) {
	d := newDesk(t, "from: ['acme/#']\nwebhook: {url: 'http://127.0.0.1:1'}")
	trimmer := d.store.NewTrimmer()
	d.apply(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "acme/"}}})
	d.apply(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.total_messages", Value: "200"}}})
	wantOnlyTheTenantRefused := func(when string) {
		trims, err := trimmer.Plan(0)
		if err == nil {
			err = trimmer.Propose(trims, func(it *logpb.Item) error { d.apply(it); return nil }, func(*logpb.Trim) {})
		}
		if full := d.store.FullQueues(); err != nil || !full.Refuses("$connect/k", "acme") || full.Refuses("$connect/k", "") {
			t.Fatalf("%s, the full queues are %v: %v", when, full, err)
		}
	}
	for range 80 { // The park has 94, and tenants may fill it to 71.
		m := &logpb.AdminPublish{Topic: "acme/m", Payload: make([]byte, 10_000), Qos: 1, Publisher: "$tenant/acme/d"}
		d.apply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: m}})
	}
	wantOnlyTheTenantRefused("at first")
	d.take(d.SkipStep(d.rec(), 100, everything))
	wantOnlyTheTenantRefused("after a skip")
	d.take(d.RetryStep(d.rec(), everything))
	wantOnlyTheTenantRefused("after a retry")

	for publisher, isKept := range map[string]bool{"$tenant/acme/d": false, "service": true} {
		live := rejectedMessage{Message: sink.Message{Message: session.Message{Topic: "acme/m", Publisher: publisher}}}
		if r := d.newRejection("k", live, 0); (r.Refused != nil) != isKept {
			t.Errorf("a rejected QoS 0 message of %s becomes %v", publisher, r)
		}
	}
}

func TestFullBridgeLeavesARejectedMessageOnTheRemoteBroker(t *testing.T) {
	d := newDesk(t, deskSink)
	d.apply(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.total_messages", Value: "50"}}})
	for range 100 {
		d.publish("a", strings.Repeat("x", 10_000), false)
	}
	trimmer := d.store.NewTrimmer()
	trims, err := trimmer.Plan(0)
	if err == nil {
		err = trimmer.Propose(trims, func(it *logpb.Item) error { d.apply(it); return nil }, func(*logpb.Trim) {})
	}
	r := &runner{m: d.Manager, name: "k", client: fsm.ConnectorClient("k")}
	if err != nil || !d.store.FullQueues().Refuses(r.client, "") {
		t.Fatalf("the full queues are %v: %v", d.store.FullQueues(), err)
	}
	m := &session.Message{Topic: "in/1", QoS: 1}
	err = r.rejectForBridge(t.Context(), bridge.Rejection{Message: m, Way: spec.In, Reason: errors.New("not authorised")})
	if !errors.Is(err, client.Reason(codec.ReasonQuotaExceeded)) {
		t.Errorf("the rejection returned %v, want a refusal for lack of room", err)
	}
}

func TestBriefPagesOfRejectedMessages(t *testing.T) {
	const messages, size = 100, 20_000
	d := newDesk(t, deskSink)
	for range messages {
		d.publish("a", strings.Repeat("x", size), false)
		d.take(d.SkipStep(d.rec(), 1, everything))
	}
	seen := 0
	for q := (connector.RefusedQuery{Name: "k", Limit: 1000, Brief: true}); seen == 0 || q.Cursor != ""; {
		page, err := d.ListRejected(t.Context(), q)
		text, _ := json.Marshal(page)
		if err != nil || len(page.Items) == 0 || len(text) > 400<<10 || page.Items[0].Size != size || len(page.Items[0].Payload) != 4<<10 {
			t.Fatalf("a page of %d messages and %d bytes: %v", len(page.Items), len(text), err)
		}
		seen, q.Cursor = seen+len(page.Items), page.Next
	}
	whole, err := d.ListRejected(t.Context(), connector.RefusedQuery{Name: "k", Limit: 1})
	if err != nil || seen != messages || len(whole.Items[0].Payload) != size {
		t.Errorf("the brief pages have %d messages, or a whole payload is cut: %v", seen, err)
	}
}

func TestStepsAreBounded(t *testing.T) {
	d := newDesk(t, deskSink)
	var last session.Pos
	for range 5 {
		last = d.publish("a", strings.Repeat("x", maxStepBytes/2), false)
	}
	d.publish("a", "later", false)
	var moved []int
	for range 4 {
		moved = append(moved, d.take(d.SkipStep(d.rec(), 100, last)).Moved)
	}
	if s := d.show(); !slices.Equal(moved, []int{2, 2, 1, 0}) || s.Backlog != 1 || s.Refused != 5 {
		t.Errorf("steps of %v leave %+v", moved, s)
	}
}

func TestRetryOfABridge(t *testing.T) {
	const file = "mqtt: {address: 'tcp://127.0.0.1:1', topics: ['%s both 1']}"
	d := newDesk(t, strings.Replace(file, "%s", "a/#", 1))
	d.publish("a/x", "old", true)
	d.publish("a/x", "new", true)
	inbound := rejectedMessage{Message: sink.Message{Message: session.Message{Topic: "a/in"}}, inbound: true}
	d.apply(noteCommand(d.rec(), &logpb.ConnectorNote{Refused: inbound.encode("k", 0).Refused}))
	d.take(d.SkipStep(d.rec(), 2, everything))
	step, all := d.take(d.RetryStep(d.rec(), everything)), d.waiting()
	if step.Moved != 2 || step.Kept != 1 || d.show().Refused != 1 || len(all) != 2 || all[0].Retain || !all[1].Retain || len(all[0].Properties) > 0 {
		t.Errorf("moved %d, kept %d, waiting %+v", step.Moved, step.Kept, all)
	}
	d.set(strings.Replace(file, "%s", "b", 1))
	if former := previousRules(d.rec()); len(former) != 1 || !hasOutRule(former[0], "a/x") {
		t.Errorf("the former rules are %v", former)
	}
}

func TestRequestIsNotRetried(t *testing.T) {
	d := newDesk(t, deskSink)
	d.apply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "a", Qos: 1, Deadline: 5000}}})
	d.take(d.SkipStep(d.rec(), 1, everything))
	for range 2 {
		if step := d.take(d.RetryStep(d.rec(), everything)); step.Kept != 1 || len(d.waiting()) > 0 {
			t.Fatalf("the step is %+v, and %d messages wait", step, len(d.waiting()))
		}
	}
}
