package broker

import (
	"errors"
	"slices"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// handleDisconnect records the will and session expiry that a client's DISCONNECT asks for, and returns
// errDone.
func (c *client) handleDisconnect(p *packets.Packet) error {
	rel := &logpb.Release{}
	c.in.release = rel
	if p.Properties.SessionExpiryIntervalFlag {
		e := min(p.Properties.SessionExpiryInterval, c.cfg.MaxSessionExpiry)
		if c.expiry == 0 && e != 0 {
			// [MQTT-3.14.2-2], section 3.14.2.2.2
			return &codec.Error{Reason: codec.ReasonProtocolError, Text: "DISCONNECT sets a session expiry interval, but CONNECT did not set one"}
		}
		rel.Expiry = &e
	}
	c.in.gotDisconnect = true
	if c.version == 5 {
		c.in.code = p.ReasonCode
	}
	rel.Will = c.version == 5 && p.ReasonCode != codec.ReasonSuccess
	return errDone
}

// closeInfo describes why a connection ends, and what happens to its will.
type closeInfo struct {
	// reason is the MQTT 5 reason code for DISCONNECT.
	reason byte
	// lost means that the connection no longer owns its session, so it proposes no disconnect record.
	lost bool
	// tooSlow means that the node has no room for the messages that wait for the client.
	tooSlow bool
	// will requests the will, and grace delays it and the session expiry by that many seconds.
	will  bool
	grace uint32
	// cause and detail go into the device's timeline. text is sent to the client, and is the default detail.
	cause        fsm.DisconnectReason
	text, detail string
}

// connectionLost returns the closeInfo for a connection whose read or write failed with err.
func (b *Broker) connectionLost(err error) closeInfo {
	s := closeInfo{will: true}
	s.cause, s.detail = classifyNetError(err)
	switch { // In these cases, a load balancer may have closed it just before this node would have.
	case b.leaving.Load():
		s.grace, s.detail = b.Config().DrainGrace, "its node was being drained"
	case b.deps.IsLate() && !b.deps.Log.Leased():
		s.grace, s.detail = b.Config().DrainGrace, "its node was much slower than the others"
	}
	return s
}

// disconnect starts to close the connection: the writer sends DISCONNECT to an MQTT 5 client and closes the
// socket. It does not block. The first call wins, also over a failed write, but s.lost is always recorded.
func (c *client) disconnect(s closeInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disconnectLocked(s)
}

func (c *client) disconnectLocked(s closeInfo) {
	if s.lost {
		c.out.sessionLost = true
	}
	if c.out.writeFailed {
		c.out.writeFailed, c.out.end = false, s
	}
	if c.out.closing || c.out.closed {
		return
	}
	c.out.closing = true
	c.out.end = s
	if s.tooSlow {
		c.out.countQueued(func(m *outMessage) {
			c.countDrop(dropQueueFull, m.m, 0)
			c.addToReport(&c.droppedFull, 1)
		})
	}
	c.out.discardQueued()
	if c.out.open && c.version == 5 { // until then, the reader may be setting version
		c.out.control = appendDisconnect(c.out.control, c, s)
	}
	c.closeDeadline.Store(c.b.tick.Load() + int64(closeTimeout))
	c.requestSweep()
	c.cond.Broadcast()
	c.wakeWriterToClose()
}

// disconnectAfterReadError ends a connection for which something could not be read from disk.
func (c *client) disconnectAfterReadError(what string, err error) {
	c.b.log.Error("failed to read "+what+"; disconnecting the client", "client", c.id, "err", err)
	c.disconnect(closeInfo{reason: codec.ReasonUnspecifiedError, will: true, cause: fsm.ReasonServerError, detail: what + " could not be read"})
}

// releaseAndDisconnect is like disconnect, but holds DISCONNECT back until the disconnect record is applied.
// Otherwise the client could reach another node first, where its claim would be a takeover and publish the
// will. It may block while the node's proposal queue is full.
func (c *client) releaseAndDisconnect(s closeInfo) {
	c.mu.Lock()
	o := &c.out
	if o.closing || o.closed || !o.open {
		c.mu.Unlock()
		c.disconnect(s)
		return
	}
	// After a takeover the client has reconnected already, so DISCONNECT need not wait.
	o.closing, o.awaitsRelease, o.released, o.end = true, s.reason != codec.ReasonSessionTakenOver, true, s
	o.discardQueued()
	if c.version == 5 {
		o.control = appendDisconnect(o.control, c, s)
	}
	rel := &logpb.Release{Will: s.will, Grace: s.grace}
	c.addSessionProgress(rel)
	c.addDisconnectReason(rel, s)
	markIfUnconfirmed(c, rel)
	c.closeDeadline.Store(c.b.tick.Load() + int64(closeTimeout))
	c.requestSweep()
	c.cond.Broadcast()
	c.wakeWriterToClose()
	c.mu.Unlock()
	c.submitQoS2States()
	if s.grace == 0 { // a drain need not wait for each client, because their wills are delayed
		c.flushMesh()
	}
	c.b.releaseSession(c, rel, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		o.awaitsRelease = false
		c.cond.Broadcast()
		c.wakeWriterToClose()
	})
}

// addSessionProgress fills a disconnect record with the session's identity, cursor, in-flight messages and
// receipts, from which the next connection resumes. The caller holds mu.
func (c *client) addSessionProgress(rel *logpb.Release) {
	o := &c.out
	rel.Client, rel.Epoch = c.id, c.epoch
	rel.Cursor, rel.Inflight = uint64(o.currentCursor()), o.inflightRecords()
	rel.Replayed, rel.Playbacks, o.progressed = o.retained.takeProgress(true), o.replays.takeCursors(true), false
	rel.Receipts = o.receipts.finalReport(&o.inflight, c.user)
	if o.member != nil {
		oldest, newest := o.inflight.unfinishedJobs()
		rel.Unsent, rel.UnfinishedJob, rel.LastJob = o.member.unsent, uint64(oldest), uint64(o.member.finished)
		rel.NewestJob = uint64(newest)
	}
	if rel.Grace > 0 {
		rel.Applied = c.b.appliedIndex.Load()
	}
	if c.inProcess != nil {
		// Expired messages beyond the cursor are left to the next connection, or they would count as
		// delivered.
		rel.Expired = c.expiredUpTo(o.currentCursor())
		rel.Inflight = slices.DeleteFunc(rel.Inflight, func(f *logpb.Inflight) bool { return slices.Contains(c.inProcess.expired, f.Pos) })
	}
}

// recordViolation counts and logs a protocol violation, and reports the client's address to Deps.OnViolation.
func (c *client) recordViolation(reason byte, text string) {
	switch reason {
	case codec.ReasonPacketTooLarge:
		c.b.m.refusals[refusedProtocol].Inc()
		c.recordRefusal(refusedSize, "err", text)
	case codec.ReasonReceiveMaximumExceeded: // already logged as refusedInflight
		c.b.m.refusals[refusedProtocol].Inc()
	default:
		r := problems.Report{Reason: refusedProtocol, User: c.user, Detail: []any{"err", text}}
		if text == aliasNotSet || text == aliasOutOfRange {
			r.Cause = problems.TopicAlias
		}
		c.reportRefusal(r)
	}
	if c.b.deps.OnViolation != nil && c.inProcess == nil {
		c.b.deps.OnViolation(c.info.Remote)
	}
}

// disconnectForViolation records a protocol violation and disconnects the client, with its will.
func (c *client) disconnectForViolation(reason byte, text string) {
	c.b.m.protocolErrors.Inc()
	c.recordViolation(reason, text)
	c.disconnect(closeInfo{reason: reason, text: text, will: true, cause: classifyViolation(reason)})
}

// handlePacketError disconnects the client with a reason code if err is a protocol violation.
func (c *client) handlePacketError(err error) {
	if e, ok := errors.AsType[*codec.Error](err); ok {
		c.b.log.Debug("a client violated the protocol", "client", c.id, "err", err)
		c.disconnectForViolation(e.Reason, e.Text)
	}
}

// endSession runs when reading has ended. It removes the client's subscriptions, proposes its disconnect
// record unless that is done or the session is lost, and closes the socket. The stored session may live on.
func (c *client) endSession() {
	if !c.in.connected {
		c.closeAndWait()
		return
	}
	b := c.b
	rel := c.in.release
	if rel == nil {
		rel = &logpb.Release{}
	}
	c.mu.Lock()
	o := &c.out
	end := o.end
	if !o.closing {
		end = b.connectionLost(c.in.err)
	}
	switch {
	case !c.in.gotDisconnect:
		rel.Will, rel.Grace = end.will, end.grace
	case !o.sessionLost && !o.released:
		end = c.in.clientCloseInfo()
	}
	// From here on the writer sends nothing but a queued DISCONNECT.
	if !o.closing {
		o.closing = true
		o.discardQueued()
	}
	lost, takenOver := o.sessionLost, o.end.reason == codec.ReasonSessionTakenOver
	due := !o.released && !lost
	withdraws := o.released && end.grace > 0 && c.in.gotDisconnect && !rel.Will
	if due {
		c.addSessionProgress(rel)
		c.addDisconnectReason(rel, end)
	}
	if due && !c.in.gotDisconnect {
		markIfUnconfirmed(c, rel)
	}
	c.cond.Broadcast()
	c.mu.Unlock()
	if due {
		b.trackDisconnect(c)
	}
	b.detachClient(c)
	b.n.connected.Add(-1)
	if takenOver {
		c.reportIfActive(c.flow.quietTime(c.b.tick.Load()))
	}
	b.recordClientEvent(ClientEvent{Client: c.id, User: c.user, Remote: c.info.Remote, Reason: c.describeDisconnect(lost)})
	defer c.logDisconnect(end) // after the disconnect record, because the server log may block
	switch {
	case due:
		// The last QoS 2 states must precede the disconnect record in the Raft log.
		c.submitQoS2States()
		c.flushMesh()
		b.releaseSession(c, rel, nil)
	case withdraws: // The client's DISCONNECT has crossed that of a drain. A will that it asks for stays delayed.
		withdrawal := &logpb.Release{Client: c.id, Epoch: c.epoch, WithdrawWill: true}
		b.deps.Log.Submit(&logpb.Item{Kind: &logpb.Item_Release{Release: withdrawal}}, func(fsm.Result) {})
	case lost:
		b.finishDisconnect(connKey{c.id, c.epoch})
		c.submitLateReceipts()
	}
	c.closeAndWait()
}

// closeAndWait closes the socket, waits for the connection's goroutines and frees its buffers.
func (c *client) closeAndWait() {
	c.mu.Lock()
	o := &c.out
	if !o.closing {
		o.closing = true
	}
	c.closeDeadline.CompareAndSwap(0, c.b.tick.Load()+int64(closeTimeout))
	c.requestSweep()
	// No writer may start once wg.Wait has begun. So a DISCONNECT that waits for the disconnect record is awaited here, until
	// closeDeadline, or else given up.
	for o.awaitsRelease && !o.aborted && !c.in.peerClosed {
		c.cond.Wait()
	}
	o.hungUp = o.hungUp || o.awaitsRelease || c.in.peerClosed && !o.writing
	c.cond.Broadcast()
	c.wakeWriterToClose()
	c.mu.Unlock()
	if c.in.peerClosed {
		c.sock.closeRaw()
	}
	c.wg.Wait()
	o.retained.pinned.release() // closing is set, so nothing changes the field
	c.in.releasePooled(c.b)     // or the sweeper's interruptRead would end the lingering early
	c.sock.linger(c.b.lingerLimiter)
	c.mu.Lock()
	o.closed = true
	o.receipts.close()
	o.discardQueued()
	if lost := o.lostAtClose(); lost > 0 {
		// They stay out of the node's total of drops, which shows trouble, because any ordinary disconnect can leave some.
		c.b.m.dropsBy[dropDisconnected].Add(float64(lost))
	}
	o.reads.endWrite()
	c.updateBacklog()
	c.mu.Unlock()
	c.releaseLargeBudget()
	c.in.buf = nil
}

// appendDisconnect encodes the server's DISCONNECT packet, which exists only in MQTT 5, and appends it to
// dst.
func appendDisconnect(dst []byte, c *client, s closeInfo) []byte {
	p := &packets.Packet{
		FixedHeader: packets.FixedHeader{Type: packets.Disconnect}, ProtocolVersion: 5, ReasonCode: s.reason,
	}
	p.Mods.MaxSize = uint32(c.maxPacketOut)
	p.Properties.ReasonString = s.text
	if s.reason == codec.ReasonUseAnotherServer || s.reason == codec.ReasonServerMoved {
		p.Properties.ServerReference = c.b.Config().ServerReference
	}
	out, err := codec.AppendPacket(dst, p)
	if err != nil {
		return dst
	}
	return out
}
