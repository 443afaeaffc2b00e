package consensus

import (
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// A leader whose write hangs falls silent, so that the others replace it. If their disks hang too, as during a snapshot of
// shared storage, they cannot store their votes, and all leases would expire. They get no entries to write meanwhile, so the
// leader asks them to check their disks.

var keyDiskCheck = []byte("DiskCheck") // is written only to be timed

// checkOwnDisk starts a write that counts in selfReport.Write while it lasts, unless one is in progress.
func (c *Consensus) checkOwnDisk() {
	m := &c.self
	if m.checksDisk.Swap(true) {
		return
	}
	m.diskCheck.start()
	c.wg.Go(func() {
		defer m.checksDisk.Store(false)
		defer m.diskCheck.stop()
		report := time.AfterFunc(limitsFor(c.cfg.Lease).slowWrite(), func() { wakeup.Signal(c.leaseClient.renewNow) })
		defer report.Stop()
		if err := c.store.LogStore.Set(keyDiskCheck, strconv.AppendInt(nil, time.Now().UnixNano(), 10)); err != nil {
			c.log.Debug("failed to check the disk", "err", err)
		}
	})
}

// doOtherDisksHang reports whether slow disks keep the other voters from electing one of them.
func (j *progressJudge) doOtherDisksHang() bool {
	return j.othersFormQuorum(func(*nodeProgress) bool { return true }) &&
		!j.othersFormQuorum(func(n *nodeProgress) bool { return n.Write < j.slowWrite() })
}
