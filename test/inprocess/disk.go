package inprocess

import (
	"sync"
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
}

// Disk returns the disk of a node.
func (b *Bubble) Disk(node string) *Disk {
	d, _ := b.disks.LoadOrStore(node, &Disk{latency: diskLatency, changed: make(chan struct{})})
	return d.(*Disk)
}

// SetLatency sets how long a write takes, also for those in progress.
func (d *Disk) SetLatency(latency time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latency = latency
	close(d.changed)
	d.changed = make(chan struct{})
}

// Hang blocks all writes until Heal.
func (d *Disk) Hang() { d.SetLatency(365 * 24 * time.Hour) }

// Heal makes the disk fast again.
func (d *Disk) Heal() { d.SetLatency(diskLatency) }

// write blocks for as long as a write takes, or until crashed is closed.
func (d *Disk) write(crashed <-chan struct{}) {
	for start := time.Now(); ; {
		d.mu.Lock()
		left, changed := d.latency-time.Since(start), d.changed
		d.mu.Unlock()
		select {
		case <-time.After(left):
			return
		case <-crashed:
			return
		case <-changed:
		}
	}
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
