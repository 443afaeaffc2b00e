package broker

import (
	"errors"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// FullQueues knows the connectors and share groups that take no new messages. fsm.Store describes its methods.
type FullQueues interface {
	FullQueueFor(topic, publisher, tenant string) string
	HasReceived(client string, packetID uint16) bool
}

var errQueueRefusing = errors.New("the message was not stored: it would join the full queue of a connector or a share group")

// rejectIfQueueFull refuses a QoS 1 or 2 message of c as for a full disk, if topic leads to a full queue. It reports
// whether it did. A QoS 2 message that is stored already must be acknowledged again. Only a retransmission is looked up,
// because the store may still have the packet ID from the client's previous message.
func (b *Broker) rejectIfQueueFull(c *client, topic string, p *codec.PublishPacket) (refused bool, _ error) {
	if p.QoS == 0 || b.deps.FullQueues == nil {
		return false, nil
	}
	tenant := ""
	if c.tenant != nil {
		tenant = c.namespace.Name
	}
	queue := b.deps.FullQueues.FullQueueFor(topic, c.id, tenant)
	if queue == "" || p.QoS == 2 && p.Dup && b.deps.FullQueues.HasReceived(c.id, p.PacketID) {
		return false, nil
	}
	c.recordRefusal(problems.QueueRefusing, "queue", queue, "topic", shortenTopic(topic))
	c.tracePublish(StepDropped, topic, p, problems.QueueRefusing)
	if c.version < 5 {
		// Earlier messages are acknowledged first, or each new connection would publish them again.
		c.mu.Lock()
		defer c.mu.Unlock()
		c.blockReaderUntil(func() bool { return c.out.acks.len() == 0 })
		return true, errQueueRefusing
	}
	c.completeAck(c.reservePublishAck(p.QoS, p.PacketID), codec.ReasonQuotaExceeded)
	return true, nil
}
