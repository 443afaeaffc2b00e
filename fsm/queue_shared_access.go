package fsm

import (
	"fmt"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// From LevelV070, a shared subscription stores what its member's permissions depend on, and its Maximum Packet Size. So apply
// knows which messages a member may take under the current ACL rules, also while it is offline.

// jobHeader has those properties of a message that decide which members may take it.
type jobHeader struct {
	topic               string
	properties, payload int32 // their sizes in a PUBLISH packet
}

func newJobHeader(topic string, properties, payload []byte, expiresAt int64) jobHeader {
	const expiryProperty = 5
	h := jobHeader{topic, int32(len(properties)), int32(len(payload))}
	if expiresAt != 0 {
		h.properties += expiryProperty
	}
	return h
}

func headerOf(m *session.Message) jobHeader {
	return newJobHeader(m.Topic, m.Properties, m.Payload, m.ExpiresAt)
}

func headerOfRecord(m *logpb.Message) jobHeader {
	return newJobHeader(m.Topic, m.Properties, m.Payload, m.ExpiresAt)
}

// memberReader is the stored Reader of a shared subscription, with the access that was last computed from it.
type memberReader struct {
	rec    *logpb.Reader
	cached atomic.Pointer[memberAccess]
}

func newMemberReader(rec *logpb.Reader) *memberReader {
	if rec == nil {
		return nil
	}
	return &memberReader{rec: rec}
}

func (r *memberReader) record() *logpb.Reader {
	if r == nil {
		return nil
	}
	return r.rec
}

// memberAccess says which messages of its group a member may take under one policy. It is immutable.
type memberAccess struct {
	policy *auth.Policy
	rights *auth.Rights
	// isBarred is set if the member may not have the subscription at all, for example because its user is disabled.
	isBarred bool
	// digest is equal for two members only if they may take the same messages. It is 0 if the member may take all.
	digest uint64
}

// accessUnder returns the access of m. It is that to all messages if the member's node has not stored a Reader: for a
// connector, and for a connection that is older than LevelV070. It takes no lock.
func (m groupMember) accessUnder(policy *auth.Policy) memberAccess {
	r := m.sub.reader
	if r == nil {
		return memberAccess{}
	}
	if cached := r.cached.Load(); cached != nil && cached.policy == policy {
		return *cached
	}
	filter := m.sub.filter.text
	access := memberAccess{policy: policy, rights: policy.RightsOf(identityOf(r.rec.User, m.sess.client, r.rec.Bearer))}
	access.isBarred = !access.rights.MaySubscribe(m.sub.Filter) || !access.rights.MayReceiveFrom(filter)
	if access.isBarred || r.rec.MaxPacket != 0 || !access.rights.ReceivesAllOf(filter) {
		text := fmt.Appendln(nil, access.isBarred, m.maxPacket(), m.ownProperties())
		access.digest = xxhash.Sum64(access.rights.AppendReceiveRules(text, filter)) | 1
	}
	r.cached.Store(new(access))
	return access
}

func (m groupMember) maxPacket() int { return int(m.sub.reader.rec.MaxPacket) }

// ownProperties returns the most bytes that the connection of m adds to the properties of a message, if its packets are limited.
func (m groupMember) ownProperties() (size int) {
	const aliasProperty = 3
	if m.sub.reader.rec.TopicAliases && m.maxPacket() != 0 {
		size += aliasProperty
	}
	if m.sub.ID != 0 && m.maxPacket() != 0 {
		size += 1 + varintSize(int(m.sub.ID))
	}
	return size
}

// varintSize returns the length of n as a Variable Byte Integer of MQTT.
func varintSize(n int) int { return (bits.Len(uint(n)|1) + 6) / 7 }

// mayRead reports whether the ACL rules let m receive the messages of a topic through its group.
func (m groupMember) mayRead(policy *auth.Policy, topic string) bool {
	access := m.accessUnder(policy)
	return access.digest == 0 || !access.isBarred && access.rights.MayReceive(topic)
}

// mayTake reports whether m may read a message, and its PUBLISH is within the member's Maximum Packet Size [MQTT-3.1.2-24].
func (m groupMember) mayTake(policy *auth.Policy, job jobHeader) bool {
	if !m.mayRead(policy, job.topic) {
		return false
	}
	if m.sub.reader == nil || m.maxPacket() == 0 {
		return true
	}
	const topicLength, packetID = 2, 2
	topic, properties := m.accessUnder(policy).rights.ReceivedTopic(job.topic), int(job.properties)+m.ownProperties()
	rest := topicLength + len(topic) + packetID + varintSize(properties) + properties + int(job.payload)
	return 1+varintSize(rest)+rest <= m.maxPacket()
}

// takersAmong returns the members that may take a message. The result is read-only.
func takersAmong(members []groupMember, policy *auth.Policy, job jobHeader) []groupMember {
	mayNot := func(m groupMember) bool { return !m.mayTake(policy, job) }
	if !slices.ContainsFunc(members, mayNot) {
		return members
	}
	return slices.DeleteFunc(slices.Clone(members), mayNot)
}

// candidatesFor returns the members among which one is chosen for a message that is not queued. If no online member may
// take it, those are all, so that the node of the chosen one counts the message as dropped.
func (g *group) candidatesFor(policy *auth.Policy, job jobHeader) []groupMember {
	all := g.memberList()
	takers := takersAmong(all, policy, job)
	if len(takers) < len(all) && slices.ContainsFunc(takers, func(m groupMember) bool { return m.isOnline() && m.takesMessages() }) {
		return takers
	}
	return all
}

// storeReader gives a Reader to a subscription of s, if that is shared. It returns the subscription as it is afterwards.
func storeReader(a *applier, s *sess, n *sub, rec *logpb.Reader) *sub {
	if n.isShared() && !proto.Equal(n.reader.record(), rec) {
		n = new(*n)
		n.reader = newMemberReader(rec)
		a.attachSub(s, n)
		a.putSubscription(s, n)
	}
	return n
}

// resumeMember stores the Reader of a claim in the shared subscriptions of s, before the member is online again. If the member
// holds a message that it may no longer take, it returns all to their group, which keeps their order.
func resumeMember(a *applier, s *sess, rec *logpb.Reader) {
	for _, n := range s.sharedSubs() {
		n = storeReader(a, s, n, rec)
		m, canReassign := groupMember{s, n}, s.canReassign()
		isDenied := func(h heldMessage) bool { return canReassign(h.pos) && !m.mayTake(a.objects.policy, h.header) }
		if a.hasWindow(n) && slices.ContainsFunc(a.heldBy(m).list, isDenied) {
			a.returnToGroup(m, anyPos, new(reassignBudget))
		}
	}
}

// waitingGroups lists the share groups whose messages wait for a member, because other ACL rules may let those move. Nodes
// may differ in the groups that it has besides.
type waitingGroups struct {
	policy *auth.Policy // under which they wait
	texts  map[string]struct{}
}

// update records whether a group has waiting messages. g is nil if it no longer exists.
func (w *waitingGroups) update(text string, g *group) {
	waits := func(m groupMember) bool { return !m.isOnline() && m.hasQueued() && !m.sess.isRefusedQueue() }
	if g == nil || !slices.ContainsFunc(g.memberList(), waits) {
		delete(w.texts, text)
		return
	}
	if w.texts == nil {
		w.texts = map[string]struct{}{}
	}
	w.texts[text] = struct{}{}
}

// scheduleIfOutdated adds the groups to pending if the policy has changed.
func (w *waitingGroups) scheduleIfOutdated(policy *auth.Policy, pending map[string]int64) {
	if w.policy == policy {
		return
	}
	w.policy = policy
	for text := range w.texts {
		pending[text] = 0
	}
}
