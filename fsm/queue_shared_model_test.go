package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// poolModel drives a share group with random workers, and checks what they hold after every entry.
type poolModel struct {
	*pool
	rt       *rapid.T
	strategy ShareStrategy
	changes  bool // the strategy changes on the way, so the order is not checked
	careless bool // workers fail on jobs and skip them, so the order is not checked either
	online   map[string]bool
	senders  map[string]uint64 // the publishers' epochs
	keys     []string          // of each message, by its number
	done     map[int]bool

	// denied has the filters that each worker may not read. It is nil if there are no rules.
	denied map[string][]string
	topics []string // of each message
	// passable has the messages that at some time no online worker could read, unless the strategy is ShareFirst, and
	// aside those that are set aside.
	passable, aside map[int]bool
}

var modelWorkers = []string{"m1", "m2", "m3", "m4"}

func number(q Queued) int {
	n, _ := strconv.Atoi(string(q.Message.Payload)) // The model publishes only numbers.
	return n
}

func (m *poolModel) publishItem() *logpb.Item {
	sender := rapid.SampledFrom([]string{"p1", "p2", "p3"}).Draw(m.rt, "sender")
	topic := fmt.Sprint("job/", rapid.IntRange(0, 5).Draw(m.rt, "topic"))
	payload := []byte(strconv.Itoa(len(m.keys)))
	m.topics = append(m.topics, topic)
	m.keys = append(m.keys, map[ShareStrategy]string{ShareTopic: topic, ShareClient: sender}[m.strategy])
	return &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: sender, Epoch: m.senders[sender], Topic: topic, Payload: payload, Qos: 1,
	}}}
}

// acknowledge returns a report in which a worker finishes some of its messages, not always the oldest.
func (m *poolModel) acknowledge(worker string) *logpb.Item {
	r, inOrder := &logpb.SessionProgress{Client: worker, Epoch: m.epochs[worker]}, true
	for _, q := range m.held(worker) {
		switch {
		case !m.online[worker] || rapid.IntRange(0, 3).Draw(m.rt, "skip") == 0:
			inOrder = false
			continue
		case inOrder:
			r.Cursor = uint64(q.Pos)
		default:
			r.Acknowledged = append(r.Acknowledged, uint64(q.Pos))
		}
		m.markDone(number(q))
		r.LastJob = uint64(q.Pos)
	}
	r.Window, r.Prefetch = m.window, uint32(rapid.IntRange(0, modelPrefetch).Draw(m.rt, "prefetch"))
	return &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{r}}}}
}

const modelPrefetch = 3

// returnItem returns a command in which a worker returns all but some of its oldest messages.
func (m *poolModel) returnItem(worker string) *logpb.Item {
	c := &logpb.ShareReturn{Client: worker, Epoch: m.epochs[worker]}
	if held := m.held(worker); len(held) > 0 {
		c.After = uint64(held[rapid.IntRange(0, len(held)-1).Draw(m.rt, "sent")].Pos)
	}
	return &logpb.Item{Kind: &logpb.Item_ShareReturn{ShareReturn: c}}
}

func (m *poolModel) markDone(n int) {
	if m.done[n] {
		m.rt.Fatalf("message %d was done twice", n)
	}
	m.done[n] = true
}

// step applies one entry, in which publishes surround the command of a worker.
func (m *poolModel) step() {
	m.stamp += int64(rapid.SampledFrom([]int{0, 10, 3000}).Draw(m.rt, "ms"))
	var items []*logpb.Item
	publish := func() {
		for range rapid.IntRange(0, 4).Draw(m.rt, "messages") {
			items = append(items, m.publishItem())
		}
	}
	publish()
	w := rapid.SampledFrom(modelWorkers).Draw(m.rt, "worker")
	switch action := rapid.IntRange(0, 10).Draw(m.rt, "action"); {
	case action == 10 && m.denied != nil:
		items = append(items, m.drawRules(rapid.SampledFrom(append([]string{"anchor"}, modelWorkers...)).Draw(m.rt, "user")))
	case !m.online[w] && action < 6:
		m.online[w] = true
		expiry := rapid.SampledFrom([]uint32{0, 5, session.Never}).Draw(m.rt, "expiry")
		claim := &logpb.Claim{Client: w, Expiry: expiry, Window: m.window, Reader: m.readerOf(w)}
		m.apply(m.pack("a", append(items, &logpb.Item{Kind: &logpb.Item_Claim{Claim: claim}})...))
		m.epochs[w], items = m.store.Session(w).Epoch, nil
		if m.checkRefused(); action == 5 {
			m.report(&logpb.SessionProgress{Client: w, Suspend: []string{jobs}})
			m.checkRefused()
			break
		}
		fallthrough
	case action == 0:
		items = append(items, &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
			Client: w, Epoch: m.epochs[w], Subscriptions: []*logpb.Subscription{{Filter: jobs, Qos: 1}}, Reader: m.readerOf(w),
		}}})
	case action == 1:
		items = append(items, &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: w, Epoch: m.epochs[w], Filters: []string{jobs}}}})
	case action <= 3:
		m.online[w] = false
		end := &logpb.Release{Client: w, Epoch: m.epochs[w]}
		if held := m.held(w); m.careless && len(held) > 0 {
			end.UnfinishedJob = uint64(held[0].Pos)
		}
		items = append(items, &logpb.Item{Kind: &logpb.Item_Release{Release: end}})
	case action == 5 && m.careless && len(m.held(w)) > 0:
		items = append(items, skipItem(w, m.epochs[w], m.held(w)[0].Pos, session.OutSent))
	case action == 4 && m.changes:
		items = append(items, sharePut("g", rapid.SampledFrom(ShareStrategies()).Draw(m.rt, "strategy")))
	case action == 6:
		items = append(items, m.returnItem(w))
	default:
		items = append(items, m.acknowledge(w))
	}
	publish()
	m.applyAndCheckReaders(items)
	m.checkRefused()
	m.checkNobodyIdles()
	m.check()
}

// applyAndCheckReaders applies an entry, and requires that it gives no message to a worker that may not read it.
func (m *poolModel) applyAndCheckReaders(items []*logpb.Item) {
	m.events = nil
	m.apply(m.pack("a", items...))
	if slices.ContainsFunc(items, func(it *logpb.Item) bool { return it.GetAclPut() != nil }) {
		return // Some messages were given under the earlier rules.
	}
	for _, e := range m.events {
		for _, pick := range e.Picks {
			if slices.Contains(m.denied[pick.Client], e.Message.Topic) {
				m.rt.Fatalf("%s was given a message on %s", pick.Client, e.Message.Topic)
			}
		}
	}
}

func (m *poolModel) readerOf(worker string) *logpb.Reader {
	if m.denied == nil {
		return nil
	}
	return &logpb.Reader{User: worker}
}

// drawRules returns a command that denies some topics to a worker.
func (m *poolModel) drawRules(worker string) *logpb.Item {
	m.denied[worker] = rapid.SliceOfN(rapid.SampledFrom([]string{"job/0", "job/1", "job/2"}), 0, 4).Draw(m.rt, "denied")
	return readRules(worker, m.denied[worker]...)
}

// readers returns the subscribed members that may read a message, and those of them that can be given it now.
func (m *poolModel) readers(members []ShareMember, n int) (all, online []string) {
	for _, member := range members {
		if !member.Leaving && !slices.Contains(m.denied[member.Client], m.topics[n]) {
			if all = append(all, member.Client); member.Node != "" && !member.Suspended {
				online = append(online, member.Client)
			}
		}
	}
	return all, online
}

// checkRefused requires that a message is set aside only if no member may read it.
func (m *poolModel) checkRefused() {
	if m.denied == nil {
		return
	}
	members := m.status().Members
	for _, q := range m.failed() {
		if all, _ := m.readers(members, number(q)); len(all) > 0 && !m.aside[number(q)] && CauseOfRefusal(q.Failure) == RefusedDenied {
			m.rt.Fatalf("message %d was set aside, although %v may read it", number(q), all)
		}
		m.aside[number(q)] = true
	}
	for n := range m.topics {
		if _, online := m.readers(members, n); len(online) == 0 && m.strategy != ShareFirst {
			m.passable[n] = true
		}
	}
}

// checkNobodyIdles requires that no message waits while a worker that may read it has nothing to do. With an ordered strategy,
// it may wait for as long as any worker has something to do.
func (m *poolModel) checkNobodyIdles() {
	if m.denied == nil || m.careless || m.changes {
		return
	}
	given, isBusy, members := map[int]bool{}, map[string]bool{}, m.status().Members
	for _, w := range modelWorkers {
		for _, q := range m.held(w) {
			if m.online[w] {
				given[number(q)], isBusy[w] = true, true
			}
		}
	}
	for n := range m.topics {
		all, online := m.readers(members, n)
		if m.strategy == ShareFirst && !m.done[n] && !m.aside[n] && len(all) > 0 && len(online) == 0 {
			return // The later ones wait for it.
		}
		for _, w := range online {
			if !m.done[n] && !m.aside[n] && !given[n] && !isBusy[w] && (m.strategy == ShareSpread || len(isBusy) == 0) {
				m.rt.Fatalf("message %d waits, although %s is idle", n, w)
			}
		}
	}
}

// check requires that a worker holds a message only if all earlier ones of its key are done, or precede it in that
// worker's queue. No worker may hold more than its window and its prefetch.
func (m *poolModel) check() {
	for _, w := range modelWorkers {
		list := m.held(w)
		if m.online[w] && len(list) > int(m.window)+modelPrefetch {
			m.rt.Fatalf("%s holds %d messages", w, len(list))
		}
		if m.changes || m.careless || !m.online[w] || m.strategy == ShareSpread {
			continue
		}
		for i, q := range list {
			for earlier := range number(q) {
				if m.aside[earlier] || m.passable[earlier] && m.topics[earlier] != m.topics[number(q)] {
					continue
				}
				precedes := slices.ContainsFunc(list[:i], func(o Queued) bool { return number(o) == earlier })
				if m.keys[earlier] == m.keys[number(q)] && !m.done[earlier] && !precedes {
					m.rt.Fatalf("%s has message %d, but %d of the same key is not done", w, number(q), earlier)
				}
			}
		}
	}
}

// drain connects all workers, and requires that they finish every message without further entries from the leader.
func (m *poolModel) drain() {
	m.goes(modelWorkers...)
	ends := rapid.Bool().Draw(m.rt, "ends")
	for _, w := range append(slices.Clone(modelWorkers), "anchor") {
		if ends {
			m.endSession(w)
		}
	}
	m.join(append(slices.Clone(modelWorkers), "anchor")...)
	if ends || m.careless || m.denied != nil {
		m.retryAll() // as an operator would
	}
	if ends && m.denied == nil {
		m.online = map[string]bool{"m1": true, "m2": true, "m3": true, "m4": true}
		m.check()
	}
	for _, payloads := range m.finishAll(append(slices.Clone(modelWorkers), "anchor")...) {
		for _, p := range payloads {
			m.markDone(number(Queued{Message: &session.Message{Payload: []byte(p)}}))
		}
	}
	if len(m.done) != len(m.keys) {
		m.rt.Fatalf("%d of %d messages were done: %+v", len(m.done), len(m.keys), m.status())
	}
}

// Under every strategy each message is done once and keys stay in order, also if the ACL rules differ and change, or the group
// ends. And a node that is restarted on the way,
// and groups the entries differently, has the same state.
func TestShareGroupFollowsAModel(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		m := &poolModel{
			rt: rt, strategy: rapid.SampledFrom(ShareStrategies()).Draw(rt, "strategy"), changes: rapid.IntRange(0, 3).Draw(rt, "changes") == 0,
			careless: rapid.Bool().Draw(rt, "careless"), online: map[string]bool{}, senders: map[string]uint64{}, done: map[int]bool{},
		}
		// The anchor is offline until the end, and keeps the group from ending.
		m.pool = newPool(t, m.strategy, 1, rapid.SampledFrom([]uint32{1, 3, 20}).Draw(rt, "window"), "anchor")
		if rapid.IntRange(0, 2).Draw(rt, "rules") > 0 {
			m.denied, m.passable, m.aside = map[string][]string{}, map[int]bool{}, map[int]bool{}
			for _, w := range append([]string{"anchor"}, modelWorkers...) {
				m.admin("a", m.drawRules(w))
			}
			m.joinAs("anchor", m.readerOf("anchor"), &logpb.Subscription{Filter: jobs, Qos: 1})
		}
		m.goes("anchor")
		for _, sender := range []string{"p1", "p2", "p3"} {
			_, m.senders[sender] = m.connect("a", &logpb.Claim{Client: sender})
		}
		for range rapid.IntRange(10, 60).Draw(rt, "steps") {
			m.step()
		}
		m.drain()

		fs := vfs.NewMem()
		other := m.openCollecting(fs)
		for rest := m.logs; len(rest) > 0; {
			n := rapid.IntRange(1, min(len(rest), 20)).Draw(rt, "batch")
			other.ApplyBatch(rest[:n])
			rest = rest[n:]
			collectAll(t, other)
			if rapid.Bool().Draw(rt, "restart") {
				closeStore(t, other)
				other = m.openCollecting(fs)
			}
		}
		if got, want := digestOf(t, other), digestOf(t, m.store); !slices.Equal(got.Parts, want.Parts) || len(got.Faults) > 0 {
			same(t, "after restarts", outlook(t, m.store), outlook(t, other))
			rt.Fatalf("the digests differ; faults: %v", got.Faults)
		}
		collectAll(t, other)
		tallied(t, other)
		if messages, _, _ := other.Stored(); messages != 0 {
			rt.Fatalf("%d messages are still stored", messages)
		}
		closeStore(t, other)
		closeStore(t, m.store)
	})
}

func closeStore(t testing.TB, s *Store) {
	t.Helper()
	require.NoError(t, s.Close())
}
