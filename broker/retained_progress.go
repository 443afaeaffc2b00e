package broker

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// retainedScan is the delivery of the retained messages that match one filter, in the order of their topics.
type retainedScan struct {
	session.Subscription
	at    session.Pos
	after []byte // key of the last topic that was read; used only by retainedLoop

	waitsFor session.Pos // its next message, if another filter's QoS 2 copy of that is in flight

	// resumed is set if an earlier connection began the scan, and may have sent the next messages.
	resumed bool
	stopped bool // the subscription was removed or replaced

	// durable is set if the Raft log keeps the scan's progress (session.Replay), so that another connection
	// can continue it. unacked starts at the first message that was read and is not settled. acked is the
	// key of the last topic up to which all are settled.
	durable bool
	allRead bool
	unacked fifo[*retainedAck]
	acked   []byte
	moved   bool // it has advanced since the last progress report
}

// retainedAck tracks one message of a durable retained scan until it is acknowledged or skipped.
type retainedAck struct {
	scan *retainedScan
	key  []byte
	pos  session.Pos // in the form of Pos.OfRetained; 0 if it needs no acknowledgement
	done bool
}

// resume restores the retained deliveries that earlier connections did not finish. The caller holds client.mu.
func (s *retainedSender) resume(list []session.Replay) {
	for _, r := range list {
		n := len(s.deliveries)
		if n == 0 || s.deliveries[n-1].at != r.At {
			s.deliveries = append(s.deliveries, &retainedDelivery{at: r.At, subackQueued: true})
			n++
		}
		p := &retainedScan{Subscription: r.Subscription, at: r.At, after: r.After, acked: r.After, resumed: true, durable: true}
		s.deliveries[n-1].scans = append(s.deliveries[n-1].scans, p)
		s.addScan(p)
	}
}

// addScan registers p as its filter's retained scan, and stops any earlier one. The caller holds client.mu.
func (s *retainedSender) addScan(p *retainedScan) {
	s.stopScan(p.Filter)
	if s.scans == nil {
		s.scans = map[string]*retainedScan{}
	}
	s.scans[p.Filter] = p
}

// stopScan cancels a filter's retained scan, and reports whether there was one. The caller holds client.mu.
func (s *retainedSender) stopScan(filter string) bool {
	p := s.scans[filter]
	if p == nil {
		return false
	}
	p.stopped = true
	s.stoppedScans++
	s.removeScan(p)
	return true
}

func (s *retainedSender) removeScan(p *retainedScan) {
	if delete(s.scans, p.Filter); len(s.scans) == 0 {
		s.scans = nil // A map never shrinks, so it is freed.
	}
}

// expectAck adds a retained message to those that the scan waits for. It returns nil unless p is durable.
func (p *retainedScan) expectAck(topic string, pos session.Pos) *retainedAck {
	if !p.durable {
		return nil
	}
	t := &retainedAck{scan: p, key: topics.AppendTopicKey(nil, topic), pos: pos}
	p.unacked.push(t)
	return t
}

// skip advances the scan's progress over a topic whose message needs no acknowledgement.
func (s *retainedSender) skip(p *retainedScan, topic string, pos session.Pos) {
	if t := p.expectAck(topic, pos); t != nil {
		s.settle(t)
	}
}

// settle records that a retained message need not be sent again, because it was acknowledged or skipped
// or the Raft log has its QoS 2 state, and advances the scan's progress. The caller holds client.mu.
func (s *retainedSender) settle(t *retainedAck) {
	t.done = true
	p := t.scan
	for p.unacked.len() > 0 && (*p.unacked.at(0)).done {
		p.acked, p.moved = p.unacked.pop().key, true
	}
	if p.moved {
		s.conn.noteProgress()
	}
}

// finishScan records that all retained messages of p were read. A durable scan stays until it is complete.
func (s *retainedSender) finishScan(p *retainedScan) {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	if s.conn.isClosingLocked() || p.stopped {
		return
	}
	if !p.durable {
		s.removeScan(p)
		return
	}
	p.allRead, p.moved = true, true
	s.conn.noteProgress()
}

// isComplete reports whether all the scan's retained messages have been read and settled.
func (p *retainedScan) isComplete() bool { return p.allRead && p.unacked.len() == 0 }

func (p *retainedScan) progressRecord() *logpb.Replayed {
	return &logpb.Replayed{Filter: p.Filter, At: uint64(p.at), After: p.acked, Done: p.isComplete()}
}

// takeProgress returns the progress of the retained scans that have advanced since the last report. With
// all, which is for the disconnect record, it includes every scan that has made any progress.
func (s *retainedSender) takeProgress(all bool) (list []*logpb.Replayed) {
	for _, p := range s.scans {
		if p.moved || all && (len(p.acked) > 0 || p.allRead) {
			p.moved = false
			list = append(list, p.progressRecord())
		}
	}
	slices.SortFunc(list, func(a, b *logpb.Replayed) int { return strings.Compare(a.Filter, b.Filter) })
	return list
}

// reportDone removes the completed retained scans after a progress report, or retries a failed report.
func (s *retainedSender) reportDone(list []*logpb.Replayed, r fsm.Result) {
	if len(list) == 0 {
		return
	}
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	for _, l := range list {
		switch p := s.scans[l.Filter]; {
		case p == nil || l.At != uint64(p.at):
		case r.Err != nil:
			p.moved = true
		case l.Done:
			s.removeScan(p)
		}
	}
	if r.Err != nil {
		s.conn.noteProgress()
	}
}

// stop stops reading retained messages for a filter that is being unsubscribed [MQTT-3.10.4-2].
func (s *retainedSender) stop(filter string) {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	if s.stopScan(filter) {
		s.cond.Broadcast()
	}
}
