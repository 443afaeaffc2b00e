package broker

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// awaitGroupChange blocks the reader until the other nodes have applied that the client joined or left a group,
// because a publisher's node chooses the member for a QoS 0 message from its own copy of the state.
func (c *client) awaitGroupChange() {
	defer c.markReaderBlocked()()
	c.groupPerms.Store(new(cachedPermissions)) // The next sweep checks again, as the rules may have changed meanwhile.
	var index uint64
	c.b.deps.Log.Locked(func(at session.Pos, _ func() fsm.View) { index = at.Index() })
	c.b.deps.Routes.AwaitApplied(index)
}

// resumeGroups runs before CONNACK, while nothing is sent to the client. It ends those shared subscriptions of a
// resumed session that the ACL rules deny, which passes their messages to the other members. An offline session
// cannot be checked earlier, because its permissions may depend on a certificate or a JWT.
func (c *client) resumeGroups(subs []session.Subscription) error {
	if !slices.ContainsFunc(subs, func(s session.Subscription) bool { return isSharedFilter(s.Filter) }) {
		return nil
	}
	if denied := c.deniedGroupFilters(c.permissions()); len(denied) > 0 {
		u := &logpb.Unsubscribe{Client: c.id, Epoch: c.epoch, Filters: denied}
		if c.submitAndWait(&logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: u}}, func(fsm.Result) {}) != nil {
			return c.refuseUnavailable("the cluster cannot update the session right now: try again")
		}
		refuse := c.newRefusalReporter()
		for _, f := range denied {
			c.b.removeSubscription(c, f)
			refuse(refusedJoin, f)
		}
	}
	c.awaitGroupChange()
	return nil
}

// enforceJoinRules disconnects a member of a group that it may no longer join, so that the other members get its
// messages. MQTT has no other way to tell a client that a subscription has ended. It does not block.
func (c *client) enforceJoinRules() {
	if c.groupPerms.Load() == nil {
		return
	}
	if perms := c.permissions(); c.groupPerms.Swap(perms) != perms && len(c.deniedGroupFilters(perms)) > 0 {
		c.disconnect(closeInfo{
			reason: codec.ReasonNotAuthorized, will: true, cause: fsm.ReasonAccessRevoked,
			detail: "an ACL rule denies joining the group of one of its shared subscriptions",
		})
	}
}

// deniedGroupFilters returns the filters of the client's shared subscriptions whose group it may not join.
func (c *client) deniedGroupFilters(perms Rights) (denied []string) {
	c.b.subMu.Lock()
	defer c.b.subMu.Unlock()
	for filter := range c.sharedSubs {
		if group, _, _ := topics.SplitShared(filter); !fsm.IsDeposit(filter) && !perms.MayJoin(group) {
			denied = append(denied, filter)
		}
	}
	return denied
}
