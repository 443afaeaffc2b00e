package broker

import (
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Permissions are checked when a message is queued. The writer checks them again for a message that was queued before they
// changed, and for one that an earlier connection sent. The caller of each function here holds mu.

// queuedChecks says which entries of the send queues are known to be permitted.
type queuedChecks struct {
	perms *cachedPermissions // nil if no entry is
	after uint32             // the entries with a later sequence number were queued under perms
}

// refreshChecks notices a change of the client's permissions. It does not load those of a client without messages.
func (c *client) refreshChecks() {
	o := &c.out
	if o.queue.len()+o.pending.q.len()+o.qos0.len() == 0 && o.replays == nil {
		return
	}
	if perms := c.permissions(); perms != o.checks.perms {
		o.checks = queuedChecks{perms, o.seq}
	}
}

func (k *queuedChecks) isOutdated(seq uint32) bool { return !isSeqBefore(k.after, seq) }

// denies reports whether the permissions forbid sending m.
func (k *queuedChecks) denies(m *outMessage) bool {
	return (m.dup || k.isOutdated(m.seq)) &&
		(!k.perms.MayReceive(m.m.Topic) || m.replayed != nil && !k.perms.MayReceive(m.replayed.topic))
}

// isMisdirected reports whether apply has given a member a job that it cannot be sent. That happens if the rules have just
// changed, or if the connection is older than LevelV070. Below that level such a job is dropped, because apply would give it
// to the member again.
func (b *Broker) isMisdirected(m *session.Message, mg *mergedSubs, to *encoder) bool {
	return (mg.denied || !to.fitsMaxPacket(m, 1, mg.subIDs())) && b.deps.Log.Reached() >= fsm.LevelV070
}

// stopAtDeniedJob ends the connection if its next message is a job that the client may not receive, and reports
// whether it did. The job stays unacknowledged, and so goes to another member without a failed attempt.
func (c *client) stopAtDeniedJob(next *outMessage) bool {
	wasSkippedJob := next.skipped && next.shared && next.qos == 1 && c.b.deps.Log.Reached() >= fsm.LevelV070
	if !next.isJob && !wasSkippedJob || c.out.isReturned(next) || !next.misdirected && !c.out.checks.denies(next) {
		return false
	}
	c.accessEnded.Store(&groupRulesChanged)
	c.requestSweep()
	return true
}

// withhold ends the delivery of m, which is about to be written, if the client may not receive it. It reports whether it did.
func (c *client) withhold(m *outMessage) bool {
	o := &c.out
	if !o.checks.denies(m) {
		return false
	}
	f, isInflight := o.inflight.get(m.id)
	hasBegun := m.qos == 2 && m.dup && isInflight
	if hasBegun && m.shared {
		c.addToReport(&c.discardedJobs, 1)
	} else if m.durable && m.qos > 0 {
		// It was permitted when it was queued or first sent. A job gets here only during an upgrade from below LevelV070.
		c.denied.add(c, m.m.Topic, !m.shared)
	}
	if hasBegun {
		c.countDrop(dropDenied, m.m, m.pos)
		c.releaseWithoutPublish(m.id, f)
		return true
	}
	if isInflight {
		o.inflight.remove(m.id)
	}
	c.dropMessage(dropDenied, m)
	return true
}

// releaseWithoutPublish continues with PUBREL a QoS 2 exchange whose PUBLISH is not sent again. The client may have
// received the first one. It would then keep the packet ID, and ignore the next message with that ID [MQTT-4.3.3-10].
func (c *client) releaseWithoutPublish(id uint16, f inflightMessage) {
	f.tracking = nil // Its PUBCOMP is no receipt.
	c.out.queuePubrel(id, f)
	c.b.progress.add(c)
	c.b.progress.skipInterval()
}

// withholdQoS0 removes the messages that the client may not receive from p, and reports whether none is left.
func (c *client) withholdQoS0(p *qos0Entry) bool {
	checks := &c.out.checks
	switch {
	case !checks.isOutdated(p.seq):
	case p.m == nil:
		var permitted []byte
		for frame, topic := range codec.PublishTopics(p.frames) {
			if checks.perms.MayReceive(c.namespace.Topic(string(topic))) {
				permitted = append(permitted, frame...)
			} else {
				p.n--
				c.countDroppedOut(dropDenied, 1)
			}
		}
		if len(permitted) < len(p.frames) {
			p.frames = permitted
		}
	case !checks.perms.MayReceive(p.m.Topic):
		p.n--
		c.countDrop(dropDenied, p.m, 0)
	}
	return p.n == 0
}
