package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// These rules judge a share group as a work queue, by docs/guides/worker-pools.md.

// qos2ReturnTime is how long the keys of an offline member wait for it to finish its QoS 2 messages.
const qos2ReturnTime = 15 * time.Second

// A message keeps its place in its key until it has failed this often, which includes a wait of firstRetryDelay.
const (
	failuresBeforePassing = 3
	firstRetryDelay       = 5 * time.Second
)

// job is one delivery of a group's message at QoS 1 or 2.
type job struct {
	*transcript.Event
	conn *conn
	// message is nil if the connection got only the PUBREL, and an earlier one the PUBLISH.
	message *message
	// acked is when the member sent PUBACK or PUBREC, and done when it sent PUBACK or PUBCOMP; forever if it did not.
	acked, done time.Duration
}

// keepsOrder reports whether the strategy of g gives each key to one member at a time.
func (g *shared) keepsOrder() bool { return g.strategy != "" && g.strategy != "spread" }

// keyOf returns what the strategy of g keeps m in order with.
func (g *shared) keyOf(m *message) string {
	switch g.strategy {
	case "topic":
		return m.first().Topic
	case "client":
		return m.first().Client
	}
	return ""
}

// window returns how many unacknowledged messages a group may give to a connection.
func (c *check) window(cn *conn) int {
	return min(int(cmp.Or(cn.asked.Quota, 65535)), c.options.MaxInflight)
}

// collectJobs finds the deliveries to the members of g that have no other subscription.
func (c *check) collectJobs(g *shared) {
	g.jobsOf = map[*conn][]*job{}
	for _, b := range g.members {
		s := b.session
		if b.sub != s.subs[0] || slices.ContainsFunc(s.subs, func(o *sub) bool { return o.filter != g.filter }) {
			continue
		}
		for _, cn := range s.conns {
			g.conns, g.jobsOf[cn] = append(g.conns, cn), c.jobsOf(cn)
			for _, j := range g.jobsOf[cn] {
				if j.message != nil {
					g.jobs = append(g.jobs, j)
				}
			}
		}
	}
	slices.SortFunc(g.jobs, func(a, b *job) int { return cmp.Compare(a.At, b.At) })
}

func (c *check) jobsOf(cn *conn) (all []*job) {
	byID := map[uint16]*job{}
	for _, e := range cn.events {
		j := byID[e.PacketID]
		switch {
		case e.Kind == transcript.Received && e.QoS > 0, e.Kind == transcript.Released && j == nil:
			j = &job{Event: e, conn: cn, message: c.messages[e.Message], acked: forever, done: forever}
			all, byID[e.PacketID] = append(all, j), j
		case e.Kind != transcript.ReceiveAcked || j == nil:
		case j.QoS == 2 && j.acked == forever:
			j.acked = e.At
		default:
			j.acked, j.done = min(j.acked, e.At), e.At
			delete(byID, e.PacketID)
		}
	}
	return all
}

// unsubscribed returns the subscription for whose removal a connection got an UNSUBACK. It returns nil if there is
// none, or if the connection joined g again.
func (cn *conn) unsubscribed(g *shared) (last *sub) {
	for _, b := range cn.session.subs {
		if b.filter == g.filter && b.asked < cn.endAt() {
			last = b
		}
	}
	if last == nil || last.until < cn.up.At || last.gone >= cn.endAt() {
		return nil
	}
	return last
}

// hasAllAtUnsuback reports whether a connection left g, and must have had all its messages by UNSUBACK. That holds
// for a member without other subscriptions.
func (g *shared) hasAllAtUnsuback(cn *conn) bool {
	_, judged := g.jobsOf[cn]
	return judged && cn.unsubscribed(g) != nil
}

// judgeLeaving judges the members that unsubscribed: their messages arrive before UNSUBACK, and if they finished
// them and disconnected, none is delivered again.
func (c *check) judgeLeaving(g *shared) {
	finished := map[*message]*job{}
	for _, cn := range g.conns {
		b, jobs := cn.unsubscribed(g), g.jobsOf[cn]
		if b == nil {
			continue
		}
		if late := slices.IndexFunc(jobs, func(j *job) bool { return j.At > b.gone && j.message != nil }); late >= 0 {
			c.violate(RuleLeaving, []transcript.Event{*jobs[late].Event}, "%s received %q after its UNSUBACK", cn.asked.Client, jobs[late].Message)
		}
		if cn.end == nil || cn.end.Kind != transcript.Disconnected || c.mayHaveLostNode(cn, b.until, cn.end.At+expirySlack) {
			continue
		}
		c.report.Stats.OrderlyLeaves++
		for _, j := range jobs {
			if j.message != nil && j.done != forever && j.message.once() {
				finished[j.message] = j
			}
		}
	}
	for _, j := range g.jobs {
		if first := finished[j.message]; first != nil && j.At > first.At && c.held(j.conn) > j.At {
			c.violate(RuleLeaving, []transcript.Event{*first.Event, *first.conn.end, *j.Event},
				"%s received %q, which %s finished before it left", j.Client, j.Message, first.Client)
		}
	}
}

// mayHaveLostNode reports whether the node of a connection was disturbed, stopped or reset within a time.
func (c *check) mayHaveLostNode(cn *conn, from, to time.Duration) bool {
	_, is := c.disturbed(cn.node(), from, to)
	return is || slices.ContainsFunc(slices.Concat(c.resets[cn.node()], c.drains[cn.node()], c.stops[cn.node()]),
		func(at time.Duration) bool { return cn.asked.At <= at && at <= to })
}

// judgeKeyOwners judges that a member gets no message of a key while another, which is connected, has not
// acknowledged one.
func (c *check) judgeKeyOwners(g *shared) {
	connected := map[*conn]time.Duration{}
	for _, cn := range g.conns {
		connected[cn] = c.held(cn)
	}
	open := map[string][]*job{}
	owner := map[string]*session{}
	for _, j := range g.jobs {
		if connected[j.conn] < j.At {
			continue // It may have been on its way since before the cluster ended that connection.
		}
		key := g.keyOf(j.message)
		open[key] = slices.DeleteFunc(open[key], func(o *job) bool { return min(o.acked, connected[o.conn]) < j.At })
		i := slices.IndexFunc(open[key], func(o *job) bool { return o.conn.session != j.conn.session })
		if i >= 0 && !c.returnedLate(j, j.At) && !c.returnedLate(open[key][i], j.At) {
			c.violate(RuleKeyOwner, []transcript.Event{*open[key][i].Event, *j.Event},
				"%s received %q while %s was working on %q of the same key", j.Client, j.Message, open[key][i].Client, open[key][i].Message)
		}
		if owner[key] != nil && owner[key] != j.conn.session {
			c.report.Stats.KeyMoves++
		}
		open[key], owner[key] = append(open[key], j), j.conn.session
	}
}

// returnedLate reports whether j is a QoS 2 message that its member got again after it may have been offline, by a
// time, for so long that its keys went to others.
func (c *check) returnedLate(j *job, by time.Duration) bool {
	conns := j.conn.session.conns
	for i := 1; j.QoS == 2 && j.Dup && i <= slices.Index(conns, j.conn); i++ {
		away := min(by, conns[i].up.At) - c.held(conns[i-1])
		if away+away/logHaste >= qos2ReturnTime && j.message.first().At < c.knownEnd(conns[i-1]) {
			return true
		}
	}
	return false
}

// precedes reports whether a must be before b in the log.
func (a *message) precedes(b *message) bool {
	x, y := a.first(), b.first()
	switch {
	case a.acked != nil && a.acked.At < y.At:
		return true
	case x.Transcript != y.Transcript || x.At >= y.At:
		return false
	}
	// After a failover, a publisher's order holds only for each topic and QoS.
	return x.Topic == y.Topic && x.QoS == y.QoS || len(a.sent) == 1 && x.Conn == y.Conn
}

// judgeKeyOrder judges that the messages of a key first reach the group in order, and that each connection gets
// them in order, also those that another had before.
func (c *check) judgeKeyOrder(g *shared) {
	earlier := map[string][]*job{}
	seen := map[*message]bool{}
	for _, j := range g.jobs {
		key, again := g.keyOf(j.message), seen[j.message]
		seen[j.message] = true
		if again && !j.message.once() {
			continue // It may be the publisher's repetition, which has a later place in the log.
		}
		i := slices.IndexFunc(earlier[key], func(o *job) bool {
			return (!again || o.conn == j.conn) && j.message.precedes(o.message) && !c.mayOvertake(o, j) &&
				!g.mayHaveFailed(j.message, o.At) && !c.mayBePassed(g, j.message, o.message)
		})
		if i >= 0 {
			c.violate(RuleKeyOrder, []transcript.Event{j.message.first(), *earlier[key][i].Event, *j.Event},
				"%s received %q after %s had received %q, which is later in the same key", j.Client, j.Message, earlier[key][i].Client, earlier[key][i].Message)
		}
		earlier[key] = append(earlier[key], j)
	}
}

// mayHaveFailed reports whether later messages of its key may pass m at a time, because members have failed on it. That
// takes three connections whose oldest unfinished job it was, or that had none while it may have been on its way.
func (g *shared) mayHaveFailed(m *message, at time.Duration) bool {
	attempts := 0
	for _, cn := range g.conns {
		jobs := g.jobsOf[cn]
		oldest := slices.IndexFunc(jobs, func(j *job) bool { return j.done == forever })
		if end := cn.endAt(); m.first().At < end && end < at && (oldest < 0 || jobs[oldest].message == m) {
			attempts++
		}
	}
	return attempts >= failuresBeforePassing && at-m.first().At >= firstRetryDelay-firstRetryDelay/logHaste
}

// mayOvertake reports whether a later message may reach another member before the QoS 2 message of j: its member
// returned late, or the message was still on its way when the cluster ended the session and gave it up.
func (c *check) mayOvertake(later, j *job) bool {
	s := j.conn.session
	return j.QoS == 2 && later.conn.session != s && (c.returnedLate(j, later.At) || s.over && s.last() == j.conn && c.held(j.conn) < later.At)
}

// judgeIdle judges that under the strategy spread no message waits while a member has nothing to do. So a member
// that hangs keeps only the messages that it has received, which judgeWindows limits.
func (c *check) judgeIdle(g *shared) {
	for _, cn := range g.conns {
		for _, b := range cn.session.subs {
			from, end := max(cn.up.At, b.since), min(c.held(cn), b.until)
			for _, j := range g.jobsOf[cn] {
				c.judgeIdleTime(g, cn, from, min(j.At, end))
				from = max(from, j.done)
			}
			c.judgeIdleTime(g, cn, from, end)
		}
	}
}

// judgeIdleTime judges a time in which cn was a member and held no message.
func (c *check) judgeIdleTime(g *shared, cn *conn, from, to time.Duration) {
	limit := c.options.MaxIdle
	if to-from < limit {
		return
	}
	seen := map[*message]bool{}
	for _, j := range g.jobs {
		m, again := j.message, seen[j.message]
		seen[m] = true
		if again || m.acked == nil || j.QoS == 2 && j.Dup {
			continue // A QoS 2 message that was sent before had to wait for its member.
		}
		if _, wasSetAside := g.isSetAside[m]; wasSetAside || !c.mayRead(cn.session, m) {
			continue
		}
		since := max(from, m.acked.At)
		if until := since + limit; until <= min(to, j.At) && c.overlap(since, until) == 0 && !c.hasMark(since-c.options.FaultGrace, until) {
			c.violate(RuleIdle, []transcript.Event{*m.acked, *j.Event}, "%q waited while %s had nothing to do, from %v on", m.id, cn.asked.Client, since)
			return
		}
	}
}

// hasMark reports whether anything that has no window of faults was done to the cluster within a time. The
// start of the nodes, before the first client, does not count.
func (c *check) hasMark(from, to time.Duration) bool {
	from = max(from, c.conns[0].asked.At)
	return slices.ContainsFunc(c.marks, func(at time.Duration) bool { return from <= at && at <= to })
}

// judgeWindows judges that no member holds more messages than limits.max_inflight. judgeQuota does the same for
// its Receive Maximum.
func (c *check) judgeWindows(g *shared) {
	for _, cn := range g.conns {
		var held []*job
		for _, j := range g.jobsOf[cn] {
			held = append(slices.DeleteFunc(held, func(o *job) bool { return o.done < j.At || o.message == nil }), j)
			if j.message != nil && len(held) > c.options.MaxInflight {
				c.violate(RuleQuota, []transcript.Event{*j.Event}, "%s holds %d messages, and the limit is %d", j.Client, len(held), c.options.MaxInflight)
				break
			}
		}
	}
}

// knownEnd returns the time by which the cluster must have noticed the end of a connection.
func (c *check) knownEnd(cn *conn) time.Duration {
	end := cn.endAt()
	if end == forever {
		return c.fence(cn)
	}
	for _, w := range c.windows {
		if (w.node == "" || w.node == cn.node()) && w.from <= end && end <= w.to {
			end = w.to
		}
	}
	return min(min(end, forever-expirySlack)+expirySlack, c.fence(cn))
}

// lossAllowance is how many QoS 2 messages may have been lost with a session, of those that were sent before a time.
type lossAllowance struct {
	before time.Duration
	count  int
}

// lossAllowances returns what may have been lost with the sessions of g that ended, oldest first. That is the QoS 2
// messages that were on their way to one, which fit into its window beside those that it had received.
func (c *check) lossAllowances(g *shared) (all []lossAllowance) {
	for _, b := range g.members {
		s, cn := b.session, b.session.last()
		if !s.over || b.sub.qos < 2 || cn.live(s.drained) || g.hasAllAtUnsuback(cn) {
			continue
		}
		a := lossAllowance{min(c.knownEnd(cn), b.sub.gone), c.window(cn)}
		for _, j := range g.jobsOf[cn] {
			if j.done == forever {
				a.count--
			}
		}
		all = append(all, a)
	}
	slices.SortFunc(all, func(a, b lossAllowance) int { return cmp.Compare(a.before, b.before) })
	return all
}

// excuseLoss takes a lost message from the oldest allowance that covers it, and reports whether there is one.
func excuseLoss(all []lossAllowance, m *message) bool {
	i := slices.IndexFunc(all, func(a lossAllowance) bool { return a.count > 0 && m.first().At < a.before })
	if i < 0 || m.first().QoS < 2 {
		return false
	}
	all[i].count--
	return true
}
