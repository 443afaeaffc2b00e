package alarm

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestEndpointAlarms(t *testing.T) {
	for hosts, want := range map[string]struct{ atOnce, later string }{
		"holder standby standby":   {},
		"holder standby unknown":   {},
		"holder outdated outdated": {},
		"installing":               {},
		"holder installing":        {},
		"holder":                   {"", endpointNoStandby},
		"holder unknown stopped":   {"", endpointNoStandby},
		"holder fault stopped":     {endpointNoStandby, endpointNoStandby},
		"fault stopped unknown":    {endpointNoHolder, endpointNoHolder},
		"outdated outdated":        {endpointNoHolder, endpointNoHolder},
		"holder holder installing": {endpointConflict, endpointConflict},
	} {
		e := &api.FloatingAddress{}
		for state := range strings.FieldsSeq(hosts) {
			switch e.Hosts = append(e.Hosts, api.FloatingHost{State: state}); state {
			case api.HostHolder:
				e.Held, e.Holders = true, append(e.Holders, "a")
			case api.HostStandby:
				e.Standbys = append(e.Standbys, "b")
			}
		}
		raised := func(quorum bool, after time.Duration) (kinds string) {
			add := func(_, kind, _, _ string, _ ...any) { kinds += kind }
			checkEndpoint(add, &api.Overview{Status: api.Status{Quorum: quorum, Endpoint: e}}, after)
			return kinds
		}
		atOnce, later, cutOff := raised(true, 0), raised(true, standbyPatience), raised(false, time.Hour)
		if atOnce != want.atOnce || later != want.later || cutOff != "" {
			t.Errorf("%s: %q at once, %q later, and %q without a quorum", hosts, atOnce, later, cutOff)
		}
	}
}
