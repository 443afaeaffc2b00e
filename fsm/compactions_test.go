package fsm

import (
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A compaction that is never granted would leave the bubble deadlocked.
func TestCompactionsThatWaitAreRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		options := &pebble.Options{FS: vfs.NewMem(), DisableWAL: true}
		options.Experimental.CompactionScheduler = newCompactions()
		db, err := pebble.Open("", options)
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		var all sync.WaitGroup
		for k := range byte(8) {
			all.Go(func() {
				for range 20 {
					if err := db.Set([]byte{k}, nil, pebble.NoSync); err != nil {
						t.Error(err)
					}
					if err := db.Compact(t.Context(), []byte{k}, []byte{k + 1}, false); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if n := db.Metrics().Levels[0].TablesCount; n != 0 {
			t.Errorf("%d tables were not compacted", n)
		}
	})
}
