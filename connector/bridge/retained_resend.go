package bridge

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Two kinds of retained messages are missing on the remote broker and are in no queue: those published at QoS
// 0 while the link was down, and all of them if that broker has lost its state. They are read from the store
// and sent before the queue, at QoS 1 and with packet IDs that the local broker is not using.

const (
	// A chunk ends after this many retained messages were scanned, or this many bytes were selected.
	maxChunkScan  = 2000
	maxChunkBytes = 1 << 20
)

// resendProgress tracks the resending of retained messages across connections, so that a poor link finishes.
type resendProgress struct {
	// upTo is the position up to which the remote broker has the QoS 0 retained messages, or 0 if unknown.
	upTo atomic.Uint64

	loaded      bool
	fullPassDue bool                     // The next pass must send all retained messages.
	pass        *resendPass              // nil unless one is in progress
	unsendable  map[string]resendFailure // by topic
	// initialFilters are the filters that the remote session had when this Bridge first connected.
	initialFilters atomic.Pointer[[]string]

	// State of checkSample.
	remoteBehind   atomic.Bool     // Local retained messages win until all have been resent.
	mismatches     []retainedValue // the sampled messages that showed that
	unreadableUpTo session.Pos     // Messages up to this position are not sampled.
	readable       bool            // The remote broker has returned a sampled message.
	sampleFailures int
}

// resendFailure records why the remote broker cannot accept the retained message at pos.
type resendFailure struct {
	pos session.Pos
	why error
}

// resendPass is one scan over the retained messages of the outgoing filters.
type resendPass struct {
	full        bool
	began       session.Pos
	filterIndex int
	after       []byte // the key of the last completed topic
}

// init loads the saved progress on the first connection, and requests a full resend if the session was lost.
func (p *resendProgress) init(saved *logpb.Remote, sessionLost bool) {
	if !p.loaded {
		p.loaded, p.fullPassDue, p.unsendable = true, saved.GetRestore(), map[string]resendFailure{}
		p.upTo.Store(saved.GetRetainedUpTo())
		p.initialFilters.Store(new(saved.GetFilters()))
	}
	p.fullPassDue = p.fullPassDue || sessionLost
}

func (p *resendProgress) mustResendAll() bool { return p.fullPassDue || p.pass != nil && p.pass.full }

// resendRetained sends the retained messages and deletions that the remote broker lacks and no queue holds.
// Its last pass starts on this connection, because messages may have changed behind a resumed one.
func (r *Relay) resendRetained(ctx context.Context) error {
	defer r.initial.forgetTopics()
	if !r.progress.fullPassDue && r.progress.pass == nil {
		clear(r.progress.unsendable)
	}
	contested, err := r.hasQueuedTwoWay()
	if err == nil && contested {
		err = r.drainOnce(ctx)
	}
	p := &r.progress
	for resumed := true; resumed && err == nil; {
		if resumed = p.pass != nil; !resumed {
			p.pass, p.fullPassDue = &resendPass{full: p.fullPassDue}, false
			err = r.withView(func(view fsm.View) error { p.pass.began = view.Pos(); return nil })
			r.resendsUpTo.Store(uint64(p.pass.began))
		}
		for err == nil && p.pass.filterIndex < len(r.outSubs) && !r.link.NoRetain {
			err = r.resendChunk(ctx, p.pass)
		}
		if err == nil {
			p.upTo.Store(uint64(p.pass.began))
			p.pass = nil
		}
	}
	if err == nil {
		err = r.resendDeletions(ctx)
	}
	if err == nil {
		err = r.recheckSample(ctx)
	}
	if err != nil {
		return err
	}
	if len(p.unsendable) > 0 {
		topic := slices.Min(slices.Collect(maps.Keys(p.unsendable)))
		r.problem = fmt.Errorf("the retained message on %s is missing from the remote broker (%d in total): %w", topic, len(p.unsendable), p.unsendable[topic].why)
	}
	return r.saveState(ctx)
}

// retainedChunk is a batch of retained messages that were read together for resending.
type retainedChunk struct {
	values []retainedValue
	last   []byte // the key of the last scanned topic; nil at the end of the filter
}

// resendChunk sends the next retained messages of p, and advances p as they are acknowledged.
func (r *Relay) resendChunk(ctx context.Context, p *resendPass) error {
	// A newer QoS 0 message must not be sent between reading and sending an older one.
	r.remote.writeMu.Lock()
	c, err := r.readChunk(p)
	drainFirst := !r.drained && slices.ContainsFunc(c.values, func(v retainedValue) bool { return r.isTwoWay(v.Topic) })
	tooSoon := len(c.values) > 0 && r.Pacer.Delay(0) > 0
	var sent map[uint16]int
	if err == nil && !drainFirst && !tooSoon {
		sent, err = r.writeChunk(c)
	}
	r.remote.writeMu.Unlock()
	if err != nil {
		return err
	}
	if drainFirst {
		return r.drainOnce(ctx) // Messages in the remote queue may replace these.
	}
	if tooSoon {
		return r.Pacer.Wait(ctx) // Waiting under writeMu would hold up acknowledgements.
	}
	if err := r.awaitChunk(ctx, c, sent, func(v retainedValue) { p.after = topics.AppendTopicKey(nil, v.Topic) }); err != nil {
		return err
	}
	if p.after = c.last; c.last == nil {
		p.filterIndex++
	}
	return context.Cause(ctx)
}

// awaitChunk waits for the acknowledgements of the packet IDs in sent, and calls done in the order of c.
func (r *Relay) awaitChunk(ctx context.Context, c retainedChunk, sent map[uint16]int, done func(retainedValue)) error {
	for next := 0; len(sent) > 0; {
		select {
		case <-ctx.Done():
			if len(r.resendAcks) == 0 {
				return context.Cause(ctx)
			}
		case a := <-r.resendAcks:
			if a.Reason >= 0x80 {
				r.recordUnsendable(c.values[sent[a.PacketID]], client.Reason(a.Reason))
			}
			delete(sent, a.PacketID)
		}
		for ; next < len(c.values); next++ {
			if _, open := sent[r.spareIDs[next]]; open {
				break
			}
			done(c.values[next])
		}
	}
	return nil
}

// resendDeletions deletes remote retained messages that are gone locally, if no queued message will do so.
func (r *Relay) resendDeletions(ctx context.Context) error {
	if r.link.NoRetain || r.Migration != nil {
		return nil
	}
	if r.progress.remoteBehind.Load() {
		for _, topic := range r.History.lastRemovals(maxRemovals) {
			if !r.isTwoWay(topic) { // For two-way topics, the subscription has shown the remote state.
				r.History.markUnknown(topic)
			}
		}
	}
	gone, err := r.filterDeleted(r.History.sharedTopics())
	if err == nil && len(gone) > 0 && len(r.filters) > 0 {
		err = r.drainOnce(ctx) // Messages in the remote queue may set them again.
	}
	if err != nil || r.drainFailed {
		return err
	}
	slices.Sort(gone)
	for topics := range slices.Chunk(gone, r.chunkSize()) {
		if err := r.Pacer.Wait(ctx); err != nil {
			return err
		}
		var c retainedChunk
		r.remote.writeMu.Lock()
		topics, err := r.filterDeleted(topics)
		for _, topic := range topics {
			c.values = append(c.values, retainedValue{Message: &session.Message{Topic: topic}})
		}
		sent, failed := r.writeChunk(c)
		r.remote.writeMu.Unlock()
		if err = cmp.Or(err, failed); err == nil {
			err = r.awaitChunk(ctx, c, sent, func(retainedValue) {})
		}
		if err != nil {
			for _, i := range sent {
				r.History.markUnknown(c.values[i].Topic) // The next connection tries again.
			}
			return err
		}
	}
	return nil
}

// filterDeleted returns the outgoing topics that have a retained message only remotely, and none queued.
func (r *Relay) filterDeleted(topics []string) (gone []string, err error) {
	for _, topic := range topics {
		here, err := r.localRetained(topic)
		if err != nil {
			return nil, err
		}
		if _, _, out := r.Spec.Topics.Map(spec.Out, topic); here.Message != nil || !out || !r.History.isShared(topic) {
			continue
		}
		if waits, err := r.hasQueuedRetained(topic); err != nil {
			return nil, err
		} else if !waits {
			gone = append(gone, topic)
		}
	}
	return gone, nil
}

func (r *Relay) chunkSize() int {
	if r.Pacer != nil || r.suspect.shouldIsolate() {
		return 1
	}
	return len(r.spareIDs)
}

func (r *Relay) readChunk(p *resendPass) (c retainedChunk, err error) {
	most := r.chunkSize()
	looked, size := 0, 0
	var failed error
	err = r.withView(func(view fsm.View) error {
		return view.Retained(r.outSubs[p.filterIndex].Filter, p.after, view.Pos(), func(pos session.Pos, m *session.Message) bool {
			var owed bool
			if owed, failed = r.needsResend(p, retainedValue{m, pos}); owed {
				c.values, size = append(c.values, retainedValue{m, pos}), size+m.Size()
			}
			if looked++; looked == maxChunkScan || size >= maxChunkBytes || len(c.values) == most {
				c.last = topics.AppendTopicKey(nil, m.Topic)
			}
			return c.last == nil && failed == nil
		})
	})
	return c, cmp.Or(err, failed)
}

// needsResend reports whether pass p must send the retained message v to the remote broker.
func (r *Relay) needsResend(p *resendPass, v retainedValue) (bool, error) {
	switch {
	case !p.full && !r.isMissedQoS0(v),
		v.Publisher == r.localClientID() && !r.isTwoWay(v.Topic),
		r.initial.isInSync(v.Topic),
		r.progress.unsendable[v.Topic].pos == v.pos,
		slices.ContainsFunc(r.outSubs[:p.filterIndex], func(s session.Subscription) bool { return topics.Match(s.Filter, v.Topic) }):
		return false, nil
	case v.Publisher == r.localClientID():
		return true, nil
	case r.isQueueable(v.Message):
		waits, err := r.hasQueuedRetained(v.Topic)
		return !waits, err
	}
	_, fresh := addVia(v.Message, r.local.viaName, r.remote.viaName)
	return fresh || p.full, nil
}

// writeChunk publishes c to the remote broker, and maps each unacknowledged packet ID to its index in c.
func (r *Relay) writeChunk(c retainedChunk) (sent map[uint16]int, err error) {
	var out []byte
	sent = map[uint16]int{}
	for i, v := range c.values {
		topic, _, _ := r.Spec.Topics.Map(spec.Out, v.Topic)
		properties, _ := addVia(v.Message, r.local.viaName, "")
		m := &session.Message{Topic: topic, Payload: v.Payload, Properties: properties, QoS: min(1, r.link.MaxQoS), Retain: true}
		o := codec.PublishOptions{QoS: m.QoS, Retain: true, PacketID: r.spareIDs[i], HasExpiry: v.ExpiresAt != 0}
		if o.HasExpiry {
			o.Expiry = uint32(max(time.Until(r.Store.Wall(v.ExpiresAt))/time.Second, 1))
		}
		if why := cmp.Or(r.remote.checkAcceptable(m, o), r.suspect.checkStrikes(m)); why != nil {
			r.recordUnsendable(v, why)
			continue
		}
		r.Pacer.Record()
		r.History.record(v.Topic, v.Payload, len(v.Payload) > 0 && v.ExpiresAt == 0)
		if out = codec.AppendPublish(out, r.remote.Version, m, o); m.QoS > 0 {
			r.remote.inflight.add(o.PacketID, inflightMessage{Message: m, qos: m.QoS, resent: true})
			sent[o.PacketID] = i
		}
	}
	if err := r.remote.Write(out); err != nil {
		return nil, r.remote.wrapIOError(err)
	}
	return sent, nil
}

func (r *Relay) recordUnsendable(v retainedValue, why error) {
	r.progress.unsendable[v.Topic] = resendFailure{v.pos, why}
	r.History.record(v.Topic, v.Payload, false) // This keeps a deletion from being tried again.
}
