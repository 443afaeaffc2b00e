package inprocess

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// Disk sets how long a node's writes to its Raft log take, which every acknowledgement waits for. It outlasts
// restarts of the node.
type Disk struct {
	mu      sync.Mutex
	latency time.Duration
	changed chan struct{} // closed and replaced when latency changes
	apply   atomic.Int64
}

// Disk returns the disk of a node.
func (b *Bubble) Disk(node string) *Disk {
	d, _ := b.disks.LoadOrStore(node, &Disk{latency: diskLatency, changed: make(chan struct{})})
	return d.(*Disk)
}

// SetLatency sets how long a write takes, also for those in progress. It is never less than on a healthy disk.
func (d *Disk) SetLatency(latency time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latency = max(latency, diskLatency)
	close(d.changed)
	d.changed = make(chan struct{})
}

// SetApplyTime sets how long it takes to apply entries to the state, which otherwise takes no virtual time.
func (d *Disk) SetApplyTime(each time.Duration) { d.apply.Store(int64(each)) }

// Hang blocks all writes until Heal.
func (d *Disk) Hang() { d.SetLatency(365 * 24 * time.Hour) }

// Heal makes the disk fast again.
func (d *Disk) Heal() { d.SetLatency(diskLatency) }

// write blocks for as long as a write takes, or until abort is closed.
func (d *Disk) write(abort <-chan struct{}) {
	for start := time.Now(); ; {
		d.mu.Lock()
		left, changed := d.latency-time.Since(start), d.changed
		d.mu.Unlock()
		select {
		case <-time.After(left):
			return
		case <-abort:
			return
		case <-changed:
		}
	}
}

// AppendUnreadableEntry adds an entry that no node can apply to the Raft log in dir.
func AppendUnreadableEntry(dir string, index, term uint64) error {
	log, err := raftlog.Open(nil, dir, 8<<20, 0)
	if err != nil {
		return err
	}
	return errors.Join(log.StoreLog(&raft.Log{Index: index, Term: term, Data: []byte{0xff}}), log.Close())
}

// delayedLog waits before each write of the real log, when that holds none of its mutexes.
type delayedLog struct {
	raftlog.LogStore
	wait func()
}

func (l delayedLog) IsMonotonic() bool { return l.LogStore.(raft.MonotonicLogStore).IsMonotonic() }

func (l delayedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l delayedLog) StoreLogs(entries []*raft.Log) error {
	l.wait()
	return l.LogStore.StoreLogs(entries)
}

func (l delayedLog) DeleteRange(first, last uint64) error {
	l.wait()
	return l.LogStore.DeleteRange(first, last)
}

func (l delayedLog) Set(key, value []byte) error {
	l.wait()
	return l.LogStore.Set(key, value)
}

func (l delayedLog) SetUint64(key []byte, value uint64) error {
	l.wait()
	return l.LogStore.SetUint64(key, value)
}
