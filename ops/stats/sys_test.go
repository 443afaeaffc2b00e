package stats

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestSysSum(t *testing.T) {
	type response = cluster.Response[SysCounters]
	reports := func(node string, run, clients, in int64) response {
		return response{Node: node, Out: SysCounters{Counters: api.Counters{Connected: clients, In: in}, Started: time.Unix(run, 0)}}
	}
	silent := response{Node: "b", Err: cluster.ErrNoResponse}
	var sum sysSum
	for _, step := range []struct {
		name        string
		b           response
		up          bool
		clients, in int64
	}{
		{"up", reports("b", 1, 5, 100), true, 6, 110},
		{"slow", silent, true, 6, 110},
		{"cut off", silent, false, 1, 110},
		{"back", reports("b", 1, 2, 120), true, 3, 130},
		{"restarted", reports("b", 2, 0, 200), true, 1, 330},
	} {
		sum.update([]response{reports("a", 1, 1, 10), step.b}, fsm.Counts{Connected: 6}, func(string) bool { return step.up })
		if sum.Connected != step.clients || sum.In != step.in || sum.Peak != 6 {
			t.Errorf("%s: %+v", step.name, sum.SysCounters)
		}
	}

	up := func(string) bool { return true }
	sum.update([]response{reports("a", 1, 1, 10), reports("b", 2, 5, 200)}, fsm.Counts{Connected: 6}, up)
	sum.update([]response{reports("a", 1, 6, 10), silent}, fsm.Counts{Connected: 6, OfflineSubscriptions: 4}, up)
	if sum.Connected != 6 || sum.Peak != 6 || sum.Subscriptions != 4 {
		t.Errorf("after the clients of a silent node have moved: %+v", sum.SysCounters)
	}
}
