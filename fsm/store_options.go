package fsm

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

func (s *Store) pebbleOptions() *pebble.Options {
	o := &pebble.Options{
		FS: s.cfg.FS,
		// Pebble takes the memtables, including one being flushed, out of the cache. A
		// smaller cache would have no space for blocks, and every read would go to a file.
		CacheSize:                   s.cfg.CacheBytes + 2*s.cfg.MemTableBytes,
		DisableWAL:                  true,
		MemTableSize:                uint64(s.cfg.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		// A compaction of level 0 rewrites the messages that were in flight at the last flush; those
		// of earlier flushes have been deleted by then. This starts one after four flushes, not two.
		L0CompactionThreshold: 8,
		L0StopWritesThreshold: 16,
		FormatMajorVersion:    stateFormats()[0].format,
		Logger:                pebbleLogger{s.deps.Logger, s.halt},
		EventListener:         s.pebbleEvents(),
		MaxManifestFileSize:   1 << 20, // every snapshot copies the manifest
		// A snapshot links every table, so they are not tiny. It also keeps the tables that a
		// compaction replaces, so they are not huge.
		TargetFileSizes: [...]int64{8 << 20, 8 << 20, 8 << 20, 16 << 20, 16 << 20, 16 << 20, 16 << 20},
	}
	// A block with a large value may not fit into the cache, and is then read from the file for every lookup. So
	// such a value starts a block of its own, and a Bloom filter answers the lookups of keys that do not exist.
	o.Levels[0].BlockSizeThreshold, o.Levels[0].FilterPolicy = 1, tableFilter // the other levels inherit them
	o.Experimental.SpanPolicyFunc = tableSpanPolicy
	// A compaction over several levels would rewrite tables that could just be moved.
	o.Experimental.MultiLevelCompactionHeuristic = pebble.NoMultiLevel{}
	if s.cfg.simulated {
		// The default scheduler checks ten times a second whether more compactions may run at once. The
		// limit is always one, and on virtual time these checks would make every idle hour expensive.
		o.Experimental.CompactionScheduler = pebble.NewConcurrencyLimitSchedulerWithNoPeriodicGrantingForTest()
	}
	return o
}

// tableFilter is the Bloom filter of every table. A version that does not know it ignores it.
const tableFilter = bloom.FilterPolicy(10)

// tableSpanPolicy makes Pebble put messages, and history records, in SSTables of their own. Their keys only
// grow, so these tables overlap no others and move down the levels without being rewritten.
func tableSpanPolicy(start []byte) (policy pebble.SpanPolicy, end []byte, err error) {
	switch {
	case len(start) == 0 || start[0] < keyRecord:
		end = []byte{keyRecord}
	case start[0] == keyRecord:
		end = []byte{keyRecord + 1}
	case start[0] < keyMessage:
		end = []byte{keyMessage}
	case start[0] == keyMessage:
		end = []byte{keyMessage + 1}
	}
	return policy, end, nil
}

// formatStep is the Pebble file format that the state uses from a feature level on.
type formatStep struct {
	level  uint32
	format pebble.FormatMajorVersion
}

// stateFormats lists the formats, beginning with the one that every member can read. A snapshot consists of
// Pebble's files, and Pebble cannot open a newer format than its own. So a new format needs a step with a new
// feature level: then no member is sent what it cannot read, and a node can be downgraded until that level.
func stateFormats() []formatStep {
	return []formatStep{{level: 1, format: pebble.FormatValueSeparation}}
}

// upgradeFormat irreversibly raises a newly opened db to the format of the feature level reached.
func upgradeFormat(db *pebble.DB, steps []formatStep, reached uint32) error {
	for _, s := range steps {
		if reached < s.level || db.FormatMajorVersion() >= s.format {
			continue
		}
		if err := db.RatchetFormatMajorVersion(s.format); err != nil {
			return fmt.Errorf("upgrade the state format to %s: %w", s.format, err)
		}
	}
	return nil
}
