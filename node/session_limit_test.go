package node

import (
	"errors"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
)

func TestAgreeOnSessionLimit(t *testing.T) {
	const down = -1
	for name, tt := range map[string]struct {
		stored time.Duration
		nodes  []time.Duration
		want   time.Duration
	}{
		"all have it":                {0, []time.Duration{5, 5, 5}, 5},
		"the longest":                {0, []time.Duration{5, 9, 7}, 9},
		"set on one node":            {0, []time.Duration{5, 0, 0}, 0},
		"lowered on one node":        {9, []time.Duration{1, 9, 9}, 9},
		"removed on one node":        {9, []time.Duration{9, 0, 9}, 0},
		"set while one is down":      {0, []time.Duration{5, 5, down}, 0},
		"lowered while one is down":  {9, []time.Duration{5, 5, down}, 9},
		"raised while one is down":   {5, []time.Duration{9, 9, down}, 9},
		"the same while one is down": {5, []time.Duration{5, 5, down}, 5},
	} {
		var limits []cluster.Response[time.Duration]
		for _, limit := range tt.nodes {
			r := cluster.Response[time.Duration]{Out: limit}
			if limit == down {
				r.Out, r.Err = 0, errors.New("down")
			}
			limits = append(limits, r)
		}
		if got := agreeOnSessionLimit(tt.stored, limits); got != tt.want {
			t.Errorf("%s: got %d, want %d", name, got, tt.want)
		}
	}
}
