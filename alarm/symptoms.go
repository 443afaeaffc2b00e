package alarm

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/moment"
)

// The alarms in this file say that clients are harmed, or soon will be, whatever the cause.

const (
	acksSlow          = "acks_slow"
	clientsGone       = "clients_gone"
	consumerGone      = "consumer_gone"
	frequentElections = "frequent_elections"
	queueNearLimit    = "queue_near_limit"
)

// minSlowAckTime is how long acknowledgements must have been slow, so that a failover raises no alarm.
const minSlowAckTime = time.Minute

// checkAcks raises an alarm if publishers keep waiting for their acknowledgements. It names the nodes that are known to be
// slow, or else the leader, through which every message goes.
func checkAcks(add addFunc, o *api.Overview, nodes []NodeStatus) {
	var waiting, slow []string
	for i, n := range nodes {
		r := &o.Nodes[i]
		if n.SlowAcksFor >= minSlowAckTime {
			waiting = append(waiting, r.Node)
		}
		if r.SlowSync > 0 || r.Lagging || r.Excluded != "" {
			slow = append(slow, r.Node)
		}
	}
	if len(waiting) > 0 {
		if len(slow) == 0 {
			slow = []string{cmp.Or(o.Leader, waiting[0])}
		}
		add(api.AlarmWarning, acksSlow, "", "Publishers on %s keep waiting more than a second for acknowledgements: check the disk, the CPU and the network of %s, and whether a client publishes far more than usual (mqcluster top).",
			listOf(waiting), listOf(slow))
	}
}

// More than maxElections within electionWindow raise an alarm.
const (
	maxElections   = 4
	electionWindow = 15 * time.Minute
)

// Elections counts the recent elections in which the previous leader was neither stopped nor drained. The zero value is
// ready.
type Elections struct {
	leader string
	term   uint64
	times  []time.Time
}

// Poll notes the leader of an overview, and returns the count.
func (e *Elections) Poll(o *api.Overview) int {
	if o.Leader != "" && o.Term != e.term {
		if slices.ContainsFunc(o.Nodes, func(r api.NodeReport) bool {
			return r.Node == e.leader && r.Up && !r.Draining && time.Duration(r.Uptime)*time.Second > time.Minute
		}) {
			e.times = append(e.times, o.At)
		}
		e.leader, e.term = o.Leader, o.Term
	}
	e.times = slices.DeleteFunc(e.times, func(at time.Time) bool { return o.At.Sub(at) > electionWindow })
	return len(e.times)
}

func checkElections(add addFunc, nodes []NodeStatus) {
	most := 0
	for _, n := range nodes {
		most = max(most, n.Elections)
	}
	if most > maxElections {
		add(api.AlarmWarning, frequentElections, "", "There were %d elections in 15 minutes, and each delays all messages: check the disks and the CPU of the voters, and for packet loss between them.", most)
	}
}

// A client is a consumer, and not a device that gets a command now and then, if its queue has grown by minConsumerRate
// messages a minute while it was away. It is missed after maxConsumerAbsence.
const (
	minConsumerRate    = 10
	maxConsumerAbsence = 3 * time.Minute
)

// countGoneConsumers finds the consumers that were cut off and have not come back.
func (c *fleetCounter) countGoneConsumers(ctx context.Context) error {
	if messages, _, _ := c.store.Stored(); float64(messages) < minConsumerRate*maxConsumerAbsence.Minutes() {
		return nil
	}
	absent := map[string]LastHeard{}
	err := c.store.EachOfflineDevice(c.clusterTime, func(d fsm.Device) bool {
		if d.Persistent && d.WasCutOff() && c.now.Sub(moment.FromMillis(d.LastSeen())) >= maxConsumerAbsence && !c.isRetired(d.Client, d.User, c.now) {
			absent[d.Client] = LastHeard{d.Client, d.LastSeen(), d.User}
		}
		return ctx.Err() == nil
	})
	backlogs, backlogErr := c.store.Backlogs(slices.Sorted(maps.Keys(absent)))
	for _, b := range backlogs {
		if d := absent[b.Client]; float64(b.Messages) >= minConsumerRate*c.now.Sub(moment.FromMillis(d.At)).Minutes() {
			c.Consumers.add(d)
		}
	}
	return cmp.Or(err, backlogErr)
}

func goneConsumerAlarms(f Inputs, gone Overdue) []api.Alarm {
	if gone.Count == 0 {
		return nil
	}
	symptom := say("Messages pile up for %s, cut off for several minutes: %s.", plural(gone.Count, "client", "clients"), gone.examples(f.Policy))
	a := withRemedy(newAlarm(api.AlarmWarning, consumerGone, "", "", symptom),
		say("Restart the program, or end its session if it is no longer needed (mqcluster session end)."))
	a.Count, a.Devices = gone.Count, gone.names()
	return []api.Alarm{a}
}

// isNearLimit reports whether used is at least 80% of a limit.
func isNearLimit(used, limit uint64) bool { return limit > 0 && used >= limit-limit/5 }

// countFullQueues finds the sessions whose queues are near their limit.
func (c *fleetCounter) countFullQueues() error {
	limits := c.store.Limits()
	// A message counts once for each filter that matches it, so a queue can be some times larger than what is stored.
	const maxOverlap = 4
	if messages, bytes, _ := c.store.Stored(); !isNearLimit(maxOverlap*uint64(max(messages, 0)), limits.MaxMessages) &&
		!isNearLimit(maxOverlap*uint64(max(bytes, 0)), limits.MaxBytes) {
		return nil
	}
	var clients []string
	users := map[string]string{}
	for s := range c.store.SessionsWithPrefix("") {
		if !slices.Contains(c.silenced, s.Client) {
			clients, users[s.Client] = append(clients, s.Client), s.User
		}
	}
	backlogs, err := c.store.Backlogs(clients)
	for _, b := range backlogs {
		if !b.Unlimited && (isNearLimit(b.Messages, limits.MaxMessages) || isNearLimit(b.Bytes, limits.MaxBytes)) {
			c.FullQueues.add(LastHeard{Name: b.Client, User: users[b.Client]})
		}
	}
	return err
}

func fullQueueAlarms(f Inputs, full Overdue) []api.Alarm {
	if full.Count == 0 {
		return nil
	}
	symptom := say("The queue of %s has reached 80%% of its limit, at which the oldest messages are dropped: %s.",
		plural(full.Count, "client", "clients"), full.examples(f.Policy))
	a := withRemedy(newAlarm(api.AlarmWarning, queueNearLimit, "", "", symptom),
		say("Find out why they are offline or slow, end an unused session, or raise queue.max_messages and queue.max_bytes."))
	a.Count, a.Devices = full.Count, full.names()
	return []api.Alarm{a}
}
