package alarm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
)

// DeviceWatch decides which offline devices are overdue, for the alarm and for lists of devices. It describes one moment,
// and is not safe for concurrent use.
type DeviceWatch struct {
	store       State
	policy      *auth.Policy
	roles       []fsm.WatchedRole
	clusterTime int64
	now         time.Time
	silenced    []string

	// lastOfUser has the record that stands for each user of a role that is watched by user. It is nil until it is needed.
	lastOfUser map[string]fsm.Device
	// Err is the error of reading those records.
	Err error
}

// NewDeviceWatch returns the watch for the wall time now. It measures by the cluster time, so an outage of the cluster
// does not count.
func NewDeviceWatch(store State, now time.Time) *DeviceWatch {
	stamp := store.Stamp()
	return &DeviceWatch{
		store: store, policy: store.Policy(), roles: store.Limits().WatchedRoles(), now: now,
		clusterTime: stamp + max(now.Sub(store.Wall(stamp)).Milliseconds(), 0), silenced: SilencedDevices(store.AlarmOptions(), now),
	}
}

// Judge reports whether d is offline in a watched role, and either within its time or beyond it. It may block on the disk.
func (w *DeviceWatch) Judge(d fsm.Device) (asleep, overdue bool) {
	if d.Online() || len(w.roles) == 0 || w.isRetired(d.Client, d.User, w.now) {
		return false, false
	}
	for _, role := range w.roles {
		if w.standsForDevice(d, role) {
			asleep, overdue = true, overdue || w.isOverdue(d, role)
		}
	}
	return asleep && !overdue, overdue
}

func (w *DeviceWatch) isOverdue(d fsm.Device, role fsm.WatchedRole) bool {
	return w.clusterTime-d.OfflineStamp >= role.After.Milliseconds()
}

// isRetired reports whether an operator has seen to it that a device need not be able to connect at a time.
func (w *DeviceWatch) isRetired(client, user string, at time.Time) bool {
	u, _ := w.policy.User(user)
	tenant := w.store.Tenants().OfClient(client)
	// The expiry from an HTTP backend ends one login, which a living device would have renewed.
	return u.Disabled || u.Expired(at) && u.Source != auth.FromHTTP || tenant != nil && tenant.Suspended || slices.Contains(w.silenced, client)
}

// standsForDevice reports whether d is a device of a role. In a role that is watched by user, only one record of each
// user is: one that is online, or else the last to go offline.
func (w *DeviceWatch) standsForDevice(d fsm.Device, role fsm.WatchedRole) bool {
	hasNamed := func(r fsm.WatchedRole) bool { return r.Role != fsm.AnyRole && d.HasRole(w.policy, r.Role) }
	if role.Role == fsm.AnyRole && slices.ContainsFunc(w.roles, hasNamed) {
		return false // Its own role may allow it more time.
	}
	if has := d.HasRole(w.policy, role.Role); !has || !role.ByUser {
		return has
	}
	if w.lastOfUser == nil {
		w.lastOfUser = map[string]fsm.Device{}
		w.Err = w.store.EachDevice(func(d fsm.Device) bool {
			isByUser := func(r fsm.WatchedRole) bool { return r.ByUser && d.HasRole(w.policy, r.Role) }
			last, found := w.lastOfUser[d.User]
			if (!found || !last.Online() && (d.Online() || d.OfflineStamp > last.OfflineStamp)) && slices.ContainsFunc(w.roles, isByUser) {
				w.lastOfUser[d.User] = d
			}
			return true
		})
	}
	return w.lastOfUser[d.User].Client == d.Client
}
