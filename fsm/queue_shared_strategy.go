package fsm

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// ShareStrategy says how the share groups of one name distribute messages among their members. The values are
// stored, so they must not change.
type ShareStrategy string

// These are the strategies. All but ShareSpread keep messages in order.
const (
	ShareSpread ShareStrategy = "spread" // each message goes to the member with the fewest unacknowledged ones
	ShareTopic  ShareStrategy = "topic"  // the messages of one topic go to one member
	ShareClient ShareStrategy = "client" // the messages of one publisher go to one member
	ShareFirst  ShareStrategy = "first"  // all messages go to the member that has been online for longest
)

// sharePartitions is the number of partitions into which topics or publishers are hashed. Each has its own queue,
// so that a slow member does not delay the others. The number and the hashes are part of the Raft log's format.
const sharePartitions = 256

// strategyOf returns the strategy of g. Below levelV040, that is always ShareSpread.
func (t *visibleState) strategyOf(g *group) ShareStrategy {
	if len(t.shareStrategies) == 0 || t.level < levelV040 {
		return ShareSpread
	}
	return cmp.Or(t.shareStrategies[g.name()], ShareSpread)
}

// ShareStrategies returns the strategies, beginning with the default.
func ShareStrategies() []ShareStrategy {
	return []ShareStrategy{ShareSpread, ShareTopic, ShareClient, ShareFirst}
}

// applySharePut sets the strategy of the share groups with a name. Any value but a strategy restores the default.
func (a *applier) applySharePut(c *logpb.SharePut) {
	if strategy := ShareStrategy(c.Strategy); slices.Contains(ShareStrategies(), strategy) {
		a.setShareStrategy(c.Name, strategy)
		a.set(namedKey(keyShare, c.Name), []byte(strategy))
		return
	}
	a.setShareStrategy(c.Name, "")
	a.del(namedKey(keyShare, c.Name))
	a.objects.disown(Object{KindShare, c.Name})
}

// setShareStrategy changes the strategy of the share groups with a name, in memory. "" restores the default.
func (st *state) setShareStrategy(name string, strategy ShareStrategy) {
	all := map[string]ShareStrategy{}
	maps.Copy(all, st.visible.shareStrategies)
	if all[name] = strategy; strategy == "" {
		delete(all, name)
	}
	st.updateVisible(func(t *visibleState) { t.shareStrategies = all })
	for _, g := range st.groupIndex.byName[name] {
		st.resetGroup(g)
	}
}

// partitionCount returns how many partitions the strategy uses.
func (s ShareStrategy) partitionCount() int {
	switch s {
	case ShareSpread:
		return 0
	case ShareFirst:
		return 1
	}
	return sharePartitions
}

// partitionOf returns the partition of a message, which is 0 unless the strategy has several.
func (s ShareStrategy) partitionOf(topic, publisher string) int {
	switch s {
	case ShareTopic:
		return int(xxhash.Sum64String(topic) % sharePartitions)
	case ShareClient:
		return int(xxhash.Sum64String(publisher) % sharePartitions)
	}
	return 0
}

// partitionOwner returns the online member that gets the messages of a partition, under a strategy that keeps the order.
// Members with QoS 1 or 2 come before those with QoS 0, and last among them those whose window is full of skipped
// messages. level is the feature level that the cluster has reached. It takes no lock.
func partitionOwner(s ShareStrategy, members []groupMember, partition int, level uint32) (best groupMember, found bool) {
	var bestClass, bestRank uint64
	for _, m := range members {
		o := m.sess.owner.Load()
		if o == nil || !m.takesMessages() {
			continue
		}
		var class, rank uint64
		switch {
		case s != ShareFirst:
			// With rendezvous hashing, a member that comes or goes changes the owner of no partition but its own.
			rank = mixBits(xxhash.Sum64String(m.sess.client)^mixBits(uint64(partition))) >> 1
		case level >= levelV050:
			rank = math.MaxInt64 - o.epoch // the same for all filters of the group
		default:
			rank = math.MaxInt64 - max(o.epoch, uint64(m.sub.since))
		}
		if m.sub.QoS > 0 {
			if class = 2; m.sess.isStuck.Load() {
				class = 1
			}
		}
		if !found || class > bestClass || class == bestClass && rank > bestRank {
			best, bestClass, bestRank, found = m, class, rank, true
		}
	}
	return best, found
}

// chooseByStrategy returns the member for a message that is not queued, whatever the members have waiting. As in
// chooseMember, the member is offline only if all are. It takes no lock.
func chooseByStrategy(s ShareStrategy, members []groupMember, topic, publisher string, seed uint64, level uint32) (groupMember, bool) {
	if s != ShareSpread {
		if owner, found := partitionOwner(s, members, s.partitionOf(topic, publisher), level); found {
			return owner, true
		}
	}
	return chooseMember(members, seed, nil)
}
