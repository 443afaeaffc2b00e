package broker

import (
	"errors"

	"github.com/mqcluster/mqcluster/fsm"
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
		m.m, err = v.Sent(m.pos, m.m.Topic)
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
