package broker

import (
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A session's queue holds all that its subscriptions match, so a client that may read only a part of a wide subscription
// skips messages all the time. Every skipped QoS 1 or 2 message is reported. It raises an alarm only if the client is known to
// have been able to read it while it was queued, or if the rules let nothing through to its subscriptions.

// FormerRights are the permissions that a client had before a change of the ACL rules at cluster time Until.
type FormerRights struct {
	Rights
	Until int64
}

// deniedMessages counts the QoS 1 and 2 messages that left a session's queue because its client may not read them.
type deniedMessages struct {
	total              atomic.Int64
	lostAccess, others deniedCount // only the former raise an alarm
}

// deniedCount counts the denied messages of one problem until they are reported.
type deniedCount struct {
	unreported atomic.Int32
	topic      atomic.Pointer[string] // of the last message
}

// add counts a message that was deleted from the queue of c.
func (d *deniedMessages) add(c *client, topic string, hasLostAccess bool) {
	d.total.Add(1)
	count := &d.others
	if hasLostAccess {
		count = &d.lostAccess
	}
	count.topic.Store(new(shortenTopic(topic)))
	c.addToReport(&count.unreported, 1)
}

// addSkipped counts the denied messages of a read of the stored queue. The caller must not hold client.mu, because
// Deps.FormerRights waits for apply.
func (d *deniedMessages) addSkipped(c *client, read *storeRead) {
	if len(read.denied) == 0 {
		return
	}
	var former []FormerRights
	if load := c.b.deps.FormerRights; load != nil {
		former = load(c.credentials(), c.user, read.denied[0].Message.Stamp)
	}
	for _, q := range read.denied {
		m := q.Message
		wasReadable := slices.ContainsFunc(former, func(r FormerRights) bool { return r.Until >= m.Stamp && r.MayReceive(m.Topic) })
		isImported := fsm.IsDeposit(q.Subscriptions[0].Filter) // The other broker has permitted it.
		d.add(c, m.Topic, wasReadable || isImported || deniesSubscriptions(c.permissions(), q))
	}
	read.denied = nil
}

// deniesSubscriptions reports whether r lets nothing through to any of the subscriptions for which q is queued.
func deniesSubscriptions(r Rights, q *fsm.Queued) bool {
	return !slices.ContainsFunc(q.Subscriptions, func(s session.Subscription) bool { return r.MayReceiveFrom(s.Filter) })
}

// report records the problems to which messages were added since the last call.
func (d *deniedMessages) report(who *identity) {
	d.lostAccess.report(who, problems.QueueDenied, "deleting queued messages that the client may no longer read")
	d.others.report(who, problems.QueueUnreadable, "deleting queued messages that the client subscribes to but may not read")
}

func (n *deniedCount) report(who *identity, reason, line string) {
	if topic := n.topic.Load(); topic != nil {
		who.reportDropCount(&n.unreported, reason, line, "topic", *topic)
	}
}

// addTotalTo adds the number of all such messages to the detail of a disconnect, which the device's timeline shows.
func (d *deniedMessages) addTotalTo(detail string) string {
	n := d.total.Load()
	if n == 0 {
		return detail
	}
	if detail != "" {
		detail = "; " + detail
	}
	return fmt.Sprintf("queued messages deleted because the client may not read them: %d%s", n, detail)
}
