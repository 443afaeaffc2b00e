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

func TestProgressOfClientsThatShareAnID(t *testing.T) {
	const s = time.Second
	for name, tt := range map[string]struct {
		between history.Event
		want    time.Duration
	}{
		"another client takes the ID":   {history.Event{Kind: history.ConnectSent, History: "q", Client: "x"}, s},
		"it is told of a takeover":      {history.Event{Kind: history.Lost, History: "p", Client: "x", Reason: history.TakenOver}, s},
		"it loses its connection":       {history.Event{Kind: history.Lost, History: "p", Client: "x"}, 6 * s},
		"another client has its own ID": {history.Event{Kind: history.ConnectSent, History: "q", Client: "y"}, 6 * s},
	} {
		tt.between.At = 12 * s
		c := check{events: []history.Event{
			{At: 11 * s, Kind: history.ConnectSent, History: "p", Client: "x"},
			{At: 11 * s, Kind: history.PublishSent, History: "p", Client: "x", Message: "m", QoS: 1, Due: 11 * s},
			tt.between,
			{At: 16 * s, Kind: history.ConnectSent, History: "p", Client: "x"},
			{At: 16 * s, Kind: history.PublishSent, History: "p", Client: "x", Message: "m", QoS: 1, Due: 11 * s, Dup: true},
			{At: 17 * s, Kind: history.PublishAcked, History: "p", Client: "x", Message: "m"},
		}}
		if wait, _ := c.longestWait(10*s, 20*s); wait != tt.want {
			t.Errorf("%s: the wait is %v, want %v", name, wait, tt.want)
		}
	}
}
