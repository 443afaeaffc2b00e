package judge

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/history"
)

func TestProgress(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct{ due, sent, acked, want time.Duration }{
		"prompt":                        {12 * s, 12 * s, 13 * s, s},
		"acknowledged late":             {12 * s, 12 * s, 16 * s, 4 * s},
		"never acknowledged":            {12 * s, 12 * s, 0, 8 * s},
		"without a connection":          {12 * s, 17 * s, 17 * s, 5 * s},
		"late before progress was due":  {s, s, 11 * s, s},
		"late after the end of the run": {19 * s, 19 * s, 30 * s, s},
	} {
		events := []history.Event{
			{At: 10 * s, Kind: history.ProgressDue, Due: 2 * s}, {At: 20 * s, Kind: history.ProgressOver},
			{At: tt.sent, Kind: history.PublishSent, History: "p", Message: "m", Topic: "t", QoS: 1, Due: tt.due},
		}
		if tt.acked != 0 {
			events = append(events, history.Event{At: tt.acked, Kind: history.PublishAcked, History: "p", Message: "m"})
		}
		if r := Check(events, Options{}); r.Stats.Wait != tt.want || r.OK() != (tt.want <= 2*s) {
			t.Errorf("%s: the wait is %v, want %v: %s", name, r.Stats.Wait, tt.want, r)
		}
	}
}
