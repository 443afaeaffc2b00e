package node

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/cluster/diskspace"
	"github.com/mqcluster/mqcluster/internal/metricset"
)

// openDiskMonitor starts to monitor the data volume's free space, if the system reports it.
func (n *Node) openDiskMonitor(context.Context) error {
	d, err := diskspace.Open(n.Config().Storage, string(n.dir), n.log)
	if errors.Is(err, diskspace.ErrUnsupported) {
		n.log.Info("disk space is not being monitored", "err", err)
		return nil
	}
	if err != nil {
		return err
	}
	n.disk = d
	set := metricset.New(n.reg, "mqcluster_node_")
	set.GaugeFunc("storage_free_bytes", "Free bytes on the volume of the data directory.", func() float64 { _, free := d.Poll(); return float64(free) })
	set.GaugeFunc("storage_low_bytes", "Low disk space threshold: storage.low.", func() float64 { low, _ := d.Thresholds(); return float64(low) })
	set.GaugeFunc("storage_reserve_bytes", "Disk space that is kept free: storage.reserve.", func() float64 { _, reserve := d.Thresholds(); return float64(reserve) })
	set.GaugeFunc("storage_room", "Disk space state. 0: sufficient, 1: below storage.low, 2: down to storage.reserve.", func() float64 { return float64(d.State()) })
	set.GaugeFunc("storage_refusing", "1 while durable publishes are refused because disks are nearly full.",
		func() float64 { return metricset.Bool(n.consensus != nil && n.consensus.IsQuorumDiskLow()) })
	return set.Err()
}

func (n *Node) logDiskStateChange(ctx context.Context) {
	if n.disk != nil {
		n.disk.LogStateChange(ctx)
	}
}

// retainedUsage tracks the disk space of retained messages against retained.max_bytes. Without that limit,
// one client could fill the disk, and no other messages could be stored.
type retainedUsage struct {
	n     *Node
	bytes atomic.Uint64
	full  atomic.Bool
}

const retainedPollInterval = 2 * time.Second

// update measures the retained messages, and sets full while they exceed their limit.
func (r *retainedUsage) update(context.Context) {
	bytes, err := r.n.store.RetainedBytes()
	if err != nil {
		r.n.log.Debug("cannot determine the size of the retained messages", "err", err)
		return
	}
	r.bytes.Store(bytes)
	limit := r.n.store.Limits().RetainedBytes
	full := bytes > limit
	if r.full.Swap(full) == full {
		return
	}
	if full {
		r.n.log.Warn("retained messages have reached their size limit, so none are stored for new topics: "+
			"clear some (mqcluster retained clear), or raise the setting retained.max_bytes", "bytes", bytes, "limit", limit)
		return
	}
	r.n.log.Info("retained messages are below their size limit again", "bytes", bytes, "limit", limit)
}
