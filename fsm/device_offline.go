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

func (dt *deviceTable) countOffline(class byte, stamp int64) {
	dt.offline++
	if dt.oldest[class] == 0 || stamp < dt.oldest[class] {
		dt.oldest[class] = stamp
	}
}

func (dt *deviceTable) loadDevice(client string, d *logpb.Device) {
	dt.cacheDevice(client, d)
	dt.total++
	if d.OfflineStamp != 0 {
		dt.countOffline(evictionClass(d), d.OfflineStamp)
	}
}

func (dt *deviceTable) hasExcessDevices() bool {
	return dt.offline > 0 && uint64(dt.total) > dt.limits.MaxDevices
}

// nextDeviceExpiry returns a cluster time at or before the next expiry of a device record, or 0 for none.
func (dt *deviceTable) nextDeviceExpiry() int64 {
	age, oldest := dt.limits.DeviceMaxAge.Milliseconds(), dt.oldest[classSeenOnce]
	if age == 0 || oldest == 0 || dt.offline == 0 {
		return 0
	}
	return oldest + age
}

// nextDeviceEviction returns the cluster time at which the leader should add an entry to evict, or 0.
func (dt *deviceTable) nextDeviceEviction() int64 {
	if dt.hasExcessDevices() {
		return dt.now
	}
	if at := dt.nextDeviceExpiry(); at != 0 {
		return at + deviceExpiryDelayMs
	}
	return 0
}

// shouldEvictDevices reports whether an entry with this cluster time has to scan for records to evict.
func (dt *deviceTable) shouldEvictDevices(stamp int64) bool {
	at := dt.nextDeviceExpiry()
	return dt.hasExcessDevices() || at != 0 && at <= max(stamp, dt.now)
}

// evictDevices deletes expired and excess records of offline devices. Earlier entries must be in Pebble.
func (dt *deviceTable) evictDevices() {
	if !dt.shouldEvictDevices(dt.now) {
		return
	}
	age, budget := dt.limits.DeviceMaxAge.Milliseconds(), maxEvictionsPerEntry
	expired := func(class byte, stamp int64) bool { return class == classSeenOnce && age != 0 && stamp+age <= dt.now }
	// Expired records go first, because that may remove the excess. The second pass resumes where the first
	// one stopped: it must not see the keys that this batch has deleted.
	var resume [numEvictionClasses][]byte
	for _, due := range []func(byte, int64) bool{expired, func(byte, int64) bool { return dt.hasExcessDevices() }} {
		for class := range byte(numEvictionClasses) {
			if dt.oldest[class] == 0 {
				continue
			}
			if resume[class] == nil {
				resume[class] = offlineIndexKey(class, dt.oldest[class], "")
			}
			var err error
			if resume[class], err = dt.evictFrom(resume[class], &budget, due); err != nil && dt.batch.err == nil {
				dt.batch.err = err
			}
		}
	}
}

// evictFrom removes the records of one class from an index key on, while they are due and the
// budget lasts. It returns the first key that remains.
func (dt *deviceTable) evictFrom(from []byte, budget *int, due func(class byte, stamp int64) bool) (next []byte, err error) {
	class := from[1]
	it, err := dt.batch.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: []byte{keyOffline, class + 1}})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		k := it.Key()
		stamp := int64(binary.BigEndian.Uint64(k[2:]))
		if *budget == 0 || !due(class, stamp) {
			dt.oldest[class] = stamp
			return append(next, k...), nil
		}
		*budget--
		dt.batch.del(k)
		dt.deleteDevice(string(k[offlineKeyPrefixLen:]))
		dt.total--
		dt.offline--
	}
	dt.oldest[class] = 0
	return nil, nil
}

// EachOfflineDevice calls yield for every device that went offline at or before the cluster time before,
// until yield returns false. It reads no other records. It may block on the disk, and does not delay apply.
func (s *Store) EachOfflineDevice(before int64, yield func(Device) bool) (err error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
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
