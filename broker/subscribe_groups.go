package broker

import (
	"maps"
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
	c.requestSweep()
	var index uint64
	c.b.deps.Log.Locked(func(at session.Pos, _ func() fsm.View) { index = at.Index() })
	c.b.deps.Routes.AwaitApplied(index)
}

// resumeGroups runs before CONNACK, while nothing is sent to the client. It suspends those shared subscriptions of
// a resumed session that the ACL rules deny, which passes their messages to the other members. Removing them would
// end the group if a mistaken rule denied all members.
func (c *client) resumeGroups(isMember bool) error {
	if !isMember {
		return nil
	}
	perms := c.permissions()
	c.suspended = slices.DeleteFunc(c.sharedFilters(), func(f string) bool { return mayShare(perms, f) })
	if len(c.suspended) > 0 {
		suspend := progressCommand(&logpb.SessionProgress{Client: c.id, Epoch: c.epoch, Suspend: c.suspended})
		if c.submitAndWait(suspend, func(fsm.Result) {}) != nil {
			return c.refuseUnavailable("the cluster cannot update the session right now: try again")
		}
		refuse := c.newRefusalReporter()
		for _, f := range c.suspended {
			if group, _, _ := topics.SplitShared(f); perms.MayJoin(group) {
				refuse(refusedSubscribe, f)
			} else {
				refuse(refusedJoin, f)
			}
		}
	}
	c.awaitGroupChange()
	return nil
}

// readerOf returns what apply needs to give a member only the messages that it can be sent. It returns nil for a connector,
// which takes all, and below LevelV070.
func readerOf(c *client) *logpb.Reader {
	if c.inProcess != nil || c.b.deps.Log.Reached() < fsm.LevelV070 {
		return nil
	}
	r := &logpb.Reader{User: c.user, MaxPacket: uint32(c.maxPacketOut), TopicAliases: c.maxAliases > 0}
	if rights, ok := c.permissions().Rights.(Identified); ok {
		r.Bearer = rights.Identity()
	}
	return r
}

var groupRulesChanged = KickReason{
	Code: codec.ReasonNotAuthorized, Reason: fsm.ReasonAccessRevoked, Detail: "the ACL rules for one of its shared subscriptions have changed",
}

// enforceGroupRules disconnects a member whose permission for one of its shared subscriptions has changed. The other
// members then get its messages, which it would otherwise take or drop, and its next connection is checked by
// resumeGroups. It does not block. The caller must not hold mu.
func (c *client) enforceGroupRules() {
	checked := c.groupPerms.Load()
	if checked == nil || checked == c.permissions() {
		return
	}
	perms := c.permissions()
	for _, filter := range c.sharedFilters() {
		if mayShare(perms, filter) == slices.Contains(c.suspended, filter) {
			c.disconnect(groupRulesChanged.closeInfo())
		}
	}
	c.groupPerms.CompareAndSwap(checked, perms)
}

// sharedFilters returns the filters of the client's shared subscriptions, without those of imported queues.
func (c *client) sharedFilters() []string {
	c.b.subMu.Lock()
	defer c.b.subMu.Unlock()
	return slices.DeleteFunc(slices.Collect(maps.Keys(c.sharedSubs)), fsm.IsDeposit)
}

// mayShare reports whether perms allow a shared subscription. A member that could receive nothing through it would take
// the messages of the others, and drop them.
func mayShare(perms Rights, filter string) bool {
	group, inner, _ := topics.SplitShared(filter)
	return perms.MayJoin(group) && perms.MayReceiveFrom(inner)
}
