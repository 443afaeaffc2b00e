package consensus

import "github.com/mqcluster/mqcluster/cluster/snapshot"

// Space is the free space of a node's volume, its low threshold and its reserve, in bytes.
type Space struct{ Free, Low, Reserve uint64 }

// UnlimitedSpace returns a practically unlimited Space, for a volume whose size is not known.
func UnlimitedSpace() Space { return Space{Free: 1 << 50} }

// isCritical reports whether free space is too low even to compact. A write to a full disk ends the process.
func (s Space) isCritical() bool { return s.Free < s.Reserve/4 }

const (
	defaultStepBytes = 64 << 20
	minStepBytes     = 4 << 20
	// A snapshot copies the payloads to which the state refers, although most are deleted just after. So it waits for
	// referenceFactor times as much new log, up to maxReferencedLogBytes.
	referenceFactor       = 16
	maxReferencedLogBytes = 512 << 20
	// minCatchUpBytes covers a healthy follower that is one large append behind.
	minCatchUpBytes = 32 << 20
	// maxShrinkBytes is the largest Raft log that is copied to shrink raft.db. Writes wait for the copy.
	maxShrinkBytes = 32 << 20
)

// logBudget limits the size of the Raft log, in bytes.
type logBudget struct {
	// step is how much is kept after a snapshot.
	step uint64
	// snapshotAfter is how much new log triggers a snapshot. It is one step, unless the state refers to large payloads.
	snapshotAfter uint64
	// catchUp is how much is kept for a follower that is catching up.
	catchUp uint64
}

// budgetFor sizes the Raft log to fit in the free space above the low threshold. The log's own files, of
// fileBytes, count as free because their space is reused. referenced is Tables.ReferencedBytes.
func budgetFor(space Space, fileBytes uint64, newest snapshot.Info, referenced uint64) logBudget {
	if space.Free < space.Low {
		return logBudget{step: minStepBytes, snapshotAfter: minStepBytes, catchUp: minCatchUpBytes}
	}
	spare := space.Free - space.Low + fileBytes
	// The larger the state, the more a snapshot costs to link and to send.
	step := max(defaultStepBytes, newest.Size/16)
	if newest.Archive {
		step = max(step, newest.Size)
	}
	return logBudget{
		step:          max(minStepBytes, min(step, spare/8)),
		snapshotAfter: max(minStepBytes, min(max(step, min(referenceFactor*referenced, maxReferencedLogBytes)), spare/8)),
		catchUp:       max(minCatchUpBytes, min(1<<30+4*newest.Size, spare/3)),
	}
}

// isBloated reports whether raft.db is larger than steady traffic makes it: two steps in half-filled pages,
// the entries that arrive during a snapshot, and bbolt's preallocation.
func (b logBudget) isBloated(fileBytes, logBytes uint64) bool {
	return fileBytes > 5*b.step+32<<20 && logBytes <= 3*b.step
}
