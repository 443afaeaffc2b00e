package broker

import "github.com/mqcluster/mqcluster/fsm"

// Recipient is a client of this node whose subscriptions match a message.
type Recipient struct {
	Client string
	QoS    byte
	// Queued is set if the connection is closing and the message stays in the session's stored queue.
	Queued bool
	// Dropped is "denied", "too_large" or "disconnected" if the client will not get the message.
	Dropped string
}

// Recipients, called on the apply goroutine, yields each client to which Apply is about to offer ev's message.
func (b *Broker) Recipients(ev *fsm.Event, yield func(Recipient)) {
	m, picks := ev.Message, ev.Picks
	report := func(c *client, mg mergedSubs) {
		for _, p := range picks {
			if p.Client == c.id && p.Node == b.deps.NodeID {
				mg.add(p.Subscription, true)
				mg.forceQoS1 = c.acksQoS0(&p.Subscription)
			}
		}
		if picks = withoutClient(picks, c.id); !mg.matched {
			return
		}
		r := Recipient{Client: c.id, QoS: mg.deliveryQoS(m)}
		c.mu.Lock()
		ending := c.out.closing || c.out.closed
		switch {
		case mg.denied:
			r.Dropped = "denied"
		case !c.fitsMaxPacket(m, r.QoS, mg.subIDs()):
			r.Dropped = "too_large"
		case ending && r.QoS > 0 && mg.durable > 1:
			r.Queued = true
		case ending:
			r.Dropped = "disconnected"
		}
		c.mu.Unlock()
		yield(r)
	}
	for _, t := range b.matchTopic(cachedMatch(ev.Aside), m.Topic) {
		report(t.c, *t.subsFor(m.Publisher))
	}
	for len(picks) > 0 {
		if c := b.findClient(picks[0].Client); c != nil && picks[0].Node == b.deps.NodeID {
			report(c, mergedSubs{denied: !c.permissions().MayReceive(m.Topic)})
		} else {
			picks = picks[1:]
		}
	}
}
