package bridge

import (
	"context"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// maxFilteredBatch limits the filtered messages that wait to be counted.
const maxFilteredBatch = 1024

// filteredMessage is a message of the connector's queue that is not forwarded, and not yet acknowledged.
type filteredMessage struct {
	pos session.Pos
	id  uint16
	qos byte
}

// ackFiltered acknowledges a message that is not forwarded on purpose. One from the connector's queue must be counted
// before the cursor passes it. That is left to filteredLoop, so that other messages do not wait for the Raft log.
func (r *Relay) ackFiltered(ctx context.Context, from *side, p *codec.PublishPacket) error {
	var pos session.Pos
	if from == &r.local && p.QoS > 0 {
		pos = r.session.QueuePos(p.PacketID)
	}
	if pos == 0 || pos.Retained() {
		return from.ackDropped(p.QoS, p.PacketID)
	}
	select {
	case r.filtered <- filteredMessage{pos, p.PacketID, p.QoS}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// filteredLoop counts the filtered messages of the queue in batches, and then acknowledges them.
func (r *Relay) filteredLoop(ctx context.Context) error {
	for {
		var batch []filteredMessage
		select {
		case <-ctx.Done():
			return nil
		case m := <-r.filtered:
			batch = append(batch, m)
		}
		for range len(r.filtered) {
			batch = append(batch, <-r.filtered)
		}
		var positions []uint64
		var acks []byte
		for _, m := range batch {
			if m.pos > r.filteredUpTo { // A new connection can get a message again that is already counted.
				positions = append(positions, uint64(m.pos))
			}
			acks = codec.AppendAck(acks, r.local.Version, codec.TypePuback+m.qos-1, m.id, 0)
		}
		if len(positions) > 0 {
			if err := r.SaveFiltered(ctx, positions); err != nil {
				return err
			}
			r.filteredUpTo = session.Pos(positions[len(positions)-1])
		}
		if err := r.local.write(acks); err != nil {
			return err
		}
	}
}
