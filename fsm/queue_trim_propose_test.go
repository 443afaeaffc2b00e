package fsm

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestTrimThatMayBeAppliedIsCounted(t *testing.T) {
	for _, tt := range []struct {
		outcome           error
		proposed, counted int
	}{
		{nil, 3, 2}, {fmt.Errorf("a new leader: %w", ErrUnknown), 2, 1}, {context.Canceled, 2, 1}, {ErrNotProposed, 2, 0},
	} {
		var proposed, counted int
		trimmer := Trimmer{fullChange: FullQueues{}.command()}
		err := trimmer.Propose([]*logpb.Trim{{}, {}}, func(*logpb.Item) error { proposed++; return tt.outcome }, func(*logpb.Trim) { counted++ })
		if !errors.Is(err, tt.outcome) || proposed != tt.proposed || counted != tt.counted {
			t.Errorf("with the outcome %v: %d proposed and %d counted, error %v; want %d and %d", tt.outcome, proposed, counted, err, tt.proposed, tt.counted)
		}
	}
}
