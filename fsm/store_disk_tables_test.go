package fsm

import (
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Damage is found although every record is in the cache.
func TestCheckTables(t *testing.T) {
	for name, damage := range map[string]func(path string) error{
		"whole":   func(string) error { return nil },
		"missing": os.Remove,
		"short":   func(path string) error { return os.Truncate(path, 100) },
	} {
		t.Run(name, func(t *testing.T) {
			var halted atomic.Bool
			dir := t.TempDir()
			s, err := Open(t.Context(), Config{Dir: dir, Node: "a", KeepDead: true}, Deps{
				Halt: func(err error) { halted.CompareAndSwap(false, errors.Is(err, ErrCorrupt)) },
			})
			require.NoError(t, err)
			defer s.Close()
			s.ApplyBatch(newTape(t).logs)
			require.NoError(t, s.Flush())
			dump(t, s)
			tables, _ := filepath.Glob(filepath.Join(dir, "*", "*.sst"))
			require.NoError(t, damage(tables[0]))
			err = s.CheckTables(func() error { return nil })
			if want := name != "whole"; halted.Load() != want || (err != nil) != want {
				t.Errorf("halted as damaged: %v; %v", halted.Load(), err)
			}
		})
	}
}
