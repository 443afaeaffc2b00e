package devices

import (
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
)

func TestRefuses(t *testing.T) {
	const here = "192.0.2.1"
	d := api.Device{Client: "m", State: api.DeviceOffline, Address: here + ":5", ConnectedAt: time.Unix(10, 0), Disconnect: &api.Disconnect{At: time.Unix(20, 0)}}
	for _, c := range []struct {
		reason, client, source string
		at                     int64
		want                   bool
	}{
		{problems.WrongPassword, "m", "192.0.2.2", 30, true},
		{problems.WrongPassword, "m", here, 15, true}, // Its previous connection had not timed out yet.
		{problems.WrongPassword, "m", here, 5, false},
		{problems.WrongPassword, "neighbour", here, 30, false},
		{"will", "m", here, 30, true},
		{"banned", "m", here, 30, true},
		{problems.QueueFull, "m", "", 30, false},
		{problems.PublishDenied, "m", here, 15, false},
		{"tenant_quota", "m", here, 15, false},
		{"tenant_quota", "m", here, 30, true},
		{"listener_tls", "", here, 30, true},
		{"listener_tls", "", here, 15, false},
		{"listener_tls", "", here + "1", 30, false},
	} {
		p := problems.Entry{Client: c.client, Source: c.source, Last: time.Unix(c.at, 0)}
		p.Kind, p.Reason, _, _ = problems.Explain(c.reason, "")
		if got := newRefusalMatcher(d, nil, "").choose([]problems.Problem{{Entry: p}}); (got != nil) != c.want {
			t.Errorf("wrong result for %+v", c)
		}
	}
}

func TestFailedHandshakeBelongsToTheCertificate(t *testing.T) {
	const gateway = "192.0.2.1"
	registry := problems.New(slog.New(slog.DiscardHandler))
	for _, r := range []problems.Report{
		{Cause: "water-3", Source: gateway, Certificate: problems.Certificate{Name: "water-3", Serial: "3"}},
		{Cause: "valve-2", Source: "192.0.2.2", Certificate: problems.Certificate{Name: "valve-2", Serial: "2"}},
		{Cause: "box", Source: "192.0.2.2", Certificate: problems.Certificate{Name: "box", Serial: "b1", NotAfter: 7}},
		{Cause: "nameless", Source: gateway},
		{Cause: "water-9", Source: gateway, Certificate: problems.Certificate{Name: "water-9", Serial: "9"}},
	} {
		r.Reason = "listener_tls"
		registry.Record(r)
	}
	offline := func(client, user, address string) api.Device {
		return api.Device{Client: client, User: user, Address: address, State: api.DeviceOffline}
	}
	back := offline("water-9", "", "")
	back.ConnectedAt = time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		matcher refusalMatcher
		want    string
	}{
		"a neighbour's certificate":    {newRefusalMatcher(offline("water-6", "water-6", gateway+":5"), nil, ""), "nameless"},
		"its own before a newer guess": {newRefusalMatcher(offline("water-3", "", gateway+":5"), nil, ""), "water-3"},
		"never connected":              {newRefusalMatcher(offline("valve-2", "", ""), nil, ""), "valve-2"},
		"by its user":                  {newRefusalMatcher(offline("v", "valve-2", gateway+":5"), nil, ""), "valve-2"},
		"a part of the name":           {newRefusalMatcher(offline("valve", "", "192.0.2.2:5"), nil, ""), ""},
		"its last certificate":         {newRefusalMatcher(offline("m", "u", ""), &logpb.PresentedCert{Serial: "b1", NotAfter: 7}, ""), "box"},
		"the serial of another CA":     {newRefusalMatcher(offline("m", "u", ""), &logpb.PresentedCert{Serial: "b1", NotAfter: 8}, ""), ""},
		"its last certificate's name":  {newRefusalMatcher(offline("m", "u", ""), &logpb.PresentedCert{Serial: "b0"}, "box"), "box"},
		"before its last login":        {newRefusalMatcher(back, nil, ""), ""},
		"for a tenant":                 {refusalMatcher{device: offline("$user/water-9", "water-9", gateway+":5")}, ""},
	} {
		var all problems.List
		for _, q := range c.matcher.queries() {
			q.Limit = maxListItems
			all.Add(registry.List("a", q), math.MaxInt)
		}
		got := ""
		if p := c.matcher.choose(all.Items); p != nil {
			got = p.What
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
