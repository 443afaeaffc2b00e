// Package devices implements the operations on device records and their timelines.
package devices

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/clients"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	alarm.State
	Briefs(names []string) []fsm.SessionBrief
	Cert(serial string) *logpb.Cert
	CertsOf(subject string) []*logpb.Cert
	Claims() int64
	DeviceCounts() (online, offline int)
	EachDeviceAfter(client string, yield func(fsm.Device) bool) error
	NeverConnected() ([]string, error)
	User(name string) *logpb.User
	View() fsm.View
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	Config() *broker.Config
	LastValues(capacity int, wall func(stamp int64) time.Time) *broker.LastValues
}

// Service lists, describes and forgets devices.
type Service struct {
	Cluster *cluster.Cluster
	Store   State
	Broker  Broker
	History *history.Service
	Changes *change.Service
	Access  *access.Service
	Clients *clients.Service

	countCache countCache
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) {
	o.ListDevices, o.CountDevices, o.ForgetDevice = s.ListDevices, s.CountDevices, s.ForgetDevice
	o.ShowDevice, o.DeviceSummary, o.DeviceAccess = s.ShowDevice, s.DeviceSummary, s.DeviceAccess
	o.DeviceTimeline, o.DeviceTopics = s.DeviceTimeline, s.serveTopics().DeviceTopics
}

func forgetDeviceCommand(client string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_DeviceForget{DeviceForget: &logpb.DeviceForget{Client: client}}}
}

func (s *Service) findDevice(client string) (fsm.Device, error) {
	d, found, err := s.Store.Device(client)
	switch {
	case err != nil || found:
		return d, err
	case !s.Store.Tenants().HasDeviceRecord(client):
		return d, fault.Errorf(fault.NotFound, "there is no record of device %.80q: client IDs that the broker assigned, or that are longer than %d bytes, have only a timeline", client, fsm.MaxDeviceID)
	}
	return d, fault.DeviceNotFound.New(client)
}

// ShowDevice returns the device record of a client ID, with the time of its last packet if it is online.
func (s *Service) ShowDevice(ctx context.Context, client string) (api.Device, error) {
	d, err := s.findDevice(client)
	if err != nil {
		return api.Device{}, err
	}
	one := []api.Device{toAPIDevice(d, time.Now())}
	describe(&one[0], d, s.Store.Policy(), alarm.NewDeviceWatch(s.Store, time.Now()))
	s.fillConnections(ctx, one)
	return one[0], nil
}

// ForgetDevice deletes the record of an offline device, and hides its timeline.
func (s *Service) ForgetDevice(ctx context.Context, client string) (api.Change, error) {
	if _, err := s.findDevice(client); err != nil {
		return api.Change{}, err
	}
	return s.Changes.Commit(ctx, forgetDeviceCommand(client))
}

func toAPIDevice(d fsm.Device, now time.Time) api.Device {
	if d.Client == "" {
		return api.Device{State: api.DeviceNeverConnected, User: d.User}
	}
	reason := fsm.DisconnectReason(d.Reason)
	out := api.Device{
		Client: d.Client, State: api.DeviceOffline, User: d.User, Address: d.Address, Node: d.Node, Protocol: int(d.Protocol),
		FirstSeen: moment.FromMillis(d.FirstSeen), LastSeen: moment.FromMillis(d.LastSeen()), ConnectedAt: moment.FromMillis(d.ConnectedAt),
		Approximate: d.Online() || !reason.Observed(),
		Connections: d.Connections, Reconnects: d.RecentReconnects(now), Flapping: d.Flapping(now),
	}
	if d.Online() {
		out.State = api.DeviceOnline
	}
	if d.DisconnectedAt != 0 {
		out.Disconnect = &api.Disconnect{At: moment.FromMillis(d.DisconnectedAt), Reason: reason.String(), Text: reason.Text()}
	}
	return out
}

// describe adds to out what its record d does not say by itself.
func describe(out *api.Device, d fsm.Device, policy *auth.Policy, watch *alarm.DeviceWatch) {
	// The user may have been removed, and somebody in another tenant may have its name now.
	if u, _ := policy.User(d.User); u.Tenant == tenantOf(policy, d) {
		out.Description = u.Description
	}
	if out.Tenant = tenantOf(policy, d); d.Cert != nil {
		out.CertExpires, out.CertDue = time.Unix(d.Cert.NotAfter, 0).UTC(), watch.HasDueCert(d)
	}
	out.Asleep, out.Overdue = watch.Judge(d)
}

// fillConnections fetches from the nodes of the online devices what the Raft log does not record: the time of
// the last packet and, if Session is set, the state of the connection.
func (s *Service) fillConnections(ctx context.Context, devices []api.Device) {
	var online []*api.Device
	var connections []api.Connection
	for i := range devices {
		if d := &devices[i]; d.State == api.DeviceOnline {
			online = append(online, d)
			connections = append(connections, api.Connection{Client: d.Client, Node: d.Node})
		}
	}
	start := time.Now().UnixMilli()
	s.Clients.FillTraffic(ctx, connections)
	for i, c := range connections {
		d := online[i]
		if !c.Known {
			continue
		}
		d.LastSeen, d.Approximate = moment.FromMillis(max(start-c.Quiet, d.ConnectedAt.UnixMilli())), false
		if sess := d.Session; sess != nil {
			sess.Connection, sess.Subscriptions = &c.Traffic, max(sess.Subscriptions, c.Subscriptions)
		}
	}
}

// countCache caches the device counts that require a scan of all device records.
type countCache struct {
	mu     sync.Mutex
	at     time.Time
	took   time.Duration
	counts api.DeviceCounts
	err    error
	asOf   deviceChanges // at the last scan
}

// deviceChanges differs after any connect, disconnect, removal of a device record or change of the users, the
// settings or the silences.
type deviceChanges struct {
	claims          int64
	online, offline int
	policy          uint64
	limits          fsm.Limits
	silences        *logpb.AlarmOptions
}

// scanPauseFactor is the pause after a scan as a multiple of its duration, which limits scans to 1% of a core.
const scanPauseFactor = 100

// get returns the counts. It scans again if they are older than both maxAge and the scanPauseFactor pause, or
// older than a minute. After a failed scan it returns the previous counts with the error.
func (s *countCache) get(maxAge time.Duration, scan func() (api.DeviceCounts, error)) (api.DeviceCounts, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if start := time.Now(); start.Sub(s.at) >= min(max(maxAge, scanPauseFactor*s.took), time.Minute) {
		counts, err := scan()
		if s.at, s.took, s.err = time.Now(), time.Since(start), err; err == nil {
			s.counts = counts
		}
	}
	return s.counts, s.err
}

// ScannedDevices returns the numbers of flapping, asleep and overdue devices, and of users that have never connected.
// They can be maxAge old, or up to a minute in a large fleet.
func (s *Service) ScannedDevices(maxAge time.Duration) (api.DeviceCounts, error) {
	return s.countCache.get(maxAge, func() (api.DeviceCounts, error) {
		cache, changes := &s.countCache, deviceChanges{claims: s.Store.Claims(), policy: s.Store.Policy().Version()}
		changes.online, changes.offline = s.Store.DeviceCounts()
		changes.limits, changes.silences = s.Store.Limits(), s.Store.AlarmOptions()
		if changes == cache.asOf && cache.err == nil && cache.counts.Flapping+cache.counts.Asleep == 0 { // Time alone changes only those.
			return cache.counts, nil
		}
		cache.asOf = changes
		users, err := s.Store.NeverConnected()
		counts, now := api.DeviceCounts{NeverConnected: len(users)}, time.Now()
		if watch := alarm.NewDeviceWatch(s.Store, now); err == nil {
			err = s.Store.EachDevice(func(d fsm.Device) bool {
				countDevice(&counts, d, watch, now, "")
				return true
			})
		}
		return counts, err
	})
}

// CountDevices returns the numbers of online, offline and flapping devices, and of users that never connected.
func (s *Service) CountDevices(context.Context) (api.DeviceCounts, error) {
	counts, err := s.ScannedDevices(time.Second)
	counts.Online, counts.Offline = s.Store.DeviceCounts()
	counts.Overdue = min(counts.Overdue, counts.Offline)
	counts.Asleep = min(counts.Asleep, counts.Offline-counts.Overdue)
	return counts, err
}

// These limit the lists of subscriptions, ACL rules and certificates in DeviceSummary and DeviceAccess.
const (
	maxListItems   = 1000
	maxListBytes   = 256 << 10
	maxListedCerts = 20
)

// findRow returns the record and the session of a client, if it has either.
func (s *Service) findRow(client string) (row deviceRow, found bool, err error) {
	d, found, err := s.Store.Device(client)
	if err != nil {
		return row, false, err
	}
	// A client ID cannot begin with NUL, but the queues of shared subscriptions do.
	if sessions := s.Store.Briefs([]string{client}); len(sessions) == 1 && !strings.HasPrefix(client, "\x00") {
		return s.sessionRow(sessions[0], d.Device), true, nil
	}
	return deviceRow{Device: d}, found, nil
}

// DeviceSummary returns the record, session, refusal and bans of a client ID, even an unknown one, which may be banned.
func (s *Service) DeviceSummary(ctx context.Context, client string) (api.DeviceSummary, error) {
	var out api.DeviceSummary
	row, found, err := s.findRow(client)
	if err != nil {
		return out, err
	}
	one := []api.Device{{Client: client}}
	if found {
		one[0], out.Device = row.toAPI(time.Now()), &one[0]
		describe(&one[0], row.Device, s.Store.Policy(), alarm.NewDeviceWatch(s.Store, time.Now()))
		s.fillConnections(ctx, one)
	}
	if row.session != nil {
		switch sess, err := s.Clients.ShowSession(ctx, client); {
		case err == nil:
			sess.Subs, sess.Filters = truncateSubscriptions(sess.Subs), []api.SessionSubscription{}
			out.Session, row.session.Queue = &sess, sess.Queue
		case fault.KindOf(err) != fault.NotFound: // it may have ended meanwhile
			return out, err
		}
	}
	out.Refusal, out.Unasked = s.findRefusal(ctx, one[0], row.GetCert())
	bans, err := s.Access.ListBans(ctx)
	out.Bans = matchingBans(one[0], bans)
	return out, err
}

func truncateSubscriptions(all []api.SessionSubscription) []api.SessionSubscription {
	bytesLeft := maxListBytes
	for i, s := range all {
		if i == maxListItems || bytesLeft <= 0 {
			return all[:i]
		}
		bytesLeft -= len(s.Filter)
	}
	return all
}

// matchingBans returns the bans that match a device's client ID, user or last address.
func matchingBans(d api.Device, all []api.Ban) []api.Ban {
	address, _ := netip.ParseAddrPort(d.Address) // no network contains an invalid address
	matching := []api.Ban{}
	for _, b := range all {
		matches := b.Kind == auth.BanClient && b.Value == d.Client || b.Kind == auth.BanUser && b.Value == d.User
		if b.Kind == auth.BanAddress {
			network, err := netip.ParsePrefix(b.Value)
			matches = err == nil && network.Contains(address.Addr().Unmap().WithZone(""))
		}
		if matches {
			matching = append(matching, b)
		}
	}
	return matching
}

// DeviceAccess returns a device's user, ACL rules and certificates from the replicated state. It omits what a
// connection's JWT or certificate adds, which only its node knows.
func (s *Service) DeviceAccess(ctx context.Context, client string) (out api.DeviceAccess, err error) {
	row, found, err := s.findRow(client)
	if err != nil {
		return out, err
	}
	if !found {
		return out, fault.Errorf(fault.NotFound, "client %.80q has no session and no device record, so its user is unknown: check a user with mqcluster acl explain", client)
	}
	out.User = row.User
	out.Rules, out.TotalRules = appliedRules(s.Store.Policy(), auth.Who{User: row.User, ClientID: client})
	out.Certificates = newestCerts(s.Store.CertsOf(row.User))
	if s.Store.User(row.User) == nil {
		return out, nil
	}
	account, err := s.Access.ShowUser(ctx, row.User)
	if err == nil {
		out.Account = &account.User
	}
	return out, err
}

// appliedRules returns as many of a client's ACL rules as fit the list limits, and their total number.
func appliedRules(policy *auth.Policy, who auth.Who) (rules []api.AppliedRule, total int) {
	rules, bytesLeft := []api.AppliedRule{}, maxListBytes
	for r := range policy.AppliedRules(who) {
		if len(rules) == maxListItems || bytesLeft <= 0 {
			break
		}
		bytesLeft -= len(r.Subject) + len(r.Filter) + len(r.Expanded)
		rules = append(rules, api.AppliedRule{
			Subject: r.Subject, Allow: r.Allow, Action: r.Action.String(), Filter: r.Filter, Topics: r.Expanded, Skipped: r.Skipped,
		})
	}
	return rules, policy.RulesOf(who)
}

// newestCerts converts the newest maxListedCerts of all, which is sorted oldest first, in reverse order.
func newestCerts(all []*logpb.Cert) []api.Cert {
	out := []api.Cert{}
	for _, c := range slices.Backward(all[max(len(all)-maxListedCerts, 0):]) {
		out = append(out, ca.ToAPICert(c))
	}
	return out
}
