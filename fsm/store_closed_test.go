package fsm

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A read that outlasts the store fails at once. It neither spins nor finds an empty state.
func TestReadsFailAfterClose(t *testing.T) {
	s, err := Open(t.Context(), Config{Dir: "state", Node: "a", FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20}, Deps{})
	require.NoError(t, err)
	retained := func(v View) error {
		return v.Retained("#", nil, v.Pos(), func(session.Pos, *session.Message) bool { return true })
	}
	reads := map[string]func() error{
		"Queue":       func() error { v := s.View(); _, err := v.Queue(nil, "c", 0, 1); return errors.Join(err, v.Close()) },
		"Deliveries":  func() error { v := s.View(); _, err := v.Deliveries("c", 0, 1); return errors.Join(err, v.Close()) },
		"Retained":    func() error { v := s.View(); return errors.Join(retained(v), v.Close()) },
		"HistoryView": func() error { v := s.HistoryView(); return errors.Join(v.Scan(new(Segment), Scan{}, nil), v.Close()) },
		"Plan":        func() error { _, err := s.NewTrimmer().Plan(0); return err },
		"Backlogs":    func() error { _, err := s.Backlogs([]string{"c"}); return err },
		"Device":      func() error { _, _, err := s.Device("c"); return err },
		"Copy":        func() error { _, err := s.Copy(); return err },
		"Snapshot":    func() error { _, err := s.Snapshot(); return err },
		"Flush":       s.Flush,
		"FlushAll":    s.FlushAll,
	}
	check := func(when string) {
		for name, read := range reads {
			if err := read(); !errors.Is(err, ErrClosed) {
				t.Errorf("%s %s: %v", name, when, err)
			}
		}
	}
	open := s.View()
	require.NoError(t, s.Close())
	check("while an earlier view is open")
	require.NoError(t, retained(open))
	require.NoError(t, open.Close())
	check("after the last view")
}
