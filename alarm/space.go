package alarm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

// The space for queues is short if 80% of it is used, or if it has grown in each of three consecutive periods fast enough
// to be full within spaceHorizon. A burst or a restart touches at most two short periods. The long ones catch devices that
// report in batches. It is no longer short below 75%, once it would last for twice spaceHorizon at the growth of the last
// period of each length. Once half is used, three urgent periods are enough if it would be full before three short ones end.
const (
	spaceHorizon            = 24 * time.Hour
	shortPeriod, longPeriod = 5 * time.Minute, time.Hour
	urgentPeriod            = time.Minute
	spaceSampleInterval     = time.Minute
	// maxRememberedQueues is how many queues of a sample are kept, to find the one that grows.
	maxRememberedQueues = 32
)

// QueueSpace is a limit on many queues together: the cluster's in bytes or in messages, or the quota of a tenant.
type QueueSpace struct {
	Tenant     string `json:"tenant,omitempty"`
	InMessages bool   `json:"in_messages,omitempty"`
	// Protected selects the part for the connectors and share groups of the tenant, or of the park.
	Protected bool `json:"protected,omitempty"`
}

func (s QueueSpace) contains(id fsm.QueueID) bool {
	if s.Protected {
		return id.Tenant == s.Tenant && (id.Connector != "" || id.Group != "")
	}
	return s.Tenant == "" || id.Tenant == s.Tenant
}

// SpaceShortage is a QueueSpace that is running out.
type SpaceShortage struct {
	Space QueueSpace `json:"space"`
	Used  uint64     `json:"used"`
	Limit uint64     `json:"limit"`
	// Growth is in bytes or messages per second.
	Growth float64 `json:"growth"`
	// Queue has grown the most if the space is filling up, and is otherwise the largest. It is nil if none was found.
	Queue *fsm.LargeQueue `json:"queue,omitempty"`
	// Shared is set if other queues in the space hold most of the messages of Queue too.
	Shared *SharedBacklog `json:"shared,omitempty"`
	// Undecided is set while a new leader cannot tell yet whether the recorded alarm has ended.
	Undecided bool `json:"undecided,omitempty"`
}

// isFullWithin reports whether the space is used up within d at a growth per second.
func (s *SpaceShortage) isFullWithin(d time.Duration, growth float64) bool {
	return growth > 0 && growth*d.Seconds() >= float64(s.Limit-min(s.Used, s.Limit))
}

// SpaceState is the part of fsm.Store that a SpaceWatch reads.
type SpaceState interface {
	Alarms() fsm.Alarms
	LargestQueues(inMessages bool) ([]fsm.LargeQueue, error)
	Limits() fsm.Limits
	ProtectedRooms() []fsm.ProtectedRoom
	Stored() (messages, bytes int64, ok bool)
	Tenants() fsm.Tenants
}

// SpaceWatch follows on the leader how fast the queues use up their space. The zero value is ready. It reads only counters,
// and measures queues once a minute while some space is nearly short. While one is short, every Poll measures them, because
// the alarm names a queue beside the command that deletes it.
type SpaceWatch struct {
	sampledAt time.Time
	histories map[QueueSpace]spaceHistory
	largest   map[bool][]fsm.LargeQueue // of the current Poll, by QueueSpace.InMessages
}

// Poll returns the spaces that are short. It may block on the disk.
func (w *SpaceWatch) Poll(store SpaceState, now time.Time) (all []SpaceShortage, err error) {
	if w.sampledAt.IsZero() { // A new leader has not measured the tenants' queues yet, so its first sample waits too.
		w.sampledAt, w.largest = now, map[bool][]fsm.LargeQueue{}
	}
	isDue := now.Sub(w.sampledAt) >= spaceSampleInterval
	if isDue {
		w.sampledAt = now
	}
	clear(w.largest)
	histories, active := map[QueueSpace]spaceHistory{}, store.Alarms().Active()
	for _, s := range queueSpaces(store) {
		h := w.histories[s.Space]
		if isDue && !s.Undecided {
			h = append(h[h.indexAt(now.Add(-3*longPeriod)):], spaceSample{at: now, used: s.Used})
		}
		if len(h) > 0 && !s.Undecided {
			last := &h[len(h)-1]
			last.used, last.peak = min(last.used, s.Used), max(last.peak, s.Used)
		}
		histories[s.Space] = h
		isActive := active[recordKey(new(s.Space.alarm(api.AlarmWarning, phrase{})))] != nil
		isShort, isNear := s.judge(h, isActive)
		if isNear && (isShort || isDue) && err == nil {
			var queues []fsm.LargeQueue
			queues, err = w.queuesIn(s.Space, store)
			if len(h) > 0 {
				h[len(h)-1].sizes = sizesOf(queues)
			}
			if s.Queue = h.findCulprit(queues, s.isFullWithin(2*spaceHorizon, s.Growth)); s.Queue != nil && isShort {
				s.Shared = findSharedBacklog(s.Queue, s.Space)
			}
		}
		if isShort {
			all = append(all, s)
		}
	}
	w.histories = histories
	return all, err
}

// queueSpaces lists the spaces that have a limit, with their use. Those that are still being counted are Undecided.
func queueSpaces(store SpaceState) []SpaceShortage {
	limits := store.Limits()
	messages, bytes, known := store.Stored()
	all := []SpaceShortage{
		{Used: uint64(max(bytes, 0)), Limit: limits.TotalBytes, Undecided: !known},
		{Space: QueueSpace{InMessages: true}, Used: uint64(max(messages, 0)), Limit: limits.TotalMessages, Undecided: !known},
	}
	for _, t := range store.Tenants().List() {
		if !t.Suspended && !t.Removing {
			all = append(all, SpaceShortage{Space: QueueSpace{Tenant: t.Name}, Used: uint64(t.Used().QueueBytes), Limit: uint64(t.Quotas.GetQueueBytes())})
		}
	}
	for _, r := range store.ProtectedRooms() {
		all = append(all, SpaceShortage{Space: QueueSpace{Tenant: r.Tenant, InMessages: r.InMessages, Protected: true}, Used: r.Used, Limit: r.Limit})
	}
	return slices.DeleteFunc(all, func(s SpaceShortage) bool { return s.Limit == 0 })
}

// judge applies the rule, and sets s.Growth and s.Undecided. isNear is true while an active alarm would continue.
func (s *SpaceShortage) judge(h spaceHistory, isActive bool) (isShort, isNear bool) {
	if s.Undecided {
		return isActive, false
	}
	for _, period := range []time.Duration{urgentPeriod, shortPeriod, longPeriod} {
		if h.hasFallen(period, s.Used) || period == urgentPeriod && s.Used < s.Limit/2 {
			continue
		}
		rates := []float64{h.growth(period, 0), h.growth(period, 1), h.growth(period, 2)}
		horizon := 3 * shortPeriod
		if period != urgentPeriod {
			horizon, s.Growth = spaceHorizon, max(s.Growth, rates[0])
		}
		if slices.Sort(rates); h.span() >= 3*period && s.isFullWithin(horizon, rates[0]) {
			s.Growth = rates[1] // One period may have had a burst, or the beginning of the growth.
			return true, true
		}
	}
	isNear = s.Used >= s.Limit-s.Limit/4 || s.isFullWithin(2*spaceHorizon, s.Growth)
	s.Undecided = isActive && !isNear && h.span() < shortPeriod
	return isNearLimit(s.Used, s.Limit) || isActive && isNear || s.Undecided, isNear
}

// queuesIn returns the largest queues in a space. All spaces share one measurement.
func (w *SpaceWatch) queuesIn(space QueueSpace, store SpaceState) (queues []fsm.LargeQueue, err error) {
	if _, isMeasured := w.largest[space.InMessages]; !isMeasured {
		w.largest[space.InMessages], err = store.LargestQueues(space.InMessages)
	}
	for _, q := range w.largest[space.InMessages] {
		if len(queues) < maxRememberedQueues && space.contains(q.ID) {
			queues = append(queues, q)
		}
	}
	return queues, err
}

// spaceSample has the lowest and the highest use from its time until that of the next one.
type spaceSample struct {
	at         time.Time
	used, peak uint64
	sizes      map[fsm.QueueID]uint64 // of the largest queues; nil unless they were measured
}

func sizesOf(queues []fsm.LargeQueue) map[fsm.QueueID]uint64 {
	sizes := map[fsm.QueueID]uint64{}
	for _, q := range queues {
		sizes[q.ID] = q.Held.Size
	}
	return sizes
}

// spaceHistory has the samples of three long periods, the oldest first.
type spaceHistory []spaceSample

func (h spaceHistory) span() time.Duration {
	if len(h) == 0 {
		return 0
	}
	return h[len(h)-1].at.Sub(h[0].at)
}

// indexAt returns the index of the last sample that is not after a time, or else 0.
func (h spaceHistory) indexAt(at time.Time) int {
	i, found := slices.BinarySearchFunc(h, at, func(s spaceSample, at time.Time) int { return s.at.Compare(at) })
	if found {
		return i
	}
	return max(i-1, 0)
}

// growth returns the growth per second in the known part of a period. ago is 0 for the period that ends with the last sample.
func (h spaceHistory) growth(period time.Duration, ago int) float64 {
	if len(h) == 0 {
		return 0
	}
	end := h[len(h)-1].at.Add(-time.Duration(ago) * period)
	from, to := h[h.indexAt(end.Add(-period))], h[h.indexAt(end)]
	return (float64(to.used) - float64(from.used)) / max(to.at.Sub(from.at).Seconds(), 1)
}

// recent returns the samples of the last period.
func (h spaceHistory) recent(period time.Duration) spaceHistory {
	if len(h) == 0 {
		return nil
	}
	return h[h.indexAt(h[len(h)-1].at.Add(-period)):]
}

// hasFallen reports whether used is more than a tenth below the peak of the last period. What grew in it is then no forecast.
func (h spaceHistory) hasFallen(period time.Duration, used uint64) bool {
	return slices.ContainsFunc(h.recent(period), func(s spaceSample) bool { return used < s.peak-s.peak/10 })
}

// findCulprit returns the queue that is furthest above its lowest size in the last long period, or else the largest.
func (h spaceHistory) findCulprit(queues []fsm.LargeQueue, byGrowth bool) (culprit *fsm.LargeQueue) {
	var most uint64
	for i, q := range queues {
		var grown uint64
		for _, s := range h.recent(longPeriod) {
			if len(s.sizes) > 0 {
				grown = max(grown, q.Held.Size-min(s.sizes[q.ID], q.Held.Size))
			}
		}
		if i == 0 || byGrowth && grown > most {
			culprit, most = &queues[i], grown
		}
	}
	return culprit
}
