package alarm

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestExpiryAlarms(t *testing.T) {
	o := &api.Overview{At: time.Unix(1e9, 0), Nodes: make([]api.NodeReport, 1)}
	in := func(days int) time.Time { return o.At.AddDate(0, 0, days) }
	for want, f := range map[string]Inputs{
		"":                        {CAUntil: in(181)},
		"warning ca_certificate":  {CAUntil: in(179)},
		"critical ca_certificate": {CAUntil: in(13)},
		"warning listener_crl":    {Nodes: []NodeStatus{{CRLs: []Listener{{Name: "tls", Until: in(1)}}}}},
		"critical listener_crl":   {Nodes: []NodeStatus{{CRLs: []Listener{{Name: "tls", Until: in(-1)}}}}},
	} {
		got := ""
		for _, a := range evaluate(o, f) {
			if a.Kind == "ca_certificate" || a.Kind == "listener_crl" {
				got += a.Level + " " + a.Kind
			}
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
