package change_test

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestBarrierRepeatsOnlyAnUnknownOutcome(t *testing.T) {
	for first, succeeds := range map[error]bool{fsm.ErrUnknown: true, fsm.ErrNotProposed: false} {
		n := opstest.NewNode(t)
		n.BeforePropose = func() error {
			n.BeforePropose = nil
			return first
		}
		if err := n.Changes.Barrier(t.Context()); (err == nil) != succeeds {
			t.Errorf("after %q: %v", first, err)
		}
	}
}
