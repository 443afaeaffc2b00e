package fsm

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"google.golang.org/protobuf/proto"
)

// MaxDeviceID is the length in bytes of the longest client ID that gets a device record. Without this limit,
// the records that the setting devices.max allows could take 16 GiB.
const MaxDeviceID = 256

// A device record counts the reconnects of the last hour in buckets of ten minutes.
const (
	reconnectBucketMs = int64(10 * time.Minute / time.Millisecond)
	reconnectBuckets  = 6
)

// AssignedIDPrefix begins the client IDs that the broker assigns. 26 base32 characters follow.
const AssignedIDPrefix = auth.AssignedIDPrefix

// HasDeviceRecord reports whether a client ID gets a device record: it must be neither too long nor assigned
// by the broker. Assigned IDs are recognised by their form, as sessions from before levelHistory have no flag.
func HasDeviceRecord(client string) bool {
	return !auth.IsAssignedID(client) && len(client) <= MaxDeviceID
}

// deviceTable is what the state keeps in memory about device records, apart from sess.device. It also writes their timeline.
type deviceTable struct {
	*common
	batch          *batch
	total, offline int
	known          nameFilter // has every client ID with a record
	// oldest is at or before the first cluster time in each class of the index, or 0 if the class is empty.
	// It may differ between nodes: it only saves reads, and never decides what is removed.
	oldest [numEvictionClasses]int64

	watched []WatchedRole // parsed from the settings
	// userConnections counts by user the connections whose client IDs get no record.
	userConnections map[string]int
	departures      int64                    // see Store.Departures
	timeouts        int64                    // see Store.Timeouts
	lastQuietMs     int64                    // likewise
	written         map[string]*logpb.Device // the records that the batch has set, or with nil deleted

	sessions  map[string]*sess
	objects   *objectRecords
	tenants   *Tenants
	histories interface {
		appendProtoToStream(id StreamID, topic string, m proto.Message)
	}
}

// readDevice reads the device record of a client ID. It returns nil if there is none.
func readDevice(db pebble.Reader, client string) (*logpb.Device, error) {
	v, closer, err := db.Get(namedKey(keyDevice, client))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	d := new(logpb.Device)
	return d, errors.Join(proto.Unmarshal(v, d), closer.Close())
}

// findDevice returns the record of a client, or nil. It reads Pebble only for a client that returns without a session.
func (dt *deviceTable) findDevice(client string) *logpb.Device {
	if s := dt.sessions[client]; s != nil && s.device != nil {
		return s.device
	}
	if d, written := dt.written[client]; written || !dt.known.mayContain(client) {
		return d
	}
	d, err := readDevice(dt.batch.db, client)
	dt.batch.err = cmp.Or(dt.batch.err, err)
	return d
}

// nameFilter is a Bloom filter of client IDs or topics with one hash. It takes 512 KiB, and mistakes 6% of other names
// for its own when it has 250,000. Names stay until the state is loaded again, which at worst costs a read for each new one.
type nameFilter [1 << 19]byte

func (f *nameFilter) bitOf(name string) (at *byte, mask byte) {
	h := xxhash.Sum64String(name)
	return &f[h/8%uint64(len(f))], 1 << (h % 8)
}

func (f *nameFilter) add(name string) {
	at, mask := f.bitOf(name)
	*at |= mask
}

func (f *nameFilter) mayContain(name string) bool {
	at, mask := f.bitOf(name)
	return *at&mask != 0
}

// cacheDevice keeps d (nil if deleted) with the client's session, if it has one, and notes that Pebble may have it.
func (dt *deviceTable) cacheDevice(client string, d *logpb.Device) {
	dt.known.add(client)
	if s := dt.sessions[client]; s != nil {
		s.device = d
	}
}

// takeDevice returns the record of a client, or nil, and removes it from the counts and the
// index of offline devices. The caller must pass it to putDevice or deleteDevice.
func (dt *deviceTable) takeDevice(client string) *logpb.Device {
	d := dt.findDevice(client)
	if d == nil {
		return nil
	}
	dt.total--
	if d.OfflineStamp != 0 {
		dt.offline--
		dt.batch.del(offlineIndexKey(evictionClass(d), d.OfflineStamp, client))
	}
	return d
}

// putDevice stores a device record, and adds it to the counts and, if offline, to the index.
func (dt *deviceTable) putDevice(client string, d *logpb.Device) {
	dt.cacheDeviceWrite(client, d)
	dt.batch.setProto(namedKey(keyDevice, client), d)
	dt.total++
	if d.OfflineStamp != 0 {
		dt.countOffline(evictionClass(d), d.OfflineStamp)
		dt.batch.set(offlineIndexKey(evictionClass(d), d.OfflineStamp, client), nil)
	}
}

func (dt *deviceTable) deleteDevice(client string) {
	dt.cacheDeviceWrite(client, nil)
	dt.batch.del(namedKey(keyDevice, client))
}

// cacheDeviceWrite keeps d (nil if deleted) for later entries of the batch, which cannot read it from Pebble.
func (dt *deviceTable) cacheDeviceWrite(client string, d *logpb.Device) {
	if dt.written == nil {
		dt.written = map[string]*logpb.Device{}
	}
	dt.written[client] = d
	dt.cacheDevice(client, d)
}

// updateDevice changes the record of a client, which it creates if necessary, and copies the
// description of the connection from e.
func (dt *deviceTable) updateDevice(client string, e *logpb.DeviceEvent, change func(*logpb.Device)) {
	if !dt.tenants.HasDeviceRecord(client) {
		return
	}
	d := dt.takeDevice(client)
	if d == nil {
		d = &logpb.Device{FirstSeen: e.Since}
	}
	d.User, d.Address, d.Node, d.Protocol = e.User, e.Address, e.Node, e.Protocol
	change(d)
	dt.putDevice(client, d)
}

func (dt *deviceTable) markDeviceOnline(client string, e *logpb.DeviceEvent, tokenRoles []string, cert *logpb.PresentedCert, profile []byte) {
	dt.updateDevice(client, e, func(d *logpb.Device) {
		if d.Connections > 0 {
			d.Reconnects = countsAfterReconnect(d, e.Since)
		}
		d.Connections++
		d.ConnectedAt, d.OfflineStamp, d.TokenRoles, d.Cert = e.Since, 0, tokenRoles, cert
		d.Profile = profile
	})
}

func (dt *deviceTable) markDeviceOffline(client string, e *logpb.DeviceEvent, tokenRoles []string) {
	dt.updateDevice(client, e, func(d *logpb.Device) {
		d.DisconnectedAt, d.OfflineStamp = dt.toWallMillis(dt.now), max(dt.now, 1)
		d.Reason, d.QuietMs, d.Persistent, d.TokenRoles = e.Reason, e.QuietMs, e.Expiry > 0, tokenRoles
	})
}

func (dt *deviceTable) createDeviceForSession(client string, e *logpb.DeviceEvent) {
	dt.updateDevice(client, e, func(d *logpb.Device) {
		switch {
		case e.Node != "":
			d.Connections, d.ConnectedAt = 1, e.Since
			return
		case e.Epoch != 0:
			d.Connections, d.DisconnectedAt = 1, e.Since
		}
		d.OfflineStamp, d.Persistent = max(dt.now, 1), e.Expiry > 0
	})
}

// recentReconnectCounts returns the buckets of d, newest first, that are still within the last hour at wall
// time now, and how many buckets have begun since its last connect.
func recentReconnectCounts(d *logpb.Device, now int64) (counts []uint32, passed int) {
	passed = int(min(max(now/reconnectBucketMs-d.ConnectedAt/reconnectBucketMs, 0), reconnectBuckets))
	return d.Reconnects[:min(len(d.Reconnects), reconnectBuckets-passed)], passed
}

func countsAfterReconnect(d *logpb.Device, now int64) []uint32 {
	recent, passed := recentReconnectCounts(d, now)
	if len(recent) == 0 {
		return []uint32{1}
	}
	counts := append(make([]uint32, passed, passed+len(recent)), recent...)
	counts[0]++
	return counts
}

// setUserLastConnect stores when a known user last connected. Device records cannot provide that: they
// expire, and clients with assigned IDs have none.
func (dt *deviceTable) setUserLastConnect(user string, wallMs int64) {
	if dt.objects.users[user] != nil {
		dt.batch.set(namedKey(keyUserSeen, user), uint64Value(uint64(wallMs)))
	}
}

func (dt *deviceTable) deleteUserLastConnect(user string) {
	if dt.reached >= levelHistory {
		dt.batch.del(namedKey(keyUserSeen, user))
	}
	if dt.reached >= levelV060 {
		dt.batch.del(namedKey(keyProfile, user))
	}
}

func (dt *deviceTable) applyDeviceForget(c *logpb.DeviceForget) error {
	user, isUser := strings.CutPrefix(c.Client, UserDevicePrefix)
	userOnline := isUser && dt.level >= levelV040 && dt.userConnections[user] > 0
	if s := dt.sessions[c.Client]; s != nil && s.rec.Owner != "" || userOnline {
		return refused(fault.DeviceOnline, c.Client)
	}
	if dt.takeDevice(c.Client) == nil {
		return refused(fault.DeviceNotFound, c.Client)
	}
	dt.deleteDevice(c.Client)
	dt.appendDeviceEvent(c.Client, DeviceForgotten, new(logpb.DeviceEvent))
	return nil
}

// FlappingReconnects is how many reconnects within an hour make a device count as flapping.
const FlappingReconnects = 5

// Device is a client ID with the record of its last connection, which outlives its session. Only the
// records of clients that have a session are also in memory.
type Device struct {
	Client string
	*logpb.Device
}

// Online reports whether the device has a connection.
func (d Device) Online() bool { return d.OfflineStamp == 0 }

// IsOneOff reports whether the client ID may never be used again: it is offline after its only connection, and has no
// session. A device that takes a new ID at each start leaves such records behind.
func (d Device) IsOneOff() bool { return !d.Online() && d.Connections <= 1 && !d.Persistent }

// RecentReconnects counts the reconnects of the 50 to 60 minutes before now.
func (d Device) RecentReconnects(now time.Time) (n int) {
	counts, _ := recentReconnectCounts(d.Device, now.UnixMilli())
	for _, c := range counts {
		n += int(c)
	}
	return n
}

// Flapping reports whether the device keeps losing its connection. A device that connects often
// but ends each connection with DISCONNECT, as a sleeping sensor does, is not flapping.
func (d Device) Flapping(now time.Time) bool {
	return DisconnectReason(d.Reason) != ReasonDisconnect && d.RecentReconnects(now) >= FlappingReconnects
}

// LastSeen returns the wall time, in ms, of the device's last packet that the Raft log knows of, or 0. For an
// online device that is its CONNECT. If no node observed the disconnect, it is when the cluster recorded it.
func (d Device) LastSeen() int64 {
	if d.Online() {
		return d.ConnectedAt
	}
	return max(d.DisconnectedAt-int64(d.QuietMs), d.ConnectedAt)
}

// Device returns the record of a client ID. It may block on the disk.
func (s *Store) Device(client string) (d Device, found bool, err error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return Device{}, false, err
	}
	defer gen.release()
	rec, err := readDevice(gen.db, client)
	return Device{client, rec}, rec != nil, err
}

// EachDevice calls yield for every device, in the byte order of client IDs, until it returns
// false. It reads one consistent state from the disk, and does not delay apply.
func (s *Store) EachDevice(yield func(Device) bool) error { return s.EachDeviceAfter("", yield) }

// EachDeviceAfter is EachDevice for the client IDs that follow one.
func (s *Store) EachDeviceAfter(client string, yield func(Device) bool) error {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	return eachInRange(gen.db, clientPrefix(keyDevice, client), []byte{keyDevice + 1}, func(k, v []byte) (bool, error) {
		d := Device{string(k[1:]), new(logpb.Device)}
		err := proto.Unmarshal(v, d.Device)
		return err == nil && yield(d), err
	})
}

// DeviceCounts returns how many devices with a record are online and offline.
func (s *Store) DeviceCounts() (online, offline int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := &s.state.devices
	return x.total - x.offline, x.offline
}

// UserConnectedAt returns when a user last connected, or the zero time if it has not since the
// cluster reached levelHistory. It may block on the disk.
func (s *Store) UserConnectedAt(user string) (time.Time, error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return time.Time{}, err
	}
	defer gen.release()
	var at uint64
	if err := readUint64(gen.db, string(keyUserSeen)+user, &at); err != nil || at == 0 {
		return time.Time{}, err
	}
	return time.UnixMilli(int64(at)), nil
}

// IsSuperseded reports whether d is a one-off client ID whose user has connected since. It may block on the disk.
func (s *Store) IsSuperseded(d Device) bool {
	if !d.IsOneOff() {
		return false
	}
	last, err := s.UserConnectedAt(d.User)
	return err == nil && last.UnixMilli() > d.DisconnectedAt
}

// NeverConnected returns the names of the users that have not connected since the cluster reached
// levelHistory, in byte order. Users of an authentication backend are left out, because the cluster
// learns of them only when they log in, and so are people with a role for the dashboard. It may block on the disk.
func (s *Store) NeverConnected() ([]string, error) {
	var names []string
	s.mu.Lock()
	for name, u := range s.state.objects.users {
		isPerson := slices.ContainsFunc(u.Roles, func(r string) bool { return r == "api-viewer" || r == "api-operator" || r == "api-admin" })
		if source := u.Origin.GetSource(); !isPerson && (source == "" || source == auth.FromEnrolment) {
			names = append(names, name)
		}
	}
	s.mu.Unlock()
	slices.Sort(names)
	gen, err := s.acquireGeneration()
	if err != nil {
		return nil, err
	}
	defer gen.release()
	never := names[:0]
	err = eachRecord(gen.db, keyUserSeen, func(seen, _ []byte) error {
		for ; len(names) > 0 && names[0] <= string(seen); names = names[1:] {
			if names[0] != string(seen) {
				never = append(never, names[0])
			}
		}
		return nil
	})
	return append(never, names...), err
}
