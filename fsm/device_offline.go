package fsm

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Offline devices are indexed by eviction class and by the cluster time of their disconnect. Each entry of
// the Raft log begins by removing records from the front of that index, while there are more than
// devices.max. Only the first class also expires after devices.max_age, because a real device that has long
// been offline is the one that an operator looks for. Online devices are never removed.

// Offline devices are evicted in the order of these classes. A script that connects with random IDs never
// reaches the last, and so cannot push out devices that have reconnected.
const (
	classSeenOnce = iota
	classSeenOncePersistent
	classReconnected
	numEvictionClasses
)

const (
	// maxEvictionsPerEntry bounds the work of one Raft log entry. The leader adds entries while more is due.
	maxEvictionsPerEntry = 4096
	// deviceExpiryDelayMs is how long the leader waits before it adds an entry only to expire device records,
	// so that one entry serves many.
	deviceExpiryDelayMs = 10_000
	// offlineKeyPrefixLen is the length of an index key without the client ID.
	offlineKeyPrefixLen = 10
)

// deviceIndex is what the state keeps in memory about device records, apart from sess.device.
type deviceIndex struct {
	total, offline int
	known          nameFilter // has every client ID with a record
	// oldest is at or before the first cluster time in each class of the index, or 0 if the class is empty.
	// It may differ between nodes: it only saves reads, and never decides what is removed.
	oldest [numEvictionClasses]int64

	watched []WatchedRole // parsed from the settings
	// userConnections counts by user the connections whose client IDs get no record.
	userConnections map[string]int
	departures      int64 // see Store.Departures
	timeouts        int64 // see Store.Timeouts
	lastQuietMs     int64 // likewise
}

func evictionClass(d *logpb.Device) byte {
	switch {
	case d.Connections > 1 || d.Kept:
		return classReconnected
	case d.Persistent:
		return classSeenOncePersistent
	}
	return classSeenOnce
}

func offlineIndexKey(class byte, stamp int64, client string) []byte {
	k := append(make([]byte, 0, offlineKeyPrefixLen+len(client)), keyOffline, class)
	return append(binary.BigEndian.AppendUint64(k, uint64(stamp)), client...)
}

func (x *deviceIndex) countOffline(class byte, stamp int64) {
	x.offline++
	if x.oldest[class] == 0 || stamp < x.oldest[class] {
		x.oldest[class] = stamp
	}
}

func (st *state) loadDevice(client string, d *logpb.Device) {
	st.cacheDevice(client, d)
	st.devices.total++
	if d.OfflineStamp != 0 {
		st.devices.countOffline(evictionClass(d), d.OfflineStamp)
	}
}

func (st *state) hasExcessDevices() bool {
	return st.devices.offline > 0 && uint64(st.devices.total) > st.limits.MaxDevices
}

// nextDeviceExpiry returns a cluster time at or before the next expiry of a device record, or 0 for none.
func (st *state) nextDeviceExpiry() int64 {
	age, oldest := st.limits.DeviceMaxAge.Milliseconds(), st.devices.oldest[classSeenOnce]
	if age == 0 || oldest == 0 || st.devices.offline == 0 {
		return 0
	}
	return oldest + age
}

// nextDeviceEviction returns the cluster time at which the leader should add an entry to evict, or 0.
func (st *state) nextDeviceEviction() int64 {
	if st.hasExcessDevices() {
		return st.now
	}
	if at := st.nextDeviceExpiry(); at != 0 {
		return at + deviceExpiryDelayMs
	}
	return 0
}

// shouldEvictDevices reports whether an entry with this cluster time has to scan for records to evict.
func (st *state) shouldEvictDevices(stamp int64) bool {
	at := st.nextDeviceExpiry()
	return st.hasExcessDevices() || at != 0 && at <= max(stamp, st.now)
}

// evictDevices deletes expired and excess records of offline devices. Earlier entries must be in Pebble.
func (a *applier) evictDevices() {
	if !a.shouldEvictDevices(a.now) {
		return
	}
	age, budget := a.limits.DeviceMaxAge.Milliseconds(), maxEvictionsPerEntry
	expired := func(class byte, stamp int64) bool { return class == classSeenOnce && age != 0 && stamp+age <= a.now }
	// Expired records go first, because that may remove the excess. The second pass resumes where the first
	// one stopped: it must not see the keys that this batch has deleted.
	var resume [numEvictionClasses][]byte
	for _, due := range []func(byte, int64) bool{expired, func(byte, int64) bool { return a.hasExcessDevices() }} {
		for class := range byte(numEvictionClasses) {
			if a.devices.oldest[class] == 0 {
				continue
			}
			if resume[class] == nil {
				resume[class] = offlineIndexKey(class, a.devices.oldest[class], "")
			}
			var err error
			if resume[class], err = a.evictFrom(resume[class], &budget, due); err != nil && a.err == nil {
				a.err = err
			}
		}
	}
}

// evictFrom removes the records of one class from an index key on, while they are due and the
// budget lasts. It returns the first key that remains.
func (a *applier) evictFrom(from []byte, budget *int, due func(class byte, stamp int64) bool) (next []byte, err error) {
	class := from[1]
	it, err := a.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: []byte{keyOffline, class + 1}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		k := it.Key()
		stamp := int64(binary.BigEndian.Uint64(k[2:]))
		if *budget == 0 || !due(class, stamp) {
			a.devices.oldest[class] = stamp
			return append(next, k...), nil
		}
		*budget--
		a.del(k)
		a.deleteDevice(string(k[offlineKeyPrefixLen:]))
		a.devices.total--
		a.devices.offline--
	}
	a.devices.oldest[class] = 0
	return nil, nil
}

// EachOfflineDevice calls yield for every device that went offline at or before the cluster time before,
// until yield returns false. It reads no other records. It may block on the disk, and does not delay apply.
func (s *Store) EachOfflineDevice(before int64, yield func(Device) bool) (err error) {
	gen := s.acquireGeneration()
	defer gen.release()
	snap := gen.db.NewSnapshot()
	defer func() { err = errors.Join(err, snap.Close()) }()
	it, err := snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyOffline}, UpperBound: []byte{keyOffline + 1}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; {
		k := it.Key()
		if int64(binary.BigEndian.Uint64(k[2:])) > before {
			ok = it.SeekGE([]byte{keyOffline, k[1] + 1}) // the next class
			continue
		}
		client := string(k[offlineKeyPrefixLen:])
		rec, err := readDevice(snap, client)
		if err != nil || rec != nil && !yield(Device{client, rec}) {
			return err
		}
		ok = it.Next()
	}
	return nil
}
