package devices

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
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
		if refuses(p, d) != c.want {
			t.Errorf("wrong result for %+v", c)
		}
	}
}
