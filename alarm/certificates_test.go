package alarm

import (
	"strings"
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

func TestInvalidNodeCertificateNamesTheClock(t *testing.T) {
	now := time.Date(2030, 4, 1, 0, 0, 0, 0, time.UTC)
	from, until := now.AddDate(0, -3, 0), now.AddDate(0, -2, 0)
	for want, c := range map[string]InvalidCert{
		"certificate of b has expired by the clock of a, which shows 2030-04-01":                       {Refused: true},
		"certificate of b has expired by the clock of b, which shows 2030-04-02":                       {From: from, Until: until, Clock: now.AddDate(0, 0, 1)},
		"b presents to clients is valid from 2030-01-01 to 2030-02-01, but its clock shows 2030-04-01": {ForClients: true, From: from, Until: until, Clock: now},
	} {
		o := healthy(now)
		o.Nodes[1].Up = !c.Refused
		first := api.CausesFirst(evaluate(o, Inputs{Nodes: []NodeStatus{{}, {InvalidCert: c}, {}}}))[0]
		if first.Kind != nodeCertificate || !strings.Contains(first.Text, want) {
			t.Errorf("the first alarm is %s: %s; want %q", first.Kind, first.Text, want)
		}
	}
}
