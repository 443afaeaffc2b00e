package alarm

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
)

// An alarm lists up to maxListedDevices client IDs or topics, and its text names up to maxNamedDevices of them.
const (
	maxListedDevices = 10
	maxNamedDevices  = 3
)

// Overdue summarises the devices of one role, or the topics of one history, that have not been heard of for longer
// than After. The JSON names are those with which nodes report devices to each other.
type Overdue struct {
	About string        `json:"role"`
	After time.Duration `json:"after_ns"`
	Count int           `json:"count"`
	// Last are those that were heard of last, the most recent first.
	Last []LastHeard `json:"last"`
}

// LastHeard is a client ID with the wall time of its disconnect, or a topic with that of its last message, in ms.
type LastHeard struct {
	Name string `json:"client"`
	At   int64  `json:"at"`
	User string `json:"user,omitempty"`
}

func (o *Overdue) add(d LastHeard) {
	o.Count++
	i := slices.IndexFunc(o.Last, func(other LastHeard) bool { return other.At < d.At })
	if i < 0 {
		i = len(o.Last)
	}
	o.Last = slices.Insert(o.Last, i, d)
	o.Last = o.Last[:min(len(o.Last), maxListedDevices)]
}

// FleetCount is what the leader has found in the replicated state: offline devices, silent topics and the like.
type FleetCount struct {
	Roles     []Overdue `json:"roles,omitempty"`
	Histories []Overdue `json:"histories,omitempty"`
	// Complete is always set. A node of 0.6.0 needs it to trust the following fields.
	Complete   bool            `json:"complete,omitempty"`
	Certs      Overdue         `json:"certs,omitzero"` // the times are those of the expiries, negated so that the earliest is first
	FullQueues Overdue         `json:"full_queues,omitzero"`
	Consumers  Overdue         `json:"consumers,omitzero"` // those that are gone
	Groups     []StalledGroup  `json:"groups,omitempty"`
	Gone       *ClientLoss     `json:"gone,omitempty"`
	Space      []SpaceShortage `json:"space,omitempty"`
	Delayed    int             `json:"delayed,omitempty"` // the overdue delayed messages, up to maxCountedDelayed
	// Keep lists offline devices whose records must not expire.
	Keep []string `json:"-"`
}

// maxKept limits FleetCount.Keep to what one Raft log entry should hold. The others follow with the next counts.
const maxKept = 4096

// State is the part of fsm.Store that the alarms on devices, queues and refused logins read.
type State interface {
	AlarmOptions() *logpb.AlarmOptions
	Backlogs(clients []string) ([]fsm.Backlog, error)
	Catalogue() *fsm.Catalogue
	Device(client string) (d fsm.Device, found bool, err error)
	EachCert(yield func(*logpb.Cert) bool)
	EachDelayed(due int64, pos uint64, yield func(*logpb.Delayed) bool) error
	EachDevice(yield func(fsm.Device) bool) error
	EachOfflineDevice(before int64, yield func(fsm.Device) bool) error
	EachWatchedTopic(h *fsm.History, yield func(fsm.WatchedTopic) bool) error
	IsSuperseded(d fsm.Device) bool
	Limits() fsm.Limits
	Policy() *auth.Policy
	Revoked(serial string) bool
	SessionsWithPrefix(prefix string) iter.Seq[fsm.SessionBrief]
	ShareFilters() []string
	ShareGroup(filter string) (*fsm.ShareGroup, error)
	Stamp() int64
	Stored() (messages, bytes int64, ok bool)
	Tenants() fsm.Tenants
	UserConnectedAt(user string) (time.Time, error)
	Wall(stamp int64) time.Time
}

// CountFleet reads the records of the devices, the times of the watched topics and the backlogs. It measures by
// clusterTime, in ms, so an outage of the cluster does not count. It may block on the disk.
func CountFleet(ctx context.Context, store State, clusterTime int64, now time.Time) (*FleetCount, error) {
	c := &fleetCounter{FleetCount: FleetCount{Complete: true}, DeviceWatch: NewDeviceWatch(store, now)}
	c.clusterTime = clusterTime
	err := cmp.Or(c.countDevices(ctx), c.countTopics(ctx), c.countCerts(ctx), c.countFullQueues(), c.countGoneConsumers(ctx), c.findStalledGroups(),
		c.countOverdueDelayed(), c.Err, ctx.Err())
	isEmpty := func(o Overdue) bool { return o.Count == 0 }
	c.Roles, c.Histories = slices.DeleteFunc(c.Roles, isEmpty), slices.DeleteFunc(c.Histories, isEmpty)
	return &c.FleetCount, err
}

type fleetCounter struct {
	FleetCount
	*DeviceWatch
}

func (c *fleetCounter) countDevices(ctx context.Context) error {
	if len(c.roles) == 0 {
		return nil
	}
	least := c.roles[0].After
	for _, w := range c.roles {
		c.Roles, least = append(c.Roles, Overdue{About: w.Role, After: w.After}), min(least, w.After)
	}
	if maxAge := c.store.Limits().DeviceMaxAge; maxAge != 0 {
		least = min(least, maxAge/2) // A record must be kept before it expires.
	}
	return c.store.EachOfflineDevice(c.clusterTime-least.Milliseconds(), func(d fsm.Device) bool {
		c.addDevice(d)
		return ctx.Err() == nil && c.Err == nil
	})
}

func (c *fleetCounter) addDevice(d fsm.Device) {
	isWatched := false
	for i, role := range c.roles {
		if !c.standsForDevice(d, role) {
			continue
		}
		if isWatched = true; c.isOverdue(d, role) && !c.isRetired(d.Client, d.User, c.now) {
			// An imported session that has not connected counts as offline since its import.
			c.Roles[i].add(LastHeard{d.Client, cmp.Or(d.DisconnectedAt, d.FirstSeen), d.User})
		}
	}
	if isWatched && d.MayBeEvictedEarly() && len(c.Keep) < maxKept {
		c.Keep = append(c.Keep, d.Client)
	}
}

func (c *fleetCounter) countTopics(ctx context.Context) error {
	for _, h := range c.store.Catalogue().Histories {
		if h.ExpectEvery == 0 {
			continue
		}
		silent := Overdue{About: h.Name, After: h.ExpectEvery}
		err := c.store.EachWatchedTopic(h, func(t fsm.WatchedTopic) bool {
			if h.IsSilent(t, c.clusterTime) {
				silent.add(LastHeard{Name: t.Topic, At: moment.ToMillis(c.store.Wall(t.Stamp))})
			}
			return ctx.Err() == nil
		})
		if err != nil {
			return err
		}
		c.Histories = append(c.Histories, silent)
	}
	return nil
}

// fleetAlarms returns the alarms of the leader's count. While it does not report one, they are those that are recorded.
func fleetAlarms(f Inputs, now time.Time) (all []api.Alarm) {
	if f.Fleet == nil {
		otherKinds := []string{clientCertificates, queueNearLimit, shareStalled, clientsGone, consumerGone, delayedOverdue}
		for _, rec := range f.Records {
			if rec.Ended == 0 && (isFleetKind(rec.Kind) || slices.Contains(otherKinds, rec.Kind) || isSpaceAlarm(rec.Kind, rec.About)) {
				all = append(all, unconfirmedAlarm(rec))
			}
		}
		return all
	}
	all = slices.Concat(clientLossAlarms(f.Fleet.Gone), clientCertAlarms(f, now), fullQueueAlarms(f, f.Fleet.FullQueues),
		goneConsumerAlarms(f, f.Fleet.Consumers), stalledGroupAlarms(f, now), spaceAlarms(f), delayedAlarms(f.Fleet.Delayed))
	for _, o := range f.Fleet.Roles {
		all = append(all, offlineAlarm(&o, f.Policy))
	}
	for _, o := range f.Fleet.Histories {
		symptom := say("%s had no message for more than %s, in history %s: %s.",
			plural(o.Count, "topic has", "topics have"), exactDuration(o.After), o.About, o.examples(f.Policy))
		a := withRemedy(newAlarm(api.AlarmWarning, topicsSilent, "", o.About, symptom),
			say("Check their sources, or forget a retired topic (mqcluster history forget)."))
		a.Count, a.Topics, a.Latest = o.Count, o.names(), moment.FromMillis(o.Last[0].At)
		all = append(all, a)
	}
	return all
}

func offlineAlarm(o *Overdue, policy *auth.Policy) api.Alarm {
	role := say(", in the role %s", named(o.About))
	if o.About == fsm.AnyRole {
		role = phrase{}
	}
	symptom := say("%s been offline for more than %s%s: %s.", plural(o.Count, "device has", "devices have"), exactDuration(o.After), role, o.examples(policy))
	a := withRemedy(newAlarm(api.AlarmWarning, devicesOffline, "", o.About, symptom),
		say("Check power and network, or forget a retired device (mqcluster device forget)."))
	if o.About == fsm.AnyRole {
		a.Title, a.TitleZH = "Devices offline", "设备离线"
	}
	a.Count, a.Devices, a.Latest, a.After = o.Count, o.names(), moment.FromMillis(o.Last[0].At), o.After
	return a
}

func isFleetKind(kind string) bool { return kind == devicesOffline || kind == topicsSilent }

func (o *Overdue) names() (all []string) {
	for _, d := range o.Last {
		all = append(all, d.Name)
	}
	return all
}

// examples returns the first few names for the text of an alarm.
func (o *Overdue) examples(policy *auth.Policy) phrase {
	var names []phrase
	for _, d := range o.Last[:min(len(o.Last), maxNamedDevices)] {
		names = append(names, namedDevice(policy, d.Name, d.User))
	}
	return someOf(names, o.Count)
}
