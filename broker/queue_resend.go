package broker

import (
	"errors"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// resendList has messages that an earlier connection sent, and the function that queues them under client.mu.
type resendList struct {
	messages []outMessage
	push     func(outMessage)
}

// resendQoS2 queues a message that an earlier connection sent, and that only its QoS 2 state still holds. If the
// message is on disk, retainedLoop reads it before anything else is sent, and the following ones wait to keep their order.
// The caller holds mu, and has not resumed any retained scan yet.
func resendQoS2(c *client, m outMessage) {
	s := &c.out.retained
	if !s.isActive() {
		if !fsm.IsTopicOnly(m.m) {
			c.pushMessage(m)
			return
		}
		s.deliveries = []*retainedDelivery{{resends: resendList{push: c.pushMessage}, caughtUp: true, subackQueued: true}}
	}
	list := &s.deliveries[0].resends
	list.messages = append(list.messages, m)
}

// resendTrimmed queues the copies of q that an earlier connection sent. A trim has dropped q since this connection claimed
// the session. The caller holds mu.
func resendTrimmed(c *client, q *fsm.Queued, read *storeRead) {
	states := c.out.resumed[q.Pos]
	delete(c.out.resumed, q.Pos)
	for _, out := range states {
		if out.State == session.OutSent {
			c.pushMessage(trimmedMessage(out, q.Message, read))
		} else {
			c.out.addResumed(out)
		}
	}
}

// trimmedMessage returns the retransmission of m, which a trim has dropped while it was in flight with the state out.
func trimmedMessage(out session.Out, m *session.Message, read *storeRead) outMessage {
	mg := subsOfCopy(out.Copy)
	return outMessage{m: m, read: read, pos: out.Pos, copyID: out.Copy, ids: mg.subIDs(), id: out.PacketID, qos: 2, dup: true, qos2Logged: true}
}

// runResends queues the messages of resendQoS2, each when there is memory for it. It blocks on the client.
func (s *retainedSender) runResends(list resendList) error {
	for rest := list.messages; len(rest) > 0 && s.awaitScanCapacity(new(retainedScan)); {
		isQueued, err := s.tryResend(rest[0], list.push)
		if err != nil {
			return err
		}
		if isQueued {
			rest = rest[1:]
		}
	}
	return nil
}

func (s *retainedSender) tryResend(m outMessage, push func(outMessage)) (isQueued bool, err error) {
	if fsm.IsTopicOnly(m.m) {
		m.read = s.beginRead()
		defer m.read.end()
		endTurn := takeTurn(s.b.reads.retainedTurns)
		v := s.b.deps.Log.View()
		v.SetKeeper(m.read.keep)
		s.b.reads.run(func() { m.m, err = v.Sent(m.pos, m.m.Topic) })
		err = errors.Join(err, v.Close())
		endTurn()
	}
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	if s.conn.isClosingLocked() {
		return false, nil // The message may have ended with the session.
	}
	if err != nil || m.m == nil {
		return false, err
	}
	push(m)
	s.conn.wakeWriter()
	return true, nil
}
