package doctor

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
)

// A node that knows no members cannot tell that a quorum is lost.
func TestJoiningNodeIsNotAdvisedToRecover(t *testing.T) {
	var all findings
	all.checkCluster(api.Status{Alarms: []api.Alarm{{Kind: "no_leader", Text: "run mqcluster recover"}}}, nil)
	if len(all) != 1 || strings.Contains(all[0].Found+all[0].Remedy, "recover") || !strings.Contains(all[0].Remedy, "catch up") {
		t.Errorf("findings: %+v", all)
	}
}

func healthy(zones ...string) api.Status {
	s := api.Status{Version: "v1", Readiness: api.Readiness{Lease: true, CaughtUp: true, Serving: true}, Health: api.Health{Quorum: api.QuorumOK, Voters: 3}}
	for _, zone := range zones {
		s.Members = append(s.Members, api.Member{Zone: zone, Version: "v1"})
	}
	return s
}

func TestEveryAlarmIsReportedOnce(t *testing.T) {
	for _, kind := range alarm.Kinds() {
		for level, want := range map[string]string{api.AlarmCritical: findingFailure, api.AlarmWarning: findingWarning} {
			if slices.Contains(failingWarnings, kind) {
				want = findingFailure
			}
			s, all := healthy("a", "b", "c"), findings{}
			s.Alarms = []api.Alarm{{Level: level, Kind: kind, Node: "b", Text: "the text"}}
			all.checkCluster(s, nil)
			i := slices.IndexFunc(all, func(f finding) bool { return f.Found == "the text" })
			if i < 0 || all[i].State != want || all.count(findingOK) != len(all)-1 ||
				slices.ContainsFunc(all, func(f finding) bool { return f.Check == all[i].Check && f.State == findingOK }) {
				t.Errorf("%s %s: %+v", level, kind, all)
			}
		}
	}
	for kind := range checkOfAlarm {
		if !slices.Contains(alarm.Kinds(), kind) {
			t.Errorf("there is no alarm %s", kind)
		}
	}
}

func TestZonesAreCalledSafeOnlyIfAllAreKnown(t *testing.T) {
	zoneless := []api.Advice{{Check: "zones", Found: "these nodes have no zone"}}
	for want, c := range map[string]struct {
		status api.Status
		advice []api.Advice
	}{
		"ok not checked":                   {healthy("", "", ""), nil},
		"ok the cluster survives the loss": {healthy("a", "b", "c"), nil},
		"warning these nodes have no":      {healthy("a", "b", ""), zoneless},
	} {
		var all findings
		all.checkCluster(c.status, c.advice)
		all = slices.DeleteFunc(all, func(f finding) bool { return f.Check != "zones" })
		if len(all) != 1 || !strings.HasPrefix(all[0].State+" "+all[0].Found, want) {
			t.Errorf("got %v, want %s", all, want)
		}
	}
}
