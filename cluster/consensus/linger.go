package consensus

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// lingerPolicy decides whether a batch lingers, waiting for more commands, before it is sent. A batch costs
// the cluster as much as many messages do, and devices that publish one at a time would need a batch each. It
// lingers only if another command is likely to arrive, and none of its own is urgent (DESIGN.md).
type lingerPolicy struct {
	delay time.Duration // the longest wait from one batch's apply to sending the next; 0 disables it
	busy  atomic.Bool   // see SetBusy

	cluster    clusterRate
	interval   time.Duration // moving average of the time between this node's commands
	lastExtra  time.Duration // the extraDelay of the last batch
	sentAt     time.Time     // when the last batch was sent
	remaining  time.Duration // the part of delay that was left after the last commit
	nextSendAt time.Time     // when the next lingering batch may be sent

	commitTime time.Duration // how long the last commit took
	repliesAt  time.Time     // when nearby clients will have answered the QoS 2 packets of a slow commit

	ownApplied int       // this node's commands in the current call of ApplyBatch
	othersAt   time.Time // when the last ApplyBatch without any of them ended

	claimInFlight bool      // the last batch that was sent has a claim, and no result yet
	lingeredAt    time.Time // when the last batch that had lingered was sent
	stormUntil    time.Time // see detectStorm

	idleShare     float64 // the share of recent commands whose clients had been idle
	longIdleShare float64 // the same, for clients that were idle busyFactor times as long
	lastClient    string  // the client that published last
	lastPublisher *publisher
	recent        [1024]publisher

	syncPubs syncPublishers
}

// publisher is what lingerPolicy remembers about a client that has published recently.
type publisher struct {
	hash   uint64
	at     time.Time
	streak int    // grows with each message that closely follows the client's previous one
	round  uint64 // the round of syncPublishers in which its next message is expected
	// contested means that another client has just used the slot, so this one may publish often without that showing.
	contested bool
}

const (
	// idleDelays is how many linger delays without a publish make a client idle. One that waits for each
	// acknowledgement publishes again sooner.
	idleDelays = 2
	// minSyncStreak is the streak from which a client counts as one that waits for each acknowledgement. A
	// gateway's messages follow each other closely by chance, but not that many in a row.
	minSyncStreak = 16
	// lingerCommands is the batch size that ends the wait, because more would save little.
	lingerCommands = 24
	// busyFactor multiplies the linger delay and lingerCommands on a busy machine.
	busyFactor = 3
	// quietAfter is how long a client must have been silent for its message to wait longer than the linger
	// delay. Such a client is not part of a control loop or a dialogue.
	quietAfter = time.Second
	// worthwhileCommands is how many commands of the whole cluster make a commit worth its cost. Quiet clients
	// wait until that many are likely, and clients that connect wait if the linger delay brings that many.
	// Below that rate, detectStorm decides for them.
	worthwhileCommands = 7
	// stormDelays is for how many linger delays a storm lasts after its last sign.
	stormDelays = 32
)

// clusterRate estimates the time between the commands of all nodes from the calls of ApplyBatch. All nodes see
// the same commands at about the same time, so they reach the same estimate.
type clusterRate struct {
	appliedAt         time.Time
	seconds, commands float64 // moving averages for one call
}

// record counts a call of ApplyBatch. A pause counts as maxPause at most, so that a new load shows soon.
func (r *clusterRate) record(commands int, now time.Time, maxPause time.Duration) {
	r.seconds += (min(now.Sub(r.appliedAt), maxPause).Seconds() - r.seconds) / 32
	r.commands = max(r.commands+(float64(commands)-r.commands)/32, 0.01)
	r.appliedAt = now
}

func (r *clusterRate) interval() time.Duration {
	return time.Duration(r.seconds / r.commands * float64(time.Second))
}

func newLingerPolicy(delay time.Duration) *lingerPolicy {
	g := &lingerPolicy{delay: delay}
	g.interval, g.cluster = g.maxPause(), clusterRate{seconds: g.maxPause().Seconds(), commands: 1}
	return g
}

// maxPause limits the time between two commands in the moving averages. It is too long for any lingering.
func (g *lingerPolicy) maxPause() time.Duration { return 5 * busyFactor * g.delay }

// SetBusy sets whether the machine has little idle CPU. Batches then linger longer: fewer batches leave CPU
// for the machine's other work, for which messages would have to wait anyway.
func (c *Consensus) SetBusy(busy bool) { c.proposer.linger.busy.Store(busy) }

// maxDelay returns the longest time that a batch may linger now. Unlike the other methods, it may be called
// without the proposer's lock.
func (g *lingerPolicy) maxDelay() time.Duration {
	if g.busy.Load() {
		return busyFactor * g.delay
	}
	return g.delay
}

// limits returns how long this node's batches linger, and up to how many commands. A busy machine raises
// both, unless its clients publish so often that they may be waiting for the longer delay itself.
func (g *lingerPolicy) limits() (delay time.Duration, commands int) {
	if g.busy.Load() && g.longIdleShare > 0.5 {
		return busyFactor * g.delay, busyFactor * lingerCommands
	}
	return g.delay, lingerCommands
}

// extraDelay returns how much longer than usual b lingers: in a storm while further clients keep connecting, and
// for quiet clients while the cluster has too few commands to fill a commit. The total is never longer than on a
// busy machine.
func (g *lingerPolicy) extraDelay(b *batch) (extra time.Duration) {
	delay, _ := g.limits()
	switch {
	case g.waitsForStorm(b):
		extra = busyFactor * g.delay
	case b.frequent:
	case b.isOfStorm():
		extra = b.lastConnectAt.Add(g.delay).Sub(g.nextSendAt)
	case b.connects == 0:
		extra = worthwhileCommands*g.cluster.interval() - delay
	}
	return max(min(extra, busyFactor*g.delay-delay), 0)
}

// isOfStorm reports whether b consists mostly of commands of clients that connect or disconnect.
func (b *batch) isOfStorm() bool { return b.connects > 1 && 2*b.connects > len(b.dones) }

// detectStorm examines a claim that is being added to b. It looks for clients that connect independently of each
// other, as a fleet does whose TLS handshakes keep its rate low. The sign is a claim that arrives while another one
// waits, and too long after the last commit to be a reaction to that. A program that connects its next client when
// the last one is accepted shows no such sign, and waiting would only slow it down.
func (g *lingerPolicy) detectStorm(b *batch, now time.Time) {
	// Another node may have applied a lingered entry, and answered its clients, before this one has.
	isReaction := now.Sub(g.cluster.appliedAt) < g.delay/2 || now.Sub(g.lingeredAt) < g.delay
	if (b.hasClaim || g.claimInFlight) && !isReaction && g.cluster.interval() < g.delay {
		g.stormUntil = now.Add(stormDelays * g.delay)
	}
}

// waitsForStorm reports whether b lingers as long as possible because of detectStorm. A message ends that wait.
func (g *lingerPolicy) waitsForStorm(b *batch) bool {
	return !b.hasMessage && b.createdAt.Before(g.stormUntil)
}

// recordCommand classifies a command that was added to b: it marks b as urgent if a client is waiting for the
// result, and updates the statistics about publishers.
func (g *lingerPolicy) recordCommand(b *batch, item *logpb.Item) {
	idle, longIdle := 0.0, 0.0
	switch kind := item.Kind.(type) {
	case *logpb.Item_Progress:
		// No client waits for it, but a member of a share group gets no more messages while its window seems full.
		if slices.ContainsFunc(kind.Progress.GetSessions(), (*logpb.SessionProgress).GetBusy) {
			b.urgent, b.qos2 = true, true
		}
		return
	case *logpb.Item_Claim, *logpb.Item_Release, *logpb.Item_Subscribe: // once per connection
		b.connects, b.lastConnectAt = b.connects+1, time.Now()
		// A program that connects one client after another would wait each time, and so fall below these rates.
		if worthwhileCommands*g.cluster.interval() < g.delay && busyFactor*g.interval < g.delay {
			idle = 1
		} else if item.GetClaim() != nil {
			g.detectStorm(b, b.lastConnectAt)
		}
		b.hasClaim, b.hasMessage = b.hasClaim || item.GetClaim() != nil, b.hasMessage || item.GetRelease().GetWill()
	case *logpb.Item_Outbound:
		if !slices.ContainsFunc(kind.Outbound.GetMarks(), blocksDelivery) {
			return
		}
		b.urgent, b.qos2 = true, true
	case *logpb.Item_Rel:
		b.urgent, b.qos2 = true, true
	case *logpb.Item_Publish:
		b.hasMessage, b.qos2 = true, b.qos2 || kind.Publish.GetQos() == 2
		p := g.findPublisher(kind.Publish.GetClient(), b.createdAt)
		silent := b.createdAt.Sub(p.at)
		b.frequent = b.frequent || silent < quietAfter || p.contested
		if silent < idleDelays*g.delay {
			p.streak = min(p.streak+1, 2*minSyncStreak)
		} else {
			p.streak, idle = p.streak/2, 1
		}
		if silent >= idleDelays*busyFactor*g.delay {
			longIdle = 1
		}
		g.syncPubs.recordPublish(p)
		if p.streak >= minSyncStreak && !p.at.Equal(b.createdAt) && len(b.dones) < lingerCommands {
			b.syncPubs = append(b.syncPubs, p)
		}
		p.at, b.urgent = b.createdAt, b.urgent || p.streak >= minSyncStreak
	default: // a client or an operator waits for it
		b.urgent = true
	}
	g.idleShare = max(g.idleShare+(idle-g.idleShare)/16, 0.01) // subnormal numbers are slow
	g.longIdleShare = max(g.longIdleShare+(longIdle-g.longIdleShare)/16, 0.01)
}

// blocksDelivery reports whether a packet to a subscriber waits for the commit of the outbound QoS 2 state m.
func blocksDelivery(m *logpb.Out) bool { return session.OutState(m.GetState()) != session.OutDone }

// findPublisher returns a client's slot in the hash table of recent publishers. It evicts another client from
// the slot, unless that one is in a streak; the two then share it.
func (g *lingerPolicy) findPublisher(client string, now time.Time) *publisher {
	if client == g.lastClient && g.lastPublisher != nil {
		return g.lastPublisher
	}
	hash := xxhash.Sum64String(client)
	p := &g.recent[hash%uint64(len(g.recent))]
	if p.hash != hash && (p.streak == 0 || now.Sub(p.at) >= idleDelays*g.delay) {
		*p = publisher{hash: hash, contested: now.Sub(p.at) < quietAfter/10}
	}
	g.lastClient, g.lastPublisher = client, p
	return p
}

// shouldLinger reports whether b waits for more commands, of this node or of others. A node that has few of the
// cluster's commands saves too little by waiting.
func (g *lingerPolicy) shouldLinger(b *batch) bool {
	wait := g.delay + g.extraDelay(b)
	expectsMore := g.cluster.interval() < wait && g.interval < 4*wait && g.idleShare > 0.5
	return !b.urgent && !b.isFull() && (expectsMore || g.waitsForStorm(b))
}

// lingerUntil returns until when b waits for more commands, or the zero time if it does not wait.
func (g *lingerPolicy) lingerUntil(b *batch) time.Time {
	_, enough := g.limits()
	if b.isOfStorm() {
		enough = busyFactor * lingerCommands
	}
	switch {
	case len(b.dones) >= enough || b.isFull():
	case g.shouldLinger(b):
		return g.nextSendAt.Add(g.extraDelay(b))
	case g.syncPubs.shouldWait() && len(b.dones) < lingerCommands:
		return g.syncPubs.deadline
	default: // this includes a batch without a QoS 2 step, or the next steps would queue behind it
		return g.repliesAt
	}
	return time.Time{}
}

// qos2SendAt returns when a batch with a QoS 2 step stops waiting for the batches in flight. An exchange has
// several commits in a row, and would otherwise wait for an unrelated commit before each. Fast commits are
// over by that time, and with slow ones there are no more batches per second than lingering allows.
func (g *lingerPolicy) qos2SendAt() time.Time {
	if to := g.sentAt.Add(g.delay); to.After(g.repliesAt) {
		return to
	}
	return g.repliesAt
}

// shouldGroupQoS2 reports whether b, which has not lingered, joins the leader's group commit because it has a
// QoS 2 step. The commit of a QoS 2 message makes the nodes of its publisher and subscribers send their next
// steps at the same moment. Raft has one append in flight, so a step that just misses it loses a round trip.
// The wait is at most a quarter of a commit.
func (g *lingerPolicy) shouldGroupQoS2(b *batch) bool {
	return b.qos2 && g.delay > 0 && g.commitTime > g.maxDelay() && len(b.dones) < lingerCommands && !b.isFull()
}

// recordSend records when b is first sent, and updates the average time between commands.
func (g *lingerPolicy) recordSend(b *batch, now time.Time) {
	interval := min(now.Sub(g.sentAt)/time.Duration(len(b.dones)), g.maxPause())
	g.interval += (interval - g.interval) / 16
	g.sentAt, b.sentAt, g.lastExtra = now, now, g.extraDelay(b)
	if g.claimInFlight = b.hasClaim; b.grouped {
		g.lingeredAt = now
	}
}

// recordCommit records how long b took to commit. Its commands are about to be acknowledged.
func (g *lingerPolicy) recordCommit(b *batch, now time.Time) {
	g.claimInFlight = false
	if g.commitTime = now.Sub(b.sentAt); g.shouldGroupQoS2(b) {
		g.repliesAt = now.Add(g.delay / 8)
	}
	g.syncPubs.startRound(b, min(now.Sub(g.sentAt), g.delay), now)
}

// recordApplied sets when the next batch may be sent, now that the last one is applied. Commands have already
// accumulated during a slow commit, so two thirds of its time are deducted from the delay. If all of it were,
// a node that was early, and waited for the group commit, would stay early.
func (g *lingerPolicy) recordApplied(commands int, now time.Time) {
	delay, _ := g.limits()
	g.remaining = delay - now.Sub(g.sentAt)*2/3
	g.nextSendAt = now.Add(g.remaining)
	g.ownApplied += commands
}

// alignWithPeers is called after each ApplyBatch with its number of commands, and restarts the linger delay
// from another node's entry. All nodes apply an entry at about the same time, so those that count from the
// same one send together. A batch that is already queued is never held longer.
func (g *lingerPolicy) alignWithPeers(commands int, queued bool, now time.Time) {
	g.cluster.record(commands, now, g.maxPause())
	switch delay, _ := g.limits(); {
	case g.ownApplied == 0:
		if g.othersAt = now; !queued {
			g.nextSendAt = now.Add(g.remaining)
		}
	case g.ownApplied >= commands && now.Sub(g.othersAt) < delay+g.lastExtra: // this node's batch was committed alone
		g.nextSendAt = g.othersAt.Add(g.remaining)
	}
	g.ownApplied = 0
}

// aligningFSM notifies the proposer after each ApplyBatch, once the results are delivered. That aligns the
// linger delays of the nodes, so that they send their batches together.
type aligningFSM struct {
	raft.BatchingFSM
	p *proposer
}

// wrapFSM wraps fsm in an aligningFSM, unless it is not a raft.BatchingFSM.
func (p *proposer) wrapFSM(fsm raft.FSM) raft.FSM {
	if batches, ok := fsm.(raft.BatchingFSM); ok {
		return aligningFSM{batches, p}
	}
	return fsm
}

// ApplyBatch implements raft.BatchingFSM. It then aligns the linger delay, and may wake the sender.
func (s aligningFSM) ApplyBatch(logs []*raft.Log) []any {
	p, before := s.p, s.p.c.deps.State.Commands()
	out := s.BatchingFSM.ApplyBatch(logs)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.linger.alignWithPeers(int(p.c.deps.State.Commands()-before), len(p.queue) > 0, time.Now())
	if p.shouldSend() {
		p.wakeSender()
	}
	return out
}
