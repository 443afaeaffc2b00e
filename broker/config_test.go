package broker

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Nothing that an operator sets is taken for another value, 0 least of all.
func TestConfigIsTakenAsGiven(t *testing.T) {
	c := withDefaults(Config{MaxQueuedMessages: 1, ProgressInterval: 1})
	c.TopicAliasMaximum, c.DrainGrace, c.RetainedRate, c.MaxSessionExpiry = 0, 0, 0, 0
	given := c
	require.NoError(t, c.setDefaultsAndValidate())
	if d := cmp.Diff(given, c); d != "" {
		t.Error(d)
	}
	c.StallTimeout = 0
	if err := c.setDefaultsAndValidate(); err == nil {
		t.Error("clients that may stall for no time were taken")
	}
}
