package broker

import (
	"strings"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// This file handles the filters of programs that were written for EMQX. Package fsm publishes its client events.

// storedFilter returns the name under which a filter of a SUBSCRIBE or UNSUBSCRIBE packet is stored.
func (c *client) storedFilter(packetType byte, filter string) string {
	shared, isQueue := topics.QueueAsShared(filter)
	if isQueue {
		shared = c.namespace.Filter(shared)
		// The setting may have changed since the client subscribed, and UNSUBSCRIBE must still find the subscription.
		if packetType == packets.Subscribe && c.b.deps.EMQX() || packetType == packets.Unsubscribe && c.isSubscribed(shared) {
			return shared
		}
	}
	return c.namespace.Filter(filter)
}

func (c *client) isSubscribed(filter string) bool {
	c.b.subMu.Lock()
	defer c.b.subMu.Unlock()
	return c.findSubscription(c.b.trie.Load(), filter) != nil
}

// emqxProblem returns why a stored filter gets nothing although it would in EMQX, or "".
func (c *client) emqxProblem(stored string) (reason string) {
	filter, isQueue := topics.QueueAsShared(c.shortName(stored))
	_, inner, _ := topics.SplitShared(filter)
	rest, isSystem := strings.CutPrefix(inner+"/", "$SYS/brokers/")
	node, _, _ := strings.Cut(rest, "/")
	namesEMQXNode := strings.Contains(node, "@") // The ID of one of our nodes is a DNS label.
	switch {
	case isSystem && (namesEMQXNode || !matchesClientEvents(inner)):
		return problems.EMQXTopic
	case (isSystem || isQueue) && !c.b.deps.EMQX():
		return problems.EMQXOff
	}
	return ""
}

func matchesClientEvents(filter string) bool {
	return topics.Overlaps(filter, "$SYS/brokers/+/clients/+/connected") || topics.Overlaps(filter, "$SYS/brokers/+/clients/+/disconnected")
}

// reportEMQXFilters reports the first maxLoggedRefusals of the subscriptions that have an emqxProblem.
func (c *client) reportEMQXFilters(subs []session.Subscription) {
	reported := 0
	for i := 0; i < len(subs) && reported < maxLoggedRefusals; i++ {
		filter := subs[i].Filter
		if !strings.Contains(filter, "$") {
			continue
		}
		if reason := c.emqxProblem(filter); reason != "" {
			reported++
			c.reportProblem(problems.Report{
				Reason: reason, User: c.user, Topic: filter,
				Line: "a client has subscribed to a topic of EMQX", Detail: []any{"filter", shortenTopic(filter)},
			})
		}
	}
}
