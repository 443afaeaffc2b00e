package endpoint

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/internal/floating"
)

func TestDescribe(t *testing.T) {
	up := func(node, state string, holds bool) host {
		return host{node: node, Report: floating.Report{State: state, Holds: holds}}
	}
	a, b, c := host{node: "a", silent: true}, host{node: "b", silent: true}, up("c", floating.Backup, false)
	for _, test := range []struct {
		hosts          []host
		answers        bool
		previous, want string
	}{
		{[]host{up("a", floating.Stopped, true), up("b", floating.Master, true)}, false, "a", "true [a b] [] [{a holder} {b holder}]"},
		{[]host{up("a", floating.Stopped, false), up("b", floating.Fault, false)}, false, "a", "false [] [] [{a stopped} {b fault}]"},
		{[]host{up("a", "", true), up("b", "", false)}, false, "", "true [a] [] [{a holder} {b outdated}]"},
		{[]host{a, c}, false, "a", "false [] [c] [{a unknown} {c standby}]"},
		{[]host{a, c}, true, "c", "true [a] [c] [{a holder} {c standby}]"},
		{[]host{a, b}, true, "b", "true [b] [] [{a unknown} {b holder}]"},
		{[]host{a, b}, true, "", "true [] [] [{a unknown} {b unknown}]"},
	} {
		e := describe(test.hosts, test.answers, test.previous)
		if got := fmt.Sprint(e.Held, e.Holders, e.Standbys, e.Hosts); got != test.want {
			t.Errorf("want %s, got %s", test.want, got)
		}
	}
}
