package app

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
)

func TestFeatureLevelText(t *testing.T) {
	for _, tt := range []struct {
		reached, peer uint32
		want          string
	}{
		{23, 23, "23"},
		{23, 0, "23"},
		{0, 0, "23"},
		{22, 22, "22 (23 once all nodes are upgraded)"},
		{22, 0, "22 (23 once all nodes are upgraded)"},
		{0, 22, "22 (23 once all nodes are upgraded)"},
	} {
		s := api.Status{Level: 23, ReachedLevel: tt.reached, Members: []api.Member{{Level: 23}, {Level: tt.peer}}}
		if got := featureLevelText(s); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
