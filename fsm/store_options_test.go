package fsm

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// TestStateFormat: a new Pebble changes no format by itself.
func TestStateFormat(t *testing.T) {
	r := newTape(t)
	if got := r.store.gen.Load().db.FormatMajorVersion(); got != 24 {
		t.Errorf("the state has format %s: members of the released version cannot open its snapshots", got)
	}
	for i, s := range stateFormats()[1:] {
		if before := stateFormats()[i]; s.level <= before.level || s.level > Level || s.format <= before.format {
			t.Errorf("the step to format %s has level %d", s.format, s.level)
		}
	}
}

func TestFormatRisesWithTheLevel(t *testing.T) {
	fs := vfs.NewMem()
	steps := []formatStep{{1, pebble.FormatWALSyncChunks}, {12, pebble.FormatTableFormatV6}, {14, pebble.FormatValueSeparation}}
	for _, c := range []struct {
		reached uint32
		want    pebble.FormatMajorVersion
	}{{0, steps[0].format}, {11, steps[0].format}, {12, steps[1].format}, {15, steps[2].format}, {12, steps[2].format}} {
		db, err := pebble.Open("state", &pebble.Options{FS: fs, FormatMajorVersion: steps[0].format})
		require.NoError(t, err)
		if err := upgradeFormat(db, steps, c.reached); err != nil {
			t.Error(err)
		}
		if got := db.FormatMajorVersion(); got != c.want {
			t.Errorf("at level %d: format %s, not %s", c.reached, got, c.want)
		}
		require.NoError(t, db.Close())
	}
}
