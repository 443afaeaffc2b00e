package fsm

import "github.com/cockroachdb/pebble/v2"

// pebbleOptions are the options of every generation of the state.
func (s *Store) pebbleOptions() *pebble.Options {
	return &pebble.Options{
		FS: s.cfg.FS,
		// Pebble takes the memtables, including one being flushed, out of the cache. A
		// smaller cache would have no room for blocks, and every read would go to a file.
		CacheSize:                   s.cfg.CacheBytes + 2*s.cfg.MemTableBytes,
		DisableWAL:                  true,
		MemTableSize:                uint64(s.cfg.MemTableBytes),
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       4,
		FormatMajorVersion:          stateFormats()[0].format,
		Logger:                      pebbleLogger{s.deps.Logger, s.halt},
		EventListener:               s.pebbleEvents(),
	}
}
